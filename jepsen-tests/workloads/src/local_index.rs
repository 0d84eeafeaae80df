//! The `local-index` workload: a local secondary index must match the items of its collection at all times.
//!
//! A small page is read atomically, so a collection and its index must be linearizable as one object. A read that
//! needs several pages is not atomic. So only the final reads, which run after all writes, ask for more pages.

use crate::{
    checking::{PerObject, item, number, text},
    client::{
        Answer, BoxFuture, Consistency, Expression, Failure, Item, LOCAL_INDEX, Operation, PageSource, Shape, Value,
    },
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
};
use stator_linearizability::collection::{Call, Collection, Content};
use std::{collections::BTreeMap, mem};

/// Number of sort keys per item collection.
const SORT_KEYS: u64 = 4;
/// Number of distinct index sort keys. It is small so that some items have equal ones.
const RANKS: u64 = 3;

pub struct LocalIndexes {
    table: String,
    keys: Keys,
}

impl LocalIndexes {
    pub fn new(table: String) -> LocalIndexes {
        LocalIndexes { table, keys: Keys::new(2, 50) }
    }

    fn put(&self, key: u64, sort: i64, content: Content) -> Operation {
        let mut item = key_item(key, sort);
        item.insert("v".to_owned(), content.value.into());
        if let Some(rank) = content.rank {
            item.insert("grade".to_owned(), rank.into());
        }
        Operation::Put { table: self.table.clone(), item, condition: None }
    }

    fn rerank(&self, key: u64, sort: i64, rank: Option<i64>) -> Operation {
        let update = match rank {
            Some(rank) => Expression::new("SET grade = :grade", [(":grade", rank.into())]),
            None => Expression::new("REMOVE grade", []),
        };
        let condition = Some(Expression::new("attribute_exists(pk)", []));
        Operation::Update { table: self.table.clone(), key: key_item(key, sort), update, condition }
    }

    fn delete(&self, key: u64, sort: i64) -> Operation {
        Operation::Delete { table: self.table.clone(), key: key_item(key, sort), condition: None }
    }

    fn read(&self, key: u64, index: Option<&str>) -> Operation {
        let of = query(key, index);
        Operation::Page { table: self.table.clone(), of, consistency: Consistency::Strong, limit: None, after: None }
    }
}

fn query(key: u64, index: Option<&str>) -> PageSource {
    PageSource::Query { pk: collection_name(key), index: index.map(str::to_owned), backward: false }
}

fn collection_name(key: u64) -> String {
    format!("collection {key}")
}

fn key_item(key: u64, sort: i64) -> Item {
    item([("pk", collection_name(key).into()), ("sk", sort.into())])
}

impl Workload for LocalIndexes {
    fn name(&self) -> &'static str {
        "local-index"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::LocallyIndexed)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            let sort = session.below(SORT_KEYS) as i64;
            let rank = Some(session.below(RANKS) as i64).filter(|_| session.below(4) > 0);
            let operation = match session.below(10) {
                0..3 => self.put(key, sort, Content { rank, value }),
                3..5 => self.rerank(key, sort, rank),
                5 => self.delete(key, sort),
                6 | 7 => self.read(key, None),
                _ => self.read(key, Some(LOCAL_INDEX)),
            };
            // Ignore the result, because it is already recorded in the history for the checker.
            let _ = self.keys.call_or_read(session, key, operation, self.read(key, None)).await;
        })
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            for key in self.keys.used() {
                session.read_pages(&self.table, query(key, None)).await?;
                session.read_pages(&self.table, query(key, Some(LOCAL_INDEX))).await?;
            }
            Ok(())
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        let (mut collections, mut read_by_client) = (PerObject::new(), BTreeMap::new());
        for (at, event) in history.iter().enumerate() {
            if let Some((object, call)) = call(event, read_by_client.entry(event.client).or_default()) {
                collections.add(&object, at, event, call);
            }
        }
        collections.check(&Collection, "a local index matches the table's items", &mut result);
        result
    }
}

/// `read` has the items of the client's latest read, which becomes a call with its last page.
fn call(event: &Event, read: &mut Vec<(i64, Content)>) -> Option<(String, Call)> {
    if event.answer().is_none() && !event.is_unknown() {
        return None;
    }
    let object = |item: &Item| text(item, "pk").map(str::to_owned);
    match (&event.operation, event.answer()) {
        (Operation::Put { item, .. }, _) => {
            Some((object(item)?, Call::Put { sort: number(item, "sk")?, content: content(item)? }))
        }
        (Operation::Update { key, update, .. }, answer) => {
            let rank = update.values.get(":grade").and_then(Value::number);
            let existed = answer.map(|answer| matches!(answer, Answer::Written(_)));
            Some((object(key)?, Call::Rerank { sort: number(key, "sk")?, rank, existed }))
        }
        (Operation::Delete { key, .. }, _) => Some((object(key)?, Call::Delete { sort: number(key, "sk")? })),
        (
            Operation::Page { of: PageSource::Query { pk, index, .. }, after, .. },
            Some(Answer::Page { items, next }),
        ) => {
            if after.is_none() {
                read.clear();
            }
            read.extend(items.iter().filter_map(|item| Some((number(item, "sk")?, content(item)?))));
            let mut seen = next.is_none().then(|| mem::take(read))?;
            if index.is_some() {
                // DynamoDB guarantees no order among the items with equal index keys.
                seen.chunk_by_mut(|one, other| one.1.rank == other.1.rank).for_each(<[_]>::sort_unstable);
            }
            Some((pk.clone(), if index.is_some() { Call::ReadIndex(seen) } else { Call::ReadItems(seen) }))
        }
        _ => None,
    }
}

