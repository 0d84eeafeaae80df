//! The `stream` workload: a consumer that reads parent shards before their children must see every write exactly once
//! and in order. Each record's old image must equal the item's previous new image, and the last new image must equal
//! the item. A transaction must have either all of its records or none.

mod deliveries;
mod identity;
mod lineage;
mod reader;

use crate::{
    checking::{item, number, text},
    client::{Answer, BoxFuture, Consistency, Expression, Failure, Item, Operation, Record, Shape, TransactItem},
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
    writes::{self, WriteOutcome},
};
use std::collections::BTreeMap;

pub(crate) use reader::Reader;

pub struct Streams {
    table: String,
    keys: Keys,
    reader: Reader,
}

impl Streams {
    pub fn new(table: String) -> Streams {
        Streams { reader: Reader::new(table.clone()), table, keys: Keys::new(4, 100) }
    }

    fn put(&self, key: u64, value: i64) -> Operation {
        let mut item = key_item(key);
        item.insert("v".to_owned(), value.into());
        Operation::Put { table: self.table.clone(), item, condition: None }
    }

    fn update(&self, key: u64, value: i64) -> Operation {
        let update = Expression::new("SET v = :v", [(":v", value.into())]);
        Operation::Update { table: self.table.clone(), key: key_item(key), update, condition: None }
    }

    fn delete(&self, key: u64) -> Operation {
        Operation::Delete { table: self.table.clone(), key: key_item(key), condition: None }
    }

    fn transact(&self, values: &BTreeMap<u64, i64>) -> Operation {
        let put = |(key, value): (&u64, &i64)| {
            let mut item = key_item(*key);
            item.insert("v".to_owned(), (*value).into());
            TransactItem::Put { table: self.table.clone(), item, condition: None }
        };
        Operation::TransactWrite { writes: values.iter().map(put).collect(), token: None }
    }

    fn read(&self, key: u64) -> Operation {
        Operation::Get { table: self.table.clone(), key: key_item(key), consistency: Consistency::Strong }
    }
}

fn key_item(key: u64) -> Item {
    item([("pk", format!("item {key}").into())])
}

impl Workload for Streams {
    fn name(&self) -> &'static str {
        "stream"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::Streamed)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            // Ignore the results, because they are already recorded in the history for the checker.
            let _ = match session.below(20) {
                0..=7 => session.call(self.put(key, value)).await.map(|_| ()),
                8..=11 => session.call(self.update(key, value)).await.map(|_| ()),
                12..=14 => session.call(self.delete(key)).await.map(|_| ()),
                15..=17 => {
                    let values = [(key, value), self.keys.choose(session), self.keys.choose(session)].into();
                    session.call(self.transact(&values)).await.map(|_| ())
                }
                _ => self.reader.read_random_shard(session).await,
            };
        })
    }

    /// Reads the whole stream, then all items, then the whole stream again.
    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.reader.read_all(session).await?;
            self.keys.read_used(session, |key| vec![self.read(key)]).await?;
            // Read the stream again, in case a write with an unknown outcome took effect just before the items were
            // read.
            self.reader.read_all(session).await.map(|_| ())
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        check_stream(history, &self.table, &mut result);
        result
    }
}

/// Checks that a table's stream matches the writes to the table and its final items. Requires each write to set a
/// unique value `v`.
pub(crate) fn check_stream(history: &[Event], table: &str, result: &mut CheckResult) {
    let observed = ObservedStream::of(history, result);
    lineage::check_lineage(history, &observed, result);
    observed.check_reads(result);
    check_images(&observed, result);
    check_writes(history, table, &observed, result);
    check_items(history, table, &observed, result);
    identity::check_identities(history, table, &observed, result);
    deliveries::check_deliveries(history, &observed, result);
}

const RECORDS: &str = "every read of a shard returns the same records in the same order";
const IMAGES: &str = "a record's old image equals the previous record's new image";
const COMPLETE: &str = "a stream contains every write exactly once";
const ATOMIC: &str = "a stream contains all records of a transaction or none";
const LAST: &str = "an item equals the new image of its last stream record";

