//! Backup, restore, export, import and bulk operations. The gateway only records them in the catalog, and the catalog
//! leader does the work.

mod backups;
mod exports;
mod imports;

use crate::dynamodb::OperationHandler;
use stator_backup_service::{Archive, ArchiveError};
use stator_catalog::CatalogRefusal;
use stator_cluster::ChangeError;
use stator_dynamodb_api::{ApiError, Operation, error_table::BackupError, operation::ContinuousBackups};

/// Dispatches a backup, export, import or bulk operation, and writes its reply body.
pub(crate) async fn answer(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let body = handler.body;
    match handler.operation {
        Operation::CreateBackup => backups::create(handler).await,
        Operation::DeleteBackup => backups::delete(handler).await,
        Operation::DescribeBackup => backups::describe(handler).await,
        Operation::DescribeContinuousBackups => {
            backups::continuous_backups(handler, ContinuousBackups::parse_describe(body)?).await
        }
        Operation::DescribeExport => exports::describe(handler).await,
        Operation::ExportTableToPointInTime => exports::start(handler).await,
        Operation::ListBackups => backups::list(handler).await,
        Operation::ListExports => exports::list(handler).await,
        Operation::RestoreTableFromBackup => backups::restore(handler).await,
        Operation::RestoreTableToPointInTime => backups::restore_to_time(handler).await,
        Operation::UpdateContinuousBackups => {
            backups::continuous_backups(handler, ContinuousBackups::parse_update(body)?).await
        }
        Operation::ImportTable => imports::import_table(handler).await,
        Operation::DescribeImport => imports::describe_import(handler).await,
        Operation::ListImports => imports::list_imports(handler).await,
        Operation::StartBulkPutItems => imports::start_bulk_puts(handler).await,
        Operation::CancelBulkOperation | Operation::DescribeBulkOperation => imports::bulk_operation(handler).await,
        Operation::ListBulkOperations => imports::list_bulk_operations(handler).await,
        _ => Err(ApiError::UnknownOperation),
    }
}

impl<'a> OperationHandler<'a> {
    fn archive(&self) -> Result<&'a Archive, ApiError> {
        self.gateway.archive.as_deref().ok_or_else(ApiError::unavailable)
    }
}

/// Converts an archive error into the error for the client. `backup_arn` is empty unless the request refers to a
/// backup.
fn refusal(handler: &OperationHandler<'_>, error: ArchiveError, backup_arn: &str) -> ApiError {
    if let Ok(archive) = handler.archive() {
        archive.record_failure(&error);
    }
    match error {
        ArchiveError::Catalog(ChangeError::Refused(CatalogRefusal::Archive(refusal))) => {
            ApiError::from_archive_refusal(refusal, backup_arn)
        }
        ArchiveError::Catalog(ChangeError::Refused(refusal)) => refusal.into(),
        // The catalog change may still be applied, so return an error that tells the client that the outcome is
        // unknown.
        ArchiveError::Catalog(ChangeError::DeadlinePassed) => ApiError::internal(),
        ArchiveError::ClockSkew { from_ms, until_ms } => {
            BackupError::InvalidRestoreTime(BackupError::skew_text(from_ms, until_ms)).into()
        }
        ArchiveError::Partition(_) | ArchiveError::NotYet(_) => ApiError::unavailable(),
        archive_error => {
            BackupError::ContinuousBackupsUnavailable(format!("Backups are unavailable: {archive_error}")).into()
        }
    }
}
