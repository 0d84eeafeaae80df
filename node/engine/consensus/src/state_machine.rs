//! The state machine interface of a Raft group. The replica crate implements it for partitions, and the cluster crate
//! for the catalog.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_environment::{DiskError, Reservation};
use std::{sync::Arc, time::Duration};

/// The position of an entry in a group's Raft log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// The position up to which entries have been applied to a state machine. It is updated atomically with the state.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Applied {
    pub position: Option<LogPosition>,
    /// The group's membership in this crate's encoding. The state machine stores and returns these bytes unchanged.
    pub membership: Bytes,
}

/// A committed log entry.
#[derive(Clone, Debug)]
pub struct Committed {
    pub position: LogPosition,
    /// The proposed bytes, or `None` for entries that Raft creates itself (a new leader's first entry, membership
    /// changes).
    pub payload: Option<Bytes>,
    /// The group's new membership, if this entry changes it.
    pub membership: Option<Bytes>,
}

/// The state to which a group's log is applied. Calls are serialized and may block for microseconds, like a cached
/// read.
pub trait StateMachine: Send + Sync + 'static {
    /// Returns the applied position and the membership. Called whenever the replica starts.
    fn applied(&self) -> Result<Applied, DiskError>;

    /// Applies entries in order and without gaps. Each batch must be written atomically with the new applied position.
    /// An error stops the replica and the node, because a state that cannot be written must not be served.
    fn apply(&self, entries: Vec<Committed>) -> Result<(), DiskError>;

    /// Returns how long a follower must wait before it applies more entries: see
    /// [`Rows::write_delay`](stator_environment::Rows::write_delay).
    fn write_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the applied position that would survive a crash right now.
    fn durable(&self) -> Result<Option<LogPosition>, DiskError>;

    /// Returns whether the Raft group may quiesce. It may not while background jobs still have to process data in the
    /// state machine.
    fn may_quiesce(&self) -> bool {
        true
    }

    /// Pins the current state for reading as a snapshot. Must be cheap, because it is called between applying two
    /// entries.
    fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, DiskError>;

    /// Reserves disk space for replacing the state with a snapshot of about `bytes`, or returns `None` if it needs no
    /// reservation. [`DiskError::Full`] refuses the snapshot while the old state is still there. Blocks on the disk.
    ///
    /// `is_discarded` means that the replica is a voter without state, so the snapshot brings back what the disk had.
    fn reserve(&self, _bytes: u64, _is_discarded: bool) -> Result<Option<Reservation>, DiskError> {
        Ok(None)
    }

    /// Starts replacing the state with a snapshot received from another replica.
    fn install(&self) -> Result<Box<dyn SnapshotSink>, DiskError>;
}

/// A point-in-time view of the state machine, which is read in chunks and never loaded into memory as a whole.
pub trait SnapshotSource: Send + Sync + 'static {
    fn applied(&self) -> Applied;

    /// Estimates the disk space that the state takes. Blocks on the disk.
    fn bytes(&self) -> u64 {
        0
    }

    /// Reads the chunk of about `bytes_max` bytes at `cursor`, or the first chunk if `cursor` is `None`. Also returns
    /// the next cursor, which is `None` after the last chunk.
    fn chunk(&self, cursor: Option<Bytes>, bytes_max: usize) -> Result<(Bytes, Option<Bytes>), DiskError>;

    /// Returns a valid snapshot chunk that contains no data.
    fn empty_chunk(&self) -> Bytes {
        Bytes::new()
    }
}

/// Receives the chunks of a snapshot. First, a durable marker flags the installation as incomplete. The replica serves
/// no reads, even after a restart, until [`finish`](SnapshotSink::finish) has flushed everything and removed the
/// marker. [`DiskError::Full`] and [`DiskError::DamagedFile`] fail only the transfer, so they must leave the state
/// ready for another installation.
pub trait SnapshotSink: Send + 'static {
    /// Receives the result of [`StateMachine::reserve`], before the first chunk.
    fn use_reservation(&mut self, _reservation: Reservation) {}

    fn chunk(&mut self, chunk: Bytes) -> Result<(), DiskError>;

    /// Called after the last chunk. An error fails only this transfer, whereas one of `finish` stops the node.
    fn validate(&self) -> Result<(), DiskError> {
        Ok(())
    }

    /// Completes the snapshot installation. The new state is durable on return.
    fn finish(self: Box<Self>, applied: Applied) -> Result<(), DiskError>;
}
