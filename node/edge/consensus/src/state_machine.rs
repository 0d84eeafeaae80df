//! The state machine of a Raft group: implemented by `replica` for partitions and by `cluster` for the catalog.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_environment::DiskError;
use std::sync::Arc;

/// A place in a group's log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// The position up to which entries are applied to a state. Changes only together with the state, in one atomic batch.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Applied {
    pub position: Option<LogPosition>,
    /// The group's members, in this crate's encoding. The state machine stores them and gives them back.
    pub membership: Bytes,
}

/// A committed log entry.
#[derive(Clone, Debug)]
pub struct Committed {
    pub position: LogPosition,
    /// The proposed bytes; `None` for entries that Raft makes itself (a new leader's first, changes of members).
    pub payload: Option<Bytes>,
    /// The members as of this entry, where it changes them.
    pub membership: Option<Bytes>,
}

/// The state behind a group's log. Calls come one at a time; they may block for microseconds, as a cached read does.
pub trait StateMachine: Send + Sync + 'static {
    /// Called once, before any other method.
    fn applied(&self) -> Result<Applied, DiskError>;

    /// Applies entries, in order and without gaps, each batch atomically with the position it brings the state to.
    /// An error stops the replica, and the node with it: a state that cannot be written must not be served.
    fn apply(&self, entries: Vec<Committed>) -> Result<(), DiskError>;

    /// The position that a crash right now would come back to.
    fn durable(&self) -> Result<Option<LogPosition>, DiskError>;

    /// Whether the state allows the group to become quiescent: no consumer has work left in it.
    fn may_quiesce(&self) -> bool {
        true
    }

    /// Pins the state as it is now. Cheap: called between two entries.
    fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, DiskError>;

    /// Begins to replace the state by a snapshot from elsewhere.
    fn install(&self) -> Result<Box<dyn SnapshotSink>, DiskError>;
}

/// A pinned state that is read piece by piece, never copied whole into memory.
pub trait SnapshotSource: Send + Sync + 'static {
    fn applied(&self) -> Applied;

    /// The piece after `cursor` (`None`: the first), of about `bytes_max`, and the next cursor (`None`: it was the last piece).
    fn chunk(&self, cursor: Option<Bytes>, bytes_max: usize) -> Result<(Bytes, Option<Bytes>), DiskError>;

    /// A piece that adds nothing to the state.
    fn empty_piece(&self) -> Bytes {
        Bytes::new()
    }
}

/// Takes a snapshot's pieces. A durable mark is written first, and a replica with a mark answers no reads, also after a restart, until
/// [`finish`](SnapshotSink::finish) has flushed everything and removed the mark.
pub trait SnapshotSink: Send + 'static {
    fn chunk(&mut self, piece: Bytes) -> Result<(), DiskError>;

    /// Durable when it returns.
    fn finish(self: Box<Self>, applied: Applied) -> Result<(), DiskError>;
}
