//! Static checks of a parsed expression: the types of literal values, the order of bounds, and overlapping paths.

use crate::{
    error::Problem,
    evaluate::order,
    plan::{
        condition::{Comparator, Operand, Test, ValueType},
        path::{Path, Step},
    },
};
use stator_item::Value;
use std::cmp::Ordering;

/// Rejects paths that overlap (one is a prefix of another) or conflict (they treat one value as both a list and a map).
/// Each path comes with its position in the expression, which determines the order in the error message.
pub(crate) fn check_paths_disjoint<'p>(paths: impl IntoIterator<Item = (usize, &'p Path)>) -> Result<(), Problem> {
    let mut sorted: Vec<(&Path, usize)> = paths.into_iter().map(|(position, path)| (path, position)).collect();
    // Comparing adjacent paths is enough: after sorting, a path is directly followed by the paths nested in it, and
    // list indexes come before map keys.
    sorted.sort();
    for ((first, first_position), (second, second_position)) in sorted.iter().zip(sorted.iter().skip(1)) {
        if first.name() != second.name() {
            continue;
        }
        let (one, two) = if first_position < second_position { (first, second) } else { (second, first) };
        let fork = first.steps().iter().zip(second.steps()).find(|(first, second)| first != second);
        match fork {
            None => return Err(Problem::PathsOverlap((*one).clone(), (*two).clone())),
            Some((Step::Index(_), Step::Name(_)) | (Step::Name(_), Step::Index(_))) => {
                return Err(Problem::PathsConflict((*one).clone(), (*two).clone()));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Rejects an operator whose first operand is a path that appears again among the other operands.
fn operands_distinct<'o>(
    operator: &'static str,
    first: &Operand,
    others: impl IntoIterator<Item = &'o Operand>,
) -> Result<(), Problem> {
    let Operand::Path(path) = first else { return Ok(()) };
    if others.into_iter().any(|other| other == first) {
        return Err(Problem::OperandsNotDistinct { operator, operand: path.clone() });
    }
    Ok(())
}

/// Rejects a literal operand whose type the operator does not accept.
fn operand_type(operator: &'static str, operand: &Operand, fits: impl Fn(&Value) -> bool) -> Result<(), Problem> {
    match operand {
        Operand::Value(value) if !fits(value) => {
            Err(Problem::OperandType { operator, operand_type: value.type_name() })
        }
        _ => Ok(()),
    }
}

/// Returns whether the value is of an ordered type: string, number or binary.
pub(crate) fn is_ordered(value: &Value) -> bool {
    matches!(value, Value::String(_) | Value::Number(_) | Value::Binary(_))
}

/// Maximum number of operands in an `IN` list.
pub(crate) const IN_OPERANDS_MAX: usize = 100;

/// Rejects a predicate whose operands are invalid regardless of the item.
pub(crate) fn test(test: &Test) -> Result<(), Problem> {
    match test {
        Test::Exists(_) | Test::NotExists(_) | Test::HasType(..) => Ok(()),
        Test::BeginsWith(whole, start) => {
            let fits = |value: &Value| matches!(value, Value::String(_) | Value::Binary(_));
            operand_type("begins_with", whole, fits)?;
            operand_type("begins_with", start, fits)?;
            operands_distinct("begins_with", whole, [start])
        }
        Test::Contains(whole, part) => {
            operand_type("contains", whole, |value| {
                !matches!(ValueType::of(value), ValueType::Number | ValueType::Bool | ValueType::Null | ValueType::Map)
            })?;
            operands_distinct("contains", whole, [part])
        }
        Test::Compare(comparator, first, second) => comparison(*comparator, first, second),
        Test::Between(operand, lower, upper) => between(operand, lower, upper),
        Test::In(operand, list) if list.len() <= IN_OPERANDS_MAX => operands_distinct("IN", operand, list),
        Test::In(_, list) => Err(Problem::OperandsCount { operator: "IN", operands_count: list.len() }),
    }
}

/// Checks a predicate of a vector search condition. In addition to the rules for ordinary predicates, it must compare
/// exactly one top-level attribute with literal values.
pub(crate) fn search_test(test: &Test) -> Result<(), Problem> {
    let is_path = |operand: &Operand| operand.path().is_some();
    match test {
        Test::Compare(_, first, second) if is_path(first) && is_path(second) => Err(Problem::SearchAttributesSeveral),
        Test::Between(_, lower, upper) if is_path(lower) || is_path(upper) => Err(Problem::SearchBoundsOfNames),
        Test::In(_, list) if list.iter().any(is_path) => Err(Problem::SearchListOfNames),
        Test::In(_, list) if list.len() > IN_OPERANDS_MAX => {
            Err(Problem::SearchListTooLong { operands_count: list.len() })
        }
        _ => match test.paths().first() {
            None => Err(Problem::SearchAttributeMissing),
            Some(path) if !path.steps().is_empty() => Err(Problem::SearchNested),
            Some(_) => self::test(test),
        },
    }
}

fn comparison(comparator: Comparator, first: &Operand, second: &Operand) -> Result<(), Problem> {
    operands_distinct(comparator.symbol(), first, [second])?;
    if !matches!(comparator, Comparator::Equal | Comparator::NotEqual) {
        operand_type(comparator.symbol(), first, is_ordered)?;
        operand_type(comparator.symbol(), second, is_ordered)?;
    }
    Ok(())
}

fn between(operand: &Operand, lower: &Operand, upper: &Operand) -> Result<(), Problem> {
    operands_distinct("BETWEEN", operand, [lower, upper])?;
    for operand in [operand, lower, upper] {
        operand_type("BETWEEN", operand, is_ordered)?;
    }
    let (Operand::Value(lower), Operand::Value(upper)) = (lower, upper) else { return Ok(()) };
    match order(lower, upper) {
        None => Err(Problem::BoundsOfDifferentTypes { lower: format_bound(lower), upper: format_bound(upper) }),
        Some(Ordering::Greater) => {
            Err(Problem::BoundsReversed { lower: format_bound(lower), upper: format_bound(upper) })
        }
        Some(Ordering::Less | Ordering::Equal) => Ok(()),
    }
}

/// Formats a `BETWEEN` bound as in DynamoDB's error messages, such as `{N:5}`.
fn format_bound(value: &Value) -> String {
    match value {
        Value::String(text) => format!("{{S:{text}}}"),
        Value::Number(number) => format!("{{N:{number}}}"),
        Value::Binary(bytes) => {
            format!("{{B:java.nio.HeapByteBuffer[pos=0 lim={0} cap={0}]}}", bytes.len())
        }
        other => format!("{{{}}}", other.type_name()),
    }
}
