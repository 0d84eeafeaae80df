//! Sending a replica's whole state to another one, piece by piece.
//!
//! The receiver wipes its state first. So its core is stopped during the installation, and `installing.rs` answers and votes in its place.
//! A mark in its log, durable before the state is touched, keeps the core stopped after a crash, too, until another snapshot, of any leader,
//! is complete. The receiver may forget its entries, as the leader had purged them: a quorum without this replica has them committed.
//!
//! Entries that are written meanwhile travel between the pieces, and the leader keeps those that the receiver does not have yet
//! (`outgoing.rs`). So a snapshot is not outdated when it is in, however long it took.

mod installing;
mod outgoing;
mod receive;
mod send;

pub(crate) use installing::answer_installing;
pub(crate) use outgoing::Outgoing;
pub(crate) use receive::{Incoming, SnapshotMessages};
pub(crate) use send::send;

use std::time::Duration;

/// How long one piece may take. The receiver writes it to disk before it answers, and flushes everything after the last one.
const PIECE_DEADLINE: Duration = Duration::from_secs(30);
