//! Document paths such as `a.b[3].c`, with all `#name` placeholders already resolved.

use serde::{Deserialize, Serialize};
use stator_item::{Item, Value};
use std::{borrow::Cow, fmt};

/// Maximum number of elements in a document path, including the top-level attribute name.
pub const PATH_DEPTH_MAX: usize = 32;

/// One step of a document path, which selects an element of a list or map.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Step {
    /// A zero-based list index, as in `[3]`.
    Index(u32),
    /// A map key, as in `.name`.
    Name(String),
}

/// A location in an item: a top-level attribute name, followed by steps into its value. A path has at most
/// [`PATH_DEPTH_MAX`] elements, and deserialization enforces this too.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "(String, Vec<Step>)", into = "(String, Vec<Step>)")]
pub struct Path {
    name: String,
    steps: Vec<Step>,
}

/// The error for a path with more than [`PATH_DEPTH_MAX`] elements.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the document path has too many elements: {elements_count}")]
pub struct PathTooDeep {
    /// Number of elements in the rejected path, including the attribute name.
    pub elements_count: usize,
}

impl Path {
    /// Returns the path of a top-level attribute.
    pub fn attribute(name: impl Into<String>) -> Path {
        Path { name: name.into(), steps: Vec::new() }
    }

    /// Creates a path. Fails if it would have more than [`PATH_DEPTH_MAX`] elements.
    pub fn new(name: impl Into<String>, steps: Vec<Step>) -> Result<Path, PathTooDeep> {
        let elements_count = steps.len() + 1;
        if elements_count > PATH_DEPTH_MAX {
            return Err(PathTooDeep { elements_count });
        }
        Ok(Path { name: name.into(), steps })
    }

    /// Returns the name of the top-level attribute.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the steps after the attribute name. The slice is empty for a top-level attribute.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }

    /// Returns the item's value at this path, if it exists.
    pub fn find<'i>(&self, item: &'i Item) -> Option<Cow<'i, Value>> {
        follow(item.get(&self.name)?, &self.steps)
    }
}

/// Returns the value that `steps` lead to inside `value`. In an encoded collection, only the selected element is
/// decoded.
pub(crate) fn follow<'v>(value: &'v Value, steps: &[Step]) -> Option<Cow<'v, Value>> {
    let Some((step, rest)) = steps.split_first() else { return Some(Cow::Borrowed(value)) };
    let inner = match (value, step) {
        (Value::Map(map), Step::Name(name)) => return follow(map.get(name)?, rest),
        (Value::List(list), Step::Index(index)) => return follow(list.get(*index as usize)?, rest),
        (Value::Encoded(map), Step::Name(name)) => map.attribute(name)?,
        (Value::Encoded(list), Step::Index(index)) => list.element(*index as usize)?,
        _ => return None,
    };
    if rest.is_empty() {
        return Some(Cow::Owned(inner));
    }
    let found = follow(&inner, rest)?.into_owned();
    Some(Cow::Owned(found))
}

impl TryFrom<(String, Vec<Step>)> for Path {
    type Error = PathTooDeep;

    fn try_from((name, steps): (String, Vec<Step>)) -> Result<Path, PathTooDeep> {
        Path::new(name, steps)
    }
}

impl From<Path> for (String, Vec<Step>) {
    fn from(path: Path) -> (String, Vec<Step>) {
        (path.name, path.steps)
    }
}

/// Formats the path as in DynamoDB's error messages: `[a, b, [3]]`.
impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}", self.name)?;
        for step in &self.steps {
            match step {
                Step::Name(name) => write!(f, ", {name}")?,
                Step::Index(index) => write!(f, ", [{index}]")?,
            }
        }
        f.write_str("]")
    }
}
