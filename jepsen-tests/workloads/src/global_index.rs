//! Items under global indexes: at any moment an index has nothing that nobody wrote, and when all is quiet it is exactly the
//! projection of the items. One index is there from the beginning, and a vector index; another one is added and dropped meanwhile.

mod added;

use crate::{
    client::{
        ADDED_INDEX, Answer, BoxFuture, Consistency, Expression, Failure, GLOBAL_INDEX, Item, NEAREST_MAX, Operation,
        PageOf, Shape, VECTOR_INDEX,
    },
    history::Event,
    judging::{item, number, text},
    keys::Keys,
    workload::{Judgement, Session, Workload},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

pub(crate) use added::{add_and_look, check_added};

/// Items in a collection at most.
const SORTS: u64 = 4;
/// Few grades, so that items meet in the index.
const GRADES: u64 = 3;

pub struct GlobalIndexes {
    table: String,
    keys: Keys,
}

/// An item as it stands in an index: `v` only where the index has it.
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

    fn read(&self, key: u64) -> Operation {
        let of = PageOf::Query { pk: collection_name(key), index: None, backward: false };
        Operation::Page { table: self.table.clone(), of, consistency: Consistency::Strong, limit: None, after: None }
    }

    /// What the items of the table leave in an index that has `v`, read strongly.
    async fn items(&self, session: &Session) -> Result<BTreeSet<Entry>, Failure> {
        let mut found = BTreeSet::new();
        for key in self.keys.used() {
            if let Answer::Page { items, .. } = session.call(self.read(key)).await? {
                found.extend(items.iter().filter_map(entry));
            }
        }
        Ok(found)
    }
}

/// A page of a global index.
pub(crate) fn read_index(table: &str, index: &str, limit: Option<u32>, after: Option<Item>) -> Operation {
    let of = PageOf::Index { index: index.to_owned() };
    Operation::Page { table: table.to_owned(), of, consistency: Consistency::Eventual, limit, after }
}

/// All entries of a global index.
pub(crate) async fn entries(session: &Session, table: &str, index: &str) -> Result<BTreeSet<Entry>, Failure> {
    let found = session.read_pages(table, PageOf::Index { index: index.to_owned() }).await?;
    Ok(found.iter().filter_map(entry).collect())
}

/// Compares [`ADDED_INDEX`] with the items of its table, and adds it first if it is not there.
pub(crate) async fn compare_added(session: &Session, table: &str, items: BTreeSet<Entry>) -> Result<(), Failure> {
    add_and_look(session, table).await?;
    let keys = items.into_iter().map(|(pk, sk, grade, _)| (pk, sk, grade, None)).collect();
    compare(ADDED_INDEX, &keys, &entries(session, table, ADDED_INDEX).await?)
}

fn collection_name(key: u64) -> String {
    format!("collection {key}")
}

fn key_item(key: u64, sort: i64) -> Item {
    item([("pk", collection_name(key).into()), ("sk", sort.into())])
}

/// `None`: the item is not in an index on `grade`.
pub(crate) fn entry(item: &Item) -> Option<Entry> {
    Some((text(item, "pk")?.to_owned(), number(item, "sk")?, number(item, "grade")?, number(item, "v")))
}

/// What a search must find: of the items of that grade those with the lowest values, in their order.
fn nearest(items: &BTreeSet<Entry>, grade: i64) -> Vec<&Entry> {
    let mut found: Vec<&Entry> = items.iter().filter(|(_, _, of, value)| *of == grade && value.is_some()).collect();
    found.sort_by_key(|(.., value)| *value);
    found.truncate(NEAREST_MAX);
    found
}

/// Says where an index differs from the items.
pub(crate) fn compare<E: Ord + Debug>(index: &str, items: &BTreeSet<E>, entries: &BTreeSet<E>) -> Result<(), Failure> {
    match (items.difference(entries).next(), entries.difference(items).next()) {
        (None, None) => Ok(()),
        (lacks, has) => {
            Err(Failure::Unknown(format!("index {index} lacks {lacks:?} and has {has:?} beyond the items")))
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

    fn turn<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            let sort = session.below(SORTS) as i64;
            let grade = Some(session.below(GRADES) as i64).filter(|_| session.below(4) > 0);
            let operation = match session.below(80) {
                0 => return add_and_look(session, &self.table).await.unwrap_or_default(),
                1 => Operation::DropIndex { table: self.table.clone() },
                2..40 => self.put(key, sort, grade, value),
                40..60 => self.regrade(key, sort, grade),
                60..70 => self.delete(key, sort),
                70..74 => Operation::Search { table: self.table.clone(), grade: session.below(GRADES) as i64 },
                _ => read_index(&self.table, GLOBAL_INDEX, Some(1 + session.below(5) as u32), None),
            };
            // Its outcome is in the history.
            let _ = session.call(operation).await;
        })
    }

    fn last_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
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
                    let said = format!("index {VECTOR_INDEX} finds {found:?} of grade {grade}, not {expected:?}");
                    return Err(Failure::Unknown(said));
                }
            }
            compare_added(session, &self.table, items).await
        })
    }

    fn check(&self, history: &[Event]) -> Judgement {
        let mut judgement = Judgement::default();
        let mut written = Written::new();
        for event in history {
            if let Operation::Put { item, .. } = &event.operation
                && let (Some(pk), Some(sk), Some(value)) = (text(item, "pk"), number(item, "sk"), number(item, "v"))
            {
                written.entry(value).or_insert((pk, sk, event.started_us));
            }
        }
        check_entries(history, &written, &mut judgement);
        check_added(history, &mut judgement);
        judgement
    }
}

