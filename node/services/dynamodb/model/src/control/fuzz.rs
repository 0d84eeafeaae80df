//! Entry point for fuzzing: parses any request of this crate.

use crate::{
    api::{ApiError, Operation},
    control::{
        ChangeTags, CreateTable, DeleteResourcePolicy, DeleteTable, DescribeContributorInsights, DescribeEndpoints,
        DescribeLimits, DescribeTable, DescribeTimeToLive, GetResourcePolicy, KinesisDestinationRequest,
        ListContributorInsights, ListTables, ListTags, PutResourcePolicy, UpdateContributorInsights, UpdateTable,
        UpdateTimeToLive, legacy_global_tables::answer,
    },
};

/// Parses and validates a request. The operations of other crates fail with [`ApiError::UnknownOperation`].
pub fn parse_any(target: &str, body: &[u8]) -> Result<(), ApiError> {
    match Operation::from_target(target)? {
        Operation::CreateTable => CreateTable::parse(body).map(drop),
        Operation::DeleteTable => DeleteTable::parse(body).map(drop),
        Operation::DescribeEndpoints => DescribeEndpoints::parse(body).map(drop),
        Operation::DescribeLimits => DescribeLimits::parse(body).map(drop),
        Operation::DescribeTable => DescribeTable::parse(body).map(drop),
        Operation::ListTables => ListTables::parse(body).map(drop),
        Operation::DescribeTimeToLive => DescribeTimeToLive::parse(body).map(drop),
        Operation::UpdateTimeToLive => UpdateTimeToLive::parse(body).map(drop),
        Operation::UpdateContributorInsights => UpdateContributorInsights::parse(body).map(drop),
        Operation::DescribeContributorInsights => DescribeContributorInsights::parse(body).map(drop),
        Operation::ListContributorInsights => ListContributorInsights::parse(body).map(drop),
        Operation::ListTagsOfResource => ListTags::parse(body).map(drop),
        Operation::TagResource => ChangeTags::parse_tag(body).map(drop),
        Operation::UntagResource => ChangeTags::parse_untag(body).map(drop),
        Operation::UpdateTable => UpdateTable::parse(body).map(drop),
        Operation::PutResourcePolicy => PutResourcePolicy::parse(body).map(drop),
        Operation::GetResourcePolicy => GetResourcePolicy::parse(body).map(drop),
        Operation::DeleteResourcePolicy => DeleteResourcePolicy::parse(body).map(drop),
        operation @ (Operation::CreateGlobalTable
        | Operation::DescribeGlobalTable
        | Operation::DescribeGlobalTableSettings
        | Operation::ListGlobalTables
        | Operation::UpdateGlobalTable
        | Operation::UpdateGlobalTableSettings) => answer(operation, body, &mut Vec::new()).map(drop),
        operation => KinesisDestinationRequest::parse(operation, body).map(drop),
    }
}
