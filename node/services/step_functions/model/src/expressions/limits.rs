//! Bounds on the size of values and on the work of a state. Paths, templates and intrinsic functions run in the
//! database's process, so no definition may make them slow or large.

use crate::expressions::{Error, ErrorKind};
use serde_json::Value;
use std::cell::Cell;

/// AWS's limit on the input or output of a state, in bytes of compact JSON.
pub const MAX_BYTES: usize = 256 * 1024;
/// The limit on nested arrays and objects. serde_json parses 127 levels, which leaves room for enclosing records.
pub const MAX_DEPTH: usize = 100;
/// Copying or comparing this much text costs about as much as visiting one value.
const BYTES_PER_UNIT: usize = 16;

/// The size of a JSON value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Measure {
    /// The length of its compact JSON.
    pub bytes: usize,
    /// The levels of arrays and objects. A scalar has none.
    pub depth: usize,
}

/// Measures a value, or fails with [`ErrorKind::TooLarge`] as soon as it exceeds [`MAX_BYTES`] or [`MAX_DEPTH`].
pub fn measure(value: &Value) -> Result<Measure, Error> {
    measure_within(value, MAX_BYTES)
}

/// Like [`measure`], with another limit on the bytes.
pub fn measure_within(value: &Value, max_bytes: usize) -> Result<Measure, Error> {
    let mut meter = Meter::new(max_bytes);
    meter.add(value, 0)?;
    Ok(meter.total)
}

/// Adds up the sizes of the parts of a value, so that the caller can stop before it copies too much.
pub(crate) struct Meter {
    max_bytes: usize,
    max_depth: usize,
    total: Measure,
    values: usize,
}

impl Meter {
    pub fn new(max_bytes: usize) -> Meter {
        Meter { max_bytes, max_depth: MAX_DEPTH, total: Measure::default(), values: 0 }
    }

    pub fn with_max_depth(self, max_depth: usize) -> Meter {
        Meter { max_depth, ..self }
    }

    pub fn add_bytes(&mut self, bytes: usize) -> Result<(), Error> {
        self.total.bytes += bytes;
        if self.total.bytes > self.max_bytes {
            let cause = format!("The data exceeds the maximum size of {} bytes.", self.max_bytes);
            return Err(Error::new(ErrorKind::TooLarge, cause));
        }
        Ok(())
    }

    /// Adds the brackets and commas of an array or object that lies inside `depth` others.
    pub fn add_container(&mut self, length: usize, depth: usize) -> Result<(), Error> {
        if depth >= self.max_depth {
            let cause = format!("The data exceeds the maximum of {} nested arrays and objects.", self.max_depth);
            return Err(Error::new(ErrorKind::TooLarge, cause));
        }
        self.total.depth = self.total.depth.max(depth + 1);
        self.add_bytes(2 + length.saturating_sub(1))
    }

    pub fn add_string(&mut self, text: &str) -> Result<(), Error> {
        self.add_bytes(text.len() + 2)?;
        let mut escapes = 0;
        for byte in text.as_bytes() {
            match byte {
                b'"' | b'\\' | b'\x08' | b'\x0c' | b'\n' | b'\r' | b'\t' => escapes += 1,
                0..0x20 => escapes += 5,
                _ => {}
            }
        }
        self.add_bytes(escapes)
    }

    /// Adds a value that lies inside `depth` arrays and objects.
    pub fn add(&mut self, value: &Value, depth: usize) -> Result<(), Error> {
        self.values += 1;
        match value {
            Value::Null | Value::Bool(true) => self.add_bytes(4),
            Value::Bool(false) => self.add_bytes(5),
            Value::Number(number) => self.add_bytes(match number.as_u64() {
                Some(integer) => integer.checked_ilog10().unwrap_or(0) as usize + 1,
                None => number.to_string().len(),
            }),
            Value::String(text) => self.add_string(text),
            Value::Array(items) => {
                self.add_container(items.len(), depth)?;
                items.iter().try_for_each(|item| self.add(item, depth + 1))
            }
            Value::Object(members) => {
                self.add_container(members.len(), depth)?;
                self.add_bytes(members.len())?;
                members.iter().try_for_each(|(name, member)| {
                    self.add_string(name)?;
                    self.add(member, depth + 1)
                })
            }
        }
    }

    /// Like [`Meter::add`], and pays for one pass over the value. Returns its bytes.
    pub fn charge(&mut self, value: &Value, depth: usize, budget: &Budget) -> Result<usize, Error> {
        let (values_before, bytes_before) = (self.values, self.total.bytes);
        let added = self.add(value, depth);
        let bytes = self.total.bytes - bytes_before;
        budget.spend(self.values - values_before + bytes / BYTES_PER_UNIT)?;
        added.map(|()| bytes)
    }
}

/// The work that the expressions of one state, or of one Map item, may do together. A unit is one visited value, 16
/// bytes of text, or a microsecond in the JSONata process.
#[derive(Debug, Default)]
pub struct Budget {
    spent: Cell<usize>,
}

impl Budget {
    /// About 30 passes over the largest input.
    pub const LIMIT: usize = 4_000_000;

    pub fn spent(&self) -> usize {
        self.spent.get()
    }

    /// Fails with [`ErrorKind::TooMuchWork`] once the total exceeds [`Budget::LIMIT`].
    pub fn spend(&self, units: usize) -> Result<(), Error> {
        self.spent.set(self.spent.get().saturating_add(units));
        if self.spent.get() > Budget::LIMIT {
            let cause = "The state's expressions need too much work. Simplify them, or divide them among more states.";
            return Err(Error::new(ErrorKind::TooMuchWork, cause));
        }
        Ok(())
    }

    /// Pays for one pass over a text.
    pub(crate) fn spend_on_text(&self, text: &str) -> Result<(), Error> {
        self.spend(1 + text.len() / BYTES_PER_UNIT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::expressions::testing::{any_json, nested};
    use proptest::prelude::*;
    use serde_json::json;

    proptest! {
        #[test]
        fn measure_equals_the_length_of_compact_json(value in any_json()) {
            prop_assert_eq!(measure(&value).unwrap().bytes, value.to_string().len());
        }
    }

    #[test]
    fn measure_accepts_the_limits_and_refuses_one_more() {
        let kind = |value: Value| measure(&value).map_err(|error| error.kind);
        assert_eq!(kind(json!("x".repeat(MAX_BYTES - 2))), Ok(Measure { bytes: MAX_BYTES, depth: 0 }));
        assert_eq!(kind(json!("x".repeat(MAX_BYTES - 1))), Err(ErrorKind::TooLarge));
        assert_eq!(kind(nested(MAX_DEPTH)), Ok(Measure { bytes: 2 * MAX_DEPTH + 1, depth: MAX_DEPTH }));
        assert_eq!(kind(nested(MAX_DEPTH + 1)), Err(ErrorKind::TooLarge));
    }

    #[test]
    fn deepest_value_inside_twenty_records_can_be_parsed() {
        assert!(serde_json::from_str::<Value>(&nested(MAX_DEPTH + 20).to_string()).is_ok());
    }
}
