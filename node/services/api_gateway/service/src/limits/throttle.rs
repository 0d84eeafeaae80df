//! Rate limits. A request needs a token from the node's own bucket, and one that is leased from the shared bucket.
//!
//! governor 0.10 does not fit: it cannot take a token back, and the level of the shared bucket is stored in a table.

use super::{lease::Lease, store::Counters};
use stator_api_gateway_model::{protocol::GatewayError, state::Throttle};
use std::{sync::Arc, time::Duration};

/// The wait for a renewal, after which requests use the node's share of the limit.
const FALLBACK_DELAY: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The shared bucket holds the tokens of at least this many seconds, so that a small burst does not force small blocks.
const CAPACITY_S_MIN: f64 = 0.5;
/// Larger rates and bursts are reduced to this value, so that the stored counter cannot overflow.
const LIMIT_MAX: u64 = 1_000_000_000;
/// The counter with the level of the shared bucket, in millionths of a token.
const MICROTOKENS: &str = "microtokens";
/// The counter with the time of that level, on the bucket's clock.
const TIME_US: &str = "time_us";

/// A token bucket that is full at first.
#[derive(Clone, Copy)]
struct Bucket {
    tokens: f64,
    time: Duration,
}

impl Default for Bucket {
    fn default() -> Bucket {
        Bucket { tokens: f64::INFINITY, time: Duration::ZERO }
    }
}

impl Bucket {
    fn level(self, rate: f64, now: Duration) -> f64 {
        self.tokens + rate * now.saturating_sub(self.time).as_secs_f64()
    }

    /// Removes up to `requested` whole tokens, and returns their number.
    fn take(&mut self, requested: u64, rate: f64, capacity: f64, now: Duration) -> u64 {
        let level = self.level(rate, now).min(capacity);
        let taken = requested.min(level as u64);
        *self = Bucket { tokens: level - taken as f64, time: self.time.max(now) };
        taken
    }
}

#[derive(Default)]
pub(super) struct ThrottleState {
    limit: Throttle,
    /// Has the whole limit. It keeps the burst through one node exact, although tokens are leased in blocks.
    local: Bucket,
    /// Has this node's share of the limit, and replaces the shared bucket while that is unreachable.
    fallback: Bucket,
    leased: u64,
    /// The earliest time of the next renewal, after the last one emptied the shared bucket.
    renew_at: Duration,
    /// The time from which `fallback` applies. It is set from the start of a renewal until a renewal succeeds.
    fallback_at: Option<Duration>,
    /// The time of the shared bucket's clock minus this node's monotonic time.
    clock_offset: Option<Duration>,
}

impl ThrottleState {
    pub fn is_idle(&self, now: Duration) -> bool {
        now >= self.local.time + IDLE_TIMEOUT && self.local.level(self.limit.rate, now) >= self.limit.burst as f64
    }

    fn take_local(&mut self, limit: Throttle, now: Duration) -> bool {
        if self.limit != limit {
            (self.limit, self.leased, self.renew_at) = (limit, 0, Duration::ZERO);
        }
        self.local.take(1, self.limit.rate, self.limit.burst as f64, now) == 1
    }

    fn take_fallback(&mut self, nodes: u64, now: Duration) -> bool {
        let (rate, capacity) = (self.limit.rate / nodes as f64, shared_capacity(&self.limit) / nodes as f64);
        self.fallback.take(1, rate, capacity.max(1.0), now) == 1
    }
}

/// A request's token. Dropping it puts it back, so that a request that another limit refuses does not use this one.
pub(super) struct Token {
    lease: Option<Arc<Lease<ThrottleState>>>,
    is_granted: bool,
}

impl Token {
    pub fn consume(mut self) {
        self.lease = None;
    }
}

impl Drop for Token {
    fn drop(&mut self) {
        let Some(lease) = &self.lease else { return };
        let mut state = lease.state.lock();
        state.local.tokens += 1.0;
        if self.is_granted && state.leased < shared_capacity(&state.limit) as u64 {
            state.leased += 1;
        }
    }
}

