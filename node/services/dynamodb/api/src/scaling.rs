//! The part of the Application Auto Scaling API that applies to DynamoDB tables (JSON 1.1,
//! `AnyScaleFrontendService.*`).
//!
//! Source: Application Auto Scaling API Reference. Scheduled actions, step scaling and predictive scaling are not
//! supported. The only metrics are DynamoDB's two predefined ones.

mod activities;
mod naming;
mod policies;
mod tags;
mod targets;
#[cfg(test)]
mod tests;

pub use activities::DescribeScalingActivities;
pub use policies::{DeleteScalingPolicy, DescribeScalingPolicies, PutScalingPolicy};
pub use tags::{ChangeScalingTags, ListScalingTags};
pub use targets::{DeregisterScalableTarget, DescribeScalableTargets, RegisterScalableTarget};

pub(crate) use naming::{described, resource_id};
pub(crate) use policies::{tracking as checked_tracking, write_tracking};
pub(crate) use targets::role_arn;

use crate::error_table::ApiError;
use crate::reader::{Member, Members, Shape, StringRule};
use stator_catalog::ScalingResource;

const RESULTS_MAX: usize = 50;

const NAMESPACE: Member = Member::required("ServiceNamespace", &Shape::String(StringRule::Enum(&["dynamodb"])));
const TEXT_1600: Shape = Shape::String(StringRule::Length(1, 1_600));
const DIMENSIONS: Shape = Shape::String(StringRule::Enum(&[
    "dynamodb:table:ReadCapacityUnits",
    "dynamodb:table:WriteCapacityUnits",
    "dynamodb:index:ReadCapacityUnits",
    "dynamodb:index:WriteCapacityUnits",
]));
const RESOURCE_ID: Member = Member::required("ResourceId", &TEXT_1600);
const DIMENSION: Member = Member::required("ScalableDimension", &DIMENSIONS);
const MAX_RESULTS: Member = Member::optional("MaxResults", &Shape::Integer { min: Some(1), max: None });
const NEXT_TOKEN: Member = Member::optional("NextToken", &Shape::TEXT);

/// Parses `ResourceId` and `ScalableDimension` into the read or write capacity of a table or index.
fn resource(members: Members<'_>) -> Result<ScalingResource, ApiError> {
    let dimension = members.text("ScalableDimension").unwrap_or_default();
    naming::parse(members.text("ResourceId").unwrap_or_default(), dimension)
}

/// The filter and pagination options of a Describe request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct ListFilter {
    resource_ids: Vec<String>,
    dimension: Option<String>,
    /// Offset of the first result to return. `NextToken` is this offset in decimal.
    from: usize,
    results_max: usize,
}

impl ListFilter {
    fn read(members: Members<'_>, resource_ids: Vec<String>) -> Result<ListFilter, ApiError> {
        let dimension = members.text("ScalableDimension").map(str::to_owned);
        if dimension.is_some() && resource_ids.is_empty() {
            return Err(ApiError::validation(
                "If the scalable dimension is specified, the resource ID must be specified as well",
            ));
        }
        let from = match members.text("NextToken") {
            None => 0,
            Some(token) => token.parse().map_err(|_| ApiError::InvalidNextToken)?,
        };
        let results_max = members.unsigned("MaxResults").and_then(|most| usize::try_from(most).ok());
        Ok(ListFilter {
            resource_ids,
            dimension,
            from,
            results_max: results_max.unwrap_or(RESULTS_MAX).min(RESULTS_MAX),
        })
    }

    fn matches(&self, resource: &ScalingResource) -> bool {
        let (id, dimension) = naming::id_and_dimension(resource);
        (self.resource_ids.is_empty() || self.resource_ids.contains(&id))
            && self.dimension.as_deref().is_none_or(|requested| requested == dimension)
    }

    /// Returns the requested page of `all`, and the `NextToken` if more results follow.
    fn page<T>(&self, all: impl Iterator<Item = T>) -> (Vec<T>, Option<String>) {
        let mut page: Vec<T> = all.skip(self.from).take(self.results_max + 1).collect();
        let more = page.len() > self.results_max;
        page.truncate(self.results_max);
        let next = more.then(|| (self.from + self.results_max).to_string());
        (page, next)
    }
}

/// Writes an empty JSON object as the response body.
pub fn render_empty(out: &mut Vec<u8>) {
    out.extend_from_slice(b"{}");
}
