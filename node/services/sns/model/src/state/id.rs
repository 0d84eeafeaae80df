//! The ids of topics and subscriptions.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use stator_item::Uuid;
use std::fmt;

/// The random id of a topic or a subscription. ARNs and JSON have it as a UUID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Id(pub u128);

impl Id {
    /// Returns a version 4 UUID with these random bits.
    pub fn random(bits: u128) -> Id {
        Id(Uuid::random(bits).0)
    }

    /// Parses a UUID in lower case.
    pub fn parse(text: &str) -> Option<Id> {
        let id = Id(Uuid::parse(text)?.0);
        (id.to_string() == text).then_some(id)
    }

    /// Returns the low 120 bits, which are all that the id of an entity has room for.
    pub fn key(self) -> u128 {
        self.0 << 8 >> 8
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Uuid(self.0).fmt(f)
    }
}

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        if output.is_human_readable() { output.collect_str(self) } else { self.0.to_be_bytes().serialize(output) }
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Id, D::Error> {
        if input.is_human_readable() {
            Id::parse(&String::deserialize(input)?).ok_or_else(|| D::Error::custom("the id is not a UUID"))
        } else {
            <[u8; 16]>::deserialize(input).map(|bytes| Id(u128::from_be_bytes(bytes)))
        }
    }
}
