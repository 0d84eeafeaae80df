//! Applies an update expression to an item.
//!
//! All operands and list indexes refer to the old item, regardless of the other actions in the same update. List
//! elements are set in index order, and an index past the end appends. Removals are applied last, highest index first.

use crate::{
    error::UpdateError,
    evaluate::projection::project_paths,
    plan::{
        condition::ValueType,
        path::{Path, Step, follow},
        update::{Update, ValueStep},
    },
};
use stator_item::{
    Item, Number, NumberError, Value,
    size::{ITEM_BYTES_MAX, value_size},
    value::NESTING_LEVELS_MAX,
};
use std::{borrow::Cow, collections::BTreeSet};

/// The result of applying an update.
#[derive(Clone, PartialEq, Debug)]
pub struct Updated {
    /// The complete item after the update.
    pub item: Item,
}

impl Update {
    /// Returns the item that results from applying the update to `old`. If the item does not exist yet, `old` must hold
    /// only the key attributes.
    pub fn apply(&self, old: &Item) -> Result<Updated, UpdateError> {
        let mut writes = Writes::default();
        let mut removes: Vec<&Path> = self.removes.iter().collect();
        for assignment in &self.sets {
            writes.push(&assignment.path, right_hand_side(&assignment.value, old)?)?;
        }
        for (path, operand) in &self.adds {
            let value = path.find(old).map_or_else(|| Ok(operand.clone()), |value| add(&value, operand))?;
            writes.push(path, Cow::Owned(value))?;
        }
        for (path, operand) in &self.deletes {
            match path.find(old).map(|value| subtract(&value, operand)).transpose()? {
                Some(Some(value)) => writes.push(path, Cow::Owned(value))?,
                Some(None) => removes.push(path),
                None => check_parent(path, old)?,
            }
        }
        // Write in path order, so that elements set past the end of a list are appended in the order of their indexes.
        writes.values.sort_by_key(|(path, _)| *path);
        removes.sort_by(|first, second| second.cmp(first));
        let mut item = old.clone();
        for (path, value) in writes.values {
            put(&mut item, path, value)?;
        }
        for path in removes {
            check_parent(path, old)?;
            if path.find(old).is_some() {
                remove(&mut item, path);
            }
        }
        Ok(Updated { item })
    }

    /// Returns the attributes for `ReturnValues: UPDATED_OLD`: the old item's values at the updated paths.
    pub fn updated_old(&self, old: &Item) -> Item {
        project_paths(self.touched_paths(), old)
    }

    /// Returns the attributes for `ReturnValues: UPDATED_NEW`: the new item's values at the updated paths. For a
    /// removed list element, this is the element that moved to its index.
    pub fn updated_new(&self, new: &Item) -> Item {
        project_paths(self.touched_paths(), new)
    }
}

/// The values that an update is about to write. Their total size is capped at the item size limit, so that an
/// expression cannot exhaust memory by copying a large attribute many times.
#[derive(Default)]
struct Writes<'u> {
    values: Vec<(&'u Path, Value)>,
    bytes: usize,
}

impl<'u> Writes<'u> {
    fn push(&mut self, path: &'u Path, value: Cow<'_, Value>) -> Result<(), UpdateError> {
        if value.nests_deeper(NESTING_LEVELS_MAX.saturating_sub(path.steps().len())) {
            return Err(UpdateError::TooDeep);
        }
        self.bytes += value_size(&value);
        if self.bytes > ITEM_BYTES_MAX {
            return Err(UpdateError::ItemTooLarge);
        }
        self.values.push((path, value.into_owned()));
        Ok(())
    }
}

type Operand<'v> = Result<Cow<'v, Value>, UpdateError>;

/// Evaluates the right-hand side of an assignment against the old item. An error in an `if_not_exists` default is
/// ignored if the default is not needed.
fn right_hand_side<'v>(steps: &'v [ValueStep], old: &'v Item) -> Operand<'v> {
    if let [ValueStep::Value(value)] = steps {
        return Ok(Cow::Borrowed(value));
    }
    let mut operands: Vec<Operand<'v>> = Vec::new();
    for step in steps {
        let operand = match step {
            ValueStep::Value(value) => Ok(Cow::Borrowed(value)),
            ValueStep::Path(path) => path.find(old).ok_or(UpdateError::AttributeMissing),
            ValueStep::IfNotExists(path) => {
                let default = operands.pop().unwrap_or(Err(UpdateError::OperandType));
                path.find(old).map_or(default, Ok)
            }
            ValueStep::ListAppend => two_operands(&mut operands, list_append),
            ValueStep::Plus => two_operands(&mut operands, |first, second| sum(&first, &second, Number::checked_add)),
            ValueStep::Minus => two_operands(&mut operands, |first, second| sum(&first, &second, Number::checked_sub)),
        };
        operands.push(operand);
    }
    // Exactly one operand remains on the stack, unless the parsed expression is malformed. The parser never produces
    // such an expression.
    let operand = operands.pop().filter(|_| operands.is_empty());
    operand.unwrap_or(Err(UpdateError::OperandType))
}

fn two_operands<'v>(
    operands: &mut Vec<Operand<'v>>,
    operator: impl FnOnce(Cow<'v, Value>, Cow<'v, Value>) -> Result<Value, UpdateError>,
) -> Operand<'v> {
    match (operands.pop(), operands.pop()) {
        (Some(second), Some(first)) => operator(first?, second?).map(Cow::Owned),
        _ => Err(UpdateError::OperandType),
    }
}

