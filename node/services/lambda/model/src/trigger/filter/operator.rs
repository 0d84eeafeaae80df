//! The comparison operators of filter patterns, each of which tests one value.

use super::{Budget, FilterError};
use core::net::IpAddr;
use ipnet::IpNet;
use serde_json::Value;
use stator_aws::wildcard;
use std::cmp::Ordering;

/// One element of a pattern's list of allowed values. Operators match only leaf values, never objects.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Operator {
    /// Matches an equal string, boolean or null, or a number with the same numeric value.
    Equals(Value),
    Exists(bool),
    Text(Text),
    /// Matches a number that satisfies all the comparisons.
    Numeric(Vec<(Comparison, f64)>),
    Cidr(IpNet),
    /// Matches a value that none of these operators matches.
    AnythingBut(Vec<Operator>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Text {
    Prefix(String),
    Suffix(String),
    /// A case-insensitive prefix. This variant and the next two hold their operand in lower case.
    PrefixAnyCase(String),
    SuffixAnyCase(String),
    EqualsAnyCase(String),
    /// The literal parts around the wildcards.
    Wildcard(Vec<String>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Comparison {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Operator {
    pub fn parse(value: &Value) -> Result<Operator, FilterError> {
        match value {
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(Operator::Equals(value.clone())),
            Value::Array(_) => Err(FilterError),
            Value::Object(_) => {
                let (name, operand) = only_member(value)?;
                match name {
                    "exists" => operand.as_bool().map(Operator::Exists).ok_or(FilterError),
                    "numeric" => numeric(operand),
                    "cidr" => {
                        operand.as_str().and_then(|text| text.parse().ok()).map(Operator::Cidr).ok_or(FilterError)
                    }
                    "anything-but" => anything_but(operand),
                    _ => Text::parse(name, operand).map(Operator::Text),
                }
            }
        }
    }

    /// Returns whether the operator matches `value`. `None` is an absent field.
    pub fn matches(&self, value: Option<&Value>, budget: &mut Budget) -> bool {
        let searched_bytes = match (self, value) {
            (Operator::Text(Text::Wildcard(_)), Some(Value::String(text))) => text.len(),
            _ => 0,
        };
        match (self, value) {
            _ if !budget.spend(1 + searched_bytes / 16) => false,
            (Operator::Exists(expected), value) => {
                *expected == value.is_some_and(|value| has_leaf_value(value, budget))
            }
            (_, None) => false,
            (_, Some(Value::Array(elements))) => {
                elements.iter().any(|element| budget.0 == 0 || self.matches(Some(element), budget))
            }
            (_, Some(Value::Object(_))) => false,
            (Operator::Equals(expected), Some(value)) => equal(expected, value),
            (Operator::Text(expected), Some(value)) => value.as_str().is_some_and(|text| expected.matches(text)),
            (Operator::Numeric(expected), Some(value)) => value.as_f64().is_some_and(|number| {
                expected.iter().all(|(comparison, bound)| comparison.matches(number.partial_cmp(bound)))
            }),
            (Operator::Cidr(range), Some(value)) => value
                .as_str()
                .and_then(|text| text.parse::<IpAddr>().ok())
                .is_some_and(|address| range.contains(&address)),
            (Operator::AnythingBut(excluded), Some(value)) => {
                !excluded.iter().any(|operator| operator.matches(Some(value), budget))
            }
        }
    }
}

/// Returns whether a field counts as present for `exists`, which "only works on leaf nodes" (Amazon EventBridge User
/// Guide, "Exists matching"). An array is present if any of its elements is.
fn has_leaf_value(value: &Value, budget: &mut Budget) -> bool {
    match value {
        _ if !budget.spend(1) => true,
        Value::Object(_) => false,
        Value::Array(elements) => elements.iter().any(|element| has_leaf_value(element, budget)),
        _ => true,
    }
}

fn equal(one: &Value, other: &Value) -> bool {
    match (one, other) {
        // Two integers are compared exactly, because neighbouring 64-bit ids are the same `f64`.
        (Value::Number(one), Value::Number(other)) if one.is_f64() || other.is_f64() => one.as_f64() == other.as_f64(),
        _ => one == other,
    }
}

/// Returns the name and value of an object's only member. Fails for any other JSON value.
fn only_member(value: &Value) -> Result<(&str, &Value), FilterError> {
    let mut members = value.as_object().ok_or(FilterError)?.iter();
    match (members.next(), members.next()) {
        (Some((name, operand)), None) => Ok((name, operand)),
        _ => Err(FilterError),
    }
}

fn numeric(operand: &Value) -> Result<Operator, FilterError> {
    let list = operand.as_array().ok_or(FilterError)?;
    let pairs = list.chunks(2).map(|pair| match pair {
        [comparison, bound] => {
            let comparison = Comparison::parse(comparison.as_str().ok_or(FilterError)?)?;
            Ok((comparison, bound.as_f64().ok_or(FilterError)?))
        }
        _ => Err(FilterError),
    });
    let pairs = pairs.collect::<Result<Vec<_>, _>>()?;
    // Accept one comparison, or a range with its lower bound first.
    let is_range = |pairs: &[(Comparison, f64)]| match pairs {
        [_] => true,
        [(low, from), (high, to)] => low.is_lower_end() && high.is_upper_end() && from < to,
        _ => false,
    };
    if is_range(&pairs) { Ok(Operator::Numeric(pairs)) } else { Err(FilterError) }
}

fn anything_but(operand: &Value) -> Result<Operator, FilterError> {
    let scalar = |value: &Value| match value {
        Value::String(_) | Value::Number(_) => Ok(Operator::Equals(value.clone())),
        _ => Err(FilterError),
    };
    let excluded = match operand {
        Value::Array(list) => list.iter().map(scalar).collect::<Result<Vec<_>, _>>()?,
        Value::Object(_) => {
            let (name, operand) = only_member(operand)?;
            let texts = operand.as_array().map_or(std::slice::from_ref(operand), Vec::as_slice);
            let text = |operand| Text::parse(name, operand).map(Operator::Text);
            texts.iter().map(text).collect::<Result<Vec<_>, _>>()?
        }
        value => vec![scalar(value)?],
    };
    if excluded.is_empty() { Err(FilterError) } else { Ok(Operator::AnythingBut(excluded)) }
}

impl Comparison {
    fn parse(text: &str) -> Result<Comparison, FilterError> {
        match text {
            "=" => Ok(Comparison::Equal),
            "<" => Ok(Comparison::Less),
            "<=" => Ok(Comparison::LessOrEqual),
            ">" => Ok(Comparison::Greater),
            ">=" => Ok(Comparison::GreaterOrEqual),
            _ => Err(FilterError),
        }
    }

    fn is_lower_end(self) -> bool {
        matches!(self, Comparison::Greater | Comparison::GreaterOrEqual)
    }

    fn is_upper_end(self) -> bool {
        matches!(self, Comparison::Less | Comparison::LessOrEqual)
    }

    fn matches(self, order: Option<Ordering>) -> bool {
        match self {
            Comparison::Equal => order == Some(Ordering::Equal),
            Comparison::Less => order == Some(Ordering::Less),
            Comparison::LessOrEqual => matches!(order, Some(Ordering::Less | Ordering::Equal)),
            Comparison::Greater => order == Some(Ordering::Greater),
            Comparison::GreaterOrEqual => matches!(order, Some(Ordering::Greater | Ordering::Equal)),
        }
    }
}

impl Text {
    fn parse(name: &str, operand: &Value) -> Result<Text, FilterError> {
        if let Value::String(text) = operand {
            return match name {
                "prefix" => Ok(Text::Prefix(text.clone())),
                "suffix" => Ok(Text::Suffix(text.clone())),
                "equals-ignore-case" => Ok(Text::EqualsAnyCase(lower_case(text).collect())),
                "wildcard" => parse_wildcard(text).map(Text::Wildcard),
                _ => Err(FilterError),
            };
        }
        let ("equals-ignore-case", Value::String(text)) = only_member(operand)? else { return Err(FilterError) };
        match name {
            "prefix" => Ok(Text::PrefixAnyCase(lower_case(text).collect())),
            "suffix" => Ok(Text::SuffixAnyCase(lower_case(text).collect())),
            _ => Err(FilterError),
        }
    }

    fn matches(&self, text: &str) -> bool {
        match self {
            Text::Prefix(prefix) => text.starts_with(prefix.as_str()),
            Text::Suffix(suffix) => text.ends_with(suffix.as_str()),
            Text::PrefixAnyCase(prefix) => starts_with(lower_case(text), prefix.chars()),
            Text::SuffixAnyCase(suffix) => starts_with(lower_case(text).rev(), suffix.chars().rev()),
            Text::EqualsAnyCase(expected) => lower_case(text).eq(expected.chars()),
            Text::Wildcard(parts) => wildcard::matches(parts.iter(), text),
        }
    }
}

/// Converts text to lower case lazily, so that the cost of a comparison depends only on the pattern.
fn lower_case(text: &str) -> impl DoubleEndedIterator<Item = char> {
    text.chars().flat_map(char::to_lowercase)
}

fn starts_with(mut text: impl Iterator<Item = char>, mut prefix: impl Iterator<Item = char>) -> bool {
    prefix.all(|expected| text.next() == Some(expected))
}

/// Consecutive stars are rejected, as on AWS.
fn parse_wildcard(text: &str) -> Result<Vec<String>, FilterError> {
    let parts = wildcard::parse(text).ok_or(FilterError)?;
    match &*parts {
        [_, middle @ .., _] if middle.iter().any(String::is_empty) => Err(FilterError),
        _ => Ok(parts),
    }
}
