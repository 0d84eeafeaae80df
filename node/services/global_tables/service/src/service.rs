//! Dispatches the messages from linked regions to their handlers.

use crate::{
    conflicts::Conflicts,
    handshake, iam,
    messages::{Answer, ClientRequest, Message},
    policies,
    requests::ForwardedRequestHandler,
    sharing, split_tables,
    strong::StrongTables,
};
use bytes::Bytes;
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_cluster::{Node, PartitionClient};
use stator_environment::{BoxFuture, RegionHandler, Register};
use stator_item::RegionId;
use std::sync::{Arc, OnceLock};

/// Handles messages from other regions. It is registered with `stator_environment::Regions::serve`.
#[derive(Clone)]
pub struct RegionService {
    pub(crate) node: Arc<Node>,
    pub(crate) partition_client: Arc<dyn PartitionClient>,
    pub(crate) conflicts: Arc<Conflicts>,
    pub(crate) replayed_writes: Counter,
    pub(crate) iam_writer: Arc<iam::Writer>,
    /// The handler for forwarded client requests. Unset until the node serves clients.
    pub(crate) client_handler: Arc<OnceLock<Arc<dyn ForwardedRequestHandler>>>,
    /// The handler for restores into other regions. Unset until the node has opened its archive.
    pub(crate) archive_handler: Arc<OnceLock<Arc<dyn RegionHandler>>>,
    /// Unset until the node has started them.
    pub(crate) strong_tables: Arc<OnceLock<Arc<StrongTables>>>,
}

impl RegionService {
    pub fn new(node: Arc<Node>, registry: &mut Registry) -> RegionService {
        let conflicts = Arc::new(Conflicts::new(node.id(), registry));
        let (partition_client, iam_writer) = (node.partition_client(), Arc::default());
        let replayed_writes = registry.sub_registry_with_prefix("stator_regions").metric(
            "replayed_writes",
            "Writes from other regions that were ignored, because they had arrived before and were deleted since",
        );
        let (client_handler, archive_handler) = (Arc::default(), Arc::default());
        RegionService {
            partition_client,
            node,
            conflicts,
            replayed_writes,
            iam_writer,
            client_handler,
            archive_handler,
            strong_tables: Arc::default(),
        }
    }

    async fn answer(&self, from: RegionId, message: Message) -> Answer {
        match message {
            Message::Merge { group, items } => self.merge(from, group, items).await,
            Message::Watermark { group, span, up_to_ms } => self.watermark(from, group, span, up_to_ms).await,
            Message::Share(table) => sharing::answer(&self.node, *table).await,
            Message::Handshake(regions) => handshake::answer(&self.node, from, regions).await,
            Message::Request(request) => self.answer_client(*request).await,
            Message::AntiEntropy(request) => crate::anti_entropy::answer_region(&self.node, from, *request).await,
            Message::Authorize(access) => policies::authorize(&self.node, &access).await,
            Message::CopyPolicy { group, document } => {
                policies::store_copied_policy(&self.node, from, group, &document).await
            }
            Message::ListFormerReplicas => split_tables::list_former_replicas(&self.node.catalog(), from),
            Message::Iam(request) => iam::answer(&self.node, &self.iam_writer, from, *request).await,
            Message::Archive(request) => self.answer_archive(from, request).await,
            Message::Strong(request) => match self.strong_tables.get() {
                Some(tables) => tables.answer(from, *request).await.map_or_else(Answer::Refused, Answer::Strong),
                None => Answer::Refused("the node is still starting".to_owned()),
            },
        }
    }

    async fn answer_client(&self, request: ClientRequest) -> Answer {
        let Some(client_handler) = self.client_handler.get() else {
            return Answer::Refused("the node is still starting".to_owned());
        };
        client_handler.answer_client(request).await.map_or_else(Answer::Refused, |reply| Answer::Reply(Box::new(reply)))
    }
}

impl RegionHandler for RegionService {
    fn handle(&self, from: RegionId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let service = self.clone();
        Box::pin(async move {
            let message = stator_format::decode(&body).map_err(|error| error.to_string())?;
            Ok(stator_format::encode(&service.answer(from, message).await, 64).into())
        })
    }
}
