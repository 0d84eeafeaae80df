//! Amazon Resource Names (ARNs) of tables in requests.

use crate::api::error_table::ApiError;
use stator_aws::arn::{Arn, Owner};

/// Allowed length of a table name, in characters.
const NAME_CHARACTERS: std::ops::RangeInclusive<usize> = 3..=255;

/// Rejects a table ARN of another account or region. Plain table names pass. So do malformed ARNs, which
/// [`table_name`] rejects.
pub fn check_owner(owner: &Owner, name_or_arn: &str) -> Result<(), ApiError> {
    let Some(arn) = TableArn::parse(name_or_arn) else { return Ok(()) };
    let own = owner.table_arn(arn.table);
    if arn.account_id != owner.account_id {
        return Err(ApiError::AccessDenied(format!(
            "The caller is not authorized to access the resource {name_or_arn}: it belongs to another account. In this \
             cluster the ARN would be {own}. To choose the account, pass --account-id to the cluster's first `stator \
             start`"
        )));
    }
    if arn.region != owner.region {
        return Err(ApiError::Validation(format!(
            "One or more parameter values were invalid: The region '{}' of the table's ARN is not '{}'. Send the \
             request to that region's endpoint. In this region the ARN would be {own}",
            arn.region, owner.region
        )));
    }
    Ok(())
}

struct TableArn<'a> {
    region: &'a str,
    account_id: &'a str,
    table: &'a str,
}

impl<'a> TableArn<'a> {
    fn parse(text: &'a str) -> Option<TableArn<'a>> {
        let Arn { service, region, account_id, resource, .. } = Arn::parse(text)?;
        let table = resource.strip_prefix("table/")?;
        let is_name = NAME_CHARACTERS.contains(&table.len())
            && table.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-'));
        (service == "dynamodb" && is_name).then_some(TableArn { region, account_id, table })
    }
}

/// Returns the table name from a `TableName` value, which is either a name or a table ARN.
pub fn table_name(name_or_arn: &str) -> Result<&str, ApiError> {
    if !name_or_arn.starts_with("arn:") {
        return Ok(name_or_arn);
    }
    match TableArn::parse(name_or_arn) {
        Some(arn) => Ok(arn.table),
        None => Err(ApiError::validation("Invalid table ARN")),
    }
}

/// Returns the table name from a `ResourceArn` value, which must be a table ARN.
pub fn resource_table_name(resource_arn: &str) -> Result<&str, ApiError> {
    if let Some(arn) = TableArn::parse(resource_arn) {
        return Ok(arn.table);
    }
    let refusal = if !resource_arn.starts_with("arn:") {
        "ARNs must start with 'arn:'"
    } else if resource_arn.split(':').nth(2) != Some("dynamodb") {
        "Provided Arn is not a DynamoDB resource arn"
    } else {
        "Invalid resource arn provided, only table or stream is accepted. Provided resource arn"
    };
    Err(ApiError::Validation(format!("One or more parameter values were invalid: {refusal}: {resource_arn}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner() -> Owner {
        Owner { region: "eu-central-1".into(), account_id: "000000000000".into() }
    }

    #[test]
    fn table_name_accepts_plain_names_and_valid_table_arns() {
        for (given, name) in [
            ("music", Some("music")),
            ("arn:aws:dynamodb:eu-central-1:000000000000:table/music", Some("music")),
            ("arn:aws-cn:dynamodb:cn-north-1:1:table/a.b-c_d", Some("a.b-c_d")),
            ("arn:aws:dynamodb:eu-central-1:000000000000:table/music/index/by_title", None),
            ("arn:aws:dynamodb:eu-central-1:000000000000:table/mu", None),
            ("arn:aws:dynamodb:eu-central-1:000000000000:table/m\u{fc}sic", None),
            ("arn:aws:s3:eu-central-1:000000000000:table/music", None),
            ("arn:aws:dynamodb:table/music", None),
            ("arn:", None),
        ] {
            assert_eq!(table_name(given).ok(), name, "{given}");
        }
        assert!(resource_table_name("music").is_err());
        assert_eq!(resource_table_name(&owner().table_arn("music")), Ok("music"));
    }

    #[test]
    fn table_arn_of_another_account_or_region_is_rejected() {
        let other = |region: &str, account: &str| {
            check_owner(&owner(), &Owner { region: region.into(), account_id: account.into() }.table_arn("music"))
        };
        assert_eq!(check_owner(&owner(), "music"), Ok(()));
        assert_eq!(other("eu-central-1", "000000000000"), Ok(()));
        assert!(matches!(other("us-east-1", "000000000000"), Err(ApiError::Validation(_))));
        assert!(matches!(other("eu-central-1", "111111111111"), Err(ApiError::AccessDenied(_))));
    }
}
