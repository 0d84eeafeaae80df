//! Tables that have everything at once: sort keys, a local and a global index, a stream, time to live. Items of all sizes are changed by
//! single writes and transactions, on condition or not, while some of them expire; and one of the two tables is deleted and made again.
//!
//! Each write has a value of its own, so that whoever sees an item knows whose work it is. A refusal is an answer, too: its reason is
//! true of the item at some moment of the request, and what was refused is never seen.

mod calls;
mod item;
#[cfg(test)]
mod tests;

use crate::{
    client::{
        Answer, BoxFuture, Consistency, Expression, Failure, GLOBAL_INDEX, Item, LOCAL_INDEX, Operation, Padding,
        PageOf, Shape, TransactItem, Value,
    },
    global_index::{Written, add_and_look, check_added, check_entries, compare, compare_added, entry, read_index},
    history::Event,
    judging::{PerObject, item, number, text},
    keys::Keys,
    stream::{Reader, check_stream},
    workload::{Judgement, Session, Workload, make_tables},
    writes,
};
use item::{Call, Expiring};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

/// Collections in use at once. Every third lies in the table that is made again.
const COLLECTIONS: u64 = 3;
/// Items in a collection at most.
const SORTS: u64 = 6;
/// Few grades, so that items meet in the global index.
const GRADES: u64 = 3;

const DAY_S: i64 = 24 * 60 * 60;
/// What expired then, in 2001, is not deleted any more: that was more than five years ago.
const LONG_AGO_S: i64 = 1_000_000_000;

/// The padding of the largest items: an item has 400 KB at most, other attributes and all names included.
const PADDING_MAX: usize = 400 * 1024 - 256;
/// Items of that size in the largest transactions, which have 4 MB at most.
const LARGE_ITEMS: usize = 10;
/// Padding that is written in a second of the run, on average: the simulation holds a dozen copies of it in memory.
const PADDING_BYTES_PER_S: u64 = 400_000;

/// Attempts to make a table again, a quarter of a second apart.
const TRIES_MAX: u32 = 40;

/// An item's collection and sort key.
type Place = (u64, i64);

pub struct Everything {
    /// The second one is deleted and made again.
    tables: [String; 2],
    keys: Keys,
    /// Of the first table.
    stream: Reader,
    /// Values that were sent last: likely ones for a condition, or refused ones.
    sent: Mutex<BTreeMap<Place, i64>>,
    padding_bytes: AtomicU64,
    is_being_made: AtomicBool,
}

impl Everything {
    pub fn new(table: &str) -> Everything {
        Everything {
            tables: [table.to_owned(), format!("{table}-again")],
            keys: Keys::new(COLLECTIONS, 150),
            stream: Reader::new(table.to_owned()),
            sent: Mutex::default(),
            padding_bytes: AtomicU64::default(),
            is_being_made: AtomicBool::default(),
        }
    }

    fn table(&self, collection: u64) -> &str {
        &self.tables[usize::from(collection % COLLECTIONS == COLLECTIONS - 1)]
    }

    /// An item, and a value that was never used before.
    fn choose(&self, session: &Session) -> (Place, i64) {
        let (collection, value) = self.keys.choose(session);
        ((collection, session.below(SORTS) as i64), value)
    }

