//! Tests Query and Scan pages at range boundaries and on global indexes, and the refusal of invalid requests.

use super::*;
use crate::testing::features::{GLOBAL, bytes_of, global_index, index_leader, key_of, written};
use stator_catalog::{DistanceFunction, TableDescription, VectorSchema};
use stator_item::{RowHeader, Timestamp};
use stator_rows::{FamilyKind, global_index::entry};

fn text(text: &str) -> KeyPart {
    KeyPart::String(text.to_owned())
}

/// Returns one range condition per comparison operator, bounded by `lower` and `upper`.
fn conditions(lower: &Value, upper: &Value) -> [RangeCondition; 6] {
    [
        RangeCondition::Equal(lower.clone()),
        RangeCondition::Less(upper.clone()),
        RangeCondition::LessOrEqual(upper.clone()),
        RangeCondition::Greater(lower.clone()),
        RangeCondition::GreaterOrEqual(lower.clone()),
        RangeCondition::Between(lower.clone(), upper.clone()),
    ]
}

/// Asserts that a range returns exactly `expected`, in both directions, both one item per page and in a single page.
#[track_caller]
fn check_range(leader: &Leader, first: &Page, mut expected: Vec<Item>) {
    for backward in [false, true] {
        for items_max in [Some(1), None] {
            let first = Page { backward, items_max, ..first.clone() };
            assert_eq!(decoded(&pages(leader, &first)), expected, "{first:?}");
        }
        expected.reverse();
    }
}

#[test]
fn range_conditions_handle_items_exactly_on_their_bounds() {
    let (leader, items) = filled();
    let of_table = conditions(&number(-1).to_value(), &number(2).to_value()).map(|range| (0, range));
    let of_index = conditions(&text("y\0z").to_value(), &text("zxy").to_value()).map(|range| (2, range));
    let begins = (2, RangeCondition::BeginsWith(text("y").to_value()));
    for (index, range) in of_table.into_iter().chain(of_index).chain([begins]) {
        let first = page(index, PageRange::Hash { hash: number(1), range: Some(range.clone()) });
        let attribute = ["r", "n", "s"][usize::from(index)];
        let is_in = |item: &&Item| {
            primary_key(item).hash == number(1) && item.get(attribute).is_some_and(|value| satisfies(&range, value))
        };
        let mut expected: Vec<Item> = items.iter().filter(is_in).cloned().collect();
        expected.sort_by_key(|item| (item[attribute].clone(), primary_key(item).range));
        check_range(&leader, &first, expected);
    }
}

#[test]
fn start_key_outside_the_range_does_not_widen_the_range() {
    let (leader, _) = filled();
    let range = Some(RangeCondition::Between(number(0).to_value(), number(2).to_value()));
    for (r, backward, count) in [(-5, false, 3), (5, false, 0), (5, true, 3), (-5, true, 0)] {
        let after = Some(Position { key: key_of(&format!("a=1 r={r}")), index_range: None, index_key: Vec::new() });
        let query = Page { after, backward, ..page(0, PageRange::Hash { hash: number(1), range: range.clone() }) };
        assert_eq!(read(&leader, &query).count, count, "{query:?}");
    }
}

#[test]
fn a_table_without_a_range_key_is_read_in_pages() {
    let mut leader = Leader::of(table(false, false));
    let mut items: Vec<Item> = (0..5).map(|a| item(&format!("a={a}"))).collect();
    (0..5).for_each(|a| drop(written(&mut leader, &format!("put a={a}"))));
    check_range(&leader, &page(0, PageRange::Hash { hash: number(2), range: None }), vec![item("a=2")]);
    items.sort_by_key(|item| primary_key(item).token());
    check_range(&leader, &page(0, PageRange::Span(KeySpan::ALL.into())), items);
}

#[test]
fn items_fetched_for_an_index_query_are_filtered_on_all_attributes_and_count_toward_page_size() {
    let mut leader = Leader::of(table(true, false));
    let items = ["a=1 r=1 n=1 x=word", "a=1 r=2 n=2 x=other", "a=1 r=3 n=3 x=word"];
    items.iter().for_each(|item| drop(written(&mut leader, &format!("put {item}"))));
    let (fetched_bytes, read_bytes) = (vec![bytes_of(items[0]), bytes_of(items[1])], 2 * bytes_of("a=1 r=1 n=1"));
    let query = Page {
        fetch_items: true,
        filter: Some(condition("x = :other")),
        projection: Some(Projection::of(vec![Path::attribute("r")])),
        bytes_max: read_bytes + fetched_bytes.iter().sum::<u64>(),
        ..page(1, PageRange::Hash { hash: number(1), range: None })
    };
    let stopped = Some(Position { key: key_of("a=1 r=2"), index_range: Some(number(2)), index_key: Vec::new() });
    let items = vec![row::item_encoding(&item("r=2")).into()];
    let expected = PageReply { items, count: 1, scanned_count: 2, read_bytes, fetched_bytes, stopped, rest: None };
    assert_eq!(read(&leader, &query), expected);
    let counted = read(&leader, &Page { items_as: ItemsAs::Count, ..query });
    assert_eq!(counted, PageReply { items: Vec::new(), ..expected });
}

