//! The evaluation of Choice rules.

use stator_aws::wildcard;
use std::{borrow::Cow, cmp::Ordering};

use crate::expressions::{ErrorKind, compare_numbers};
use serde_json::Value;

use super::{
    errors::StateError,
    evaluator::{Evaluator, Source},
};
use crate::language::{
    Json,
    definition::{Condition, Field, Operand, Test, ValueType},
    timestamp,
};

/// The number of bytes whose comparison counts as one unit of work.
const BYTES_PER_UNIT: usize = 16;

/// Evaluates from left to right and stops at the first decisive part, so that `IsPresent` can guard a later test.
pub(super) fn is_true(evaluator: &Evaluator<'_>, condition: &Condition, input: &Json) -> Result<bool, StateError> {
    match condition {
        Condition::And(parts) | Condition::Or(parts) => {
            let decisive = matches!(condition, Condition::Or(_));
            for part in parts {
                if is_true(evaluator, part, input)? == decisive {
                    return Ok(decisive);
                }
            }
            Ok(!decisive)
        }
        Condition::Not(inner) => is_true(evaluator, inner, input).map(|is_true| !is_true),
        Condition::Expression(field) => evaluator.typed(field, input, "true or false", Value::as_bool),
        Condition::Data(variable, test) => passes(evaluator, variable, test, input),
    }
}

fn passes(evaluator: &Evaluator<'_>, variable: &Field, test: &Test, input: &Json) -> Result<bool, StateError> {
    let value = match (evaluator.try_value(variable, Source::Input(input)), test) {
        (Err(error), Test::IsPresent(expected)) if error.kind == ErrorKind::NotFound => return Ok(!expected),
        (value, _) => value.map_err(|error| evaluator.error("Variable", &error))?,
    };
    let work = value.as_str().map_or(0, str::len) / BYTES_PER_UNIT;
    evaluator.run.budget.spend(work).map_err(|error| evaluator.error("Variable", &error))?;
    Ok(match test {
        Test::IsPresent(expected) => *expected,
        Test::HasType(value_type, expected) => value_type.includes(&value) == *expected,
        Test::Matches(parts) => value.as_str().is_some_and(|text| wildcard::matches(parts.iter(), text)),
        Test::Compare(value_type, orders, operand) => {
            let operand = match operand {
                Operand::Constant(constant) => Cow::Borrowed(constant),
                Operand::Path(path) => evaluator.value(path, input)?,
            };
            compare(*value_type, &value, &operand).is_some_and(|order| orders.contains(&order))
        }
    })
}

/// Returns `None` if a side has another type, which makes the test false.
fn compare(value_type: ValueType, left: &Value, right: &Value) -> Option<Ordering> {
    Some(match value_type {
        ValueType::Null => return None,
        ValueType::Boolean => left.as_bool()?.cmp(&right.as_bool()?),
        ValueType::Numeric => compare_numbers(left.as_number()?, right.as_number()?),
        ValueType::String => left.as_str()?.cmp(right.as_str()?),
        ValueType::Timestamp => timestamp::parse(left.as_str()?)?.cmp(&timestamp::parse(right.as_str()?)?),
    })
}
