//! The DescribeScalingActivities operation.

use crate::api::{
    Plan,
    filter::{self, TargetFilter},
    generated::*,
    naming,
};
use stator_aws::{arn::Owner, model::Timestamp};
use stator_catalog::{CapacityKind, ScalingCause, ScalingResource};
use stator_dynamodb_model::api::ApiError;

/// Lists activities, newest first. `IncludeNotScaledActivities` has no effect: decisions not to scale are not recorded.
pub(crate) fn describe(input: DescribeScalingActivitiesRequest) -> Result<Plan, ApiError> {
    let filter = TargetFilter::new(Vec::from_iter(input.resource_id), input.scalable_dimension)?;
    let page = filter::page(input.next_token, input.max_results)?;
    Ok(Plan::new(None, move |catalog, owner| {
        let mut all: Vec<_> = filter
            .select(catalog)
            .flat_map(|(resource, target)| target.activities.iter().map(move |activity| (resource.clone(), activity)))
            .collect();
        all.sort_by_key(|(_, activity)| std::cmp::Reverse(activity.number));
        let (page, next_token) = page.select(all);
        let activities = page.iter().map(|(resource, activity)| description(resource, activity, owner));
        Ok(DescribeScalingActivitiesResponse { scaling_activities: Some(activities.collect()), next_token })
    }))
}

fn description(
    resource: &ScalingResource,
    activity: &stator_catalog::ScalingActivity,
    owner: &Owner,
) -> ScalingActivity {
    let setting = match resource.capacity_kind {
        CapacityKind::Read => format!("read capacity units to {}", activity.to),
        CapacityKind::Write => format!("write capacity units to {}", activity.to),
    };
    let (status_code, message) = match &activity.failure {
        None => ("Successful", format!("Successfully set {setting}. Change successfully fulfilled.")),
        Some(reason) => ("Failed", format!("Failed to set {setting}. Reason: Failed updating table: {reason}")),
    };
    ScalingActivity {
        activity_id: naming::uuid("scaling-activity", activity.number, owner),
        service_namespace: naming::NAMESPACE.into(),
        resource_id: naming::resource_id(resource),
        scalable_dimension: naming::dimension(resource).into(),
        description: format!("Setting {setting}."),
        cause: match &activity.cause {
            ScalingCause::Minimum => format!("minimum capacity was set to {}", activity.to),
            ScalingCause::Maximum => format!("maximum capacity was set to {}", activity.to),
            ScalingCause::High { policy } => format!("consumption above the target triggered policy {policy}"),
            ScalingCause::Low { policy } => format!("consumption below the target triggered policy {policy}"),
        },
        start_time: Timestamp(activity.at_ms),
        end_time: Some(Timestamp(activity.at_ms)),
        status_code: status_code.into(),
        status_message: Some(message),
    }
}
