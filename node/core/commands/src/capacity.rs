//! Capacity units, and the details of a throttled command.
//!
//! Source: Amazon DynamoDB Developer Guide, "DynamoDB read and write operations".

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::CapacityKind;

const READ_UNIT_BYTES: u64 = 4096;
const WRITE_UNIT_BYTES: u64 = 1024;

/// Capacity units, counted in halves: an eventually consistent read of 4 KB is half a unit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Units {
    halves: u64,
}

impl Units {
    /// No capacity.
    pub const ZERO: Units = Units { halves: 0 };

    /// Creates an amount from a number of whole capacity units.
    pub const fn whole(units: u64) -> Units {
        Units { halves: units.saturating_mul(2) }
    }

    /// Creates an amount from a number of half capacity units.
    pub const fn of_halves(halves: u64) -> Units {
        Units { halves }
    }

    /// Returns the amount in half capacity units.
    pub const fn halves(self) -> u64 {
        self.halves
    }

    /// Returns the cost of one eventually consistent read of `bytes`. A read that finds nothing costs as much as the
    /// smallest item.
    pub fn of_eventual_read(bytes: u64) -> Units {
        Units { halves: bytes.div_ceil(READ_UNIT_BYTES).max(1) }
    }

    /// Returns the cost of one strongly consistent read of `bytes`.
    pub fn of_strong_read(bytes: u64) -> Units {
        Units::of_eventual_read(bytes).doubled()
    }

    /// Returns the cost of a write that changes an item's size from `old_bytes` to `new_bytes`. The larger size is
    /// charged.
    pub fn of_write(old_bytes: u64, new_bytes: u64) -> Units {
        Units::whole(old_bytes.max(new_bytes).div_ceil(WRITE_UNIT_BYTES).max(1))
    }

    /// Returns the cost of a transactional read of `bytes`: two strongly consistent reads, one to prepare and one to
    /// read.
    pub fn of_transaction_read(bytes: u64) -> Units {
        Units::of_strong_read(bytes).doubled()
    }

    /// Returns twice the amount, saturating on overflow.
    pub fn doubled(self) -> Units {
        Units { halves: self.halves.saturating_mul(2) }
    }
}

impl std::ops::AddAssign for Units {
    fn add_assign(&mut self, other: Units) {
        self.halves = self.halves.saturating_add(other.halves);
    }
}

impl std::iter::Sum for Units {
    fn sum<I: Iterator<Item = Units>>(units: I) -> Units {
        units.fold(Units::ZERO, |mut sum, one| {
            sum += one;
            sum
        })
    }
}

/// The limit that was exceeded. Determines the last part of a reason in `ThrottlingReasons`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum Limit {
    /// The provisioned `ReadCapacityUnits` or `WriteCapacityUnits`.
    Provisioned,
    /// An on-demand table's `MaxReadRequestUnits` or `MaxWriteRequestUnits`.
    OnDemandMaximum,
    /// The hard throughput limit of a single partition.
    Partition,
}

/// The reason why a command was throttled.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Throttled {
    /// The name of the table.
    pub table: String,
    /// The name of the global index whose capacity was exceeded, or `None` for the table's own capacity.
    pub index: Option<String>,
    /// Whether read or write capacity was exceeded.
    pub kind: CapacityKind,
    /// The limit that was exceeded.
    pub limit: Limit,
    /// Whether the table's billing mode is on-demand. This determines which exception the client gets.
    pub is_on_demand: bool,
    /// The row key of the global index entry that the throttled write would have changed. Not serialized, so only the
    /// throttling node has it.
    #[serde(skip)]
    pub entry: Option<Bytes>,
}

impl Throttled {
    /// Returns the `reason` field of a `ThrottlingReason`, which combines resource type, operation type and limit.
    ///
    /// Source: Amazon DynamoDB API Reference, "ThrottlingReason".
    pub fn reason(&self) -> &'static str {
        use CapacityKind::{Read, Write};
        use Limit::{OnDemandMaximum, Partition, Provisioned};
        match (self.index.is_some(), self.kind, self.limit) {
            (false, Read, Provisioned) => "TableReadProvisionedThroughputExceeded",
            (false, Read, OnDemandMaximum) => "TableReadMaxOnDemandThroughputExceeded",
            (false, Read, Partition) => "TableReadKeyRangeThroughputExceeded",
            (false, Write, Provisioned) => "TableWriteProvisionedThroughputExceeded",
            (false, Write, OnDemandMaximum) => "TableWriteMaxOnDemandThroughputExceeded",
            (false, Write, Partition) => "TableWriteKeyRangeThroughputExceeded",
            (true, Read, Provisioned) => "IndexReadProvisionedThroughputExceeded",
            (true, Read, OnDemandMaximum) => "IndexReadMaxOnDemandThroughputExceeded",
            (true, Read, Partition) => "IndexReadKeyRangeThroughputExceeded",
            (true, Write, Provisioned) => "IndexWriteProvisionedThroughputExceeded",
            (true, Write, OnDemandMaximum) => "IndexWriteMaxOnDemandThroughputExceeded",
            (true, Write, Partition) => "IndexWriteKeyRangeThroughputExceeded",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_round_up_to_4_kb() {
        for (bytes, halves) in [(0, 1), (1, 1), (4096, 1), (4097, 2), (12_289, 4)] {
            assert_eq!(Units::of_eventual_read(bytes).halves(), halves, "{bytes}");
            assert_eq!(Units::of_strong_read(bytes).halves(), 2 * halves, "{bytes}");
        }
    }

    #[test]
    fn write_cost_rounds_the_larger_item_size_up_to_1_kb() {
        for (old_bytes, new_bytes, units) in [(0, 0, 1), (0, 1, 1), (0, 1024, 1), (1025, 3, 2), (3, 2049, 3)] {
            assert_eq!(Units::of_write(old_bytes, new_bytes), Units::whole(units), "{old_bytes} {new_bytes}");
        }
    }
}
