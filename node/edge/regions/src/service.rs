//! Answers messages of linked regions.

use crate::{
    conflicts::Conflicts,
    keys, meeting,
    messages::{Answer, Message},
    policies,
    requests::{ClientEdge, ClientRequest},
    sharing, split_tables,
};
use bytes::Bytes;
use prometheus_client::registry::Registry;
use stator_cluster::{Door, Node};
use stator_environment::{BoxFuture, RegionHandler};
use stator_item::RegionId;
use std::sync::{Arc, OnceLock};

/// A node's answers to other regions: what `stator_environment::Regions::serve` is given.
#[derive(Clone)]
pub struct RegionService {
    pub(crate) node: Arc<Node>,
    pub(crate) door: Arc<dyn Door>,
    pub(crate) conflicts: Arc<Conflicts>,
    /// Empty until the node serves clients.
    pub(crate) edge: Arc<OnceLock<Arc<dyn ClientEdge>>>,
}

impl RegionService {
    pub fn new(node: Arc<Node>, registry: &mut Registry) -> RegionService {
        let conflicts = Arc::new(Conflicts::new(node.id(), registry));
        RegionService { door: node.door(), node, conflicts, edge: Arc::default() }
    }

    async fn answer(&self, from: RegionId, message: Message) -> Answer {
        match message {
            Message::Merge { group, items } => self.merge(from, group, items).await,
            Message::Watermark { group, tokens, up_to_ms } => self.watermark(from, group, tokens, up_to_ms).await,
            Message::Share(table) => sharing::answer(&self.node, *table).await,
            Message::Meet(regions) => meeting::answer(&self.node, from, regions).await,
            Message::CopyKeys(keys) => keys::answer(&self.node, from, keys).await,
            Message::Request(request) => self.answer_client(*request).await,
            Message::AntiEntropy(request) => crate::anti_entropy::answer_region(&self.node, from, *request).await,
            Message::Authorize(access) => policies::authorize(&self.node, &access).await,
            Message::CopyPolicy { group, document } => policies::adopt(&self.node, from, group, &document).await,
            Message::ListFormerReplicas => split_tables::list_former_replicas(&self.node.catalog(), from),
        }
    }

    async fn answer_client(&self, request: ClientRequest) -> Answer {
        let Some(edge) = self.edge.get() else { return Answer::Refused("the node is still starting".to_owned()) };
        edge.answer_client(request).await.map_or_else(Answer::Refused, |reply| Answer::Reply(Box::new(reply)))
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
