//! Writes JSON objects straight to bytes, without an intermediate tree.

use serde::Serialize;
use serde_json::Value;
use std::borrow::Cow;

/// Returns a string without its quotes, and any other value as JSON.
pub fn text(value: &Value) -> Cow<'_, str> {
    value.as_str().map_or_else(|| value.to_string().into(), Cow::Borrowed)
}

/// A JSON object that is being written.
pub struct Object(Vec<u8>);

impl Object {
    /// Returns the bytes of the object whose members `write` adds.
    pub fn build(capacity: usize, write: impl FnOnce(&mut Object)) -> Vec<u8> {
        let mut object = Object(Vec::with_capacity(capacity));
        object.enclose(write);
        object.0
    }

    /// Adds a member whose name needs no escaping.
    pub fn field(&mut self, name: &'static str, value: impl Serialize) {
        self.name(name);
        self.value(value);
    }

    /// Adds a member with any name.
    pub fn entry(&mut self, name: &str, value: impl Serialize) {
        self.separator();
        self.value(name);
        self.0.push(b':');
        self.value(value);
    }

    /// Adds a nested object.
    pub fn object(&mut self, name: &'static str, write: impl FnOnce(&mut Object)) {
        self.name(name);
        self.enclose(write);
    }

    /// Adds members that are already JSON, such as `"a":1,"b":2`.
    pub fn raw(&mut self, members: &'static str) {
        self.separator();
        self.0.extend_from_slice(members.as_bytes());
    }

    fn enclose(&mut self, write: impl FnOnce(&mut Object)) {
        self.0.push(b'{');
        write(self);
        self.0.push(b'}');
    }

    fn name(&mut self, name: &'static str) {
        self.raw("\"");
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
    }

    fn separator(&mut self) {
        if self.0.last() != Some(&b'{') {
            self.0.push(b',');
        }
    }

    fn value(&mut self, value: impl Serialize) {
        serde_json::to_writer(&mut self.0, &value).expect("events have only string keys, and a Vec accepts all writes");
    }
}

/// Serializes the items of the iterator that the function returns as an array.
pub struct Array<F>(pub F);

impl<F: Fn() -> I, I: Iterator<Item: Serialize>> Serialize for Array<F> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0())
    }
}
