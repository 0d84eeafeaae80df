//! DynamoDB's ten attribute types.

use crate::number::Number;
use crate::row::EncodedValue;
use bytes::Bytes;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// An item, or a nested map: attribute names to values. Ordered, so that equal items have equal encodings.
pub type Item = BTreeMap<String, Value>;

/// Most values inside of one another, from an attribute's own to the innermost: 31 lists or maps around a scalar (AWS:
/// "Attributes nested up to 32 levels deep").
pub const NESTING_LEVELS_MAX: usize = 32;
/// Longest name of an attribute.
pub const NAME_BYTES_MAX: usize = 65_535;

/// Why a text cannot be an attribute's name, at whatever depth. The texts are DynamoDB's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NameError {
    #[error("Empty attribute name")]
    Empty,
    #[error("1 validation error detected: Attribute name is too large, must be less than {} bytes", NAME_BYTES_MAX + 1)]
    TooLong,
}

/// Refuses what no attribute can be called. Stored items may still have such names inside of maps.
pub fn check_name(name: &str) -> Result<(), NameError> {
    match name.len() {
        0 => Err(NameError::Empty),
        1..=NAME_BYTES_MAX => Ok(()),
        _ => Err(NameError::TooLong),
    }
}

/// An attribute's value.
#[derive(Clone, Debug)]
pub enum Value {
    String(String),
    Number(Number),
    Binary(Bytes),
    Bool(bool),
    Null,
    List(Vec<Value>),
    Map(Item),
    StringSet(BTreeSet<String>),
    NumberSet(BTreeSet<Number>),
    BinarySet(BTreeSet<Bytes>),
    /// A list, map or set that is not decoded, and equals its decoded form. The collections of requests, of commands
    /// and of [`decode_item_shallow`](crate::row::decode_item_shallow) have this form. Call [`Value::expanded`] before
    /// matching on one of the five collection types.
    Encoded(EncodedValue),
}

impl PartialEq for Value {
    fn eq(&self, other: &Value) -> bool {
        match (self, other) {
            (Value::Encoded(first), Value::Encoded(second)) => first == second,
            _ => self.type_name() == other.type_name() && self.cmp(other).is_eq(),
        }
    }
}

impl Eq for Value {}

impl PartialOrd for Value {
    fn partial_cmp(&self, other: &Value) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// An order for sets of values: by type, then by content. Expressions have their own order.
impl Ord for Value {
    fn cmp(&self, other: &Value) -> Ordering {
        const TYPES: [&str; 10] = ["S", "N", "B", "BOOL", "NULL", "L", "M", "SS", "NS", "BS"];
        let rank = |value: &Value| TYPES.iter().position(|name| *name == value.type_name());
        match (self, other) {
            (Value::String(first), Value::String(second)) => first.cmp(second),
            (Value::Number(first), Value::Number(second)) => first.cmp(second),
            (Value::Binary(first), Value::Binary(second)) => first.cmp(second),
            (Value::Bool(first), Value::Bool(second)) => first.cmp(second),
            (Value::List(first), Value::List(second)) => first.cmp(second),
            (Value::Map(first), Value::Map(second)) => first.cmp(second),
            (Value::StringSet(first), Value::StringSet(second)) => first.cmp(second),
            (Value::NumberSet(first), Value::NumberSet(second)) => first.cmp(second),
            (Value::BinarySet(first), Value::BinarySet(second)) => first.cmp(second),
            (Value::Encoded(first), _) => first.expand().cmp(other),
            (_, Value::Encoded(second)) => self.cmp(&second.expand()),
            _ => rank(self).cmp(&rank(other)),
        }
    }
}

impl Value {
    /// The type's descriptor on the wire: `S`, `N`, `B`, `BOOL`, `NULL`, `L`, `M`, `SS`, `NS` or `BS`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::String(_) => "S",
            Value::Number(_) => "N",
            Value::Binary(_) => "B",
            Value::Bool(_) => "BOOL",
            Value::Null => "NULL",
            Value::List(_) => "L",
            Value::Map(_) => "M",
            Value::StringSet(_) => "SS",
            Value::NumberSet(_) => "NS",
            Value::BinarySet(_) => "BS",
            Value::Encoded(encoded) => encoded.empty().type_name(),
        }
    }

    /// Whether this is a set of strings, numbers or binaries.
    pub fn is_set(&self) -> bool {
        matches!(self.type_name(), "SS" | "NS" | "BS")
    }

    /// Turns a list, map or set into [`Value::Encoded`]. Other values are returned as they are.
    pub fn into_encoded(self) -> Value {
        match self {
            Value::List(_) | Value::Map(_) | Value::StringSet(_) | Value::NumberSet(_) | Value::BinarySet(_) => {
                Value::Encoded(EncodedValue::of(&self))
            }
            other => other,
        }
    }

    /// Decodes one level of a [`Value::Encoded`] in place. Does nothing to other values.
    pub fn expand(&mut self) -> &mut Value {
        if let Value::Encoded(encoded) = self {
            *self = encoded.expand();
        }
        self
    }

    /// This value with its outermost level decoded.
    pub fn expanded(&self) -> Cow<'_, Value> {
        match self {
            Value::Encoded(encoded) => Cow::Owned(encoded.expand()),
            other => Cow::Borrowed(other),
        }
    }

    /// Like [`Value::expanded`], for an owned value.
    pub fn into_expanded(mut self) -> Value {
        self.expand();
        self
    }

    /// The set of these values; `None`: they are not all strings, all numbers or all binaries, or there are none.
    pub fn set_of(values: Vec<Value>) -> Option<Value> {
        fn all<T: Ord>(values: Vec<Value>, member: impl Fn(Value) -> Option<T>) -> Option<BTreeSet<T>> {
            values.into_iter().map(member).collect()
        }
        match values.first()? {
            Value::String(_) => all(values, |value| if let Value::String(text) = value { Some(text) } else { None })
                .map(Value::StringSet),
            Value::Number(_) => {
                all(values, |value| if let Value::Number(number) = value { Some(number) } else { None })
                    .map(Value::NumberSet)
            }
            Value::Binary(_) => all(values, |value| if let Value::Binary(bytes) = value { Some(bytes) } else { None })
                .map(Value::BinarySet),
            _ => None,
        }
    }

    /// Whether more values than this are inside of one another, this one counted; looks no deeper.
    pub fn nests_deeper(&self, levels: usize) -> bool {
        let Some(levels_inside) = levels.checked_sub(1) else { return true };
        match self {
            Value::List(values) => values.iter().any(|value| value.nests_deeper(levels_inside)),
            Value::Map(map) => map.values().any(|value| value.nests_deeper(levels_inside)),
            Value::Encoded(encoded) => encoded.nests_deeper(levels),
            _ => false,
        }
    }
}
