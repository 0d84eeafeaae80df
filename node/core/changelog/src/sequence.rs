//! Sequence numbers, which are positions in a change log, and their text format in the Streams API.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// A position in a partition's change log. It increases strictly within a shard and from a parent shard to its
/// children. AWS's API model requires 21 to 40 digits, so 10^20 is added when the number is formatted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct SequenceNumber(pub u64);

/// The error returned when a string is not a sequence number that Stator could have issued.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the value is not a valid stream sequence number")]
pub struct SequenceNumberError;

const OFFSET: u128 = 100_000_000_000_000_000_000;
const DIGITS: usize = 21;

const _: () = assert!(
    OFFSET + (u64::MAX as u128) < OFFSET * 10,
    "all sequence numbers must have 21 digits, so that they sort as strings"
);

impl SequenceNumber {
    /// Returns the next sequence number.
    ///
    /// # Panics
    /// Panics on overflow, which would take 2^64 records.
    pub fn next(self) -> SequenceNumber {
        SequenceNumber(self.0.checked_add(1).expect("a log has fewer than 2^64 records"))
    }
}

impl fmt::Display for SequenceNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (OFFSET + u128::from(self.0)).fmt(f)
    }
}

impl FromStr for SequenceNumber {
    type Err = SequenceNumberError;

    fn from_str(text: &str) -> Result<SequenceNumber, SequenceNumberError> {
        if text.len() != DIGITS || !text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(SequenceNumberError);
        }
        let formatted: u128 = text.parse().map_err(|_| SequenceNumberError)?;
        let position = formatted.checked_sub(OFFSET).ok_or(SequenceNumberError)?;
        u64::try_from(position).map(SequenceNumber).map_err(|_| SequenceNumberError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_number_formats_as_21_digits_and_parses_back() {
        for position in [0, 1, 9, 10, 12_345, u64::MAX - 1, u64::MAX] {
            let text = SequenceNumber(position).to_string();
            assert_eq!(text.len(), DIGITS, "{text}");
            assert_eq!(text.parse(), Ok(SequenceNumber(position)));
        }
        assert_eq!(SequenceNumber(7).to_string(), "100000000000000000007");
    }

    #[test]
    fn parsing_invalid_sequence_number_fails() {
        for text in [
            "",
            "7",
            "+00000000000000000007",
            "000000000000000000007",
            "10000000000000000000x",
            "118446744073709551616",
            "999999999999999999999",
            "1000000000000000000070",
            "１00000000000000000007",
        ] {
            assert_eq!(text.parse::<SequenceNumber>(), Err(SequenceNumberError), "{text}");
        }
    }
}
