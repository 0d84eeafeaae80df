//! Stores records in the open shards of a stream.

use crate::shards::{ClosedShards, ShardError, fresh_stream, lifecycle::configure};
use futures::future::{join_all, try_join_all};
use stator_cluster::Deadline;
use stator_item::Lineage;
use stator_kinesis_model::state::{
    OPEN_VERSION_MAX, Record, SequenceNumber, Shard, ShardState, Stream, StreamStatus, hash_key,
};
use stator_messages::{Append, Appended, BATCH_MAX, NewMessage, Origin, Refusal, WRITE_BYTES_MAX};
use stator_messaging::{Messages, MessagesError};
use stator_mutants::Mutant;
use std::{collections::BTreeMap, sync::Arc};

/// The most records in one call.
pub const PUT_RECORDS_MAX: usize = 500;
/// The most bytes of data and partition keys in one call.
pub const PUT_BYTES_MAX: usize = 5 << 20;
/// How often a call routes its records while the stream keeps being resharded.
const ATTEMPTS_MAX: usize = 5;

/// A record to store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewRecord {
    /// The partition key and the data.
    pub record: Record,
    /// `ExplicitHashKey`, which chooses the shard in place of the partition key's hash.
    pub explicit_hash_key: Option<u128>,
    /// The number of function calls and deliveries that led to the record, for the detection of loops.
    pub lineage: Lineage,
}

/// Stores records durably, and returns the result for each. The [`SequenceNumber`] also names the record's shard.
///
/// Shards are written in parallel. The records of one shard keep their order, and if one fails, so do the later ones.
///
/// # Errors
/// The whole call fails with `Invalid` if it exceeds [`PUT_RECORDS_MAX`] or [`PUT_BYTES_MAX`] or a record fails
/// [`Record::check`], and with `NotFound` if the stream is deleted and nothing was stored.
pub async fn put(
    messages: &Messages,
    stream: &Arc<Stream>,
    records: Vec<NewRecord>,
    by: Deadline,
) -> Result<Vec<Result<SequenceNumber, ShardError>>, ShardError> {
    records.iter().try_for_each(|new| new.record.check()).map_err(ShardError::Invalid)?;
    let entries = prepare(records.into_iter().map(|record| (record, None)))?;
    let results = store(messages, &ClosedShards::default(), stream.clone(), &entries, by).await;
    if !results.is_empty() && results.iter().all(|result| result == &Err(ShardError::NotFound)) {
        return Err(ShardError::NotFound);
    }
    let sequence_number = |result| match result? {
        (shard, Appended::Stored(number)) => Ok(SequenceNumber { shard, number }),
        _ => Err(ShardError::Unavailable("the shard dropped the record as a repetition".to_owned())),
    };
    Ok(results.into_iter().map(sequence_number).collect())
}

/// Like [`put`] for one record, which is stored exactly once. A repetition returns the number 0, because the shard
/// remembers only that it has the record.
pub async fn put_repeatable(
    messages: &Messages,
    stream: &Arc<Stream>,
    (record, origin): (NewRecord, Origin),
    by: Deadline,
) -> Result<SequenceNumber, ShardError> {
    record.record.check().map_err(ShardError::Invalid)?;
    let entries = prepare([(record, Some(origin))].into_iter())?;
    match store(messages, &ClosedShards::default(), stream.clone(), &entries, by).await.pop().transpose()? {
        Some((shard, Appended::Stored(number))) => Ok(SequenceNumber { shard, number }),
        Some((shard, Appended::AlreadyReceived)) => Ok(SequenceNumber { shard, number: 0 }),
        _ => Err(ShardError::Invalid("the record is too old to be recognized as a repetition".to_owned())),
    }
}

/// Like [`put`], but stores each record that has an [`Origin`] exactly once, also if the stream is resharded between
/// the attempts. A sender's sequence numbers must rise within the call, and each record must keep its hash key.
/// It does not [check](Record::check) the records, because a table's change can exceed the limit for clients.
///
/// # Errors
/// If any record fails. Others may be stored, so the sender must repeat the call before it sends later records.
pub async fn put_once(
    messages: &Messages,
    closed: &ClosedShards,
    stream: &Arc<Stream>,
    records: Vec<(NewRecord, Option<Origin>)>,
    by: Deadline,
) -> Result<Vec<Appended>, ShardError> {
    let entries = prepare(records.into_iter())?;
    store(messages, closed, stream.clone(), &entries, by).await.into_iter().map(|result| Ok(result?.1)).collect()
}

/// An encoded record.
struct Entry {
    hash_key: u128,
    message: NewMessage,
}

fn prepare(records: impl Iterator<Item = (NewRecord, Option<Origin>)>) -> Result<Vec<Entry>, ShardError> {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for (NewRecord { record, explicit_hash_key, lineage }, origin) in records {
        bytes += record.bytes();
        if entries.len() == PUT_RECORDS_MAX || bytes > PUT_BYTES_MAX {
            let reason = format!("one call can put at most {PUT_RECORDS_MAX} records and {PUT_BYTES_MAX} bytes");
            return Err(ShardError::Invalid(reason));
        }
        entries.push(Entry {
            hash_key: explicit_hash_key.unwrap_or_else(|| hash_key(&record.partition_key)),
            message: NewMessage {
                body: record.encode(),
                lineage,
                deduplication_id: None,
                origin,
                deliveries: Vec::new(),
            },
        });
    }
    Ok(entries)
}

