//! Serde support for `Value`. In messages between nodes and in logs, a value is serialized as bytes in the row
//! encoding.
//!
//! A derived deserializer would recurse as deeply as malicious input nests, whereas the row decoder has a depth limit.

use super::{encode::write_value, encoded::decode_value_shallow};
use crate::value::Value;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut encoded = Vec::new();
        write_value(self, &mut encoded);
        serializer.serialize_bytes(&encoded)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_bytes(EncodedValueVisitor)
    }
}

struct EncodedValueVisitor;

impl de::Visitor<'_> for EncodedValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the bytes of an encoded attribute value")
    }

    fn visit_bytes<E: de::Error>(self, encoded: &[u8]) -> Result<Value, E> {
        decode_value_shallow(encoded).map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(levels: usize) -> Value {
        (0..levels).fold(Value::Null, |value, _| Value::List(vec![value]))
    }

    #[test]
    fn value_round_trips_through_serde_and_excessive_nesting_is_rejected() {
        let value = nested(32);
        let bytes = postcard::to_stdvec(&value).expect("the value serializes");
        assert_eq!(postcard::from_bytes::<Value>(&bytes), Ok(value));
        let bytes = postcard::to_stdvec(&nested(2_000)).expect("the value serializes");
        assert!(postcard::from_bytes::<Value>(&bytes).is_err());
        let bytes = postcard::to_stdvec(&[0u8; 2][..]).expect("the bytes serialize");
        assert!(postcard::from_bytes::<Value>(&bytes).is_err(), "trailing bytes after a value must be rejected");
    }
}