fn list_append(first: Cow<'_, Value>, second: Cow<'_, Value>) -> Result<Value, UpdateError> {
    if ValueType::of(&first) != ValueType::List || ValueType::of(&second) != ValueType::List {
        return Err(UpdateError::OperandType);
    }
    if value_size(&first) + value_size(&second) > ITEM_BYTES_MAX {
        return Err(UpdateError::ItemTooLarge);
    }
    match (first.into_owned().into_expanded(), second.into_owned().into_expanded()) {
        (Value::List(mut first), Value::List(second)) => {
            first.extend(second);
            // Encode the concatenated list again to save memory, because nested `list_append` calls hold several
            // results at once.
            Ok(Value::List(first).into_encoded())
        }
        _ => Err(UpdateError::OperandType),
    }
}

fn sum(
    first: &Value,
    second: &Value,
    arithmetic: impl FnOnce(Number, Number) -> Result<Number, NumberError>,
) -> Result<Value, UpdateError> {
    match (first, second) {
        (Value::Number(first), Value::Number(second)) => Ok(Value::Number(arithmetic(*first, *second)?)),
        _ => Err(UpdateError::OperandType),
    }
}

/// Applies an `ADD` action to an existing number or set.
fn add(value: &Value, operand: &Value) -> Result<Value, UpdateError> {
    let (first, second) = (value.expanded(), operand.expanded());
    Ok(match (&*first, &*second) {
        (Value::Number(_), Value::Number(_)) => return sum(value, operand, Number::checked_add),
        (Value::StringSet(set), Value::StringSet(more)) => Value::StringSet(set | more),
        (Value::NumberSet(set), Value::NumberSet(more)) => Value::NumberSet(set | more),
        (Value::BinarySet(set), Value::BinarySet(more)) => Value::BinarySet(set | more),
        _ => return Err(UpdateError::OperandType),
    })
}

/// Applies a `DELETE` action to an existing set. Returns `None` if no element remains, because DynamoDB has no empty
/// sets.
fn subtract(value: &Value, operand: &Value) -> Result<Option<Value>, UpdateError> {
    fn non_empty<T>(set: BTreeSet<T>, value: fn(BTreeSet<T>) -> Value) -> Option<Value> {
        (!set.is_empty()).then(|| value(set))
    }
    let (first, second) = (value.expanded(), operand.expanded());
    Ok(match (&*first, &*second) {
        (Value::StringSet(set), Value::StringSet(less)) => non_empty(set - less, Value::StringSet),
        (Value::NumberSet(set), Value::NumberSet(less)) => non_empty(set - less, Value::NumberSet),
        (Value::BinarySet(set), Value::BinarySet(less)) => non_empty(set - less, Value::BinarySet),
        _ => return Err(UpdateError::OperandType),
    })
}

/// Checks that the parent of the path's last step exists, and is a map for a name step or a list for an index step.
fn check_parent(path: &Path, item: &Item) -> Result<(), UpdateError> {
    let Some((last, before)) = path.steps().split_last() else { return Ok(()) };
    let parent = item.get(path.name()).and_then(|value| follow(value, before));
    match (parent.map(|parent| ValueType::of(&parent)), last) {
        (Some(ValueType::Map), Step::Name(_)) | (Some(ValueType::List), Step::Index(_)) => Ok(()),
        _ => Err(UpdateError::InvalidPath),
    }
}

/// Returns a mutable reference to the parent of the path's last step. Decodes one level of each collection on the path.
fn parent_mut<'i>(item: &'i mut Item, path: &Path, before: &[Step]) -> Option<&'i mut Value> {
    let mut slot = item.get_mut(path.name())?;
    for step in before {
        slot = match (slot.expand(), step) {
            (Value::Map(map), Step::Name(name)) => map.get_mut(name)?,
            (Value::List(list), Step::Index(index)) => list.get_mut(*index as usize)?,
            _ => return None,
        };
    }
    Some(slot.expand())
}

fn put(item: &mut Item, path: &Path, value: Value) -> Result<(), UpdateError> {
    let Some((last, before)) = path.steps().split_last() else {
        match item.get_mut(path.name()) {
            Some(slot) => *slot = value,
            None => {
                item.insert(path.name().to_owned(), value);
            }
        }
        return Ok(());
    };
    match (parent_mut(item, path, before), last) {
        (Some(Value::Map(map)), Step::Name(name)) => {
            map.insert(name.clone(), value);
        }
        (Some(Value::List(list)), Step::Index(index)) => match list.get_mut(*index as usize) {
            Some(element) => *element = value,
            None => list.push(value),
        },
        _ => return Err(UpdateError::InvalidPath),
    }
    Ok(())
}

fn remove(item: &mut Item, path: &Path) {
    let Some((last, before)) = path.steps().split_last() else {
        item.remove(path.name());
        return;
    };
    match (parent_mut(item, path, before), last) {
        (Some(Value::Map(map)), Step::Name(name)) => {
            map.remove(name);
        }
        (Some(Value::List(list)), Step::Index(index)) if (*index as usize) < list.len() => {
            list.remove(*index as usize);
        }
        _ => {}
    }
}
