//! Tests searches of a vector index that was populated from the table's partitions.

use super::*;
use crate::{
    test_helpers::{assert_needs_table, own_rows, padded, put, refusal, send_writes},
    testing,
};
use stator_commands::{
    items::{PageRange, Put},
    vectors::{NearestNeighbours, SEARCH_BYTES_MAX, Search, SearchRange, SearchResult},
};
use stator_expression::{Path, Placeholders, Projection, SearchCondition, SearchSchema};

const ITEMS: u64 = 12;

/// Returns a test cluster with a populated table whose two vector indexes are fully caught up.
fn cluster_with_vectors() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.add_index(NEAR);
    cluster.add_index(NEAR_ALL);
    for number in 0..ITEMS {
        let (label, parity) = (if number < 8 { "p" } else { "q" }, number % 2);
        cluster.write(&format!("put a={number} s={label} i={parity} y=words v=[{number},0]"));
    }
    cluster.write("put a=50 s=p");
    cluster.write("put a=51 v=[0,0]");
    cluster.catch_up();
    cluster.share_rows();
    cluster
}

fn search(range: SearchRange) -> Search {
    Search {
        range,
        after: None,
        vector: vec![0.0, 0.0],
        nearest_max: 3,
        distance_max: None,
        filter: None,
        projection: None,
        bytes_max: u64::MAX,
    }
}

/// Searches all partitions of an index, in requests that each scan up to `bytes_max`. Returns the nearest items with
/// their distances, and the number of requests.
fn run_search(cluster: &Cluster, index: TableId, search: &Search) -> (Vec<(f64, Item)>, usize) {
    let (mut nearest, mut requests) = (NearestNeighbours::new(search.nearest_max), 0);
    for (_, leader) in cluster.receivers.values().filter(|(owner, _)| *owner == index) {
        let mut after = None;
        loop {
            let range = match &search.range {
                SearchRange::Span(_) => SearchRange::Span(leader.replica.state.span()),
                SearchRange::Hash(_) => search.range.clone(),
            };
            let next = Search { range, after, distance_max: nearest.distance_max(), ..search.clone() };
            let found: SearchResult = match leader.read(&Command::Search(Box::new(next))) {
                Ok(Reply::SearchResult(found)) => found,
                // The searched partition key belongs to the other index partition.
                Err(Refusal::StaleEpoch { .. }) => break,
                other => panic!("{other:?}"),
            };
            requests += 1;
            assert!(requests < 99, "the search does not terminate");
            found.nearest.into_iter().for_each(|neighbour| nearest.add(neighbour));
            after = found.stopped;
            if after.is_none() {
                break;
            }
        }
    }
    let neighbors = nearest.into_vec().into_iter();
    (
        neighbors.map(|one| (one.distance, row::decode_item(&one.item).expect("the item should decode"))).collect(),
        requests,
    )
}

fn distances_and_keys(found: &[(f64, Item)]) -> Vec<(f64, String)> {
    found.iter().map(|(distance, item)| (*distance, format!("{:?}", item["a"]))).collect()
}

#[test]
fn search_finds_the_same_nearest_items_for_any_byte_limit() {
    let cluster = cluster_with_vectors();
    let all = search(SearchRange::Span(KeySpan::ALL));
    let (whole, requests) = run_search(&cluster, NEAR_ALL, &all);
    assert_eq!(requests as u64, RECEIVERS);
    assert_eq!(whole.iter().map(|(distance, _)| *distance).collect::<Vec<_>>(), [0.0, 0.0, 1.0]);
    let (again, requests) = run_search(&cluster, NEAR_ALL, &Search { bytes_max: 1, ..all });
    assert_eq!(distances_and_keys(&again), distances_and_keys(&whole));
    assert!(requests as u64 > ITEMS, "each request should scan only one row");
}

#[test]
fn search_by_hash_key_returns_only_items_with_that_key() {
    let cluster = cluster_with_vectors();
    let of = |label: &str| search(SearchRange::Hash(KeyPart::String(label.to_owned())));
    let distances =
        |label| run_search(&cluster, NEAR, &of(label)).0.into_iter().map(|(distance, _)| distance).collect::<Vec<_>>();
    assert_eq!(distances("p"), [0.0, 1.0, 2.0]);
    assert_eq!(distances("q"), [8.0, 9.0, 10.0]);
    assert_eq!(distances("r"), Vec::<f64>::new());
}

#[test]
fn search_returns_projected_attributes_and_the_vector_only_on_request() {
    let cluster = cluster_with_vectors();
    let one = Search { nearest_max: 1, ..search(SearchRange::Hash(KeyPart::String("p".to_owned()))) };
    assert_eq!(run_search(&cluster, NEAR, &one).0, [(0.0, item("a=0 s=p i=0"))]);
    let of = |names: &[&str]| {
        let paths = names.iter().map(|name| Path::attribute((*name).to_owned())).collect();
        Search { projection: Some(Projection::of(paths)), ..one.clone() }
    };
    assert_eq!(run_search(&cluster, NEAR, &of(&["i", "v", "y"])).0, [(0.0, item("i=0 v=[0,0]"))]);
}

