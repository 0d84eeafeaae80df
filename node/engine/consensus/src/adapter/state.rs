//! openraft's state machine trait, on a replica's [`StateMachine`](crate::StateMachine).
//!
//! openraft's snapshots are placeholders with only a position. The data is read when a follower accepts a snapshot, and
//! is installed while openraft is stopped: see [`crate::snapshot`].

use super::{
    Entry, Log, Payload, Proposal, StoredMembership, Types,
    log::{missing, stopped},
    types::LogId,
};
use crate::{
    Applied, Committed, backpressure,
    encoding::{decode_stored_membership, encode_membership},
};
use futures::{Stream, TryStreamExt};
use openraft::{
    RaftSnapshotBuilder, Snapshot,
    alias::{SnapshotMetaOf, SnapshotOf},
    storage::{EntryResponder, RaftStateMachine},
};
use stator_environment::DiskError;
use std::io;

/// Maximum number of entries passed to the state machine in one call.
const ENTRIES_MAX: usize = 256;

#[derive(Clone)]
pub(crate) struct State {
    log: Log,
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl State {
    pub(crate) fn new(log: Log, applied: &Applied) -> Result<State, DiskError> {
        let membership = decode_stored_membership(&applied.membership)
            .map_err(|error| DiskError::Damaged(format!("applied state: {error}")))?;
        Ok(State { log, applied: applied.position.map(Into::into), membership })
    }

    /// Reads the proposals of the first entries, up to the size limit of one append. Returns how many are complete.
    async fn load(&self, entries: &mut [EntryResponder<Types>]) -> io::Result<usize> {
        if entries.iter().all(|(entry, _)| entry.payload != Payload::Normal(Proposal(None))) {
            return Ok(entries.len());
        }
        let start = entries[0].0.log_id.index;
        let stored = self.log.read(start..start + entries.len() as u64).await?;
        let count = Some(stored.len()).filter(|count| *count > 0).ok_or_else(|| missing(start))?;
        for ((entry, _), stored) in entries.iter_mut().zip(stored) {
            if stored.log_id != entry.log_id {
                return Err(missing(entry.log_id.index));
            }
            *entry = stored;
        }
        Ok(count)
    }

    fn advance(&mut self, Entry { log_id, payload }: Entry) -> Committed {
        assert!(self.applied < Some(log_id), "entry {log_id} was committed after {:?}", self.applied);
        self.applied = Some(log_id);
        let (payload, membership) = match payload {
            Payload::Blank => (None, None),
            Payload::Normal(Proposal(bytes)) => (Some(bytes.expect("the proposal should be loaded")), None),
            Payload::Membership(membership) => {
                let encoded = encode_membership(Some(log_id.into()), &membership);
                self.membership = StoredMembership::new(Some(log_id), membership);
                (None, Some(encoded))
            }
        };
        Committed { position: log_id.into(), payload, membership }
    }

    fn write(&self, entries: Vec<Committed>) -> io::Result<()> {
        let replica = self.log.context.replica.upgrade().ok_or_else(stopped)?;
        let _applying = replica.applying.lock();
        // The state of a stopped instance may have been deleted, or replaced by a snapshot.
        if self.log.context.is_stopped() {
            return Err(stopped());
        }
        replica.state.apply(entries).map_err(io::Error::other)
    }
}

impl RaftStateMachine<Types> for State {
    type SnapshotData = ();
    type SnapshotBuilder = State;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut next = Vec::new();
        for batch in 0_u64.. {
            while next.len() < ENTRIES_MAX
                && let Some(entry) = entries.try_next().await?
            {
                next.push(entry);
            }
            if next.is_empty() {
                break;
            }
            // A backlog must not keep the thread from other groups.
            if batch > 0 {
                tokio::task::yield_now().await;
            }
            if let Some(replica) = self.log.context.replica.upgrade().filter(|it| !it.state.write_delay().is_zero()) {
                Box::pin(backpressure::wait_to_apply(&replica)).await;
            }
            let count = self.load(&mut next).await?;
            let (committed, proposers): (Vec<_>, Vec<_>) =
                next.drain(..count).map(|(entry, proposer)| (self.advance(entry), proposer)).unzip();
            self.write(committed)?;
            proposers.into_iter().flatten().for_each(|proposer| proposer.send(()));
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> State {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        Err(io::Error::other("a snapshot cannot be installed while Raft is running"))
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        Ok(Some(self.build_snapshot().await?).filter(|_| self.applied.is_some()))
    }
}

impl RaftSnapshotBuilder<Types> for State {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ()>> {
        let meta = SnapshotMetaOf::<Types> { last_log_id: self.applied, last_membership: self.membership.clone() };
        Ok(Snapshot { meta, snapshot: () })
    }
}
