//! Identifiers that are never reused.
//!
//! A table that is recreated under the same name gets a new ID, and so does a replica that lost its data.

use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::{Builder, fmt::Hyphenated};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id!(
    /// Identifies a node: a server process with its own data directory.
    NodeId
);
id!(
    /// Identifies a table. A recreated table gets a new ID.
    TableId
);
id!(
    /// Identifies a partition: a range of partition key hashes of one table, replicated by one Raft group.
    /// `PartitionId::CATALOG` is the Raft group that holds the cluster's metadata.
    PartitionId
);
id!(
    /// Identifies one replica of a partition on one node. It is the member ID in the Raft group and the key of the
    /// replica's log.
    ReplicaId
);

/// Identifies a cluster among its linked clusters (regions). It is the last component of the item versions that the
/// cluster writes in global tables, so that all regions break ties in the same way.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct RegionId(pub u32);

impl RegionId {
    /// Derives the region ID from the top bits of the random cluster ID, so regions need not coordinate. The highest
    /// bit is set so that a region ID never equals a replica number. This matters because both use the same field of an
    /// item version: region IDs in global tables, and replica numbers in other tables.
    pub fn of_cluster(cluster_id: u128) -> RegionId {
        RegionId((cluster_id >> 96) as u32 | 1 << 31)
    }
}

impl fmt::Display for RegionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// A UUID (RFC 9562), for identifiers that external programs expect in that format. It displays as groups of 8, 4, 4, 4
/// and 12 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Uuid(pub u128);

impl Uuid {
    /// Creates a version 4 UUID from random bits. The caller supplies them, so that the simulation can replay it.
    pub fn random(bits: u128) -> Uuid {
        Uuid(Builder::from_random_bytes(bits.to_be_bytes()).as_uuid().as_u128())
    }

    /// Creates a version 8 UUID from the bits of a hash.
    pub fn hashed(bits: u128) -> Uuid {
        Uuid(Builder::from_custom_bytes(bits.to_be_bytes()).as_uuid().as_u128())
    }

    /// Parses the displayed form, in upper or lower case.
    pub fn parse(text: &str) -> Option<Uuid> {
        // The length excludes the other forms: with braces, as a URN, and without hyphens.
        uuid::Uuid::try_parse(text).ok().filter(|_| text.len() == Hyphenated::LENGTH).map(|id| Uuid(id.as_u128()))
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_u128(self.0).fmt(f)
    }
}

impl PartitionId {
    /// The Raft group of the catalog, which holds the cluster's metadata.
    pub const CATALOG: PartitionId = PartitionId(0);
}

/// Identifies the index that a row belongs to within a table: 0 for the items, 1 and above for local secondary indexes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct IndexNumber(pub u16);

impl IndexNumber {
    /// The index number of the rows that hold the table's items.
    pub const ITEMS: IndexNumber = IndexNumber(0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_displays_in_hyphenated_format_with_version_bits() {
        assert_eq!(Uuid(0x1234).to_string(), "00000000-0000-0000-0000-000000001234");
        assert_eq!(Uuid(u128::MAX).to_string().len(), 36);
        assert_eq!(Uuid(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef).to_string(), "01234567-89ab-cdef-0123-456789abcdef");
        assert_eq!(Uuid::random(u128::MAX).to_string(), "ffffffff-ffff-4fff-bfff-ffffffffffff");
        assert_eq!(Uuid::hashed(0).to_string(), "00000000-0000-8000-8000-000000000000");
    }

    #[test]
    fn uuid_parses_only_in_hyphenated_format() {
        let (id, text) = (Uuid(0xab), Uuid(0xab).to_string());
        assert_eq!([Uuid::parse(&text), Uuid::parse(&text.to_uppercase())], [Some(id); 2]);
        for other in [text.replace('-', ""), format!("{{{text}}}"), format!("urn:uuid:{text}"), "é".repeat(18)] {
            assert_eq!(Uuid::parse(&other), None, "{other}");
        }
    }
}
