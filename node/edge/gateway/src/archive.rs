//! Operations that need the archive or clients' buckets. They are recorded here; the catalog's leader does their work.

mod backups;
mod exports;
mod imports;

use crate::dynamodb::OperationHandler;
use stator_api::{ApiError, Operation, error_table::BackupError, operation::ContinuousBackups};
use stator_backups::{Archive, ArchiveError};
use stator_catalog::CatalogRefusal;
use stator_cluster::ChangeError;

/// Writes the reply's body.
pub(crate) async fn answer(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let body = handler.body;
    match handler.operation {
        Operation::CreateBackup => backups::create(handler).await,
        Operation::DeleteBackup => backups::delete(handler).await,
        Operation::DescribeBackup => backups::describe(handler).await,
        Operation::DescribeContinuousBackups => {
            backups::recovery(handler, ContinuousBackups::parse_describe(body)?).await
        }
        Operation::DescribeExport => exports::describe(handler).await,
        Operation::ExportTableToPointInTime => exports::start(handler).await,
        Operation::ListBackups => backups::list(handler).await,
        Operation::ListExports => exports::list(handler).await,
        Operation::RestoreTableFromBackup => backups::restore(handler).await,
        Operation::RestoreTableToPointInTime => backups::restore_to_time(handler).await,
        Operation::UpdateContinuousBackups => backups::recovery(handler, ContinuousBackups::parse_update(body)?).await,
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

/// What a client is told of a failure. `backup_arn`: of the backup that the request is about, if it is about one.
fn refusal(handler: &OperationHandler<'_>, error: ArchiveError, backup_arn: &str) -> ApiError {
    if let Ok(archive) = handler.archive() {
        archive.note(&error);
    }
    match error {
        ArchiveError::Catalog(ChangeError::Refused(CatalogRefusal::Archive(refusal))) => {
            ApiError::of_archive(refusal, backup_arn)
        }
        ArchiveError::Catalog(ChangeError::Refused(refusal)) => refusal.into(),
        // The change may still be made, so the client must not take this for a refusal.
        ArchiveError::Catalog(ChangeError::DeadlinePassed) => ApiError::internal(),
        ArchiveError::ClockSkew { from_ms, until_ms } => {
            BackupError::InvalidRestoreTime(BackupError::skew_text(from_ms, until_ms)).into()
        }
        ArchiveError::Partition(_) | ArchiveError::NotYet(_) => ApiError::unavailable(),
        of_archive => {
            BackupError::ContinuousBackupsUnavailable(format!("Backups are unavailable: {of_archive}")).into()
        }
    }
}
