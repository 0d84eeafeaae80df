//! The names and ARNs of log groups.

use crate::api::error_table::LogsError;
use stator_aws::arn::{Arn, Owner};

/// Returns the name of the log group that a request specifies in either `logGroupName` or `logGroupIdentifier`.
pub(crate) fn group(name: Option<String>, identifier: Option<String>) -> Result<String, LogsError> {
    match (name, identifier) {
        (Some(name), None) => Ok(name),
        (None, Some(identifier)) => Ok(group_name_of(&identifier).to_owned()),
        (None, None) => {
            Err(LogsError::invalid("Either logGroupName or logGroupIdentifier must be specified in the request."))
        }
        (Some(_), Some(_)) => {
            Err(LogsError::invalid("logGroupName and logGroupIdentifier cannot both be specified in the request."))
        }
    }
}

/// Extracts the group name from an identifier, which is a name or `arn:aws:logs:region:account:log-group:name` with an
/// optional `:*`. The ARN's account is not checked, because there is only one account.
pub fn group_name_of(identifier: &str) -> &str {
    let arn = Arn::parse(identifier).filter(|arn| arn.service == "logs");
    let name = arn.and_then(|arn| arn.resource.strip_prefix("log-group:"));
    name.map_or(identifier, |name| name.strip_suffix(":*").unwrap_or(name))
}

/// Like [`group_name_of`], but reports the ARN of another region or account as not found, so that a request that is
/// meant for that region never changes the group of the same name here.
pub fn own_group<'a>(identifier: &'a str, owner: &Owner) -> Result<&'a str, LogsError> {
    let is_foreign = |arn: Arn<'_>| arn.region != owner.region || arn.account_id != owner.account_id;
    let name = group_name_of(identifier);
    if name.is_empty() || Arn::parse(identifier).is_some_and(is_foreign) {
        return Err(LogsError::no_such_group());
    }
    Ok(name)
}

/// Returns the ARN of a log group, without the `:*` suffix that stands for its streams.
pub(crate) fn group_arn(name: &str, owner: &Owner) -> String {
    owner.arn("logs", format_args!("log-group:{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_name_is_extracted_from_name_or_arn() {
        for (identifier, name) in [
            ("/aws/lambda/f", "/aws/lambda/f"),
            ("arn:aws:logs:us-east-1:000000000000:log-group:/aws/lambda/f", "/aws/lambda/f"),
            ("arn:aws:logs:us-east-1:000000000000:log-group:/aws/lambda/f:*", "/aws/lambda/f"),
            ("arn:aws:s3:::bucket", "arn:aws:s3:::bucket"),
            ("arn:aws:logs:us-east-1", "arn:aws:logs:us-east-1"),
        ] {
            assert_eq!(group_name_of(identifier), name);
        }
    }
}
