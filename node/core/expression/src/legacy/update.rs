//! Converts the legacy `AttributeUpdates` parameter into a parsed update expression.

use super::LegacyError;
use crate::plan::{
    path::Path,
    update::{Assignment, Update, ValueStep},
};
use stator_item::Value;
use std::collections::BTreeMap;

/// The `Action` field of an `AttributeUpdates` entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Action {
    /// `PUT`: sets the attribute.
    #[default]
    Put,
    /// `ADD`: adds to a number, adds elements to a set, or appends to a list.
    Add,
    /// `DELETE`: removes the attribute, or removes the given elements from a set.
    Delete,
}

impl Action {
    /// Parses an action from its API name, such as `PUT`.
    pub fn named(name: &str) -> Option<Action> {
        Some(match name {
            "PUT" => Action::Put,
            "ADD" => Action::Add,
            "DELETE" => Action::Delete,
            _ => return None,
        })
    }
}

/// The change to one attribute in the legacy `AttributeUpdates` parameter.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct AttributeUpdate {
    /// The request's `Action` field.
    pub action: Action,
    /// The request's `Value` field. Only `DELETE` may omit it.
    pub value: Option<Value>,
}

/// Converts `AttributeUpdates` into the equivalent parsed update expression.
pub fn update(updates: BTreeMap<String, AttributeUpdate>) -> Result<Update, LegacyError> {
    let mut update = Update::default();
    for (name, AttributeUpdate { action, value }) in updates {
        let path = Path::attribute(name);
        match (action, value) {
            (Action::Put, Some(value)) => update.sets.push(Assignment::value(path, value)),
            (Action::Delete, None) => update.removes.push(path),
            (Action::Delete, Some(value)) if value.is_set() => update.deletes.push((path, value)),
            (Action::Delete, Some(value)) => return Err(LegacyError::DeleteType(value.type_name())),
            (Action::Add, Some(value)) if value.is_set() || matches!(value, Value::Number(_)) => {
                update.adds.push((path, value));
            }
            (Action::Add, Some(list)) if list.type_name() == "L" => update.sets.push(append_assignment(path, list)),
            (Action::Add, Some(value)) => return Err(LegacyError::AddType(value.type_name())),
            (Action::Put | Action::Add, None) => return Err(LegacyError::ActionWithoutValue),
        }
    }
    Ok(update)
}

/// Returns an assignment that appends `list` to the list at `path`, treating a missing attribute as an empty list.
fn append_assignment(path: Path, list: Value) -> Assignment {
    let value = vec![
        ValueStep::Value(Value::List(Vec::new())),
        ValueStep::IfNotExists(path.clone()),
        ValueStep::Value(list),
        ValueStep::ListAppend,
    ];
    Assignment { path, value }
}
