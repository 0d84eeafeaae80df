//! The `everything` workload uses two tables that combine sort keys, a local and a global index, a stream, a trigger
//! and time to live. Items of all sizes are changed by single writes, batches, transactions and PartiQL, with and
//! without conditions, while some of them expire. One table is repeatedly deleted and recreated. The other may have a
//! replica in another region.
//!
//! Nearly every write has a unique value, so a read identifies the write that it saw. Rejections are checked too: the
//! reason must be true of the item at some point during the request, and a rejected write must never be visible.

mod calls;
mod item;
mod requests;
#[cfg(test)]
mod tests;

use crate::{
    checking::{PerObject, item, number, text},
    client::{
        Answer, BoxFuture, Consistency, Delivery, Failure, GLOBAL_INDEX, Item, LOCAL_INDEX, Operation, PageSource,
        Record, Shape, TransactItem, Value,
    },
    global_index::{WrittenValues, add_and_read_index, check_added, check_entries, compare, compare_added, entry},
    history::Event,
    keys::Keys,
    stream::{Reader, check_stream},
    trigger,
    workload::{CheckResult, Session, Workload, create_tables},
    writes,
};
use item::{Call, ItemModel};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

/// Number of item collections in use at a time. Every third one is stored in the table that the workload repeatedly
/// deletes and recreates.
const COLLECTIONS: u64 = 3;
/// Number of sort keys per item collection.
const SORT_KEYS: u64 = 6;
/// Number of distinct `grade` values. It is small so that items share partition keys in the global index.
const GRADES: u64 = 3;

const DAY_S: i64 = 24 * 60 * 60;
/// A timestamp in 2001. Time to live does not delete items whose expiry time is more than five years in the past.
const LONG_AGO_S: i64 = 1_000_000_000;

/// Maximum attempts to recreate a table, 250 ms apart.
const TRIES_MAX: u32 = 40;

/// Identifies an item by its collection number and sort key.
type ItemId = (u64, i64);

