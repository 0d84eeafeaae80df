//! Timing and size settings of the Raft groups, and their validation.

use std::time::Duration;

/// The longest no-vote period that a leader may ask for. A replica that has lost track of its leaders, as after a
/// restart, refuses votes for this long. So no release may raise it while nodes of an earlier one can follow.
pub(crate) const NO_VOTE_MAX: Duration = Duration::from_millis(1_250);

/// Settings for all Raft groups. Leases are safe even if nodes differ in them, because each append names the no-vote
/// period that its leader relies on. The periods and timeouts are those of near zones, and grow with
/// [the distance](crate::Groups::set_distance).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    /// Interval between heartbeats of an active leader, in milliseconds.
    pub heartbeat_ms: u64,
    /// The no-vote period in milliseconds: for this long after an append, a follower votes for no other replica. It
    /// campaigns when the period ends, if its leader's node has sent nothing at all meanwhile.
    pub no_vote_ms: u64,
    /// Time that a quorum gets to respond to a candidate or a leader, in milliseconds.
    pub quorum_timeout_ms: u64,
    /// Timeout of a single Raft message, in milliseconds.
    pub message_timeout_ms: u64,
    /// Duration of the leader lease in milliseconds, measured from the send time of the last message that a quorum
    /// acknowledged. It must be at most half of `no_vote_ms`, to tolerate clocks that differ in speed by a factor of
    /// two.
    pub lease_ms: u64,
    /// Maximum payload size of one proposal, in bytes.
    pub entry_bytes_max: usize,
    /// Maximum number of unapplied proposals per group. Further proposals are rejected.
    pub proposals_max: usize,
    /// Idle time after which a group quiesces, in milliseconds. `None` disables quiescence.
    pub quiesce_after_ms: Option<u64>,
    /// Replicas that do not know their leader normally start searching for it in batches. Once the node has this many
    /// active (not quiescent) replicas, they start one at a time.
    pub active_for_searches_max: usize,
    /// Size budget for the Raft log of all groups on this node, in bytes. Above it, even entries that slow followers
    /// still need are purged, and those followers get a snapshot.
    pub log_bytes_max: u64,
    /// Additional bytes by which the log may exceed `log_bytes_max`, to retain entries that snapshot receivers need.
    pub snapshot_log_bytes_max: u64,
    /// The disk counts as stalled when a log write has not been synced for this many milliseconds.
    pub stalled_after_ms: u64,
    /// Maximum bytes of log entries that may wait for an fsync, across all groups. Beyond this, new entries are
    /// rejected.
    pub unsynced_bytes_max: usize,
    /// Maximum bytes of entries that the followers on this node accept while its rows delay writes.
    pub unapplied_bytes_max: usize,
    /// Number of applied entries that each group's log retains for slightly lagging followers.
    pub log_entries_kept: u64,
    /// A new member gets a snapshot instead of the whole log if the node's log exceeds this many bytes.
    pub replay_bytes_max: u64,
    /// Interval between purges of the Raft logs, in milliseconds.
    pub purge_interval_ms: u64,
    /// Approximate maximum size of one append message, in bytes.
    pub append_bytes_max: usize,
    /// Approximate size of one snapshot chunk, in bytes.
    pub snapshot_chunk_bytes: usize,
    /// Upper limit of the node's budget for background I/O, such as snapshots, in bytes per second. It may differ
    /// between nodes.
    pub background_bytes_per_second: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            heartbeat_ms: 250,
            no_vote_ms: 650,
            quorum_timeout_ms: 750,
            message_timeout_ms: 1_250,
            lease_ms: 325,
            entry_bytes_max: 2 << 20,
            proposals_max: 256,
            quiesce_after_ms: Some(10_000),
            active_for_searches_max: 128,
            log_bytes_max: 4 << 30,
            snapshot_log_bytes_max: 4 << 30,
            stalled_after_ms: 1_000,
            unsynced_bytes_max: 64 << 20,
            unapplied_bytes_max: 64 << 20,
            log_entries_kept: 10_000,
            replay_bytes_max: 16 << 20,
            purge_interval_ms: 10_000,
            append_bytes_max: 1 << 20,
            snapshot_chunk_bytes: 1 << 20,
            background_bytes_per_second: stator_environment::budget::RATE_MAX_DEFAULT,
        }
    }
}

impl Settings {
    /// Validates the settings. The error describes the first constraint that is violated.
    pub fn check(&self) -> Result<(), String> {
        if self.heartbeat_ms == 0 {
            return Err("heartbeat_ms must be above zero".to_owned());
        }
        if self.no_vote_ms.min(self.quorum_timeout_ms) <= 2 * self.heartbeat_ms {
            return Err("no_vote_ms and quorum_timeout_ms must be more than twice heartbeat_ms".to_owned());
        }
        if self.no_vote() > NO_VOTE_MAX {
            return Err(format!("no_vote_ms must be at most {}", NO_VOTE_MAX.as_millis()));
        }
        if self.lease_ms > self.no_vote_ms / 2 {
            return Err("lease_ms must be at most half of no_vote_ms".to_owned());
        }
        if self.entry_bytes_max == 0 || self.proposals_max == 0 || self.snapshot_chunk_bytes == 0 {
            return Err("entry_bytes_max, proposals_max and snapshot_chunk_bytes must be above zero".to_owned());
        }
        Ok(())
    }

    /// Returns the shortest no-vote period, which is also the one that openraft itself observes.
    pub fn no_vote(&self) -> Duration {
        Duration::from_millis(self.no_vote_ms)
    }

    /// Returns the time after which a follower without leader contact, or a leader without confirmation by a majority,
    /// counts as isolated. It is long enough for an election and one retry. It bounds the staleness of reads, so it
    /// does not grow with the distance.
    pub(crate) fn isolation_timeout(&self) -> Duration {
        Duration::from_millis(4 * self.message_timeout_ms)
    }
}
