//! Runs one page of a vector search over a range of key hashes in an index partition, or over one value of the index's
//! hash key.
//!
//! An exact search compares every row. An approximate one compares the rows whose codes say that they may be among the
//! nearest. An item is decoded only if its vector is near enough to enter the result.

use crate::scan::OwnedRange;
use bytes::Bytes;
use stator_catalog::{TableDescription, VectorSchema};
use stator_commands::{
    Refusal,
    vectors::{NearestNeighbours, Neighbour, SEARCH_BYTES_MAX, Search, SearchRange, SearchResult},
};
use stator_expression::Projection;
use stator_item::{Bounds, IndexNumber, Token, key, row};
use stator_rows::{
    Direction, FamilyKind, ReadError, ReadRows,
    vector::{self, Candidate, Candidates, CodeScan, DistanceCalculator, ScanOrder},
    visit_until,
};
use std::{collections::BTreeSet, ops::ControlFlow, slice};

/// The candidates that an approximate search reads in the order of their distance, beyond four for each result.
const NEAREST_CANDIDATES: usize = 400;
/// The further candidates that one page reads in the order of their keys.
const FURTHER_CANDIDATES_MAX: usize = 2_048;
/// Each of those two steps reads at most this multiple of the bytes of an exact page.
const STEP_BYTES_FACTOR: u64 = 4;

/// Scans the replica's vector codes. Returns `None` if the search must be exact.
pub type ScanCodes<'a> = &'a dyn Fn(&CodeScan<'_>) -> Option<Candidates>;

/// Reads a page of a vector search. The outer error is a storage failure.
pub fn search_page(
    search: &Search,
    table: &TableDescription,
    owned: OwnedRange,
    rows: &dyn ReadRows,
    scan_codes: ScanCodes<'_>,
) -> Result<Result<SearchResult, Refusal>, ReadError> {
    let schema = table.global_index_by_id(owned.table).and_then(|index| index.vector.as_ref());
    let Some(schema) = schema.filter(|schema| schema.dimensions == search.vector.len()) else {
        return Ok(Err(Refusal::Invalid("The table does not have the specified index".to_owned())));
    };
    let bounds = match bounds(search, owned) {
        Ok(bounds) => bounds,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let mut scan = VectorScan {
        search,
        schema,
        calculator: DistanceCalculator::new(schema.distance, &search.vector),
        nearest: NearestNeighbours::new(search.nearest_max),
        read_bytes: 0,
        vectors_bytes: 0,
        stopped: None,
    };
    if bounds.1.as_ref().is_none_or(|end| bounds.0 < *end) && !scan.read_candidates(&bounds, rows, scan_codes)? {
        visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |row_key, stored| {
            scan.visit_row(row_key, stored)
        })?;
    }
    scan.into_result().map(Ok)
}

fn bounds(search: &Search, owned: OwnedRange) -> Result<Bounds, Refusal> {
    let (rows, span) = (owned.table, &owned.span);
    let stale = Refusal::StaleEpoch { current: owned.epoch };
    let (mut start, end) = match &search.range {
        SearchRange::Hash(hash) if !span.has_whole_token(Token::of_all(slice::from_ref(hash))) => return Err(stale),
        SearchRange::Hash(hash) => key::prefix_bounds(key::compound_hash_prefix(rows, slice::from_ref(hash))),
        SearchRange::Span(requested) if !owned.contains(*requested) => return Err(stale),
        SearchRange::Span(requested) => requested.bounds(rows, IndexNumber::ITEMS),
    };
    if let Some(after) = &search.after {
        start = start.max(key::successor(after));
    }
    Ok((start, end))
}

struct VectorScan<'s> {
    search: &'s Search,
    schema: &'s VectorSchema,
    calculator: DistanceCalculator<'s>,
    /// The nearest neighbours so far, each with its whole index entry. The projection is applied at the end.
    nearest: NearestNeighbours,
    read_bytes: u64,
    vectors_bytes: u64,
    stopped: Option<Bytes>,
}

