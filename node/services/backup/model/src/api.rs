//! DynamoDB's operations for backups, point-in-time recovery, exports, imports and bulk writes, as pure functions:
//! request bytes -> validated input -> catalog changes, and catalog entries -> response bytes.
//!
//! These operations belong to the DynamoDB API, so they fail with its
//! [`ApiError`](stator_dynamodb_model::api::ApiError). The crate has no access to the archive, the network or the
//! clock.

pub mod backups;
mod bucket_members;
mod continuous_backups;
mod error;
pub mod exports;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod imports;

pub use continuous_backups::ContinuousBackups;
pub use error::{BackupError, archive_error, catalog_error};
