//! Records, their sequence numbers, and the hash that assigns them to shards.

use bytes::Bytes;
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most bytes in the data and the partition key of one record.
pub const RECORD_BYTES_MAX: usize = 1 << 20;
/// The most characters in a partition key.
pub const PARTITION_KEY_CHARS_MAX: usize = 256;

/// The contents of a record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    /// `PartitionKey`.
    pub partition_key: String,
    /// `Data`.
    pub data: Bytes,
}

stator_format::first_version!(1, Record => "record of a Kinesis stream");

impl Record {
    /// Returns the size that counts for AWS's limits.
    pub fn bytes(&self) -> usize {
        self.partition_key.len() + self.data.len()
    }

    /// Checks the limits of the Kinesis API Reference, "PutRecord". The error is a message for the sender.
    pub fn check(&self) -> Result<(), String> {
        if !(1..=PARTITION_KEY_CHARS_MAX).contains(&self.partition_key.chars().count()) {
            return Err(format!("a partition key must have 1 to {PARTITION_KEY_CHARS_MAX} characters"));
        }
        if self.bytes() > RECORD_BYTES_MAX {
            return Err(format!("a record's data and partition key must have at most {RECORD_BYTES_MAX} bytes"));
        }
        Ok(())
    }

    /// Returns the body of the message that stores the record.
    pub fn encode(&self) -> Bytes {
        stator_format::encode(self, self.bytes() + 16).into()
    }

    /// Decodes the body of a message.
    pub fn decode(body: &[u8]) -> Result<Record, stator_format::FormatError> {
        stator_format::decode(body)
    }
}

/// Returns the hash key of a partition key: its MD5 as a big-endian number, as in AWS.
pub fn hash_key(partition_key: &str) -> u128 {
    u128::from_be_bytes(Md5::digest(partition_key).into())
}

/// The position of a record in its stream.
///
/// Its text has 31 digits: a 1, the shard's index and the record's number. A child has a higher index than its parents,
/// so sequence numbers rise from a parent to its children, both as numbers and as text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SequenceNumber {
    /// The [index](crate::state::Shard::index) of the shard.
    pub shard: u32,
    /// The record's number in the log of the shard's entity. Numbers rise with gaps, and are neither 0 nor `u64::MAX`.
    pub number: u64,
}

impl SequenceNumber {
    /// Parses the text that `Display` writes. Returns `None` for any other.
    pub fn parse(text: &str) -> Option<SequenceNumber> {
        let digits = text.strip_prefix('1').filter(|rest| rest.len() == 30 && is_digits(rest))?;
        let (shard, number) = digits.split_at_checked(10)?;
        Some(SequenceNumber { shard: shard.parse().ok()?, number: number.parse().ok()? })
    }
}

impl fmt::Display for SequenceNumber {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(output, "1{:010}{:020}", self.shard, self.number)
    }
}

pub(crate) fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}
