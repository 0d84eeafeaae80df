//! Runs one page of a vector search over a range of key hashes in an index partition, or over one value of the index's
//! hash key.
//!
//! An item is decoded only if its vector is near enough to enter the result.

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
    vector::{self, DistanceCalculator},
    visit_until,
};
use std::{ops::ControlFlow, slice};

/// Reads a page of a vector search. The outer error is a storage failure.
pub fn search_page(
    search: &Search,
    table: &TableDescription,
    owned: OwnedRange,
    rows: &dyn ReadRows,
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
    if bounds.1.as_ref().is_none_or(|end| bounds.0 < *end) {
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
    fn visit_row(&mut self, row_key: &[u8], stored: &[u8]) -> Result<ControlFlow<()>, ReadError> {
        let entry = row::split_row(stored)?.encoded_item;
        let vector = vector::of_entry(self.schema, entry)?;
        self.read_bytes += stored.len() as u64;
        self.vectors_bytes += vector.len() as u64;
        let distance = self.calculator.distance(vector);
        if self.is_near(distance) && self.matches_filter(entry)? {
            let (row_key, item) = (Bytes::copy_from_slice(row_key), Bytes::copy_from_slice(entry));
            self.nearest.add(Neighbour { distance, row_key, item });
        }
        if self.read_bytes < self.search.bytes_max {
            return Ok(ControlFlow::Continue(()));
        }
        self.stopped = Some(Bytes::copy_from_slice(row_key));
        Ok(ControlFlow::Break(()))
    }

    fn is_near(&self, distance: f64) -> bool {
        let limits = [self.search.distance_max, self.nearest.distance_max()];
        limits.into_iter().flatten().all(|distance_max| distance <= distance_max)
    }

    fn matches_filter(&self, encoded: &[u8]) -> Result<bool, ReadError> {
        match &self.search.filter {
            Some(filter) => Ok(filter.evaluate(&row::decode_item_shallow(encoded)?)),
            None => Ok(true),
        }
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
