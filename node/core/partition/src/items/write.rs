//! The common evaluation path of put, update and delete, from the old item to the new one.
//!
//! Guarantees: a write is either refused, or all of its changes are made together (row, index entries, collection size,
//! counters, change record). A write that leaves the item unchanged writes nothing, except in a global table. The new
//! row's version is greater than the old one's.

pub(crate) use super::change::Change;

use super::{
    WriteError,
    collection::{self, COLLECTION_BYTES_MAX},
    key_item, returns,
};
use crate::{
    change_log::Consumers,
    effects::{CountChange, Effects},
    evaluate::{EvalContext, EvalReader, Outcome},
};
use bytes::Bytes;
use stator_catalog::TableDescription;
use stator_changelog::{ChangeKind, ChangeRecord, ChangedBy, SequenceNumber};
use stator_commands::{
    Refusal, Reply,
    items::{GlobalWrite, WriteOptions, WriteReply},
};
use stator_item::{IndexNumber, Item, Key, RowHeader, Timestamp, row};
use stator_mutants::Mutant;
use stator_rows::{
    ReadError, RowWrite, expiry,
    global_index::{Entry, entry},
    items::{Image, item_row_key},
    local_index::{self, IndexChange, IndexEntry},
};

/// An item before and after a write.
pub(crate) struct Images {
    pub old: Option<Image>,
    pub new: Option<Image>,
}

/// A write that may proceed: its item has no intent of another transaction, and its condition holds.
pub(crate) struct PlannedWrite<'c, 't> {
    pub change: Change<'c>,
    pub table: &'t TableDescription,
    pub row_key: Vec<u8>,
    /// The version of the old item.
    pub replaced: Timestamp,
    pub images: Images,
}

/// The item that a write changes, with its old and new version.
pub(crate) struct Target<'a> {
    pub table: &'a TableDescription,
    pub key: &'a Key,
    pub row_key: Vec<u8>,
    /// The version of the old item.
    pub replaced: Timestamp,
    /// The version of the new item.
    pub version: Timestamp,
    pub options: &'a WriteOptions,
    /// Whether a transaction or another region has already accepted the write. If so, the limit on item collection
    /// size is not enforced. A caller that can make the write wait checks the change log's limits itself.
    pub is_accepted: bool,
}

/// The changes that a write makes, and the details needed for its reply.
pub(crate) struct WriteEffects {
    pub effects: Effects,
    changed: Vec<IndexChange>,
    collection_bytes: Option<u64>,
}

pub(crate) fn evaluate(
    ctx: &EvalContext<'_>,
    reader: &mut EvalReader<'_>,
    change: Change<'_>,
) -> Result<Outcome, ReadError> {
    into_outcome(ctx, write(ctx, reader, change))
}

/// Converts a refused write into a regular outcome, so that only read errors remain errors.
pub(crate) fn into_outcome(
    ctx: &EvalContext<'_>,
    evaluated: Result<Outcome, WriteError>,
) -> Result<Outcome, ReadError> {
    match evaluated {
        Ok(outcome) => Ok(outcome),
        Err(WriteError::Refused(refusal)) => Ok(ctx.refused(refusal)),
        Err(WriteError::Failed(error)) => Err(error),
    }
}

fn write(ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>, change: Change<'_>) -> Result<Outcome, WriteError> {
    let (effects, written) = plan(reader, change)?.effects_of(reader, ctx.timestamp)?;
    Ok((effects, ctx.timestamp, Ok(Reply::Written(written))))
}

/// Reads the current item, checks for an intent, evaluates the condition and computes the new item.
pub(crate) fn plan<'c, 't>(
    reader: &mut EvalReader<'t>,
    change: Change<'c>,
) -> Result<PlannedWrite<'c, 't>, WriteError> {
    let key = change.key();
    let table = reader.table_for(key.position())?;
    let row_key = item_row_key(table, key);
    if reader.intent(&row_key).is_some() && !stator_mutants::is(Mutant::WriteIgnoresIntent) {
        return Err(Refusal::TransactionConflict.into());
    }
    let (replaced, old) = old_image(reader, &row_key)?;
    check_condition(&change, old.as_ref())?;
    let new = change.new_image(table, old.as_ref())?;
    Ok(PlannedWrite { change, table, row_key, replaced, images: Images { old, new } })
}

/// Returns the item's current version and contents, including the changes of earlier commands that are not applied yet.
pub(crate) fn old_image(reader: &mut EvalReader<'_>, row_key: &[u8]) -> Result<(Timestamp, Option<Image>), ReadError> {
    Ok(match reader.row(row_key)? {
        Some(stored) => {
            let (header, image) = Image::of_row(&stored)?;
            (header.written, Some(image))
        }
        None => (reader.tombstone_version(row_key)?, None),
    })
}

