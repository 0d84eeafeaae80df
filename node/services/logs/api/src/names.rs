//! Validates the names of log groups and streams against the constraints of AWS's API model.

use crate::error_table::LogsError;
use stator_dynamodb_api::reader::{Member, Members, Shape, StringRule};

const fn pattern(regex: &'static str, matches: fn(&str) -> bool, min: usize, max: usize) -> Shape {
    Shape::String(StringRule::Pattern { regex, matches, min, max })
}

pub(crate) static GROUP: Shape = pattern("[\\.\\-_/#A-Za-z0-9]+", is_group, 1, 512);
pub(crate) static GROUP_PART: Shape = pattern("[\\.\\-_/#A-Za-z0-9]*", is_group, 0, 512);
pub(crate) static IDENTIFIER: Shape = pattern("[\\w#+=/:,.@-]*", is_identifier, 1, 2_048);
pub(crate) static STREAM: Shape = pattern("[^:*]*", is_stream, 1, 512);
pub(crate) static TOKEN: Shape = Shape::String(StringRule::Length(1, 4_096));
pub(crate) static TIMESTAMP: Shape = Shape::Long { min: Some(0), max: None };

pub(crate) const GROUP_NAME: Member = Member::optional("logGroupName", &GROUP);
pub(crate) const GROUP_NAME_REQUIRED: Member = Member::required("logGroupName", &GROUP);
pub(crate) const GROUP_IDENTIFIER: Member = Member::optional("logGroupIdentifier", &IDENTIFIER);
pub(crate) const NEXT_TOKEN: Member = Member::optional("nextToken", &TOKEN);

fn is_group(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_/#".contains(&byte))
}

fn is_identifier(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_#+=/:,.@-".contains(&byte))
}

fn is_stream(text: &str) -> bool {
    !text.contains([':', '*'])
}

/// Returns the name of the log group that a request specifies in either `logGroupName` or `logGroupIdentifier`.
pub(crate) fn group(members: Members<'_>) -> Result<String, LogsError> {
    match (members.text("logGroupName"), members.text("logGroupIdentifier")) {
        (Some(name), None) => Ok(name.to_owned()),
        (None, Some(identifier)) => Ok(group_name_of(identifier).to_owned()),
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
pub(crate) fn group_name_of(identifier: &str) -> &str {
    let mut parts = identifier.splitn(7, ':');
    match (parts.next(), parts.nth(1), parts.nth(2), parts.next()) {
        (Some("arn"), Some("logs"), Some("log-group"), Some(name)) => name.strip_suffix(":*").unwrap_or(name),
        _ => identifier,
    }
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
