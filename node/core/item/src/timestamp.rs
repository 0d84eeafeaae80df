//! Hybrid logical clock (HLC) timestamps. They follow the wall clock where possible, and always increase.

use serde::{Deserialize, Serialize};

/// A hybrid logical clock timestamp, ordered by wall time, then counter, then node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Timestamp {
    /// Physical time in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// Logical counter that orders timestamps within one millisecond.
    pub counter: u32,
    /// Identifies the issuer of the timestamp, to break ties.
    pub node: u32,
}

impl Timestamp {
    /// Length of an encoded timestamp in bytes.
    pub const BYTES: usize = 16;

    /// A timestamp that is earlier than every timestamp that a node issues.
    pub const MIN: Timestamp = Timestamp { wall_ms: 0, counter: 0, node: 0 };

    /// Returns the next timestamp that `node` may issue after `self` when its wall clock reads `wall_ms`. The result is
    /// greater than `self` even if the wall clock is behind, unless the 64-bit time overflows.
    pub fn next(self, wall_ms: u64, node: u32) -> Timestamp {
        if wall_ms > self.wall_ms {
            return Timestamp { wall_ms, counter: 0, node };
        }
        match self.counter.checked_add(1) {
            Some(counter) => Timestamp { wall_ms: self.wall_ms, counter, node },
            None => Timestamp { wall_ms: self.wall_ms.saturating_add(1), counter: 0, node },
        }
    }

    /// Returns the physical time in milliseconds since the Unix epoch. It can be ahead of the local wall clock if the
    /// timestamp had to exceed one from a node with a faster clock.
    pub fn physical_ms(self) -> u64 {
        self.wall_ms
    }

    /// Encodes the timestamp as big-endian bytes, so that byte order equals timestamp order.
    pub fn to_bytes(self) -> [u8; Timestamp::BYTES] {
        let low = u64::from(self.counter) << 32 | u64::from(self.node);
        (u128::from(self.wall_ms) << 64 | u128::from(low)).to_be_bytes()
    }

    /// Decodes a timestamp that `to_bytes` encoded.
    pub fn from_bytes(bytes: [u8; Timestamp::BYTES]) -> Timestamp {
        let value = u128::from_be_bytes(bytes);
        Timestamp { wall_ms: (value >> 64) as u64, counter: (value >> 32) as u32, node: value as u32 }
    }
}

#[cfg(test)]
mod tests;
