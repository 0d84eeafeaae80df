//! Converts between the values on the wire and those of the stored model.

use crate::{
    state::{ControlError, StringMap},
    v1::error::Result,
};
use stator_aws::{model::Timestamp, pagination, rest::HttpRequest};
use std::collections::BTreeMap;

/// The names that the values of an enum have on the wire.
pub struct Names<T: 'static>(pub &'static [(&'static str, T)]);

impl<T: Copy + PartialEq> Names<T> {
    pub fn parse(&self, text: &str) -> Result<T> {
        let found = self.0.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
        found.map(|(_, value)| *value).ok_or_else(|| invalid(text, &Vec::from_iter(self.0.iter().map(|pair| pair.0))))
    }

    /// Parses an optional member. An empty string is the same as none.
    pub fn parse_optional(&self, text: Option<String>) -> Result<Option<T>> {
        non_empty(text).map(|text| self.parse(&text)).transpose()
    }

    pub fn name(&self, value: T) -> Option<String> {
        self.0.iter().find(|(_, other)| *other == value).map(|(name, _)| (*name).into())
    }
}

/// Returns `text` if it is one of the allowed values.
pub fn one_of(text: &str, allowed: &[&str]) -> Result<String> {
    if allowed.contains(&text) { Ok(text.into()) } else { Err(invalid(text, allowed)) }
}

fn invalid(text: &str, allowed: &[&str]) -> ControlError {
    ControlError::BadRequest(format!("The value '{text}' is not supported. Use one of: {}", allowed.join(", ")))
}

pub fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}

/// Returns a map as a member of a response. AWS omits empty maps.
pub fn non_empty_map<T: Clone>(map: &BTreeMap<String, T>) -> Option<BTreeMap<String, T>> {
    (!map.is_empty()).then(|| map.clone())
}

/// Sets an entry, or removes it if `value` is `None`.
pub fn set_entry(map: &mut StringMap, key: &str, value: Option<String>) {
    match value {
        Some(value) => map.insert(key.into(), value),
        None => map.remove(key),
    };
}

/// Returns whether an informational member is `true`.
pub fn is_true(map: &StringMap, key: &str) -> bool {
    map.get(key).is_some_and(|value| value == "true")
}

/// Truncates a time to whole seconds, as AWS does.
pub fn timestamp(ms: u64) -> Timestamp {
    Timestamp(ms - ms % 1_000)
}

pub fn query_parameter<'a>(request: &HttpRequest<'a>, name: &str) -> Option<&'a str> {
    request.query.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
}

/// Returns the entries whose ids follow `position`, 25 by default and at most 500, and the next position if more
/// follow. A position is an id, so that a deletion between two requests skips no entry.
pub fn page<'a, T, U>(
    entries: impl IntoIterator<Item = (&'a String, T)>,
    position: Option<String>,
    limit: Option<u64>,
    describe: impl Fn(&str, T) -> U,
) -> (Vec<U>, Option<String>) {
    let sorted: BTreeMap<_, _> = entries.into_iter().filter(|(id, _)| Some(*id) > position.as_ref()).collect();
    let limit = pagination::limit(limit.filter(|limit| *limit > 0).or(Some(25)), 500);
    let (page, next) = pagination::page(sorted, limit, |(id, _)| (*id).clone());
    (page.into_iter().map(|(id, value)| describe(id, value)).collect(), next)
}
