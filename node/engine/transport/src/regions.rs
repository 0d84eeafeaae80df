//! Transport to and from other clusters (regions). It shares the listener with the nodes of this cluster.
//!
//! A node of a linked region can reach only the region handler. Its region is determined by the CA that signed its
//! certificate, never by a name. When a region is unlinked, its connections are closed and no further requests from it
//! are handled.

mod callers;
mod fencing;
mod linking;
mod region;
mod service;

pub(crate) use callers::CallerVerifier;
pub use linking::link_region;
pub(crate) use region::Region;
pub(crate) use service::{RegionRpcService, services};

use crate::network::TonicNetwork;
use bytes::Bytes;
use stator_environment::{BoxFuture, REGION_BODY_BYTES_MAX, RegionAddress, RegionError, RegionHandler, Regions};
use stator_item::RegionId;
use std::{sync::Arc, time::Duration};

/// Maximum size in bytes of a gRPC message between regions.
const MESSAGE_BYTES_MAX: usize = REGION_BODY_BYTES_MAX + 1024;

impl Regions for TonicNetwork {
    fn call(&self, to: RegionId, body: Bytes, deadline: Duration) -> BoxFuture<'static, Result<Bytes, RegionError>> {
        let (local, region) = (self.local.clone(), self.local.callers.region(to));
        Box::pin(async move {
            let region = region.ok_or_else(|| RegionError::Unreachable(to, "the region is not linked".to_owned()))?;
            if body.len() > REGION_BODY_BYTES_MAX {
                let reason =
                    format!("the message has {} bytes, which exceeds the limit of {REGION_BODY_BYTES_MAX}", body.len());
                return Err(RegionError::Refused(to, reason));
            }
            tokio::select! {
                biased;
                () = region.unlinked.cancelled() => Err(RegionError::Unreachable(to, "the region was unlinked during \
                    the call".to_owned())),
                answer = local.environment.timeout(deadline, region.call(&local, body, deadline)) =>
                    answer.unwrap_or(Err(RegionError::TimedOut(to))),
            }
        })
    }

    fn serve(&self, handler: Arc<dyn RegionHandler>) {
        *self.local.region_handler.write() = Some(handler);
    }

    fn link(&self, regions: Vec<RegionAddress>) {
        self.local.callers.link(regions);
    }
}
