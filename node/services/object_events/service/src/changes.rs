//! Turns the change log of the objects table into the events of the cluster's own buckets.
//!
//! Each partition's leader reads its log by the cursor of the streaming destination, and appends the events to the
//! entities of their buckets. An entity recognizes a change by its sequence number, so a new leader doubles none.
//! While an event cannot be stored, the cursor stays. The partition refuses writes once its log is full.

use crate::{
    entity::{SETTINGS, event_message},
    state::{Bucket, BucketChange, BucketUpdate, EventType, NotifyingBuckets, ObjectEvent},
};
use stator_catalog::{Catalog, recovery::recovery_epoch};
use stator_changelog::{ChangeRecord, SequenceNumber};
use stator_cluster::{
    Node, PartitionClient,
    progress::{PendingWork, WorkKind},
    system_table,
};
use stator_commands::{
    Refusal,
    destination::{DestinationChange, ReadDestination},
    resize::Drain,
};
use stator_item::{TableId, row::decode_item};
use stator_jobs::{Consumer, Job, PartitionLeader, Scan, WorkSource, change_catalog};
use stator_messages::{Append, Appended, BATCH_MAX, Commit, EntityId, NewMessage, Origin, Priority};
use stator_messaging::{Messages, MessagesError};
use stator_partition::destination;
use stator_s3_store::{OBJECTS, Operation, StoredObject};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const ENABLE: DestinationChange = DestinationChange::Set { version: 1, is_enabled: true };
/// The size of the changes in one batch. It is small, because the batch is converted on an async worker.
const READ_BYTES_MAX: u64 = 256 << 10;
/// The time between two updates of a partition's cursor.
const SAVE_INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a change of rules waits for the events of earlier writes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(crate) struct Changes {
    pub node: Arc<Node>,
    pub messages: Messages,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("the catalog has no leader")]
    NoCatalog,
    #[error(transparent)]
    Partition(#[from] Refusal),
    #[error(transparent)]
    Messages(#[from] MessagesError),
}

impl Consumer for Changes {
    const NAME: &'static str = "object events";
    type Unit = ();
    type Error = SessionError;

    fn unit_id((): ()) -> u128 {
        0
    }

    fn units(&self, catalog: &Catalog) -> BTreeMap<TableId, Vec<()>> {
        BTreeMap::from_iter(catalog.system_table(OBJECTS).map(|table| (table.id, vec![()])))
    }

    async fn serve(self: &Arc<Self>, leader: &mut PartitionLeader, (): ()) -> Result<(), SessionError> {
        leader.wait_for_predecessors(&self.node, Drain::Destination).await?;
        let environment = self.node.environment();
        let (mut sent, mut save_at) = (SequenceNumber(0), Duration::ZERO);
        while leader.is_leader() {
            let page = leader.ask(ReadDestination { after: sent, bytes_max: READ_BYTES_MAX }).await?;
            let Some(cursor) = page.cursor else {
                leader.ask(ENABLE).await?;
                continue;
            };
            sent = sent.max(cursor);
            leader.record_backlog(sent, page.records.first().map(|oldest| oldest.created_ms));
            if let Some(last) = page.records.last() {
                let outcome = self.send(leader, &page.records).await;
                leader.set_error(outcome.as_ref().err().map(ToString::to_string));
                outcome?;
                sent = last.sequence;
                leader.record_backlog(sent, None);
            }
            let mut is_saved = sent <= cursor;
            if !is_saved && environment.clock.elapsed() >= save_at {
                leader.ask(DestinationChange::Advance(sent)).await?;
                (is_saved, save_at) = (true, environment.clock.elapsed() + SAVE_INTERVAL);
            }
            let has_work = async {
                while leader.is_leader() && leader.last_change() <= sent {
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

impl Changes {
    /// Stores the events of `records` in the entities of their buckets.
    async fn send(&self, leader: &PartitionLeader, records: &[ChangeRecord]) -> Result<(), SessionError> {
        // This node's copy may lack a rule that was acknowledged before the write.
        let catalog = self.node.fresh_catalog(self.node.deadline(TIMEOUT)).await.ok_or(SessionError::NoCatalog)?;
        // `stator recover` can make a partition use its sequence numbers again.
        let sender = [recovery_epoch(&catalog), leader.replica.description().id.0].map(u64::to_be_bytes).concat();
        for (entity, (name, messages)) in messages_by_bucket(&catalog, &sender.into(), records) {
            for part in messages.chunks(BATCH_MAX) {
                let expired = self.store(entity, part).await?.iter().filter(|one| **one == Appended::TooOld).count();
                let detail = "the events could not be stored for 14 days";
                self.node.environment().discard(("bucket", name), "expired", expired as u64, &detail);
            }
        }
        Ok(())
    }

    /// Stores events even beyond the quota, because their writes were admitted under it, and because one bucket must
    /// not hold back the events of the others. Only a commit can do that.
    async fn store(&self, entity: EntityId, events: &[NewMessage]) -> Result<Vec<Appended>, MessagesError> {
        let by = self.node.deadline(TIMEOUT);
        let append = Append { settings: Some(SETTINGS), settings_version: None, messages: events.to_vec() };
        match self.messages.append(entity, append, by).await {
            Err(MessagesError::Refused(stator_messages::Refusal::QuotaExceeded)) => {}
            outcome => return outcome,
        }
        let state_version = self.messages.read(entity, Vec::new(), by).await?.map_or(0, |it| it.header.state_version);
        let (create, messages, priority) = (Some(SETTINGS), events.to_vec(), Priority::Exempt);
        self.messages
            .commit(entity, Commit { create, state_version, messages, priority, ..Commit::default() }, by)
            .await
    }
}

/// Returns the name and the new messages of each bucket that has any.
fn messages_by_bucket<'a>(
    catalog: &'a Catalog,
    sender: &bytes::Bytes,
    records: &[ChangeRecord],
) -> BTreeMap<EntityId, (&'a str, Vec<NewMessage>)> {
    let buckets = catalog.section::<NotifyingBuckets>().0.iter();
    let buckets: BTreeMap<u128, (&String, &Bucket)> = buckets.filter_map(|one| Some((one.1.own_id()?, one))).collect();
    let (mut all, mut matchers) = (BTreeMap::new(), BTreeMap::new());
    for record in records.iter().filter(|_| !buckets.is_empty()) {
        let Some((id, event)) = event_of(record) else { continue };
        let Some(&(name, bucket)) = buckets.get(&id) else { continue };
        let find_rule = matchers.entry(id).or_insert_with(|| bucket.configuration.matcher());
        let rule = find_rule(event.event_type, &event.key);
        let event = ObjectEvent { bucket: name.clone(), ..event };
        if let Some(message) = event_message(&bucket.configuration, rule, event) {
            let origin = Some(Origin::new(sender.clone(), record.sequence.0, record.created_ms));
            let message = NewMessage { lineage: record.by.lineage(), deduplication_id: None, origin, ..message };
            all.entry(bucket.entity).or_insert((name.as_str(), Vec::new())).1.push(message);
        }
    }
    all
}

pub(crate) fn event_type_of(operation: Operation) -> EventType {
    match operation {
        Operation::Put => EventType::Put,
        Operation::Post => EventType::Post,
        Operation::Copy => EventType::Copy,
        Operation::CompleteMultipartUpload => EventType::CompleteMultipartUpload,
    }
}

/// Returns the id of a change's bucket, and its event without the bucket's name. A change of tags has no event.
fn event_of(record: &ChangeRecord) -> Option<(u128, ObjectEvent)> {
    let object = |image: &Option<bytes::Bytes>| StoredObject::from_item(&decode_item(image.as_ref()?).ok()?);
    let (id, event) = match (object(&record.old_image), object(&record.new_image)) {
        (Some(old), Some(new)) if old.summary.version == new.summary.version => return None,
        (_, Some(StoredObject { bucket, summary, origin, .. })) => {
            let event_type = event_type_of(origin.operation);
            let event = ObjectEvent::new("", &summary.key, event_type, Some((summary.size, summary.etag)));
            let [principal, source_address] =
                [origin.principal, origin.address].map(|it| (!it.is_empty()).then_some(it));
            (bucket, ObjectEvent { principal, source_address, ..event })
        }
        (_, None) if record.new_image.is_some() => {
            tracing::warn!("a write has no event, because this release cannot decode the object's metadata");
            return None;
        }
        (old, None) => old.map(|old| (old.bucket, ObjectEvent::new("", &old.summary.key, EventType::Delete, None)))?,
    };
    // The time keeps the order after a restore, which starts a new log.
    let sequencer = Some(format!("{:012X}{:016X}", record.created_ms, record.sequence.0));
    Some((id, ObjectEvent { sequencer, ..event }))
}

/// Makes the partitions keep all later changes, and waits until the earlier ones have their events, so that each write
/// follows the rules of its time. Returns whether they have. A backlog is no error, because rules must remain
/// removable.
pub async fn drain_changes(messages: &Messages, client: &Arc<dyn PartitionClient>) -> Result<bool, Refusal> {
    let (tables, by) = (&messages.tables, messages.deadline(DRAIN_TIMEOUT));
    let table = system_table(&**tables, OBJECTS, messages.deadline(TIMEOUT)).await;
    let table = table.map_err(|error| Refusal::Unavailable(error.to_string()))?;
    let catalog = tables.catalog();
    client.ask_all((&catalog, table), &ENABLE, messages.deadline(TIMEOUT)).await.into_iter().try_for_each(|it| it)?;
    let (read, mut ends) = (ReadDestination { after: SequenceNumber(0), bytes_max: 0 }, BTreeMap::new());
    while messages.environment.clock.elapsed() < by.0 {
        let mut is_drained = true;
        for answer in client.ask_with_retired((&catalog, table), &read, by).await {
            is_drained &= answer.outcome.is_ok_and(|page| {
                let end = *ends.entry(answer.partition).or_insert(page.last_change);
                page.cursor.is_none_or(|cursor| cursor >= end)
            });
        }
        if is_drained {
            return Ok(true);
        }
        messages.environment.sleep(DRAIN_POLL_INTERVAL).await;
    }
    tracing::warn!("the rules of a bucket are due to change while earlier writes wait for their events");
    Ok(false)
}

/// Removes the [obsolete](Bucket::is_obsolete) settings of buckets.
impl Job for Changes {
    const NAME: &'static str = "obsolete bucket rules";
    const CONCURRENCY: usize = 4;
    type Id = (String, EntityId);
    type Error = Refusal;

    fn due(&self, catalog: &Catalog) -> Vec<(String, EntityId)> {
        let buckets = catalog.section::<NotifyingBuckets>().0.iter();
        let obsolete = buckets.filter(|(name, bucket)| bucket.is_obsolete(name, catalog));
        obsolete.map(|(name, bucket)| (name.clone(), bucket.entity)).collect()
    }

    async fn work(&self, id: &(String, EntityId)) -> Result<(), Refusal> {
        if !self.due(&self.node.catalog()).contains(id) {
            return Ok(());
        }
        if !drain_changes(&self.messages, &self.node.partition_client()).await? {
            return Err(Refusal::Unavailable("the bucket's last writes may still wait for their events".to_owned()));
        }
        let change = BucketChange { name: id.0.clone(), update: BucketUpdate::RemoveObsolete, random: 0 };
        change_catalog(&self.node, change.into()).await
    }

    async fn failed(&self, (bucket, _): &(String, EntityId), error: Refusal, _: Duration) {
        tracing::warn!(bucket, %error, "cannot remove the notification rules of a deleted bucket; will retry");
    }
}

/// Lists the changes that wait for their events, for `stator status` and the alert on stalled work.
pub(crate) struct WaitingChanges;

impl WorkSource for WaitingChanges {
    fn in_catalog(&self, _: &Catalog, _: &mut Vec<PendingWork>) {}

    fn in_partition(&self, scan: &mut Scan) {
        let is_objects = scan.catalog.system_table(OBJECTS).is_some_and(|table| table.id == scan.state.table());
        let Some(cursor) = destination::of(scan.state).cursor.filter(|_| is_objects) else { return };
        let work = scan.log(WorkKind::Events, 0, cursor.0, || "events of the cluster's own buckets".to_owned());
        scan.pending.extend(work);
    }
}
