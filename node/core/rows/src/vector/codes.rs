//! The [codes](super::quantizer) of one replica's vectors, in memory and in the order of their row keys.
//!
//! They only choose the rows that a search reads. So a code without a row is harmless, and no score comes from a code.

use super::{
    labels::Labels,
    of_row,
    quantizer::{Factors, Quantizer, Query},
};
use crate::access::ReadError;
use bytes::Bytes;
use stator_catalog::VectorSchema;
use stator_item::{
    Bounds, Item,
    key::{self, TOKEN_PREFIX_BYTES},
    row,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, Range},
    sync::Arc,
};

/// A range with fewer vectors is searched exactly, which takes about a millisecond.
pub const APPROXIMATE_VECTORS_MIN: usize = 1_000;
/// One scan ends with the block in which its codes reach this size, because writes wait for it.
const SCAN_BYTES_MAX: usize = 8 << 20;
const BLOCK_VECTORS_MAX: usize = 256;
/// The approximate memory for a block, without its contents.
const OVERHEAD_BYTES: usize = 200;
/// A search gets wide bounds if most of this many best candidates have a code that is similar to another of them.
const COMPARED_CANDIDATES: usize = 16;
/// Similar codes differ in fewer bits than this in each word. Their errors have a correlation of about 0.5 or more.
const SIMILAR_BITS_PER_WORD: usize = 8;

/// The quantizers of one replica's codes.
#[derive(Clone)]
pub struct Quantizers {
    /// For all vectors that `by_token` does not cover.
    pub common: Arc<Quantizer>,
    /// For values of the index's hash key that need their own center, by the row key prefix of their token.
    pub by_token: BTreeMap<Vec<u8>, Arc<Quantizer>>,
}

impl Quantizers {
    /// Returns the quantizer for a row key, or for a prefix of one.
    pub fn of(&self, row_key: &[u8]) -> &Arc<Quantizer> {
        row_key.get(..TOKEN_PREFIX_BYTES).and_then(|prefix| self.by_token.get(prefix)).unwrap_or(&self.common)
    }
}

impl From<Quantizer> for Quantizers {
    fn from(common: Quantizer) -> Quantizers {
        Quantizers { common: Arc::new(common), by_token: BTreeMap::new() }
    }
}

/// The codes of the vectors in one partition of a vector index.
pub struct VectorCodes {
    schema: VectorSchema,
    quantizers: Quantizers,
    /// Each block under a lower bound of its row keys. The first one has the empty key.
    blocks: BTreeMap<Vec<u8>, Block>,
    labels: Labels,
    count: usize,
    bytes: usize,
}

/// Consecutive vectors, as one array for each field so that a scan reads memory in order.
#[derive(Default)]
struct Block {
    signs: Vec<u64>,
    factors: Vec<Factors>,
    /// `None` if the filter attributes are not kept.
    labels: Vec<Option<u16>>,
    keys: Vec<u8>,
    key_ends: Vec<u32>,
}

/// Returns whether a filter passes an encoded item that has only the filter attributes.
type Filter<'a> = &'a dyn Fn(&[u8]) -> bool;
/// A vector's row key, signs, factors and label.
type Code<'a> = (&'a [u8], &'a [u64], Factors, Option<u16>);

/// A request for the vectors that may be near a query.
pub struct CodeScan<'a> {
    /// The query, with as many dimensions as the index.
    pub vector: &'a [f32],
    /// The range of row keys.
    pub bounds: &'a Bounds,
    /// Vectors whose filter attributes are known to fail this are left out.
    pub filter: Option<Filter<'a>>,
    /// Which candidates are returned if there are more than `count_max`.
    pub order: ScanOrder,
    /// At least 1.
    pub count_max: usize,
}

/// The order of [`Candidates`].
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum ScanOrder {
    /// By the lower bound of the distance.
    Distance,
    /// By row key.
    Key {
        /// Vectors that are probably farther away than this are left out.
        distance_max: Option<f64>,
        /// Whether to use wide bounds. Pass `Candidates::is_wide` of the preceding scan by distance.
        is_wide: bool,
    },
}

