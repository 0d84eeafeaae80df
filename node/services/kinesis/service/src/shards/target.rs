//! Accepts the messages that other services send to streams.

use crate::shards::{ClosedShards, NewRecord, ShardError, metrics::Metrics, put_once};
use parking_lot::Mutex;
use stator_catalog::{Catalog, ResourcePolicy};
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_kinesis_model::state::{Record, Stream, StreamStatus, Streams};
use stator_messages::Appended;
use stator_messaging::{Envelope, Messages, SendError, SendResults, Sender, Target, send_results};
use stator_policy::{Action, Context, Kind, Policy, find_tag};
use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

/// The capacity of the cache of parsed policies, which is cleared when it is full.
const POLICIES_MAX: usize = 1_000;
/// The action that AWS documents for the roles of EventBridge and Scheduler.
const PUT_RECORD: Action<'static> = Action { service: "kinesis", name: "PutRecord" };

/// The target for the ARNs of streams. An envelope's group is its partition key, and the default is its id.
pub(crate) struct StreamTarget {
    messages: Messages,
    metrics: Metrics,
    closed: ClosedShards,
    /// Parsed policies, by revision.
    policies: Mutex<BTreeMap<u64, Arc<Policy>>>,
}

/// Supplies the condition keys `aws:ResourceTag/<key>`, whose names arrive in lower case.
struct TagKeys<'a>(&'a Stream);

impl Context for TagKeys<'_> {
    fn values(&self, key: &str) -> Vec<Cow<'_, str>> {
        let value = key.strip_prefix("aws:resourcetag/").and_then(|key| find_tag(&self.0.tags, key));
        value.into_iter().map(Cow::Borrowed).collect()
    }
}

impl Target for StreamTarget {
    fn send<'a>(
        &'a self,
        arn: &'a str,
        sender: &'a Sender,
        envelopes: Vec<Envelope>,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        Box::pin(async move {
            let tables = &self.messages.tables;
            match self.try_send(&tables.catalog(), (arn, sender), &envelopes, deadline).await {
                // A refusal is final for the sender, so confirm it with the leader's catalog.
                Err(SendError::NotFound | SendError::Denied(_)) => {
                    let catalog = tables.fresh(deadline).await;
                    let catalog = catalog.ok_or_else(|| SendError::Unavailable("the catalog is unavailable".into()))?;
                    let sender = sender.refreshed(&catalog, self.messages.environment.clock.wall_ms());
                    self.try_send(&catalog, (arn, &sender), &envelopes, deadline).await
                }
                outcome => outcome,
            }
        })
    }
}

impl StreamTarget {
    pub fn new(messages: Messages, metrics: Metrics) -> StreamTarget {
        StreamTarget { messages, metrics, closed: ClosedShards::default(), policies: Mutex::default() }
    }

    fn parsed(&self, stored: &ResourcePolicy) -> Arc<Policy> {
        let mut policies = self.policies.lock();
        if policies.len() >= POLICIES_MAX {
            policies.clear();
        }
        let parse = || Policy::parse(&stored.document, Kind::Resource).unwrap_or_else(|_| Policy::deny_all());
        policies.entry(stored.revision).or_insert_with(|| Arc::new(parse())).clone()
    }

    async fn try_send(
        &self,
        catalog: &Catalog,
        (arn, sender): (&str, &Sender),
        envelopes: &[Envelope],
        by: Deadline,
    ) -> Result<SendResults, SendError> {
        let stream = catalog.section::<Streams>().stream_by_arn(arn);
        let stream = stream.filter(|stream| stream.status != StreamStatus::Deleting).ok_or(SendError::NotFound)?;
        let policy = stream.policy.as_ref().map(|stored| self.parsed(stored));
        let now_ms = self.messages.environment.clock.wall_ms();
        sender.authorize(catalog, PUT_RECORD, (arn, policy.as_deref()), &TagKeys(stream), now_ms)?;
        let (mut results, mut records) = (SendResults::new(), Vec::new());
        for envelope in envelopes {
            let partition_key = envelope.group.clone().unwrap_or_else(|| format!("{:032x}", envelope.id));
            let record = Record { partition_key, data: envelope.body.clone() };
            let result = record.check();
            if result.is_ok() {
                // The sender must settle a refusal before a later record is stored.
                if results.last().is_some_and(Result::is_err) {
                    break;
                }
                let record = NewRecord { record, explicit_hash_key: None, hops: envelope.hops };
                records.push((record, envelope.origin.clone()));
            }
            results.push(result);
        }
        let appended =
            put_once(&self.messages, &self.closed, stream, records, by).await.map_err(|error| match error {
                ShardError::NotFound => SendError::NotFound,
                error => SendError::Unavailable(error.to_string()),
            })?;
        let stored = appended.iter().filter(|one| matches!(one, Appended::Stored(_))).count();
        self.metrics.target_records.inc_by(stored as u64);
        let valid = results.iter_mut().filter(|result| result.is_ok());
        valid.zip(send_results(&appended)).for_each(|(result, stored)| *result = stored);
        Ok(results)
    }
}
