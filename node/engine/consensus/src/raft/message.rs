//! The messages that a replica hands to the driver.

use crate::{LogPosition, Member, encoding::VoteRecord, wire::RequestBody};
use std::{ops::Range, time::Duration};
use tokio::sync::oneshot;

pub(crate) enum Message {
    Append(Append),
    /// A vote request, the announcement of a leadership transfer, or a check-quorum probe.
    Request {
        to: Member,
        vote: VoteRecord,
        body: RequestBody,
    },
    Snapshot(Snapshot),
}

/// An append to send. Pass it to [`on_append_response`](super::Leading::on_append_response) afterwards, even if it
/// fails.
pub(crate) struct Append {
    pub to: Member,
    pub vote: VoteRecord,
    pub kind: AppendKind,
    /// The entry before `indexes`. If the leader does not know it, the sender reads it from the log.
    pub previous: Option<LogPosition>,
    /// The entries to send. The sender may send only the first ones.
    pub indexes: Range<u64>,
    /// The last entry that was sent, or else `previous`. The sender sets it.
    pub last: Option<LogPosition>,
    pub committed: Option<LogPosition>,
    /// A time before the message was sent. An acknowledgement starts the lease from here.
    pub created_at: Duration,
    /// The number of reads that had started before the message. An acknowledgement confirms these.
    pub reads_started: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AppendKind {
    /// Has no entries, and must not wait for a sync on the receiver.
    Heartbeat,
    /// A heartbeat whose only purpose is a new commit position.
    CommitNotice,
    /// Entries that share a message with those of other groups.
    Entries,
    /// A probe or a retry. It is sent alone, because the follower may be slow to accept it.
    CatchUp,
}

impl AppendKind {
    pub(crate) fn is_heartbeat(self) -> bool {
        matches!(self, AppendKind::Heartbeat | AppendKind::CommitNotice)
    }
}

/// A snapshot to send. Call [`on_snapshot_result`](super::Leading::on_snapshot_result) afterwards.
pub(crate) struct Snapshot {
    pub to: Member,
    pub vote: VoteRecord,
    /// Closes when the snapshot is no longer needed, because the leader or the receiver has lost its role.
    pub cancelled: oneshot::Receiver<()>,
}
