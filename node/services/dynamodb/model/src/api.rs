//! DynamoDB's data plane as pure functions: request bytes -> validated input -> commands, and replies -> response
//! bytes. It covers item operations, transactions, PartiQL and streams. Table operations are in
//! [`crate::control`], and backups in `stator-backup-model`.
//!
//! For any input, parsing terminates and does not panic. Errors have DynamoDB's wording and precedence: JSON syntax and
//! types first, then the model's constraints, then the operation's semantics. The crate has no access to the network,
//! the clock or other nodes. It sees a table only through the [`TableDescription`](stator_catalog::TableDescription)
//! passed in.

pub mod arn;
pub mod capacity;
pub mod collection_metrics;
pub mod error_table;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod operation;

pub use error_table::ApiError;
pub use operation::Operation;
