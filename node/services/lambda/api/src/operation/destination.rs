//! Destinations for the results and failures of events: another function, or a table whose only key is a string
//! partition key.

use crate::{error_table::LambdaError, names::FunctionReference};
use stator_aws::arn::Owner;
use stator_dynamodb_api::arn;

/// A function or table in this cluster that receives the results or failures of invocations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Destination {
    /// A function, which is invoked with a record that describes the result or failure.
    Function(FunctionReference),
    /// The table with this name.
    Table(String),
}

impl Destination {
    /// Parses a destination ARN. Returns `None` unless it refers to a function or table in this region and account.
    pub fn parse(arn: &str, owner: &Owner) -> Option<Destination> {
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
    Destination::parse(arn, owner).map(Some).ok_or_else(|| {
        LambdaError::invalid(format!(
            "The destination {arn} in {member} is not supported: it must be the ARN of a function, or of a table whose \
             only key is a string hash key, in this region and account"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
