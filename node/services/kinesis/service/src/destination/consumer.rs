//! Delivers the changes of one partition, on its leader.

use crate::{
    destination::{metrics::Metrics, record::Source, update},
    shards::{ClosedShards, NewRecord, PUT_BYTES_MAX, PUT_RECORDS_MAX, ShardError, put_once},
};
use stator_catalog::Catalog;
use stator_changelog::{ChangeRecord, SequenceNumber};
use stator_cluster::Node;
use stator_commands::{
    Refusal,
    destination::{DestinationChange, DestinationPage, ReadDestination},
    resize::Drain,
};
use stator_item::{RowError, TableId};
use stator_jobs::{Consumer, PartitionLeader};
use stator_kinesis_model::state::{Destination, DestinationUpdate, Failure, Streams};
use stator_messages::{Appended, Origin};
use stator_messaging::{Messages, SENDER_AGE_MAX_MS};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The size of the changes in one batch. It is small, because the batch is converted on an async worker.
const READ_BYTES_MAX: u64 = 256 << 10;
/// The time between two updates of a partition's cursor. A new leader sends the changes after the cursor again.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const PUT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Sender {
    pub node: Arc<Node>,
    pub messages: Messages,
    pub closed: ClosedShards,
    pub metrics: Metrics,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("the partition and this node's catalog have different versions of the destination")]
    OtherVersion,
    #[error(transparent)]
    Partition(#[from] Refusal),
    #[error(transparent)]
    Stream(#[from] ShardError),
    #[error(transparent)]
    Damaged(#[from] RowError),
    #[error(transparent)]
    Failed(Failure),
}

impl Consumer for Sender {
    const NAME: &'static str = "kinesis";
    /// The destination's [first version](Destination::first_version).
    type Unit = u64;
    type Error = SessionError;

    fn unit_id(first_version: u64) -> u128 {
        first_version.into()
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<u64>> {
        let delivering = catalog.section::<Streams>().destinations().filter(|one| one.is_delivering());
        delivering.map(|one| (one.table, vec![one.first_version])).collect()
    }

    async fn serve(self: &Arc<Self>, leader: &mut PartitionLeader, first_version: u64) -> Result<(), SessionError> {
        // The partition's changes are also pending while it waits for its predecessors.
        if let Some(cursor) = leader.replica.applied(|state| stator_partition::destination::of(state).cursor).flatten()
        {
            leader.record_backlog(cursor, None);
        }
        leader.wait_for_predecessors(&self.node, Drain::Destination).await?;
        let environment = self.node.environment();
        let (mut delivered, mut save_at) = (SequenceNumber(0), Duration::ZERO);
        while leader.is_leader() {
            let page = leader.ask(ReadDestination { after: delivered, bytes_max: READ_BYTES_MAX }).await?;
            let cursor = page.cursor.ok_or(SessionError::OtherVersion)?;
            delivered = delivered.max(cursor);
            let oldest_ms = page.records.first().map(|oldest| oldest.created_ms);
            leader.record_backlog(delivered, oldest_ms);
            let outcome = self.deliver(leader, first_version, &page, &mut delivered).await;
            leader.set_error(outcome.as_ref().err().map(ToString::to_string));
            leader.record_backlog(delivered, None);
            // The successors of a retired partition wait for its cursor.
            let is_urgent = outcome.is_err() || leader.is_retired() && delivered >= page.last_change;
            let mut is_saved = delivered <= cursor;
            if !is_saved && (is_urgent || environment.clock.elapsed() >= save_at) {
                leader.ask(DestinationChange::Advance(delivered)).await?;
                (is_saved, save_at) = (true, environment.clock.elapsed() + SAVE_INTERVAL);
            }
            outcome?;
            let has_work = async {
                while leader.is_leader() && leader.last_change() <= delivered && (is_saved || !leader.is_retired()) {
                    leader.changed().await;
                }
            };
            match is_saved {
                true => has_work.await,
                false => _ = environment.timeout(save_at.saturating_sub(environment.clock.elapsed()), has_work).await,
            }
        }
        Ok(())
    }
}

impl Sender {
    /// Stores the page's changes in the stream, and advances `delivered` over those that are stored.
    async fn deliver(
        &self,
        leader: &PartitionLeader,
        first_version: u64,
        page: &DestinationPage,
        delivered: &mut SequenceNumber,
    ) -> Result<(), SessionError> {
        let (catalog, table, partition) =
            (self.node.catalog(), leader.replica.table_id(), leader.replica.description().id);
        let streams = catalog.section::<Streams>();
        // With an older catalog, the changes could go to a former stream, or have the former precision.
        let is_current = |one: &&Arc<Destination>| {
            one.first_version == first_version && (first_version..=one.version).contains(&page.version)
        };
        let destination = streams.destination(table).filter(is_current).ok_or(SessionError::OtherVersion)?;
        let stream = streams.stream_by_id(destination.stream).ok_or(ShardError::NotFound)?;
        let source = Source {
            region: catalog.identity().map_or("", |identity| &identity.region),
            table: catalog.table_by_id(table).ok_or(Refusal::NoSuchTable)?,
            partition,
            precision: destination.precision,
        };
        let sender = [first_version, partition.0].map(u64::to_be_bytes).concat().into();
        let mut rest = &page.records[..];
        let fail = async || {
            update(&self.node, table, DestinationUpdate::Fail(page.version, Failure::TooOld)).await?;
            Err(SessionError::Failed(Failure::TooOld))
        };
        while let Some(oldest) = rest.first() {
            // Check before the put, because its retry would report a dropped change as already received.
            if self.messages.age_ms().saturating_sub(oldest.created_ms) >= SENDER_AGE_MAX_MS {
                return fail().await;
            }
            let (records, count) = self.next_batch(&source, &sender, rest)?;
            let appended =
                put_once(&self.messages, &self.closed, stream, records, self.node.deadline(PUT_TIMEOUT)).await?;
            if appended.contains(&Appended::TooOld) {
                return fail().await;
            }
            let stored = appended.iter().filter(|one| matches!(one, Appended::Stored(_))).count();
            self.metrics.table_records.inc_by(stored as u64);
            (*delivered, rest) = (rest[count - 1].sequence, &rest[count..]);
        }
        Ok(())
    }

    /// Converts as many changes as fit into one put, and at least one. Also returns their number.
    fn next_batch(
        &self,
        source: &Source<'_>,
        sender: &bytes::Bytes,
        changes: &[ChangeRecord],
    ) -> Result<(Batch, usize), RowError> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for (count, change) in changes.iter().enumerate() {
            let Some(converted) = source.convert(change)? else { continue };
            bytes += converted.record.bytes();
            if records.len() == PUT_RECORDS_MAX || bytes > PUT_BYTES_MAX && !records.is_empty() {
                return Ok((records, count));
            }
            if converted.is_truncated {
                self.metrics.truncated_table_records.inc();
                tracing::warn!(
                    table = source.table.name,
                    "omitting an image of a change that is too large for Kinesis"
                );
            }
            let origin = Origin::new(sender.clone(), change.sequence.0, change.created_ms);
            let record = NewRecord { record: converted.record, explicit_hash_key: None, lineage: change.by.lineage() };
            records.push((record, Some(origin)));
        }
        Ok((records, changes.len()))
    }
}

type Batch = Vec<(NewRecord, Option<Origin>)>;
