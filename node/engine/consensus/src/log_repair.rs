//! Reconciles a replica's Raft log with its state machine after a crash.

use crate::{LogPosition, log_store::LogStore};
use stator_environment::DiskError;

/// Resets the log to the applied position if a crash left the state ahead of the log. This can happen because entries
/// are applied once a quorum has them, possibly before the local fsync. Fails if the state is behind the purged
/// position, which cannot be repaired.
pub(crate) fn repair_log(log: &LogStore, applied: Option<LogPosition>) -> Result<(), DiskError> {
    let purged = log.summary()?.applied_mark();
    if applied < purged {
        let reason = format!("the state is at {applied:?}, but the log is already purged up to {purged:?}");
        return Err(DiskError::Damaged(reason));
    }
    match applied {
        Some(applied) if purged != Some(applied) && log.term_at(applied.index)? != Some(applied.term) => {
            log.reset_to(applied);
            Ok(())
        }
        _ => Ok(()),
    }
}
