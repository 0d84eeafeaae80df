//! Dispatches requests to the gRPC services of one listener. There are too few services to need a router.

use crate::{hello::Caller, join::JoinService, link_service::LinkService, regions::RegionRpcService};
use stator_format::PRE_RELEASE_ADVICE;
use stator_proto::{join::join_server::JoinServer, link::link_server::LinkServer, region::region_server::RegionServer};
use std::{
    convert::Infallible,
    future::ready,
    task::{Context, Poll},
};
use tonic::{
    Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};

/// Returns whether only pre-release builds call this gRPC service. Their records have the same version numbers as ours
/// but other encodings, so they must never be decoded.
fn is_pre_release(service: &str) -> bool {
    [("stator.link.v", 10), ("stator.join.v", 10), ("stator.region.v", 2)].into_iter().any(|(package, last)| {
        let version = service.strip_prefix(package).and_then(|rest| rest.split_once('.')?.0.parse::<u32>().ok());
        version.is_some_and(|version| version <= last)
    })
}

#[derive(Clone)]
pub(crate) struct Services {
    pub links: LinkServer<LinkService>,
    pub joins: JoinServer<JoinService>,
    /// The `Region` service for linked regions.
    pub regions: RegionServer<RegionRpcService>,
    /// The `Region` service for all other callers, with a small message size limit.
    pub region_linking: RegionServer<RegionRpcService>,
}

impl Service<http::Request<Body>> for Services {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let service = request.uri().path().split('/').nth(1);
        if service.is_some_and(is_pre_release) {
            let reason = format!("a pre-release build cannot work with a newer node. {PRE_RELEASE_ADVICE}");
            tracing::warn!("a node was refused: {reason}");
            // Pre-release builds show the message of this code, and do not retry a join.
            return Box::pin(ready(Ok(Status::failed_precondition(reason).into_http())));
        }
        let is_for_regions = service == Some(RegionServer::<RegionRpcService>::NAME);
        if let Some(Caller::Region(..)) = request.extensions().get() {
            if is_for_regions {
                return self.regions.call(request);
            }
            // This service admits a region only to the shared clusters that it belongs to.
            if service == Some(LinkServer::<LinkService>::NAME) {
                return self.links.call(request);
            }
            let refusal = Status::permission_denied(
                "a node of a linked region may call only the cross-region API of this cluster",
            );
            Box::pin(ready(Ok(refusal.into_http())))
        } else if is_for_regions {
            self.region_linking.call(request)
        } else if service == Some(JoinServer::<JoinService>::NAME) {
            self.joins.call(request)
        } else {
            // The `Link` service rejects unknown methods, so it also serves as the fallback.
            self.links.call(request)
        }
    }
}
