//! Access control for Lambda: the decisions about callers of the API, and the requests that a node makes as a
//! function's execution role.

pub(crate) mod caller;
mod output;
mod protected;
mod resources;
mod role;

pub use output::FunctionOutput;
pub(crate) use protected::Protected;
pub(crate) use resources::{FunctionResource, MappingResource, SourceResource, version_arn};
pub use role::may_assume;
pub(crate) use role::{RoleSession, function_identity, owner_of, roles_of, versions_of};
