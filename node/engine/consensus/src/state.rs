//! Adapts the application's `StateMachine` to openraft's state machine trait.

use crate::{
    Committed, LogPosition, SnapshotSource, StateMachine,
    encoding::{decode_stored_membership, encode_stored_membership},
    log_store::io_error,
    raft_types::{RaftLogId, StoredRaftMembership, Types, entry_payload, log_id, position},
};
use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
    type_config::alias::{SnapshotMetaOf, SnapshotOf},
};
use parking_lot::Mutex;
use stator_environment::DiskError;
use std::{io, sync::Arc};

/// Maximum number of entries passed to the application's state machine in one call.
const APPLY_ENTRIES_MAX: usize = 256;

/// Serializes calls to the application's state machine. This is needed because one task may create a snapshot while
/// another applies entries.
pub(crate) struct LockedStateMachine {
    state: Arc<dyn StateMachine>,
    /// Only the [`State`] of this generation may apply entries.
    generation: Mutex<u64>,
}

impl LockedStateMachine {
    pub(crate) fn new(state: Arc<dyn StateMachine>) -> Arc<LockedStateMachine> {
        Arc::new(LockedStateMachine { state, generation: Mutex::new(0) })
    }

    /// Waits for the batch that is being applied, and keeps every existing [`State`] from applying another. Returns the
    /// new generation.
    ///
    /// openraft's shutdown does not wait for the task that applies entries. That task would go on with its queue while
    /// the state is deleted, replaced by a snapshot, or used by the next Raft core.
    pub(crate) fn fence(&self) -> u64 {
        let mut generation = self.generation.lock();
        *generation += 1;
        *generation
    }

    fn apply(&self, generation: u64, entries: Vec<Committed>) -> Result<(), io::Error> {
        let current = self.generation.lock();
        if *current != generation {
            return Err(io::Error::other("the Raft core has stopped"));
        }
        self.state.apply(entries).map_err(io_error)
    }

    pub(crate) fn pin(&self) -> Result<Arc<dyn SnapshotSource>, DiskError> {
        let _guard = self.generation.lock();
        self.state.snapshot()
    }
}

type Snapshot = SnapshotOf<Types, Arc<LockedStateMachine>>;

/// The state machine that openraft drives. Its snapshots are cheap placeholders, because openraft requests them
/// repeatedly while a follower is unreachable. A real snapshot is taken only when a follower agrees to receive one.
pub(crate) struct State {
    gate: Arc<LockedStateMachine>,
    generation: u64,
    applied: Option<RaftLogId>,
    membership: StoredRaftMembership,
}

impl State {
    pub(crate) fn new(gate: Arc<LockedStateMachine>) -> Result<State, DiskError> {
        let generation = gate.fence();
        let applied = gate.state.applied()?;
        let membership = decode_stored_membership(&applied.membership)
            .map_err(|error| DiskError::Damaged(format!("applied state: {error}")))?;
        Ok(State { gate, generation, applied: applied.position.map(log_id), membership })
    }

    fn snapshot(&self, last: RaftLogId) -> Snapshot {
        Snapshot {
            meta: SnapshotMetaOf::<Types> { last_log_id: Some(last), last_membership: self.membership.clone() },
            snapshot: self.gate.clone(),
        }
    }

    /// Applies a batch of entries to the application's state machine, then notifies their proposers.
    fn apply_batch(&mut self, batch: Vec<EntryResponder<Types>>) -> Result<(), io::Error> {
        let Some((last, _)) = batch.last() else { return Ok(()) };
        let applied = last.log_id;
        let mut membership = None;
        let mut entries = Vec::with_capacity(batch.len());
        for (entry, _) in &batch {
            let changed = match &entry.payload {
                EntryPayload::Membership(members) => {
                    Some(StoredRaftMembership::new(Some(entry.log_id), members.clone()))
                }
                EntryPayload::Blank | EntryPayload::Normal(_) => None,
            };
            entries.push(Committed {
                position: position(&entry.log_id),
                payload: entry_payload(entry),
                membership: changed.as_ref().map(encode_stored_membership),
            });
            membership = changed.or(membership);
        }
        self.gate.apply(self.generation, entries)?;
        self.applied = Some(applied);
        if let Some(membership) = membership {
            self.membership = membership;
        }
        for (_, responder) in batch {
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }
}

impl RaftStateMachine<Types> for State {
    type SnapshotData = Arc<LockedStateMachine>;
    type SnapshotBuilder = DurableSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<RaftLogId>, StoredRaftMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(APPLY_ENTRIES_MAX);
        while let Some(batch) = batches.next().await {
            self.apply_batch(batch.into_iter().collect::<Result<Vec<_>, _>>()?)?;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<DurableSnapshotBuilder> {
        // Until the state machine has flushed an entry, there is no snapshot, so the log cannot be purged either.
        let durable: LogPosition = self.gate.state.durable().ok()??;
        Some(DurableSnapshotBuilder(Some(self.snapshot(log_id(durable)))))
    }

    async fn get_snapshot_builder(&mut self) -> DurableSnapshotBuilder {
        DurableSnapshotBuilder(self.try_create_snapshot_builder(false).await.and_then(|durable| durable.0))
    }

    async fn install_snapshot(
        &mut self,
        _meta: &SnapshotMetaOf<Types>,
        _gate: Arc<LockedStateMachine>,
    ) -> Result<(), io::Error> {
        // Never called, because this crate installs snapshots itself while the Raft core is stopped.
        Err(io::Error::other("unexpected snapshot installation through openraft"))
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.applied.map(|applied| self.snapshot(applied)))
    }
}

/// Builds a placeholder snapshot at the state machine's durable position, which tells openraft how far the log may be
/// purged.
pub(crate) struct DurableSnapshotBuilder(Option<Snapshot>);

impl RaftSnapshotBuilder<Types> for DurableSnapshotBuilder {
    type SnapshotData = Arc<LockedStateMachine>;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        self.0
            .take()
            .ok_or_else(|| io::Error::other("cannot build a snapshot, because the state has no durable position yet"))
    }
}
