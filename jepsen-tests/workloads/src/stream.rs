//! Items under a stream: whoever reads its shards, parents before children, sees every write once and in order. The images of an
//! item's records chain from one to the next and end with the item; of a transaction there are all records or none.

mod authors;
mod deliveries;
mod reader;

use crate::{
    client::{
        Answer, BoxFuture, Consistency, Expression, Failure, Item, Operation, Record, Shape, Shard, TransactItem,
    },
    history::Event,
    judging::{item, number, text},
    keys::Keys,
    workload::{Judgement, Session, Workload},
    writes::{self, Fate},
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

    fn turn<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            // Outcomes are in the history.
            let _ = match session.below(20) {
                0..=7 => session.call(self.put(key, value)).await.map(|_| ()),
                8..=11 => session.call(self.update(key, value)).await.map(|_| ()),
                12..=14 => session.call(self.delete(key)).await.map(|_| ()),
                15..=17 => {
                    let values = [(key, value), self.keys.choose(session), self.keys.choose(session)].into();
                    session.call(self.transact(&values)).await.map(|_| ())
                }
                _ => self.reader.look(session).await,
            };
        })
    }

    /// The items, every shard from its beginning on, and the items again: in between nothing may have changed.
    fn last_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.reader.read_all(session).await?;
            self.keys.read_used(session, |key| vec![self.read(key)]).await?;
            // What a write whose answer was lost did a moment ago is in the stream by now.
            self.reader.read_all(session).await.map(|_| ())
        })
    }

    fn check(&self, history: &[Event]) -> Judgement {
        let mut judgement = Judgement::default();
        check_stream(history, &self.table, &mut judgement);
        judgement
    }
}

/// Whether the stream of a table tells what was written to it, and what its items are in the end. Each write has a value of its own, `v`.
pub(crate) fn check_stream(history: &[Event], table: &str, judgement: &mut Judgement) {
    check_lists(history, judgement);
    let seen = Seen::of(history, judgement);
    seen.check_reads(judgement);
    check_images(&seen, judgement);
    check_writes(history, table, &seen, judgement);
    check_items(history, table, &seen, judgement);
    authors::check_authors(history, table, &seen, judgement);
    deliveries::check_deliveries(history, &seen, judgement);
}

const PARENTS: &str = "a child is listed behind its parent, which is closed";
const RECORDS: &str = "a shard has the same records in the same order, whenever it is read";
const IMAGES: &str = "the images of an item's records chain";
const COMPLETE: &str = "a stream has every write once";
const WHOLE: &str = "a stream has all records of a transaction or none";
const LAST: &str = "an item is what its last record shows";

/// Each answer of DescribeStream by itself, and all of them together: what a shard is does not change, but for its end.
fn check_lists(history: &[Event], judgement: &mut Judgement) {
    let mut known: BTreeMap<&str, (&Shard, usize)> = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        let Some(Answer::Shards { shards, .. }) = event.answer() else { continue };
        for (place, shard) in shards.iter().enumerate() {
            if let Some(parent) = &shard.parent
                && let Some(listed) = shards.iter().position(|other| other.id == *parent)
            {
                let ending = &shards[listed].ending;
                if listed > place || ending.as_ref().is_none_or(|ending| *ending >= shard.starting) {
                    judgement.violate(PARENTS, format!("{shard:?}, and its parent {:?}", shards[listed]), vec![at]);
                }
            }
            if let Some((before, first)) = known.insert(&shard.id, (shard, at)) {
                let is_same = before.parent == shard.parent && before.starting == shard.starting;
                // Histories are in the order in which operations began; an older answer may come later.
                let ends_agree = before.ending.is_none() || shard.ending.is_none() || before.ending == shard.ending;
                if !is_same || !ends_agree {
                    judgement.violate(RECORDS, format!("{before:?} became {shard:?}"), vec![first, at]);
                }
            }
        }
    }
}

/// One answer of GetRecords: which records, from where on.
struct Read<'a> {
    at: usize,
    shard: &'a str,
    /// All of the shard's records behind this one were asked for; `None`: from the beginning on.
    after: Option<&'a str>,
    records: &'a [Record],
    /// It says that the shard has no more.
    is_end: bool,
}

/// All records that anybody saw.
struct Seen<'a> {
    /// By shard and sequence number, with the place of the first event that showed it.
    records: BTreeMap<(&'a str, &'a str), (&'a Record, usize)>,
    reads: Vec<Read<'a>>,
}

