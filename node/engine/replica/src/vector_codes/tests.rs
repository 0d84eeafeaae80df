//! Tests of approximate search on a running replica, against a search of all vectors.

use super::*;
use crate::{Settings, testing::*};
use stator_catalog::{DistanceFunction, KeySpan};
use stator_changelog::SequenceNumber;
use stator_commands::{
    Ask,
    global_indexes::Delivery,
    vectors::{NearestNeighbours, Search, SearchRange},
};
use stator_expression::{Placeholders, SearchCondition, SearchSchema};
use stator_item::{Item, KeyPart, KeyType, RowHeader, Value, row};
use stator_rows::{global_index::IndexRow, vector::DistanceCalculator};
use std::{collections::BTreeMap, ops::Range};

const FUNCTIONS: [DistanceFunction; 3] =
    [DistanceFunction::Euclidean, DistanceFunction::DotProduct, DistanceFunction::Cosine];
const DIMENSIONS: usize = 96;
const COUNT: usize = 3_000;
const NEAREST: usize = 10;
const QUERIES: usize = 8;

/// Returns a vector near a space of 12 dimensions, as embeddings are.
fn vector(seed: usize, offset: f32) -> Vec<f32> {
    let uniform = |seed: usize, at: usize| {
        let mixed = ((seed * 1_000 + at) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 40) as f32 / (1 << 23) as f32 - 1.0
    };
    (0..DIMENSIONS).map(|at| offset + uniform(seed, at % 12) + 0.1 * uniform(seed, 100 + at)).collect()
}

fn bytes(vector: &[f32]) -> Vec<u8> {
    vector.iter().flat_map(|value| value.to_le_bytes()).collect()
}

fn key_part(number: usize) -> KeyPart {
    KeyPart::String(number.to_string())
}

/// The only partition of a vector index. The filter attribute `f` of item `n` is `label(n)`.
struct Index {
    host: Host,
    /// If the index has a hash key: the value that is searched. Item `n` has the value `n / COUNT`.
    hash: Option<usize>,
    function: DistanceFunction,
    label: fn(usize) -> String,
    vectors: BTreeMap<usize, Vec<f32>>,
    delivered: SequenceNumber,
}

impl Index {
    async fn new(function: DistanceFunction, replicas: Settings) -> Index {
        Index::with_hash(function, replicas, None).await
    }

    async fn with_hash(function: DistanceFunction, replicas: Settings, hash: Option<usize>) -> Index {
        let mut table = indexed(1);
        let (attribute, filters) = ("v".to_owned(), vec![attribute("f")]);
        table.global_indexes[0].hash.retain(|_| hash.is_some());
        table.global_indexes[0].vector =
            Some(VectorSchema { attribute, dimensions: DIMENSIONS, distance: function, filters });
        let setup = Setup { table, partition: partition_of(INDEXES[0], 8, KeySpan::ALL), ..Setup::with(replicas) };
        let (host, label) = (setup.single_voter().await, |number: usize| (number % 100).to_string());
        Index { host, hash, function, label, vectors: BTreeMap::new(), delivered: SequenceNumber(0) }
    }

    async fn built(function: DistanceFunction, vector: impl Fn(usize) -> Vec<f32>) -> Index {
        let mut index = Index::new(function, Settings::default()).await;
        index.write(0..COUNT, |number| Some(vector(number))).await;
        index.becomes(SearchMode::Approximate).await;
        index
    }

    /// Puts the vectors, or deletes those that are `None`.
    async fn write(&mut self, numbers: Range<usize>, vector: impl Fn(usize) -> Option<Vec<f32>>) {
        for first in numbers.clone().step_by(1_000) {
            self.deliver(first..numbers.end.min(first + 1_000), &vector).await;
        }
    }

