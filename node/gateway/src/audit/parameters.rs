//! Reads selected top-level fields of a JSON request body, without parsing the rest into memory.

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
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

/// Calls `visit` with the name and each value of the named fields of `body`, including repeated ones. A value that is
/// not a string is passed as `None`.
pub(crate) fn for_each_string(body: &[u8], names: &[&str], mut visit: impl FnMut(&str, Option<&str>)) {
    let select = |name: &str| names.contains(&name).then_some(FieldType::String);
    read_fields(body, select, |name, value| visit(name, value.as_str()));
}

enum FieldType {
    /// A string. A value of any other type is skipped and read as null.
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
                Some(FieldType::String) => (self.visit)(&name, members.next_value_seed(StringOrNull)?),
                None => members.next_value::<IgnoredAny>().map(drop)?,
            }
        }
        Ok(())
    }
}

/// Reads a string, and any other value as null. It must not fail on other values: a later duplicate of the field
/// replaces them, so the service would act on fields that were never read here.
struct StringOrNull;

impl<'de> DeserializeSeed<'de> for StringOrNull {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for StringOrNull {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<Value, A::Error> {
        IgnoredAny.visit_seq(elements).map(|_| Value::Null)
    }

    fn visit_map<A: MapAccess<'de>>(self, members: A) -> Result<Value, A::Error> {
        IgnoredAny.visit_map(members).map(|_| Value::Null)
    }
}
