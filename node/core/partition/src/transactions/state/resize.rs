//! The transaction state of the successors of a split or merge.

use super::{Aborted, Transactions};
use crate::{
    keys::tag,
    parts::{ApplyContext, Merge, Split},
    transactions::{journal::Journal, requests::Requests},
};
use stator_commands::transactions::TransactionId;
use stator_item::KeyPosition;

/// Returns the state of the successor that `owns` a part of the source's keys.
///
/// Intents follow their item. Decisions do not name the first item of their transaction, so both successors get
/// them, and each finishes and drops its copy of a commit record.
pub(super) fn half(source: &Transactions, at: &Split, owns: impl Fn(KeyPosition) -> bool) -> Transactions {
    let mut half = Transactions { aborted: source.aborted.clone(), ..Transactions::default() };
    half.open.committed = source.open.committed.clone();
    for (row_key, intent) in source.open.intents.iter().filter(|(_, intent)| owns(intent.key.position())) {
        half.add_intent(row_key.clone(), intent.clone());
    }
    half.requests = source.requests.clone();
    half.journal = Journal::of(&half.open, at.progress.last_entry);
    half
}

/// Returns the state of the successor of a merge.
pub(super) fn union(sources: [&Transactions; 2], at: &Merge) -> Transactions {
    let mut merged = Transactions::default();
    // The successor has the higher low-water mark, below which a transaction without a record counts as aborted.
    let mark = TransactionId::first_of(at.left.low_water_mark_ms.max(at.right.low_water_mark_ms));
    for source in sources {
        merged.aborted.extend(source.aborted.range(mark..));
        merged.open.committed.extend(source.open.committed.clone());
        for (row_key, intent) in &source.open.intents {
            merged.add_intent(row_key.clone(), intent.clone());
        }
    }
    merged.requests = Requests::merge(&sources[0].requests, &sources[1].requests);
    merged.journal = Journal::of(&merged.open, at.left.last_entry.max(at.right.last_entry));
    merged
}

/// Writes rows that load to the same records. The journal's rows are laid out as for a successor.
pub(super) fn write_rows(state: &Transactions, at: &mut ApplyContext<'_>) {
    Journal::of(&state.open, at.progress.last_entry).write_rows(&state.open, at);
    for transaction in &state.aborted {
        at.put(tag::ABORTED, &transaction.to_bytes(), &Aborted);
    }
    if state.requests != Requests::default() {
        state.requests.write_row(at);
    }
}
