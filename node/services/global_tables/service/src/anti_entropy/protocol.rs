//! The requests and responses of an anti-entropy pass.

use serde::{Deserialize, Serialize};
use stator_changelog::SequenceNumber;
use stator_commands::regions::anti_entropy::{Digest, ReadDigest, ReadVersions, Repair, RepairReply, StoredVersion};
use stator_item::PartitionId;

/// Set in the first entry of a fingerprint. No sequence number is that high.
const FINGERPRINT_BIT: u64 = 1 << 63;

/// An anti-entropy request for the global table with the id `group`. The receiver refuses it unless it has the same
/// version of the table's replica set and computes digests in the same way.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Request {
    pub(super) group: u128,
    /// The version of the table's replica set at the sender, from `GlobalTable::version`.
    pub(super) replicas_version: u64,
    /// Identifies how the sender computes partition key hashes and digests. See `digest_scheme`.
    pub(super) scheme: u64,
    pub(super) operation: Operation,
}

/// An operation that anti-entropy asks a region to perform. Some variants hold a command for a single partition, which
/// the region applies across all partitions of the table.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Operation {
    AdvanceVersionFloor,
    Deliveries,
    Digest(ReadDigest),
    Versions(ReadVersions),
    Repair(Repair),
    /// Removes these ids from the list of differing items that await the operator's decision, because the operator has
    /// resolved them.
    Forget(Vec<u64>),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Response {
    /// A lower bound for the version timestamps of future writes in any partition of the table, in milliseconds
    /// since 1970.
    Floor(u64),
    /// The replication progress of each partition, including the retired ones, in a fixed order. The list begins with a
    /// fingerprint of the partitions.
    Deliveries(Vec<Delivery>),
    Digest(Digest),
    Versions(Vec<Option<StoredVersion>>),
    Repaired(RepairReply),
    Done,
}

/// The progress of replicating one partition's changes to all other regions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub(super) last_change: SequenceNumber,
    /// The change log position up to which all other regions have received the partition's changes, as last saved.
    /// `None` while the partition is sending all its items to a region, or if it does not know the current replicas
    /// yet.
    pub(super) delivered: Option<SequenceNumber>,
}

impl Delivery {
    /// Returns two entries that identify a list of partitions.
    ///
    /// The coordinator compares two responses by position, which is wrong if partitions were split or merged in
    /// between. The entries hold a hash and its complement, so they pass its check ([`are_delivered`]) only if both
    /// responses have the same hash.
    pub(super) fn fingerprint(partitions: impl Iterator<Item = PartitionId>) -> [Delivery; 2] {
        // FNV-1a, over whole ids instead of bytes.
        let hash = partitions.fold(0xcbf2_9ce4_8422_2325_u64, |hash, id| (hash ^ id.0).wrapping_mul(0x0100_0000_01b3));
        let numbers = [hash | FINGERPRINT_BIT, !(hash | FINGERPRINT_BIT)].map(SequenceNumber);
        numbers.map(|number| Delivery { last_change: number, delivered: Some(number) })
    }
}

/// Returns whether two responses list the same partitions.
pub(super) fn have_same_partitions(one: &[Delivery], other: &[Delivery]) -> bool {
    let hash =
        |list: &[Delivery]| list.first().map(|first| first.last_change.0).filter(|hash| *hash >= FINGERPRINT_BIT);
    one.len() == other.len() && hash(one) == hash(other)
}

/// Returns whether the response `now` shows that all changes up to the response `first` have been delivered.
pub(super) fn are_delivered(first: &[Delivery], now: &[Delivery]) -> bool {
    first.len() == now.len() && first.iter().zip(now).all(|(first, now)| now.delivered >= Some(first.last_change))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(partitions: [u64; 2], last_change: u64) -> Vec<Delivery> {
        let delivery =
            Delivery { last_change: SequenceNumber(last_change), delivered: Some(SequenceNumber(last_change)) };
        [Delivery::fingerprint(partitions.into_iter().map(PartitionId)), [delivery; 2]].concat()
    }

    #[test]
    fn progress_of_other_partitions_at_the_same_positions_does_not_count_as_delivery() {
        let first = response([4, 5], 10);
        assert!(have_same_partitions(&first, &response([4, 5], 11)) && are_delivered(&first, &response([4, 5], 11)));
        for partitions in [[4, 6], [5, 6], [3, 5], [8, 9]] {
            let now = response(partitions, 11);
            assert!(!have_same_partitions(&first, &now) && !are_delivered(&first, &now), "{partitions:?}");
        }
    }

    #[test]
    fn responses_without_a_fingerprint_list_the_same_partitions() {
        assert!(have_same_partitions(&response([4, 5], 10)[2..], &response([4, 5], 11)[2..]));
    }
}
