//! Other clusters, each a region, over the same listener as the nodes of this one.
//!
//! Guarantees: a node of a linked region reaches the handler for regions and nothing else. Which region it is of says the authority that
//! signed its certificate, never a name. Once a region is unlinked, its connections end, and nothing more of it is handled.

mod callers;
mod fencing;
mod meet;
mod region;
mod service;

pub(crate) use callers::Callers;
pub use meet::meet;
pub(crate) use region::Region;
pub(crate) use service::{RegionAnswerer, services};

use crate::network::TonicNetwork;
use bytes::Bytes;
use stator_environment::{BoxFuture, REGION_BODY_BYTES_MAX, RegionAddress, RegionError, RegionHandler, Regions};
use stator_item::RegionId;
use std::{sync::Arc, time::Duration};

/// The largest message on the wire.
const MESSAGE_BYTES_MAX: usize = REGION_BODY_BYTES_MAX + 1024;

impl Regions for TonicNetwork {
    fn call(&self, to: RegionId, body: Bytes, deadline: Duration) -> BoxFuture<'static, Result<Bytes, RegionError>> {
        let (local, region) = (self.local.clone(), self.local.callers.region(to));
        Box::pin(async move {
            let region = region.ok_or_else(|| RegionError::Unreachable(to, "it is not linked".to_owned()))?;
            if body.len() > REGION_BODY_BYTES_MAX {
                let reason = format!("the message has {} bytes, more than {REGION_BODY_BYTES_MAX}", body.len());
                return Err(RegionError::Refused(to, reason));
            }
            tokio::select! {
                biased;
                () = region.unlinked.cancelled() => Err(RegionError::Unreachable(to, "it was unlinked".to_owned())),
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
