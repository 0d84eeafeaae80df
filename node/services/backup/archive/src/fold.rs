//! Folds (collapses) a partition's logged changes into one change per item, in bounded memory. Items that do not fit
//! are left for another pass over the same log segments.

use crate::ItemChange;
use bytes::Bytes;
use stator_mutants::{Mutant, is};
use std::collections::BTreeMap;

/// Approximate memory overhead in bytes of one item's combined change, without its key and its old and new images.
const ITEM_BYTES: usize = 200;

/// Selects which logged changes are combined into one change per item, and the form of the result. Times are in
/// milliseconds since the Unix epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FoldMode {
    /// Reconstructs the state at this time of each item that has a logged change. The state is returned as the `new`
    /// image of the item's combined change.
    At(u64),
    /// For each item that changed after the first time and up to the second, yields the image before those changes, the
    /// image after them, and the time of the last change.
    Between(u64, u64),
}

/// Combines the logged changes of each item into a single change. Covers the items after a given key, as many as fit in
/// the memory limit. Changes must be added in log order, but a range of the log may be added again.
#[derive(Debug)]
pub struct Fold {
    after: Bytes,
    /// Items from this key on are left for another pass. `None` if no item is.
    end: Option<Bytes>,
    items: BTreeMap<Bytes, ItemChange>,
    bytes: usize,
    bytes_max: usize,
    has_seen_later: bool,
}

impl Fold {
    /// Creates an empty set of combined changes for the item keys greater than `after`. The set uses at most about
    /// `bytes_max` bytes of memory.
    pub fn new(after: Bytes, bytes_max: usize) -> Fold {
        Fold { after, end: None, items: BTreeMap::new(), bytes: 0, bytes_max, has_seen_later: false }
    }

    /// Leaves the items from the key `end` on, if there is one, for another pass.
    pub fn ending_at(self, end: Option<Bytes>) -> Fold {
        Fold { end, ..self }
    }

    /// Combines one logged change with the earlier changes of its item. If the memory limit is exceeded, drops the
    /// items with the greatest keys.
    pub fn add(&mut self, change: &ItemChange, mode: FoldMode) {
        let is_later = matches!(mode, FoldMode::At(at_ms) if change.at_ms > at_ms)
            || (self.has_seen_later && is(Mutant::StopReplayAtFirstLaterChange));
        self.has_seen_later |= is_later;
        if change.key <= self.after || self.end.as_ref().is_some_and(|end| change.key >= end) {
            return;
        }
        // Copy the item images, because a slice would keep the whole log segment in memory.
        let own = |image: &Option<Bytes>| image.as_deref().map(Bytes::copy_from_slice);
        let (old, new) = match (mode, self.items.get(&change.key)) {
            (FoldMode::At(_), Some(_)) if is_later => return,
            (FoldMode::At(_), None) if is_later => (None, own(&change.old)),
            (FoldMode::At(_), _) => (None, own(&change.new)),
            (FoldMode::Between(after_ms, up_to_ms), _) if change.at_ms <= after_ms || change.at_ms > up_to_ms => return,
            (FoldMode::Between(..), Some(known)) => (known.old.clone(), own(&change.new)),
            (FoldMode::Between(..), None) => (own(&change.old), own(&change.new)),
        };
        let folded = ItemChange { key: Bytes::copy_from_slice(&change.key), at_ms: change.at_ms, old, new };
        self.bytes += bytes_of(&folded);
        self.bytes -= self.items.insert(folded.key.clone(), folded).as_ref().map_or(0, bytes_of);
        while self.bytes > self.bytes_max
            && self.items.len() > 1
            && let Some((key, last)) = self.items.pop_last()
        {
            self.bytes -= bytes_of(&last);
            self.end = Some(key);
        }
    }

    /// Returns the first key that needs another pass over the log, or `None` if this pass covers all items.
    pub fn end(&self) -> Option<&Bytes> {
        self.end.as_ref()
    }

    /// Returns the smallest item key that has a combined change.
    pub fn first_key(&self) -> Option<&Bytes> {
        self.items.keys().next()
    }

    /// Removes and returns the combined change of the item with the smallest key.
    pub fn pop(&mut self) -> Option<ItemChange> {
        self.items.pop_first().map(|(_, change)| change)
    }
}

fn bytes_of(change: &ItemChange) -> usize {
    ITEM_BYTES + change.bytes()
}
