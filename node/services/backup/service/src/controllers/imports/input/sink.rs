//! The interface between the input reader and the table that receives its records.

use super::{Batch, Progress, StopReason, Worker};

/// The destination of input batches: a new table for an import, or an existing table for a bulk put.
pub(in crate::controllers::imports) trait Sink: Send {
    const RECORDS_MAX: usize;
    const HAS_CONDITIONS: bool;

    /// Writes a batch and returns how many of its valid records the table rejected. Updates `progress` only on success.
    fn write(
        &mut self,
        worker: &Worker,
        batch: &Batch,
        progress: &mut Progress,
    ) -> impl Future<Output = Result<u64, StopReason>> + Send;

    /// Returns whether the buffered output is large enough to require a checkpoint.
    fn is_full(&self) -> bool;

    /// Stores the buffered items and error output. Called before each checkpoint is saved.
    fn flush(
        &mut self,
        worker: &Worker,
        progress: &mut Progress,
    ) -> impl Future<Output = Result<(), StopReason>> + Send;
}
