//! Evaluates a condition against an item.

use crate::{
    evaluate::compare::{begins_with, contains, order, size},
    plan::condition::{Comparator, Condition, ConditionStep, Operand, Test, ValueType},
};
use stator_item::{Item, Number, Value};
use std::{borrow::Cow, cmp::Ordering};

impl Condition {
    /// Returns whether the item satisfies the condition. Pass an empty item if the item does not exist. A malformed
    /// condition, which the parser never produces, evaluates to false.
    pub fn evaluate(&self, item: &Item) -> bool {
        evaluate_postfix(&self.steps, |test| test.evaluate(item))
    }
}

/// Evaluates a boolean expression in postfix order, calling `evaluate` for each predicate. Returns false if the steps
/// are malformed.
pub(super) fn evaluate_postfix<T>(steps: &[ConditionStep<T>], evaluate: impl Fn(&T) -> bool) -> bool {
    let mut truths = Vec::new();
    for step in steps {
        let truth = match step {
            ConditionStep::Test(test) => Some(evaluate(test)),
            ConditionStep::Not => truths.pop().map(|truth: bool| !truth),
            ConditionStep::And => truths.pop().zip(truths.pop()).map(|(second, first)| first && second),
            ConditionStep::Or => truths.pop().zip(truths.pop()).map(|(second, first)| first || second),
        };
        let Some(truth) = truth else { return false };
        truths.push(truth);
    }
    truths == [true]
}

impl Test {
    fn evaluate(&self, item: &Item) -> bool {
        match self {
            Test::Exists(path) => path.find(item).is_some(),
            Test::NotExists(path) => path.find(item).is_none(),
            Test::HasType(path, expected) => path.find(item).is_some_and(|value| ValueType::of(&value) == *expected),
            Test::BeginsWith(whole, start) => test_operands(whole, start, item, begins_with),
            Test::Contains(whole, part) => test_operands(whole, part, item, contains),
            Test::Compare(comparator, first, second) => compare(*comparator, first, second, item),
            Test::Between(operand, lower, upper) => {
                compare(Comparator::GreaterOrEqual, operand, lower, item)
                    && compare(Comparator::LessOrEqual, operand, upper, item)
            }
            Test::In(operand, list) => list.iter().any(|other| compare(Comparator::Equal, operand, other, item)),
        }
    }
}

impl Operand {
    fn find<'v>(&'v self, item: &'v Item) -> Option<Cow<'v, Value>> {
        match self {
            Operand::Path(path) => path.find(item),
            Operand::Value(value) => Some(Cow::Borrowed(value)),
            Operand::Size(path) => {
                let value = path.find(item)?;
                size(&value).map(|size| Cow::Owned(Value::Number(Number::from_u64(size))))
            }
        }
    }
}

/// Applies `relation` to the values of two operands. Returns false if either value is missing from the item.
fn test_operands(first: &Operand, second: &Operand, item: &Item, relation: impl Fn(&Value, &Value) -> bool) -> bool {
    first.find(item).zip(second.find(item)).is_some_and(|(first, second)| relation(&first, &second))
}

/// Evaluates a comparison. If an operand is missing (even if both are) or the types differ, `<>` is true and every
/// other comparator is false.
fn compare(comparator: Comparator, first: &Operand, second: &Operand, item: &Item) -> bool {
    let ordered = |accepts: fn(Ordering) -> bool| {
        test_operands(first, second, item, |first, second| order(first, second).is_some_and(accepts))
    };
    match comparator {
        Comparator::Equal => test_operands(first, second, item, |first, second| first == second),
        Comparator::NotEqual => !test_operands(first, second, item, |first, second| first == second),
        Comparator::Less => ordered(Ordering::is_lt),
        Comparator::LessOrEqual => ordered(Ordering::is_le),
        Comparator::Greater => ordered(Ordering::is_gt),
        Comparator::GreaterOrEqual => ordered(Ordering::is_ge),
    }
}