    async fn deliver(&mut self, numbers: Range<usize>, vector: impl Fn(usize) -> Option<Vec<f32>>) {
        let (after, up_to, mut changes) = (self.delivered, self.delivered.next(), Vec::new());
        for number in numbers {
            let (hash, id) = (key_part(self.hash.map_or(number, |_| number / COUNT)), key_part(number));
            let key = key::compound_row_key(INDEXES[0], &[hash], self.hash.map(|_| &id).as_slice()).into();
            self.vectors.remove(&number);
            let value = vector(number).map(|vector| {
                let attributes =
                    [("f", Value::String((self.label)(number))), ("v", Value::Binary(bytes(&vector).into()))];
                self.vectors.insert(number, vector);
                row::encode_row(
                    &RowHeader::default(),
                    &Item::from(attributes.map(|(name, value)| (name.into(), value))),
                )
            });
            changes.push(IndexRow { sequence: up_to, key, value: value.map(Into::into) });
        }
        let (index, source, start_sequence) = (INDEXES[0], KeySpan::ALL, SequenceNumber(0));
        self.host
            .send(Delivery { index, source, start_sequence, after, up_to, changes, page: Vec::new() })
            .await
            .unwrap();
        self.delivered = up_to;
    }

    async fn becomes(&self, mode: SearchMode) {
        timed(async {
            while self.host.replica.search_mode() != Some(mode) {
                sleep(MS).await;
            }
        })
        .await;
    }

    /// Runs all pages of a search, for the items with `label` or for all. Returns the share of the true
    /// nearest neighbours that it found, and the number of vectors that it read.
    async fn search(&self, vector: Vec<f32>, label: Option<&str>) -> (f64, usize) {
        let filter = label.and_then(|label| {
            let (names, values) = (BTreeMap::new(), [(":f".to_owned(), Value::String(label.to_owned()))].into());
            let condition = SearchCondition::parse("f = :f", &Placeholders::new(&names, &values)).unwrap();
            condition.resolve(&SearchSchema { hash: None, filters: vec![("f", KeyType::String)] }).unwrap().filter
        });
        let calculator = DistanceCalculator::new(self.function, &vector);
        let passing = self.vectors.iter().filter(|(number, _)| label.is_none_or(|it| it == (self.label)(**number)));
        let passing = passing.filter(|(number, _)| self.hash.is_none_or(|hash| hash == **number / COUNT));
        let mut exact: Vec<f64> = passing.map(|(_, other)| calculator.distance(&bytes(other))).collect();
        exact.sort_by(f64::total_cmp);
        let range = self.hash.map_or(SearchRange::Span(KeySpan::ALL), |hash| SearchRange::Hash(key_part(hash)));
        let (after, distance_max, projection, bytes_max) = (None, None, None, 1 << 16);
        let mut page =
            Search { range, after, vector, nearest_max: NEAREST, distance_max, filter, projection, bytes_max };
        let (mut nearest, mut read_bytes) = (NearestNeighbours::new(NEAREST), 0);
        loop {
            let result = Search::parse_outcome(self.host.send(page.clone()).await).unwrap();
            read_bytes += result.vectors_bytes as usize;
            result.nearest.into_iter().for_each(|neighbour| nearest.add(neighbour));
            (page.after, page.distance_max) = (result.stopped, nearest.distance_max());
            if page.after.is_none() {
                break;
            }
        }
        let found: Vec<f64> = nearest.into_vec().iter().map(|neighbour| neighbour.distance).collect();
        assert!(found.len() == NEAREST && found.iter().all(|it| exact.contains(it)), "a score is not exact: {found:?}");
        let hits = found.iter().filter(|distance| **distance <= exact[NEAREST - 1]).count();
        (hits as f64 / NEAREST as f64, read_bytes / (4 * DIMENSIONS))
    }

    /// Asserts a recall of 0.95, and returns the average share of the vectors that a search reads.
    async fn check_recall(&self, offset: f32, label: Option<&str>) -> f64 {
        let (mut recall, mut read) = (0.0, 0);
        for seed in 0..QUERIES {
            let (found, count) = self.search(vector(50_000 + seed, offset), label).await;
            (recall, read) = (recall + found / QUERIES as f64, read + count);
        }
        assert!(recall >= 0.95, "{:?}: recall {recall}", self.function);
        read as f64 / (QUERIES * self.vectors.len()) as f64
    }
}

