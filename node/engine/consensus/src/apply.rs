//! Applies committed entries to a replica's state machine. Each batch has its own task, so that a slow state machine
//! delays neither the driver nor another group.

use crate::{
    Committed, LogPosition, SnapshotSource, StateMachine,
    encoding::{Entry, Payload, encode},
    log_store::LogStore,
    raft::CommittedEntries,
    replica::Replica,
};
use parking_lot::Mutex;
use stator_environment::DiskError;
use std::sync::Arc;

/// Maximum number of entries passed to the state machine in one call.
const ENTRIES_MAX: u64 = 256;

/// Serializes calls to the state machine, because one task may take a snapshot while another applies entries.
pub(crate) struct LockedStateMachine {
    state: Arc<dyn StateMachine>,
    /// The [Raft instance](crate::raft::Raft::instance) that may apply entries.
    owner: Mutex<Option<u64>>,
}

impl LockedStateMachine {
    pub(crate) fn new(state: Arc<dyn StateMachine>) -> LockedStateMachine {
        LockedStateMachine { state, owner: Mutex::new(None) }
    }

    /// Waits for the batch that is being applied, and allows only `instance` to apply further ones. Otherwise a queued
    /// task of a stopped instance could write while the state is deleted or replaced by a snapshot.
    pub(crate) fn set_owner(&self, instance: Option<u64>) {
        *self.owner.lock() = instance;
    }

    /// Applies the first of `next`, and returns the last applied one. Returns `None` if `instance` has stopped.
    fn apply(&self, instance: u64, log: &LogStore, next: CommittedEntries) -> Result<Option<LogPosition>, DiskError> {
        let owner = self.owner.lock();
        if *owner != Some(instance) {
            return Ok(None);
        }
        let CommittedEntries { term, indexes } = next;
        let entries = log.read(indexes.start, indexes.end.min(indexes.start.saturating_add(ENTRIES_MAX)))?;
        // A log that has failed ignores appends and truncations, so it may still have the entries of an earlier leader.
        let is_intact = entries.iter().all(|entry| entry.position.term == term);
        let Some(last) = entries.last().map(|entry| entry.position).filter(|_| is_intact) else {
            let reason =
                format!("committed entry {} is missing; check whether the disk is full or has failed", indexes.start);
            return Err(DiskError::Failed { action: "apply the Raft log", reason });
        };
        self.state.apply(entries.into_iter().map(committed).collect())?;
        Ok(Some(last))
    }

    pub(crate) fn pin(&self) -> Result<Arc<dyn SnapshotSource>, DiskError> {
        let _guard = self.owner.lock();
        self.state.snapshot()
    }
}

fn committed(Entry { position, payload }: Entry) -> Committed {
    let (payload, membership) = match payload {
        Payload::Blank => (None, None),
        Payload::Normal(bytes) => (Some(bytes), None),
        Payload::Membership(membership) => (None, Some(encode(&membership.at(position)))),
    };
    Committed { position, payload, membership }
}

/// Starts applying committed entries. Reporting the first batch starts the next one.
pub(crate) fn start(replica: &Arc<Replica>, instance: u64, next: CommittedEntries) {
    let (node, replica) = (&replica.node, replica.clone());
    node.spawn("raft apply", async move {
        match replica.catch_panic(|| replica.gate.apply(instance, &replica.log(), next)) {
            Some(Ok(Some(last))) => replica.update_instance(instance, |raft, _| raft.on_applied(last)),
            Some(Err(error)) => replica.fail_instance(instance, error.to_string()),
            Some(Ok(None)) | None => {}
        }
    });
}
