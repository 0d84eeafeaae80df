//! Evaluates the condition of `[?(...)]`.

use super::{Root, Segment, select};
use crate::expressions::{
    Budget, Error, Scope,
    compare::{compare_numbers, contains, equal},
};
use serde_json::{Number, Value};
use std::{borrow::Cow, cmp::Ordering};

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Filter {
    Any(Vec<Filter>),
    All(Vec<Filter>),
    Not(Box<Filter>),
    Exists(Operand),
    Compare(Operand, Operator, Operand),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Operand {
    /// A path from `@`.
    Current(Vec<Segment>),
    Absolute(Root, Vec<Segment>),
    Literal(Value),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    StrictEqual,
    StrictNotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    NotIn,
    SubsetOf,
    AnyOf,
    NoneOf,
    Contains,
    Size,
    Empty,
}

/// A token comes before its prefixes.
pub(super) const OPERATORS: [(&str, Operator); 16] = [
    ("===", Operator::StrictEqual),
    ("!==", Operator::StrictNotEqual),
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    ("<", Operator::Less),
    (">=", Operator::GreaterOrEqual),
    (">", Operator::Greater),
    ("in", Operator::In),
    ("nin", Operator::NotIn),
    ("subsetof", Operator::SubsetOf),
    ("anyof", Operator::AnyOf),
    ("noneof", Operator::NoneOf),
    ("contains", Operator::Contains),
    ("size", Operator::Size),
    ("empty", Operator::Empty),
];

impl Filter {
    pub fn matches(&self, current: &Value, scope: &Scope) -> Result<bool, Error> {
        scope.budget.spend(1)?;
        match self {
            Filter::Any(filters) => any(filters, |filter| filter.matches(current, scope)),
            Filter::All(filters) => Ok(!any(filters, |filter| Ok(!filter.matches(current, scope)?))?),
            Filter::Not(filter) => Ok(!filter.matches(current, scope)?),
            Filter::Exists(operand) => Ok(operand.value(current, scope)?.is_some_and(|value| {
                operand.is_definite() || value.as_array().is_some_and(|matches| !matches.is_empty())
            })),
            Filter::Compare(left, operator, right) => match (left.value(current, scope)?, right.value(current, scope)?)
            {
                (Some(left), Some(right)) => operator.holds(&left, &right, scope.budget),
                _ => Ok(matches!(operator, Operator::NotEqual | Operator::StrictNotEqual | Operator::NotIn)),
            },
        }
    }
}

fn any<T>(items: &[T], test: impl Fn(&T) -> Result<bool, Error>) -> Result<bool, Error> {
    items.iter().map(test).find(|outcome| *outcome != Ok(false)).unwrap_or(Ok(false))
}

impl Operand {
    fn value<'a>(&'a self, current: &'a Value, scope: &Scope<'a>) -> Result<Option<Cow<'a, Value>>, Error> {
        match self {
            Operand::Current(segments) => select::select(segments, current, scope),
            Operand::Absolute(root, segments) => {
                select::root_value(root, scope).map_or(Ok(None), |root| select::select(segments, root, scope))
            }
            Operand::Literal(value) => Ok(Some(Cow::Borrowed(value))),
        }
    }

    fn is_definite(&self) -> bool {
        match self {
            Operand::Current(segments) | Operand::Absolute(_, segments) => segments.iter().all(Segment::is_definite),
            Operand::Literal(_) => true,
        }
    }
}

impl Operator {
    fn holds(self, left: &Value, right: &Value, budget: &Budget) -> Result<bool, Error> {
        let is_ordered = |test: fn(Ordering) -> bool| Ok(order(left, right, budget)?.is_some_and(test));
        match (self, left, right) {
            (Operator::Equal, ..) => loosely_equal(left, right, budget),
            (Operator::NotEqual, ..) => Ok(!loosely_equal(left, right, budget)?),
            (Operator::StrictEqual, ..) => equal(left, right, budget),
            (Operator::StrictNotEqual, ..) => Ok(!equal(left, right, budget)?),
            (Operator::Less, ..) => is_ordered(Ordering::is_lt),
            (Operator::LessOrEqual, ..) => is_ordered(Ordering::is_le),
            (Operator::Greater, ..) => is_ordered(Ordering::is_gt),
            (Operator::GreaterOrEqual, ..) => is_ordered(Ordering::is_ge),
            (Operator::In, _, Value::Array(items)) => contains(items, left, budget),
            (Operator::NotIn, ..) => Ok(!Operator::In.holds(left, right, budget)?),
            (Operator::SubsetOf, Value::Array(left), Value::Array(right)) => {
                Ok(!any(left, |item| Ok(!contains(right, item, budget)?))?)
            }
            (Operator::AnyOf | Operator::NoneOf, Value::Array(left), Value::Array(right)) => {
                budget.spend(left.len())?;
                Ok(any(left, |item| contains(right, item, budget))? == (self == Operator::AnyOf))
            }
            (Operator::Contains, Value::Array(items), _) => contains(items, right, budget),
            (Operator::Contains, Value::String(text), Value::String(part)) => {
                budget.spend_on_text(text).map(|()| part.len() <= text.len() && text.contains(part.as_str()))
            }
            (Operator::Size, _, Value::Number(size)) => {
                Ok(length(left, budget)?.is_some_and(|length| compare_numbers(&length.into(), size).is_eq()))
            }
            (Operator::Empty, _, Value::Bool(is_empty)) => {
                Ok(length(left, budget)?.is_some_and(|length| (length == 0) == *is_empty))
            }
            _ => Ok(false),
        }
    }
}

/// Jayway's `==` also finds a number equal to a string with that number, such as DynamoDB's `{"N": "1"}`.
fn loosely_equal(left: &Value, right: &Value, budget: &Budget) -> Result<bool, Error> {
    match (left, right) {
        (Value::Number(number), Value::String(text)) | (Value::String(text), Value::Number(number)) => {
            budget.spend_on_text(text)?;
            Ok(text.parse::<Number>().is_ok_and(|other| compare_numbers(number, &other).is_eq()))
        }
        _ => equal(left, right, budget),
    }
}

fn order(left: &Value, right: &Value, budget: &Budget) -> Result<Option<Ordering>, Error> {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => Ok(Some(compare_numbers(left, right))),
        (Value::String(left), Value::String(right)) => budget.spend_on_text(left).map(|()| Some(left.cmp(right))),
        _ => Ok(None),
    }
}

fn length(value: &Value, budget: &Budget) -> Result<Option<usize>, Error> {
    match value {
        Value::Array(items) => Ok(Some(items.len())),
        Value::String(text) => budget.spend_on_text(text).map(|()| Some(text.chars().count())),
        _ => Ok(None),
    }
}
