//! Versioned encoding for records that are stored or sent between nodes. Each record carries its own format version.
//! `docs/design/formats.md` explains how to change a format.
//!
//! A record is written in the oldest version that can represent it, and older versions remain readable. So during a
//! rolling upgrade, writers need not know which nodes are old: old nodes can read every record as long as no feature of
//! the new release is used.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod versioned;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The newest cluster format that this release supports. It increases by one in each tagged release that changes a
/// record. Features that need the changed record are enabled only once all nodes can read it.
///
/// Pre-release builds also counted from 1. Their numbers never reach this build, because it refuses their data
/// directories by the `format` file and their nodes by the gRPC package.
pub const CLUSTER_FORMAT: u32 = 1;

/// The highest cluster format that a node may report. A build with debug assertions can report the next one, so that
/// rolling upgrades are tested without a second build.
pub const CLUSTER_FORMAT_MAX: u32 = if cfg!(debug_assertions) { CLUSTER_FORMAT + 1 } else { CLUSTER_FORMAT };

/// The end of every error message that refuses a data directory or a node of a pre-release build.
pub const PRE_RELEASE_ADVICE: &str = "Move the tables by backup and restore: run `stator backup create TABLE` with the \
    older build, start the newer one with an empty data directory, and run `stator archive restore ARCHIVE --table \
    TABLE` there. ARCHIVE is the old node's --archive, or else the folder `archive` in its data directory. See \
    docs/operations/configuration.md#move-from-a-pre-release-build";

/// A versioned type that is stored or sent between nodes.
pub trait Record: Serialize + DeserializeOwned {
    /// The name of the record type in error messages.
    const NAME: &'static str;
    /// The format version of this type.
    const VERSION: u8;
    /// The type of the previous format version, or [`Never`] if there is none or it is no longer supported.
    type Former: Record;

    /// Upgrades a record from the previous format version.
    fn from_former(former: Self::Former) -> Self;

    /// Downgrades the record to the previous format version, or returns `None` if that version cannot represent it.
    fn to_former(&self) -> Option<Self::Former>;
}

/// An uninhabited type that serves as `Record::Former` for records without a previous version.
#[derive(Serialize, Deserialize)]
pub enum Never {}

impl Record for Never {
    const NAME: &'static str = "record";
    const VERSION: u8 = 0;
    type Former = Never;

    fn from_former(former: Never) -> Never {
        former
    }

    fn to_former(&self) -> Option<Never> {
        None
    }
}

impl<T: Record> Record for Box<T> {
    const NAME: &'static str = T::NAME;
    const VERSION: u8 = T::VERSION;
    type Former = Box<T::Former>;

    fn from_former(former: Box<T::Former>) -> Box<T> {
        Box::new(T::from_former(*former))
    }

    fn to_former(&self) -> Option<Box<T::Former>> {
        T::to_former(self).map(Box::new)
    }
}

/// Implements `Record` for types that have no previous format version: `first_version!(1, Type => "name", ...)`.
#[macro_export]
macro_rules! first_version {
    ($version:literal, $($record:ty => $name:literal),+ $(,)?) => {$(
        impl $crate::Record for $record {
            const NAME: &'static str = $name;
            const VERSION: u8 = $version;
            type Former = $crate::Never;

            fn from_former(former: $crate::Never) -> Self {
                match former {}
            }

            fn to_former(&self) -> Option<$crate::Never> {
                None
            }
        }
    )+};
}

/// An error from decoding a versioned record.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FormatError {
    /// The record's version is not supported, usually because a newer release wrote it. A replica must stop at such a
    /// record, and a receiver must reject it.
    #[error("version {version} of a {record_name} is not supported by this release")]
    UnknownVersion {
        /// The name of the kind of record.
        record_name: &'static str,
        /// The record's version byte.
        version: u8,
    },
    /// The bytes are corrupt: they are not a valid encoding of the record.
    #[error("a {record_name} is corrupt: {reason}")]
    Damaged {
        /// The name of the kind of record.
        record_name: &'static str,
        /// Why decoding failed.
        reason: String,
    },
}

/// Encodes a record in the oldest version that can represent it: one version byte, then the value in postcard format.
/// `bytes_expected` is a capacity hint for the buffer.
pub fn encode<T: Record>(value: &T, bytes_expected: usize) -> Vec<u8> {
    match value.to_former() {
        Some(former) => encode(&former, bytes_expected),
        None => encode_as(T::VERSION, value, bytes_expected),
    }
}

/// Encodes `value` as a record of the given version. Use it for a borrowed type that serializes like that record.
pub fn encode_as(version: u8, value: &impl Serialize, bytes_expected: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 + bytes_expected);
    out.push(version);
    postcard::to_extend(value, out).expect("serializing to memory cannot fail when all lengths are known")
}

/// Decodes a record that spans all of `bytes`. Invalid input returns an error and never causes a panic.
pub fn decode<T: Record>(bytes: &[u8]) -> Result<T, FormatError> {
    let (value, rest) = take(bytes)?;
    if rest.is_empty() { Ok(value) } else { Err(damaged::<T>("it has trailing bytes")) }
}

/// Decodes a record from the start of `bytes`, and returns it with the remaining bytes.
pub fn take<T: Record>(bytes: &[u8]) -> Result<(T, &[u8]), FormatError> {
    let (&version, body) = bytes.split_first().ok_or_else(|| damaged::<T>("it is empty"))?;
    take_version(version, body)
}

fn damaged<T: Record>(reason: impl ToString) -> FormatError {
    FormatError::Damaged { record_name: T::NAME, reason: reason.to_string() }
}

fn take_version<T: Record>(version: u8, body: &[u8]) -> Result<(T, &[u8]), FormatError> {
    if version == T::VERSION {
        return postcard::take_from_bytes(body).map_err(damaged::<T>);
    }
    if version > T::VERSION || T::Former::VERSION == Never::VERSION {
        return Err(FormatError::UnknownVersion { record_name: T::NAME, version });
    }
    let (former, rest) = take_version::<T::Former>(version, body)?;
    Ok((T::from_former(former), rest))
}

#[cfg(test)]
mod tests;
