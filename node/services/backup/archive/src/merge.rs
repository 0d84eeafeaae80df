//! Reconstructs a partition's items at a point in time, in key order, by applying the logged changes (folded into one
//! per item) to the rows of the base snapshot.

use crate::{Fold, Row};
use bytes::Bytes;
use std::collections::VecDeque;

/// The result of [`Merge::next`]: output rows, or the input that the merge needs to continue.
#[derive(PartialEq, Eq, Debug)]
pub enum MergeStep {
    /// The next items, in key order.
    Rows(Vec<Row>),
    /// The caller must pass the next base snapshot file to [`Merge::add_rows`].
    NeedsRows,
    /// The caller must combine the changes of all log segments into one change per item, and pass the result to
    /// [`Merge::set_fold`]. It must use [`FoldMode::At`](crate::FoldMode::At) and start after this key.
    NeedsFold(Bytes),
    /// All items have been returned.
    Done,
}

/// Merges a partition's base snapshot with its logged changes, combined into one per item. It does no I/O, and asks the
/// caller for input instead.
#[derive(Debug)]
pub struct Merge {
    /// All items up to and including this key have been returned.
    after: Bytes,
    rows: VecDeque<Row>,
    has_all_rows: bool,
    fold: Option<Fold>,
}

impl Merge {
    /// Starts merging the base snapshot with the logged changes, for the items whose keys are greater than `after`.
    pub fn new(after: Bytes) -> Merge {
        Merge { after, rows: VecDeque::new(), has_all_rows: false, fold: None }
    }

    /// Supplies the rows of the next base snapshot file, or `None` if there are no more files.
    pub fn add_rows(&mut self, rows: Option<Vec<Row>>) {
        self.has_all_rows = rows.is_none();
        self.rows.extend(rows.into_iter().flatten().filter(|row| row.key > self.after));
    }

    /// Supplies the logged changes, combined into one per item, that [`MergeStep::NeedsFold`] asked for.
    pub fn set_fold(&mut self, fold: Fold) {
        self.fold = Some(fold);
    }

    /// Returns the next batch of rows, or a request for input. A batch ends at the latest with the row that reaches
    /// `bytes_max`.
    pub fn next(&mut self, bytes_max: usize) -> MergeStep {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max {
            match self.next_item() {
                Ok(None) => {}
                Ok(Some(row)) => {
                    bytes += row.key.len() + row.item.len();
                    batch.push(row);
                }
                Err(step) if batch.is_empty() => return step,
                Err(_) => break,
            }
        }
        MergeStep::Rows(batch)
    }

    /// Returns the item with the next key, or `None` if that item did not exist at the requested time.
    fn next_item(&mut self) -> Result<Option<Row>, MergeStep> {
        if self.rows.is_empty() && !self.has_all_rows {
            return Err(MergeStep::NeedsRows);
        }
        let copied = self.rows.front().map(|row| &row.key);
        // Use a base snapshot row only if the logged changes have been loaded for all keys up to the row's key.
        // Otherwise changes to the row could be missed.
        let is_exhausted = |fold: &mut Fold| {
            fold.first_key().is_none() && fold.end().is_some_and(|end| copied.is_none_or(|copied| copied >= end))
        };
        self.fold.take_if(is_exhausted);
        let Some(fold) = &mut self.fold else { return Err(MergeStep::NeedsFold(self.after.clone())) };
        let is_changed = fold.first_key().is_some_and(|changed| copied.is_none_or(|copied| changed <= copied));
        let (key, item) = match is_changed.then(|| fold.pop()).flatten() {
            Some(change) => {
                self.rows.pop_front_if(|row| row.key == change.key);
                (change.key, change.new)
            }
            None => self.rows.pop_front().map(|row| (row.key, Some(row.item))).ok_or(MergeStep::Done)?,
        };
        self.after = key.clone();
        Ok(item.map(|item| Row { key, item }))
    }
}