    /// Whether so much padding more may be written by now.
    fn has_room(&self, session: &Session, bytes: usize) -> bool {
        let earned = session.surroundings.now_us() / 1_000_000 * PADDING_BYTES_PER_S;
        let has_room = self.padding_bytes.load(Ordering::Relaxed) + bytes as u64 <= earned;
        if has_room {
            self.padding_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        has_room
    }

    /// Most items have none or little, some have tens of thousands of bytes, a few as many as fit.
    fn padding(&self, session: &Session, marker: i64) -> Option<Value> {
        let bytes = match session.below(60) {
            0 => PADDING_MAX,
            1..=4 => 10_000 + session.below(50_000) as usize,
            5..=20 => session.below(200) as usize,
            _ => return None,
        };
        self.has_room(session, bytes).then_some(Value::Padding(Padding { marker, bytes }))
    }

    /// What an item has beside its keys and its value; `None`: it lacks that attribute.
    fn attributes(&self, session: &Session, value: i64) -> [(&'static str, Option<Value>); 3] {
        let now_s = session.surroundings.wall_s();
        let expires = match session.below(8) {
            0..=2 => Some((now_s + session.below(4) as i64).into()),
            3 => Some((now_s + DAY_S).into()),
            4 => Some(LONG_AGO_S.into()),
            5 => Some("never".into()),
            _ => None,
        };
        let grade = (session.below(4) > 0).then(|| (session.below(GRADES) as i64).into());
        [("expires", expires), ("grade", grade), ("body", self.padding(session, value))]
    }

    fn condition(&self, session: &Session, place: Place) -> Option<Expression> {
        let sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner).get(&place).copied();
        match (session.below(12), sent) {
            (0, _) => Some(Expression::new("attribute_exists(pk)", [])),
            (1, _) => Some(Expression::new("attribute_not_exists(pk)", [])),
            (2, _) => Some(Expression::new("attribute_exists(grade)", [])),
            (3, _) => Some(Expression::new("attribute_not_exists(expires)", [])),
            (4..=6, Some(sent)) => Some(Expression::new("v = :was", [(":was", sent.into())])),
            _ => None,
        }
    }

    fn write(&self, session: &Session, (place, value): (Place, i64)) -> TransactItem {
        let (table, key) = (self.table(place.0).to_owned(), key_item(place));
        let condition = self.condition(session, place);
        let kind = session.below(10);
        if kind == 0 {
            return TransactItem::Delete { table, key, condition };
        }
        self.sent.lock().unwrap_or_else(PoisonError::into_inner).insert(place, value);
        let attributes = self.attributes(session, value);
        if kind < 5 {
            return TransactItem::Put { table, item: new_item(place, value, attributes), condition };
        }
        // What is left out stays as it is.
        let changed = attributes.into_iter().filter(|_| session.below(2) == 0);
        TransactItem::Update { table, key, update: update(value, changed), condition }
    }

    /// Two or three items, some of them only checked.
    fn transaction(&self, session: &Session) -> Operation {
        let chosen: BTreeMap<Place, i64> = (0..2 + session.below(2)).map(|_| self.choose(session)).collect();
        let write = |(place, value): (Place, i64)| match (session.below(5), self.condition(session, place)) {
            (0, Some(condition)) => {
                TransactItem::Check { table: self.table(place.0).to_owned(), key: key_item(place), condition }
            }
            _ => self.write(session, (place, value)),
        };
        Operation::TransactWrite { writes: chosen.into_iter().map(write).collect(), token: None }
    }

    /// As large as a transaction may be.
    fn large_transaction(&self, session: &Session) -> Operation {
        if !self.has_room(session, LARGE_ITEMS * PADDING_MAX) {
            return self.transaction(session);
        }
        let chosen: BTreeMap<Place, i64> = (0..3 * LARGE_ITEMS).map(|_| self.choose(session)).collect();
        let put = |(place, marker): (Place, i64)| {
            let body = Value::Padding(Padding { marker, bytes: PADDING_MAX });
            let item = new_item(place, marker, [("grade", Some(1.into())), ("body", Some(body))]);
            TransactItem::Put { table: self.table(place.0).to_owned(), item, condition: None }
        };
        Operation::TransactWrite { writes: chosen.into_iter().take(LARGE_ITEMS).map(put).collect(), token: None }
    }

    fn read_items(&self, session: &Session) -> Operation {
        let chosen: BTreeMap<Place, i64> = (0..1 + session.below(4)).map(|_| self.choose(session)).collect();
        let get = |place: Place| (self.table(place.0).to_owned(), key_item(place));
        Operation::TransactGet { gets: chosen.into_keys().map(get).collect() }
    }

    fn read_collection(&self, session: &Session) -> Operation {
        let (collection, _) = self.keys.choose(session);
        let of = query(collection, (session.below(2) == 0).then_some(LOCAL_INDEX));
        let (table, consistency) = (self.table(collection).to_owned(), Consistency::Strong);
        let limit = (session.below(4) == 0).then(|| 1 + session.below(SORTS) as u32);
        Operation::Page { table, of, consistency, limit, after: None }
    }

    /// Deletes the second table and makes it again, whatever others are doing with it.
    async fn make_again(&self, session: &Session) {
        if self.is_being_made.swap(true, Ordering::Relaxed) {
            return;
        }
        let (table, shape) = (self.tables[1].clone(), Shape::Everything);
        // Outcomes are in the history.
        let _ = session.call(Operation::DeleteTable { table: table.clone() }).await;
        for _ in 0..TRIES_MAX {
            let made = session.call(Operation::CreateTable { table: table.clone(), shape }).await;
            if matches!(made, Ok(Answer::Table(_))) {
                break;
            }
            session.surroundings.sleep(Duration::from_millis(250)).await;
        }
        let _ = make_tables(&*session.client, &*session.surroundings, &[(table, shape)]).await;
        self.is_being_made.store(false, Ordering::Relaxed);
    }

    /// Compares a table with its indexes.
    async fn compare(&self, session: &Session, table: &str) -> Result<(), Failure> {
        let (mut graded, mut entries) = (BTreeSet::new(), BTreeSet::new());
        for collection in self.keys.used().into_iter().filter(|collection| self.table(*collection) == table) {
            let items = session.read_pages(table, query(collection, None)).await?;
            let now_s = session.surroundings.wall_s();
            let is_over = |item: &&Item| number(item, "expires").is_some_and(|at| LONG_AGO_S < at && at < now_s);
            if let Some(over) = items.iter().find(is_over) {
                return Err(Failure::Unknown(format!("at second {now_s}, {over:?} has not left")));
            }
            graded.extend(items.into_iter().filter(|item| item.contains_key("grade")));
            entries.extend(session.read_pages(table, query(collection, Some(LOCAL_INDEX))).await?);
        }
        compare(LOCAL_INDEX, &graded, &entries)?;
        let entries = session.read_pages(table, PageOf::Index { index: GLOBAL_INDEX.to_owned() }).await?;
        compare(GLOBAL_INDEX, &graded, &entries)?;
        match table == self.tables[0] {
            true => compare_added(session, table, graded.iter().filter_map(entry).collect()).await,
            false => Ok(()),
        }
    }
}

fn collection_name(collection: u64) -> String {
    format!("collection {collection}")
}

fn key_item((collection, sort): Place) -> Item {
    item([("pk", collection_name(collection).into()), ("sk", sort.into())])
}

fn new_item(place: Place, value: i64, attributes: impl IntoIterator<Item = (&'static str, Option<Value>)>) -> Item {
    let mut item = key_item(place);
    item.insert("v".to_owned(), value.into());
    item.extend(attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    item
}

fn update(value: i64, changed: impl Iterator<Item = (&'static str, Option<Value>)>) -> Expression {
    let mut update = Expression::new("SET v = :v", [(":v", value.into())]);
    let mut removed = Vec::new();
    for (name, value) in changed {
        let Some(value) = value else {
            removed.push(name);
            continue;
        };
        update.text += &format!(", {name} = :{name}");
        update.values.insert(format!(":{name}"), value);
    }
    if !removed.is_empty() {
        update.text += &format!(" REMOVE {}", removed.join(", "));
    }
    update
}

fn query(collection: u64, index: Option<&str>) -> PageOf {
    PageOf::Query { pk: collection_name(collection), index: index.map(str::to_owned), backward: false }
}

impl Workload for Everything {
    fn name(&self) -> &'static str {
        "everything"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        self.tables.iter().map(|table| (table.clone(), Shape::Everything)).collect()
    }

    fn changes_tables(&self) -> bool {
        true
    }

    fn turn<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let operation = match session.below(200) {
                0 => return add_and_look(session, &self.tables[0]).await.unwrap_or_default(),
                1 => Operation::DropIndex { table: self.tables[0].clone() },
                2 => return self.make_again(session).await,
                3..=6 => {
                    // Its outcomes are in the history.
                    let _ = self.stream.look(session).await;
                    return;
                }
                7..=9 => self.large_transaction(session),
                10..=99 => calls::alone(self.write(session, self.choose(session))),
                100..=139 => self.transaction(session),
                140..=159 => self.read_items(session),
                160..=189 => self.read_collection(session),
                _ => {
                    let table = &self.tables[session.below(2) as usize];
                    read_index(table, GLOBAL_INDEX, Some(1 + session.below(5) as u32), None)
                }
            };
            // Its outcome is in the history.
            let _ = session.call(operation).await;
        })
    }

