//! Searches of a vector index that its table's partitions fed.

use super::*;
use crate::{
    items::{PageRange, Put},
    testing,
    vectors::{Nearest, SEARCH_BYTES_MAX, Search, SearchRange, SearchResult},
};
use stator_expression::{Path, Placeholders, Projection, SearchCondition, SearchSchema};

const ITEMS: u64 = 12;

/// A table with both vector indexes, which have everything.
fn searched() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.switch(NEAR);
    cluster.switch(NEAR_ALL);
    for number in 0..ITEMS {
        let (label, parity) = (if number < 8 { "p" } else { "q" }, number % 2);
        cluster.write(&format!("put a={number} s={label} i={parity} y=words v=[{number},0]"));
    }
    cluster.write("put a=50 s=p");
    cluster.write("put a=51 v=[0,0]");
    cluster.settle();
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

/// What the partitions of an index find, each asked in stretches of so many bytes, and how many stretches there were.
fn found(cluster: &Cluster, index: TableId, search: &Search) -> (Vec<(f64, Item)>, usize) {
    let (mut nearest, mut stretches) = (Nearest::new(search.nearest_max), 0);
    for (_, leader) in cluster.receivers.values().filter(|(owner, _)| *owner == index) {
        let mut after = None;
        loop {
            let next = Search { after, distance_max: nearest.distance_max(), ..search.clone() };
            let found: SearchResult = match leader.read(&Command::Search(Box::new(next))) {
                Ok(Reply::SearchResult(found)) => found,
                // The hash value lies in the other one.
                Err(Refusal::StaleEpoch { .. }) => break,
                other => panic!("{other:?}"),
            };
            stretches += 1;
            assert!(stretches < 99, "the search does not come to an end");
            found.nearest.into_iter().for_each(|neighbour| nearest.add(neighbour));
            after = found.stopped;
            if after.is_none() {
                break;
            }
        }
    }
    let shown = nearest.into_vec().into_iter();
    (shown.map(|one| (one.distance, row::decode_item(&one.item).expect("an item"))).collect(), stretches)
}

fn places(found: &[(f64, Item)]) -> Vec<(f64, String)> {
    found.iter().map(|(distance, item)| (*distance, format!("{:?}", item["a"]))).collect()
}

#[test]
fn the_nearest_are_found_whatever_the_stretches() {
    let cluster = searched();
    let all = search(SearchRange::Tokens(TokenRange::ALL));
    let (whole, stretches) = found(&cluster, NEAR_ALL, &all);
    assert_eq!(stretches as u64, RECEIVERS);
    assert_eq!(whole.iter().map(|(distance, _)| *distance).collect::<Vec<_>>(), [0.0, 0.0, 1.0]);
    let (again, stretches) = found(&cluster, NEAR_ALL, &Search { bytes_max: 1, ..all });
    assert_eq!(places(&again), places(&whole));
    assert!(stretches as u64 > ITEMS, "a row at a time");
}

#[test]
fn only_what_lies_under_the_hash_value_is_searched() {
    let cluster = searched();
    let of = |label: &str| search(SearchRange::Hash(KeyPart::String(label.to_owned())));
    let distances =
        |label| found(&cluster, NEAR, &of(label)).0.into_iter().map(|(distance, _)| distance).collect::<Vec<_>>();
    assert_eq!(distances("p"), [0.0, 1.0, 2.0]);
    assert_eq!(distances("q"), [8.0, 9.0, 10.0]);
    assert_eq!(distances("r"), Vec::<f64>::new());
}

#[test]
fn items_come_as_the_index_has_them_and_the_vector_only_if_it_is_named() {
    let cluster = searched();
    let one = Search { nearest_max: 1, ..search(SearchRange::Hash(KeyPart::String("p".to_owned()))) };
    assert_eq!(found(&cluster, NEAR, &one).0, [(0.0, item("a=0 s=p i=0"))]);
    let of = |names: &[&str]| {
        let paths = names.iter().map(|name| Path::attribute((*name).to_owned())).collect();
        Search { projection: Some(Projection::of(paths)), ..one.clone() }
    };
    assert_eq!(found(&cluster, NEAR, &of(&["i", "v", "y"])).0, [(0.0, item("i=0 v=[0,0]"))]);
}

#[test]
fn only_an_index_of_vectors_is_searched_and_no_such_index_is_paged() {
    let mut cluster = searched();
    cluster.switch(BY_N);
    let ask = |index: TableId, command: &Command| {
        let (_, leader) = cluster.receivers.values().find(|(owner, _)| *owner == index).expect("it has partitions");
        leader.read(command)
    };
    let all = search(SearchRange::Tokens(TokenRange::ALL));
    let refused = |outcome| matches!(outcome, Err(Refusal::Invalid(_)));
    assert!(refused(ask(BY_N, &Command::Search(Box::new(all.clone())))));
    assert!(refused(ask(NEAR, &Command::Search(Box::new(Search { vector: vec![1.0], ..all })))));
    assert!(refused(ask(NEAR, &Command::Page(testing::page(0, PageRange::Tokens(TokenRange::ALL))))));
}

