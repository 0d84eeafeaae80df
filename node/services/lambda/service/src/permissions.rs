//! Access control for Lambda: the decisions about callers of the API, and the requests that a node makes as a
//! function's execution role.

pub(crate) mod caller;
mod output;
mod resources;
mod role;

pub use output::FunctionOutput;
pub(crate) use resources::{MappingResource, TableResource, receiver};
pub use role::may_assume;
pub(crate) use role::{RoleSession, function_identity, owner_of, roles_of, versions_of};
pub(crate) use stator_lambda_model::state::{FunctionResource, direct_invocation_keys, version_arn};