/// The result of a [`CodeScan`].
pub struct Candidates {
    /// At most `count_max` vectors. They may still fail the filter.
    pub found: Vec<Candidate>,
    /// The last row key that was scanned, unless the scan reached the end of its range.
    pub stopped: Option<Bytes>,
    /// Whether the bounds were widened, because the nearest vectors have similar codes.
    pub is_wide: bool,
}

/// A vector that may be near the query.
pub struct Candidate {
    /// The vector is at least this far away, with a probability of at least about 95 %.
    pub distance_min: f64,
    /// The key of the index row, which may have been deleted.
    pub row_key: Vec<u8>,
}

impl VectorCodes {
    /// Returns an empty set. `quantizers` must have the schema's distance function and dimensions.
    pub fn new(schema: VectorSchema, quantizers: Quantizers) -> VectorCodes {
        let (blocks, bytes) =
            (BTreeMap::from([Default::default()]), quantizers.by_token.len() * quantizers.common.bytes());
        VectorCodes { schema, quantizers, blocks, labels: Labels::default(), count: 0, bytes }
    }

    /// Returns the memory in bytes for one vector whose row key has `key_bytes`.
    pub fn vector_bytes(dimensions: usize, key_bytes: usize) -> usize {
        dimensions.div_ceil(64) * size_of::<u64>() + size_of::<(Factors, Option<u16>, u32)>() + key_bytes
    }

    /// Returns the quantizers that encode the vectors.
    pub fn quantizers(&self) -> &Quantizers {
        &self.quantizers
    }

