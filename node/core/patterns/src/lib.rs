//! Event patterns, which select the events of a rule, the messages of a subscription and the records of a mapping
//! (Amazon EventBridge User Guide, "Comparison operators for use in event patterns").
//!
//! A record that does not match is dropped, so every doubt counts as a match: see [`Filter::matches`] and [`read`].
//!
//! quamina 0.7 has a similar syntax, but lacks `$or`, and misses matches if a list holds a value beside `exists`.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod operator;
mod reader;
#[cfg(test)]
mod tests;

pub use reader::read;

use operator::OneOf;
use serde_json::{Map, Value};

/// The maximum length of a filter pattern, in characters.
pub const PATTERN_CHARACTERS_MAX: usize = 4_096;
/// The maximum number of patterns per mapping. This is AWS's default quota, which AWS raises to ten on request.
pub const PATTERNS_MAX: usize = 5;

/// The steps that one pattern may take for a record. It suffices to look up each element of the longest array.
const STEPS_MAX: u64 = 1_000_000;
/// The name of the pattern member that lists alternative patterns.
const OR: &str = "$or";

/// The error for an invalid filter pattern, with the same message as in Lambda.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Invalid filter pattern definition.")]
pub struct FilterError;

/// A list of patterns. A record passes if it matches any pattern, or if there are no patterns.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Filter {
    patterns: Vec<Pattern>,
}

/// The remaining steps that matching may take. A step is one comparison, or the search of 16 bytes for a wildcard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Budget(pub u64);

impl Budget {
    /// The steps that one request may take on an async worker.
    pub const INLINE: Budget = Budget(100_000);
    /// No limit beyond that of each pattern. Only for a thread of its own.
    pub const UNLIMITED: Budget = Budget(u64::MAX);

    /// Takes steps from the budget, and returns whether any remain.
    fn spend(&mut self, steps: usize) -> bool {
        self.0 = self.0.saturating_sub(steps as u64);
        self.0 > 0
    }
}

/// A JSON object pattern. It matches if all its members match.
#[derive(Clone, PartialEq, Debug)]
struct Pattern {
    members: Vec<(String, Member)>,
    /// The pattern's `$or` lists. In each list, at least one pattern must match.
    alternatives: Vec<Vec<Pattern>>,
}

#[derive(Clone, PartialEq, Debug)]
enum Member {
    /// A pattern for a nested object.
    Nested(Pattern),
    OneOf(OneOf),
}

impl Filter {
    /// Parses JSON patterns.
    pub fn parse<'t>(patterns: impl IntoIterator<Item = &'t str>) -> Result<Filter, FilterError> {
        let patterns = patterns.into_iter().map(Pattern::parse).collect::<Result<Vec<_>, _>>()?;
        Ok(Filter { patterns })
    }

    /// Returns whether the filter has no patterns, and so accepts every record.
    pub fn accepts_all(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Returns whether a record passes the filter. This may take a few milliseconds for each pattern.
    ///
    /// Once a pattern has taken a million steps, the remaining arrays and long texts count as matching. All other
    /// fields are still compared, so a rule never gets the events of another source.
    pub fn matches(&self, record: &Value) -> bool {
        self.matches_within(record, &mut Budget { ..Budget::UNLIMITED }) != Some(false)
    }

    /// Like [`matches`](Filter::matches), but also subtracts the steps from a budget that several filters share.
    /// Returns `None` once that is spent.
    pub fn matches_within(&self, record: &Value, shared: &mut Budget) -> Option<bool> {
        let is_match = self.accepts_all()
            || self.patterns.iter().any(|pattern| {
                let limit = STEPS_MAX.min(shared.0);
                let mut own = Budget(limit);
                let is_match = pattern.matches(Some(record), &mut own);
                shared.0 -= limit - own.0;
                is_match
            });
        (shared.0 > 0).then_some(is_match)
    }
}

impl Pattern {
    fn parse(text: &str) -> Result<Pattern, FilterError> {
        if text.chars().count() > PATTERN_CHARACTERS_MAX {
            return Err(FilterError);
        }
        // `serde_json` limits the nesting depth, so the recursion below cannot overflow the stack.
        match serde_json::from_str(text) {
            Ok(Value::Object(members)) => Pattern::from_object(&members),
            _ => Err(FilterError),
        }
    }

    fn from_object(object: &Map<String, Value>) -> Result<Pattern, FilterError> {
        let mut pattern = Pattern { members: Vec::new(), alternatives: Vec::new() };
        for (name, value) in object {
            match value {
                Value::Array(list) if name == OR => pattern.alternatives.push(alternatives(list)?),
                Value::Array(list) if list.is_empty() => return Err(FilterError),
                Value::Array(list) => pattern.members.push((name.clone(), Member::OneOf(OneOf::parse(list)?))),
                Value::Object(nested) if !nested.is_empty() => {
                    pattern.members.push((name.clone(), Member::Nested(Pattern::from_object(nested)?)));
                }
                _ => return Err(FilterError),
            }
        }
        Ok(pattern)
    }

    /// Returns whether `value` matches. `None` is an absent field, which only `exists: false` matches.
    fn matches(&self, value: Option<&Value>, budget: &mut Budget) -> bool {
        budget.spend(self.members.len().max(1));
        // An array matches if a single element matches the whole pattern.
        if let Some(Value::Array(elements)) = value
            && !elements.is_empty()
        {
            return elements.iter().any(|element| budget.0 == 0 || self.matches(Some(element), budget));
        }
        let all = self.members.iter().all(|(name, rule)| {
            let field = value.and_then(|value| field(value, name));
            match rule {
                Member::Nested(pattern) => pattern.matches(field, budget),
                Member::OneOf(allowed) => allowed.matches(field, budget),
            }
        });
        all && self.alternatives.iter().all(|list| list.iter().any(|pattern| pattern.matches(value, budget)))
    }
}

/// Returns a field of an object. As in EventBridge, a name with periods also stands for a path of nested objects.
fn field<'v>(value: &'v Value, name: &str) -> Option<&'v Value> {
    let nested = || name.contains('.').then(|| name.split('.').try_fold(value, |value, part| value.get(part)))?;
    value.get(name).or_else(nested)
}

fn alternatives(list: &[Value]) -> Result<Vec<Pattern>, FilterError> {
    if list.is_empty() {
        return Err(FilterError);
    }
    let pattern = |value: &Value| match value {
        Value::Object(members) if !members.is_empty() => Pattern::from_object(members),
        _ => Err(FilterError),
    };
    list.iter().map(pattern).collect()
}
