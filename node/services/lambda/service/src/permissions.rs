//! Access control for Lambda: the decisions about callers of the API, and the requests that a node makes as a
//! function's execution role.

pub(crate) mod caller;
mod output;
mod resources;
mod role;

pub use output::FunctionOutput;
pub(crate) use resources::{FunctionResource, MappingResource, version_arn};
pub(crate) use role::{RoleSession, function_identity, roles_of};
