//! The numbers of this crate, with their bounds.

use std::time::Duration;

/// How groups behave. The same on all nodes of a cluster, as the lease of one node rests on the promises of others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Between two heartbeats of an active leader, in milliseconds.
    pub heartbeat_ms: u64,
    /// A follower that hears no leader campaigns after a random time between these two, on top of the no-vote time.
    pub election_ms_min: u64,
    /// Also the no-vote time: for this long after it heard its leader a follower votes for no other replica.
    pub election_ms_max: u64,
    /// For how long a leader answers strong reads by itself, counted from when it sent what a quorum acknowledged.
    /// At most half of the no-vote time, so that a clock of twice the speed does no harm.
    pub lease_ms: u64,
    /// The largest payload of one proposal.
    pub entry_bytes_max: usize,
    /// Proposals of one group that are not yet applied; the next one is refused.
    pub proposals_max: usize,
    /// After this time without use a group becomes quiescent. `None`: never.
    pub quiesce_after_ms: Option<u64>,
    /// After this time of quiescence a follower drops its core, which frees most of its memory. `None`: never.
    /// At least twice the no-vote time: a new core does not know when the replica heard its leader.
    pub dormant_after_ms: Option<u64>,
    /// While this many replicas of a node are active, those that do not know their leader search for it one after the other.
    pub active_for_searches_max: usize,
    /// The log of all groups on this node, in bytes. Above it, entries that slow followers still need are purged, too: they get a snapshot.
    pub log_bytes_max: u64,
    /// By how many bytes the log may exceed that for entries that the receivers of snapshots need.
    pub snapshot_log_bytes_max: u64,
    /// A disk that has not synced a write of the log for this long is stalled.
    pub stalled_after_ms: u64,
    /// Bytes of entries that may wait for the disk, all groups together. Above it no more are taken.
    pub unsynced_bytes_max: usize,
    /// Applied entries that stay in the log of each group, for followers that are a little behind.
    pub log_entries_kept: u64,
    /// Between two looks at what can be purged, in milliseconds.
    pub purge_every_ms: u64,
    /// Bytes of one append message, about.
    pub append_bytes_max: usize,
    /// Bytes of one piece of a snapshot, about.
    pub snapshot_piece_bytes: usize,
    /// Snapshots are sent at most this fast by one node, all receivers together.
    pub snapshot_bytes_per_second: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            heartbeat_ms: 250,
            election_ms_min: 750,
            election_ms_max: 1_250,
            lease_ms: 600,
            entry_bytes_max: 2 << 20,
            proposals_max: 256,
            quiesce_after_ms: Some(10_000),
            dormant_after_ms: Some(60_000),
            active_for_searches_max: 128,
            log_bytes_max: 4 << 30,
            snapshot_log_bytes_max: 4 << 30,
            stalled_after_ms: 1_000,
            unsynced_bytes_max: 64 << 20,
            log_entries_kept: 10_000,
            purge_every_ms: 10_000,
            append_bytes_max: 1 << 20,
            snapshot_piece_bytes: 1 << 20,
            snapshot_bytes_per_second: 64 << 20,
        }
    }
}

impl Settings {
    /// Says what is wrong, if anything is.
    pub fn check(&self) -> Result<(), String> {
        if self.heartbeat_ms == 0 || self.election_ms_min <= 2 * self.heartbeat_ms {
            return Err("an election must take more than two heartbeats".to_owned());
        }
        if self.election_ms_max <= self.election_ms_min {
            return Err("election_ms_max must be above election_ms_min".to_owned());
        }
        if self.lease_ms > self.election_ms_max / 2 {
            return Err("a lease must be at most half of the no-vote time (election_ms_max)".to_owned());
        }
        if self.dormant_after_ms.is_some_and(|after| after < 2 * self.election_ms_max) {
            return Err("dormant_after_ms must be at least twice the no-vote time (election_ms_max)".to_owned());
        }
        if self.entry_bytes_max == 0 || self.proposals_max == 0 || self.snapshot_piece_bytes == 0 {
            return Err("sizes and counts must be above zero".to_owned());
        }
        Ok(())
    }

    /// For this long after it heard its leader, or after its start, a replica votes for no other.
    pub fn no_vote(&self) -> Duration {
        Duration::from_millis(self.election_ms_max)
    }

    /// A follower that has heard no leader for this long counts as cut off, and so does a leader that no majority has
    /// confirmed. An election and its repetition fit into it.
    pub(crate) fn silence_max(&self) -> Duration {
        4 * self.no_vote()
    }

    pub(crate) fn lease(&self) -> Duration {
        Duration::from_millis(self.lease_ms)
    }

    /// How long one Raft message may be under way before its sender gives up.
    pub(crate) fn message_deadline(&self) -> Duration {
        Duration::from_millis(self.election_ms_max)
    }

    /// The timeout of an append of this size: 250 ms more for each whole MiB. An entry cannot be split, so with a fixed
    /// timeout a large one would be sent again forever on a slow link.
    pub(crate) fn append_deadline(&self, bytes: usize) -> Duration {
        self.message_deadline() + Duration::from_millis(250 * (bytes >> 20) as u64)
    }
}
