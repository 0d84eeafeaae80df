//! Destinations for the results and failures of events: another function, a table whose only key is a string
//! partition key, or, for failures only, a bucket.

use crate::{error_table::LambdaError, names::FunctionReference};
use stator_aws::arn::Owner;
use stator_dynamodb_api::arn;

/// The start of a bucket's ARN, which has neither a region nor an account.
pub(super) const BUCKET_ARN_PREFIX: &str = "arn:aws:s3:::";
/// The only request member that may name a bucket.
pub(super) const ON_FAILURE: &str = "DestinationConfig.OnFailure";

/// A function, table or bucket of this cluster that receives the results or failures of invocations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Destination {
    /// A function, which is invoked with a record that describes the result or failure.
    Function(FunctionReference),
    /// The table with this name.
    Table(String),
    /// The bucket with this name.
    Bucket(String),
}

impl Destination {
    /// Parses a destination ARN. Returns `None` unless it refers to a bucket, or to a function or table in this region
    /// and account.
    pub fn parse(arn: &str, owner: &Owner) -> Option<Destination> {
        if let Some(bucket) = arn.strip_prefix(BUCKET_ARN_PREFIX) {
            return (!bucket.is_empty() && !bucket.contains('/')).then(|| Destination::Bucket(bucket.to_owned()));
        }
        if arn.starts_with("arn:") && arn.split(':').nth(2) == Some("lambda") {
            let function = FunctionReference::parse(arn)?;
            function.check(owner).ok()?;
            return Some(Destination::Function(function));
        }
        let table = arn::resource_table_name(arn).ok()?;
        arn::check_owner(owner, arn).ok()?;
        Some(Destination::Table(table.to_owned()))
    }
}

/// Parses the ARN in the request member `member`. Returns `None` if it is absent or empty, which means no destination.
pub(super) fn check_destination(
    member: &str,
    arn: Option<&str>,
    owner: &Owner,
) -> Result<Option<Destination>, LambdaError> {
    let Some(arn) = arn.filter(|arn| !arn.is_empty()) else { return Ok(None) };
    let is_allowed = |parsed: &Destination| member == ON_FAILURE || !matches!(parsed, Destination::Bucket(_));
    Destination::parse(arn, owner).filter(is_allowed).map(Some).ok_or_else(|| {
        LambdaError::invalid(format!(
            "The destination {arn} in {member} is not supported: it must be the ARN of a function, or of a table whose \
             only key is a string hash key, in this region and account. {ON_FAILURE} also accepts a bucket"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_is_accepted_only_for_failures_and_without_a_key() {
        let check = |member, arn| check_destination(member, Some(arn), &Owner::new("us-east-1", "000000000000")).ok();
        assert_eq!(check(ON_FAILURE, "arn:aws:s3:::lake"), Some(Some(Destination::Bucket("lake".into()))));
        assert_eq!(check(ON_FAILURE, "arn:aws:s3:::lake/key"), None);
        assert_eq!(check("DestinationConfig.OnSuccess", "arn:aws:s3:::lake"), None);
        assert_eq!(check("DeadLetterConfig.TargetArn", "arn:aws:s3:::lake"), None);
    }

    #[test]
    fn destination_must_be_a_function_or_table_in_this_region_and_account() {
        let owner = Owner { region: "us-east-1".into(), account_id: "000000000000".into() };
        let parse = |arn: &str| Destination::parse(arn, &owner);
        assert!(matches!(parse(&crate::function_arn(&owner, "f", Some("live"))), Some(Destination::Function(_))));
        assert_eq!(parse(&owner.table_arn("music")), Some(Destination::Table("music".into())));
        for other in [
            "arn:aws:sqs:us-east-1:000000000000:queue",
            "arn:aws:lambda:us-west-2:000000000000:function:f",
            "arn:aws:dynamodb:us-east-1:111111111111:table/music",
            "music",
            "",
        ] {
            assert_eq!(parse(other), None, "{other}");
        }
    }
}
