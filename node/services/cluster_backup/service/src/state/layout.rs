//! The object keys of a cluster's metadata, and the rules that choose and expire snapshots by their names alone.
//!
//! ```text
//! metadata/snapshots/AT-SINCE-PREVIOUS     a snapshot
//! metadata/code/SHA256-FINGERPRINT         the zip file of a function or layer, encrypted with that key
//! metadata/schedules/SHA256-FINGERPRINT    some schedules of EventBridge Scheduler, encrypted with that key
//! metadata/users/SHA256-FINGERPRINT        some users of user pools
//! metadata/objects/SHA256-FINGERPRINT      the metadata of some objects
//! metadata/resolved                        how far all changes of each table are archived
//! ```

use stator_catalog::archive::{DAY_MS, RECOVERY_DAYS_MAX};
use stator_lambda_model::state::FunctionCode;
use std::collections::BTreeSet;

/// The key prefix of snapshots.
pub const SNAPSHOTS: &str = "metadata/snapshots/";
/// The key prefix of code files.
pub const CODE: &str = "metadata/code/";
/// The key prefix of schedule files.
pub const SCHEDULES: &str = "metadata/schedules/";
/// The key prefix of the files with the users of user pools.
pub const USERS: &str = "metadata/users/";
/// The key prefix of the files with the metadata of objects.
pub const OBJECTS: &str = "metadata/objects/";
/// The key prefixes of the files that snapshots need.
pub const NEEDED: [&str; 4] = [CODE, SCHEDULES, USERS, OBJECTS];
/// The key of the [resolved times](crate::state::resolved). It is the only metadata file that is rewritten.
pub const RESOLVED: &str = "metadata/resolved";
/// How long a replaced snapshot is kept: a day longer than the longest period of point-in-time recovery.
pub const RETENTION_MS: u64 = (RECOVERY_DAYS_MAX as u64 + 1) * DAY_MS;

/// Returns the object key of a zip file that is encrypted with the key `key_id`.
pub fn code_key(code: &FunctionCode, key_id: &str) -> String {
    format!("{CODE}{}-{key_id}", hex::encode(code.sha256))
}

/// The name of a snapshot. Names sort by time. All times are in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SnapshotName {
    /// The time at which the snapshot was captured.
    pub at_ms: u64,
    /// The time from which the previous snapshot may be outdated. It is before `at_ms` if the archive was unavailable
    /// or a clock was ahead.
    pub since_ms: u64,
    /// The `at_ms` of the previous snapshot, or 0 for the first.
    pub previous_ms: u64,
}

impl SnapshotName {
    /// Parses an object key. Returns `None` if the object is not a snapshot.
    pub fn parse(key: &str) -> Option<SnapshotName> {
        let mut parts = key.strip_prefix(SNAPSHOTS)?.split('-');
        let mut number = || parts.next()?.parse::<u64>().ok();
        let name = SnapshotName { at_ms: number()?, since_ms: number()?, previous_ms: number()? };
        (name.key() == key).then_some(name)
    }

    /// Returns the object key.
    pub fn key(&self) -> String {
        format!("{SNAPSHOTS}{:014}-{:014}-{:014}", self.at_ms, self.since_ms, self.previous_ms)
    }
}

/// The reason why no snapshot describes a point in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoSnapshot {
    /// The archive has no snapshot at all.
    Empty,
    /// The time is before the first snapshot, or its snapshot has expired, is lost or was never written.
    Gap {
        /// The next time that has a snapshot, in milliseconds since 1970.
        next_ms: u64,
    },
}

/// Returns the snapshot that describes the cluster at `at_ms`. `names` must be sorted. Never falls back to a snapshot
/// that is known to be outdated at that time, because it may lack a table or a revocation.
pub fn select(names: &[SnapshotName], at_ms: u64) -> Result<SnapshotName, NoSnapshot> {
    let (earlier, later) = names.split_at(names.partition_point(|name| name.at_ms <= at_ms));
    match (earlier.last(), later.first()) {
        (None, None) => Err(NoSnapshot::Empty),
        (Some(found), None) => Ok(*found),
        (Some(found), Some(next))
            if next.previous_ms <= found.at_ms && later.iter().all(|name| name.since_ms > at_ms) =>
        {
            Ok(*found)
        }
        (_, Some(next)) => Err(NoSnapshot::Gap { next_ms: next.at_ms }),
    }
}

/// Returns the snapshots that were replaced before `horizon_ms`, and that no backup needs.
/// `names` must be sorted, and `backups_ms` are the backups' points in time. A backup needs its snapshot and also the
/// next one, which shows [`select`] that none is missing in between.
pub fn expired(names: &[SnapshotName], horizon_ms: u64, backups_ms: &[u64]) -> Vec<SnapshotName> {
    let mut needed = BTreeSet::new();
    for at_ms in backups_ms {
        let next = names.partition_point(|name| name.at_ms <= *at_ms);
        needed.extend([next.saturating_sub(1), next]);
    }
    let pairs = names.iter().zip(names.iter().skip(1)).enumerate();
    pairs
        .filter(|(index, (_, next))| next.at_ms < horizon_ms && !needed.contains(index))
        .map(|(_, (name, _))| *name)
        .collect()
}
