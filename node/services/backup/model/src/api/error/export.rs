//! Errors specific to export operations.

use super::exception;
use crate::{api::BackupError, state::export::ExportRefusal};
use stator_aws::date_time;
use stator_dynamodb_model::{api::ApiError, dynamodb};

/// An error of an export operation.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum ExportError {
    /// No export has this ARN.
    #[error("Export not found: {0}")]
    NotFound(String),
    /// The catalog rejected the export request.
    #[error(transparent)]
    Refused(ExportRefusal),
}

impl From<ExportError> for ApiError {
    fn from(error: ExportError) -> ApiError {
        const INVALID_TIME: &str = dynamodb!("InvalidExportTimeException");
        const PERIOD: &str = "Difference between export period from time and export period to time is";
        let ExportError::Refused(refusal) = error else {
            return exception(dynamodb!("ExportNotFoundException"), error.to_string());
        };
        let period = |what: &str, ms| format!("Incremental export period {what} : {}Z", date_time::milliseconds(ms));
        let (type_name, text) = match refusal {
            ExportRefusal::Conflict => (
                dynamodb!("ExportConflictException"),
                "Export conflict: Duplicate request detected with conflicting parameters".to_owned(),
            ),
            ExportRefusal::NoRecovery(table) => return BackupError::PointInTimeRecoveryUnavailable(table).into(),
            ExportRefusal::OutsideWindow => (INVALID_TIME, "Export Time is invalid".to_owned()),
            ExportRefusal::PeriodTooShort => (INVALID_TIME, format!("{PERIOD} less than 15 minutes")),
            ExportRefusal::PeriodTooLong => (INVALID_TIME, format!("{PERIOD} more than 24 hours")),
            ExportRefusal::BeforeCreation { created_ms } => {
                (INVALID_TIME, period("from time cannot be less than the table creation time", created_ms))
            }
            ExportRefusal::BeforeWindow { earliest_ms } => {
                (INVALID_TIME, period("from time cannot be less than the earliest restorable time", earliest_ms))
            }
            ExportRefusal::InFuture { now_ms } => {
                (INVALID_TIME, period("to time cannot be greater than the current time", now_ms))
            }
            ExportRefusal::ClockSkew { from_ms, until_ms } => (INVALID_TIME, BackupError::skew_text(from_ms, until_ms)),
        };
        exception(type_name, text)
    }
}
