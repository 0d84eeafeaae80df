use super::*;
use stator_catalog::{ScalingActivity, SuspendedState};
use std::collections::{BTreeMap, VecDeque};

const NOW_MS: u64 = 100_000_000;

fn tracking(target_percent: f64) -> TargetTracking {
    TargetTracking { target_percent, scale_out_cooldown: None, scale_in_cooldown: None, disable_scale_in: None }
}

fn target(policies: &[(&str, TargetTracking)]) -> ScalableTarget {
    let policy = |tracking: &TargetTracking| ScalingPolicy { number: 2, created_ms: 0, tracking: *tracking };
    ScalableTarget {
        number: 1,
        min: 5,
        max: 100,
        role_arn: None,
        created_ms: 0,
        suspended: SuspendedState::default(),
        tags: BTreeMap::new(),
        policies: policies.iter().map(|(name, tracking)| ((*name).to_owned(), policy(tracking))).collect(),
        activities: VecDeque::new(),
        last_out_ms: None,
        last_in_ms: None,
        last_failed_ms: None,
    }
}

/// Returns a scalable target with one policy. Use this in tests where a local variable shadows the helper function
/// `target`.
fn with_policy(tracking: TargetTracking) -> ScalableTarget {
    target(&[("p", tracking)])
}

fn without_policies() -> ScalableTarget {
    target(&[])
}

fn decided(target: &ScalableTarget, provisioned: u64, consumed: &[f64]) -> Option<u64> {
    decide(target, provisioned, consumed, NOW_MS).map(|scaling| scaling.to)
}

#[test]
fn capacity_increases_after_two_minutes_above_target_utilisation() {
    let target = target(&[("p", tracking(70.0))]);
    for (consumed, expected) in [
        (&[][..], None),
        (&[8.0], None),
        (&[7.0, 7.1], None),
        (&[7.1, 7.0], None),
        (&[7.1, 7.7], Some(11)),
        (&[100.0, 0.0, 7.1, 14.0], Some(20)),
        (&[1e9, 1e9], Some(100)),
    ] {
        assert_eq!(decided(&target, 10, consumed), expected, "{consumed:?}");
    }
    assert_eq!(decided(&target, 100, &[1e9, 1e9]), None, "the capacity must not exceed the target's maximum");
    assert_eq!(decided(&without_policies(), 10, &[1e9, 1e9]), None, "the capacity must not increase without a policy");
}

#[test]
fn capacity_decreases_after_fifteen_minutes_far_below_target_utilisation() {
    let target = target(&[("p", tracking(70.0))]);
    let low = |units: f64, minutes: usize| vec![units; minutes];
    assert_eq!(decided(&target, 40, &low(14.0, 14)), None);
    assert_eq!(decided(&target, 40, &low(14.0, 15)), Some(20));
    assert_eq!(decided(&target, 40, &low(0.0, 15)), Some(5), "the capacity must stop at the target's minimum");
    assert_eq!(decided(&target, 40, &low(20.0, 15)), None, "50 % utilisation is not far below a target of 70 %");
    let mut once = low(1.0, 15);
    once[7] = 27.0;
    assert_eq!(decided(&target, 40, &once), None);
    once[7] = 19.0;
    assert_eq!(
        decided(&target, 40, &once),
        Some(28),
        "the minute with the highest consumption must determine the new capacity"
    );
    let keeps = TargetTracking { disable_scale_in: Some(true), ..tracking(70.0) };
    assert_eq!(decided(&with_policy(keeps), 40, &low(0.0, 15)), None);
}

#[test]
fn multiple_policies_choose_the_larger_capacity() {
    let target = target(&[("a", tracking(50.0)), ("b", tracking(70.0))]);
    let scaling = decide(&target, 10, &[8.0, 8.0], NOW_MS).expect("the capacity should increase");
    assert_eq!(scaling, ScalingDecision { to: 16, cause: ScalingCause::High { policy: "a".into() } });
    assert_eq!(
        decided(&target, 40, &[14.0; 15]),
        None,
        "35 % utilisation is far below the 70 % target, but not far below the 50 % target"
    );
    assert_eq!(decided(&target, 40, &[7.0; 15]), Some(14));
}

#[test]
fn scaling_respects_capacity_limits_cooldowns_and_suspension() {
    let pauses = TargetTracking { scale_out_cooldown: Some(60), scale_in_cooldown: Some(120), ..tracking(70.0) };
    let plain = target(&[("p", pauses)]);
    assert_eq!(decide(&plain, 4, &[], NOW_MS), Some(ScalingDecision { to: 5, cause: ScalingCause::Minimum }));
    assert_eq!(decide(&plain, 101, &[], NOW_MS), Some(ScalingDecision { to: 100, cause: ScalingCause::Maximum }));
    let (high, low) = ([9.0, 9.0], [0.0; 15]);
    let ago = |seconds: u64| Some(NOW_MS - seconds * 1_000);
    for (last_out_ms, last_in_ms, expected_out, expected_in) in [
        (ago(59), None, None, None),
        (ago(60), None, Some(13), None),
        (ago(120), None, Some(13), Some(5)),
        (None, ago(1), Some(13), None),
        (None, ago(120), Some(13), Some(5)),
        (ago(120), ago(119), Some(13), None),
        (ago(119), ago(120), Some(13), None),
    ] {
        let paused = ScalableTarget { last_out_ms, last_in_ms, ..plain.clone() };
        assert_eq!(decided(&paused, 10, &high), expected_out);
        assert_eq!(decided(&paused, 10, &low), expected_in);
    }
    let suspended = |scaling_in, scaling_out| SuspendedState { scaling_in, scaling_out, scheduled: false };
    let no_out = ScalableTarget { suspended: suspended(false, true), ..plain.clone() };
    assert_eq!((decided(&no_out, 10, &high), decided(&no_out, 10, &low)), (None, Some(5)));
    let no_in = ScalableTarget { suspended: suspended(true, false), ..plain };
    assert_eq!((decided(&no_in, 10, &high), decided(&no_in, 10, &low)), (Some(13), None));
}

