//! Turns committed Raft entries into row writes. Runs on every replica, one entry at a time.
//!
//! Guarantees:
//! - The same entries produce the same writes and the same state on every replica.
//! - An entry has no effect unless it was evaluated in its log term, on top of the last entry that had an effect.
//! - Once `writes` are stored, the stored state rows match the in-memory state.
//!
//! This module only handles bytes. It evaluates no conditions or expressions.

#[cfg(test)]
mod tests;

use crate::{
    change_log::trim_gaps,
    effects::{CountChange, Effects, Entry, ItemEffects, StateChange},
    keys::{self, tag},
    parts::{ApplyContext, Parts},
    resize,
    state::{PartitionState, RememberedIds, WrittenBytes},
};
use stator_changelog::{ChangeRecord, encode_record};
use stator_commands::{EntryNumber, items::IndexCount};
use stator_item::{Bounds, IndexNumber, Timestamp};
use stator_mutants::Mutant;
use stator_rows::{FamilyKind, RowChange, RowWrite, RowWrites};
use std::sync::Arc;

/// Whether applying a Raft entry changed the partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The Raft entry's changes were applied.
    HadEffect,
    /// The Raft entry was skipped, because the leader computed its changes in another term or after a different
    /// preceding entry. Its commands must be evaluated again.
    NoEffect,
}

/// The result of applying a Raft entry. Whatever the outcome, the replica stores its applied log position in the same
/// write batch.
#[derive(Clone, PartialEq, Debug)]
pub struct ApplyResult {
    /// The row changes to store. Empty if the entry had no effect.
    pub writes: RowWrites,
    /// Whether the entry was applied or skipped.
    pub outcome: Outcome,
}

/// Applies an entry that was committed in `log_term`.
///
/// # Panics
/// Panics if the entry violates an invariant that evaluation must maintain. Stopping the node is better than storing
/// wrong data.
pub fn apply(entry: Entry, log_term: u64, state: &mut PartitionState) -> ApplyResult {
    let Entry { term, number, after, timestamp, effects } = entry;
    let is_of_term = term == log_term || stator_mutants::is(Mutant::SkipTermGuard);
    let follows = after == state.last_entry() || stator_mutants::is(Mutant::SkipPredecessorCheck);
    if !is_of_term || !follows {
        return ApplyResult { writes: RowWrites::default(), outcome: Outcome::NoEffect };
    }
    assert!(timestamp > state.last_timestamp(), "a partition's timestamps must increase");
    assert!(number > after, "an entry's number must be greater than its predecessor's");
    let mut writes = RowWrites::default();
    let (mut counted, mut may_trim, was_retired) = (false, false, state.resize.phase.is_retired());
    for effects in effects {
        may_trim |= effects.state.is_some() || !effects.parts.is_empty();
        counted |= apply_effects(effects, (number, timestamp), state, &mut writes);
    }
    if let Some(ids) = state.remembered.close_row(number) {
        let row = stator_format::encode(&ids, ids.0.len() * 64);
        writes.put(FamilyKind::State, keys::dedup_key(state.partition, number), row);
    }
    change_parts(state, timestamp, &mut writes, |parts, at| parts.end_entry(number, at));
    if may_trim {
        trim(state, &mut writes);
    }
    if counted {
        state.write_counts(&mut writes);
    }
    state.progress.last_entry = number;
    state.progress.last_timestamp = timestamp;
    state.write_progress(&mut writes);
    assert!(!was_retired || !writes.changes.iter().any(changes_items), "a retired partition must not write item rows");
    ApplyResult { writes, outcome: Outcome::HadEffect }
}

fn changes_items(change: &RowChange) -> bool {
    let (RowChange::Put { family, .. } | RowChange::Delete { family, .. } | RowChange::DeleteRange { family, .. }) =
        change;
    *family == FamilyKind::Items
}