impl PlannedWrite<'_, '_> {
    /// Returns whether the write is a no-op. In a global table, rewriting an identical item or deleting a missing one
    /// still needs a new version, because it must win over an earlier write in another region.
    pub fn is_no_op(&self, reader: &mut EvalReader<'_>) -> bool {
        let is_write = !matches!(self.change, Change::Check(_));
        self.images.are_equal() && !(is_write && reader.region().is_some())
    }

    /// Returns the changes that the write makes at timestamp `now`, and its reply. The changes are `None` for a no-op.
    pub fn effects_of(
        &self,
        reader: &mut EvalReader<'_>,
        now: Timestamp,
    ) -> Result<(Option<Effects>, WriteReply), WriteError> {
        let &PlannedWrite { ref change, table, ref row_key, replaced, ref images } = self;
        let (key, options) = (change.key(), change.options());
        if self.is_no_op(reader) {
            let collection_bytes = collection::size_if_requested(table, key, options, reader)?;
            return Ok((None, images.build_reply(change, Vec::new(), collection_bytes)?));
        }
        let version = reader.version(now, replaced);
        let target = Target { table, key, row_key: row_key.clone(), replaced, version, options, is_accepted: false };
        let WriteEffects { effects, changed, collection_bytes } = images.effects_of(target, reader)?;
        let mut written = images.build_reply(change, changed, collection_bytes)?;
        add_global_writes(table, images.old.as_ref(), images.new.as_ref(), &mut written)?;
        Ok((Some(effects), written))
    }
}

fn check_condition(change: &Change<'_>, old: Option<&Image>) -> Result<(), WriteError> {
    let options = change.options();
    let Some(condition) = &options.condition else { return Ok(()) };
    let holds = match old {
        Some(image) => condition.evaluate(&*image.tree()?),
        None => condition.evaluate(&Item::new()),
    };
    if holds {
        return Ok(());
    }
    let returned = old.filter(|_| options.old_item_on_failure).map(|image| image.encoded().clone());
    Err(Refusal::ConditionFailed { old_item: returned }.into())
}

fn put_row(row_key: Vec<u8>, header: &RowHeader, (size, encoded_item): (usize, &Bytes)) -> RowWrite {
    RowWrite { key: row_key.into(), value: Some(row::encode_row_of(header, size, encoded_item).into()) }
}

fn delete_row(row_key: Vec<u8>) -> RowWrite {
    RowWrite { key: row_key.into(), value: None }
}

/// Returns the row writes for a local index change. The old entry is deleted unless the new one has the same row key.
fn index_writes(change: &IndexChange, header: &RowHeader) -> Vec<RowWrite> {
    let mut writes = Vec::with_capacity(2);
    if let Some(old) = &change.old
        && change.new.as_ref().is_none_or(|new| new.row_key != old.row_key)
    {
        writes.push(delete_row(old.row_key.clone()));
    }
    if let Some(new) = &change.new {
        writes.push(put_row(new.row_key.clone(), header, (new.size, &new.encoded)));
    }
    writes
}

impl Images {
    /// Builds the changes that replace the old item with the new one: row, index entries, counters, collection size and
    /// change record.
    pub fn effects_of(&self, target: Target<'_>, reader: &mut EvalReader<'_>) -> Result<WriteEffects, WriteError> {
        let Target { table, key, row_key, replaced, version, options, is_accepted } = target;
        let changed = local_index::changes(table, key, self.old.as_ref(), self.new.as_ref())?;
        let mut effects = Effects::default();
        let is_global = reader.region().is_some();
        let header = RowHeader { written: version, origin: 0 };
        let (old, new) = (self.old.as_ref().map(Image::encoded), self.new.as_ref().map(Image::encoded));
        let expiries = expiry::row_writes(table, &reader.state().progress.span, &row_key, (old, new))?;
        let tombstone = if is_global { self.tombstone(&row_key, (replaced, version)) } else { None };
        effects.rows.push(match &self.new {
            Some(new) => put_row(row_key, &header, (new.size(), new.encoded())),
            None => delete_row(row_key),
        });
        effects.rows.extend(tombstone);
        let leaves_entries = options.by == ChangedBy::TimeToLive && stator_mutants::is(Mutant::KeepExpiredIndexEntry);
        for index in changed.iter().filter(|_| !leaves_entries) {
            effects.rows.extend(index_writes(index, &header));
        }
        if !(is_accepted && stator_mutants::is(Mutant::CommitSkipsTtlIndex)) {
            effects.rows.extend(expiries);
        }
        effects.counts = self.counts(&changed);
        let bytes_max = if is_accepted { u64::MAX } else { COLLECTION_BYTES_MAX };
        let collection_bytes = collection::change(table, key, (options, bytes_max), reader, &mut effects)?;
        let needs_both_images = reader.is_archived() || reader.has_destination();
        let consumers = Consumers { table, is_global: reader.is_replicated(), needs_both_images };
        let record = consumers.exist().then(|| self.change_record((table, key), version, options.by)).flatten();
        effects.change = record.map(|record| consumers.reduce(record)).transpose()?;
        // The check of the change log's size limit ignores writes that are not applied yet, and those that a
        // transaction has already prepared. This is safe because they add only a bounded number of bytes.
        if !is_accepted && effects.change.is_some() {
            reader.check_change_log_quota()?;
        }
        Ok(WriteEffects { effects, changed, collection_bytes })
    }

