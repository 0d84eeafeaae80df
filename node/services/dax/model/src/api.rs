//! The two APIs of DynamoDB Accelerator (DAX) as pure functions. [`control`] manages clusters over JSON. [`data`]
//! converts requests of the binary protocol ([`crate::protocol`]) into DynamoDB's item operations.
//!
//! The crate has no access to the cache, the network or the clock.

pub mod control;
pub mod data;
#[cfg(any(test, feature = "fuzz"))]
pub mod fuzz;
pub mod generated;
