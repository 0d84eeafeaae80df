//! JSON payloads that are parsed and serialized at most once.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use crate::expressions::{MAX_BYTES, MAX_DEPTH};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// The largest input or output of a state, a task or an execution, in bytes of JSON text.
pub const MAX_PAYLOAD_BYTES: usize = MAX_BYTES;

/// An immutable JSON document. Clones share it.
///
/// It holds the text, the value or both, and derives the missing form on first use. A payload that only passes through
/// a state is therefore never parsed, and an intermediate result is never serialized. Equality compares the text.
#[derive(Clone)]
pub struct Json(Arc<Forms>);

#[derive(Default)]
struct Forms {
    text: OnceLock<String>,
    value: OnceLock<Value>,
    shape: OnceLock<Shape>,
}

#[derive(Clone, Copy)]
struct Shape {
    depth: usize,
    values: usize,
}

impl Json {
    /// Parses `text`, and keeps it as given, including its white space.
    pub fn parse(text: &str) -> Result<Self, serde_json::Error> {
        let value: Value = serde_json::from_str(text)?;
        Ok(Self(Arc::new(Forms { text: text.to_owned().into(), value: value.into(), shape: OnceLock::new() })))
    }

    /// Wraps text that is known to be valid JSON.
    pub(crate) fn from_text(text: String) -> Self {
        Self(Arc::new(Forms { text: text.into(), ..Forms::default() }))
    }

    /// Returns the JSON text.
    pub fn text(&self) -> &str {
        self.0.text.get_or_init(|| self.0.value.get().and_then(|it| serde_json::to_string(it).ok()).unwrap_or_default())
    }

    /// Returns the value.
    pub fn value(&self) -> &Value {
        self.0.value.get_or_init(|| self.0.text.get().and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default())
    }

    /// Returns a number that all clones share, and that no other live payload has.
    pub(crate) fn identity(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Returns whether the payload is within the limits on size and depth.
    pub(crate) fn is_within_limits(&self) -> bool {
        let text = self.text();
        text.len() <= 2 * MAX_DEPTH || (text.len() <= MAX_PAYLOAD_BYTES && self.shape().depth <= MAX_DEPTH)
    }

    /// Returns an upper bound of the number of values, each of which takes about 100 bytes once it is parsed.
    pub(crate) fn value_count(&self) -> usize {
        self.shape().values
    }

    fn shape(&self) -> Shape {
        *self.0.shape.get_or_init(|| Shape::of(self.text()))
    }
}

impl Shape {
    fn of(text: &str) -> Self {
        let (mut shape, mut depth, mut is_in_string) = (Self { depth: 0, values: 1 }, 0_usize, false);
        let mut bytes = text.bytes();
        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => is_in_string = !is_in_string,
                b'\\' => _ = bytes.next(),
                _ if is_in_string => {}
                b'[' | b'{' => {
                    depth += 1;
                    shape = Self { depth: shape.depth.max(depth), values: shape.values + 1 };
                }
                b']' | b'}' => depth = depth.saturating_sub(1),
                b',' => shape.values += 1,
                _ => {}
            }
        }
        shape
    }
}

impl From<Value> for Json {
    fn from(value: Value) -> Self {
        Self(Arc::new(Forms { value: value.into(), ..Forms::default() }))
    }
}

impl Default for Json {
    /// Returns `null`.
    fn default() -> Self {
        Value::Null.into()
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.text() == other.text()
    }
}

impl Eq for Json {}

impl fmt::Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.text())
    }
}

impl fmt::Debug for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.text())
    }
}

/// Serializes the text as a string.
impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.text())
    }
}

/// Reads a string that [`Serialize`] wrote. It is not validated: use [`Json::parse`] for text from a client.
impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from_text)
    }
}