/// Runs `change` on the state of the partition's subsystems, such as streams and transactions (`Parts`), with the
/// context that it needs to write rows.
fn change_parts(
    state: &mut PartitionState,
    timestamp: Timestamp,
    writes: &mut RowWrites,
    change: impl FnOnce(&mut Parts, &mut ApplyContext<'_>),
) {
    let (now_ms, is_retired) = (timestamp.physical_ms(), state.resize.phase.is_retired());
    let PartitionState { partition, progress, parts, .. } = state;
    change(parts, &mut ApplyContext { partition: *partition, progress, now_ms, is_retired, writes });
}

/// Applies the changes that the leader computed for one command. Returns whether the item or byte counters changed.
fn apply_effects(
    effects: Effects,
    (entry, timestamp): (EntryNumber, Timestamp),
    state: &mut PartitionState,
    writes: &mut RowWrites,
) -> bool {
    let Effects { rows, counts, change, has_deltas, dedup_record, state: changed, parts: changes, items } = effects;
    assert!(rows.is_empty() && items.is_empty() || !state.is_closed(), "rows must not be written to a deleted table");
    let mut counted = false;
    let command_effects = ItemEffects { rows, counts, change, has_deltas, is_prepared: false };
    for item in items.into_iter().chain([command_effects]) {
        counted |= apply_item(item, (entry, timestamp), state, writes);
    }
    for change in changes {
        change_parts(state, timestamp, writes, |parts, at| parts.apply(change, at));
    }
    if let Some(remembered) = dedup_record {
        state.remembered.insert(remembered);
    }
    counted |= changed == Some(StateChange::Close);
    if let Some(change) = changed {
        change_state(change, (entry, timestamp), state, writes);
    }
    counted
}

/// Applies the changes that the leader computed for one item. Returns whether the item or byte counters changed.
fn apply_item(
    mut item: ItemEffects,
    (entry, timestamp): (EntryNumber, Timestamp),
    state: &mut PartitionState,
    writes: &mut RowWrites,
) -> bool {
    item.restore_copies(|key| {
        &state.parts.prepared_item(key).expect("a prepared item is stored as long as its intent exists")[..]
    });
    let ItemEffects { rows, counts, change, .. } = item;
    for RowWrite { key, value } in rows {
        match value {
            Some(value) => writes.put(FamilyKind::Items, key, value),
            None => {
                state.record_delete(&key, entry);
                writes.delete(FamilyKind::Items, key);
            }
        }
    }
    for change in &counts {
        count(change, state);
        if change.index == IndexNumber::ITEMS && change.items < 0 {
            state.progress.last_delete = entry;
        }
    }
    if let Some(change) = change {
        // Assign the change record's sequence number at apply time, so that the leader can propose a Raft entry without
        // knowing how many change records precede it.
        let sequence = state.progress.last_change.next();
        state.progress.last_change = sequence;
        // Use the Raft entry's timestamp as the creation time, because it always increases. The timestamp in a
        // transaction's change record can be earlier than that of the previous record.
        let record = encode_record(&ChangeRecord { sequence, created_ms: timestamp.physical_ms(), ..change });
        if let Some((before, bytes)) = state.log_size.write(sequence, state.progress.change_bytes) {
            let row = stator_format::encode(&WrittenBytes(bytes), 10);
            writes.put(FamilyKind::State, keys::log_mark_key(state.partition, before), row);
        }
        state.progress.change_bytes += record.len() as u64;
        writes.put(FamilyKind::Changes, keys::change_key(state.partition, sequence), record);
    }
    !counts.is_empty()
}

fn count(change: &CountChange, state: &mut PartitionState) {
    let counted = state.counts.entry(change.index).or_default();
    let add = |count: u64, change: i64| match state.resize.has_estimated_counts {
        true => count.wrapping_add_signed(change),
        false => count
            .checked_add_signed(change)
            .expect("a counter is below zero: an effect was applied twice or not at all"),
    };
    *counted = IndexCount {
        index: change.index,
        items: add(counted.items, change.items),
        bytes: add(counted.bytes, change.bytes),
    };
}

fn change_state(
    change: StateChange,
    (entry, timestamp): (EntryNumber, Timestamp),
    state: &mut PartitionState,
    writes: &mut RowWrites,
) {
    match change {
        StateChange::Describe(table) => {
            let row = stator_format::encode(&*table, 512);
            writes.put(FamilyKind::State, keys::state_key(state.partition, tag::DESCRIPTION, &[]), row);
            // A partition that a restore has built has items before its first description.
            let has_items = !state.counts.is_empty() && !stator_mutants::is(Mutant::BuildWithoutBackfill);
            let is_first = state.description.is_none() && !has_items;
            change_parts(state, timestamp, writes, |parts, at| parts.apply_description(&table, is_first, at));
            state.description = Some(Arc::new(*table));
        }
        StateChange::Close => close(state, timestamp, writes),
        StateChange::TrimGaps => trim_gaps(state, writes),
        StateChange::Resize(step) => resize::apply(&step, (entry, timestamp), state, writes),
        StateChange::CorrectCounts(differences) => resize::correct_counts(&differences, state, writes),
        StateChange::AdvanceLowWaterMark { start_ms } => {
            state.progress.low_water_mark_ms = state.progress.low_water_mark_ms.max(start_ms);
            if let Some(last) = state.remembered.forget_below(start_ms) {
                writes.delete_range(FamilyKind::State, keys::dedup_bounds_up_to(state.partition, last));
            }
            change_parts(state, timestamp, writes, |parts, at| parts.advance_low_water_mark(start_ms, at));
        }
    }
}

/// Deletes the rows and state of a deleted table. Keeps the data that is still needed: the change log, the state of its
/// consumers, and transaction decisions.
fn close(state: &mut PartitionState, timestamp: Timestamp, writes: &mut RowWrites) {
    for bounds in state.items_bounds() {
        writes.delete_range(FamilyKind::Items, bounds);
    }
    writes.delete_range(FamilyKind::State, keys::tag_bounds(state.partition, tag::DEDUP));
    state.remembered = RememberedIds::default();
    state.counts.clear();
    change_parts(state, timestamp, writes, Parts::close);
    state.progress.closed = true;
}

/// Deletes the change records that all consumers have processed.
fn trim(state: &mut PartitionState, writes: &mut RowWrites) {
    let last_change = state.progress.last_change;
    let passed = state.parts.consumed_up_to().filter(|_| !stator_mutants::is(Mutant::TrimUnread));
    let last = passed.map_or(last_change, |passed| passed.min(last_change));
    if last < state.progress.first_change {
        return;
    }
    let first_kept = last.next();
    let start = keys::change_key(state.partition, state.progress.first_change).to_vec();
    let bounds: Bounds = (start, Some(keys::change_key(state.partition, first_kept).to_vec()));
    writes.delete_range(FamilyKind::Changes, bounds);
    state.progress.first_change = first_kept;
    for record in state.log_size.trim(first_kept, last_change) {
        writes.delete(FamilyKind::State, keys::log_mark_key(state.partition, record));
    }
}
