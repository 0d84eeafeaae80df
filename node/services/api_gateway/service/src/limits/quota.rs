//! Quotas and usage. The item of a key in a plan has a counter for each day, which includes the leased tokens.
//!
//! A node spends tokens only after their write is acknowledged, and gives them up before it returns them. A crash or a
//! lost reply can therefore waste tokens, but cannot exceed the quota.

use super::{
    lease::Lease,
    store::{Counters, DAY_MS, ItemId, RETENTION_DAYS, UPDATE_TIMEOUT, UpdateError},
};
use stator_api_gateway_model::{
    protocol::GatewayError,
    state::{Quota, QuotaPeriod},
};
use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};
use time::OffsetDateTime;

const BLOCK_MAX: u64 = 10_000;
/// A block is at most a node's share of the remaining quota divided by this number. The last tokens are therefore
/// leased singly, and every node can get them.
const BLOCKS_PER_SHARE: u64 = 16;
/// The time for which a node repeats a refusal without reading the item.
const REFUSAL_TTL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct QuotaState {
    /// By day since 1970: unused tokens if positive, and requests that are not stored yet if negative.
    balances: BTreeMap<u64, i64>,
    /// The quota under which the tokens were leased. They are not valid under another.
    quota: Option<Quota>,
    /// The number of admitted requests, halved at each flush. It is the size of the next block.
    demand: u64,
    refusal: Option<CachedRefusal>,
}

struct CachedRefusal {
    quota: Quota,
    error: GatewayError,
    expires_at: Duration,
}

impl QuotaState {
    pub fn is_idle(&self) -> bool {
        self.demand == 0 && self.balances.is_empty()
    }

    fn add(&mut self, day: u64, tokens: i64) {
        *self.balances.entry(day).or_default() += tokens;
    }
}

pub(super) fn item_id(plan_id: &str, key_id: &str) -> ItemId {
    ItemId::of(&["usage", plan_id, key_id])
}

/// Counts a request. Without a quota, it neither waits nor fails.
pub(super) async fn acquire(lease: Arc<Lease<QuotaState>>, quota: Option<&Quota>) -> Result<(), GatewayError> {
    let day = lease.store.environment.clock.wall_ms() / DAY_MS;
    let renew = || synchronize(lease.clone(), quota.cloned().map(|quota| (quota, day)));
    let decision = lease.decide(UPDATE_TIMEOUT, || take_leased(&lease, quota, day), renew).await;
    decision.unwrap_or(Err(GatewayError::QuotaUnavailable))
}

/// Returns `None` if the lease must be renewed first.
fn take_leased(lease: &Lease<QuotaState>, quota: Option<&Quota>, day: u64) -> Option<Result<(), GatewayError>> {
    let mut state = lease.state.lock();
    if quota.is_none() || (state.quota.as_ref() == quota && state.balances.get(&day) > Some(&0)) {
        state.add(day, -1);
        state.demand += 1;
        return Some(Ok(()));
    }
    let refusal = state.refusal.as_ref()?;
    (Some(&refusal.quota) == quota && lease.store.now() < refusal.expires_at).then(|| Err(refusal.error.clone()))
}

/// Returns the unused tokens, and stores the requests that were admitted without a quota.
pub(super) async fn flush(lease: Arc<Lease<QuotaState>>) {
    let _guard = lease.updating.lock().await;
    lease.state.lock().demand /= 2;
    synchronize(lease.clone(), None).await;
}

/// Moves the balances to the item. The same write leases a block if `renewal` gives a quota and a day.
async fn synchronize(lease: Arc<Lease<QuotaState>>, renewal: Option<(Quota, u64)>) {
    let mut balances = std::mem::take(&mut lease.state.lock().balances);
    balances.retain(|_, balance| *balance != 0);
    if balances.is_empty() && renewal.is_none() {
        return;
    }
    let (store, demand) = (&lease.store, lease.state.lock().demand);
    let edit = |counters: &mut Counters| {
        balances.iter().for_each(|(day, balance)| add_usage(counters, *day, -*balance));
        let Some((quota, day)) = &renewal else { return 0 };
        let remaining = quota.limit.saturating_sub(usage(counters, period(quota.period, *day)));
        let block = demand.min(remaining / (BLOCKS_PER_SHARE * store.node_count())).clamp(1, BLOCK_MAX);
        let granted = block.min(remaining) as i64;
        add_usage(counters, *day, granted);
        granted
    };
    let result = store.update(lease.id, edit).await;
    let mut state = lease.state.lock();
    if matches!(result, Err(UpdateError::NotApplied(_))) {
        balances.into_iter().for_each(|(day, balance)| state.add(day, balance));
    }
    let Some((quota, day)) = renewal else { return };
    if let Ok(granted @ 1..) = result {
        state.add(day, granted);
        state.quota = Some(quota);
        state.refusal = None;
    } else {
        let error = if result.is_ok() { GatewayError::QuotaExceeded } else { GatewayError::QuotaUnavailable };
        state.refusal = Some(CachedRefusal { quota, error, expires_at: store.now() + REFUSAL_TTL });
    }
}

/// The names sort like the days.
fn counter_name(day: u64) -> String {
    format!("{day:07}")
}

/// Old counters are removed by their number and not by their age, so that a wrong clock cannot erase current ones.
fn add_usage(counters: &mut Counters, day: u64, requests: i64) {
    let name = counter_name(day);
    let count = counters.remove(&name).unwrap_or(0).saturating_add_signed(requests);
    if count > 0 {
        if counters.len() as u64 >= RETENTION_DAYS {
            counters.pop_first();
        }
        counters.insert(name, count);
    }
}

/// Returns the number of requests on `days`.
pub(super) fn usage(counters: &Counters, days: Range<u64>) -> u64 {
    let end = counter_name(days.end);
    counters.range(counter_name(days.start)..).take_while(|(name, _)| **name < end).map(|(_, count)| count).sum()
}

/// Returns the days of the calendar period that contains `day`. A week starts on Sunday.
pub(super) fn period(period: QuotaPeriod, day: u64) -> Range<u64> {
    let (elapsed, length) = match period {
        QuotaPeriod::Day => (0, 1),
        // Day 0 was a Thursday.
        QuotaPeriod::Week => ((day + 4) % 7, 7),
        QuotaPeriod::Month => OffsetDateTime::from_unix_timestamp((day * (DAY_MS / 1_000)) as i64)
            .map_or((0, 1), |date| (u64::from(date.day() - 1), u64::from(date.month().length(date.year())))),
    };
    day.saturating_sub(elapsed)..day + length - elapsed
}