    /// Returns the number of vectors.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the approximate memory in use, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes + self.labels.bytes() + self.blocks.len() * OVERHEAD_BYTES
    }

    /// Returns whether the row has a code.
    pub fn contains(&self, row_key: &[u8]) -> bool {
        self.blocks[self.block_start(row_key)].find(row_key).is_ok()
    }

    /// Adds or replaces the code of a stored index row. Fails if the row is damaged.
    pub fn put(&mut self, row_key: &[u8], stored: &[u8]) -> Result<(), ReadError> {
        let (signs, factors) = self.quantizers.of(row_key).encode(&of_row(&self.schema, stored)?);
        let (label, start) = (self.label(stored)?, self.block_start(row_key).to_vec());
        let block = self.blocks.entry(start).or_default();
        let found = block.find(row_key);
        self.labels.release(found.ok().and_then(|at| block.labels[at]));
        let label = self.labels.acquire(label);
        let replaced = found.map_or_else(|at| at..at, |at| at..at + 1);
        block.replace(replaced, Some((row_key, &signs, factors, label)), signs.len());
        if block.factors.len() > BLOCK_VECTORS_MAX {
            let second = block.split(signs.len());
            self.blocks.insert(second.key(0).to_vec(), second);
        }
        if found.is_err() {
            self.count += 1;
            self.bytes += VectorCodes::vector_bytes(self.schema.dimensions, row_key.len());
        }
        Ok(())
    }

    /// Removes the code of a row, if there is one.
    pub fn delete(&mut self, row_key: &[u8]) {
        let start = self.block_start(row_key).to_vec();
        let block = self.blocks.entry(start.clone()).or_default();
        let Ok(at) = block.find(row_key) else { return };
        self.labels.release(block.labels[at]);
        block.replace(at..at + 1, None, self.quantizers.common.words());
        if block.factors.is_empty() && !start.is_empty() {
            self.blocks.remove(&start);
        }
        self.count -= 1;
        self.bytes -= VectorCodes::vector_bytes(self.schema.dimensions, row_key.len());
    }

    fn block_start(&self, row_key: &[u8]) -> &[u8] {
        let mut before = self.blocks.range::<[u8], _>((Bound::Unbounded, Bound::Included(row_key)));
        before.next_back().map_or(&[], |(start, _)| start)
    }

    fn label(&self, stored: &[u8]) -> Result<Bytes, ReadError> {
        let mut attributes = Item::new();
        for filter in &self.schema.filters {
            attributes.extend(row::get_attribute(stored, &filter.name)?.map(|value| (filter.name.clone(), value)));
        }
        Ok(Bytes::from(row::item_encoding(&attributes).into_boxed_slice()))
    }

    /// Returns the row key prefix of each token that has enough vectors for an approximate search.
    pub fn large_tokens(&self) -> BTreeSet<Vec<u8>> {
        // Such a token has several blocks.
        let prefixes = self.blocks.keys().filter_map(|start| start.get(..TOKEN_PREFIX_BYTES)).map(<[u8]>::to_vec);
        let mut prefixes: BTreeSet<Vec<u8>> = prefixes.collect();
        prefixes.retain(|prefix| self.is_large(&key::prefix_bounds(prefix.clone())));
        prefixes
    }

    fn is_large(&self, bounds: &Bounds) -> bool {
        self.ranges(bounds).flat_map(|(_, range)| range).nth(APPROXIMATE_VECTORS_MIN - 1).is_some()
    }

    /// Returns at most `count_max` evenly spaced row keys that start with `prefix`.
    pub fn sample(&self, prefix: &[u8], count_max: usize) -> Vec<Vec<u8>> {
        let bounds = key::prefix_bounds(prefix.to_vec());
        let count: usize = self.ranges(&bounds).map(|(_, range)| range.len()).sum();
        let vectors = self.ranges(&bounds).flat_map(|(block, range)| range.map(move |at| (block, at)));
        vectors.step_by(count.div_ceil(count_max).max(1)).map(|(block, at)| block.key(at).to_vec()).collect()
    }

    /// Returns each block that overlaps `bounds`, with the positions of its vectors within them.
    fn ranges<'a>(&'a self, (start, end): &'a Bounds) -> impl Iterator<Item = (&'a Block, Range<usize>)> {
        let first = self.block_start(start);
        let last = end.as_deref().map_or(Bound::Unbounded, |end| Bound::Included(end.max(first)));
        let mut blocks = self.blocks.range::<[u8], _>((Bound::Included(first), last)).enumerate().peekable();
        // Only the first and the last block need their keys, which are rarely in the processor's cache.
        std::iter::from_fn(move || {
            let (number, (_, block)) = blocks.next()?;
            let position = |key: &[u8]| block.find(key).unwrap_or_else(|at| at);
            let from = if number == 0 { position(start) } else { 0 };
            let cut = end.as_deref().filter(|_| blocks.peek().is_none());
            Some((block, from..cut.map_or(block.factors.len(), position).max(from)))
        })
    }

    /// Returns the vectors that may be near a query, or `None` if the range is small enough for an exact search.
    pub fn candidates(&self, scan: &CodeScan<'_>) -> Option<Candidates> {
        let (start, end) = scan.bounds;
        let is_one_token =
            end.as_ref().is_some_and(|end| end.get(..TOKEN_PREFIX_BYTES) == start.get(..TOKEN_PREFIX_BYTES));
        if !self.is_large(scan.bounds) || !(is_one_token || self.quantizers.by_token.is_empty()) {
            return None;
        }
        let run = |is_wide| {
            let query = self.quantizers.of(start).prepare(scan.vector, is_wide);
            let (mut found, stopped) = self.scan(scan, &query);
            if scan.order == ScanOrder::Distance {
                found.sort_unstable_by(by_score);
                found.truncate(scan.count_max);
            }
            (found, stopped, query, is_wide)
        };
        let (found, stopped, query, is_wide) = match scan.order {
            ScanOrder::Key { is_wide, .. } => run(is_wide),
            ScanOrder::Distance => {
                Some(run(false)).filter(|(found, ..)| !self.have_similar_codes(found)).unwrap_or_else(|| run(true))
            }
        };
        let candidate = |(score, block, at): Scored<'_>| Candidate {
            distance_min: query.distance_min(score),
            row_key: block.key(at).to_vec(),
        };
        let (found, stopped) = (found.into_iter().map(candidate).collect(), stopped.map(Bytes::copy_from_slice));
        Some(Candidates { found, stopped, is_wide })
    }

    fn have_similar_codes<'a>(&self, found: &[Scored<'a>]) -> bool {
        let (words, best) = (self.quantizers.common.words(), &found[..found.len().min(COMPARED_CANDIDATES)]);
        let signs = |&(_, block, at): &Scored<'a>| &block.signs[at * words..][..words];
        let is_similar = |one: &Scored<'a>, other: &Scored<'a>| {
            let differing: u32 =
                signs(one).iter().zip(signs(other)).map(|(one, other)| (one ^ other).count_ones()).sum();
            (differing as usize) < SIMILAR_BITS_PER_WORD * words
        };
        // Each code is similar to itself.
        2 * best.iter().filter(|one| best.iter().filter(|other| is_similar(one, other)).count() > 1).count()
            > best.len()
    }

    /// Returns the vectors that may be near, in any order and up to twice as many as wanted. Also returns the last row
    /// key that was scanned, unless that is the end of the range.
    fn scan<'a>(&'a self, scan: &CodeScan<'a>, query: &Query) -> (Vec<Scored<'a>>, Option<&'a [u8]>) {
        let mut score_max = match scan.order {
            ScanOrder::Key { distance_max: Some(distance), .. } => query.score_max(distance),
            _ => f32::INFINITY,
        };
        let words = self.quantizers.common.words();
        let mut passed = vec![None; scan.filter.map_or(0, |_| self.labels.numbers_end())];
        let mut may_pass = |label: &Option<u16>| {
            let Some(filter) = scan.filter else { return true };
            let Some(label) = label.map(usize::from) else { return true };
            *passed[label].get_or_insert_with(|| filter(self.labels.get(label)))
        };
        let (mut found, mut scanned_bytes) = (Vec::new(), 0);
        let mut ranges = self.ranges(scan.bounds).filter(|(_, range)| !range.is_empty()).peekable();
        while let Some((block, range)) = ranges.next() {
            let next = ranges.peek().map_or(block, |(next, _)| next);
            let codes = block.signs[range.start * words..].chunks_exact(words).zip(&block.factors[range.clone()]);
            for (at, (signs, factors)) in (range.start..).zip(codes) {
                next.prefetch(at, words);
                let Some(score) = query.score(signs, factors, score_max).filter(|_| may_pass(&block.labels[at])) else {
                    continue;
                };
                found.push((score, block, at));
                if scan.order != ScanOrder::Distance && found.len() == scan.count_max {
                    return (found, Some(block.key(at)));
                }
                if found.len() == 2 * scan.count_max {
                    score_max = found.select_nth_unstable_by(scan.count_max - 1, by_score).1.0;
                    found.truncate(scan.count_max);
                }
            }
            scanned_bytes += range.len() * (words * size_of::<u64>() + size_of::<Factors>());
            if scanned_bytes >= SCAN_BYTES_MAX {
                return (found, Some(block.key(range.end - 1)));
            }
        }
        (found, None)
    }
}

