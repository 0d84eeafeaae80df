//! Messaging between linked clusters. Each cluster is one region.

use crate::BoxFuture;
use bytes::Bytes;
use stator_item::RegionId;
use std::{sync::Arc, time::Duration};

/// Maximum size in bytes of a request to another region, and of its response.
pub const REGION_BODY_BYTES_MAX: usize = 4 << 20;

/// The addresses of a region and the CA certificate that authenticates its nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegionAddress {
    pub id: RegionId,
    /// The PEM-encoded certificate of the region's certificate authority.
    pub ca_pem: String,
    /// The `host:port` addresses of some of the region's nodes, or of a load balancer in front of them.
    pub contacts: Vec<String>,
}

/// The reason why a call to another region got no response. Except for `Refused`, it is unknown whether the message
/// arrived.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RegionError {
    #[error("region {0} is unreachable: {1}")]
    Unreachable(RegionId, String),
    #[error("region {0} did not answer in time")]
    TimedOut(RegionId),
    #[error("region {0} refused the message: {1}")]
    Refused(RegionId, String),
}

/// Handles incoming messages from other regions.
pub trait RegionHandler: Send + Sync + 'static {
    /// Handles one message from an authenticated node of region `from` and returns the response. Runs as its own task.
    fn handle(&self, from: RegionId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
}

/// A node's request-response transport to other regions.
pub trait Regions: Send + Sync + 'static {
    /// Sends `body` to any node of the linked region `to` and waits at most `deadline` for the response.
    fn call(&self, to: RegionId, body: Bytes, deadline: Duration) -> BoxFuture<'static, Result<Bytes, RegionError>>;

    /// Registers the handler for incoming messages. Until then, messages are rejected.
    fn serve(&self, handler: Arc<dyn RegionHandler>);

    /// Replaces the set of linked regions. Messages from any other region are rejected.
    fn link(&self, regions: Vec<RegionAddress>);
}

/// A [`Regions`] implementation for a cluster with no linked regions, as in `stator dev` and single-cluster
/// simulations.
pub struct NoRegions;

impl Regions for NoRegions {
    fn call(&self, to: RegionId, _body: Bytes, _deadline: Duration) -> BoxFuture<'static, Result<Bytes, RegionError>> {
        Box::pin(async move {
            Err(RegionError::Unreachable(to, "this cluster is not linked to any other region".to_owned()))
        })
    }

    fn serve(&self, _handler: Arc<dyn RegionHandler>) {}

    fn link(&self, _regions: Vec<RegionAddress>) {}
}
