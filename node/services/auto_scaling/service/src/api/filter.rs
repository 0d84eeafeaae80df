//! The filter and pagination options that the Describe operations share.

use crate::api::{error::exception, generated::errors::INVALID_NEXT_TOKEN, naming};
use stator_aws::pagination::{self, OffsetPage};
use stator_catalog::{Catalog, ScalableTarget, ScalingResource};
use stator_dynamodb_model::api::ApiError;

/// The maximum and default number of results in a response.
const RESULTS_MAX: usize = 50;

/// Selects scalable targets. A filter without resource ids selects all of them.
pub(crate) struct TargetFilter {
    resource_ids: Vec<String>,
    dimension: Option<String>,
}

impl TargetFilter {
    pub(crate) fn new(resource_ids: Vec<String>, dimension: Option<String>) -> Result<TargetFilter, ApiError> {
        if dimension.is_some() && resource_ids.is_empty() {
            return Err(ApiError::validation(
                "If the scalable dimension is specified, the resource ID must be specified as well",
            ));
        }
        Ok(TargetFilter { resource_ids, dimension })
    }

    /// Returns the matching targets with their resources.
    pub(crate) fn select(self, catalog: &Catalog) -> impl Iterator<Item = (ScalingResource, &ScalableTarget)> {
        let all = catalog.scalable_targets();
        let all = all.filter_map(|(dimension, target)| Some((catalog.scaling_resource(&dimension)?, target)));
        all.filter(move |(resource, _)| {
            (self.resource_ids.is_empty() || self.resource_ids.contains(&naming::resource_id(resource)))
                && self.dimension.as_deref().is_none_or(|requested| requested == naming::dimension(resource))
        })
    }
}

/// Returns the page that a request's `NextToken` and `MaxResults` select.
pub(crate) fn page(token: Option<String>, max_results: Option<u64>) -> Result<OffsetPage, ApiError> {
    OffsetPage::new(token.as_deref(), pagination::limit(max_results, RESULTS_MAX))
        .ok_or_else(|| exception(INVALID_NEXT_TOKEN, "The next token is not valid"))
}
