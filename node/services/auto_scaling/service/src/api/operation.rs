//! Dispatches a request to its operation.

use crate::api::{Operation, activities, policies, tags, targets};
use stator_aws::{
    arn::Owner,
    model::{Input, ToJson},
};
use stator_catalog::{Catalog, Change, ScalingChange};
use stator_dynamodb_model::api::ApiError;

/// Builds a response body from the catalog. Fails if the resource to describe does not exist.
pub type DeferredReply = Box<dyn FnOnce(&Catalog, &Owner) -> Result<Vec<u8>, ApiError> + Send>;

/// The steps that execute a validated request.
pub struct Plan {
    /// The catalog change to apply first, or `None` if the request only reads.
    pub change: Option<Change>,
    /// Builds the response from a catalog that includes the change.
    pub reply: DeferredReply,
}

impl Plan {
    pub(crate) fn new<T: ToJson>(
        change: Option<ScalingChange>,
        reply: impl FnOnce(&Catalog, &Owner) -> Result<T, ApiError> + Send + 'static,
    ) -> Plan {
        let reply: DeferredReply = Box::new(|catalog, owner| Ok(reply(catalog, owner)?.to_json()));
        Plan { change: change.map(Change::Scaling), reply }
    }
}

impl Operation {
    /// Parses and validates a request body.
    pub fn plan(self, body: &[u8], owner: &Owner) -> Result<Plan, ApiError> {
        match self {
            Operation::DeleteScalingPolicy => policies::delete(Input::parse(body)?),
            Operation::DeregisterScalableTarget => targets::deregister(Input::parse(body)?),
            Operation::DescribeScalableTargets => targets::describe(Input::parse(body)?),
            Operation::DescribeScalingActivities => activities::describe(Input::parse(body)?),
            Operation::DescribeScalingPolicies => policies::describe(Input::parse(body)?),
            Operation::ListTagsForResource => Ok(tags::list(Input::parse(body)?)),
            Operation::PutScalingPolicy => policies::put(Input::parse(body)?),
            Operation::RegisterScalableTarget => targets::register(Input::parse(body)?),
            Operation::TagResource => tags::tag(Input::parse(body)?, owner),
            Operation::UntagResource => tags::untag(Input::parse(body)?, owner),
        }
    }

    /// Returns the operation's name in metrics and logs. The tag operations are renamed to differ from DynamoDB's.
    pub fn metric_name(self) -> &'static str {
        match self {
            Operation::ListTagsForResource => "ListTagsOfScalableTarget",
            Operation::TagResource => "TagScalableTarget",
            Operation::UntagResource => "UntagScalableTarget",
            other => other.name(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn x_amz_target_header_must_have_the_service_prefix_and_name_an_auto_scaling_operation() {
        for (target, expected) in [
            ("AnyScaleFrontendService.TagResource", Some(Operation::TagResource)),
            ("AnyScaleFrontendService.PutScalingPolicy", Some(Operation::PutScalingPolicy)),
            ("AnyScaleFrontendService.TagScalableTarget", None),
            ("AnyScaleFrontendService.PutItem", None),
            ("DynamoDB_20120810.PutScalingPolicy", None),
        ] {
            assert_eq!(Operation::from_target(target), expected, "{target}");
        }
    }
}
