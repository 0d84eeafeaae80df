//! Limits the unsigned requests of each client address, on the public listener and on the API port.
//!
//! governor 0.10 does not fit: its keyed limiter grows with the number of addresses, which clients choose.

use super::FromPublicListener;
use http::HeaderMap;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_environment::{Environment, FairPool, Holder, Share};
use stator_gateway::Call;
use std::{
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
const REQUESTS_MAX: usize = 96;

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
    metrics: Metrics,
}

impl AddressLimits {
    /// Creates the limits and registers their metric. `client_address` is for requests on the API port.
    pub fn new(environment: Environment, client_address: ClientAddress, registry: &mut Registry) -> AddressLimits {
        let (rates, requests) = (Rates::new(environment.random.next_u128()), FairPool::new(REQUESTS_MAX));
        AddressLimits { environment, client_address, rates, requests, metrics: Metrics::new(registry) }
    }

    /// Counts a request until the result is dropped. Returns `None` if its address has reached a limit.
    pub(crate) fn admit(&self, call: &Call<'_>) -> Option<Share> {
        let is_public = call.head.extensions.get::<FromPublicListener>().is_some();
        let address = match call.peer.address {
            Some(peer) if !is_public => Some((self.client_address)(&call.head.headers, peer.to_canonical())?),
            address => address,
        };
        // All functions reach the API port over loopback, and the node's own services have no address.
        let network = address.map(network).filter(|network| is_public || !network.is_loopback());
        let is_within_rate = network.is_none_or(|network| self.rates.take(network, self.environment.clock.elapsed()));
        let share = is_within_rate.then(|| self.requests.try_take(Holder::of(&network), 1)).flatten();
        if share.is_none() {
            self.metrics.address_throttles.inc();
        }
        share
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
