//! A partition's part in anti-entropy (`docs/design/anti-entropy.md`): digests of key ranges, the versions of single
//! items, conditional repairs, and the dropping of verified tombstones. All commands need cluster format 5.

mod digest;
mod repair;
#[cfg(test)]
mod tests;
mod versions;

pub use digest::{BUCKETS, Detail, Digest, KeyRange, ReadDigest, Tombstone, digest_scheme};
pub use repair::{DropVerifiedTombstones, ItemRepair, RaiseFloor, Repair, RepairAction, Repaired};
pub use versions::{Content, KEYS_MAX, ReadVersions, StoredVersion, Verdict, undecided_id};

use crate::reply::Refusal;

/// The catalog knows of a new replica before the partition does, so the caller retries.
fn not_replicated() -> Refusal {
    Refusal::Unavailable("the partition does not know of other regions yet".to_owned())
}
