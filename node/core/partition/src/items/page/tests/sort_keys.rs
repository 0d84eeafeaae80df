//! Queries of a partition key that several partitions share.

use super::*;
use proptest::collection::btree_set;
use stator_item::KeyPosition;

fn position(sort_key: i64) -> KeyPosition {
    Key { hash: number(1), range: Some(number(sort_key)) }.position()
}

fn conditions(low: i64, high: i64) -> [(Option<RangeCondition>, std::ops::RangeInclusive<i64>); 7] {
    let value = |number| Value::Number(Number::from_i64(number));
    [
        (None, i64::MIN..=i64::MAX),
        (Some(RangeCondition::Equal(value(low))), low..=low),
        (Some(RangeCondition::Less(value(high))), i64::MIN..=high - 1),
        (Some(RangeCondition::LessOrEqual(value(high))), i64::MIN..=high),
        (Some(RangeCondition::Greater(value(low))), low + 1..=i64::MAX),
        (Some(RangeCondition::GreaterOrEqual(value(low))), low..=i64::MAX),
        (Some(RangeCondition::Between(value(low), value(high))), low..=high),
    ]
}

proptest! {
    /// The cuts change after every page, as if the partitions had split and merged. All share one store, as on a node.
    #[test]
    fn query_returns_each_item_once_and_asks_only_the_partitions_of_its_condition(
        layouts in [btree_set(-7..8i64, 0..5), btree_set(-7..8i64, 0..5)],
        (low, width, kind) in (-7..7i64, 0..9i64, 0..7usize),
        backward: bool,
        items_max in proptest::option::of(1..6u64),
    ) {
        let (mut leader, _) = filled();
        let (range, selected) = conditions(low, low + width)[kind].clone();
        let mut query = Page { backward, items_max, ..page(0, PageRange::Hash { hash: number(1), range }) };
        let mut found = Vec::new();
        for cuts in layouts.iter().cycle() {
            let start = query.keys().query_start().unwrap();
            let first = cuts.iter().rfind(|cut| position(**cut) <= start);
            let next = cuts.iter().find(|cut| position(**cut) > start);
            // The position of an excluded bound counts, because longer keys can share one.
            let is_touched = first.is_none_or(|first| first - 1 <= *selected.end())
                && next.is_none_or(|next| next >= selected.start());
            prop_assert!(is_touched || query.after.is_some());
            leader.replica.state.progress.span = KeySpan {
                first: first.map_or(KeyPosition::MIN, |first| position(*first)),
                last: next.map_or(KeyPosition::MAX, |next| position(*next).previous().unwrap()),
            };
            let reply = read(&leader, &query);
            found.extend(reply.items.iter().map(|item| primary_key(&row::decode_item(item).unwrap()).position()));
            match (reply.stopped, reply.rest) {
                (None, None) => break,
                (None, rest) => query.from = rest,
                (after, rest) => (query.after, query.from) = (after, rest),
            }
        }
        let mut expected: Vec<_> = (-6..6).filter(|sort_key| selected.contains(sort_key)).map(position).collect();
        if backward {
            expected.reverse();
        }
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn partition_refuses_a_query_that_starts_in_its_neighbour() {
    let (mut leader, _) = filled();
    leader.replica.state.progress.span.first = position(0);
    let query = page(0, PageRange::Hash { hash: number(1), range: None });
    assert!(matches!(leader.read(&query.clone().into()), Err(Refusal::StaleEpoch { .. })));
    let reply = read(&leader, &Page { backward: true, ..query });
    assert_eq!((reply.count, reply.rest.map(|rest| *rest)), (6, position(0).previous()));
}
