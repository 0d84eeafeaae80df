//! The partition side of anti-entropy (`docs/design/anti-entropy.md`): digests of key ranges, versions of single items,
//! conditional repairs, and dropping verified tombstones. All commands require cluster format 5.

mod digest;
mod repair;
#[cfg(test)]
mod tests;
mod versions;

pub use digest::{BUCKETS, Detail, Digest, KeyRange, ReadDigest, Tombstone, digest_scheme};
pub use repair::{DropVerifiedTombstones, ItemRepair, RaiseFloor, Repair, RepairAction, RepairReply};
pub use versions::{Content, KEYS_MAX, ReadVersions, StoredVersion, Verdict, undecided_id};

use crate::reply::Refusal;

/// Returns a retryable refusal for a partition that is not replicated yet. The catalog learns of a new replica before
/// the partition does.
fn not_replicated() -> Refusal {
    Refusal::Unavailable("the partition is not replicated to other regions yet".to_owned())
}
