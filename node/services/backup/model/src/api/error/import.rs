//! Errors specific to imports and bulk operations.

use super::exception;
use crate::state::import::ImportRefusal;
use stator_dynamodb_model::{api::ApiError, dynamodb};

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

/// Converts the catalog's rejection of an import or a bulk operation.
pub(crate) fn import_error(refusal: ImportRefusal) -> ApiError {
    let in_use = |what| ApiError::ResourceInUse(format!("Table has ongoing {what} operations"));
    match refusal {
        ImportRefusal::Conflict => ImportError::Conflict.into(),
        ImportRefusal::TokenMismatch => ApiError::IdempotentParameterMismatch,
        ImportRefusal::BulkOngoing => in_use("bulk"),
        ImportRefusal::IndexOngoing => in_use("index"),
        ImportRefusal::NoSuchBulk => {
            ApiError::ResourceNotFound("Requested resource not found: Bulk operation not found".to_owned())
        }
    }
}

impl From<ImportError> for ApiError {
    fn from(error: ImportError) -> ApiError {
        let type_name = match error {
            ImportError::NotFound(_) => dynamodb!("ImportNotFoundException"),
            ImportError::Conflict => dynamodb!("ImportConflictException"),
        };
        exception(type_name, error.to_string())
    }
}
