//! Serde adapter that gives a nested record its own version: `#[serde(with = "stator_format::versioned")]`. The inner
//! record can then change its format without a new version of the records that contain it.

use crate::{Never, Record};
use serde::{
    Deserializer, Serialize, Serializer,
    de::{Error, SeqAccess, Visitor},
};
use std::{fmt, marker::PhantomData};

/// Serializes a record as a `(version, value)` pair, in the oldest version that can represent it.
pub fn serialize<T: Record, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    match value.to_former() {
        Some(former) => serialize(&former, serializer),
        None => (T::VERSION, value).serialize(serializer),
    }
}

/// Deserializes a `(version, value)` pair, and upgrades the value to the current version.
pub fn deserialize<'de, T: Record, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    deserializer.deserialize_tuple(2, VersionedVisitor(PhantomData))
}

/// Serde visitor for a `(version, value)` pair.
struct VersionedVisitor<T>(PhantomData<T>);

impl<'de, T: Record> Visitor<'de> for VersionedVisitor<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a version number followed by a {}", T::NAME)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut pair: A) -> Result<T, A::Error> {
        let version = pair.next_element()?.ok_or_else(|| A::Error::invalid_length(0, &self))?;
        deserialize_version(version, &mut pair)
    }
}

fn deserialize_version<'de, T: Record, A: SeqAccess<'de>>(version: u8, pair: &mut A) -> Result<T, A::Error> {
    if version == T::VERSION {
        return pair.next_element()?.ok_or_else(|| A::Error::custom(format_args!("a {} is missing", T::NAME)));
    }
    if version > T::VERSION || T::Former::VERSION == Never::VERSION {
        let unknown = format_args!("version {version} of a {} is not supported by this release", T::NAME);
        return Err(A::Error::custom(unknown));
    }
    deserialize_version::<T::Former, A>(version, pair).map(T::from_former)
}