#[tokio::test(start_paused = true)]
async fn search_finds_the_nearest_from_few_rows_with_zero_vectors_an_offset_and_a_selective_filter() {
    for (function, offset) in FUNCTIONS.into_iter().flat_map(|function| [(function, 0.0), (function, 20.0)]) {
        let data = |number| if number % 10 == 3 { vec![0.0; DIMENSIONS] } else { vector(number, offset) };
        let index = Index::built(function, data).await;
        for (label, share_max) in [(None, 0.1), (Some("7"), 0.01)] {
            let share = index.check_recall(offset, label).await;
            assert!(share < share_max, "{function:?} at {offset} with {label:?} read {share}");
        }
        assert_eq!(index.search(vec![0.0; DIMENSIONS], None).await.0, 1.0);
    }
}

#[tokio::test(start_paused = true)]
async fn search_finds_the_nearest_if_half_of_the_vectors_are_copies_of_one() {
    for function in FUNCTIONS {
        let index = Index::built(function, |number| vector(number * (number % 2), 0.0)).await;
        index.check_recall(0.0, None).await;
        assert_eq!(index.search(vector(0, 0.0), None).await.0, 1.0);
    }
}

#[tokio::test(start_paused = true)]
async fn search_finds_the_nearest_in_a_plane_although_their_codes_are_nearly_equal() {
    let in_plane = |number| [&vector(number, 0.0)[..2], &[0.0; DIMENSIONS - 2]].concat();
    let index = Index::built(DistanceFunction::Cosine, in_plane).await;
    for number in 0..40 {
        assert_eq!(index.search(in_plane(number), None).await.0, 1.0, "{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn search_reads_few_rows_of_each_hash_value_although_each_has_its_own_offset() {
    let mut index = Index::with_hash(DistanceFunction::Euclidean, Settings::default(), Some(0)).await;
    let offset = |hash: usize| 20.0 * hash as f32;
    index.write(0..2 * COUNT, |number| Some(vector(number, offset(number / COUNT)))).await;
    sleep(5 * SECOND).await;
    for hash in 0..2 {
        index.hash = Some(hash);
        assert!(index.check_recall(offset(hash), None).await < 0.05, "{hash}");
    }
}

#[tokio::test(start_paused = true)]
async fn filter_applies_in_memory_after_thousands_of_its_values_have_come_and_gone() {
    let mut index = Index::new(DistanceFunction::Euclidean, Settings::default()).await;
    for label in [|number| format!("a{number}"), |number| format!("b{number}"), index.label] {
        index.label = label;
        index.write(0..COUNT, |number| Some(vector(number, 0.0))).await;
        index.becomes(SearchMode::Approximate).await;
    }
    assert!(index.check_recall(0.0, Some("7")).await < 0.01);
}

#[tokio::test(start_paused = true)]
async fn codes_that_did_not_fit_are_built_again_after_their_filter_attributes_have_shrunk() {
    let settings = Settings { vector_codes_bytes_max: 16 * SHARE_BYTES, ..Settings::default() };
    let mut index = Index::new(DistanceFunction::Euclidean, settings).await;
    for (label, mode) in [
        ((|number| format!("{number:0200}")) as fn(usize) -> String, SearchMode::NoMemory),
        (index.label, SearchMode::Approximate),
    ] {
        index.label = label;
        index.write(0..COUNT, |number| Some(vector(number, 0.0))).await;
        sleep(if mode == SearchMode::NoMemory { 30 * SECOND } else { 620 * SECOND }).await;
        assert_eq!(index.host.replica.search_mode(), Some(mode));
    }
}

#[tokio::test(start_paused = true)]
async fn filter_applies_before_the_cut_if_its_attributes_are_too_large_to_keep() {
    let mut index = Index::new(DistanceFunction::Cosine, Settings::default()).await;
    index.label = |number| format!("{:0300}", number % 100);
    index.write(0..COUNT, |number| Some(vector(number, 0.0))).await;
    index.becomes(SearchMode::Approximate).await;
    index.check_recall(0.0, Some(&(index.label)(7))).await;
}

#[tokio::test(start_paused = true)]
async fn recall_holds_after_every_vector_has_moved_and_the_codes_then_get_a_new_center() {
    for function in FUNCTIONS {
        let mut index = Index::built(function, |number| vector(number, -5.0)).await;
        // The centers are checked during the pause, while half of the vectors are still old.
        for half in [0..COUNT / 2 + 20, COUNT / 2 + 20..COUNT] {
            sleep(5 * SECOND).await;
            index.write(half, |number| Some(vector(COUNT + number, 30.0))).await;
        }
        assert_eq!(index.search(vector(1, 30.0), None).await.0, 1.0);
        sleep(5 * SECOND).await;
        assert!(index.check_recall(30.0, None).await < 0.1, "{function:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn writes_during_and_after_a_build_are_found_and_deleted_items_are_not() {
    let mut index = Index::new(DistanceFunction::Euclidean, Settings::default()).await;
    index.write(0..2 * COUNT, |number| Some(vector(number, 0.0))).await;
    let shared = index.host.replica.shared.clone();
    let codes = shared.vector_codes();
    let (mut round, mut was_building) = (0, false);
    while round < 3 || !codes.is_complete() {
        // The searches below look for the vectors that these writes replace, delete and add.
        if codes.held.read().is_some() {
            was_building |= !codes.is_complete();
            index.write(3 * round..3 * round + 3, |number| (number % 3 > 0).then(|| vector(9_000 + number, 0.0))).await;
            round += 1;
        }
        sleep(MS).await;
    }
    assert!(was_building);
    for seed in (0..9).chain(9_000..9_009) {
        assert!(index.search(vector(seed, 0.0), None).await.0 >= 0.9);
    }
    let count = codes.held.read().as_ref().map(|held| held.codes.count());
    assert!(count >= Some(index.vectors.len()));
}

#[tokio::test(start_paused = true)]
async fn search_is_exact_while_the_index_is_small_or_its_codes_do_not_fit_and_frees_their_memory() {
    let settings = Settings { vector_codes_bytes_max: 8 * SHARE_BYTES, ..Settings::default() };
    let mut index = Index::new(DistanceFunction::Cosine, settings).await;
    let metrics = index.host.node.deps.metrics.clone();
    for (count, mode) in [
        (500, SearchMode::Small),
        (2_000, SearchMode::Approximate),
        (6_000, SearchMode::NoMemory),
        (1_200, SearchMode::Approximate),
    ] {
        let before = index.vectors.len();
        index.write(before.min(count)..before.max(count), |number| (number < count).then(|| vector(number, 0.0))).await;
        sleep(15 * SECOND).await;
        let (is_exact, bytes) = (mode != SearchMode::Approximate, metrics.vector_codes_bytes.get());
        assert_eq!((index.host.replica.search_mode(), bytes == 0), (Some(mode), is_exact), "{count}");
        assert_eq!(index.search(vector(1, 0.0), None).await.1 == count, is_exact, "{count}");
    }
    index.host.replica.close().await;
    assert_eq!(metrics.vector_codes_bytes.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn codes_are_built_again_after_the_replica_is_reopened() {
    let mut index = Index::built(DistanceFunction::Cosine, |number| vector(number, 0.0)).await;
    index.host.replica.close().await;
    index.host = Host::open(index.host.node.clone(), index.host.replica.description()).await;
    index.host.wait_for_lease().await;
    index.becomes(SearchMode::Approximate).await;
    assert!(index.check_recall(0.0, None).await < 0.1);
}
