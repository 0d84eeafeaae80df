//! How far the receivers of a leader's snapshots have come. openraft knows nothing of it, and would purge what they need next.

use crate::LogPosition;
use parking_lot::Mutex;
use stator_item::ReplicaId;
use std::{collections::BTreeMap, time::Duration};

/// A receiver is forgotten this long after its last answer. By then it is gone, or follows the log like any other.
const KEPT_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Outgoing(Mutex<BTreeMap<ReplicaId, (Progress, Duration)>>);

#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// The leader's term.
    pub term: u64,
    /// The last entry that the receiver has, in the snapshot or in its log.
    pub last: LogPosition,
    /// Whether it has all pieces.
    pub is_installed: bool,
    /// Bytes of the pieces that it has acknowledged in this transfer.
    pub bytes: u64,
}

impl Outgoing {
    pub(super) fn note(&self, receiver: ReplicaId, progress: Progress, now: Duration) {
        self.0.lock().insert(receiver, (progress, now + KEPT_FOR));
    }

    pub(super) fn progress(&self, receiver: ReplicaId) -> Option<Progress> {
        self.0.lock().get(&receiver).map(|(progress, _)| *progress)
    }

    /// The index after which some receiver needs the log.
    pub(crate) fn needs_after(&self, now: Duration) -> Option<u64> {
        let mut receivers = self.0.lock();
        receivers.retain(|_, (_, until)| now < *until);
        receivers.values().map(|(progress, _)| progress.last.index).min()
    }

    pub(crate) fn received_bytes(&self) -> BTreeMap<ReplicaId, u64> {
        self.0.lock().iter().map(|(receiver, (progress, _))| (*receiver, progress.bytes)).collect()
    }

    pub(crate) fn is_sending(&self, now: Duration) -> bool {
        self.0.lock().values().any(|(progress, until)| !progress.is_installed && now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_receiver_counts_until_it_is_forgotten() {
        let (outgoing, second) = (Outgoing::default(), Duration::from_secs(1));
        let progress =
            |index, is_installed| Progress { term: 1, last: LogPosition { term: 1, index }, is_installed, bytes: 0 };
        let seen = |now| (outgoing.is_sending(now), outgoing.needs_after(now));
        outgoing.note(ReplicaId(1), progress(10, false), Duration::ZERO);
        outgoing.note(ReplicaId(1), progress(20, false), second);
        outgoing.note(ReplicaId(2), progress(30, true), 2 * second);
        assert_eq!(seen(KEPT_FOR), (true, Some(20)));
        assert_eq!(seen(KEPT_FOR + second), (false, Some(30)));
        assert_eq!(seen(KEPT_FOR + 2 * second), (false, None));
    }
}
