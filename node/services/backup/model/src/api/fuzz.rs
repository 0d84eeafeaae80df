//! Entry point for fuzzing: parses any request of this crate.

use crate::api::{
    ContinuousBackups,
    backups::{BackupReference, CreateBackup, ListBackups, RestoreFromBackup, RestoreToPointInTime},
    exports::{DescribeExport, ExportTable, ListExports},
    imports::{
        DescribeImport, ImportTable, ListImports,
        bulk::{BulkReference, ListBulkOperations, StartBulkPutItems},
    },
};
use stator_dynamodb_model::api::{ApiError, Operation, fuzz::table};

/// Parses and validates a request. The operations of other crates fail with [`ApiError::UnknownOperation`].
pub fn parse_any(target: &str, body: &[u8]) -> Result<(), ApiError> {
    match Operation::from_target(target)? {
        Operation::CreateBackup => CreateBackup::parse(body).map(drop),
        Operation::DeleteBackup | Operation::DescribeBackup => BackupReference::parse(body).map(drop),
        Operation::DescribeContinuousBackups => ContinuousBackups::parse_describe(body).map(drop),
        Operation::DescribeExport => DescribeExport::parse(body).map(drop),
        Operation::ExportTableToPointInTime => ExportTable::parse(body)?.check(&table()),
        Operation::ListExports => ListExports::parse(body).map(drop),
        Operation::ListBackups => ListBackups::parse(body).map(drop),
        Operation::RestoreTableFromBackup => RestoreFromBackup::parse(body)?.overrides.spec(&table()).map(drop),
        Operation::RestoreTableToPointInTime => RestoreToPointInTime::parse(body)?.overrides.spec(&table()).map(drop),
        Operation::UpdateContinuousBackups => ContinuousBackups::parse_update(body).map(drop),
        Operation::ImportTable => ImportTable::parse(body).map(drop),
        Operation::DescribeImport => DescribeImport::parse(body).map(drop),
        Operation::ListImports => ListImports::parse(body).map(drop),
        Operation::StartBulkPutItems => StartBulkPutItems::parse(body).map(drop),
        Operation::CancelBulkOperation | Operation::DescribeBulkOperation => BulkReference::parse(body).map(drop),
        Operation::ListBulkOperations => ListBulkOperations::parse(body).map(drop),
        _ => Err(ApiError::UnknownOperation),
    }
}
