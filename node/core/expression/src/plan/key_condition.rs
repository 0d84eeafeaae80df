//! The parsed form of a KeyConditionExpression, and its resolved form: a partition key value and a sort key range.

use crate::plan::condition::Comparator;
use serde::{Deserialize, Serialize};
use stator_item::Value;

/// A parsed KeyConditionExpression that [`KeyCondition::resolve`] has not yet matched to a key schema.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct KeyCondition {
    /// Attribute names with their predicates. There is at least one, and all must be true.
    pub tests: Vec<(String, KeyTest)>,
}

/// The predicate on one attribute in a key condition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum KeyTest {
    /// A comparison of the attribute with a value.
    Compare(Comparator, Value),
    /// `BETWEEN lower AND upper`. Both bounds are inclusive.
    Between(Value, Value),
    /// `begins_with(attribute, prefix)`.
    BeginsWith(Value),
}

/// A key condition matched to a key schema. It selects an item collection and optionally a range within it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ResolvedKeyCondition {
    /// The partition key value.
    pub hash: Value,
    /// The condition on the sort key, or `None` for the whole item collection.
    pub range: Option<RangeCondition>,
}

/// A key condition matched to a multi-attribute key schema.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ResolvedCompound {
    /// One value for each partition key attribute.
    pub hash: Vec<Value>,
    /// Values of the leading sort key attributes, which are compared with `=`.
    pub equal: Vec<Value>,
    /// The condition on the first sort key attribute after those in `equal`, if any.
    pub range: Option<RangeCondition>,
}

/// A condition that selects a range of sort keys.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum RangeCondition {
    /// The sort key equals the value.
    Equal(Value),
    /// The sort key is less than the value.
    Less(Value),
    /// The sort key is at most the value.
    LessOrEqual(Value),
    /// The sort key is greater than the value.
    Greater(Value),
    /// The sort key is at least the value.
    GreaterOrEqual(Value),
    /// The sort key is between a lower and an upper bound, both inclusive.
    Between(Value, Value),
    /// The sort key starts with the value.
    BeginsWith(Value),
}

impl RangeCondition {
    /// Returns the condition's one or two values, so that the caller can check them against the sort key's type.
    pub fn values(&self) -> impl Iterator<Item = &Value> {
        let (first, second) = match self {
            RangeCondition::Equal(value)
            | RangeCondition::Less(value)
            | RangeCondition::LessOrEqual(value)
            | RangeCondition::Greater(value)
            | RangeCondition::GreaterOrEqual(value)
            | RangeCondition::BeginsWith(value) => (value, None),
            RangeCondition::Between(lower, upper) => (lower, Some(upper)),
        };
        std::iter::once(first).chain(second)
    }
}
