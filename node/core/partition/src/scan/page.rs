//! Reads this partition's share of one Query or Scan page.
//!
//! Guarantees: items are returned in ascending or descending key order, each at most once. A page ends with the item
//! that reaches the count or size limit, and then reports its position even if no more items follow. `bytes_max` bounds
//! the amount of data read.

mod bounds;
mod buffers;
mod json_items;

use crate::scan::OwnedRange;
use bytes::Bytes;
use json_items::JsonItems;
use stator_catalog::{GlobalIndex, KeyAttribute, LocalIndex, TableDescription};
use stator_commands::{
    Refusal,
    items::{ItemsAs, Page, PageReply, Position, projected},
};
use stator_item::{IndexNumber, Key, KeyPart, KeyType, TableId, key, row};
use stator_mutants::{Mutant, is};
use stator_rows::{Direction, FamilyKind, ReadError, ReadRows, global_index::parse_row_key, visit_until};
use std::ops::ControlFlow;

/// Reads a page of the table, or of the index that `owned` or `page` names. The outer error is a storage failure.
pub fn read_page(
    page: &Page,
    table: &TableDescription,
    owned: OwnedRange,
    rows: &dyn ReadRows,
) -> Result<Result<PageReply, Refusal>, ReadError> {
    let source = match Source::of(page, table, owned.table) {
        Ok(source) => source,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let (bounds, rest) = match bounds::of(page, table, owned) {
        Ok(found) => found,
        Err(refusal) => return Ok(Err(refusal)),
    };
    debug_assert!(
        page.items_max != Some(0),
        "the item limit must be at least 1, or the page has no position to resume from"
    );
    let mut reader =
        Reader { page, source, rows, reply: PageReply::default(), full_bytes: 0, json: JsonItems::default() };
    let direction = if page.backward { Direction::Backward } else { Direction::Forward };
    if bounds.1.as_ref().is_none_or(|end| bounds.0 < *end) {
        visit_until(rows, FamilyKind::Items, &bounds, direction, |row_key, stored| reader.visit_row(row_key, stored))?;
    }
    reader.json.end(&mut reader.reply.items);
    reader.reply.rest = rest.filter(|_| reader.reply.stopped.is_none()).map(Box::new);
    Ok(Ok(reader.reply))
}

/// The table or index from which a page reads its rows.
#[derive(Clone, Copy)]
struct Source<'a> {
    table: &'a TableDescription,
    /// The local index being read. `None` when reading the table itself or a global index.
    local: Option<&'a LocalIndex>,
    /// The global index that this partition belongs to, if any.
    global: Option<&'a GlobalIndex>,
}

impl<'a> Source<'a> {
    fn of(page: &Page, table: &'a TableDescription, rows: TableId) -> Result<Source<'a>, Refusal> {
        let unknown = || Refusal::Invalid("The table does not have the specified index".to_owned());
        if rows != table.id {
            let global = table
                .global_index_by_id(rows)
                .filter(|index| page.index == IndexNumber::ITEMS && index.vector.is_none());
            return Ok(Source { table, local: None, global: Some(global.ok_or_else(unknown)?) });
        }
        if page.index == IndexNumber::ITEMS {
            return Ok(Source { table, local: None, global: None });
        }
        let local = table.local_index_numbered(page.index).ok_or_else(unknown)?;
        Ok(Source { table, local: Some(local), global: None })
    }

    /// Decodes a row key into a position from which the next page can resume.
    fn position(&self, row_key: &[u8]) -> Result<Position, ReadError> {
        if let Some(index) = self.global {
            let (index_key, key) = parse_row_key(self.table, index, row_key)?;
            return Ok(Position { key, index_range: None, index_key });
        }
        let damaged = |error: &dyn std::fmt::Display| ReadError::damaged("row key", error);
        let schema = &self.table.key;
        let attributes = [Some(&schema.hash), self.local.map(|local| &local.range), schema.range.as_ref()];
        let types: Vec<KeyType> =
            attributes.into_iter().flatten().map(|KeyAttribute { key_type, .. }| *key_type).collect();
        let mut parts = key::decode_row_key(row_key, &types).map_err(|error| damaged(&error))?.parts.into_iter();
        let mut next = || parts.next().ok_or_else(|| damaged(&"too few key parts"));
        let hash = next()?;
        let index_range: Option<KeyPart> = self.local.map(|_| next()).transpose()?;
        let range = schema.range.as_ref().map(|_| next()).transpose()?;
        Ok(Position { key: Key { hash, range }, index_range, index_key: Vec::new() })
    }
}

struct Reader<'a> {
    page: &'a Page,
    source: Source<'a>,
    rows: &'a dyn ReadRows,
    reply: PageReply,
    /// Bytes counted toward `bytes_max`: the evaluated entries plus the items fetched for them.
    full_bytes: u64,
    json: JsonItems,
}

impl Reader<'_> {
    fn visit_row(&mut self, row_key: &[u8], stored: &[u8]) -> Result<ControlFlow<()>, ReadError> {
        let row = row::split_row(stored)?;
        let (entry, entry_bytes) = (row.encoded_item, row.item_bytes as u64);
        self.reply.scanned_count += 1;
        self.reply.read_bytes += entry_bytes;
        self.full_bytes += entry_bytes;
        if self.page.fetch_items && self.source.local.is_some() {
            let fetched = self.fetch(row_key)?;
            let item = row::split_row(&fetched)?;
            let item_bytes = item.item_bytes as u64;
            self.reply.fetched_bytes.push(item_bytes);
            self.full_bytes += item_bytes;
            self.add_item(item.encoded_item)?;
        } else if self.reply.scanned_count > 1 || self.page.after.is_none() || !is(Mutant::SkipRowBetweenPages) {
            self.add_item(entry)?;
        }
        let full = self.page.items_max.is_some_and(|items_max| self.reply.scanned_count >= items_max)
            || self.full_bytes >= self.page.bytes_max;
        if !full {
            return Ok(ControlFlow::Continue(()));
        }
        self.reply.stopped = Some(self.source.position(row_key)?);
        Ok(ControlFlow::Break(()))
    }

    /// Fetches the item that a local index entry refers to. The item must exist because both are written in one batch.
    fn fetch(&self, row_key: &[u8]) -> Result<Bytes, ReadError> {
        let position = self.source.position(row_key)?;
        let item_key = key::row_key(self.source.table.id, IndexNumber::ITEMS, &position.key);
        self.rows
            .get(&item_key)?
            .ok_or_else(|| ReadError::damaged("index entry", "the item that it refers to is missing"))
    }

    fn add_item(&mut self, encoded: &[u8]) -> Result<(), ReadError> {
        if let Some(filter) = &self.page.filter
            && !filter.evaluate(&row::decode_item_shallow(encoded)?)
        {
            return Ok(());
        }
        self.reply.count += 1;
        let projected = match &self.page.projection {
            Some(projection) if self.page.items_as != ItemsAs::Count => Some(projected(projection, encoded)?),
            _ => None,
        };
        match self.page.items_as {
            ItemsAs::Encoded => self.reply.items.push(projected.unwrap_or_else(|| Bytes::copy_from_slice(encoded))),
            ItemsAs::Json => self.json.add(projected.as_deref().unwrap_or(encoded), &mut self.reply.items)?,
            ItemsAs::Count => {}
        }
        Ok(())
    }
}