fn content(item: &Item) -> Option<Content> {
    Some(Content { rank: number(item, "grade"), value: number(item, "v")? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_valid, assert_violation, event, unknown};

    fn indexes() -> LocalIndexes {
        LocalIndexes::new("t".to_owned())
    }

    fn put(sort: i64, rank: Option<i64>, value: i64) -> (Operation, Answer) {
        (indexes().put(1, sort, Content { rank, value }), Answer::Written(None))
    }

    fn rerank(sort: i64, rank: Option<i64>, answer: Answer) -> (Operation, Answer) {
        (indexes().rerank(1, sort, rank), answer)
    }

    fn read(index: Option<&str>, seen: &[(i64, Option<i64>, i64)]) -> (Operation, Answer) {
        let items = seen.iter().map(|(sort, rank, value)| {
            let Operation::Put { item, .. } = indexes().put(1, *sort, Content { rank: *rank, value: *value }) else {
                unreachable!("`put` returns a Put operation")
            };
            item
        });
        (indexes().read(1, index), Answer::Page { items: items.collect(), next: None })
    }

    #[test]
    fn local_index_matching_the_table_is_accepted() {
        let index = Some(LOCAL_INDEX);
        assert_valid(
            &indexes(),
            &[
                event(0, 9, put(1, Some(2), 10)),
                event(10, 19, put(2, Some(1), 20)),
                event(20, 29, read(index, &[(2, Some(1), 20), (1, Some(2), 10)])),
                event(30, 39, rerank(2, None, Answer::Written(None))),
                event(40, 49, read(index, &[(1, Some(2), 10)])),
                event(50, 59, read(None, &[(1, Some(2), 10), (2, None, 20)])),
                event(60, 69, rerank(3, Some(1), Answer::ConditionFailed)),
            ],
        );
        assert_valid(&indexes(), &[unknown(0, put(1, Some(1), 1).0), event(10, 19, read(index, &[]))]);
    }

    #[test]
    fn index_may_return_items_in_any_order_only_if_their_index_keys_are_equal() {
        let history = |rank| {
            let seen = read(Some(LOCAL_INDEX), &[(2, Some(rank), 20), (1, Some(1), 10)]);
            [event(0, 9, put(1, Some(1), 10)), event(10, 19, put(2, Some(rank), 20)), event(20, 29, seen)]
        };
        assert_valid(&indexes(), &history(1));
        assert_violation(&indexes(), &history(2));
    }

    #[test]
    fn read_with_several_pages_is_checked_only_as_a_whole() {
        let page = |at, seen: &[_], after: Option<i64>, next: Option<i64>| {
            let (Operation::Page { table, of, consistency, limit, .. }, Answer::Page { items, .. }) = read(None, seen)
            else {
                unreachable!("`read` returns a page")
            };
            let [after, next] = [after, next].map(|sort| sort.map(|sort| key_item(1, sort)));
            let call = (Operation::Page { table, of, consistency, limit, after }, Answer::Page { items, next });
            Event { client: 20, ..event(at, at + 9, call) }
        };
        let history = |rest: &[_]| {
            let (puts, first) = ([event(0, 9, put(1, None, 10)), event(10, 19, put(2, None, 20))], [(1, None, 10)]);
            let pages =
                [page(20, &first, None, Some(1)), page(30, &first, None, Some(1)), page(40, rest, Some(1), None)];
            [&puts[..], &pages].concat()
        };
        assert_valid(&indexes(), &history(&[(2, None, 20)]));
        assert_violation(&indexes(), &history(&[]));
    }

    #[test]
    fn local_index_differing_from_the_table_is_a_violation() {
        let index = Some(LOCAL_INDEX);
        let one = event(0, 9, put(1, Some(2), 10));
        assert_violation(&indexes(), &[one.clone(), event(10, 19, read(index, &[]))]);
        assert_violation(&indexes(), &[one.clone(), event(10, 19, read(index, &[(1, Some(2), 9)]))]);
        let removed = event(10, 19, rerank(1, None, Answer::Written(None)));
        assert_violation(&indexes(), &[one.clone(), removed, event(20, 29, read(index, &[(1, Some(2), 10)]))]);
        let deleted = event(10, 19, (indexes().delete(1, 1), Answer::Written(None)));
        assert_violation(&indexes(), &[one.clone(), deleted, event(20, 29, read(index, &[(1, Some(2), 10)]))]);
        assert_violation(&indexes(), &[event(0, 9, rerank(1, Some(1), Answer::Written(None)))]);
    }
}