/// One GetRecords response, with the shard position from which it was read.
struct Read<'a> {
    at: usize,
    shard: &'a str,
    /// The sequence number after which the read started, or `None` if it started at the beginning of the shard.
    after: Option<&'a str>,
    records: &'a [Record],
    /// Whether the response marked the end of the shard by having no `NextShardIterator`.
    is_end: bool,
}

/// All stream records and GetRecords responses in a history.
struct ObservedStream<'a> {
    /// Records by shard and sequence number, each with the index of the first event that returned it.
    records: BTreeMap<(&'a str, &'a str), (&'a Record, usize)>,
    reads: Vec<Read<'a>>,
}

impl<'a> ObservedStream<'a> {
    fn of(history: &'a [Event], result: &mut CheckResult) -> ObservedStream<'a> {
        let mut observed = ObservedStream { records: BTreeMap::new(), reads: Vec::new() };
        // The shard and position of each iterator. Events are ordered by start time, so an iterator is always returned
        // before it is used.
        let mut positions: BTreeMap<&str, (&str, Option<&str>)> = BTreeMap::new();
        for (at, event) in history.iter().enumerate() {
            match (&event.operation, event.answer()) {
                (Operation::ShardIterator { shard, after, .. }, Some(Answer::Iterator(iterator))) => {
                    positions.insert(iterator, (shard, after.as_deref()));
                }
                (Operation::Records { iterator, .. }, Some(Answer::Records { records, next })) => {
                    let Some((shard, after)) = positions.get(iterator.as_str()).copied() else { continue };
                    for record in records {
                        let record_key = (shard, record.sequence.as_str());
                        let (before, first) = *observed.records.entry(record_key).or_insert((record, at));
                        if before != record {
                            result.add_violation(RECORDS, format!("{before:?} became {record:?}"), vec![first, at]);
                        }
                    }
                    let last = records.last().map(|record| record.sequence.as_str()).or(after);
                    if let Some(next) = next {
                        positions.insert(next, (shard, last));
                    }
                    observed.reads.push(Read { at, shard, after, records, is_end: next.is_none() });
                }
                _ => {}
            }
        }
        observed
    }

    /// Checks that each read is ordered and skips no record between its start position and its last record, or the end
    /// of the shard if it reported the end.
    fn check_reads(&self, result: &mut CheckResult) {
        for read in &self.reads {
            let sequences: Vec<&str> = read.records.iter().map(|record| record.sequence.as_str()).collect();
            let first = read.after.unwrap_or_default();
            if sequences.first().is_some_and(|sequence| *sequence <= first) || !sequences.is_sorted_by(|a, b| a < b) {
                result.add_violation(
                    RECORDS,
                    format!("a read after {first:?} returned {sequences:?}, which is out of order"),
                    vec![read.at],
                );
            }
            let last = match read.is_end {
                true => "~",
                false => sequences.last().copied().unwrap_or(first),
            };
            let between = self.records.range((read.shard, first)..=(read.shard, last));
            for ((_, sequence), (record, at)) in between.filter(|((_, sequence), _)| *sequence > first) {
                if !sequences.contains(sequence) {
                    let explanation = format!("a read after {first:?} returned {sequences:?}, skipping {record:?}");
                    result.add_violation(RECORDS, explanation, vec![*at, read.at]);
                }
            }
        }
    }

    /// Returns each item's records in order. Sorting by sequence number is enough, because an item's records are in one
    /// line of shards, and sequence numbers increase from parent to child.
    fn by_item(&self) -> BTreeMap<&'a Item, Vec<(&'a Record, usize)>> {
        let mut items: BTreeMap<&Item, Vec<(&Record, usize)>> = BTreeMap::new();
        for (record, at) in self.records.values() {
            items.entry(&record.keys).or_default().push((record, *at));
        }
        for records in items.values_mut() {
            records.sort_by(|(one, _), (other, _)| one.sequence.cmp(&other.sequence));
        }
        items
    }
}

