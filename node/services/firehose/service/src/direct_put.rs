//! Stores the records that clients and other services put into a delivery stream.

use crate::{
    api::{RECORD_BYTES_MAX, stream_arn},
    owner,
    permissions::TagKeys,
    state::{DeliveryStream, DeliveryStreams, LOG_KIND, Source},
};
use bytes::Bytes;
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_messages::{Append, Appended, NewMessage, Origin, Refusal, Settings};
use stator_messaging::{
    Envelope, Messages, MessagesError, SendError, SendResults, Sender, Target, send_results, stop_after_refusals,
};
use stator_policy::Action;

/// The settings of the log. The retention is AWS's.
pub(crate) const SETTINGS: Settings = Settings {
    version: 1,
    retention_ms: 24 * 3_600_000,
    bytes_max: 16 << 30,
    delay_max_ms: u64::MAX,
    dead_letter: None,
};
/// AWS's message for a put into a delivery stream that has another source.
pub(crate) const WRONG_SOURCE: &str = "This operation is not permitted on KinesisStreamAsSource delivery stream type.";
/// The action that AWS documents for the roles of EventBridge and Scheduler.
const PUT_RECORD: Action<'static> = Action { service: "firehose", name: "PutRecord" };

/// Returns a record for the log. It needs no count of hops, because an object cannot pass one on.
pub(crate) fn record(data: Bytes, origin: Option<Origin>) -> NewMessage {
    NewMessage { body: data, hops: 0, deduplication_id: None, origin, deliveries: Vec::new() }
}

/// Appends records in one write. Fails with `NoSuchEntity` if the delivery stream is deleted.
pub(crate) async fn append(
    messages: &Messages,
    stream: &DeliveryStream,
    records: Vec<NewMessage>,
    by: Deadline,
) -> Result<Vec<Appended>, MessagesError> {
    if records.is_empty() {
        return Ok(Vec::new());
    }
    let append = Append { settings: Some(SETTINGS), settings_version: None, messages: records };
    messages.append(stream.entity(LOG_KIND), append, by).await
}

/// The target for the ARNs of delivery streams.
pub(crate) struct FirehoseTarget(pub Messages);

impl Target for FirehoseTarget {
    fn send<'a>(
        &'a self,
        arn: &'a str,
        sender: &'a Sender,
        envelopes: Vec<Envelope>,
        by: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        Box::pin(async move {
            let tables = &self.0.tables;
            match self.try_send(&tables.catalog(), (arn, sender), &envelopes, by).await {
                // A refusal is final for the sender, so confirm it with the leader's catalog.
                Err(SendError::NotFound | SendError::Denied(_)) => {
                    let catalog = tables.fresh(by).await;
                    let catalog = catalog.ok_or_else(|| SendError::Unavailable("the catalog is unavailable".into()))?;
                    self.try_send(&catalog, (arn, sender), &envelopes, by).await
                }
                outcome => outcome,
            }
        })
    }
}

impl FirehoseTarget {
    async fn try_send(
        &self,
        catalog: &Catalog,
        (arn, sender): (&str, &Sender),
        envelopes: &[Envelope],
        by: Deadline,
    ) -> Result<SendResults, SendError> {
        let name = arn.strip_prefix(&stream_arn(&owner(catalog), ""));
        let stream = name.and_then(|name| catalog.section::<DeliveryStreams>().get(name)).ok_or(SendError::NotFound)?;
        sender.authorize(
            catalog,
            PUT_RECORD,
            (arn, None),
            &TagKeys(&stream.tags),
            self.0.environment.clock.wall_ms(),
        )?;
        if let Source::Kinesis { .. } = stream.source {
            return Err(SendError::Denied(WRONG_SOURCE.to_owned()));
        }
        let checked = stop_after_refusals(envelopes.iter().map(|one| {
            let too_large = || format!("a record of Firehose can have at most {RECORD_BYTES_MAX} bytes");
            (one.body.len() <= RECORD_BYTES_MAX).then_some(one).ok_or_else(too_large)
        }));
        let records = checked.iter().flatten().map(|one| record(one.body.clone(), one.origin.clone())).collect();
        let mut stored = match append(&self.0, stream, records, by).await {
            Err(MessagesError::Refused(Refusal::NoSuchEntity)) => return Err(SendError::NotFound),
            appended => send_results(&appended?).into_iter(),
        };
        Ok(checked.into_iter().map_while(|one| if one.is_ok() { stored.next() } else { Some(one.map(drop)) }).collect())
    }
}
