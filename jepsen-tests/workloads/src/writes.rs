//! Extracts the individual item writes and their outcomes from any kind of write operation.

use crate::{
    checking::number,
    client::{Answer, Item, Operation, TransactItem},
    history::Event,
};

/// The outcome of a write to one item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteOutcome {
    Done,
    /// The write may have taken effect, or may do so later.
    Unknown,
    ConditionFailed,
    /// The write was rejected because the item would be too large or have an index key of the wrong type.
    InvalidItem,
    /// The write had no effect, for a reason unrelated to the item's state.
    Refused,
}

impl WriteOutcome {
    pub fn may_have_effect(self) -> bool {
        matches!(self, WriteOutcome::Done | WriteOutcome::Unknown)
    }
}

/// Returns the writes and condition checks of an event, each with its outcome.
pub(crate) fn of(event: &Event) -> Vec<(TransactItem, WriteOutcome)> {
    let outcome_of = |index: usize, write: &TransactItem| match event.answer() {
        Some(Answer::Written(_)) => WriteOutcome::Done,
        Some(Answer::ConditionFailed) => WriteOutcome::ConditionFailed,
        Some(Answer::InvalidItem) => WriteOutcome::InvalidItem,
        Some(Answer::Batch { unprocessed, .. }) if unprocessed.iter().any(|left| key_of(left) == key(write)) => {
            WriteOutcome::Refused
        }
        Some(Answer::Batch { .. }) => WriteOutcome::Done,
        Some(Answer::Cancelled(codes)) => match codes.get(index).map(String::as_str) {
            Some("ConditionalCheckFailed" | "DuplicateItem") => WriteOutcome::ConditionFailed,
            Some("ValidationError") => WriteOutcome::InvalidItem,
            _ => WriteOutcome::Refused,
        },
        None if event.is_unknown() => WriteOutcome::Unknown,
        _ => WriteOutcome::Refused,
    };
    let writes = requested(&event.operation);
    let outcomes: Vec<WriteOutcome> =
        writes.iter().enumerate().map(|(index, write)| outcome_of(index, write)).collect();
    writes.into_iter().zip(outcomes).collect()
}

/// Returns the writes and condition checks that an operation requests.
pub(crate) fn requested(operation: &Operation) -> Vec<TransactItem> {
    match operation.plain().clone() {
        Operation::Put { table, item, condition } => vec![TransactItem::Put { table, item, condition }],
        Operation::Update { table, key, update, condition } => {
            vec![TransactItem::Update { table, key, update, condition }]
        }
        Operation::Delete { table, key, condition } => vec![TransactItem::Delete { table, key, condition }],
        Operation::TransactWrite { writes, .. } => writes,
        Operation::BatchWrite { table, puts, deletes } => {
            let puts = puts.into_iter().map(|item| TransactItem::Put { table: table.clone(), item, condition: None });
            let deletes =
                deletes.into_iter().map(|key| TransactItem::Delete { table: table.clone(), key, condition: None });
            puts.chain(deletes).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the key of the item that `write` targets.
pub(crate) fn key(write: &TransactItem) -> Item {
    match write {
        TransactItem::Put { item, .. } => key_of(item),
        TransactItem::Update { key, .. } | TransactItem::Delete { key, .. } | TransactItem::Check { key, .. } => {
            key.clone()
        }
    }
}

pub(crate) fn key_of(item: &Item) -> Item {
    let parts = ["pk", "sk"].into_iter().filter_map(|name| item.get_key_value(name));
    parts.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns the number that `write` assigns to `attribute`. In an update, the placeholder must be named after the
/// attribute.
pub(crate) fn sets(write: &TransactItem, attribute: &str) -> Option<i64> {
    match write {
        TransactItem::Put { item, .. } => number(item, attribute),
        TransactItem::Update { update, .. } => number(&update.values, &format!(":{attribute}")),
        TransactItem::Delete { .. } | TransactItem::Check { .. } => None,
    }
}