impl VectorScan<'_> {
    /// Runs an approximate page. Returns `false` if the page must be exact.
    fn read_candidates(
        &mut self,
        bounds: &Bounds,
        rows: &dyn ReadRows,
        scan: ScanCodes<'_>,
    ) -> Result<bool, ReadError> {
        let search = self.search;
        // The row decides if its attributes cannot be decoded.
        let may_pass = |attributes: &[u8]| matches_filter(search, attributes).unwrap_or(true);
        let filter = search.filter.as_ref().map(|_| &may_pass as &dyn Fn(&[u8]) -> bool);
        let candidates =
            |order, count_max| scan(&CodeScan { vector: &search.vector, bounds, filter, order, count_max });
        let count_max = NEAREST_CANDIDATES.saturating_add(search.nearest_max.min(FURTHER_CANDIDATES_MAX) * 4);
        let step_bytes = search.bytes_max.saturating_mul(STEP_BYTES_FACTOR);
        let Some(nearest) = candidates(ScanOrder::Distance, count_max) else { return Ok(false) };
        let mut unread = nearest.found.iter().peekable();
        while let Some(candidate) =
            unread.next_if(|next| self.is_near(next.distance_min) && self.read_bytes < step_bytes)
        {
            self.read_candidate(candidate, rows)?;
        }
        if unread.peek().map_or(nearest.found.len() < count_max, |next| !self.is_near(next.distance_min)) {
            self.stopped = nearest.stopped;
            return Ok(true);
        }
        // The codes cannot tell the remaining candidates apart. In key order, the next page can go on with them.
        let read = &nearest.found[..nearest.found.len() - unread.len()];
        let read: BTreeSet<&Vec<u8>> = read.iter().map(|candidate| &candidate.row_key).collect();
        let order = ScanOrder::Key { distance_max: self.distance_max(), is_wide: nearest.is_wide };
        let Some(further) = candidates(order, FURTHER_CANDIDATES_MAX) else { return Ok(false) };
        self.read_bytes = 0;
        for candidate in further.found.iter().filter(|candidate| !read.contains(&candidate.row_key)) {
            if self.is_near(candidate.distance_min) {
                self.read_candidate(candidate, rows)?;
            }
            if self.read_bytes >= step_bytes {
                self.stopped = Some(Bytes::copy_from_slice(&candidate.row_key));
                return Ok(true);
            }
        }
        self.stopped = further.stopped;
        Ok(true)
    }

    fn read_candidate(&mut self, candidate: &Candidate, rows: &dyn ReadRows) -> Result<(), ReadError> {
        rows.get(&candidate.row_key)?.map_or(Ok(()), |stored| self.compare(&candidate.row_key, &stored))
    }

    fn compare(&mut self, row_key: &[u8], stored: &[u8]) -> Result<(), ReadError> {
        let entry = row::split_row(stored)?.encoded_item;
        let vector = vector::of_entry(self.schema, entry)?;
        self.read_bytes += stored.len() as u64;
        self.vectors_bytes += vector.len() as u64;
        let distance = self.calculator.distance(vector);
        if self.is_near(distance) && matches_filter(self.search, entry)? {
            let (row_key, item) = (Bytes::copy_from_slice(row_key), Bytes::copy_from_slice(entry));
            self.nearest.add(Neighbour { distance, row_key, item });
        }
        Ok(())
    }

    fn visit_row(&mut self, row_key: &[u8], stored: &[u8]) -> Result<ControlFlow<()>, ReadError> {
        self.compare(row_key, stored)?;
        if self.read_bytes < self.search.bytes_max {
            return Ok(ControlFlow::Continue(()));
        }
        self.stopped = Some(Bytes::copy_from_slice(row_key));
        Ok(ControlFlow::Break(()))
    }

    fn distance_max(&self) -> Option<f64> {
        [self.search.distance_max, self.nearest.distance_max()].into_iter().flatten().reduce(f64::min)
    }

    fn is_near(&self, distance: f64) -> bool {
        self.distance_max().is_none_or(|distance_max| distance <= distance_max)
    }

    fn into_result(self) -> Result<SearchResult, ReadError> {
        let mut result = SearchResult { nearest: Vec::new(), vectors_bytes: self.vectors_bytes, stopped: self.stopped };
        let mut bytes = 0;
        for mut neighbour in self.nearest.into_vec() {
            neighbour.item = project_entry(&neighbour.item, self.schema, self.search.projection.as_ref())?;
            bytes += neighbour.item.len();
            result.nearest.push(neighbour);
            // The size limit is exceeded, so omit all neighbours that are farther away than this one. This is safe. If
            // the merged result of all partitions includes this neighbour, it exceeds the limit anyway. If it does not,
            // it cannot include a farther neighbour either.
            if bytes > SEARCH_BYTES_MAX {
                break;
            }
        }
        Ok(result)
    }
}

fn matches_filter(search: &Search, encoded: &[u8]) -> Result<bool, ReadError> {
    match &search.filter {
        Some(filter) => Ok(filter.evaluate(&row::decode_item_shallow(encoded)?)),
        None => Ok(true),
    }
}

/// Returns the attributes of an index entry to send to the client. The vector is included only if the projection names
/// it.
fn project_entry(entry: &[u8], schema: &VectorSchema, projection: Option<&Projection>) -> Result<Bytes, ReadError> {
    let mut item = row::decode_item_shallow(entry)?;
    let vector = item.remove(&schema.attribute);
    if let Some(projection) = projection {
        if projection.attribute_names().contains(schema.attribute.as_str()) {
            item.extend(vector.map(|vector| (schema.attribute.clone(), vector::decode(&vector))));
        }
        item = projection.project(&item);
    }
    Ok(row::item_encoding(&item).into())
}
