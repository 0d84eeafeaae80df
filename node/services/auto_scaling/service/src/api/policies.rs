//! PutScalingPolicy, DeleteScalingPolicy and DescribeScalingPolicies.
//!
//! `Alarms` is always empty, because Stator monitors consumed capacity itself and creates no CloudWatch alarms.

use crate::api::{
    Plan,
    error::no_such_target,
    filter::{self, TargetFilter},
    generated::*,
    naming,
};
use stator_aws::{arn::Owner, model::Timestamp};
use stator_catalog::{CapacityKind, ScalingChange, ScalingResource, TargetTracking};
use stator_dynamodb_model::api::ApiError;

/// The only supported `PolicyType`.
const TARGET_TRACKING: &str = "TargetTrackingScaling";
/// Allowed range of `TargetValue`: the target utilization, in percent of the provisioned capacity.
const TARGET_PERCENT: std::ops::RangeInclusive<f64> = 20.0..=90.0;

pub(crate) fn put(input: PutScalingPolicyRequest) -> Result<Plan, ApiError> {
    let resource = naming::parse(&input.resource_id, &input.scalable_dimension)?;
    let (name, configuration) = (input.policy_name, input.target_tracking_scaling_policy_configuration);
    let (Some(TARGET_TRACKING), Some(configuration)) = (input.policy_type.as_deref(), configuration) else {
        return Err(ApiError::validation(
            "DynamoDB tables and indexes are scaled by policies of the type TargetTrackingScaling, with a \
             TargetTrackingScalingPolicyConfiguration",
        ));
    };
    let (given, metric) = (configuration.predefined_metric_specification.as_ref(), metric_of(resource.capacity_kind));
    if given.is_none_or(|given| given.predefined_metric_type != metric) {
        return Err(ApiError::validation(format!("The scalable dimension requires the predefined metric {metric}")));
    }
    let tracking = tracking(&configuration)?;
    let change = ScalingChange::PutPolicy { resource: resource.clone(), name: name.clone(), tracking };
    Ok(Plan::new(Some(change), move |catalog, owner| {
        let policy = catalog.scalable_target(&resource).and_then(|target| target.policies.get(&name));
        let number = policy.ok_or_else(|| no_such_target(&resource))?.number;
        let policy_arn = naming::policy_arn(number, &name, &resource, owner);
        Ok(PutScalingPolicyResponse { policy_arn, alarms: Some(Vec::new()) })
    }))
}

/// Validates a target tracking configuration, for PutScalingPolicy and UpdateTableReplicaAutoScaling.
pub(crate) fn tracking(configuration: &TargetTrackingScalingPolicyConfiguration) -> Result<TargetTracking, ApiError> {
    if !TARGET_PERCENT.contains(&configuration.target_value) {
        let (min, max) = TARGET_PERCENT.into_inner();
        let message = format!("Target value must be between {min} and {max} for DynamoDB utilization");
        return Err(ApiError::Validation(message));
    }
    let cooldown = |seconds: Option<i64>, name: &str| {
        seconds.map(u64::try_from).transpose().map_err(|_| ApiError::validation(format!("{name} must not be negative")))
    };
    Ok(TargetTracking {
        target_percent: configuration.target_value,
        scale_out_cooldown: cooldown(configuration.scale_out_cooldown, "ScaleOutCooldown")?,
        scale_in_cooldown: cooldown(configuration.scale_in_cooldown, "ScaleInCooldown")?,
        disable_scale_in: configuration.disable_scale_in,
    })
}

/// Converts a stored configuration for a response. Optional members that the client did not set are omitted.
pub(crate) fn configuration(
    tracking: &TargetTracking,
    metric: Option<&str>,
) -> TargetTrackingScalingPolicyConfiguration {
    TargetTrackingScalingPolicyConfiguration {
        target_value: tracking.target_percent,
        predefined_metric_specification: metric
            .map(|name| PredefinedMetricSpecification { predefined_metric_type: name.into(), resource_label: None }),
        scale_out_cooldown: tracking.scale_out_cooldown.map(|seconds| seconds as i64),
        scale_in_cooldown: tracking.scale_in_cooldown.map(|seconds| seconds as i64),
        disable_scale_in: tracking.disable_scale_in,
    }
}

fn metric_of(capacity_kind: CapacityKind) -> &'static str {
    match capacity_kind {
        CapacityKind::Read => "DynamoDBReadCapacityUtilization",
        CapacityKind::Write => "DynamoDBWriteCapacityUtilization",
    }
}

pub(crate) fn delete(input: DeleteScalingPolicyRequest) -> Result<Plan, ApiError> {
    let resource = naming::parse(&input.resource_id, &input.scalable_dimension)?;
    let change = ScalingChange::DeletePolicy { resource, name: input.policy_name };
    Ok(Plan::new(Some(change), |_, _| Ok(DeleteScalingPolicyResponse {})))
}

/// Lists the matching policies. `PolicyNames` may hold names or ARNs.
pub(crate) fn describe(input: DescribeScalingPoliciesRequest) -> Result<Plan, ApiError> {
    let filter = TargetFilter::new(Vec::from_iter(input.resource_id), input.scalable_dimension)?;
    let page = filter::page(input.next_token, input.max_results)?;
    let names = input.policy_names.unwrap_or_default();
    Ok(Plan::new(None, move |catalog, owner| {
        let all = filter.select(catalog).flat_map(|(resource, target)| {
            target.policies.iter().map(move |(name, policy)| (resource.clone(), name, policy))
        });
        let (page, next_token) = page.select(all.filter(|(_, name, policy)| {
            let uuid = || naming::policy_uuid(policy.number, owner);
            names.is_empty() || names.iter().any(|requested| requested == *name || requested.contains(&uuid()))
        }));
        let policies = page.iter().map(|(resource, name, policy)| description(resource, name, policy, owner));
        Ok(DescribeScalingPoliciesResponse { scaling_policies: Some(policies.collect()), next_token })
    }))
}

fn description(
    resource: &ScalingResource,
    name: &str,
    policy: &stator_catalog::ScalingPolicy,
    owner: &Owner,
) -> ScalingPolicy {
    let metric = metric_of(resource.capacity_kind);
    ScalingPolicy {
        policy_arn: naming::policy_arn(policy.number, name, resource, owner),
        policy_name: name.into(),
        service_namespace: naming::NAMESPACE.into(),
        resource_id: naming::resource_id(resource),
        scalable_dimension: naming::dimension(resource).into(),
        policy_type: TARGET_TRACKING.into(),
        target_tracking_scaling_policy_configuration: Some(configuration(&policy.tracking, Some(metric))),
        alarms: Some(Vec::new()),
        creation_time: Timestamp(policy.created_ms),
    }
}
