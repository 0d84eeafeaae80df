//! Builds the first states of a resize's successors from the final states of its sources.

use super::{ResizeState, write_row};
use crate::{
    keys::{self, tag},
    parts::{ApplyContext, Merge, Parts, Split, stored},
    state::{PartitionState, Progress, StateLoader},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{PartitionDescription, ResizePlan};
use stator_commands::{EntryNumber, items::IndexCount};
use stator_item::{IndexNumber, PartitionId};
use stator_rows::{FamilyKind, ReadError, RowChange, RowWrites};
use std::collections::BTreeMap;

/// A source's state at the moment of its retirement.
#[derive(Clone, PartialEq, Debug)]
pub struct FinalState {
    /// The plan that retired the source.
    pub plan: ResizePlan,
    /// The state, without the sizes of the change log and the remembered command ids.
    pub state: PartitionState,
    /// The rows of the remembered ids. They stay encoded, because decoding them would be most of a split's delay.
    id_rows: Vec<Bytes>,
}

/// The stored form of a [`FinalState`]: the plan, and the state rows by key.
#[derive(Serialize, Deserialize)]
struct StoredFinalState(ResizePlan, BTreeMap<Bytes, Bytes>);

stator_format::first_version!(1, StoredFinalState => "final state of a retired partition");

impl FinalState {
    pub(super) fn encode(plan: &ResizePlan, state: &PartitionState) -> Vec<u8> {
        let id_rows: Vec<Bytes> =
            state.remembered.encode_rows(state.last_entry()).into_iter().map(Into::into).collect();
        let rows = state_rows(state, &id_rows).changes.into_iter().filter_map(|change| match change {
            RowChange::Put { family: FamilyKind::State, key, value } => Some((key, value)),
            _ => None,
        });
        stator_format::encode(
            &StoredFinalState(plan.clone(), rows.collect()),
            1_024 + id_rows.iter().map(Bytes::len).sum::<usize>(),
        )
    }

    /// Decodes the value of the row at [`keys::final_state_key`]. Fails if it is corrupt.
    pub fn decode(partition: PartitionId, row: &[u8]) -> Result<FinalState, ReadError> {
        let StoredFinalState(plan, rows) = stored(row)?;
        let (mut loader, mut id_rows) = (StateLoader::default(), Vec::new());
        for (key, value) in rows {
            match keys::parse_state_key(partition, &key) {
                Some((tag::DEDUP, _)) => id_rows.push(value),
                _ => loader.load_row(partition, &key, &value)?,
            }
        }
        let state = loader.finish(partition)?.ok_or_else(|| ReadError::damaged("final state", "it has no rows"))?;
        Ok(FinalState { plan, state, id_rows })
    }
}

/// Returns the writes of the first state rows of the plan's successors, given the final states of its sources in the
/// plan's order.
///
/// # Panics
/// Panics unless there are one source and two successors, or two sources and one successor.
pub fn successor_rows(plan: &ResizePlan, sources: Vec<FinalState>) -> Vec<RowWrites> {
    let (states, id_rows): (Vec<_>, Vec<_>) = sources.into_iter().map(|source| (source.state, source.id_rows)).unzip();
    let id_rows = id_rows.concat();
    let rows_of = |mut state: PartitionState| {
        // The rows of later entries must follow the inherited rows.
        state.progress.last_entry = state.last_entry().max(EntryNumber(id_rows.len() as u64));
        state_rows(&state, &id_rows)
    };
    successor_states(plan, &states).into_iter().map(rows_of).collect()
}

/// Returns the writes of all rows of a state, except for the sizes of its change log. `id_rows` takes the place of the
/// state's remembered ids.
fn state_rows(state: &PartitionState, id_rows: &[Bytes]) -> RowWrites {
    let (partition, mut writes) = (state.partition, state.first_rows());
    if let Some(table) = state.description() {
        writes.put(
            FamilyKind::State,
            keys::state_key(partition, tag::DESCRIPTION, &[]),
            stator_format::encode(&**table, 512),
        );
    }
    state.write_counts(&mut writes);
    for (number, ids) in (0..).zip(id_rows) {
        writes.put(FamilyKind::State, keys::dedup_key(partition, EntryNumber(number)), ids.clone());
    }
    write_row(state, &mut writes);
    let (progress, now_ms) = (&state.progress, state.last_timestamp().physical_ms());
    state.parts.write_rows(&mut ApplyContext { partition, progress, now_ms, is_retired: false, writes: &mut writes });
    writes
}

/// Returns the first states of the plan's successors, without their remembered ids.
pub(crate) fn successor_states(plan: &ResizePlan, sources: &[PartitionState]) -> Vec<PartitionState> {
    let now_ms = sources.iter().map(|source| source.last_timestamp().physical_ms()).max().unwrap_or(0);
    match (sources, plan.successors.as_slice()) {
        ([source], [left, right]) => {
            let (position, progress, partitions) = (right.span.first, source.progress.clone(), (left.id, right.id));
            let parts = source.parts.split(&Split { position, progress, partitions, now_ms });
            let (mut left, mut right) = (successor(left, sources, parts.0), successor(right, sources, parts.1));
            estimate_counts(source, &mut left, &mut right);
            vec![left, right]
        }
        ([left, right], [merged]) => {
            let (ids, partition) = ((left.partition, right.partition), merged.id);
            let at =
                Merge { left: left.progress.clone(), right: right.progress.clone(), sources: ids, partition, now_ms };
            let mut merged = successor(merged, sources, Parts::merge(&left.parts, &right.parts, &at));
            for count in sources.iter().flat_map(|source| source.counts.values()) {
                add_wrapping(&mut merged.counts, count);
            }
            merged.resize.has_estimated_counts = sources.iter().any(|source| source.resize.has_estimated_counts);
            vec![merged]
        }
        _ => panic!("a resize must split one partition in two, or merge two into one"),
    }
}

/// Returns a successor's state without its counts. All positions continue after those of the sources, because versions
/// of items and sequence numbers of records must keep increasing.
fn successor(description: &PartitionDescription, sources: &[PartitionState], parts: Parts) -> PartitionState {
    let mut state = PartitionState::new(description.id, description.table, description.span);
    for PartitionState { progress: source, .. } in sources {
        let progress = &state.progress;
        state.progress = Progress {
            last_entry: progress.last_entry.max(source.last_entry),
            last_delete: progress.last_delete.max(source.last_delete),
            last_timestamp: progress.last_timestamp.max(source.last_timestamp),
            low_water_mark_ms: progress.low_water_mark_ms.max(source.low_water_mark_ms),
            last_change: progress.last_change.max(source.last_change),
            ..progress.clone()
        };
    }
    state.progress.first_change = state.progress.last_change.next();
    state.description = sources.first().and_then(|source| source.description.clone());
    let predecessors = sources.iter().map(PartitionState::partition).collect();
    state.resize = ResizeState { predecessors, ..ResizeState::default() };
    state.parts = parts;
    state
}

/// Divides the source's counts in proportion to the successors' tokens, or in half after a cut inside a token. Their
/// sum stays as it was.
fn estimate_counts(source: &PartitionState, left: &mut PartitionState, right: &mut PartitionState) {
    let width = |state: &PartitionState| state.span().token_count().cast_signed();
    let (part, whole) = if right.span().first.is_token_start() { (width(left), width(source)) } else { (1, 2) };
    let share = |value: u64| (i128::from(value.cast_signed()) * part / whole) as u64;
    for (&index, count) in &source.counts {
        let (items, bytes) = (share(count.items), share(count.bytes));
        left.counts.insert(index, IndexCount { index, items, bytes });
        let (items, bytes) = (count.items.wrapping_sub(items), count.bytes.wrapping_sub(bytes));
        right.counts.insert(index, IndexCount { index, items, bytes });
    }
    let is_empty = source.counts.values().all(|count| count.items == 0 && count.bytes == 0);
    let is_exact = is_empty && !source.resize.has_estimated_counts;
    (left.resize.has_estimated_counts, right.resize.has_estimated_counts) = (!is_exact, !is_exact);
}

pub(super) fn add_wrapping(counts: &mut BTreeMap<IndexNumber, IndexCount>, change: &IndexCount) {
    let count = counts.entry(change.index).or_insert(IndexCount { index: change.index, items: 0, bytes: 0 });
    count.items = count.items.wrapping_add(change.items);
    count.bytes = count.bytes.wrapping_add(change.bytes);
}
