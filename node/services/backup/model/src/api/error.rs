//! The exceptions that the operations of this crate add to those of [`ApiError`].

mod export;
mod import;

pub(crate) use export::ExportError;
pub(crate) use import::{ImportError, import_error};

use crate::state::{export::Exports, import::Imports};
use stator_aws::{ErrorResponse, date_time};
use stator_catalog::{CatalogRefusal, archive::ArchiveRefusal};
use stator_dynamodb_model::{api::ApiError, dynamodb};

/// DynamoDB's exceptions for backups and restores.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupError {
    /// `TableNotFoundException`, which backup operations return instead of `ResourceNotFoundException`.
    #[error("{0}")]
    TableNotFound(String),
    /// `BackupNotFoundException`, with its message.
    #[error("{0}")]
    BackupNotFound(String),
    /// `BackupInUseException`: the backup is being created or restored.
    #[error("{0}")]
    BackupInUse(String),
    /// The cluster has no backup archive, or cannot access it.
    #[error("{0}")]
    ContinuousBackupsUnavailable(String),
    /// Point-in-time recovery is disabled for the table with this name.
    #[error("Point in time recovery is not enabled for table '{0}'")]
    PointInTimeRecoveryUnavailable(String),
    /// `InvalidRestoreTimeException`: the table cannot be restored to the requested time.
    #[error("{0}")]
    InvalidRestoreTime(String),
    /// `TableAlreadyExistsException`: the target table of a restore exists.
    #[error("{0}")]
    TableAlreadyExists(String),
    /// `TableInUseException`: the target table of a restore is in use.
    #[error("{0}")]
    TableInUse(String),
}

impl BackupError {
    /// Returns the error message for a time within a period of clock skew. The bounds are in milliseconds since the
    /// Unix epoch. DynamoDB has no such error.
    pub fn skew_text(from_ms: u64, until_ms: u64) -> String {
        let [from, until] = [from_ms, until_ms].map(date_time::milliseconds);
        format!(
            "A clock was wrong, so the table's state between {from}Z and {until}Z cannot be determined exactly. \
             Choose a time outside of this period, the latest time, or a backup"
        )
    }
}

impl From<BackupError> for ApiError {
    fn from(error: BackupError) -> ApiError {
        let type_name = match error {
            BackupError::TableNotFound(_) => dynamodb!("TableNotFoundException"),
            BackupError::BackupNotFound(_) => dynamodb!("BackupNotFoundException"),
            BackupError::BackupInUse(_) => dynamodb!("BackupInUseException"),
            BackupError::ContinuousBackupsUnavailable(_) => dynamodb!("ContinuousBackupsUnavailableException"),
            BackupError::PointInTimeRecoveryUnavailable(_) => dynamodb!("PointInTimeRecoveryUnavailableException"),
            BackupError::InvalidRestoreTime(_) => dynamodb!("InvalidRestoreTimeException"),
            BackupError::TableAlreadyExists(_) => dynamodb!("TableAlreadyExistsException"),
            BackupError::TableInUse(_) => dynamodb!("TableInUseException"),
        };
        exception(type_name, error.to_string())
    }
}

fn exception(type_name: &'static str, message: String) -> ApiError {
    ApiError::Other(Box::new(ErrorResponse::new(400, type_name, message)))
}

/// Converts the catalog's rejection of a change requested by this crate into an API error for the client.
pub fn catalog_error(refusal: CatalogRefusal) -> ApiError {
    if let Some(refusal) = refusal.get::<Exports>() {
        return ExportError::Refused(refusal.clone()).into();
    }
    if let Some(refusal) = refusal.get::<Imports>() {
        return import_error(refusal.clone());
    }
    match refusal {
        CatalogRefusal::Archive(refusal) => archive_error(refusal, ""),
        other => other.into(),
    }
}

/// Converts the catalog's rejection of a backup or restore. `backup_arn` is the ARN of the backup that the request
/// refers to, if any.
pub fn archive_error(refusal: ArchiveRefusal, backup_arn: &str) -> ApiError {
    match refusal {
        ArchiveRefusal::NoSuchTable(_) => BackupError::TableNotFound(refusal.to_string()),
        ArchiveRefusal::SystemBackup { expires_ms } => {
            return ApiError::Validation(format!(
                "User is not allowed to delete the system backup with arn {backup_arn}. It will automatically expire \
                 on {}Z",
                date_time::milliseconds(expires_ms)
            ));
        }
        ArchiveRefusal::NoSuchBackup => BackupError::BackupNotFound(format!("Backup not found: {backup_arn}")),
        ArchiveRefusal::BackupNotReady => BackupError::BackupInUse(format!("Backup is being created: {backup_arn}")),
        ArchiveRefusal::RestoreInProgress => {
            BackupError::BackupInUse(format!("Backup is being used to restore another table: {backup_arn}"))
        }
        ArchiveRefusal::BackupInUse => {
            BackupError::BackupInUse(format!("Backup is being used to restore table: {backup_arn}"))
        }
        ArchiveRefusal::TargetExists(_) => BackupError::TableAlreadyExists(refusal.to_string()),
        ArchiveRefusal::TargetInUse(_) => BackupError::TableInUse(refusal.to_string()),
        ArchiveRefusal::OutsideOfWindow => BackupError::InvalidRestoreTime(
            "RestoreDateTime must be within EarliestRestorableDateTime and LatestRestorableDateTime".to_owned(),
        ),
    }
    .into()
}
