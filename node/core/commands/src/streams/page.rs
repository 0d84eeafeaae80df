//! Builds a page of stream records from change records, whether they come from the change log or from the archive.

use super::{RECORDS_BYTES_MAX, RECORDS_MAX, ReadShard, ShardRecords, StreamRecord};
use bytes::Bytes;
use stator_catalog::{KeySchema, StreamView};
use stator_changelog::{ChangeRecord, SequenceNumber, record_bytes};
use stator_item::{Item, KeyPart, KeyPosition, RowError, row, size};
use stator_rows::ReadError;
use std::ops::{ControlFlow, RangeInclusive};

/// Maximum size of the change records that one read scans. The limit on returned bytes is not enough, because the view
/// type may omit most of a record.
const SCANNED_BYTES_MAX: usize = 8 << 20;

/// Collects the records of one [`ReadShard`], reduced to the stream's view type.
pub struct PageBuilder<'a> {
    key: &'a KeySchema,
    view: StreamView,
    span: Option<RangeInclusive<KeyPosition>>,
    records_max: usize,
    records: Vec<StreamRecord>,
    next: SequenceNumber,
    page_bytes: u64,
    scanned_bytes: usize,
}

impl<'a> PageBuilder<'a> {
    /// Starts the page of `read`, in a stream with the type `view` on a table with the key schema `key`. With
    /// `span`, it leaves out the records of all other keys.
    pub fn new(
        read: &ReadShard,
        key: &'a KeySchema,
        view: StreamView,
        span: Option<RangeInclusive<KeyPosition>>,
    ) -> PageBuilder<'a> {
        let records_max = read.records_max.clamp(1, RECORDS_MAX) as usize;
        PageBuilder {
            key,
            view,
            span,
            records_max,
            records: Vec::new(),
            next: read.from,
            page_bytes: 0,
            scanned_bytes: 0,
        }
    }

    /// Adds the next record if it fits, as the first always does. Returns `Break` once the page is full.
    pub fn push(&mut self, record: ChangeRecord) -> Result<ControlFlow<()>, ReadError> {
        self.scanned_bytes += record_bytes(&record);
        if self.leaves_out(&record)? {
            self.next = record.sequence.next();
            let is_full = self.scanned_bytes >= SCANNED_BYTES_MAX;
            return Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) });
        }
        let record = stream_record(record, self.key, self.view)?;
        self.page_bytes += record.size_bytes;
        if !self.records.is_empty() && self.page_bytes > RECORDS_BYTES_MAX {
            return Ok(ControlFlow::Break(()));
        }
        self.next = record.sequence.next();
        self.records.push(record);
        let is_full = self.records.len() >= self.records_max || self.scanned_bytes >= SCANNED_BYTES_MAX;
        Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    fn leaves_out(&self, record: &ChangeRecord) -> Result<bool, RowError> {
        let image = record.new_image.as_ref().or(record.old_image.as_ref());
        let Some((span, image)) = self.span.as_ref().zip(image) else { return Ok(false) };
        let mut parts = Vec::with_capacity(2);
        for attribute in [&self.key.hash].into_iter().chain(&self.key.range) {
            parts.extend(row::get_item_attribute(image, &attribute.name)?.as_ref().and_then(KeyPart::from_value));
        }
        Ok(parts.split_at_checked(1).is_some_and(|(hash, range)| !span.contains(&KeyPosition::of(hash, range))))
    }

    /// Returns the page. `ending` is the shard's last record if the shard is closed.
    pub fn finish(self, ending: Option<SequenceNumber>) -> ShardRecords {
        let is_end = ending.is_some_and(|ending| self.next > ending);
        ShardRecords { records: self.records, next: (!is_end).then_some(self.next) }
    }
}

fn stream_record(record: ChangeRecord, key: &KeySchema, view: StreamView) -> Result<StreamRecord, ReadError> {
    let ChangeRecord { sequence, kind, by, created_ms, old_image, new_image, .. } = record;
    let image = new_image.as_ref().or(old_image.as_ref());
    let keys = keys_of(
        image.ok_or_else(|| ReadError::damaged("change record", "it has neither an old nor a new image"))?,
        key,
    )?;
    let (shows_old, shows_new) = match view {
        StreamView::KeysOnly => (false, false),
        StreamView::NewImage => (false, true),
        StreamView::OldImage => (true, false),
        StreamView::NewAndOldImages => (true, true),
    };
    let (old_image, new_image) = (old_image.filter(|_| shows_old), new_image.filter(|_| shows_new));
    let mut size_bytes = 0;
    for encoded in [Some(&keys), old_image.as_ref(), new_image.as_ref()].into_iter().flatten() {
        size_bytes += size::item_size_encoded(encoded)? as u64;
    }
    Ok(StreamRecord { sequence, kind, by, created_ms, keys, old_image, new_image, size_bytes })
}

/// Returns the key attributes of the encoded item `image`, in the item encoding.
fn keys_of(image: &Bytes, key: &KeySchema) -> Result<Bytes, RowError> {
    let mut item = Item::new();
    for attribute in [Some(&key.hash), key.range.as_ref()].into_iter().flatten() {
        if let Some(value) = row::get_item_attribute(image, &attribute.name)? {
            item.insert(attribute.name.clone(), value);
        }
    }
    Ok(row::item_encoding(&item).into())
}
