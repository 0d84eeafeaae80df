//! Sequential model of one item, covering writes, reads, rejected writes and expiry.

use crate::{
    checking::number,
    client::{Expression, Item, TransactItem},
    writes::WriteOutcome,
};
use stator_linearizability::Model;
use std::sync::Arc;

/// DynamoDB's item size limit in bytes, including attribute names.
pub(super) const ITEM_BYTES_MAX: usize = 400 * 1024;

/// An operation on the item, or a background event that affects it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Call {
    Write {
        write: TransactItem,
        outcome: WriteOutcome,
        /// The updated item, if the response included it.
        returned: Option<Item>,
    },
    Read(Option<Item>),
    /// A read of an index on `grade` did not return the item.
    AbsentFromIndex,
    /// Time to live deletes the item, provided that its expiry time is still this Unix time in seconds.
    Expire(i64),
    /// The item's table was deleted.
    Drop,
}

/// Sequential model of an item that is initially absent and may expire.
pub(super) struct ItemModel;

impl Model for ItemModel {
    type Call = Call;
    type State = Option<Arc<Item>>;

    fn initial(&self) -> Self::State {
        None
    }

    fn step(&self, state: &Self::State, call: &Call) -> Option<Self::State> {
        let item = state.as_deref();
        match call {
            Call::Write { write, outcome, returned } => {
                let holds = condition(write).is_none_or(|condition| holds(condition, item));
                let after = apply_write(write, item);
                let is_valid = after.as_ref().is_none_or(is_valid);
                match outcome {
                    WriteOutcome::Done | WriteOutcome::Unknown => {
                        (holds && is_valid && (returned.is_none() || *returned == after)).then(|| after.map(Arc::new))
                    }
                    WriteOutcome::InvalidItem => (!is_valid).then(|| state.clone()),
                    WriteOutcome::ConditionFailed => (!holds).then(|| state.clone()),
                    WriteOutcome::Refused => Some(state.clone()),
                }
            }
            Call::Read(seen) => (seen.as_ref() == item).then(|| state.clone()),
            Call::AbsentFromIndex => item.is_none_or(|item| !item.contains_key("grade")).then(|| state.clone()),
            Call::Expire(second) => item.is_some_and(|item| number(item, "expires") == Some(*second)).then_some(None),
            Call::Drop => Some(None),
        }
    }
}

fn condition(write: &TransactItem) -> Option<&Expression> {
    match write {
        TransactItem::Put { condition, .. }
        | TransactItem::Update { condition, .. }
        | TransactItem::Delete { condition, .. } => condition.as_ref(),
        TransactItem::Check { condition, .. } => Some(condition),
    }
}

/// Evaluates a condition. Supports only `attribute_exists(a)`, `attribute_not_exists(a)` and `a = :value`.
fn holds(condition: &Expression, item: Option<&Item>) -> bool {
    let attribute = |name: &str| item.and_then(|item| item.get(name));
    let argument = |function: &str| condition.text.strip_prefix(function)?.strip_suffix(')');
    if let Some(name) = argument("attribute_exists(") {
        return attribute(name).is_some();
    }
    if let Some(name) = argument("attribute_not_exists(") {
        return attribute(name).is_none();
    }
    let equal = condition.text.split_once(" = ");
    equal.is_some_and(|(name, value)| attribute(name).is_some_and(|has| condition.values.get(value) == Some(has)))
}

/// Returns the item that results from a write, assuming that the write's condition holds.
fn apply_write(write: &TransactItem, item: Option<&Item>) -> Option<Item> {
    match write {
        TransactItem::Put { item, .. } => Some(item.clone()),
        TransactItem::Update { key, update, .. } => {
            let (mut updated, (sets, removes)) = (item.unwrap_or(key).clone(), update.sets_and_removes());
            updated.extend(sets);
            updated.retain(|name, _| !removes.contains(&name.as_str()));
            Some(updated)
        }
        TransactItem::Delete { .. } => None,
        TransactItem::Check { .. } => item.cloned(),
    }
}

/// Returns whether the item is within the size limit and its index key `grade`, if present, is a number.
fn is_valid(item: &Item) -> bool {
    size(item) <= ITEM_BYTES_MAX && item.get("grade").is_none_or(|grade| grade.number().is_some())
}

pub(super) fn size(item: &Item) -> usize {
    item.iter().map(|(name, value)| name.len() + value.size()).sum()
}
