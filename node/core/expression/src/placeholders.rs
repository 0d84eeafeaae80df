//! Resolves the `#name` and `:value` placeholders of a request, and tracks which ones its expressions use.

use crate::error::ExpressionError;
use stator_item::{Item, Value, value::check_name};
use std::{cell::Cell, collections::BTreeMap};

const NAMES: &str = "ExpressionAttributeNames";
const VALUES: &str = "ExpressionAttributeValues";

/// Maximum length of a placeholder in bytes, including the leading `#` or `:`.
const PLACEHOLDER_BYTES_MAX: usize = 255;
/// Maximum size in bytes of a request's placeholders: "the sum of the lengths of all ExpressionAttributeNames and
/// ExpressionAttributeValues" (Developer Guide, Constraints).
pub(crate) const PLACEHOLDERS_TOTAL_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of bytes that repeated uses of placeholders may add to a request, across all of its expressions. In
/// memory, all uses share one list, map or set. But when a command is hashed or sent to another node, the value is
/// copied for each use.
pub const REPEATED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Placeholders of one request, shared by all of its expressions.
#[derive(Debug)]
pub struct Placeholders<'a> {
    names: PlaceholderMap<'a, String>,
    values: PlaceholderMap<'a, Value>,
    repeated_bytes: Cell<usize>,
}

impl<'a> Placeholders<'a> {
    /// Wraps a request's placeholder maps, whose keys include the leading `#` or `:`. Validate the maps with
    /// [`check_names`] and [`check_values`].
    pub fn new(names: &'a BTreeMap<String, String>, values: &'a BTreeMap<String, Value>) -> Placeholders<'a> {
        Placeholders {
            names: PlaceholderMap::new(names),
            values: PlaceholderMap::new(values),
            repeated_bytes: Cell::new(0),
        }
    }

    /// Sets the initial value of [`repeated_bytes`](Placeholders::repeated_bytes), so that all actions of a transaction
    /// share one limit on repeated placeholder use.
    pub fn with_repeated_bytes(self, repeated_bytes: usize) -> Placeholders<'a> {
        Placeholders { repeated_bytes: Cell::new(repeated_bytes), ..self }
    }

    /// Returns the bytes that repeated uses of placeholders have added so far. Parsing fails above
    /// [`REPEATED_BYTES_MAX`].
    pub fn repeated_bytes(&self) -> usize {
        self.repeated_bytes.get()
    }

    fn count_repeat(&self, bytes: usize) {
        self.repeated_bytes.set(self.repeated_bytes.get().saturating_add(bytes));
    }

    /// Returns the attribute name for a `#name` placeholder, and marks the placeholder as used.
    pub(crate) fn name(&self, placeholder: &str) -> Option<&'a str> {
        let (name, is_repeat) = self.names.get(placeholder)?;
        if is_repeat {
            self.count_repeat(name.len());
        }
        Some(name.as_str())
    }

    /// Returns the value for a `:value` placeholder, and marks the placeholder as used.
    pub(crate) fn value(&self, placeholder: &str) -> Option<&'a Value> {
        let (value, is_repeat) = self.values.get(placeholder)?;
        if is_repeat {
            self.count_repeat(stator_item::size::heap_bytes(value));
        }
        Some(value)
    }

    /// Fails if a placeholder has not been used by any expression parsed so far. Checks names before values.
    pub fn unused(&self) -> Result<(), ExpressionError> {
        self.names.all_used(NAMES)?;
        self.values.all_used(VALUES)
    }
}

/// The name or value placeholders of a request, sorted by key. Each entry has the key, its replacement and a "used"
/// flag.
#[derive(Debug)]
struct PlaceholderMap<'a, T>(Vec<(&'a str, &'a T, Cell<bool>)>);

impl<'a, T> PlaceholderMap<'a, T> {
    fn new(map: &'a BTreeMap<String, T>) -> PlaceholderMap<'a, T> {
        PlaceholderMap(map.iter().map(|(key, replacement)| (key.as_str(), replacement, Cell::new(false))).collect())
    }

    /// Marks a placeholder as used. Returns its replacement and whether it had been used before.
    fn get(&self, placeholder: &str) -> Option<(&'a T, bool)> {
        let index = self.0.binary_search_by(|(key, ..)| (*key).cmp(placeholder)).ok()?;
        let (_, replacement, used) = self.0.get(index)?;
        Some((*replacement, used.replace(true)))
    }

    fn all_used(&self, map: &'static str) -> Result<(), ExpressionError> {
        let unused = self.0.iter().filter(|(_, _, used)| !used.get());
        let keys: Vec<String> = unused.map(|(key, ..)| (*key).to_owned()).collect();
        if keys.is_empty() { Ok(()) } else { Err(ExpressionError::PlaceholdersUnused { map, keys }) }
    }
}

/// Whether a request has any expression. A request without one must not have placeholders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expressions {
    /// The request has at least one expression.
    Present,
    /// The request has no expression.
    Absent,
}

/// Validates `ExpressionAttributeNames`, as DynamoDB does before it parses any expression.
pub fn check_names(names: &BTreeMap<String, String>, expressions: Expressions) -> Result<(), ExpressionError> {
    check_keys(NAMES, '#', names.keys(), expressions)?;
    names.values().try_for_each(|name| check_name(name))?;
    check_bytes(NAMES, names_bytes(names))
}

/// Validates `ExpressionAttributeValues`, as DynamoDB does before it parses any expression. `names` counts toward the
/// shared size limit.
pub fn check_values(
    values: &Item,
    names: &BTreeMap<String, String>,
    expressions: Expressions,
) -> Result<(), ExpressionError> {
    check_keys(VALUES, ':', values.keys(), expressions)?;
    let bytes: usize = values.iter().map(|(key, value)| key.len() + stator_item::size::value_size(value)).sum();
    check_bytes(VALUES, names_bytes(names) + bytes)
}

fn names_bytes(names: &BTreeMap<String, String>) -> usize {
    names.iter().map(|(key, name)| key.len() + name.len()).sum()
}

fn check_keys<'k>(
    map: &'static str,
    sigil: char,
    keys: impl Iterator<Item = &'k String>,
    expressions: Expressions,
) -> Result<(), ExpressionError> {
    if expressions == Expressions::Absent {
        return Err(ExpressionError::PlaceholdersWithoutExpression(map));
    }
    let mut empty = true;
    for key in keys {
        empty = false;
        if key.len() > PLACEHOLDER_BYTES_MAX {
            let (key, bytes_max) = (key.clone(), PLACEHOLDER_BYTES_MAX);
            return Err(ExpressionError::PlaceholderKeyTooLong { map, key, bytes_max });
        }
        let well_formed = key.strip_prefix(sigil).is_some_and(|rest| {
            !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        });
        if !well_formed {
            return Err(ExpressionError::PlaceholderKey { map, key: key.clone() });
        }
    }
    if empty { Err(ExpressionError::PlaceholdersEmpty(map)) } else { Ok(()) }
}

fn check_bytes(map: &'static str, bytes: usize) -> Result<(), ExpressionError> {
    if bytes > PLACEHOLDERS_TOTAL_BYTES_MAX {
        return Err(ExpressionError::PlaceholdersTooLarge { map, bytes, bytes_max: PLACEHOLDERS_TOTAL_BYTES_MAX });
    }
    Ok(())
}
