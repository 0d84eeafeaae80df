//! The `#names` and `:values` of a request: what they stand for, and which of them its expressions used.

use crate::error::ExpressionError;
use stator_item::value::check_name;
use stator_item::{Item, Value};
use std::cell::Cell;
use std::collections::BTreeMap;

const NAMES: &str = "ExpressionAttributeNames";
const VALUES: &str = "ExpressionAttributeValues";

/// Longest placeholder, its `#` or `:` included.
const PLACEHOLDER_BYTES_MAX: usize = 255;
/// All names and all values of a request together: "the sum of the lengths of all ExpressionAttributeNames and
/// ExpressionAttributeValues" (Developer Guide, Constraints).
pub(crate) const SUBSTITUTES_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The most bytes that the second and later uses of placeholders may add to a request, over all of its expressions.
/// Uses share a collection in memory, but a command that is hashed or sent to another node has a copy for each use.
pub const REPEATED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Placeholders of one request, shared by all of its expressions.
#[derive(Debug)]
pub struct Placeholders<'a> {
    names: Substitutes<'a, String>,
    values: Substitutes<'a, Value>,
    repeated_bytes: Cell<usize>,
}

impl<'a> Placeholders<'a> {
    /// The maps' keys have their `#` or `:`; see [`check_names`] and [`check_values`].
    pub fn new(names: &'a BTreeMap<String, String>, values: &'a BTreeMap<String, Value>) -> Placeholders<'a> {
        Placeholders { names: Substitutes::new(names), values: Substitutes::new(values), repeated_bytes: Cell::new(0) }
    }

    /// Continues the count of [`repeated_bytes`](Placeholders::repeated_bytes) from the earlier items of a transaction.
    pub fn after_repeats(self, repeated_bytes: usize) -> Placeholders<'a> {
        Placeholders { repeated_bytes: Cell::new(repeated_bytes), ..self }
    }

    /// The bytes that repeated uses have added so far. Parsing fails above [`REPEATED_BYTES_MAX`].
    pub fn repeated_bytes(&self) -> usize {
        self.repeated_bytes.get()
    }

    fn count_repeat(&self, bytes: usize) {
        self.repeated_bytes.set(self.repeated_bytes.get().saturating_add(bytes));
    }

    /// What `#name` stands for; it counts as used from now on.
    pub(crate) fn name(&self, placeholder: &str) -> Option<&'a str> {
        let (name, is_repeat) = self.names.get(placeholder)?;
        if is_repeat {
            self.count_repeat(name.len());
        }
        Some(name.as_str())
    }

    /// What `:value` stands for; it counts as used from now on.
    pub(crate) fn value(&self, placeholder: &str) -> Option<&'a Value> {
        let (value, is_repeat) = self.values.get(placeholder)?;
        if is_repeat {
            self.count_repeat(stator_item::size::heap_bytes(value));
        }
        Some(value)
    }

    /// Refuses placeholders that no expression parsed so far has used, names before values.
    pub fn unused(&self) -> Result<(), ExpressionError> {
        self.names.all_used(NAMES)?;
        self.values.all_used(VALUES)
    }
}

/// What placeholders of one kind stand for, in the order of their keys, and whether they were used.
#[derive(Debug)]
struct Substitutes<'a, T>(Vec<(&'a str, &'a T, Cell<bool>)>);

impl<'a, T> Substitutes<'a, T> {
    fn new(map: &'a BTreeMap<String, T>) -> Substitutes<'a, T> {
        Substitutes(map.iter().map(|(key, substitute)| (key.as_str(), substitute, Cell::new(false))).collect())
    }

    /// The substitute, and whether it was used before.
    fn get(&self, placeholder: &str) -> Option<(&'a T, bool)> {
        let place = self.0.binary_search_by(|(key, ..)| (*key).cmp(placeholder)).ok()?;
        let (_, substitute, used) = self.0.get(place)?;
        Some((*substitute, used.replace(true)))
    }

    fn all_used(&self, map: &'static str) -> Result<(), ExpressionError> {
        let unused = self.0.iter().filter(|(_, _, used)| !used.get());
        let keys: Vec<String> = unused.map(|(key, ..)| (*key).to_owned()).collect();
        if keys.is_empty() { Ok(()) } else { Err(ExpressionError::PlaceholdersUnused { map, keys }) }
    }
}

/// Whether a request has an expression at all; without one it may have no placeholders.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expressions {
    Present,
    Absent,
}

/// Refuses `ExpressionAttributeNames` as DynamoDB does before it looks at any expression.
pub fn check_names(names: &BTreeMap<String, String>, expressions: Expressions) -> Result<(), ExpressionError> {
    check_keys(NAMES, '#', names.keys(), expressions)?;
    names.values().try_for_each(|name| check_name(name))?;
    check_bytes(NAMES, names_bytes(names))
}

/// Refuses `ExpressionAttributeValues` as DynamoDB does before it looks at any expression. `names` count for the size.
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
    if bytes > SUBSTITUTES_BYTES_MAX {
        return Err(ExpressionError::PlaceholdersTooLarge { map, bytes, bytes_max: SUBSTITUTES_BYTES_MAX });
    }
    Ok(())
}