    pub fn are_equal(&self) -> bool {
        // Compare the bytes, because equal items have equal encodings.
        self.old.as_ref().map(Image::encoded) == self.new.as_ref().map(Image::encoded)
    }

    fn counts(&self, changed: &[IndexChange]) -> Vec<CountChange> {
        let size = |image: &Option<Image>| image.as_ref().map(Image::size);
        let items = count_change(IndexNumber::ITEMS, size(&self.old), size(&self.new));
        let entries = changed.iter().map(|change| {
            let size = |entry: &Option<IndexEntry>| entry.as_ref().map(|entry| entry.size);
            count_change(change.index, size(&change.old), size(&change.new))
        });
        std::iter::once(items).chain(entries).filter(|count| count.items != 0 || count.bytes != 0).collect()
    }

    fn change_record(
        &self,
        (table, key): (&TableDescription, &Key),
        version: Timestamp,
        by: ChangedBy,
    ) -> Option<ChangeRecord> {
        if stator_mutants::is(Mutant::SkipChangeRecord) && self.old.is_some() && self.new.is_some() {
            return None;
        }
        let image = |image: &Option<Image>| image.as_ref().map(|image| image.encoded().clone());
        let (kind, old_image) = match ChangeKind::between(self.old.as_ref(), self.new.as_ref()) {
            // The item exists neither before nor after the write. Store its key as the old image, so that other regions
            // can identify the item.
            None => (ChangeKind::Touch, Some(row::item_encoding(&key_item(table, key)).into())),
            Some(ChangeKind::Modify) if self.are_equal() => (ChangeKind::Touch, image(&self.old)),
            Some(kind) => (kind, image(&self.old)),
        };
        Some(ChangeRecord {
            sequence: SequenceNumber::default(),
            kind,
            by,
            timestamp: version,
            created_ms: 0,
            origin: 0,
            old_image,
            new_image: image(&self.new),
        })
    }

    fn build_reply(
        &self,
        change: &Change<'_>,
        changed: Vec<IndexChange>,
        collection_bytes: Option<u64>,
    ) -> Result<WriteReply, ReadError> {
        let size = |image: &Option<Image>| image.as_ref().map_or(0, |image| image.size() as u64);
        Ok(WriteReply {
            attributes: returns::attributes(change, self.old.as_ref(), self.new.as_ref())?,
            old_bytes: size(&self.old),
            new_bytes: size(&self.new),
            index_bytes: changed.iter().flat_map(IndexChange::writes).collect(),
            collection_bytes,
            ..WriteReply::default()
        })
    }
}

/// Adds the global and vector index writes that this write will cause to the reply.
pub(crate) fn add_global_writes(
    table: &TableDescription,
    old: Option<&Image>,
    new: Option<&Image>,
    written: &mut WriteReply,
) -> Result<(), ReadError> {
    for index in table.global_indexes.iter().filter(|index| index.is_maintained()) {
        let entry = |image: Option<&Image>| -> Result<Option<Entry>, ReadError> {
            let entry = image.map(|image| entry(table, index, &*image.tree()?, image.encoded())).transpose()?;
            Ok(entry.flatten())
        };
        let (old, new) = (entry(old)?, entry(new)?);
        if old == new {
            continue;
        }
        let size = |entry: &Option<Entry>| entry.as_ref().map_or(0, |entry| entry.size as u64);
        if index.vector.is_some() {
            written.vector_writes.push((index.id, size(&old).max(size(&new))));
            continue;
        }
        let write = |old: Option<Entry>, new: Option<Entry>| {
            let (old_bytes, new_bytes) = (size(&old), size(&new));
            let row_key = new.or(old).map(|entry| entry.row_key.into()).unwrap_or_default();
            GlobalWrite { index: index.id, row_key, old_bytes, new_bytes }
        };
        let writes = &mut written.global_writes;
        match (old, new) {
            (Some(before), Some(after)) if before.row_key != after.row_key => {
                writes.push(write(Some(before), None));
                writes.push(write(None, Some(after)));
            }
            (old, new) => writes.push(write(old, new)),
        }
    }
    Ok(())
}

fn count_change(index: IndexNumber, old: Option<usize>, new: Option<usize>) -> CountChange {
    let count = |side: Option<usize>| i64::from(side.is_some());
    let bytes = |side: Option<usize>| i64::try_from(side.unwrap_or(0)).expect("an item's size should fit in an i64");
    CountChange { index, items: count(new) - count(old), bytes: bytes(new) - bytes(old) }
}
