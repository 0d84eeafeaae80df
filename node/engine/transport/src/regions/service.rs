//! Serves other clusters: linked regions, and clusters that present a region secret to become linked.

use super::{MESSAGE_BYTES_MAX, fencing};
use crate::{
    hello::Caller,
    join::{Admission, unauthenticated_address},
    network::LocalNode,
};
use stator_environment::REGION_BODY_BYTES_MAX;
use stator_proto::region::{
    IdentifyReply, IdentifyRequest, LinkRegionReply, LinkRegionRequest, Message, region_server,
};
use std::sync::Arc;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

/// Maximum size in bytes of a request to link two clusters. It fits the descriptions of the maximum number of linked
/// clusters.
const LINK_REQUEST_BYTES_MAX: usize = 32 << 10;

/// Implements the gRPC `Region` service.
pub(crate) struct RegionRpcService {
    local: Arc<LocalNode>,
    admission: Arc<dyn Admission>,
}

/// Returns two instances of the `Region` service: one for linked regions, and one with a small message size limit for
/// all other callers.
pub(crate) fn services(
    local: &Arc<LocalNode>,
    admission: &Arc<dyn Admission>,
) -> [region_server::RegionServer<RegionRpcService>; 2] {
    [MESSAGE_BYTES_MAX, LINK_REQUEST_BYTES_MAX].map(|bytes_max| {
        let service = RegionRpcService { local: local.clone(), admission: admission.clone() };
        region_server::RegionServer::new(service).max_decoding_message_size(bytes_max)
    })
}

#[tonic::async_trait]
impl region_server::Region for RegionRpcService {
    async fn link_region(&self, request: Request<LinkRegionRequest>) -> Result<Response<LinkRegionReply>, Status> {
        let from = unauthenticated_address(&request);
        let result = self.admission.admit_region(request.into_inner(), from).await;
        result.map(Response::new).map_err(|refusal| refusal.status("region"))
    }

    async fn identify(&self, request: Request<IdentifyRequest>) -> Result<Response<IdentifyReply>, Status> {
        if !matches!(request.extensions().get::<Caller>(), Some(Caller::Region(..))) {
            return Err(Status::permission_denied("the caller must be a node of a linked region"));
        }
        Ok(Response::new(IdentifyReply { process: Some(self.local.process()), peers: self.local.peer_processes() }))
    }

    async fn call(&self, request: Request<Message>) -> Result<Response<Message>, Status> {
        let Some(Caller::Region(region, revoked)) = request.extensions().get::<Caller>().cloned() else {
            return Err(Status::permission_denied("the caller must be a node of a linked region"));
        };
        let handler = self.local.region_handler.read().clone();
        let handler = handler.ok_or_else(|| Status::unavailable("the node is still starting"))?;
        let message = request.into_inner();
        if let Some(process) = &message.sender
            && let Err(rejection) = fencing::admit(&region, &self.local, process).await
        {
            self.local.metrics.refused_region_calls.inc();
            return Err(Status::permission_denied(rejection.to_string()));
        }
        // A request whose deadline passes while it waits for a free handler slot is dropped here.
        let permit = region
            .handler_permits
            .clone()
            .acquire_owned()
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        if revoked.is_cancelled() {
            return Err(Status::permission_denied("the region was unlinked, or its certificate is no longer trusted"));
        }
        let (sender, answer) = oneshot::channel();
        // Run the handler in its own task, so that a timeout never cancels it midway.
        let work = async move {
            drop(sender.send(handler.handle(region.id, message.body).await));
            drop(permit);
        };
        self.local.environment.tasks.spawn("answer region", Box::pin(work));
        let answer = answer.await.map_err(|_| {
            Status::internal("internal error: the task that handled this cross-region request ended without a response")
        })?;
        let body = answer.map_err(Status::failed_precondition)?;
        if body.len() > REGION_BODY_BYTES_MAX {
            let reason =
                format!("the response has {} bytes, which exceeds the limit of {REGION_BODY_BYTES_MAX}", body.len());
            return Err(Status::failed_precondition(reason));
        }
        Ok(Response::new(Message { body, sender: Some(self.local.process()) }))
    }
}
