//! Reads the JSON text of a definition.

use std::{collections::BTreeSet, fmt};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::{Diagnostic, MAX_DEFINITION_BYTES};

/// Parses `text`. serde_json refuses more than 127 levels, which bounds all recursion over a definition.
pub(super) fn read(text: &str) -> Result<Value, Diagnostic> {
    if text.trim().is_empty() {
        return Err(Diagnostic::new("MISSING_DESCRIPTION", "The definition is empty", ""));
    }
    if text.len() > MAX_DEFINITION_BYTES {
        return Err(Diagnostic::schema(format!("A definition has at most {MAX_DEFINITION_BYTES} bytes"), ""));
    }
    let document = serde_json::from_str(text).map_err(|error| {
        let message = error.to_string();
        let is_too_deep = message.starts_with("recursion limit");
        Diagnostic::new(if is_too_deep { "TOO_DEEPLY_NESTED" } else { "INVALID_JSON_DESCRIPTION" }, message, "")
    })?;
    // `Value` keeps only the last of two equal keys, which would silently drop a state.
    let mut location = String::new();
    if UniqueKeys(&mut location).deserialize(&mut serde_json::Deserializer::from_str(text)).is_ok() {
        return Ok(document);
    }
    let (parent, key) = location.rsplit_once('/').unwrap_or_default();
    Err(if parent.ends_with("/States") {
        Diagnostic::new("DUPLICATE_STATE_NAME", format!("Duplicate State name: {key}"), &location)
    } else {
        Diagnostic::schema(format!("The field '{key}' appears more than once"), &location)
    })
}

/// Fails at the first repeated key of an object, and leaves the location of that key in the string.
struct UniqueKeys<'a>(&'a mut String);

impl<'de> DeserializeSeed<'de> for UniqueKeys<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! accept {
    ($($method:ident($($value:ty)?)),*) => {$(
        fn $method<E: Error>(self $(, _: $value)?) -> Result<(), E> {
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for UniqueKeys<'_> {
    type Value = ();

    accept!(visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let length = self.0.len();
        for index in 0_usize.. {
            self.0.push_str(&format!("[{index}]"));
            let item = items.next_element_seed(UniqueKeys(self.0))?;
            self.0.truncate(length);
            if item.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let (length, mut keys) = (self.0.len(), BTreeSet::new());
        while let Some(key) = members.next_key::<String>()? {
            self.0.extend(["/", &key]);
            if !keys.insert(key) {
                return Err(A::Error::custom("duplicate key"));
            }
            members.next_value_seed(UniqueKeys(self.0))?;
            self.0.truncate(length);
        }
        Ok(())
    }
}
