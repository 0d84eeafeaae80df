//! Converts between members on the wire and stored fields. An absent member leaves its field unchanged.

use crate::{
    state::{PayloadFormat, StringMap},
    v2::error::{Result, bad_request},
};

/// The values that are allowed for a member, with their names on the wire.
pub struct Names<T: 'static>(pub &'static [(&'static str, T)]);

pub const PAYLOAD_FORMATS: Names<PayloadFormat> = Names(&[("1.0", PayloadFormat::V1), ("2.0", PayloadFormat::V2)]);

impl<T: Copy + PartialEq> Names<T> {
    pub fn parse(&self, member: &str, text: Option<String>) -> Result<Option<T>> {
        let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
        self.0.iter().find(|(name, _)| *name == text).map(|(_, value)| Some(*value)).ok_or_else(|| {
            let names: Vec<_> = self.0.iter().map(|(name, _)| *name).collect();
            bad_request(format!("{member} must be {} in this type of API.", names.join(" or ")))
        })
    }

    pub fn name(&self, value: T) -> Option<String> {
        self.0.iter().find(|(_, other)| *other == value).map(|(name, _)| (*name).into())
    }
}

pub fn set<T>(field: &mut T, member: Option<T>) {
    if let Some(value) = member {
        *field = value;
    }
}

/// Sets an optional field. An empty string clears it.
pub fn set_text(field: &mut Option<String>, member: Option<String>) {
    set(field, member.map(non_empty));
}

/// Applies an update to a map. An empty value deletes its key, except in a mapping such as `remove:header.NAME`, whose
/// value is empty by definition: it is stored, unless it replaces a value such as `''`.
pub fn merge(map: &mut StringMap, member: Option<StringMap>) {
    for (key, value) in member.into_iter().flatten() {
        if !value.is_empty() || key.starts_with("remove:") && map.get(&key).is_none_or(String::is_empty) {
            map.insert(key, value);
        } else {
            map.remove(&key);
        }
    }
}

pub fn non_empty<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

pub fn timestamp(ms: u64) -> Option<String> {
    Some(stator_aws::date_time::seconds(ms) + "Z")
}