fn check_images(observed: &ObservedStream<'_>, result: &mut CheckResult) {
    for (keys, records) in observed.by_item() {
        let (mut before, mut before_at) = (None, None);
        for (record, at) in records {
            let kind = match (&record.old, &record.new) {
                (None, Some(_)) => "INSERT",
                (Some(old), Some(new)) if old != new => "MODIFY",
                (Some(_), None) => "REMOVE",
                _ => "none",
            };
            if record.old.as_ref() != before || record.kind != kind {
                let explanation = format!("{keys:?} was {before:?}, but its next record is {record:?}");
                result.add_violation(IMAGES, explanation, before_at.into_iter().chain([at]).collect());
            }
            (before, before_at) = (record.new.as_ref(), Some(at));
        }
    }
}

fn check_writes(history: &[Event], table: &str, observed: &ObservedStream<'_>, result: &mut CheckResult) {
    let value_of = |item: &Item, value: Option<i64>| Some((text(item, "pk")?.to_owned(), value?));
    let mut records_by_value: BTreeMap<(String, i64), Vec<usize>> = BTreeMap::new();
    for (record, at) in observed.records.values() {
        if let Some(value) = record.new.as_ref().and_then(|new| value_of(new, number(new, "v"))) {
            records_by_value.entry(value).or_default().push(*at);
        }
    }
    for (at, event) in history.iter().enumerate() {
        // One list per value that this event writes. Each list holds the history indexes of the events that read a
        // stream record with that value.
        let mut found: Vec<Vec<usize>> = Vec::new();
        for (write, outcome) in writes::of(event).into_iter().filter(|(write, _)| write.table() == table) {
            let Some(value) = value_of(&writes::key(&write), writes::sets(&write, "v")) else { continue };
            let records = records_by_value.remove(&value).unwrap_or_default();
            if !(usize::from(outcome == WriteOutcome::Done)..=usize::from(outcome.may_have_effect()))
                .contains(&records.len())
            {
                let explanation =
                    format!("the write of {value:?} with outcome {outcome:?} has {} records", records.len());
                result.add_violation(COMPLETE, explanation, [&records[..], &[at]].concat());
            }
            found.push(records);
        }
        let is_transaction = matches!(event.operation.plain(), Operation::TransactWrite { .. });
        if is_transaction && found.iter().any(|records| records.is_empty() != found[0].is_empty()) {
            let counts: Vec<usize> = found.iter().map(Vec::len).collect();
            result.add_violation(
                ATOMIC,
                format!("the transaction's writes have {counts:?} records"),
                [found.concat(), vec![at]].concat(),
            );
        }
    }
    for ((pk, value), at) in records_by_value {
        result.add_violation(COMPLETE, format!("the stream has value {value} for {pk}, which was never written"), at);
    }
}

/// Checks each item against its stream records. The item's last read must return the new image of the last record seen
/// before that read, or the new image of a later record.
fn check_items(history: &[Event], table: &str, observed: &ObservedStream<'_>, result: &mut CheckResult) {
    let mut last: BTreeMap<&Item, (Option<&Item>, usize)> = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        if let (Operation::Get { table: of, key, .. }, Some(Answer::Item(found))) = (&event.operation, event.answer())
            && of == table
        {
            last.insert(key, (found.as_ref(), at));
        }
    }
    let items = observed.by_item();
    for (key, (found, at)) in last {
        let records = items.get(key).map(Vec::as_slice).unwrap_or_default();
        // A write with an unknown outcome may have taken effect after the read.
        let late = records.iter().rev().take_while(|(_, seen_at)| *seen_at > at).count();
        let from = records.len() - late;
        let mut may_be = records[from.saturating_sub(1)..].iter().map(|(record, _)| record.new.as_ref());
        let was_never_there = from == 0 && found.is_none();
        if !was_never_there && !may_be.any(|image| image == found) {
            let explanation = format!("{key:?} is {found:?}, but its last record is {:?}", records.last());
            result.add_violation(
                LAST,
                explanation,
                records.last().map(|(_, at)| *at).into_iter().chain([at]).collect(),
            );
        }
    }
}

#[cfg(test)]
mod tests;