/// Returns for each entry the index of its shard and the result of its append.
async fn store(
    messages: &Messages,
    closed: &ClosedShards,
    mut stream: Arc<Stream>,
    entries: &[Entry],
    by: Deadline,
) -> Vec<Result<(u32, Appended), ShardError>> {
    if stream.status == StreamStatus::Deleting {
        return vec![Err(ShardError::NotFound); entries.len()];
    }
    let has_origins = entries.iter().any(|entry| entry.message.origin.is_some());
    let mut results = vec![None; entries.len()];
    let mut error_of_rest = ShardError::Unavailable("the stream keeps being resharded: retry".to_owned());
    for _ in 0..ATTEMPTS_MAX {
        let mut writers = route(&stream, entries, (0..entries.len()).filter(|position| results[*position].is_none()));
        let outcomes = join_all(writers.iter_mut().map(|writer| writer.write(messages, closed, by))).await;
        let mut failure = None;
        for (writer, outcome) in writers.into_iter().zip(outcomes) {
            writer.done.iter().for_each(|(position, one)| results[*position] = Some(Ok((writer.shard.index, *one))));
            if let Some(error) = outcome.err().filter(|error| !is_outdated(error)).map(ShardError::from) {
                writer.waiting.iter().for_each(|position| results[*position] = Some(Err(error.clone())));
                failure = Some(error);
            }
        }
        if results.iter().all(Option::is_some) {
            break;
        }
        // After a merge, the failed records may belong to the same shard as the rerouted ones. That shard would drop
        // them in the sender's next attempt, if it had a higher sequence number from the sender by then.
        let next = match failure.filter(|_| has_origins) {
            Some(error) => Err(error),
            None => fresh_stream(messages, stream.id, by).await,
        };
        match next {
            Ok(fresh) => stream = fresh,
            Err(error) => {
                error_of_rest = error;
                break;
            }
        }
    }
    results.into_iter().map(|result| result.unwrap_or_else(|| Err(error_of_rest.clone()))).collect()
}

/// Returns whether a write had no effect because its shard was closed or deleted.
fn is_outdated(error: &MessagesError) -> bool {
    matches!(error, MessagesError::Refused(Refusal::StaleSettings { .. } | Refusal::NoSuchEntity))
}

/// Assigns the entries at these positions to the open shards.
fn route<'a>(stream: &'a Stream, entries: &'a [Entry], positions: impl Iterator<Item = usize>) -> Vec<ShardWriter<'a>> {
    let mut open: Vec<&Shard> = stream.open_shards().collect();
    open.sort_unstable_by_key(|shard| shard.range.first);
    let mut writers = BTreeMap::new();
    for position in positions {
        let found = open.get(open.partition_point(|shard| shard.range.last < entries[position].hash_key));
        let Some(&shard) = found else { continue };
        let new = || ShardWriter { stream, shard, entries, waiting: Vec::new(), done: Vec::new() };
        writers.entry(shard.index).or_insert_with(new).waiting.push(position);
    }
    writers.into_values().collect()
}

/// Writes the entries of one open shard.
struct ShardWriter<'a> {
    stream: &'a Stream,
    shard: &'a Shard,
    entries: &'a [Entry],
    /// The positions of the entries that are not yet stored, in order.
    waiting: Vec<usize>,
    done: Vec<(usize, Appended)>,
}

impl<'a> ShardWriter<'a> {
    async fn write(&mut self, messages: &Messages, closed: &ClosedShards, by: Deadline) -> Result<(), MessagesError> {
        let (stream, shard) = (self.stream, self.shard);
        // Close the predecessors here instead of waiting for the controller, so that resharding does not pause writes.
        if stream.status == StreamStatus::Updating {
            let closing = self.predecessors().filter(|old| old.state == ShardState::Closing);
            try_join_all(closing.map(|old| configure(messages, stream, old, by)).collect::<Vec<_>>()).await?;
        }
        self.skip_stored_in_predecessors(messages, closed, by).await?;
        while !self.waiting.is_empty() {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            for position in self.waiting.iter().take(BATCH_MAX) {
                let message = &self.entries[*position].message;
                bytes += message.bytes();
                if bytes > WRITE_BYTES_MAX && !batch.is_empty() {
                    break;
                }
                batch.push(message.clone());
            }
            let (count, settings) = (batch.len(), Some(stream.settings(shard)));
            let append = Append { settings, settings_version: Some(OPEN_VERSION_MAX), messages: batch };
            let appended = messages.append(stream.entity(shard), append, by).await?;
            self.done.extend(self.waiting.drain(..count).zip(appended));
        }
        Ok(())
    }

    /// Returns the earlier shards that had some of this shard's hash keys.
    fn predecessors(&self) -> impl Iterator<Item = &'a Shard> + use<'a> {
        let range = self.shard.range;
        self.stream.shards.iter().filter(move |old| !old.is_open() && old.range.overlaps(range))
    }

    /// Finds the entries that an earlier attempt of their sender stored before the stream was resharded. All
    /// predecessors are closed, so their answers are final. Even one that closed before the entry was created is
    /// asked, because a clock that went back may have given that time.
    async fn skip_stored_in_predecessors(
        &mut self,
        messages: &Messages,
        closed: &ClosedShards,
        by: Deadline,
    ) -> Result<(), MessagesError> {
        let entries = self.entries;
        if self.waiting.iter().all(|position| entries[*position].message.origin.is_none())
            || stator_mutants::is(Mutant::IgnoreClosedShards)
        {
            return Ok(());
        }
        for old in self.predecessors() {
            let entity = self.stream.entity(old);
            for position in self.waiting.clone() {
                let Entry { hash_key, message: NewMessage { origin: Some(origin), .. } } = &entries[position] else {
                    continue;
                };
                if old.range.contains(*hash_key)
                    && closed.last_sequence(messages, entity, &origin.sender, by).await? >= Some(origin.sequence)
                {
                    self.waiting.retain(|other| *other != position);
                    self.done.push((position, Appended::AlreadyReceived));
                }
            }
        }
        Ok(())
    }
}