/// When each value was first sent, and of which item.
pub(crate) type Written<'a> = BTreeMap<i64, (&'a str, i64, u64)>;

/// Whatever anybody saw in a global index was written, and to that item.
pub(crate) fn check_entries(history: &[Event], written: &Written<'_>, judgement: &mut Judgement) {
    for (at, event) in history.iter().enumerate() {
        let index = match &event.operation {
            Operation::Page { of: PageOf::Index { index }, .. } => index,
            Operation::Search { .. } => VECTOR_INDEX,
            _ => continue,
        };
        let Some(Answer::Page { items, .. }) = event.answer() else { continue };
        for (pk, sk, grade, value) in items.iter().filter_map(entry) {
            let Some(value) = value else { continue };
            let write = written.get(&value).filter(|(of, sort, _)| *of == pk && *sort == sk);
            if write.is_none_or(|(_, _, began)| event.ended_us.is_some_and(|ended| *began > ended)) {
                let explanation = format!("index {index} has {value} of {pk} {sk}, grade {grade}, which nobody wrote");
                judgement.violate("an index has what was written", explanation, vec![at]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        client::TableStatus,
        testing::{event, refused, sound, unknown},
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
                unreachable!("a put")
            };
            item
        });
        (read_index("t", GLOBAL_INDEX, None, None), Answer::Page { items: items.collect(), next: None })
    }

    #[test]
    fn what_was_written_is_accepted_however_old() {
        sound(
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
    fn what_nobody_wrote_is_refused() {
        refused(&indexes(), &[event(0, 9, put(1, Some(2), 10)), event(10, 19, read(&[(1, 2, 11)]))]);
        refused(&indexes(), &[event(0, 9, put(1, Some(2), 10)), event(10, 19, read(&[(2, 2, 10)]))]);
        refused(&indexes(), &[event(0, 9, read(&[(1, 2, 10)])), event(10, 19, put(1, Some(2), 10))]);
    }

    #[test]
    fn an_index_that_can_be_read_has_what_was_there_before() {
        let history = |between: Option<Event>, items: Vec<Item>| {
            let add = (Operation::AddIndex { table: "t".to_owned() }, Answer::Table(TableStatus::Updating));
            let look = (added::look("t"), Answer::Page { items, next: None });
            let looked = [event(20, 29, add), event(30, 39, look)].map(|event| Event { group: 1, ..event });
            [event(1, 9, put(1, Some(2), 10))].into_iter().chain(between).chain(looked).collect::<Vec<_>>()
        };
        let entry = |grade: i64| item([("pk", "collection 1".into()), ("sk", 1.into()), ("grade", grade.into())]);
        sound(&indexes(), &history(None, vec![entry(2)]));
        refused(&indexes(), &history(None, vec![entry(1)]));
        refused(&indexes(), &history(None, Vec::new()));
        sound(&indexes(), &history(Some(unknown(10, indexes().delete(1, 1))), Vec::new()));
        sound(&indexes(), &history(Some(event(10, 25, put(1, Some(1), 11))), Vec::new()));
    }

    #[test]
    fn a_search_finds_the_lowest_values_of_a_grade() {
        let items: BTreeSet<Entry> =
            (0..200).map(|value| ("c".to_owned(), value, value % 2, Some(300 - value))).collect();
        let values: Vec<i64> = nearest(&items, 1).into_iter().filter_map(|(.., value)| *value).collect();
        assert_eq!(values, (0..100).map(|place| 101 + 2 * place).collect::<Vec<i64>>());
    }

    #[test]
    fn a_difference_is_told() {
        let entry = |sort| ("collection 1".to_owned(), sort, 2, Some(5));
        let items = BTreeSet::from([entry(1), entry(2)]);
        assert_eq!(compare("i", &items, &items), Ok(()));
        for entries in [BTreeSet::from([entry(1)]), BTreeSet::from([entry(1), entry(2), entry(3)])] {
            assert!(compare("i", &items, &entries).is_err());
        }
    }
}
