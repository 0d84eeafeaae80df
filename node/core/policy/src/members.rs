//! Helpers for reading the JSON objects of a policy, each of which allows only a fixed set of members.

use crate::PolicyError;
use stator_item::json::{Entries, Json};

/// A JSON object of a policy, checked to have no unknown members.
#[derive(Clone, Copy)]
pub(crate) struct Members<'a> {
    entries: &'a Entries<'a>,
    /// The name of the object in error messages, such as "A statement".
    subject: &'static str,
}

impl<'a> Members<'a> {
    pub(crate) fn read(json: &'a Json<'a>, subject: &'static str, known: &[&str]) -> Result<Members<'a>, PolicyError> {
        let entries = json.as_object().ok_or_else(|| syntax(format!("{subject} must be an object")))?;
        match entries.iter().find(|(name, _)| !known.contains(name)) {
            Some((name, _)) => Err(syntax(format!("{subject} cannot have {name}"))),
            None => Ok(Members { entries, subject }),
        }
    }

    pub(crate) fn get(self, name: &str) -> Option<&'a Json<'a>> {
        self.entries.get(name)
    }

    pub(crate) fn required(self, name: &str) -> Result<&'a Json<'a>, PolicyError> {
        self.get(name).ok_or_else(|| syntax(format!("{} must have {name}", self.subject)))
    }

    pub(crate) fn text(self, name: &str) -> Result<Option<&'a str>, PolicyError> {
        self.get(name).map(|json| text_of(json, name)).transpose()
    }

    /// Returns the element `name` or its negated form, such as `Action` or `NotAction`, and whether it is the negated
    /// one. Fails if both are present.
    pub(crate) fn either(self, name: &str) -> Result<Option<(&'a Json<'a>, bool)>, PolicyError> {
        match (self.get(name), self.get(&format!("Not{name}"))) {
            (Some(_), Some(_)) => Err(self.needs_either(name)),
            (Some(json), None) => Ok(Some((json, false))),
            (None, negated) => Ok(negated.map(|json| (json, true))),
        }
    }

    pub(crate) fn needs_either(self, name: &str) -> PolicyError {
        syntax(format!("{} must have either {name} or Not{name}", self.subject))
    }
}

pub(crate) fn syntax(text: impl Into<String>) -> PolicyError {
    PolicyError::Syntax(text.into())
}

pub(crate) fn malformed(text: impl Into<String>) -> PolicyError {
    PolicyError::Malformed(text.into())
}

/// Returns the elements of a JSON array, or a single value as a one-element slice. The policy grammar allows both
/// forms.
pub(crate) fn one_or_many<'a>(json: &'a Json<'a>) -> &'a [Json<'a>] {
    json.as_array().unwrap_or(std::slice::from_ref(json))
}

/// Reads a string or a non-empty list of strings.
pub(crate) fn texts<'a>(json: &'a Json<'a>, name: &str) -> Result<Vec<&'a str>, PolicyError> {
    let texts = one_or_many(json).iter().map(|json| text_of(json, name)).collect::<Result<Vec<_>, _>>()?;
    if texts.is_empty() { Err(syntax(format!("{name} must not be empty"))) } else { Ok(texts) }
}

fn text_of<'a>(json: &'a Json<'a>, name: &str) -> Result<&'a str, PolicyError> {
    json.as_str().ok_or_else(|| syntax(format!("{name} must be a string")))
}

/// Returns whether any object in `text`, which was parsed into `json`, has a duplicate member. The JSON parser keeps
/// only the last duplicate, which could silently drop a `Deny`.
pub(crate) fn has_duplicate_member(text: &str, json: &Json<'_>) -> bool {
    let (mut colons, mut is_in_string) = (0_usize, false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            // Skip the escaped character, so that `\"` does not end the string.
            b'\\' => drop(bytes.next()),
            // Outside of strings, there is exactly one colon for each object member.
            b':' if !is_in_string => colons += 1,
            _ => {}
        }
    }
    colons != count(json)
}

fn count(json: &Json<'_>) -> usize {
    match json {
        Json::Object(entries) => entries.len() + entries.values().map(count).sum::<usize>(),
        Json::Array(elements) => elements.iter().map(count).sum(),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => 0,
    }
}
