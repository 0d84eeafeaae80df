//! The accelerator's door: clients of DynamoDB Accelerator (DAX) reach the same operations, over a protocol of their own.
//!
//! They pass the same limits as those who speak HTTP: strangers, budgets, access keys, policies.

mod attribute_lists;
mod connection;
mod requests;
mod serve;

pub(crate) use attribute_lists::AttributeLists;

/// The service in metrics and log.
const SERVICE: &str = "dax";
