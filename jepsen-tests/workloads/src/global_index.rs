//! The `global-index` workload: a global index must only ever contain values that were written, and must converge to
//! the projection of the table's items. One global index and a vector index exist from the start. Another global index
//! is added and dropped during the run.

mod added;

use crate::{
    checking::{item, number, text},
    client::{
        ADDED_INDEX, Answer, BoxFuture, Consistency, Expression, Failure, GLOBAL_INDEX, Item, NEAREST_MAX, Operation,
        PageSource, Shape, VECTOR_INDEX,
    },
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

pub(crate) use added::{add_and_read_index, check_added};

/// Number of sort keys per item collection.
const SORT_KEYS: u64 = 4;
/// Number of distinct `grade` values. It is small so that items share partition keys in the index.
const GRADES: u64 = 3;

pub struct GlobalIndexes {
    table: String,
    keys: Keys,
}

/// An index entry as (`pk`, `sk`, `grade`, `v`). `v` is `None` if the index does not project it.
pub(crate) type Entry = (String, i64, i64, Option<i64>);

impl GlobalIndexes {
    pub fn new(table: String) -> GlobalIndexes {
        GlobalIndexes { table, keys: Keys::new(3, 60) }
    }

    fn put(&self, key: u64, sort: i64, grade: Option<i64>, value: i64) -> Operation {
        let mut item = key_item(key, sort);
        item.insert("v".to_owned(), value.into());
        item.insert("place".to_owned(), vec![value].into());
        if let Some(grade) = grade {
            item.insert("grade".to_owned(), grade.into());
        }
        Operation::Put { table: self.table.clone(), item, condition: None }
    }

    fn regrade(&self, key: u64, sort: i64, grade: Option<i64>) -> Operation {
        let update = match grade {
            Some(grade) => Expression::new("SET grade = :grade", [(":grade", grade.into())]),
            None => Expression::new("REMOVE grade", []),
        };
        let condition = Some(Expression::new("attribute_exists(pk)", []));
        Operation::Update { table: self.table.clone(), key: key_item(key, sort), update, condition }
    }

    fn delete(&self, key: u64, sort: i64) -> Operation {
        Operation::Delete { table: self.table.clone(), key: key_item(key, sort), condition: None }
    }

    /// Reads the table with strong consistency and returns the entries expected in an index that projects `v`.
    async fn items(&self, session: &Session) -> Result<BTreeSet<Entry>, Failure> {
        let mut found = BTreeSet::new();
        for key in self.keys.used() {
            let of = PageSource::Query { pk: collection_name(key), index: None, backward: false };
            found.extend(session.read_pages(&self.table, of).await?.iter().filter_map(entry));
        }
        Ok(found)
    }
}

/// Builds a request for one page of a global index.
pub(crate) fn read_index(table: &str, index: &str, limit: Option<u32>, after: Option<Item>) -> Operation {
    let of = PageSource::Index { index: index.to_owned() };
    Operation::Page { table: table.to_owned(), of, consistency: Consistency::Eventual, limit, after }
}

/// Reads all entries of a global index.
pub(crate) async fn entries(session: &Session, table: &str, index: &str) -> Result<BTreeSet<Entry>, Failure> {
    let found = session.read_pages(table, PageSource::Index { index: index.to_owned() }).await?;
    Ok(found.iter().filter_map(entry).collect())
}

/// Compares [`ADDED_INDEX`] with the table's items, creating the index first if it does not exist.
pub(crate) async fn compare_added(session: &Session, table: &str, items: BTreeSet<Entry>) -> Result<(), Failure> {
    add_and_read_index(session, table).await?;
    let keys = items.into_iter().map(|(pk, sk, grade, _)| (pk, sk, grade, None)).collect();
    compare(ADDED_INDEX, &keys, &entries(session, table, ADDED_INDEX).await?)
}

fn collection_name(key: u64) -> String {
    format!("collection {key}")
}

fn key_item(key: u64, sort: i64) -> Item {
    item([("pk", collection_name(key).into()), ("sk", sort.into())])
}

/// Returns the item's entry in an index on `grade`, or `None` if the item lacks a key attribute of that index.
pub(crate) fn entry(item: &Item) -> Option<Entry> {
    Some((text(item, "pk")?.to_owned(), number(item, "sk")?, number(item, "grade")?, number(item, "v")))
}

/// Returns the expected result of a vector search: the items with this `grade` and the lowest values, in ascending
/// order.
fn nearest(items: &BTreeSet<Entry>, grade: i64) -> Vec<&Entry> {
    let mut found: Vec<&Entry> = items.iter().filter(|(_, _, of, value)| *of == grade && value.is_some()).collect();
    found.sort_by_key(|(.., value)| *value);
    found.truncate(NEAREST_MAX);
    found
}

/// Returns an error that names the first missing and the first extra entry if the index differs from the table's items.
pub(crate) fn compare<E: Ord + Debug>(index: &str, items: &BTreeSet<E>, entries: &BTreeSet<E>) -> Result<(), Failure> {
    match (items.difference(entries).next(), entries.difference(items).next()) {
        (None, None) => Ok(()),
        (missing, extra) => {
            Err(Failure::Unknown(format!("index {index} differs from the table: missing {missing:?}, extra {extra:?}")))
        }
    }
}

impl Workload for GlobalIndexes {
    fn name(&self) -> &'static str {
        "global-index"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::GloballyIndexed)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            let sort = session.below(SORT_KEYS) as i64;
            let grade = Some(session.below(GRADES) as i64).filter(|_| session.below(4) > 0);
            let operation = match session.below(80) {
                0 => return add_and_read_index(session, &self.table).await.unwrap_or_default(),
                1 => Operation::DropIndex { table: self.table.clone() },
                2..40 => self.put(key, sort, grade, value),
                40..60 => self.regrade(key, sort, grade),
                60..70 => self.delete(key, sort),
                70..74 => Operation::Search { table: self.table.clone(), grade: session.below(GRADES) as i64 },
                _ => read_index(&self.table, GLOBAL_INDEX, Some(1 + session.below(5) as u32), None),
            };
            // Ignore the result, because it is already recorded in the history for the checker.
            let _ = session.call(operation).await;
        })
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let items = self.items(session).await?;
            compare(GLOBAL_INDEX, &items, &entries(session, &self.table, GLOBAL_INDEX).await?)?;
            for grade in 0..GRADES as i64 {
                let answer = session.call(Operation::Search { table: self.table.clone(), grade }).await?;
                let Answer::Page { items: found, .. } = &answer else {
                    return Err(Failure::Unknown(format!("index {VECTOR_INDEX} cannot be searched: {answer:?}")));
                };
                let found: Vec<Entry> = found.iter().filter_map(entry).collect();
                let expected = nearest(&items, grade);
                if !found.iter().eq(expected.iter().copied()) {
                    let message =
                        format!("index {VECTOR_INDEX} returned {found:?} for grade {grade}, expected {expected:?}");
                    return Err(Failure::Unknown(message));
                }
            }
            compare_added(session, &self.table, items).await
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        let mut written = WrittenValues::new();
        for event in history {
            if let Operation::Put { item, .. } = &event.operation
                && let (Some(pk), Some(sk), Some(value)) = (text(item, "pk"), number(item, "sk"), number(item, "v"))
            {
                written.entry(value).or_insert((pk, sk, event.started_us));
            }
        }
        check_entries(history, &written, &mut result);
        check_added(history, &mut result);
        result
    }
}

