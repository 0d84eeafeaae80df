//! The DynamoDB Accelerator (DAX) protocol, which gives DAX clients access to the same item operations as HTTP clients.
//!
//! The same checks apply as for HTTP: limits on unauthenticated connections, memory budgets, access keys and policies.

mod attribute_lists;
mod connection;
mod requests;
mod serve;

pub(crate) use attribute_lists::AttributeLists;

/// The service name of DAX requests in metrics and logs.
const SERVICE: &str = "dax";