impl<'a> Seen<'a> {
    fn of(history: &'a [Event], judgement: &mut Judgement) -> Seen<'a> {
        let mut seen = Seen { records: BTreeMap::new(), reads: Vec::new() };
        // Where an iterator stands. Events are in the order in which they began, so each comes behind the one that gave it.
        let mut places: BTreeMap<&str, (&str, Option<&str>)> = BTreeMap::new();
        for (at, event) in history.iter().enumerate() {
            match (&event.operation, event.answer()) {
                (Operation::ShardIterator { shard, after, .. }, Some(Answer::Iterator(iterator))) => {
                    places.insert(iterator, (shard, after.as_deref()));
                }
                (Operation::Records { iterator, .. }, Some(Answer::Records { records, next })) => {
                    let Some((shard, after)) = places.get(iterator.as_str()).copied() else { continue };
                    for record in records {
                        let place = (shard, record.sequence.as_str());
                        let (before, first) = *seen.records.entry(place).or_insert((record, at));
                        if before != record {
                            judgement.violate(RECORDS, format!("{before:?} became {record:?}"), vec![first, at]);
                        }
                    }
                    let last = records.last().map(|record| record.sequence.as_str()).or(after);
                    if let Some(next) = next {
                        places.insert(next, (shard, last));
                    }
                    seen.reads.push(Read { at, shard, after, records, is_end: next.is_none() });
                }
                _ => {}
            }
        }
        seen
    }

    /// No read leaves anything out between its place and its last record, or behind it if it says that this is the end.
    fn check_reads(&self, judgement: &mut Judgement) {
        for read in &self.reads {
            let sequences: Vec<&str> = read.records.iter().map(|record| record.sequence.as_str()).collect();
            let first = read.after.unwrap_or_default();
            if sequences.first().is_some_and(|sequence| *sequence <= first) || !sequences.is_sorted_by(|a, b| a < b) {
                judgement.violate(RECORDS, format!("{sequences:?} behind {first:?}"), vec![read.at]);
            }
            let last = match read.is_end {
                true => "~",
                false => sequences.last().copied().unwrap_or(first),
            };
            let between = self.records.range((read.shard, first)..=(read.shard, last));
            for ((_, sequence), (record, at)) in between.filter(|((_, sequence), _)| *sequence > first) {
                if !sequences.contains(sequence) {
                    let explanation = format!("a read behind {first:?} has {sequences:?}, not {record:?}");
                    judgement.violate(RECORDS, explanation, vec![*at, read.at]);
                }
            }
        }
    }

    /// An item's records in their order: it lies in one partition, along whose shards sequence numbers grow.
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

fn check_images(seen: &Seen<'_>, judgement: &mut Judgement) {
    for (keys, records) in seen.by_item() {
        let (mut before, mut before_at) = (None, None);
        for (record, at) in records {
            let kind = match (&record.old, &record.new) {
                (None, Some(_)) => "INSERT",
                (Some(old), Some(new)) if old != new => "MODIFY",
                (Some(_), None) => "REMOVE",
                _ => "none",
            };
            if record.old.as_ref() != before || record.kind != kind {
                let explanation = format!("{keys:?} was {before:?}, and then {record:?}");
                judgement.violate(IMAGES, explanation, before_at.into_iter().chain([at]).collect());
            }
            (before, before_at) = (record.new.as_ref(), Some(at));
        }
    }
}

fn check_writes(history: &[Event], table: &str, seen: &Seen<'_>, judgement: &mut Judgement) {
    let value_of = |item: &Item, value: Option<i64>| Some((text(item, "pk")?.to_owned(), value?));
    let mut shown: BTreeMap<(String, i64), Vec<usize>> = BTreeMap::new();
    for (record, at) in seen.records.values() {
        if let Some(value) = record.new.as_ref().and_then(|new| value_of(new, number(new, "v"))) {
            shown.entry(value).or_default().push(*at);
        }
    }
    for (at, event) in history.iter().enumerate() {
        // Of each value that it writes, the events that showed a record.
        let mut found: Vec<Vec<usize>> = Vec::new();
        for (write, fate) in writes::of(event).into_iter().filter(|(write, _)| write.table() == table) {
            let Some(value) = value_of(&writes::key(&write), writes::sets(&write, "v")) else { continue };
            let records = shown.remove(&value).unwrap_or_default();
            if !(usize::from(fate == Fate::Done)..=usize::from(fate.may_have_effect())).contains(&records.len()) {
                let explanation = format!("{value:?}, which is {fate:?}, has {} records", records.len());
                judgement.violate(COMPLETE, explanation, [&records[..], &[at]].concat());
            }
            found.push(records);
        }
        let is_transaction = matches!(event.operation.plain(), Operation::TransactWrite { .. });
        if is_transaction && found.iter().any(|records| records.is_empty() != found[0].is_empty()) {
            let counts: Vec<usize> = found.iter().map(Vec::len).collect();
            judgement.violate(
                WHOLE,
                format!("its writes have {counts:?} records"),
                [found.concat(), vec![at]].concat(),
            );
        }
    }
    for ((pk, value), at) in shown {
        judgement.violate(COMPLETE, format!("nobody wrote {value} to {pk}"), at);
    }
}

/// The last read of each item: what its record showed that was the last one by then, or a later one's.
fn check_items(history: &[Event], table: &str, seen: &Seen<'_>, judgement: &mut Judgement) {
    let mut last: BTreeMap<&Item, (Option<&Item>, usize)> = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        if let (Operation::Get { table: of, key, .. }, Some(Answer::Item(found))) = (&event.operation, event.answer())
            && of == table
        {
            last.insert(key, (found.as_ref(), at));
        }
    }
    let items = seen.by_item();
    for (key, (found, at)) in last {
        let records = items.get(key).map(Vec::as_slice).unwrap_or_default();
        // A write whose answer was lost may have come after the read.
        let late = records.iter().rev().take_while(|(_, seen_at)| *seen_at > at).count();
        let from = records.len() - late;
        let mut may_be = records[from.saturating_sub(1)..].iter().map(|(record, _)| record.new.as_ref());
        let was_never_there = from == 0 && found.is_none();
        if !was_never_there && !may_be.any(|image| image == found) {
            let explanation = format!("{key:?} is {found:?}, its records end with {:?}", records.last());
            judgement.violate(LAST, explanation, records.last().map(|(_, at)| *at).into_iter().chain([at]).collect());
        }
    }
}

#[cfg(test)]
mod tests;
