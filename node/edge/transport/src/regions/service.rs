//! Answers other clusters: linked ones, and those that come with a region secret.

use super::{MESSAGE_BYTES_MAX, fencing};
use crate::{
    hello::Caller,
    join::{Admission, stranger_address},
    network::Local,
};
use stator_environment::REGION_BODY_BYTES_MAX;
use stator_proto::region::{IdentifyReply, IdentifyRequest, MeetReply, MeetRequest, Message, region_server};
use std::sync::Arc;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

/// The descriptions of as many clusters as can be linked.
const MEETING_BYTES_MAX: usize = 32 << 10;

/// The gRPC service.
pub(crate) struct RegionAnswerer {
    local: Arc<Local>,
    admission: Arc<dyn Admission>,
}

/// The service as it is added to the server: for linked regions, and for everybody else.
pub(crate) fn services(
    local: &Arc<Local>,
    admission: &Arc<dyn Admission>,
) -> [region_server::RegionServer<RegionAnswerer>; 2] {
    [MESSAGE_BYTES_MAX, MEETING_BYTES_MAX].map(|bytes_max| {
        let answerer = RegionAnswerer { local: local.clone(), admission: admission.clone() };
        region_server::RegionServer::new(answerer).max_decoding_message_size(bytes_max)
    })
}

#[tonic::async_trait]
impl region_server::Region for RegionAnswerer {
    async fn meet(&self, request: Request<MeetRequest>) -> Result<Response<MeetReply>, Status> {
        let from = stranger_address(&request);
        let met = self.admission.meet(request.into_inner(), from).await;
        met.map(Response::new).map_err(|refusal| refusal.status("region"))
    }

    async fn identify(&self, request: Request<IdentifyRequest>) -> Result<Response<IdentifyReply>, Status> {
        if !matches!(request.extensions().get::<Caller>(), Some(Caller::Region(..))) {
            return Err(Status::permission_denied("only a node of a linked region is served"));
        }
        Ok(Response::new(IdentifyReply { process: Some(self.local.process()), peers: self.local.peer_processes() }))
    }

    async fn call(&self, request: Request<Message>) -> Result<Response<Message>, Status> {
        let Some(Caller::Region(region, forgotten)) = request.extensions().get::<Caller>().cloned() else {
            return Err(Status::permission_denied("only a node of a linked region is served"));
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
        // Who waits too long for its turn is dropped here, with its deadline.
        let permit = region.room.clone().acquire_owned().await.map_err(|error| Status::internal(error.to_string()))?;
        if forgotten.is_cancelled() {
            return Err(Status::permission_denied(
                "the region was unlinked, or this certificate of it is believed no more",
            ));
        }
        let (sender, answer) = oneshot::channel();
        // A task of its own: a deadline never cuts a handler in half.
        let work = async move {
            drop(sender.send(handler.handle(region.id, message.body).await));
            drop(permit);
        };
        self.local.environment.tasks.spawn("answer region", Box::pin(work));
        let answer = answer.await.map_err(|_| Status::internal("the handler ended without an answer"))?;
        let body = answer.map_err(Status::failed_precondition)?;
        if body.len() > REGION_BODY_BYTES_MAX {
            let reason = format!("the answer has {} bytes, more than {REGION_BODY_BYTES_MAX}", body.len());
            return Err(Status::failed_precondition(reason));
        }
        Ok(Response::new(Message { body, sender: Some(self.local.process()) }))
    }
}
