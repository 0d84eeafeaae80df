//! Amazon Resource Names (ARNs) of tables and related resources.

use crate::error_table::ApiError;
use sha2::{Digest, Sha256};
use stator_catalog::{ClusterIdentity, JobId};
use stator_item::{TableId, Uuid};

/// Allowed length of a table name, in characters.
const NAME_CHARACTERS: std::ops::RangeInclusive<usize> = 3..=255;

/// Derives a deterministic UUID by hashing a string that uniquely identifies a resource.
pub(crate) fn hashed_uuid(identity: &str) -> Uuid {
    let mut bytes = [0u8; 16];
    bytes.iter_mut().zip(Sha256::digest(identity)).for_each(|(byte, hashed)| *byte = hashed);
    Uuid::hashed(u128::from_be_bytes(bytes))
}

/// The region and account that appear in a cluster's ARNs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    /// Region name, such as `us-east-1`.
    pub region: String,
    /// AWS account id of twelve digits.
    pub account_id: String,
}

impl From<&ClusterIdentity> for Owner {
    fn from(identity: &ClusterIdentity) -> Owner {
        Owner { region: identity.region.clone(), account_id: identity.account_id.clone() }
    }
}

impl Owner {
    /// Returns a table's ARN, such as `arn:aws:dynamodb:us-east-1:000000000000:table/name`.
    pub fn table_arn(&self, table: &str) -> String {
        format!("arn:aws:dynamodb:{}:{}:table/{table}", self.region, self.account_id)
    }

    /// Returns the UUID that clients see as a table's `TableId`.
    pub fn table_uuid(&self, table: &str, id: TableId, created_ms: u64) -> String {
        hashed_uuid(&format!("{}/{id}/{created_ms}", self.table_arn(table))).to_string()
    }

    /// Returns an index's ARN, such as `arn:aws:dynamodb:us-east-1:000000000000:table/name/index/name`.
    pub fn index_arn(&self, table: &str, index: &str) -> String {
        format!("{}/index/{index}", self.table_arn(table))
    }

    /// Returns a stream's ARN, such as
    /// `arn:aws:dynamodb:us-east-1:000000000000:table/name/stream/2015-05-11T21:21:33.291`.
    pub fn stream_arn(&self, table: &str, label: &str) -> String {
        format!("{}/stream/{label}", self.table_arn(table))
    }

    /// Returns a backup's ARN, such as
    /// `arn:aws:dynamodb:us-east-1:000000000000:table/name/backup/01792884188164-1a2b3c4d`.
    pub fn backup_arn(&self, table: &str, backup: JobId) -> String {
        format!("{}/backup/{backup}", self.table_arn(table))
    }

    /// Returns a function's ARN, such as `arn:aws:lambda:us-east-1:000000000000:function:name`, followed by
    /// `:qualifier` if one is given.
    pub fn function_arn(&self, function: &str, qualifier: Option<&str>) -> String {
        let arn = format!("arn:aws:lambda:{}:{}:function:{function}", self.region, self.account_id);
        match qualifier {
            Some(qualifier) => format!("{arn}:{qualifier}"),
            None => arn,
        }
    }

    /// Rejects a table ARN of another account or region. Plain table names pass. So do malformed ARNs, which
    /// [`table_name`] rejects.
    pub fn check(&self, name_or_arn: &str) -> Result<(), ApiError> {
        let Some(arn) = TableArn::parse(name_or_arn) else { return Ok(()) };
        let own = self.table_arn(arn.table);
        if arn.account_id != self.account_id {
            return Err(ApiError::AccessDenied(format!(
                "The caller is not authorized to access the resource {name_or_arn}: it belongs to another account. In this cluster the ARN would be {own}. To choose the account, pass --account-id to the cluster's first `stator start`"
            )));
        }
        if arn.region != self.region {
            return Err(ApiError::Validation(format!(
                "One or more parameter values were invalid: The region '{}' of the table's ARN is not '{}'. Send the request to that region's endpoint. In this region the ARN would be {own}",
                arn.region, self.region
            )));
        }
        Ok(())
    }
}

struct TableArn<'a> {
    region: &'a str,
    account_id: &'a str,
    table: &'a str,
}

impl<'a> TableArn<'a> {
    fn parse(text: &'a str) -> Option<TableArn<'a>> {
        let mut parts = text.splitn(6, ':');
        let (arn, _partition, service) = (parts.next()?, parts.next()?, parts.next()?);
        let (region, account_id) = (parts.next()?, parts.next()?);
        let table = parts.next()?.strip_prefix("table/")?;
        let is_name = NAME_CHARACTERS.contains(&table.len())
            && table.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-'));
        (arn == "arn" && service == "dynamodb" && is_name).then_some(TableArn { region, account_id, table })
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
            owner().check(&Owner { region: region.into(), account_id: account.into() }.table_arn("music"))
        };
        assert_eq!(owner().check("music"), Ok(()));
        assert_eq!(other("eu-central-1", "000000000000"), Ok(()));
        assert!(matches!(other("us-east-1", "000000000000"), Err(ApiError::Validation(_))));
        assert!(matches!(other("eu-central-1", "111111111111"), Err(ApiError::AccessDenied(_))));
    }
}