pub struct Everything {
    /// The two table names. The second table is repeatedly deleted and recreated.
    tables: [String; 2],
    keys: Keys,
    /// Reads the stream of the table that is never deleted.
    stream: Reader,
    /// The last value sent for each item, for use in condition expressions. It is probably the item's current value,
    /// unless the write was rejected.
    sent: Mutex<BTreeMap<ItemId, i64>>,
    padding_bytes: AtomicU64,
    is_recreating: AtomicBool,
    /// Whether the table that is never deleted has a Lambda trigger. Only one run in three has one, because invocations
    /// with large items are expensive.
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
            is_recreating: AtomicBool::default(),
            has_trigger: OnceLock::new(),
        }
    }

    fn table(&self, collection: u64) -> &str {
        &self.tables[usize::from(collection % COLLECTIONS == COLLECTIONS - 1)]
    }

    /// Deletes and recreates the second of the workload's two tables while other clients keep using it.
    async fn recreate_table(&self, session: &Session) {
        if self.is_recreating.swap(true, Ordering::Relaxed) {
            return;
        }
        let (table, shape) = (self.tables[1].clone(), Shape::Everything);
        // Ignore the results, because they are already recorded in the history for the checker.
        let _ = session.call(Operation::DeleteTable { table: table.clone() }).await;
        for _ in 0..TRIES_MAX {
            let created = session.call(Operation::CreateTable { table: table.clone(), shape }).await;
            if matches!(created, Ok(Answer::Table(_))) {
                break;
            }
            session.context.sleep(Duration::from_millis(250)).await;
        }
        let _ = create_tables(&*session.client, &*session.context, &[(table, shape)]).await;
        self.is_recreating.store(false, Ordering::Relaxed);
    }

    /// Waits until the trigger's function has received all of `records`.
    async fn await_trigger(&self, session: &Session, records: &[Record]) -> Result<(), Failure> {
        trigger::enable(session, &self.tables[0]).await?;
        let values: BTreeSet<i64> = records.iter().filter_map(|record| number(record.new.as_ref()?, "v")).collect();
        let are_all =
            |deliveries: &[Delivery]| values.is_subset(&deliveries.iter().map(|delivery| delivery.v).collect());
        trigger::await_deliveries(session, &self.tables[0], are_all).await
    }

    /// Checks that a table's indexes match its items, and that no expired item remains.
    async fn compare(&self, session: &Session, table: &str) -> Result<(), Failure> {
        let (mut graded, mut entries) = (BTreeSet::new(), BTreeSet::new());
        for collection in self.keys.used().into_iter().filter(|collection| self.table(*collection) == table) {
            let items = session.read_pages(table, query(collection, None)).await?;
            let now_s = session.context.wall_s();
            let is_expired = |item: &&Item| number(item, "expires").is_some_and(|at| LONG_AGO_S < at && at < now_s);
            if let Some(expired) = items.iter().find(is_expired) {
                return Err(Failure::Unknown(format!("expired item {expired:?} still exists at Unix time {now_s}")));
            }
            graded.extend(items.into_iter().filter(|item| item.contains_key("grade")));
            entries.extend(session.read_pages(table, query(collection, Some(LOCAL_INDEX))).await?);
        }
        compare(LOCAL_INDEX, &graded, &entries)?;
        let entries = session.read_pages(table, PageSource::Index { index: GLOBAL_INDEX.to_owned() }).await?;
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

fn key_item((collection, sort): ItemId) -> Item {
    item([("pk", collection_name(collection).into()), ("sk", sort.into())])
}

fn new_item(item_id: ItemId, value: i64, attributes: impl IntoIterator<Item = (&'static str, Option<Value>)>) -> Item {
    let mut item = key_item(item_id);
    item.insert("v".to_owned(), value.into());
    item.extend(attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    item
}

fn query(collection: u64, index: Option<&str>) -> PageSource {
    PageSource::Query { pk: collection_name(collection), index: index.map(str::to_owned), backward: false }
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

    fn writes_invalid_items(&self) -> bool {
        true
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let has_trigger = *self.has_trigger.get_or_init(|| session.below(3) == 0);
            let operation = match session.below(200) {
                0 => return add_and_read_index(session, &self.tables[0]).await.unwrap_or_default(),
                1 => Operation::DropIndex { table: self.tables[0].clone() },
                2 => return self.recreate_table(session).await,
                3..=6 => {
                    // Ignore the results, because they are already recorded in the history for the checker.
                    let _ = self.stream.read_random_shard(session).await;
                    return;
                }
                7..=9 if has_trigger => trigger::configure_mapping(session, &self.tables[0], session.below(4) > 0),
                _ => self.request(session),
            };
            // Ignore the result, because it is already recorded in the history for the checker.
            let _ = session.call(operation).await;
        })
    }

    fn global_table(&self) -> Option<String> {
        self.tables().into_iter().next().map(|(name, _)| name)
    }

    fn remote_write(&self, session: &Session) -> Option<Operation> {
        Some(self.blind_write(session))
    }

    /// Reads the items, indexes, stream and trigger deliveries, which must agree once all expired items are deleted.
    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let created = create_tables(&*session.client, &*session.context, &self.tables()).await;
            created.map_err(Failure::Unknown)?;
            for table in &self.tables {
                self.compare(session, table).await?;
            }
            let records = self.stream.read_all(session).await?;
            if self.has_trigger.get() == Some(&true) {
                self.await_trigger(session, &records).await?;
            }
            for collection in self.keys.used().into_iter().filter(|at| self.table(*at) == self.tables[0]) {
                for sort in 0..SORT_KEYS as i64 {
                    let (table, key) = (self.tables[0].clone(), key_item((collection, sort)));
                    session.call(Operation::Get { table, key, consistency: Consistency::Strong }).await?;
                }
            }
            // Read the stream again, in case a write with an unknown outcome took effect just before the items were
            // read.
            self.stream.read_all(session).await.map(|_| ())
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        check_items(history, &self.tables[1], &mut result);
        check_stream(history, &self.tables[0], &mut result);
        check_added(history, &mut result);
        for (at, event) in history.iter().enumerate() {
            let writes = writes::requested(&event.operation);
            let is_permanent = match event.operation.plain() {
                Operation::TransactGet { gets } => gets.iter().all(|(table, _)| *table == self.tables[0]),
                Operation::TransactWrite { .. } => writes.iter().all(|write| write.table() == self.tables[0]),
                operation => operation.table() == self.tables[0],
            };
            if is_permanent && matches!(event.answer(), Some(Answer::NoSuchTable | Answer::TableInUse)) {
                let explanation = format!("got {:?} for a table that is never deleted", event.answer());
                result.add_violation("an active table exists", explanation, vec![at]);
            }
        }
        result
    }
}

/// Checks that each item is linearizable, including rejected writes and expiry, and that no global index shows a
/// rejected write.
fn check_items(history: &[Event], recreated_table: &str, result: &mut CheckResult) {
    let drops = calls::drops(history, recreated_table);
    let all = calls::all(history);
    let written = all.iter().filter_map(|(at, (_, call))| {
        let Call::Write { write, outcome, .. } = call else { return None };
        let (TransactItem::Put { item: key, .. } | TransactItem::Update { key, .. }) = write else { return None };
        let value = writes::sets(write, "v").filter(|_| outcome.may_have_effect())?;
        Some((value, (text(key, "pk")?, number(key, "sk")?, history[*at].started_us)))
    });
    check_entries(history, &written.collect::<WrittenValues<'_>>(), result);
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
            match (calls::effect_interval(history, placed, &calls), call) {
                // Skip reads without an end time, because they cannot make the history non-linearizable.
                ((_, None), Call::Read(_)) => {}
                (when, _) => objects.add_between(&name, *at, when, call.clone()),
            }
        }
        for (at, when) in drops.iter().filter(|_| name.starts_with(&format!("{recreated_table} "))) {
            objects.add_between(&name, *at, *when, Call::Drop);
        }
    }
    objects.check(&ItemModel, "an item is linearizable, including rejected writes and expiry", result);
}