#[test]
fn vector_search_of_a_regular_index_and_scan_of_a_vector_index_are_refused() {
    let mut cluster = cluster_with_vectors();
    cluster.add_index(BY_N);
    let ask = |index: TableId, command: &Command| {
        let (_, leader) =
            cluster.receivers.values().find(|(owner, _)| *owner == index).expect("the index should have a partition");
        leader.read(command)
    };
    let all = search(SearchRange::Span(KeySpan::ALL));
    let refused = |outcome| matches!(outcome, Err(Refusal::Invalid(_)));
    assert!(refused(ask(BY_N, &Command::Search(Box::new(all.clone())))));
    assert!(refused(ask(NEAR, &Command::Search(Box::new(Search { vector: vec![1.0], ..all })))));
    assert!(refused(ask(NEAR, &Command::Page(testing::page(0, PageRange::Span(KeySpan::ALL.into()))))));
}

/// Returns the single partition of the vector index `NEAR_ALL`, populated with the items in `puts`.
fn vector_partition(distance: DistanceFunction, puts: impl IntoIterator<Item = Put>) -> Leader {
    let mut table = described(1, &[NEAR_ALL]);
    table.global_indexes[0].vector.as_mut().expect("the index should be a vector index").distance = distance;
    let (mut source, mut receiver) = (Leader::of(table.clone()), index_of(&table, NEAR_ALL));
    send_writes(&mut source, puts);
    deliver_all(&source, &mut receiver);
    receiver
}

#[test]
fn search_returns_the_requested_number_of_items_that_match_the_filter() {
    let cluster = cluster_with_vectors();
    let (names, values) = (BTreeMap::new(), [(":odd".to_owned(), item("i=1")["i"].clone())].into());
    let condition = SearchCondition::parse("i = :odd", &Placeholders::new(&names, &values)).unwrap();
    let odd = condition.resolve(&SearchSchema { hash: None, filters: vec![("i", KeyType::Number)] }).unwrap().filter;
    for (filter, all) in [(None, (0..12).chain([0]).collect::<Vec<u8>>()), (odd, (1..12).step_by(2).collect())] {
        let mut all: Vec<f64> = all.into_iter().map(f64::from).collect();
        all.sort_by(f64::total_cmp);
        for (nearest_max, bytes_max) in (1..15).flat_map(|most| [(most, 1), (most, u64::MAX)]) {
            let request =
                Search { nearest_max, bytes_max, filter: filter.clone(), ..search(SearchRange::Span(KeySpan::ALL)) };
            let distances: Vec<f64> =
                run_search(&cluster, NEAR_ALL, &request).0.iter().map(|(distance, _)| *distance).collect();
            assert_eq!(
                distances,
                all[..nearest_max.min(all.len())],
                "nearest_max {nearest_max}, bytes_max {bytes_max}"
            );
        }
    }
}

#[test]
fn vector_search_applies_its_limits_on_bytes_read_key_range_and_distance() {
    let mut index =
        vector_partition(DistanceFunction::DotProduct, (1..=4).map(|a| put(&format!("put a={a} v=[{a},7]"))));
    let row_keys = own_rows(&index.replica, IndexNumber::ITEMS);
    let row_bytes = rows(&mut index.replica)[&row_keys[0][..]].len() as u64;
    let token = |at: usize| stator_item::key::row_key_position(&row_keys[at]).unwrap().1.token().0;
    let all = Search { vector: vec![1.0, 0.0], nearest_max: 9, ..search(SearchRange::Span(KeySpan::ALL)) };
    let middle = Search { range: SearchRange::Span(range(token(1), token(2))), ..all.clone() };
    for (request, scanned, stopped) in [
        (all.clone(), 0..4, None),
        (Search { bytes_max: row_bytes, ..all.clone() }, 0..1, Some(0)),
        (Search { bytes_max: row_bytes + 1, after: Some(row_keys[0].clone()), ..all.clone() }, 1..3, Some(2)),
        (Search { after: Some(Bytes::new()), ..middle.clone() }, 1..3, None),
        (Search { after: Some(row_keys[3].clone()), ..middle }, 0..0, None),
    ] {
        let found = ask(&index, request);
        let mut found_keys: Vec<Bytes> = found.nearest.into_iter().map(|one| one.row_key).collect();
        found_keys.sort();
        assert_eq!(
            (found.vectors_bytes, found.stopped),
            (8 * scanned.len() as u64, stopped.map(|at: usize| row_keys[at].clone()))
        );
        assert_eq!(found_keys, row_keys[scanned]);
    }
    let near = ask(&index, Search { distance_max: Some(-3.0), ..all.clone() });
    assert_eq!((near.nearest.iter().map(|one| one.distance).collect(), near.vectors_bytes), (vec![-4.0, -3.0], 32));

    index.replica.state.progress.span = range(0, 0);
    for range in [SearchRange::Span(range(0, 9)), SearchRange::Hash(KeyPart::String("p".to_owned()))] {
        assert_eq!(refusal(&mut index, Search { range, ..all.clone() }), Some(Refusal::StaleEpoch { current: 1 }));
    }
    assert!(!Command::from(all.clone()).must_be_strong());
    assert_needs_table(all);
}

#[test]
fn search_reply_ends_with_the_item_that_exceeds_the_size_limit() {
    let puts = (0..44).map(|a| padded(&format!("put a={a} v=[{a},0]"), SEARCH_BYTES_MAX / 42));
    let index = vector_partition(DistanceFunction::Euclidean, puts);
    let all = Search { nearest_max: 99, ..search(SearchRange::Span(KeySpan::ALL)) };
    assert_eq!(ask(&index, all.clone()).nearest.last().map(|last| last.distance), Some(41.0));
    let projection = Some(Projection::of(vec![Path::attribute("a".to_owned())]));
    assert_eq!(
        ask(&index, Search { projection, ..all }).nearest.len(),
        44,
        "only projected attributes should count toward the reply size"
    );
}