/// Maps each written value to its item's `pk` and `sk`, and to the time in microseconds at which it was first sent.
pub(crate) type WrittenValues<'a> = BTreeMap<i64, (&'a str, i64, u64)>;

/// Checks that every value read from a global or vector index had been written to that same item.
pub(crate) fn check_entries(history: &[Event], written: &WrittenValues<'_>, result: &mut CheckResult) {
    for (at, event) in history.iter().enumerate() {
        let index = match &event.operation {
            Operation::Page { of: PageSource::Index { index }, .. } => index,
            Operation::Search { .. } => VECTOR_INDEX,
            _ => continue,
        };
        let Some(Answer::Page { items, .. }) = event.answer() else { continue };
        for (pk, sk, grade, value) in items.iter().filter_map(entry) {
            let Some(value) = value else { continue };
            let write = written.get(&value).filter(|(of, sort, _)| *of == pk && *sort == sk);
            if write.is_none_or(|(_, _, began)| event.ended_us.is_some_and(|ended| *began > ended)) {
                let explanation = format!("index {index} has unwritten value {value} for {pk} {sk}, grade {grade}");
                result.add_violation("an index contains only written values", explanation, vec![at]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        client::TableStatus,
        testing::{assert_valid, assert_violation, event, unknown},
    };

    fn indexes() -> GlobalIndexes {
        GlobalIndexes::new("t".to_owned())
    }

    fn put(sort: i64, grade: Option<i64>, value: i64) -> (Operation, Answer) {
        (indexes().put(1, sort, grade, value), Answer::Written(None))
    }

    fn read(seen: &[(i64, i64, i64)]) -> (Operation, Answer) {
        let items = seen.iter().map(|(sort, grade, value)| {
            let Operation::Put { item, .. } = indexes().put(1, *sort, Some(*grade), *value) else {
                unreachable!("`put` returns a Put operation")
            };
            item
        });
        (read_index("t", GLOBAL_INDEX, None, None), Answer::Page { items: items.collect(), next: None })
    }

    #[test]
    fn stale_index_entries_are_accepted() {
        assert_valid(
            &indexes(),
            &[
                event(0, 9, put(1, Some(2), 10)),
                event(10, 19, put(1, None, 11)),
                event(20, 29, read(&[(1, 2, 10)])),
                event(30, 39, read(&[])),
            ],
        );
    }

    #[test]
    fn index_entry_with_a_value_that_was_never_written_is_a_violation() {
        assert_violation(&indexes(), &[event(0, 9, put(1, Some(2), 10)), event(10, 19, read(&[(1, 2, 11)]))]);
        assert_violation(&indexes(), &[event(0, 9, put(1, Some(2), 10)), event(10, 19, read(&[(2, 2, 10)]))]);
        assert_violation(&indexes(), &[event(0, 9, read(&[(1, 2, 10)])), event(10, 19, put(1, Some(2), 10))]);
    }

    #[test]
    fn added_index_must_contain_existing_items_once_readable() {
        let history = |between: Option<Event>, items: Vec<Item>| {
            let add = (Operation::AddIndex { table: "t".to_owned() }, Answer::Table(TableStatus::Updating));
            let index_read = (added::scan_added_index("t"), Answer::Page { items, next: None });
            let grouped = [event(20, 29, add), event(30, 39, index_read)].map(|event| Event { group: 1, ..event });
            [event(1, 9, put(1, Some(2), 10))].into_iter().chain(between).chain(grouped).collect::<Vec<_>>()
        };
        let entry = |grade: i64| item([("pk", "collection 1".into()), ("sk", 1.into()), ("grade", grade.into())]);
        assert_valid(&indexes(), &history(None, vec![entry(2)]));
        assert_violation(&indexes(), &history(None, vec![entry(1)]));
        assert_violation(&indexes(), &history(None, Vec::new()));
        assert_valid(&indexes(), &history(Some(unknown(10, indexes().delete(1, 1))), Vec::new()));
        assert_valid(&indexes(), &history(Some(event(10, 25, put(1, Some(1), 11))), Vec::new()));
    }

    #[test]
    fn checker_expects_vector_search_to_return_the_100_nearest_items_with_the_partition_key() {
        let items: BTreeSet<Entry> =
            (0..200).map(|value| ("c".to_owned(), value, value % 2, Some(300 - value))).collect();
        let values: Vec<i64> = nearest(&items, 1).into_iter().filter_map(|(.., value)| *value).collect();
        assert_eq!(values, (0..100).map(|index| 101 + 2 * index).collect::<Vec<i64>>());
    }

    #[test]
    fn comparing_index_with_table_reports_missing_and_extra_entries() {
        let entry = |sort| ("collection 1".to_owned(), sort, 2, Some(5));
        let items = BTreeSet::from([entry(1), entry(2)]);
        assert_eq!(compare("i", &items, &items), Ok(()));
        for entries in [BTreeSet::from([entry(1)]), BTreeSet::from([entry(1), entry(2), entry(3)])] {
            assert!(compare("i", &items, &entries).is_err());
        }
    }
}
