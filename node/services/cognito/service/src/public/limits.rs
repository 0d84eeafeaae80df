//! Limits the unsigned requests of each client address and of each user pool, on the public listener and the API port.
//!
//! governor 0.10 does not fit: its keyed limiter grows with the number of addresses, which clients choose.

use super::FromPublicListener;
use crate::{
    Cognito,
    api::{Answer, generated::errors},
};
use http::HeaderMap;
use parking_lot::Mutex;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_aws::ErrorResponse;
use stator_cognito_model::state::UserPools;
use stator_environment::{Environment, FairPool, Holder, Share};
use stator_gateway::Call;
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    net::{IpAddr, Ipv6Addr},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// The sustained rate of an address is one request in this time.
const INTERVAL_US: u64 = 20_000;
/// The requests that an idle address may send at once.
const BURST: u64 = 250;
/// The number of counters. Addresses with the same hash share one.
const SLOTS: usize = 1 << 16;
/// The limit on requests in progress. It leaves a part of the gateway's limit on unsigned requests to STS.
pub(crate) const REQUESTS_MAX: usize = 96;

/// A client's IPv4 address or IPv6 /64. It is `None` for the node's own functions and services, which act for many.
pub(crate) type Network = Option<IpAddr>;
/// A request's part of its pool's limit, and of its address's limit within the pool.
pub(crate) type Admission = [Share; 2];

stator_environment::metrics! {
    struct Metrics in "stator_user_pools" {
        address_throttles: Counter => "Unsigned requests that were refused by the limits for each client address",
    }
}

/// Returns the client's address from a request's headers and its peer, which may be a trusted proxy. `None` refuses the
/// request.
pub type ClientAddress = Box<dyn Fn(&HeaderMap, IpAddr) -> Option<IpAddr> + Send + Sync>;

/// This node's limits on the rate and the concurrency of each client address.
pub struct AddressLimits {
    environment: Environment,
    client_address: ClientAddress,
    rates: Rates,
    requests: FairPool,
    /// Divides each user pool's requests in progress among addresses. Idle pools are removed.
    requests_by_pool: Mutex<BTreeMap<Holder, FairPool>>,
    metrics: Metrics,
}

impl AddressLimits {
    /// Creates the limits and registers their metric. `client_address` is for requests on the API port.
    pub fn new(environment: Environment, client_address: ClientAddress, registry: &mut Registry) -> AddressLimits {
        let (rates, requests) = (Rates::new(environment.random.next_u128()), FairPool::new(REQUESTS_MAX));
        let (requests_by_pool, metrics) = (Mutex::default(), Metrics::new(registry));
        AddressLimits { environment, client_address, rates, requests, requests_by_pool, metrics }
    }

    /// Counts a request until the share is dropped. Fails with `TooManyRequestsException` at a limit of its address.
    pub(crate) fn admit(&self, call: &Call<'_>) -> Answer<(Network, Option<Share>)> {
        let is_public = call.head.extensions.get::<FromPublicListener>().is_some();
        let address = match call.peer.address {
            Some(peer) if !is_public => {
                Some((self.client_address)(&call.head.headers, peer.to_canonical()).ok_or_else(|| self.throttle())?)
            }
            address => address,
        };
        // All functions reach the API port over loopback, and the node's own services have no address.
        let Some(network) = address.map(network).filter(|network| is_public || !network.is_loopback()) else {
            return Ok((None, None));
        };
        let is_within_rate = self.rates.take(network, self.environment.clock.elapsed());
        let share = is_within_rate.then(|| self.requests.try_take(Holder::of(&network), 1)).flatten();
        Ok((Some(network), Some(share.ok_or_else(|| self.throttle())?)))
    }

    fn admit_within_pool(&self, pool: Holder, network: Network) -> Answer<Share> {
        let mut by_pool = self.requests_by_pool.lock();
        by_pool.retain(|_, requests| requests.used() > 0);
        let requests = by_pool.entry(pool).or_insert_with(|| FairPool::new(REQUESTS_MAX / 2));
        requests.try_take(Holder::of(&network), 1).ok_or_else(|| self.throttle())
    }

    fn throttle(&self) -> ErrorResponse {
        self.metrics.address_throttles.inc();
        errors::TOO_MANY_REQUESTS.response("Too many requests from this address.")
    }
}

impl Cognito {
    /// Counts an unsigned request to a pool until the result is dropped. Call it before the request first waits for
    /// anything. Fails with `TooManyRequestsException`.
    pub(crate) fn admit(&self, pool_id: &str, network: Network) -> Answer<Admission> {
        let pool = Holder::of(pool_id);
        let of_pool = self.unsigned_requests.try_take(pool, 1).ok_or_else(|| {
            self.metrics.throttles.inc();
            errors::TOO_MANY_REQUESTS.response("The user pool gets too many requests: try again later.")
        })?;
        Ok([of_pool, self.addresses.admit_within_pool(pool, network)?])
    }

    /// Like [`Cognito::find`], for an unsigned request. All requests that wait for the leader count as one more pool,
    /// because anybody can cause them with an unknown id.
    pub(crate) async fn find_unsigned<T>(
        &self,
        network: Network,
        look_up: impl Fn(&UserPools) -> Option<T>,
    ) -> Answer<Option<T>> {
        if let Some(found) = look_up(self.items.tables.catalog().section()) {
            return Ok(Some(found));
        }
        let _admission = self.admit("", network)?;
        self.find(look_up).await
    }
}

/// Returns the address, or for IPv6 its /64, because one client usually has all of that.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if !address.is_loopback() => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

/// The generic cell rate algorithm (ITU-T I.371). Each slot holds the monotonic time in microseconds at which its
/// addresses have their whole burst again.
struct Rates {
    /// Keeps a client from choosing an address that shares another's slot.
    seed: u128,
    slots: Box<[AtomicU64]>,
}

impl Rates {
    fn new(seed: u128) -> Rates {
        Rates { seed, slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect() }
    }

    fn take(&self, network: IpAddr, now: Duration) -> bool {
        let (mut hasher, now_us) = (DefaultHasher::new(), now.as_micros() as u64);
        (self.seed, network).hash(&mut hasher);
        let advance = |idle_us: u64| {
            Some(idle_us.max(now_us) + INTERVAL_US).filter(|idle_us| idle_us - now_us <= BURST * INTERVAL_US)
        };
        let slot = &self.slots[hasher.finish() as usize % SLOTS];
        slot.fetch_update(Ordering::Relaxed, Ordering::Relaxed, advance).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn take_after_a_burst_fails_for_the_same_network_until_the_next_interval() {
        let rates = Rates::new(1);
        let take = |address: &str, us| rates.take(network(address.parse().unwrap()), Duration::from_micros(us));
        for (first, same, other) in
            [("2001:db8::1", "2001:db8::2:1", "2001:db8:0:1::1"), ("192.0.2.1", "::ffff:192.0.2.1", "192.0.2.2")]
        {
            assert!((0..BURST).all(|_| take(first, 0)));
            assert!(!take(same, INTERVAL_US - 1) && take(other, 0));
            assert!(take(same, INTERVAL_US) && !take(first, INTERVAL_US));
        }
    }
}
