//! Errors specific to imports and bulk operations.

use super::{ApiError, ErrorResponse};
use stator_catalog::import::ImportRefusal;

/// An error of an import operation.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum ImportError {
    /// No import has this ARN.
    #[error("Import not found: {0}")]
    NotFound(String),
    /// The client token was already used for an import with different parameters.
    #[error("Import conflict: Duplicate request detected with conflicting parameters")]
    Conflict,
}

impl From<ImportRefusal> for ApiError {
    fn from(refusal: ImportRefusal) -> ApiError {
        let in_use = |what| ApiError::ResourceInUse(format!("Table has ongoing {what} operations"));
        match refusal {
            ImportRefusal::Conflict => ApiError::Import(ImportError::Conflict),
            ImportRefusal::TokenMismatch => ApiError::IdempotentParameterMismatch,
            ImportRefusal::BulkOngoing => in_use("bulk"),
            ImportRefusal::IndexOngoing => in_use("index"),
            ImportRefusal::NoSuchBulk => {
                ApiError::ResourceNotFound("Requested resource not found: Bulk operation not found".to_owned())
            }
        }
    }
}

impl From<ImportError> for ErrorResponse {
    fn from(error: ImportError) -> ErrorResponse {
        let type_name = match error {
            ImportError::NotFound(_) => dynamodb!("ImportNotFoundException"),
            ImportError::Conflict => dynamodb!("ImportConflictException"),
        };
        ErrorResponse::new(400, type_name, error.to_string())
    }
}
