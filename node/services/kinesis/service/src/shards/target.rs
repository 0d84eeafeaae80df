//! Accepts the messages that other services send to streams.

use crate::shards::{ClosedShards, NewRecord, ShardError, metrics::Metrics, put_once};
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_kinesis_model::state::{Record, Stream, StreamStatus, Streams};
use stator_messages::{Appended, Origin};
use stator_messaging::{Envelope, Found, Messages, SendError, Sender, StoreResult, Target, send_results};
use stator_policy::Action;
use std::sync::Arc;

/// The target for the ARNs of streams. An envelope's group is its partition key, and the default is its id.
pub(crate) struct StreamTarget {
    messages: Messages,
    metrics: Metrics,
    closed: ClosedShards,
}

impl StreamTarget {
    pub fn new(messages: Messages, metrics: Metrics) -> StreamTarget {
        StreamTarget { messages, metrics, closed: ClosedShards::default() }
    }
}

impl Target for StreamTarget {
    /// The action that AWS documents for the roles of EventBridge and Scheduler.
    const ACTION: Action<'static> = Action { service: "kinesis", name: "PutRecord" };
    type Resource = Arc<Stream>;
    type Message = (NewRecord, Option<Origin>);

    fn find(&self, catalog: &Catalog, arn: &str) -> Option<Arc<Stream>> {
        catalog
            .section::<Streams>()
            .stream_by_arn(arn)
            .filter(|stream| stream.status != StreamStatus::Deleting)
            .cloned()
    }

    fn check(&self, _: &Arc<Stream>, _: &Sender, envelope: &Envelope) -> Result<Self::Message, String> {
        let partition_key = envelope.group.clone().unwrap_or_else(|| format!("{:032x}", envelope.id));
        let record = Record { partition_key, data: envelope.body.clone() };
        record.check()?;
        Ok((NewRecord { record, explicit_hash_key: None, lineage: envelope.lineage }, envelope.origin.clone()))
    }

    async fn store(&self, found: Found<'_, Arc<Stream>>, records: Vec<Self::Message>, by: Deadline) -> StoreResult {
        let appended = match put_once(&self.messages, &self.closed, found.resource, records, by).await {
            Err(ShardError::NotFound) => return Ok(None),
            put => put.map_err(|error| SendError::Unavailable(error.to_string()))?,
        };
        let stored = appended.iter().filter(|one| matches!(one, Appended::Stored(_))).count();
        self.metrics.target_records.inc_by(stored as u64);
        Ok(Some(send_results(&appended)))
    }
}
