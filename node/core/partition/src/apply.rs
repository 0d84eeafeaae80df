//! Apply: a committed entry becomes row writes. Runs on every replica, for one entry after the other.
//!
//! Guarantees: the same entries give the same writes and the same state on every replica; an entry has no effect unless it was
//! evaluated in its log term and on top of the last entry that had effect; after `writes`, the stored rows of the state are
//! the state. Knows no condition and no expression: bytes in, bytes out.

#[cfg(test)]
mod tests;

use crate::{
    change_log::trim_gaps,
    effects::{CountChange, Effects, Entry, EntryNumber, ItemEffects, RowWrite, StateChange},
    items::IndexCount,
    keys::{self, tag},
    parts::{Applying, Parts},
    rows::{FamilyKind, RowWrites},
    state::{PartitionState, RememberedIds, WrittenBytes},
};
use stator_changelog::{ChangeRecord, encode_record};
use stator_item::{Bounds, IndexNumber, Timestamp};
use stator_mutants::Mutant;
use std::sync::Arc;

/// Whether an entry had effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    HadEffect,
    /// It was evaluated in another term or on another entry: its commands have to be evaluated again.
    Nothing,
}

/// What applying an entry comes to. The replica writes its Raft position in the same batch, whatever the outcome.
#[derive(Clone, PartialEq, Debug)]
pub struct Applied {
    pub writes: RowWrites,
    pub outcome: Outcome,
}

/// Applies an entry that was committed in `log_term`.
///
/// # Panics
/// If the entry breaks an invariant that its evaluation must have kept: wrong data is worse than a stopped node.
pub fn apply(entry: Entry, log_term: u64, state: &mut PartitionState) -> Applied {
    let Entry { term, number, after, timestamp, effects } = entry;
    let is_of_term = term == log_term || stator_mutants::is(Mutant::SkipTermGuard);
    let follows = after == state.last_entry() || stator_mutants::is(Mutant::SkipPredecessorCheck);
    if !is_of_term || !follows {
        return Applied { writes: RowWrites::default(), outcome: Outcome::Nothing };
    }
    assert!(timestamp > state.last_timestamp(), "a partition's timestamps only rise");
    assert!(number > after, "an entry follows the one that it names");
    let mut writes = RowWrites::default();
    let (mut counted, mut may_trim) = (false, false);
    for effects in effects {
        may_trim |= effects.state.is_some() || !effects.parts.is_empty();
        counted |= apply_effects(effects, (number, timestamp), state, &mut writes);
    }
    if let Some(ids) = state.remembered.close_row(number) {
        let row = stator_format::encode(&ids, ids.0.len() * 64);
        writes.put(FamilyKind::State, keys::remembered_key(state.partition, number), row);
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
    Applied { writes, outcome: Outcome::HadEffect }
}

/// Changes what features remember.
fn change_parts(
    state: &mut PartitionState,
    timestamp: Timestamp,
    writes: &mut RowWrites,
    change: impl FnOnce(&mut Parts, &mut Applying<'_>),
) {
    let PartitionState { partition, progress, parts, .. } = state;
    change(parts, &mut Applying { partition: *partition, progress, now_ms: timestamp.physical_ms(), writes });
}

/// Whether counters changed.
fn apply_effects(
    effects: Effects,
    (entry, timestamp): (EntryNumber, Timestamp),
    state: &mut PartitionState,
    writes: &mut RowWrites,
) -> bool {
    let Effects { rows, counts, change, remembered, state: changed, parts: changes, items } = effects;
    assert!(rows.is_empty() && items.is_empty() || !state.is_closed(), "nothing is written to a table that is gone");
    let mut counted = false;
    let of_command = ItemEffects { rows, counts, change, is_prepared: false };
    for item in items.into_iter().chain([of_command]) {
        counted |= apply_item(item, (entry, timestamp), state, writes);
    }
    for change in changes {
        change_parts(state, timestamp, writes, |parts, at| parts.apply(change, at));
    }
    if let Some(remembered) = remembered {
        state.remembered.insert(remembered);
    }
    counted |= changed == Some(StateChange::Close);
    if let Some(change) = changed {
        change_state(change, timestamp, state, writes);
    }
    counted
}

/// Whether counters changed.
fn apply_item(
    item: ItemEffects,
    (entry, timestamp): (EntryNumber, Timestamp),
    state: &mut PartitionState,
    writes: &mut RowWrites,
) -> bool {
    let ItemEffects { mut rows, counts, change, is_prepared } = item;
    if is_prepared && let Some(RowWrite { key, value: Some(value) }) = rows.first_mut() {
        let item = state.parts.prepared_item(key).expect("a promise is kept while its intent stands");
        *value = [&value[..], item].concat().into();
    }
    for RowWrite { key, value } in rows {
        match value {
            Some(value) => writes.put(FamilyKind::Items, key, value),
            None => {
                state.note_delete(&key, entry);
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
        // Numbered here and not in evaluation, so that nothing in flight has to know how many are before it.
        let sequence = state.progress.last_change.next();
        state.progress.last_change = sequence;
        // Entries' timestamps rise, those of transactions' records need not.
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
    let broken = "a counter is below zero: an effect was applied twice or not at all";
    *counted = IndexCount {
        index: change.index,
        items: counted.items.checked_add_signed(change.items).expect(broken),
        bytes: counted.bytes.checked_add_signed(change.bytes).expect(broken),
    };
}

fn change_state(change: StateChange, timestamp: Timestamp, state: &mut PartitionState, writes: &mut RowWrites) {
    match change {
        StateChange::Describe(table) => {
            let row = stator_format::encode(&*table, 512);
            writes.put(FamilyKind::State, keys::state_key(state.partition, tag::DESCRIPTION, &[]), row);
            let is_first = state.description.is_none();
            change_parts(state, timestamp, writes, |parts, at| parts.follow(&table, is_first, at));
            state.description = Some(Arc::new(*table));
        }
        StateChange::Close => close(state, timestamp, writes),
        StateChange::TrimGaps => trim_gaps(state, writes),
        StateChange::RaiseMark { birth_ms } => {
            state.progress.mark_ms = state.progress.mark_ms.max(birth_ms);
            if let Some(last) = state.remembered.forget_below(birth_ms) {
                writes.delete_range(FamilyKind::State, keys::remembered_up_to(state.partition, last));
            }
            change_parts(state, timestamp, writes, |parts, at| parts.raise_mark(birth_ms, at));
        }
    }
}

/// What is still owed stays: the change log, and what features keep of it and of decisions.
fn close(state: &mut PartitionState, timestamp: Timestamp, writes: &mut RowWrites) {
    for bounds in state.items_bounds() {
        writes.delete_range(FamilyKind::Items, bounds);
    }
    writes.delete_range(FamilyKind::State, keys::tag_bounds(state.partition, tag::REMEMBERED));
    state.remembered = RememberedIds::default();
    state.counts.clear();
    change_parts(state, timestamp, writes, Parts::close);
    state.progress.closed = true;
}

/// Drops the change records that everybody has passed.
fn trim(state: &mut PartitionState, writes: &mut RowWrites) {
    let last_change = state.progress.last_change;
    let passed = state.parts.passed().filter(|_| !stator_mutants::is(Mutant::TrimUnread));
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