    /// Items, indexes and stream tell the same, once everything that is due has left.
    fn last_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let made = make_tables(&*session.client, &*session.surroundings, &self.tables()).await;
            made.map_err(Failure::Unknown)?;
            for table in &self.tables {
                self.compare(session, table).await?;
            }
            self.stream.read_all(session).await?;
            for collection in self.keys.used().into_iter().filter(|at| self.table(*at) == self.tables[0]) {
                for sort in 0..SORTS as i64 {
                    let (table, key) = (self.tables[0].clone(), key_item((collection, sort)));
                    session.call(Operation::Get { table, key, consistency: Consistency::Strong }).await?;
                }
            }
            // What a write whose answer was lost did a moment ago is in the stream by now.
            self.stream.read_all(session).await
        })
    }

    fn check(&self, history: &[Event]) -> Judgement {
        let mut judgement = Judgement::default();
        check_items(history, &self.tables[1], &mut judgement);
        check_stream(history, &self.tables[0], &mut judgement);
        check_added(history, &mut judgement);
        for (at, event) in history.iter().enumerate() {
            let writes = writes::asked(&event.operation);
            let stays = match &event.operation {
                Operation::TransactGet { gets } => gets.iter().all(|(table, _)| *table == self.tables[0]),
                Operation::TransactWrite { .. } => writes.iter().all(|write| write.table() == self.tables[0]),
                operation => operation.table() == self.tables[0],
            };
            if stays && matches!(event.answer(), Some(Answer::NoSuchTable | Answer::TableInUse)) {
                let explanation = format!("{:?} of a table that nobody deletes", event.answer());
                judgement.violate("an active table is there", explanation, vec![at]);
            }
        }
        judgement
    }
}

