//! The leader's knowledge of one follower, which decides the next message to it.
//!
//! At most one append with entries is in flight for each follower. Entries that are proposed meanwhile share the next
//! one. Heartbeats are independent of this.

use super::{Append, AppendKind, end_of};
use crate::LogPosition;
use stator_item::NodeId;
use std::{ops::Range, time::Duration};
use tokio::sync::oneshot;

/// After a failure, this many appends are sent alone. A node that still runs openraft gives each part of a batch
/// only 125 ms, so with a slow disk it fails every batch.
const APPENDS_ALONE: u8 = 32;

pub(crate) struct Progress {
    pub(super) node: NodeId,
    /// The last entry that is known to be durable on the follower.
    pub(crate) matched: Option<LogPosition>,
    /// The creation time of the latest append or heartbeat that the follower has acknowledged.
    pub(crate) acknowledged_at: Option<Duration>,
    /// The number of reads that the follower's acknowledgements have confirmed.
    pub(super) reads_confirmed: u64,
    /// The send time of the latest check-quorum probe that the follower has answered.
    pub(super) probed_at: Option<Duration>,
    /// The end of the entries whose commit has been sent to the follower.
    pub(super) notified_end: u64,
    /// The index of the next entry to send.
    next: u64,
    mode: Mode,
    flow: Flow,
    /// The number of appends that must succeed before they share messages again.
    appends_alone: u8,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mode {
    Replicate,
    /// Checks with an empty append whether the follower has the entry before `next`. A conflict does not say where the
    /// logs diverge, so each one moves `next` back by `step`, and doubles the step.
    Probe {
        step: u64,
    },
    Snapshot,
}

enum Flow {
    Ready,
    InFlight {
        /// Dropping this cancels a snapshot.
        _snapshot: Option<oneshot::Sender<()>>,
    },
    /// The last message has failed, and the next one waits for the next heartbeat.
    Paused,
}

/// The next message for a follower.
pub(super) enum Next {
    Append(AppendKind, Range<u64>),
    Snapshot(oneshot::Receiver<()>),
}

impl Progress {
    /// Starts by assuming that the follower has all entries below `next`.
    pub(super) fn new(node: NodeId, next: u64) -> Progress {
        Progress {
            node,
            matched: None,
            acknowledged_at: None,
            reads_confirmed: 0,
            probed_at: None,
            notified_end: 0,
            next,
            mode: Mode::Replicate,
            flow: Flow::Ready,
            appends_alone: 0,
        }
    }

    /// Returns the next message, if one is due, and counts it as in flight. `stored` has the indexes of the log.
    pub(super) fn take_next(&mut self, stored: Range<u64>) -> Option<Next> {
        if !matches!(self.flow, Flow::Ready) || self.mode == Mode::Replicate && self.next >= stored.end {
            return None;
        }
        if self.mode == Mode::Snapshot || self.next < stored.start {
            let (cancel, cancelled) = oneshot::channel();
            (self.mode, self.flow) = (Mode::Snapshot, Flow::InFlight { _snapshot: Some(cancel) });
            return Some(Next::Snapshot(cancelled));
        }
        self.flow = Flow::InFlight { _snapshot: None };
        // An append from index 0 cannot conflict, so it needs no probe.
        if self.mode != Mode::Replicate && self.next > 0 {
            return Some(Next::Append(AppendKind::CatchUp, self.next..self.next));
        }
        let kind = if self.appends_alone == 0 { AppendKind::Entries } else { AppendKind::CatchUp };
        Some(Next::Append(kind, self.next..stored.end))
    }

    /// Returns whether the follower has committed entries whose commit has not been sent to it yet.
    pub(super) fn needs_commit_notice(&self, committed: Option<LogPosition>) -> bool {
        matches!(self.flow, Flow::Ready) && self.notified_end < end_of(committed.min(self.matched))
    }

    pub(super) fn resume(&mut self) {
        if matches!(self.flow, Flow::Paused) {
            self.flow = Flow::Ready;
        }
    }

    pub(super) fn on_acknowledged(&mut self, append: &Append) {
        self.acknowledged_at = self.acknowledged_at.max(Some(append.created_at));
        self.reads_confirmed = self.reads_confirmed.max(append.reads_started);
    }

    pub(super) fn on_appended(&mut self, append: &Append) {
        self.matched = self.matched.max(append.last);
        self.appends_alone = self.appends_alone.saturating_sub(1);
        (self.next, self.mode, self.flow) = (end_of(self.matched), Mode::Replicate, Flow::Ready);
    }

    /// Handles the response that the follower lacks the entry before `append`. `first` is the log's first index.
    pub(super) fn on_conflict(&mut self, append: &Append, first: u64) {
        // A follower loses acknowledged entries when it starts to install a snapshot.
        self.matched = self.matched.filter(|matched| Some(*matched) < append.previous);
        let (rejected, step) = (append.indexes.start, if let Mode::Probe { step } = self.mode { step } else { 1 });
        self.next = rejected.saturating_sub(step).max(first).max(end_of(self.matched));
        self.mode = if rejected <= first { Mode::Snapshot } else { Mode::Probe { step: step.saturating_mul(2) } };
        self.flow = Flow::Ready;
    }

    /// Starts probing, because a heartbeat has shown that the follower lost its log. A message in flight will show the
    /// same, and a heartbeat from before the last acknowledgement proves nothing.
    pub(super) fn on_rejected_heartbeat(&mut self, heartbeat: &Append) {
        if matches!(self.flow, Flow::Ready) && self.mode == Mode::Replicate && heartbeat.previous == self.matched {
            (self.matched, self.mode) = (None, Mode::Probe { step: 1 });
        }
    }

    pub(super) fn on_needs_snapshot(&mut self) {
        (self.matched, self.mode, self.flow) = (None, Mode::Snapshot, Flow::Ready);
    }

    /// Records that the follower has a snapshot up to `position`, and was sent the entries from there to `last`. Those
    /// may be uncommitted, so they count only once an append has confirmed them.
    pub(super) fn on_snapshot_installed(&mut self, position: LogPosition, last: LogPosition) {
        self.matched = Some(position);
        self.mode = if last == position { Mode::Replicate } else { Mode::Probe { step: 1 } };
        (self.next, self.flow) = (end_of(Some(last)), Flow::Ready);
    }

    /// Pauses after a failure. The retry starts with a probe, so that no entries are read for an unreachable follower.
    pub(super) fn on_failure(&mut self) {
        if self.mode == Mode::Replicate {
            self.mode = Mode::Probe { step: 1 };
        }
        (self.flow, self.appends_alone) = (Flow::Paused, APPENDS_ALONE);
    }
}
