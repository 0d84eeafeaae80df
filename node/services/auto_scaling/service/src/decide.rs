//! Target tracking: computes the capacity to provision from the recently consumed units.

#[cfg(test)]
mod tests;

use stator_catalog::{ScalableTarget, ScalingCause, ScalingPolicy, TargetTracking};

/// Capacity is increased after this many consecutive minutes with utilisation above the target.
const SCALE_OUT_MINUTES: usize = 2;
/// Capacity is decreased after this many consecutive minutes with utilisation far below the target.
const SCALE_IN_MINUTES: usize = 15;
/// Utilisation counts as far below the target if it is this many percentage points lower. For a target below 40 %, the
/// threshold is half the target instead.
const LOW_POINTS: f64 = 20.0;
/// A tolerance that keeps floating-point error from rounding a capacity up by one unit.
const ROUNDING: f64 = 1e-6;
/// The delay after a failed scaling attempt before the next attempt in the same direction, in milliseconds.
const RETRY_DELAY_MS: u64 = 600_000;

/// A decision to change a provisioned capacity.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScalingDecision {
    /// The new capacity, in units.
    pub to: u64,
    /// The reason for the change.
    pub cause: ScalingCause,
}

/// Returns the new capacity for a target that has `provisioned` units, or `None` to leave it unchanged. `consumed`
/// holds the average units per second of each measured minute, oldest first.
pub fn decide(target: &ScalableTarget, provisioned: u64, consumed: &[f64], now_ms: u64) -> Option<ScalingDecision> {
    let is_over = |since_ms: Option<u64>, pause_ms: u64| since_ms.is_none_or(|since_ms| now_ms >= since_ms + pause_ms);
    let may_out = !target.suspended.scaling_out && is_over(last_failure_ms(target, true), RETRY_DELAY_MS);
    let may_in = !target.suspended.scaling_in && is_over(last_failure_ms(target, false), RETRY_DELAY_MS);
    // The target's minimum and maximum apply even without a policy (Application Auto Scaling API Reference,
    // "RegisterScalableTarget").
    if provisioned < target.min {
        return may_out.then_some(ScalingDecision { to: target.min, cause: ScalingCause::Minimum });
    }
    if provisioned > target.max {
        return may_in.then_some(ScalingDecision { to: target.max, cause: ScalingCause::Maximum });
    }
    let cooldown_ms = |seconds: Option<u64>| seconds.unwrap_or_default().saturating_mul(1_000);
    let out = target
        .policies
        .iter()
        .filter(|(_, policy)| is_over(target.last_out_ms, cooldown_ms(policy.tracking.scale_out_cooldown)))
        .filter_map(|(name, policy)| Some((scale_out(&policy.tracking, provisioned, consumed)?.min(target.max), name)))
        .max_by_key(|(units, _)| *units);
    if let Some((to, policy)) = out.filter(|(to, _)| *to > provisioned) {
        return may_out.then(|| ScalingDecision { to, cause: ScalingCause::High { policy: policy.clone() } });
    }
    // Capacity is decreased only if all policies that may decrease it agree, and then to the highest of their results.
    let last_ms = target.last_in_ms.max(target.last_out_ms);
    let may_decrease = |policy: &ScalingPolicy| policy.tracking.disable_scale_in != Some(true);
    let mut largest = None;
    for (name, policy) in target.policies.iter().filter(|(_, policy)| may_decrease(policy)) {
        if !is_over(last_ms, cooldown_ms(policy.tracking.scale_in_cooldown)) {
            return None;
        }
        let units = scale_in(&policy.tracking, provisioned, consumed)?.max(target.min);
        largest = largest.filter(|(other, _)| *other >= units).or(Some((units, name)));
    }
    let (to, policy) = largest.filter(|(to, _)| *to < provisioned)?;
    may_in.then(|| ScalingDecision { to, cause: ScalingCause::Low { policy: policy.clone() } })
}

/// Returns the time of the last failed increase (if `is_scale_out`) or decrease. Returns `None` if no attempt has
/// failed since the target was last registered.
fn last_failure_ms(target: &ScalableTarget, is_scale_out: bool) -> Option<u64> {
    let failed =
        target.activities.iter().rfind(|one| one.failure.is_some() && one.cause.is_scale_out() == is_scale_out);
    target.last_failed_ms.and(failed).map(|activity| activity.at_ms)
}

/// Returns the capacity at which `consumed` units per second meet the target utilisation, rounded up.
fn units_for(tracking: &TargetTracking, consumed: f64) -> u64 {
    // The cast is safe because the value is never negative and far below 2^53. NaN becomes 1.
    (consumed * 100.0 / tracking.target_percent - ROUNDING).ceil().max(1.0) as u64
}

fn scale_out(tracking: &TargetTracking, provisioned: u64, consumed: &[f64]) -> Option<u64> {
    let latest = consumed.get(consumed.len().checked_sub(SCALE_OUT_MINUTES)?..)?;
    let high = provisioned as f64 * tracking.target_percent / 100.0;
    latest.iter().all(|units| *units > high).then(|| units_for(tracking, *latest.last().unwrap_or(&0.0)))
}

fn scale_in(tracking: &TargetTracking, provisioned: u64, consumed: &[f64]) -> Option<u64> {
    let latest = consumed.get(consumed.len().checked_sub(SCALE_IN_MINUTES)?..)?;
    let percent = (tracking.target_percent - LOW_POINTS).max(tracking.target_percent / 2.0);
    let low = provisioned as f64 * percent / 100.0;
    let most = latest.iter().copied().fold(0.0, f64::max);
    (most < low).then(|| units_for(tracking, most))
}
