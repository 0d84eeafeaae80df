//! One item as its clients see it: what writes make of it, what reads and refusals say of it, and that it may expire.

use crate::{
    client::{Expression, Item, TransactItem},
    judging::number,
    writes::Fate,
};
use stator_linearizability::Model;
use std::sync::Arc;

/// Names and values together.
pub(super) const ITEM_BYTES_MAX: usize = 400 * 1024;

/// What was done to the item, or happened to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Call {
    Write {
        write: TransactItem,
        fate: Fate,
        /// The item as the answer shows it, if it does.
        left: Option<Item>,
    },
    Read(Option<Item>),
    /// It was not in an index on `grade`.
    Ungraded,
    /// Time to live takes the item away while it expires at this second.
    Expire(i64),
    /// Its table was deleted.
    Drop,
}

/// The item, missing at first.
pub(super) struct Expiring;

impl Model for Expiring {
    type Call = Call;
    type State = Option<Arc<Item>>;

    fn initial(&self) -> Self::State {
        None
    }

    fn step(&self, state: &Self::State, call: &Call) -> Option<Self::State> {
        let item = state.as_deref();
        match call {
            Call::Write { write, fate, left } => {
                let holds = condition(write).is_none_or(|condition| holds(condition, item));
                let after = written(write, item);
                let fits = after.as_ref().is_none_or(fits);
                match fate {
                    Fate::Done | Fate::Unknown => {
                        (holds && fits && (left.is_none() || *left == after)).then(|| after.map(Arc::new))
                    }
                    Fate::Unfit => (!fits).then(|| state.clone()),
                    Fate::ConditionFailed => (!holds).then(|| state.clone()),
                    Fate::Refused => Some(state.clone()),
                }
            }
            Call::Read(seen) => (seen.as_ref() == item).then(|| state.clone()),
            Call::Ungraded => item.is_none_or(|item| !item.contains_key("grade")).then(|| state.clone()),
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

/// Conditions of this workload are `attribute_exists(a)`, `attribute_not_exists(a)` and `a = :value`.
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

/// The item after a write whose condition holds.
fn written(write: &TransactItem, item: Option<&Item>) -> Option<Item> {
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

/// Whether the table can hold the item: `grade` is a key of its indexes.
fn fits(item: &Item) -> bool {
    size(item) <= ITEM_BYTES_MAX && item.get("grade").is_none_or(|grade| grade.number().is_some())
}

pub(super) fn size(item: &Item) -> usize {
    item.iter().map(|(name, value)| name.len() + value.size()).sum()
}
