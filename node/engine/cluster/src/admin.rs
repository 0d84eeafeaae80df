//! Building blocks of admin calls, shared by the admin API, the `admin` modules of the services, and the CLI: catalog
//! changes that fail with a gRPC status, and the formats in which operators read and write values.
//!
//! This crate knows no service and serves no calls.

mod size;
pub mod text;

pub use size::Size;

use crate::{ChangeError, NoMajority, Node};
use stator_catalog::{Catalog, CatalogRefusal, Change};
use std::{sync::Arc, time::Duration};
use tonic::{Response, Status};

/// How long an admin call waits for the catalog.
pub const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of a gRPC method.
pub type RpcResult<T> = Result<Response<T>, Status>;

/// Returns the latest catalog, or this node's copy if the catalog does not respond in time.
pub async fn newest_catalog(node: &Node) -> Arc<Catalog> {
    node.newest_catalog(node.deadline(CATALOG_TIMEOUT)).await
}

/// Applies a change to the catalog. After `UNAVAILABLE`, the change may still be applied.
pub async fn change_catalog(node: &Node, change: Change) -> Result<(), Status> {
    node.change(change, node.deadline(CATALOG_TIMEOUT)).await.map(|_| ()).map_err(|error| match error {
        ChangeError::DeadlinePassed => unavailable(node, error.to_string()),
        error => change_error_status(&error),
    })
}

/// Returns the status for a catalog change that was rejected or timed out.
pub fn change_error_status(error: &ChangeError) -> Status {
    match error {
        ChangeError::Refused(reason @ (CatalogRefusal::NoSuchAccessKey(_) | CatalogRefusal::NoSuchNode(_))) => {
            Status::not_found(reason.to_string())
        }
        ChangeError::Refused(reason) => Status::failed_precondition(reason.to_string()),
        ChangeError::DeadlinePassed => Status::unavailable(error.to_string()),
    }
}

/// Returns the gRPC status for a timed-out request. Its message names the unreachable nodes if a Raft majority is lost,
/// and is the argument `otherwise` if not.
pub fn unavailable(node: &Node, otherwise: String) -> Status {
    Status::unavailable(NoMajority::seen_by(node).map_or(otherwise, |missing| missing.to_string()))
}
