//! On-demand backups (CreateBackup, DescribeBackup, DeleteBackup, ListBackups) and the two restore operations.
//!
//! Source: AWS API reference; Amazon DynamoDB Developer Guide, "Backup and restore for DynamoDB".

mod description;
mod list;
mod restore;
#[cfg(test)]
mod tests;

pub use description::BackupView;
pub use list::ListBackups;
pub use restore::{Overrides, RestoreFromBackup, RestoreToPointInTime};

use stator_aws::reader::{self, Member, Shape, StringRule, Structure};
use stator_catalog::{
    Catalog, JobId,
    archive::{ArchiveRefusal, Backup},
};
use stator_dynamodb_model::api::{
    ApiError,
    operation::{TableReference, model},
};
use std::sync::Arc;

const ARN: Shape = Shape::String(StringRule::Length(37, 1_024));
const BACKUP_ARN: Member = Member::required("BackupArn", &ARN);

static CREATE_INPUT: Structure = Structure {
    name: "CreateBackupInput",
    members: &[model::TABLE_NAME, Member::required("BackupName", &Shape::NAME)],
};
static BACKUP_ARN_INPUT: Structure = Structure { name: "DescribeBackupInput", members: &[BACKUP_ARN] };

/// A validated CreateBackup request.
#[derive(Clone, PartialEq, Debug)]
pub struct CreateBackup {
    /// The table to back up (`TableName`).
    pub table: TableReference,
    /// The name of the new backup (`BackupName`).
    pub name: String,
}

impl CreateBackup {
    /// Parses and validates a CreateBackup request body.
    pub fn parse(body: &[u8]) -> Result<CreateBackup, ApiError> {
        let request = reader::read(body, &CREATE_INPUT)?;
        let members = request.members();
        let name = members.text("BackupName").unwrap_or_default().to_owned();
        Ok(CreateBackup { table: TableReference::read(members)?, name })
    }
}

/// A parsed backup ARN, which consists of the table's ARN, `/backup/` and the backup's id.
#[derive(Clone, PartialEq, Debug)]
pub struct BackupReference {
    /// The ARN as it appeared in the request.
    pub arn: String,
    /// The backup's source table. It may since have been deleted, or replaced by another table with the same name.
    pub table: TableReference,
    /// The backup's id, from the end of the ARN.
    pub id: JobId,
}

impl BackupReference {
    /// Parses a DescribeBackup or DeleteBackup request body, whose only member is `BackupArn`.
    pub fn parse(body: &[u8]) -> Result<BackupReference, ApiError> {
        BackupReference::new(reader::read(body, &BACKUP_ARN_INPUT)?.members().text("BackupArn").unwrap_or_default())
    }

    fn new(arn: &str) -> Result<BackupReference, ApiError> {
        let parts = arn.rsplit_once("/backup/").filter(|_| arn.starts_with("arn:"));
        let parsed = parts.and_then(|(table, id)| Some((TableReference::new(table).ok()?, id.parse().ok()?)));
        let (table, id) = parsed.ok_or_else(|| ApiError::validation("Invalid Backup ARN"))?;
        Ok(BackupReference { arn: arn.to_owned(), table, id })
    }

    /// Looks up the backup in the catalog. Fails with `BackupNotFoundException` if it does not exist.
    pub fn find(&self, catalog: &Catalog) -> Result<Arc<Backup>, ApiError> {
        let found = catalog.archive.backup(self.id).filter(|backup| backup.table.name == self.table.name);
        found.cloned().ok_or_else(|| crate::api::archive_error(ArchiveRefusal::NoSuchBackup, &self.arn))
    }
}
