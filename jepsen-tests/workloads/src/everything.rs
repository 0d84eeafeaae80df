//! Tables that have everything at once: sort keys, a local and a global index, a stream, a trigger, time to live. Items of all sizes are
//! changed by single writes, batches, transactions and PartiQL, on condition or not, while some of them expire; and one of the two tables
//! is deleted and made again. The other may have a replica in another region.
//!
//! Nearly each write has a value of its own, so that whoever sees an item knows whose work it is. A refusal is an answer, too: its reason
//! is true of the item at some moment of the request, and what was refused is never seen.

mod calls;
mod item;
mod requests;
#[cfg(test)]
mod tests;

use crate::{
    client::{
        Answer, BoxFuture, Consistency, Delivery, Failure, GLOBAL_INDEX, Item, LOCAL_INDEX, Operation, PageOf, Record,
        Shape, TransactItem, Value,
    },
    global_index::{Written, add_and_look, check_added, check_entries, compare, compare_added, entry},
    history::Event,
    judging::{PerObject, item, number, text},
    keys::Keys,
    stream::{Reader, check_stream},
    trigger,
    workload::{Judgement, Session, Workload, make_tables},
    writes,
};
use item::{Call, Expiring};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, OnceLock,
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
    /// Whether the first table has a trigger: in one run of three, as calls with large items are costly.
    has_trigger: OnceLock<bool>,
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
            has_trigger: OnceLock::new(),
        }
    }

    fn table(&self, collection: u64) -> &str {
        &self.tables[usize::from(collection % COLLECTIONS == COLLECTIONS - 1)]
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

    /// Waits until the function has been called with these records.
    async fn await_trigger(&self, session: &Session, records: &[Record]) -> Result<(), Failure> {
        trigger::enable(session, &self.tables[0]).await?;
        let values: BTreeSet<i64> = records.iter().filter_map(|record| number(record.new.as_ref()?, "v")).collect();
        let are_all =
            |deliveries: &[Delivery]| values.is_subset(&deliveries.iter().map(|delivery| delivery.v).collect());
        trigger::await_deliveries(session, &self.tables[0], are_all).await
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

    fn writes_unfit_items(&self) -> bool {
        true
    }

    fn turn<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let has_trigger = *self.has_trigger.get_or_init(|| session.below(3) == 0);
            let operation = match session.below(200) {
                0 => return add_and_look(session, &self.tables[0]).await.unwrap_or_default(),
                1 => Operation::DropIndex { table: self.tables[0].clone() },
                2 => return self.make_again(session).await,
                3..=6 => {
                    // Its outcomes are in the history.
                    let _ = self.stream.look(session).await;
                    return;
                }
                7..=9 if has_trigger => trigger::map(session, &self.tables[0], session.below(4) > 0),
                _ => self.request(session),
            };
            // Its outcome is in the history.
            let _ = session.call(operation).await;
        })
    }

    fn global_table(&self) -> Option<String> {
        self.tables().into_iter().next().map(|(name, _)| name)
    }

    fn remote_write(&self, session: &Session) -> Option<Operation> {
        Some(self.blind_write(session))
    }

    /// Items, indexes, stream and trigger tell the same, once everything that is due has left.
    fn last_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let made = make_tables(&*session.client, &*session.surroundings, &self.tables()).await;
            made.map_err(Failure::Unknown)?;
            for table in &self.tables {
                self.compare(session, table).await?;
            }
            let records = self.stream.read_all(session).await?;
            if self.has_trigger.get() == Some(&true) {
                self.await_trigger(session, &records).await?;
            }
            for collection in self.keys.used().into_iter().filter(|at| self.table(*at) == self.tables[0]) {
                for sort in 0..SORTS as i64 {
                    let (table, key) = (self.tables[0].clone(), key_item((collection, sort)));
                    session.call(Operation::Get { table, key, consistency: Consistency::Strong }).await?;
                }
            }
            // What a write whose answer was lost did a moment ago is in the stream by now.
            self.stream.read_all(session).await.map(|_| ())
        })
    }

    fn check(&self, history: &[Event]) -> Judgement {
        let mut judgement = Judgement::default();
        check_items(history, &self.tables[1], &mut judgement);
        check_stream(history, &self.tables[0], &mut judgement);
        check_added(history, &mut judgement);
        for (at, event) in history.iter().enumerate() {
            let writes = writes::asked(&event.operation);
            let stays = match event.operation.plain() {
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
    let mut items: BTreeMap<String, Vec<(usize, Call)>> = BTreeMap::new();
    for (at, (name, call)) in all {
        items.entry(name).or_default().push((at, call));
    }
    let mut objects = PerObject::new();
    for (name, calls) in items {
        for placed @ (at, call) in &calls {
            if let Some((when, expiry)) = calls::expiry(history, *at, call) {
                objects.add_between(&name, *at, when, expiry);
            }
            match (calls::when(history, placed, &calls), call) {
                // A read that may count at any later time says nothing.
                ((_, None), Call::Read(_)) => {}
                (when, _) => objects.add_between(&name, *at, when, call.clone()),
            }
        }
        for (at, when) in drops.iter().filter(|_| name.starts_with(&format!("{made_again} "))) {
            objects.add_between(&name, *at, *when, Call::Drop);
        }
    }
    objects.check(&Expiring, "an item is linearizable, refusals and expiry included", judgement);
}
