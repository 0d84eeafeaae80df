//! A partition of a replica table: how far it has followed the shared table, and the commands that write to it.

use crate::{
    command::Write,
    effects::Effects,
    evaluate::{EvalContext, EvalReader, Outcome},
    items::{
        WriteError,
        write::{self, Images, Target},
    },
    keys::tag,
    parts::{self, ApplyContext, Merge, Part, PartChange, Split, stored},
    state::PartitionState,
};
use serde::{Deserialize, Serialize};
use stator_catalog::{KeySpan, TableDescription};
use stator_changelog::SequenceNumber;
use stator_commands::{
    EntryNumber, Refusal, Reply,
    global_indexes::Positions,
    items::WriteOptions,
    regions::{MERGE_BYTES_MAX, MERGE_ITEMS_MAX},
    strong_tables::{Applied, ApplyChanges, Continuation, Follow, ItemChange},
};
use stator_format::first_version;
use stator_item::{Timestamp, size};
use stator_rows::{
    ReadError,
    items::{Image, item_row_key, written_rows},
};
use std::collections::VecDeque;

/// The shared table that a partition follows, if any, and its position there.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Follower {
    /// The latest [`Follow`].
    pub(crate) follow: Follow,
    /// For each key, the last change record of the shared table that is reflected here. The successors of a split
    /// continue their source's sequence numbers, so these positions outlast the splits of both tables.
    positions: Positions,
}

/// A change of a [`Follower`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "nearly every change is the large one")]
pub enum FollowerChange {
    /// Starts or stops following, without any position.
    Follow(Follow),
    /// Raises the positions of a span.
    Advance(KeySpan, SequenceNumber),
}

first_version!(1, Follower => "position in a shared table", FollowerChange => "change of a position in a shared table");

impl Follower {
    fn change(&mut self, change: FollowerChange) {
        match change {
            FollowerChange::Follow(follow) => *self = Follower { follow, positions: Positions::default() },
            FollowerChange::Advance(span, up_to) => self.positions.raise(span, up_to),
        }
    }
}

impl Part for Follower {
    const TAGS: &'static [u8] = &[tag::FOLLOWER];
    type Change = FollowerChange;
    type InFlight = InFlight;
    type Read = ();

    fn load_row(&mut self, _tag: u8, _rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        *self = stored(value)?;
        Ok(())
    }

    fn for_reads(&self) {}

    fn apply(&mut self, change: FollowerChange, at: &mut ApplyContext<'_>) {
        self.change(change);
        self.write_rows(at);
    }

    fn close(&mut self, at: &mut ApplyContext<'_>) {
        if std::mem::take(self) != Follower::default() {
            at.delete(tag::FOLLOWER, &[]);
        }
    }

    fn split(&self, _at: &Split) -> (Follower, Follower) {
        (self.clone(), self.clone())
    }

    /// Both sources have the same [`Follow`], or the merge would have been cancelled.
    fn merge(left: &Follower, right: &Follower, at: &Merge) -> Follower {
        let mut merged = left.clone();
        for (span, position) in right.positions.ranges(at.right.span) {
            merged.positions.update(span, |old| *old = position);
        }
        merged
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        if *self != Follower::default() {
            at.put(tag::FOLLOWER, &[], self);
        }
    }
}

/// The changes of a [`Follower`] that the leader has evaluated but not yet applied, in log order.
#[derive(Debug, Default)]
pub struct InFlight(VecDeque<(EntryNumber, FollowerChange)>);

impl parts::InFlight<FollowerChange> for InFlight {
    fn add(&mut self, entry: EntryNumber, change: &FollowerChange) {
        self.0.push_back((entry, *change));
    }

    fn release(&mut self, applied: EntryNumber) {
        while self.0.pop_front_if(|(entry, _)| *entry <= applied).is_some() {}
    }
}

/// Returns whether the partition belongs to a replica table, so that it may lack acknowledged writes.
pub fn follows_shared_table(state: &PartitionState) -> bool {
    state.parts.follower.follow.group.is_some()
}

impl Effects {
    /// Returns whether these effects make the partition follow a shared table.
    pub fn starts_following(&self) -> bool {
        let starts = |change: &PartChange| {
            matches!(change, PartChange::Follower(FollowerChange::Follow(Follow { group: Some(_), .. })))
        };
        self.parts.iter().any(starts)
    }
}

impl EvalReader<'_> {
    /// Like [`follows_shared_table`], including the changes that are not applied yet.
    pub(crate) fn follows_shared_table(&mut self) -> bool {
        if self.in_flight().follower.0.is_empty() {
            return follows_shared_table(self.state());
        }
        self.follower().follow.group.is_some()
    }

    fn follower(&mut self) -> Follower {
        let mut follower = self.state().parts.follower.clone();
        for (entry, change) in &self.in_flight().follower.0 {
            self.depend_on(*entry);
            follower.change(*change);
        }
        follower
    }
}

