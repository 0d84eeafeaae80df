//! One stretch of a search: the vectors of an index's partition, or those under one value of its hash key.
//!
//! An item is decoded only where its vector is near enough to find a place.

use super::{
    Nearest, Neighbour, SEARCH_BYTES_MAX, Search, SearchRange, SearchResult,
    vector::{self, Measure},
};
use crate::{
    command::{Answer, Read},
    reply::{Refusal, Reply},
    rows::{Direction, FamilyKind, ReadError, ReadRows, visit_until},
    state::ReadState,
};
use bytes::Bytes;
use stator_catalog::{TableDescription, VectorSchema};
use stator_expression::Projection;
use stator_item::{Bounds, IndexNumber, Token, key, row};
use std::{ops::ControlFlow, slice};

impl Read for Search {
    const IS_LEADERS: bool = false;

    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        match state.table() {
            Ok(table) => Ok(read(self, table, state, rows)?.map(Reply::SearchResult)),
            Err(refusal) => Ok(Err(refusal)),
        }
    }
}

fn read(
    search: &Search,
    table: &TableDescription,
    state: &ReadState,
    rows: &dyn ReadRows,
) -> Result<Result<SearchResult, Refusal>, ReadError> {
    let schema = table.global_index_by_id(state.progress.table).and_then(|index| index.vector.as_ref());
    let Some(schema) = schema.filter(|schema| schema.dimensions == search.vector.len()) else {
        return Ok(Err(Refusal::Invalid("The table does not have the specified index".to_owned())));
    };
    let bounds = match bounds(search, state) {
        Ok(bounds) => bounds,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let mut stretch = Stretch {
        search,
        schema,
        measure: Measure::new(schema.distance, &search.vector),
        nearest: Nearest::new(search.nearest_max),
        read_bytes: 0,
        vectors_bytes: 0,
        stopped: None,
    };
    if bounds.1.as_ref().is_none_or(|end| bounds.0 < *end) {
        visit_until(rows, FamilyKind::Items, &bounds, Direction::Forward, |row_key, stored| {
            stretch.take(row_key, stored)
        })?;
    }
    stretch.found().map(Ok)
}

fn bounds(search: &Search, state: &ReadState) -> Result<Bounds, Refusal> {
    let (rows, tokens) = (state.progress.table, &state.progress.tokens);
    let stale = Refusal::StaleEpoch { current: state.progress.epoch };
    let (mut start, end) = match &search.range {
        SearchRange::Hash(hash) if !tokens.contains(Token::of_all(slice::from_ref(hash))) => return Err(stale),
        SearchRange::Hash(hash) => key::prefix_bounds(key::compound_hash_prefix(rows, slice::from_ref(hash))),
        SearchRange::Tokens(asked) => {
            let here = asked.intersection(tokens).ok_or(stale)?;
            key::token_bounds(rows, IndexNumber::ITEMS, here.first, here.last)
        }
    };
    if let Some(after) = &search.after {
        start = start.max(key::successor(after));
    }
    Ok((start, end))
}

struct Stretch<'s> {
    search: &'s Search,
    schema: &'s VectorSchema,
    measure: Measure<'s>,
    /// With their whole entries.
    nearest: Nearest,
    read_bytes: u64,
    vectors_bytes: u64,
    stopped: Option<Bytes>,
}

impl Stretch<'_> {
    fn take(&mut self, row_key: &[u8], stored: &[u8]) -> Result<ControlFlow<()>, ReadError> {
        let entry = row::split_row(stored)?.encoded_item;
        let vector = vector::of_entry(self.schema, entry)?;
        self.read_bytes += stored.len() as u64;
        self.vectors_bytes += vector.len() as u64;
        let distance = self.measure.distance(vector);
        if self.is_near(distance) && self.passes(entry)? {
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

    fn passes(&self, encoded: &[u8]) -> Result<bool, ReadError> {
        match &self.search.filter {
            Some(filter) => Ok(filter.evaluate(&row::decode_item_shallow(encoded)?)),
            None => Ok(true),
        }
    }

    fn found(self) -> Result<SearchResult, ReadError> {
        let mut found = SearchResult { nearest: Vec::new(), vectors_bytes: self.vectors_bytes, stopped: self.stopped };
        let mut bytes = 0;
        for mut neighbour in self.nearest.into_vec() {
            neighbour.item = answered(&neighbour.item, self.schema, self.search.projection.as_ref())?;
            bytes += neighbour.item.len();
            found.nearest.push(neighbour);
            // A reply with all of these is too large, and one without the last of them has none that are farther.
            if bytes > SEARCH_BYTES_MAX {
                break;
            }
        }
        Ok(found)
    }
}

/// What of an entry is answered: the vector only where it is named.
fn answered(entry: &[u8], schema: &VectorSchema, projection: Option<&Projection>) -> Result<Bytes, ReadError> {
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
