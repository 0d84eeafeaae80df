//! Snapshot transfer: sends a replica's whole state to another replica in chunks.
//!
//! The receiver wipes its state first, so its Raft instance is stopped during the installation, and the `installing`
//! module responds and votes in its place. A marker in the log is made durable before the state is touched. It keeps
//! Raft stopped, even across a crash, until a snapshot from any leader is complete. The receiver can safely discard its
//! entries: the leader had already purged them, so a quorum without this replica has committed them.
//!
//! Entries written during the transfer are sent between the chunks, and the leader retains those that the receiver
//! still lacks. A snapshot is therefore not outdated on arrival, however long the transfer took.

mod discard;
mod installing;
mod outgoing;
mod receive;
mod send;

pub use discard::DiscardedState;
pub(crate) use installing::answer_installing;
pub(crate) use outgoing::OutgoingSnapshots;
pub(crate) use receive::{IncomingSnapshot, SnapshotHandler};
pub(crate) use send::{SendError, send};

use std::time::Duration;

/// Timeout for sending one snapshot chunk. The receiver writes each chunk to disk before it responds, and flushes
/// everything after the last one.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