/// Takes a token, or fails with `Throttled`. A rate or a burst of 0 refuses every request.
pub(super) async fn acquire(lease: Arc<Lease<ThrottleState>>, limit: Throttle) -> Result<Token, GatewayError> {
    let store = &lease.store;
    let limit = Throttle { rate: limit.rate.min(LIMIT_MAX as f64), burst: limit.burst.min(LIMIT_MAX) };
    if limit.rate <= 0.0 || !lease.state.lock().take_local(limit, store.now()) {
        return Err(GatewayError::Throttled);
    }
    let mut token = Token { lease: Some(lease.clone()), is_granted: false };
    let decision = lease.decide(FALLBACK_DELAY, || take_leased(&lease), || renew(lease.clone())).await;
    token.is_granted = decision.unwrap_or_else(|| lease.state.lock().take_fallback(store.node_count(), store.now()));
    if token.is_granted { Ok(token) } else { Err(GatewayError::Throttled) }
}

/// Returns whether the request passes, or `None` if the lease must be renewed first.
fn take_leased(lease: &Lease<ThrottleState>) -> Option<bool> {
    let mut state = lease.state.lock();
    if state.leased > 0 {
        state.leased -= 1;
        return Some(true);
    }
    let now = lease.store.now();
    if state.fallback_at.is_some_and(|start| start <= now) {
        return Some(state.take_fallback(lease.store.node_count(), now));
    }
    (now < state.renew_at).then_some(false)
}

/// Repeats a failed renewal. Requests do not, so that an outage does not keep delaying them.
pub(super) async fn recover(lease: Arc<Lease<ThrottleState>>) {
    let Ok(_guard) = lease.updating.try_lock() else { return };
    if lease.state.lock().fallback_at.is_some() {
        renew(lease.clone()).await;
    }
}

async fn renew(lease: Arc<Lease<ThrottleState>>) {
    let (store, nodes) = (&lease.store, lease.store.node_count());
    let (limit, offset) = {
        let mut state = lease.state.lock();
        state.fallback_at = state.fallback_at.or(Some(store.now() + FALLBACK_DELAY));
        (state.limit.clone(), state.clock_offset)
    };
    let wall_time = Duration::from_millis(store.environment.clock.wall_ms());
    let mut offset = offset.unwrap_or(wall_time.saturating_sub(store.now()));
    // The blocks of all nodes add up to a quarter of the burst or of a second's tokens, so they always fit the bucket.
    let block = (limit.burst.max(limit.rate as u64) / (4 * nodes)).max(1);
    let result = match nodes {
        1 => Ok((block, Duration::ZERO)),
        _ => store.update(lease.id, |counters| take_shared(counters, &limit, block, store.now(), &mut offset)).await,
    };
    let mut state = lease.state.lock();
    state.clock_offset = Some(offset);
    state.fallback_at = result.is_err().then_some(Duration::ZERO);
    if let Some((granted, renew_at)) = result.ok().filter(|_| state.limit == limit) {
        state.leased += granted;
        state.renew_at = renew_at;
    }
}

fn shared_capacity(limit: &Throttle) -> f64 {
    (limit.burst as f64).max(limit.rate * CAPACITY_S_MIN)
}

/// Takes up to `block` tokens from the stored bucket. Returns their number and the earliest time of the next renewal.
///
/// A node that finds the stored time ahead of its own raises `offset` to match. So a wrong wall clock can fill the
/// bucket once, but cannot change its rate.
fn take_shared(
    counters: &mut Counters,
    limit: &Throttle,
    block: u64,
    now: Duration,
    offset: &mut Duration,
) -> (u64, Duration) {
    let mut bucket = match (counters.get(MICROTOKENS), counters.get(TIME_US)) {
        (Some(&level), Some(&time)) => Bucket { tokens: level as f64 / 1e6, time: Duration::from_micros(time) },
        _ => Bucket::default(),
    };
    *offset = bucket.time.saturating_sub(now).max(*offset);
    let granted = bucket.take(block, limit.rate, shared_capacity(limit), now + *offset);
    if granted > 0 {
        counters.insert(MICROTOKENS.to_owned(), (bucket.tokens * 1e6) as u64);
        counters.insert(TIME_US.to_owned(), bucket.time.as_micros() as u64);
    }
    let refill_s = if granted < block { ((block as f64 - bucket.tokens) / limit.rate).clamp(0.02, 1.0) } else { 0.0 };
    (granted, now + Duration::try_from_secs_f64(refill_s).unwrap_or_default())
}
