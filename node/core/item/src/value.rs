//! DynamoDB's ten attribute types.

use crate::{number::Number, row::EncodedValue};
use bytes::Bytes;
use std::{
    borrow::Cow,
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

/// An item or nested map: attribute names with their values. It is sorted, so that equal items have equal encodings.
pub type Item = BTreeMap<String, Value>;

/// Maximum nesting depth of an attribute value, counting the outermost and innermost values. It allows 31 lists or maps
/// around a scalar (AWS: "Attributes nested up to 32 levels deep").
pub const NESTING_LEVELS_MAX: usize = 32;
/// Maximum length of an attribute name in bytes.
pub const NAME_BYTES_MAX: usize = 65_535;

/// The reason why a string is not a valid attribute name or map key. It displays as DynamoDB's error message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NameError {
    /// The name is an empty string.
    #[error("Empty attribute name")]
    Empty,
    /// The name is longer than [`NAME_BYTES_MAX`].
    #[error("1 validation error detected: Attribute name is too large, must be less than {} bytes", NAME_BYTES_MAX + 1)]
    TooLong,
}

/// Rejects an attribute name that is empty or too long. Stored items may still have such names inside maps.
pub fn check_name(name: &str) -> Result<(), NameError> {
    match name.len() {
        0 => Err(NameError::Empty),
        1..=NAME_BYTES_MAX => Ok(()),
        _ => Err(NameError::TooLong),
    }
}

/// A DynamoDB attribute value.
#[derive(Clone, Debug)]
pub enum Value {
    /// Type `S`: a UTF-8 string.
    String(String),
    /// Type `N`: an exact decimal number.
    Number(Number),
    /// Type `B`: raw bytes.
    Binary(Bytes),
    /// Type `BOOL`: true or false.
    Bool(bool),
    /// Type `NULL`.
    Null,
    /// Type `L`: an ordered list of values of any types.
    List(Vec<Value>),
    /// Type `M`: a map from names to values.
    Map(Item),
    /// Type `SS`: a set of strings.
    StringSet(BTreeSet<String>),
    /// Type `NS`: a set of numbers.
    NumberSet(BTreeSet<Number>),
    /// Type `BS`: a set of binaries.
    BinarySet(BTreeSet<Bytes>),
    /// A list, map or set that is still in the row encoding. It compares equal to its decoded form. Collections in
    /// requests, in commands and from [`decode_item_shallow`](crate::row::decode_item_shallow) have this form, so call
    /// [`Value::expanded`] before matching on one of the five collection variants.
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

/// A total order by type and then by content, so that values can be kept in sets. Expressions compare values
/// differently.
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
    /// Returns the DynamoDB type descriptor: `S`, `N`, `B`, `BOOL`, `NULL`, `L`, `M`, `SS`, `NS` or `BS`.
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

    /// Returns this value with its outermost level decoded.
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

    /// Builds a set from `values`. Returns `None` if there are none, or if they are not all strings, all numbers or all
    /// binaries.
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

    /// Returns whether the value has more than `levels` nesting levels, including its own. Does not descend beyond that
    /// depth.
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
