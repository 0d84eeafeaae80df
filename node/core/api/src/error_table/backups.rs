//! The errors of backups, point-in-time recovery and restores.

use super::{ApiError, Wire};
use crate::date_time;
use stator_catalog::archive::ArchiveRefusal;

/// DynamoDB's exceptions, each with its text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{0}")]
    BackupNotFound(String),
    #[error("{0}")]
    BackupInUse(String),
    /// The cluster has no archive, or cannot use it.
    #[error("{0}")]
    ContinuousBackupsUnavailable(String),
    #[error("Point in time recovery is not enabled for table '{0}'")]
    PointInTimeRecoveryUnavailable(String),
    #[error("{0}")]
    InvalidRestoreTime(String),
    #[error("{0}")]
    TableAlreadyExists(String),
    #[error("{0}")]
    TableInUse(String),
}

impl BackupError {
    /// Why a time between these two, in milliseconds since 1970, is refused. DynamoDB has no such case.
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
        ApiError::Backup(error)
    }
}

impl From<BackupError> for Wire {
    fn from(error: BackupError) -> Wire {
        let type_name = match error {
            BackupError::BackupNotFound(_) => dynamodb!("BackupNotFoundException"),
            BackupError::BackupInUse(_) => dynamodb!("BackupInUseException"),
            BackupError::ContinuousBackupsUnavailable(_) => dynamodb!("ContinuousBackupsUnavailableException"),
            BackupError::PointInTimeRecoveryUnavailable(_) => dynamodb!("PointInTimeRecoveryUnavailableException"),
            BackupError::InvalidRestoreTime(_) => dynamodb!("InvalidRestoreTimeException"),
            BackupError::TableAlreadyExists(_) => dynamodb!("TableAlreadyExistsException"),
            BackupError::TableInUse(_) => dynamodb!("TableInUseException"),
        };
        Wire::new(400, type_name, error.to_string())
    }
}

impl ApiError {
    /// A refusal of the catalog. `backup_arn`: of the backup that the request is about, if it is about one.
    pub fn of_archive(refusal: ArchiveRefusal, backup_arn: &str) -> ApiError {
        match refusal {
            ArchiveRefusal::NoSuchTable(_) => return ApiError::TableNotFound(refusal.to_string()),
            ArchiveRefusal::SystemBackup { expires_ms } => {
                return ApiError::Validation(format!(
                    "User is not allowed to delete the system backup with arn {backup_arn}. It will automatically expire on {}Z",
                    date_time::milliseconds(expires_ms)
                ));
            }
            ArchiveRefusal::NoSuchBackup => BackupError::BackupNotFound(format!("Backup not found: {backup_arn}")),
            ArchiveRefusal::BackupNotReady => BackupError::BackupInUse(format!("Backup is being created: {backup_arn}")),
            ArchiveRefusal::RestoredAlready => {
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
}
