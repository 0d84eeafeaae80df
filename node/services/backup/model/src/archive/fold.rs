//! Folds (collapses) logged changes into one change per item.

use crate::archive::ItemChange;
use bytes::Bytes;
use stator_mutants::{Mutant, is};
use std::collections::BTreeMap;

/// Approximate memory overhead in bytes of one item's combined change, without its key and its old and new images.
const ITEM_BYTES: usize = 200;

/// Selects which logged changes are combined into one change per item, and the form of the result. Times are in
/// milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FoldMode {
    /// Reconstructs the state at this time of each item that has a logged change. The state is the only image of the
    /// item's combined change, which has none if the item did not exist.
    At(u64),
    /// For each item that changed after the first time and up to the second, yields the image before those changes, the
    /// image after them, and the time of the last change.
    Between(u64, u64),
}

impl FoldMode {
    /// Combines two folded changes of one item, of which `earlier` comes first in the log.
    pub(crate) fn combine(self, earlier: ItemChange, later: ItemChange) -> ItemChange {
        match self {
            FoldMode::At(at_ms) if later.at_ms > at_ms => earlier,
            FoldMode::At(_) => later,
            FoldMode::Between(..) => ItemChange { old: earlier.old, ..later },
        }
    }
}

/// Combines the logged changes of each item into a single change, in memory. Changes must be added in log order, but a
/// range of the log may be added again.
#[derive(Debug, Default)]
pub(crate) struct Fold {
    items: BTreeMap<Bytes, ItemChange>,
    /// The approximate memory use.
    pub bytes: usize,
    has_seen_later: bool,
}

impl Fold {
    pub fn add(&mut self, change: &ItemChange, mode: FoldMode) {
        // Copy the item images, because a slice would keep the whole log segment in memory.
        let own = |image: &Option<Bytes>| image.as_deref().map(Bytes::copy_from_slice);
        let (at_ms, old, new) = match mode {
            FoldMode::At(at_ms) if change.at_ms > at_ms || self.has_seen_later => {
                self.has_seen_later = is(Mutant::StopReplayAtFirstLaterChange);
                (u64::MAX, own(&change.old), None)
            }
            FoldMode::At(_) => (change.at_ms, None, own(&change.new)),
            FoldMode::Between(after_ms, up_to_ms) if change.at_ms <= after_ms || change.at_ms > up_to_ms => return,
            FoldMode::Between(..) => (change.at_ms, own(&change.old), own(&change.new)),
        };
        let mut folded = ItemChange { key: Bytes::copy_from_slice(&change.key), at_ms, old, new };
        if let Some(earlier) = self.items.remove(&change.key) {
            self.bytes -= bytes_of(&earlier);
            folded = mode.combine(earlier, folded);
        }
        self.bytes += bytes_of(&folded);
        self.items.insert(folded.key.clone(), folded);
    }

    /// Removes all combined changes, and returns them in key order.
    pub fn take(&mut self) -> impl Iterator<Item = ItemChange> + use<> {
        self.bytes = 0;
        std::mem::take(&mut self.items).into_values()
    }
}

fn bytes_of(change: &ItemChange) -> usize {
    ITEM_BYTES + change.bytes()
}
