//! Log groups: DescribeLogGroups, CreateLogGroup and PutRetentionPolicy.

use crate::api::{Group, error_table::LogsError, generated::*, names};
use stator_aws::{arn::Owner, model::Input, pagination};

/// The allowed values of `retentionInDays`.
pub const RETENTION_DAYS: [u32; 22] =
    [1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731, 1096, 1827, 2192, 2557, 2922, 3288, 3653];

/// The maximum and default number of groups or streams in a response.
pub(super) const PAGE_MAX: usize = 50;
/// The only supported `logGroupClass`.
const STANDARD: &str = "STANDARD";

/// A validated DescribeLogGroups request. Its `nextToken` is the last group name of the previous page.
#[derive(Clone, PartialEq, Debug)]
pub struct DescribeLogGroups(DescribeLogGroupsRequest);

impl DescribeLogGroups {
    /// Parses and validates the request body.
    pub fn parse(body: &[u8]) -> Result<DescribeLogGroups, LogsError> {
        let input = DescribeLogGroupsRequest::parse(body)?;
        let (has_prefix, has_pattern) = (input.log_group_name_prefix.is_some(), input.log_group_name_pattern.is_some());
        if has_prefix && has_pattern {
            return Err(LogsError::invalid(
                "LogGroup name prefix and LogGroup name pattern are mutually exclusive parameters.",
            ));
        }
        if input.log_group_identifiers.is_some() && (has_prefix || has_pattern) {
            return Err(LogsError::invalid(
                "logGroupIdentifiers and a prefix or a pattern of names are mutually exclusive parameters.",
            ));
        }
        Ok(DescribeLogGroups(input))
    }

    fn includes(&self, name: &str) -> bool {
        let input = &self.0;
        let is_named = |identifier: &String| names::group_name_of(identifier) == name;
        input.log_group_class.as_deref().is_none_or(|class| class == STANDARD)
            && input.log_group_name_prefix.as_deref().is_none_or(|prefix| name.starts_with(prefix))
            && input.log_group_name_pattern.as_deref().is_none_or(|part| name.contains(part))
            && input.log_group_identifiers.as_ref().is_none_or(|identifiers| identifiers.iter().any(is_named))
            && input.next_token.as_deref().is_none_or(|after| name > after)
    }

    /// Builds the response. `groups` must contain all log groups, sorted by name.
    pub fn reply(&self, groups: &[Group], owner: &Owner) -> DescribeLogGroupsResponse {
        let included = groups.iter().filter(|group| self.includes(&group.name));
        let limit = pagination::limit(self.0.limit, PAGE_MAX);
        let (page, next_token) = pagination::page(included, limit, |last| last.name.clone());
        let log_groups = Some(page.into_iter().map(|group| describe(group, owner)).collect());
        DescribeLogGroupsResponse { log_groups, next_token }
    }
}

fn describe(group: &Group, owner: &Owner) -> LogGroup {
    let arn = names::group_arn(&group.name, owner);
    LogGroup {
        log_group_name: Some(group.name.clone()),
        creation_time: Some(group.created_ms),
        retention_in_days: group.retention_days.map(i64::from),
        metric_filter_count: Some(0),
        arn: Some(format!("{arn}:*")),
        log_group_arn: Some(arn),
        log_group_class: Some(STANDARD.to_owned()),
        deletion_protection_enabled: Some(group.is_protected),
        ..LogGroup::default()
    }
}

/// Rejects the values of a CreateLogGroup request that Stator does not support.
pub fn check_new_group(input: &CreateLogGroupRequest) -> Result<(), LogsError> {
    if let Some(class) = input.log_group_class.as_deref().filter(|class| *class != STANDARD) {
        return Err(LogsError::invalid(format!("The log group class {class} is not supported yet")));
    }
    Ok(())
}

/// Returns the retention period of a PutRetentionPolicy request. Fails unless it is one of [`RETENTION_DAYS`].
pub fn retention_days(input: &PutRetentionPolicyRequest) -> Result<u32, LogsError> {
    let requested = input.retention_in_days;
    RETENTION_DAYS.into_iter().find(|days| i64::from(*days) == requested).ok_or_else(|| {
        LogsError::invalid(format!(
            "1 validation error detected: Value '{requested}' at 'retentionInDays' failed to satisfy constraint: \
             Member must satisfy enum value set: {RETENTION_DAYS:?}"
        ))
    })
}
