//! The command for a nearest-neighbour search in a vector index, and the merging of its results.

use crate::ask::impl_ask;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::KeySpan;
use stator_expression::{Projection, SearchFilter};
use stator_item::KeyPart;

/// Maximum total size in bytes of the items in a search response. Source: Amazon DynamoDB Developer Guide,
/// "Requirements and limitations" of vector indexes.
pub const SEARCH_BYTES_MAX: usize = 16 << 20;

/// A read that runs one page of a vector search in this partition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Search {
    /// The index entries to search.
    pub range: SearchRange,
    /// If set, the search resumes after this row key.
    pub after: Option<Bytes>,
    /// The query vector. It must have as many dimensions as the index.
    pub vector: Vec<f32>,
    /// Maximum number of neighbours to return (`TopK`).
    pub nearest_max: usize,
    /// If set, vectors farther away than this are skipped, because enough nearer ones were already found.
    pub distance_max: Option<f64>,
    /// A filter that returned entries must match.
    pub filter: Option<SearchFilter>,
    /// The attributes to return for each item. `None` returns all attributes in the index except the vector.
    pub projection: Option<Projection>,
    /// The limit on scanned bytes. An exact search stops after the row that reaches it, and an approximate one reads a
    /// few times as much.
    pub bytes_max: u64,
}

impl_ask!(Search, SearchResult(SearchResult));

/// The part of a vector index that a search scans.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a search has only one")]
pub enum SearchRange {
    /// The entries with this value of the index's hash key.
    Hash(KeyPart),
    /// The index entries in this span.
    Span(KeySpan),
}

/// The result of one page of a vector search.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct SearchResult {
    /// The neighbours found, nearest first.
    pub nearest: Vec<Neighbour>,
    /// The total size in bytes of the vectors whose exact distance was computed.
    pub vectors_bytes: u64,
    /// The row key after which the next page resumes, or `None` if this partition has nothing left to scan.
    pub stopped: Option<Bytes>,
}

/// An index entry found by a vector search, with its distance from the query vector.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Neighbour {
    /// The distance from the query vector. Smaller is nearer for every distance function, because dot products are
    /// negated.
    pub distance: f64,
    /// The entry's row key. It breaks ties in distance, so that the result does not depend on the order in which
    /// partitions are searched.
    pub row_key: Bytes,
    /// The entry's attributes, in the item encoding.
    pub item: Bytes,
}

/// Collects the nearest of the neighbours added to it, up to a maximum count.
#[derive(Clone, PartialEq, Debug)]
pub struct NearestNeighbours {
    count_max: usize,
    found: Vec<Neighbour>,
}

impl NearestNeighbours {
    /// Creates an empty collection that keeps at most `count_max` neighbours.
    pub fn new(count_max: usize) -> NearestNeighbours {
        NearestNeighbours { count_max, found: Vec::new() }
    }

    /// Returns the greatest distance at which a new neighbour could still be kept, or `None` if the collection is not
    /// full yet.
    pub fn distance_max(&self) -> Option<f64> {
        self.found.last().filter(|_| self.found.len() >= self.count_max).map(|last| last.distance)
    }

    /// Adds a neighbour, and drops the farthest one if the maximum count is exceeded. It replaces one with the same row
    /// key, because the pages of an approximate search overlap.
    pub fn add(&mut self, neighbour: Neighbour) {
        self.found.retain(|other| other.row_key != neighbour.row_key);
        let is_nearer = |other: &Neighbour| {
            other.distance.total_cmp(&neighbour.distance).then_with(|| other.row_key.cmp(&neighbour.row_key)).is_lt()
        };
        let index = self.found.partition_point(is_nearer);
        self.found.insert(index, neighbour);
        self.found.truncate(self.count_max);
    }

    /// Returns the neighbours, nearest first.
    pub fn into_vec(self) -> Vec<Neighbour> {
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn nearest_neighbours_are_kept_regardless_of_insertion_order(
            distances in prop::collection::vec(0..9_u8, 0..20),
            count_max in 1..9_usize,
        ) {
            let neighbour = |(number, distance): (usize, &u8)| Neighbour {
                distance: f64::from(*distance),
                row_key: vec![number as u8].into(),
                item: Bytes::new(),
            };
            let mut all: Vec<Neighbour> = distances.iter().enumerate().map(neighbour).collect();
            let (mut one, mut other) = (NearestNeighbours::new(count_max), NearestNeighbours::new(count_max));
            all.iter().for_each(|neighbour| one.add(neighbour.clone()));
            all.iter().rev().chain(&all).for_each(|neighbour| other.add(neighbour.clone()));
            all.sort_by(|one, other| one.distance.total_cmp(&other.distance));
            all.truncate(count_max);
            prop_assert_eq!(one.distance_max(), all.get(count_max - 1).map(|last| last.distance));
            prop_assert_eq!(one.into_vec(), all.clone());
            prop_assert_eq!(other.into_vec(), all);
        }
    }
}
