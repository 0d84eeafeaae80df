//! Reads selected top-level fields of a JSON request body, without parsing the rest into memory.

use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::{Map, Value};
use stator_audit::truncate_text;
use std::fmt;

/// For request bodies above this size, only string fields are logged, and they are truncated.
const UNTRUNCATED_BYTES_MAX: usize = 64 << 10;

/// The request fields that the audit log may record, as space-separated names in their spelling on the wire. They must
/// hold no secrets or item values.
pub struct Allowlist {
    /// Fields whose value is a string.
    pub strings: &'static str,
    /// Fields whose value is not a string. They are not logged if the request body is large.
    pub others: &'static str,
}

impl Allowlist {
    /// Returns the allowed fields of `body`, named as by [`parameter_name`].
    pub fn parameters(&self, body: &[u8]) -> Map<String, Value> {
        let is_whole = body.len() <= UNTRUNCATED_BYTES_MAX;
        let select = |name: &str| {
            let is_listed = |names: &str| names.split(' ').any(|allowed| allowed == name);
            match is_whole {
                true => (is_listed(self.strings) || is_listed(self.others)).then_some(FieldType::Any),
                false => is_listed(self.strings).then_some(FieldType::String),
            }
        };
        let mut logged = Map::new();
        let is_object = read_fields(body, select, |name, value| {
            let truncated = value.as_str().filter(|_| !is_whole).map(|text| Value::from(truncate_text(text)));
            logged.insert(parameter_name(name), truncated.unwrap_or(value));
        });
        if is_object && !is_whole {
            logged.insert("truncated".to_owned(), true.into());
        }
        logged
    }
}

/// Lowercases the first character of a request field's name, as CloudTrail does.
pub fn parameter_name(field: &str) -> String {
    let mut name = field.to_owned();
    if let Some(first) = name.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    name
}

/// Calls `visit` with each value of the named string fields of `body`, including repeated ones.
pub(crate) fn for_each_string(body: &[u8], names: &[&str], mut visit: impl FnMut(&str)) {
    let select = |name: &str| names.contains(&name).then_some(FieldType::String);
    read_fields(body, select, |_, value| value.as_str().into_iter().for_each(&mut visit));
}

enum FieldType {
    /// A string or null. A value of any other type stops the parsing of the body.
    String,
    Any,
}

/// Calls `visit` with the fields for which `select` returns a type, up to the first syntax error. Returns whether the
/// body starts as a JSON object.
fn read_fields(body: &[u8], select: impl Fn(&str) -> Option<FieldType>, visit: impl FnMut(&str, Value)) -> bool {
    let mut visitor = FieldVisitor { select, visit, is_object: false };
    let _ = serde_json::Deserializer::from_slice(body).deserialize_map(&mut visitor);
    visitor.is_object
}

/// A visitor of the selected fields. Skips all others without buffering them, because they can be megabytes long.
struct FieldVisitor<S, V> {
    select: S,
    visit: V,
    is_object: bool,
}

impl<'de, S: Fn(&str) -> Option<FieldType>, V: FnMut(&str, Value)> Visitor<'de> for &mut FieldVisitor<S, V> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        self.is_object = true;
        while let Some(name) = members.next_key::<String>()? {
            match (self.select)(&name) {
                Some(FieldType::Any) => (self.visit)(&name, members.next_value()?),
                Some(FieldType::String) => (self.visit)(&name, members.next_value::<Option<String>>()?.into()),
                None => members.next_value::<IgnoredAny>().map(drop)?,
            }
        }
        Ok(())
    }
}