/// A score, with the block and the position of its vector.
type Scored<'a> = (f32, &'a Block, usize);

fn by_score(one: &Scored<'_>, other: &Scored<'_>) -> std::cmp::Ordering {
    one.0.total_cmp(&other.0)
}

/// Starts loading a value into the processor's cache, on x86-64.
#[inline]
fn prefetch<T>(_value: *const T) {
    // SAFETY: every x86-64 processor has SSE, and a prefetch of any address has no effect that a program can see.
    #[cfg(target_arch = "x86_64")]
    #[allow(unsafe_code)]
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(_value.cast());
    }
}

impl Block {
    /// Prefetches the start of one code. Blocks are too short for the processor to do that, and a scan that waits for
    /// memory takes twice as long.
    #[inline]
    fn prefetch(&self, at: usize, words: usize) {
        prefetch(self.signs.as_ptr().wrapping_add(at * words));
        prefetch(self.factors.as_ptr().wrapping_add(at));
    }

    fn key_start(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(0, |before| self.key_ends[before] as usize)
    }

    fn key(&self, at: usize) -> &[u8] {
        &self.keys[self.key_start(at)..self.key_start(at + 1)]
    }

    /// Returns the position of a row key, or else the position at which it belongs.
    fn find(&self, row_key: &[u8]) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.key_ends.len());
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if self.key(middle) < row_key { (middle + 1, high) } else { (low, middle) };
        }
        if low < self.key_ends.len() && self.key(low) == row_key { Ok(low) } else { Err(low) }
    }

    /// Replaces the vectors at the positions `range` with `new`, or with nothing.
    fn replace(&mut self, range: Range<usize>, new: Option<Code<'_>>, words: usize) {
        let (key, signs) = new.map(|(key, signs, ..)| (key, signs)).unwrap_or_default();
        let old_keys = self.key_start(range.start)..self.key_start(range.end);
        let key_end = (old_keys.start + key.len()) as u32;
        self.key_ends[range.end..].iter_mut().for_each(|end| *end = *end - old_keys.end as u32 + key_end);
        splice(&mut self.keys, old_keys, key);
        splice(&mut self.key_ends, range.clone(), new.map(|_| key_end).as_slice());
        splice(&mut self.signs, range.start * words..range.end * words, signs);
        splice(&mut self.factors, range.clone(), new.map(|(_, _, factors, _)| factors).as_slice());
        splice(&mut self.labels, range, new.map(|(.., label)| label).as_slice());
    }

    /// Removes and returns the second half.
    fn split(&mut self, words: usize) -> Block {
        let (half, count) = (self.factors.len() / 2, self.factors.len());
        let key_start = self.key_start(half);
        let second = Block {
            signs: self.signs[half * words..].to_vec(),
            factors: self.factors[half..].to_vec(),
            labels: self.labels[half..].to_vec(),
            keys: self.keys[key_start..].to_vec(),
            key_ends: self.key_ends[half..].iter().map(|end| end - key_start as u32).collect(),
        };
        self.replace(half..count, None, words);
        second
    }
}