fn indexed_table() -> TableDescription {
    TableDescription { global_indexes: vec![global_index(GLOBAL, "gh", "kl")], ..table(true, false) }
}

/// Returns a global index partition with hash key (`g`, `h`) and range key (`k`, `l`), and its items. Each index key
/// has two items, and the items are sorted within each hash key.
fn filled_index() -> (Leader, Vec<Item>) {
    let (table, mut items) = (indexed_table(), Vec::new());
    let mut leader = index_leader(table.clone());
    for hash in ["g=p h=p", "g=p h=q"] {
        for range in ["k=p l=p", "k=q l=p", "k=q l=q", "k=q l=r", "k=qq l=p"] {
            items.extend([1, 2].map(|r| item(&format!("a=7 r={r} {hash} {range}"))));
        }
    }
    for item in &items {
        let entry = entry(&table, &table.global_indexes[0], item, &row::item_encoding(item).into());
        let stored = row::encode_row(&RowHeader { written: Timestamp::MIN, origin: 0 }, item);
        let rows = leader.replica.store.rows.entry(FamilyKind::Items).or_default();
        rows.insert(entry.unwrap().expect("the item should have the index key").row_key, stored.into());
    }
    (leader, items)
}

#[test]
fn global_index_query_matches_on_all_parts_of_a_compound_key() {
    let (leader, mut items) = filled_index();
    let q = text("q").to_value();
    let ranges = conditions(&q, &q).into_iter().chain([RangeCondition::BeginsWith(q.clone())]).map(Some);
    for range in ranges.chain([None]) {
        for (equal, next) in [(vec![], "k"), (vec![text("q")], "l")] {
            let is_in = |item: &&Item| {
                let is_equal = item["h"] == q && (equal.is_empty() || item["k"] == q);
                is_equal && range.as_ref().is_none_or(|range| satisfies(range, &item[next]))
            };
            let expected = items.iter().filter(is_in).cloned().collect();
            let page_range = PageRange::Compound { hash: vec![text("p"), text("q")], equal, range: range.clone() };
            check_range(&leader, &page(0, page_range), expected);
        }
    }
    items.sort_by_key(|item| Token::of_all(&[text("p"), KeyPart::from_value(&item["h"]).unwrap()]));
    check_range(&leader, &Page { fetch_items: true, ..page(0, PageRange::Span(KeySpan::ALL.into())) }, items);
}

#[test]
fn query_is_served_only_by_the_partition_that_owns_its_hash_key() {
    let compound = vec![text("p"), text("q")];
    let of_index = (Token::of_all(&compound), PageRange::Compound { hash: compound, equal: Vec::new(), range: None });
    let of_table = (Token::of(&number(1)), PageRange::Hash { hash: number(1), range: None });
    for (mut leader, (token, range)) in
        [(index_leader(indexed_table()), of_index), (Leader::of(indexed_table()), of_table)]
    {
        let query = Command::Page(page(0, range));
        leader.replica.state.progress.span = KeySpan::of_tokens(token, token);
        assert!(leader.read(&query).is_ok());
        leader.replica.state.progress.span = KeySpan::of_tokens(Token::MIN, Token(token.0 - 1));
        assert_eq!(leader.read(&query), Err(Refusal::StaleEpoch { current: 1 }));
    }
}

#[test]
fn page_with_invalid_index_or_start_key_is_refused() {
    let scan = |index| page(index, PageRange::Span(KeySpan::ALL.into()));
    let after = Some(Position { key: key_of("a=1 r=1"), index_range: None, index_key: vec![text("p")] });
    let mut of_vectors = indexed_table();
    let (attribute, distance) = ("v".to_owned(), DistanceFunction::Cosine);
    of_vectors.global_indexes[0].vector =
        Some(VectorSchema { attribute, dimensions: 2, distance, filters: Vec::new() });
    for (leader, page) in [
        (Leader::of(indexed_table()), scan(4)),
        (Leader::of(indexed_table()), Page { after: after.clone(), ..scan(1) }),
        (index_leader(indexed_table()), scan(1)),
        (index_leader(indexed_table()), Page { after, ..scan(0) }),
        (index_leader(of_vectors), scan(0)),
    ] {
        assert!(matches!(leader.read(&page.clone().into()), Err(Refusal::Invalid(_))), "{page:?}");
    }
}

#[test]
fn a_scan_stays_within_its_segment_and_its_partition() {
    let (mut leader, mut items) = filled();
    items.sort_by_key(|item| primary_key(item).token());
    let token = primary_key(&items[12]).token();
    let middle = KeySpan::of_tokens(token, token);
    for own in [middle, KeySpan::ALL] {
        leader.replica.state.progress.span = own;
        check_range(&leader, &page(0, PageRange::Span(middle.into())), items[12..24].to_vec());
    }
}