#[test]
fn capacity_at_minimum_or_maximum_is_not_scaled_further() {
    let target = with_policy(tracking(70.0));
    assert_eq!((decided(&target, 5, &[0.0; 15]), decided(&target, 100, &[100.0; 15])), (None, None));
}

#[test]
fn capacity_outside_the_min_and_max_is_corrected_unless_that_direction_is_suspended() {
    let both = |target: &ScalableTarget| [4, 101].map(|provisioned| decided(target, provisioned, &[]));
    for (scaling_in, scaling_out, expected) in [(true, false, [Some(5), None]), (false, true, [None, Some(100)])] {
        let suspended = SuspendedState { scaling_in, scaling_out, scheduled: true };
        assert_eq!(both(&ScalableTarget { suspended, ..with_policy(tracking(70.0)) }), expected);
    }
    assert_eq!(both(&without_policies()), [Some(5), Some(100)]);
}

#[test]
fn failed_scale_out_or_scale_in_blocks_only_attempts_of_the_same_kind_for_ten_minutes() {
    let increases = |target: &ScalableTarget| [decided(target, 4, &[]), decided(target, 10, &[9.0; 2])];
    let decreases = |target: &ScalableTarget| [decided(target, 101, &[]), decided(target, 10, &[0.0; 15])];
    let (up, down) = ([Some(5), Some(13)], [Some(100), Some(5)]);
    for (cause, seconds_ago, expected) in [
        (ScalingCause::Maximum, 599, (up, [None; 2])),
        (ScalingCause::Minimum, 599, ([None; 2], down)),
        (ScalingCause::Maximum, 600, (up, down)),
        (ScalingCause::Minimum, 600, (up, down)),
    ] {
        let mut target = with_policy(tracking(70.0));
        let (at_ms, failure) = (NOW_MS - seconds_ago * 1_000, Some("refused".to_owned()));
        target.record(ScalingActivity { number: 3, cause, from: 1, to: 2, at_ms, failure });
        assert_eq!((increases(&target), decreases(&target)), expected);
        target.last_failed_ms = None;
        assert_eq!(
            (increases(&target), decreases(&target)),
            (up, down),
            "registering the target again must clear the retry delay"
        );
    }
}

#[test]
fn new_capacity_is_computed_from_recent_usage_and_the_target_utilisation() {
    let plain = with_policy(tracking(70.0));
    assert_eq!(decided(&plain, 10, &[21.0, 14.0]), Some(20), "the last minute must determine the new capacity");
    assert_eq!(decided(&plain, 40, &[[99.0; 15], [14.0; 15]].concat()), Some(20));
    assert_eq!(decided(&plain, 40, &[[0.0; 15], [21.0; 15]].concat()), None);
    let low = ScalableTarget { min: 0, ..with_policy(tracking(20.0)) };
    assert_eq!([0.0, 9.0, 10.0].map(|units| decided(&low, 100, &[units; 15])), [Some(1), Some(45), None]);
    assert_eq!(
        decided(&with_policy(tracking(55.0)), 5, &[4.4, 4.4]),
        Some(8),
        "floating-point error must not add a capacity unit"
    );
}

#[test]
fn cooldowns_and_disable_scale_in_apply_per_policy() {
    let (high, low) = ([40.0; 2], [7.0; 15]);
    let pausing = TargetTracking { scale_out_cooldown: Some(60), scale_in_cooldown: Some(60), ..tracking(50.0) };
    let keeping = TargetTracking { disable_scale_in: Some(true), ..tracking(50.0) };
    let willing = TargetTracking { disable_scale_in: Some(false), ..tracking(50.0) };
    for name in ["before", "later"] {
        let beside = |tracking_too| target(&[(name, tracking_too), ("c", tracking(70.0))]);
        let paused = ScalableTarget { last_in_ms: Some(0), last_out_ms: Some(NOW_MS - 1), ..beside(pausing) };
        assert_eq!((decided(&paused, 40, &high), decided(&paused, 40, &low)), (Some(58), None));
        assert_eq!((decided(&beside(keeping), 40, &high), decided(&beside(keeping), 40, &low)), (Some(80), Some(10)));
        let expected = ScalingDecision { to: 14, cause: ScalingCause::Low { policy: name.into() } };
        assert_eq!(decide(&beside(willing), 40, &low, NOW_MS), Some(expected));
    }
}

#[test]
fn only_the_latest_fifty_scaling_activities_are_kept() {
    let mut target = without_policies();
    for number in 0..60 {
        target.record(ScalingActivity {
            number,
            cause: ScalingCause::Minimum,
            from: 1,
            to: 2,
            at_ms: 0,
            failure: None,
        });
    }
    assert!(target.activities.iter().map(|activity| activity.number).eq(10..60));
}
