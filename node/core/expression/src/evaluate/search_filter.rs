//! Evaluates the filter of a vector search against an item.

use crate::{
    evaluate::condition::evaluate_postfix,
    plan::search_condition::{SearchFilter, SearchTest, ValueMatcher},
};
use stator_item::{Item, Value};

impl SearchFilter {
    /// Returns whether the item passes the filter. A malformed filter, which the parser never produces, rejects every
    /// item.
    pub fn evaluate(&self, item: &Item) -> bool {
        evaluate_postfix(&self.steps, |test| test.evaluate(item))
    }
}

impl SearchTest {
    fn evaluate(&self, item: &Item) -> bool {
        item.get(&self.name).is_some_and(|value| match &self.matcher {
            ValueMatcher::Any => true,
            ValueMatcher::Values(values) => values.contains(value),
            ValueMatcher::Numbers(ranges) => number_as_f64(value)
                .is_some_and(|number| ranges.iter().any(|(lower, upper)| (*lower..=*upper).contains(&number))),
        })
    }
}

/// Converts a number to the nearest `f64` (ties to even), or returns `None` for other types. SearchVectors compares
/// numbers at this precision (Developer Guide, "Number comparison precision").
pub(crate) fn number_as_f64(value: &Value) -> Option<f64> {
    match value {
        Value::Number(number) => Some(number.to_f64()),
        _ => None,
    }
}
