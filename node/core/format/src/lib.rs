//! Formats that can age: whatever is stored, or sent from node to node, bears the version of its own form. `docs/design/formats.md` says what to
//! do when one changes.
//!
//! A record is written in the oldest version that can hold it, and versions before the newest can be read. So while a cluster is being
//! upgraded nobody has to know which nodes are old: they can read everything, as long as nobody asks for what only the new ones know.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod versioned;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The newest form of all that is stored and sent. Rises by one with each release that brings a new version of any record; what needs such
/// a version is asked for only once all nodes of the cluster can read it.
pub const CLUSTER_FORMAT: u32 = 6;

/// Something that is stored, or sent from node to node.
pub trait Record: Serialize + DeserializeOwned {
    /// Names it in errors.
    const NAME: &'static str;
    /// The version of this form.
    const VERSION: u8;
    /// The form before this one; [`Never`]: there is none, or none is read any more.
    type Former: Record;

    /// The value that a record of the former version stands for.
    fn from_former(former: Self::Former) -> Self;

    /// The value in the former version; `None`: that cannot hold it.
    fn to_former(&self) -> Option<Self::Former>;
}

/// The former version of a record that has none.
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

/// Makes records of types whose forms have no version before them: `first_version!(1, Type => "name", ...)`.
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

/// Why bytes are not what they should be.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FormatError {
    /// Written by a newer release: a replica must stop at it, a receiver must refuse it.
    #[error("version {version} of a {what} is not known to this release")]
    UnknownVersion { what: &'static str, version: u8 },
    /// No release has written this.
    #[error("a {what} is damaged: {reason}")]
    Damaged { what: &'static str, reason: String },
}

/// The version, one byte, then the value in postcard.
pub fn encode<T: Record>(value: &T, bytes_expected: usize) -> Vec<u8> {
    match value.to_former() {
        Some(former) => encode(&former, bytes_expected),
        None => encode_as(T::VERSION, value, bytes_expected),
    }
}

/// The same for a value that borrows the parts of a record of that version.
pub fn encode_as(version: u8, value: &impl Serialize, bytes_expected: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 + bytes_expected);
    out.push(version);
    postcard::to_extend(value, out).expect("memory takes any value whose lengths are known")
}

/// Guarantees: any bytes are a value or an error, never a panic.
pub fn decode<T: Record>(bytes: &[u8]) -> Result<T, FormatError> {
    let (value, rest) = take(bytes)?;
    if rest.is_empty() { Ok(value) } else { Err(damaged::<T>("it goes on after its end")) }
}

/// The same for a record with something else behind it.
pub fn take<T: Record>(bytes: &[u8]) -> Result<(T, &[u8]), FormatError> {
    let (&version, body) = bytes.split_first().ok_or_else(|| damaged::<T>("it is empty"))?;
    take_version(version, body)
}

fn damaged<T: Record>(reason: impl ToString) -> FormatError {
    FormatError::Damaged { what: T::NAME, reason: reason.to_string() }
}

fn take_version<T: Record>(version: u8, body: &[u8]) -> Result<(T, &[u8]), FormatError> {
    if version == T::VERSION {
        return postcard::take_from_bytes(body).map_err(damaged::<T>);
    }
    if version > T::VERSION || T::Former::VERSION == Never::VERSION {
        return Err(FormatError::UnknownVersion { what: T::NAME, version });
    }
    let (former, rest) = take_version::<T::Former>(version, body)?;
    Ok((T::from_former(former), rest))
}

#[cfg(test)]
mod tests;
