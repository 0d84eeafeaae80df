//! Model of an item collection: a few items with one partition key, read either from the table or from its local
//! secondary index.

use crate::Model;
use std::collections::BTreeMap;

/// An item without its primary key: its sort key in the index (`rank`), if any, and its value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Content {
    pub rank: Option<i64>,
    pub value: i64,
}

/// An operation on the item collection, with its result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    Put {
        sort: i64,
        content: Content,
    },
    /// Sets the index sort key of an existing item, and does nothing if the item is missing. `existed` is `None` if no
    /// response arrived.
    Rerank {
        sort: i64,
        rank: Option<i64>,
        existed: Option<bool>,
    },
    Delete {
        sort: i64,
    },
    /// A read from the table, which returned all items ordered by sort key.
    ReadItems(Vec<(i64, Content)>),
    /// A read from the index, which returned all items that have a rank, ordered by rank and sort key.
    ReadIndex(Vec<(i64, Content)>),
}

/// Sequential model of an item collection that is initially empty.
pub struct Collection;

impl Model for Collection {
    type Call = Call;
    type State = BTreeMap<i64, Content>;

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(&self, state: &Self::State, call: &Call) -> Option<Self::State> {
        let mut after = state.clone();
        match call {
            Call::Put { sort, content } => {
                after.insert(*sort, *content);
            }
            Call::Rerank { sort, rank, existed } => {
                let item = after.get_mut(sort);
                if existed.is_some_and(|existed| existed != item.is_some()) {
                    return None;
                }
                if let Some(item) = item {
                    item.rank = *rank;
                }
            }
            Call::Delete { sort } => {
                after.remove(sort);
            }
            Call::ReadItems(seen) => {
                let items = state.iter().map(|(sort, content)| (*sort, *content));
                return items.eq(seen.iter().copied()).then_some(after);
            }
            Call::ReadIndex(seen) => {
                let ranked = state.iter().filter_map(|(sort, content)| Some((content.rank?, *sort, *content)));
                let mut ranked: Vec<_> = ranked.collect();
                ranked.sort_unstable();
                let entries = ranked.into_iter().map(|(_, sort, content)| (sort, content));
                return entries.eq(seen.iter().copied()).then_some(after);
            }
        }
        Some(after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{History, Verdict, check};

    #[track_caller]
    fn assert_verdict(calls: &[(Call, u64, u64)], is_linearizable: bool) {
        let mut history = History::default();
        for (call, started, ended) in calls {
            history.answered(call.clone(), *started, *ended);
        }
        let verdict = check(&Collection, &history, 10_000);
        assert_eq!(matches!(verdict, Verdict::Linearizable(_)), is_linearizable, "{verdict:?}");
    }

    const ONE: Content = Content { rank: Some(5), value: 1 };
    const TWO: Content = Content { rank: None, value: 2 };
    const THREE: Content = Content { rank: Some(1), value: 3 };

    fn put(sort: i64, content: Content) -> Call {
        Call::Put { sort, content }
    }

    #[test]
    fn index_read_must_match_the_table_items() {
        let writes = [(put(1, ONE), 0, 1), (put(2, TWO), 2, 3), (put(3, THREE), 4, 5)];
        let with = |call: Call| [&writes[..], &[(call, 6, 7)]].concat();
        assert_verdict(&with(Call::ReadItems(vec![(1, ONE), (2, TWO), (3, THREE)])), true);
        assert_verdict(&with(Call::ReadIndex(vec![(3, THREE), (1, ONE)])), true);
        // Invalid index reads: wrong order, a missing entry, an entry for an item without a rank, and a stale value.
        assert_verdict(&with(Call::ReadIndex(vec![(1, ONE), (3, THREE)])), false);
        assert_verdict(&with(Call::ReadIndex(vec![(3, THREE)])), false);
        assert_verdict(&with(Call::ReadIndex(vec![(2, TWO), (3, THREE), (1, ONE)])), false);
        assert_verdict(&with(Call::ReadIndex(vec![(3, Content { value: 1, ..THREE }), (1, ONE)])), false);
    }

    #[test]
    fn read_concurrent_with_write_sees_old_or_new_state() {
        let concurrent = |seen: Vec<(i64, Content)>| [(put(1, ONE), 0, 9), (Call::ReadIndex(seen), 1, 8)];
        assert_verdict(&concurrent(vec![]), true);
        assert_verdict(&concurrent(vec![(1, ONE)]), true);
    }

    #[test]
    fn index_read_must_omit_deleted_items_and_items_whose_index_key_was_removed() {
        let rerank = Call::Rerank { sort: 1, rank: None, existed: Some(true) };
        assert_verdict(&[(put(1, ONE), 0, 1), (rerank.clone(), 2, 3), (Call::ReadIndex(vec![]), 4, 5)], true);
        assert_verdict(&[(put(1, ONE), 0, 1), (rerank.clone(), 2, 3), (Call::ReadIndex(vec![(1, ONE)]), 4, 5)], false);
        assert_verdict(&[(rerank, 2, 3)], false);
        assert_verdict(
            &[(put(1, ONE), 0, 1), (Call::Delete { sort: 1 }, 2, 3), (Call::ReadIndex(vec![(1, ONE)]), 4, 5)],
            false,
        );
    }
}