/// Replaces a range and leaves no spare capacity, which could double the memory.
fn splice<T: Copy>(values: &mut Vec<T>, range: Range<usize>, new: &[T]) {
    *values = [&values[..range.start], new, &values[range.end..]].concat();
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};
    use stator_catalog::DistanceFunction;
    use stator_item::{RowHeader, Value};

    fn key(number: u16) -> Vec<u8> {
        [&number.to_be_bytes()[..], &vec![0; usize::from(number % 5)]].concat()
    }

    fn stored(value: u16) -> Vec<u8> {
        let vector = Value::Binary(f32::from(value).to_le_bytes().to_vec().into());
        row::encode_row(&RowHeader::default(), &Item::from([("v".to_owned(), vector)]))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]
        #[test]
        fn codes_of_a_range_are_those_of_its_last_puts_after_any_changes(
            changes in vec((0..3_000_u16, 1..300_u16, proptest::option::weighted(0.7, 1..9_000_u16)), 0..20),
            (start, end) in (0..900_u16, 1_800..3_300_u16),
        ) {
            let (distance, filters) = (DistanceFunction::DotProduct, Vec::new());
            let schema = VectorSchema { attribute: "v".to_owned(), dimensions: 1, distance, filters };
            let mut codes = VectorCodes::new(schema, Quantizer::new(distance, 1, &[vec![1.0]]).into());
            let mut model = BTreeMap::new();
            for (first, count, value) in [(0, 3_000, Some(1))].into_iter().chain(changes) {
                for number in first..first + count {
                    match value {
                        Some(value) => codes.put(&key(number), &stored(value)).expect("the row is valid"),
                        None => codes.delete(&key(number)),
                    }
                    model.insert(key(number), value);
                }
            }
            model.retain(|_, value| value.is_some());
            prop_assert_eq!(codes.count(), model.len());
            let expected = Vec::from_iter(model.into_iter().filter(|(it, _)| (key(start)..key(end)).contains(it)));
            let (bounds, order) = (&(key(start), Some(key(end))), ScanOrder::Key { distance_max: None, is_wide: true });
            let scan = CodeScan { vector: &[-1.0], bounds, filter: None, order, count_max: 9_999 };
            // A query along the center is compared without an error.
            let value = |candidate: Candidate| (candidate.row_key, Some(candidate.distance_min.round() as u16));
            let found = codes.candidates(&scan).map(|candidates| candidates.found.into_iter().map(value).collect());
            prop_assert_eq!(found, Some(expected).filter(|expected| expected.len() >= APPROXIMATE_VECTORS_MIN));
        }
    }
}