/// Each item is linearizable, with its refusals and its expiry; and nobody sees in a global index what was refused.
fn check_items(history: &[Event], made_again: &str, judgement: &mut Judgement) {
    let drops = calls::drops(history, made_again);
    let all = calls::all(history);
    let written = all.iter().filter_map(|(at, (_, call))| {
        let Call::Write { write, fate, .. } = call else { return None };
        let (TransactItem::Put { item: key, .. } | TransactItem::Update { key, .. }) = write else { return None };
        let value = writes::sets(write, "v").filter(|_| fate.may_have_effect())?;
        Some((value, (text(key, "pk")?, number(key, "sk")?, history[*at].started_us)))
    });
    check_entries(history, &written.collect::<Written<'_>>(), judgement);
    let (mut objects, mut dropped) = (PerObject::new(), BTreeSet::new());
    for (at, (name, call)) in all {
        if let Some((when, expiry)) = calls::expiry(history, at, &call) {
            objects.add_between(&name, at, when, expiry);
        }
        objects.add_between(&name, at, calls::when(&history[at], &call), call);
        if name.starts_with(&format!("{made_again} ")) {
            dropped.insert(name);
        }
    }
    for name in dropped {
        drops.iter().for_each(|(at, when)| objects.add_between(&name, *at, *when, Call::Drop));
    }
    objects.check(&Expiring, "an item is linearizable, refusals and expiry included", judgement);
}
