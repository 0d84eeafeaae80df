//! Tracks the progress of a leader's snapshot receivers, so that the entries that they need next are not purged.

use crate::LogPosition;
use parking_lot::Mutex;
use stator_item::ReplicaId;
use std::{collections::BTreeMap, time::Duration};

/// How long a receiver's progress is kept after its last response. By then the receiver is either gone or replicating
/// normally.
const PROGRESS_TTL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct OutgoingSnapshots(Mutex<BTreeMap<ReplicaId, (Progress, Duration)>>);

#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// Position of the last entry that the receiver has, either in the snapshot or in its log.
    pub last: LogPosition,
    /// Whether all chunks of the snapshot have been sent.
    pub is_installed: bool,
    /// Total size of the chunks that the receiver has acknowledged in this transfer, in bytes.
    pub bytes: u64,
}

impl OutgoingSnapshots {
    pub(super) fn record(&self, receiver: ReplicaId, progress: Progress, now: Duration) {
        self.0.lock().insert(receiver, (progress, now + PROGRESS_TTL));
    }

    /// Returns the last log index that the slowest snapshot receiver has. Later entries must be retained.
    pub(crate) fn needs_after(&self, now: Duration) -> Option<u64> {
        let mut receivers = self.0.lock();
        receivers.retain(|_, (_, until)| now < *until);
        receivers.values().map(|(progress, _)| progress.last.index).min()
    }

    /// Returns the progress of `receiver` if it has recently installed a snapshot.
    pub(super) fn installed(&self, receiver: ReplicaId, now: Duration) -> Option<Progress> {
        let (progress, until) = *self.0.lock().get(&receiver)?;
        (progress.is_installed && now < until).then_some(progress)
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
    fn log_is_kept_for_the_slowest_snapshot_receiver_until_it_stops_responding() {
        let (outgoing, second) = (OutgoingSnapshots::default(), Duration::from_secs(1));
        let progress = |index, is_installed| Progress { last: LogPosition { term: 1, index }, is_installed, bytes: 0 };
        let seen = |now| (outgoing.is_sending(now), outgoing.needs_after(now));
        outgoing.record(ReplicaId(1), progress(10, false), Duration::ZERO);
        outgoing.record(ReplicaId(1), progress(20, false), second);
        outgoing.record(ReplicaId(2), progress(30, true), 2 * second);
        assert_eq!(seen(PROGRESS_TTL), (true, Some(20)));
        assert_eq!(seen(PROGRESS_TTL + second), (false, Some(30)));
        assert_eq!(seen(PROGRESS_TTL + 2 * second), (false, None));
    }
}