/// The only partition of `NEAR_ALL`, with the entries of these items.
fn searched_alone(distance: DistanceFunction, puts: impl IntoIterator<Item = Put>) -> Leader {
    let mut table = described(1, &[NEAR_ALL]);
    table.global_indexes[0].vector.as_mut().expect("it is of vectors").distance = distance;
    let (mut source, mut receiver) = (Leader::of(table.clone()), index_of(&table, NEAR_ALL));
    tell_all(&mut source, puts);
    bring(&source, &mut receiver);
    receiver
}

#[test]
fn as_many_are_found_as_are_asked_for_of_those_that_pass_the_filter() {
    let cluster = searched();
    let (names, values) = (BTreeMap::new(), [(":odd".to_owned(), item("i=1")["i"].clone())].into());
    let condition = SearchCondition::parse("i = :odd", &Placeholders::new(&names, &values)).unwrap();
    let odd = condition.resolve(&SearchSchema { hash: None, filters: vec![("i", KeyType::Number)] }).unwrap().filter;
    for (filter, all) in [(None, (0..12).chain([0]).collect::<Vec<u8>>()), (odd, (1..12).step_by(2).collect())] {
        let mut all: Vec<f64> = all.into_iter().map(f64::from).collect();
        all.sort_by(f64::total_cmp);
        for (nearest_max, bytes_max) in (1..15).flat_map(|most| [(most, 1), (most, u64::MAX)]) {
            let asked = Search {
                nearest_max,
                bytes_max,
                filter: filter.clone(),
                ..search(SearchRange::Tokens(TokenRange::ALL))
            };
            let distances: Vec<f64> =
                found(&cluster, NEAR_ALL, &asked).0.iter().map(|(distance, _)| *distance).collect();
            assert_eq!(distances, all[..nearest_max.min(all.len())], "{nearest_max} in stretches of {bytes_max}");
        }
    }
}

#[test]
fn a_stretch_ends_at_its_bytes_its_tokens_and_its_distance() {
    let mut index = searched_alone(DistanceFunction::DotProduct, (1..=4).map(|a| put(&format!("put a={a} v=[{a},7]"))));
    let row_keys = own_rows(&index.replica, IndexNumber::ITEMS);
    let row_bytes = rows(&mut index.replica)[&row_keys[0][..]].len() as u64;
    let token = |at: usize| stator_item::key::row_key_token(&row_keys[at]).unwrap().1.0;
    let all = Search { vector: vec![1.0, 0.0], nearest_max: 9, ..search(SearchRange::Tokens(TokenRange::ALL)) };
    let middle = Search { range: SearchRange::Tokens(range(token(1), token(2))), ..all.clone() };
    for (asked, looked_at, stopped) in [
        (all.clone(), 0..4, None),
        (Search { bytes_max: row_bytes, ..all.clone() }, 0..1, Some(0)),
        (Search { bytes_max: row_bytes + 1, after: Some(row_keys[0].clone()), ..all.clone() }, 1..3, Some(2)),
        (Search { after: Some(Bytes::new()), ..middle.clone() }, 1..3, None),
        (Search { after: Some(row_keys[3].clone()), ..middle }, 0..0, None),
    ] {
        let found = ask(&index, asked);
        let mut found_keys: Vec<Bytes> = found.nearest.into_iter().map(|one| one.row_key).collect();
        found_keys.sort();
        assert_eq!(
            (found.vectors_bytes, found.stopped),
            (8 * looked_at.len() as u64, stopped.map(|at: usize| row_keys[at].clone()))
        );
        assert_eq!(found_keys, row_keys[looked_at]);
    }
    let near = ask(&index, Search { distance_max: Some(-3.0), ..all.clone() });
    assert_eq!((near.nearest.iter().map(|one| one.distance).collect(), near.vectors_bytes), (vec![-4.0, -3.0], 32));

    index.replica.state.progress.tokens = range(0, 0);
    for range in [SearchRange::Tokens(range(1, 9)), SearchRange::Hash(KeyPart::String("p".to_owned()))] {
        assert_eq!(refusal(&mut index, Search { range, ..all.clone() }), Some(Refusal::StaleEpoch { current: 1 }));
    }
    assert!(!Command::from(all.clone()).must_be_strong());
    assert_needs_table(all);
}

#[test]
fn a_reply_ends_with_the_item_that_makes_it_too_large() {
    let puts = (0..44).map(|a| padded(&format!("put a={a} v=[{a},0]"), SEARCH_BYTES_MAX / 42));
    let index = searched_alone(DistanceFunction::Euclidean, puts);
    let all = Search { nearest_max: 99, ..search(SearchRange::Tokens(TokenRange::ALL)) };
    assert_eq!(ask(&index, all.clone()).nearest.last().map(|last| last.distance), Some(41.0));
    let projection = Some(Projection::of(vec![Path::attribute("a".to_owned())]));
    assert_eq!(ask(&index, Search { projection, ..all }).nearest.len(), 44, "only what is answered counts");
}