impl Write for Follow {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if reader.is_closed() {
            return Ok(ctx.refused(Refusal::NoSuchTable));
        }
        let known = reader.follower().follow;
        let is_newer = self.version > known.version;
        if !is_newer && self.group != known.group {
            return Ok(ctx.refused(Refusal::Invalid("the table's consistency mode was changed later".to_owned())));
        }
        let parts = vec![PartChange::Follower(FollowerChange::Follow(*self))];
        let effects = is_newer.then(|| Effects { parts, ..Effects::default() });
        Ok((effects, ctx.timestamp, Ok(Reply::Drained(!reader.has_intents()))))
    }
}

impl Write for ApplyChanges {
    fn rows_needed(&self, table: &TableDescription) -> Vec<Vec<u8>> {
        written_rows(self.changes.iter().take(MERGE_ITEMS_MAX).map(|change| &change.key), table)
    }

    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        write::into_outcome(ctx, apply_changes(self, ctx, reader))
    }
}

fn apply_changes(
    batch: &ApplyChanges,
    ctx: &EvalContext<'_>,
    reader: &mut EvalReader<'_>,
) -> Result<Outcome, WriteError> {
    let &ApplyChanges { group, span, continuation, mut up_to, ref changes } = batch;
    reader.table_for(span.last)?;
    let (table, Follower { follow, positions }) = (reader.table_for(span.first)?, reader.follower());
    if span.first > span.last || follow.group != Some(group) {
        return Err(Refusal::Invalid("the table does not follow that shared table".to_owned()).into());
    }
    let refused = match continuation {
        Continuation::After(after) if positions.lowest(span) < after => Some(Applied::Gap),
        Continuation::Copy if positions.lowest(span) < up_to => Some(Applied::Gap),
        Continuation::Copy if positions.highest(span) > up_to => Some(Applied::Outdated),
        _ => None,
    };
    if let Some(refused) = refused {
        return Ok((None, ctx.timestamp, Ok(Reply::Applied(refused))));
    }
    let (mut effects, mut applied, mut bytes, mut timestamp) = (Effects::default(), Applied::All, 0, ctx.timestamp);
    for (index, change) in (0..).zip(changes) {
        if index as usize == MERGE_ITEMS_MAX || bytes >= MERGE_BYTES_MAX {
            (applied, up_to) = (Applied::First(index), changes[index as usize - 1].sequence);
            break;
        }
        if !span.contains(change.key.position()) {
            return Err(Refusal::Invalid("a change is outside the span of its batch".to_owned()).into());
        }
        if continuation != Continuation::Copy && change.sequence <= positions.get(change.key.position()) {
            continue;
        }
        // A batch may delete an item and create it again, and backups order an item's changes by their versions.
        timestamp = timestamp.next(ctx.now.wall_ms, ctx.now.node);
        if let Some(item_effects) = write_item(table, change, timestamp, reader)? {
            reader.record_writes(&item_effects.rows);
            bytes += item_effects.bytes();
            effects.items.push(item_effects.into());
        }
    }
    if positions.lowest(span) < up_to {
        effects.parts.push(PartChange::Follower(FollowerChange::Advance(span, up_to)));
    }
    Ok(((effects != Effects::default()).then_some(effects), timestamp, Ok(Reply::Applied(applied))))
}

/// Returns the effects of one change, or `None` if the item already is in that state.
fn write_item(
    table: &TableDescription,
    ItemChange { key, item, by, .. }: &ItemChange,
    now: Timestamp,
    reader: &mut EvalReader<'_>,
) -> Result<Option<Effects>, WriteError> {
    // A `ReadError` would stop this replica for damage in another region's data.
    if item.as_ref().is_some_and(|item| size::item_size_encoded(item).is_err()) {
        return Err(Refusal::Invalid("a changed item has an invalid encoding".to_owned()).into());
    }
    let row_key = item_row_key(table, key);
    let (replaced, old) = write::old_image(reader, &row_key)?;
    let images = Images { old, new: item.clone().map(Image::of_encoded).transpose()? };
    if images.are_equal() {
        return Ok(None);
    }
    let (version, options) = (reader.version(now, replaced), &WriteOptions { by: *by, ..WriteOptions::default() });
    let target = Target { table, key, row_key, replaced, version, options, is_accepted: false };
    Ok(Some(images.effects_of(target, reader)?.effects))
}
