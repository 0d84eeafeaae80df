//! What a history says of each write of an item, whichever operation carried it.

use crate::{
    client::{Answer, Item, Operation, TransactItem},
    history::Event,
    judging::number,
};

/// What became of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    Done,
    /// It may have had its effect, or may have it later.
    Unknown,
    ConditionFailed,
    /// The item would have been too large, or unfit for an index.
    Unfit,
    /// It had no effect, for a reason that says nothing of its item.
    Refused,
}

impl Fate {
    pub fn may_have_effect(self) -> bool {
        matches!(self, Fate::Done | Fate::Unknown)
    }
}

/// What an event writes and checks.
pub(crate) fn of(event: &Event) -> Vec<(TransactItem, Fate)> {
    let fate = |place: usize, write: &TransactItem| match event.answer() {
        Some(Answer::Written(_)) => Fate::Done,
        Some(Answer::ConditionFailed) => Fate::ConditionFailed,
        Some(Answer::UnfitItem) => Fate::Unfit,
        Some(Answer::Batch { unprocessed, .. }) if unprocessed.iter().any(|left| key_of(left) == key(write)) => {
            Fate::Refused
        }
        Some(Answer::Batch { .. }) => Fate::Done,
        Some(Answer::Cancelled(codes)) => match codes.get(place).map(String::as_str) {
            Some("ConditionalCheckFailed" | "DuplicateItem") => Fate::ConditionFailed,
            Some("ValidationError") => Fate::Unfit,
            _ => Fate::Refused,
        },
        None if event.is_unknown() => Fate::Unknown,
        _ => Fate::Refused,
    };
    let writes = asked(&event.operation);
    let fates: Vec<Fate> = writes.iter().enumerate().map(|(place, write)| fate(place, write)).collect();
    writes.into_iter().zip(fates).collect()
}

/// What an operation is to write and check.
pub(crate) fn asked(operation: &Operation) -> Vec<TransactItem> {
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

/// The key of the item that is written.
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

/// The number that a write gives an attribute. In an update its placeholder has the attribute's name.
pub(crate) fn sets(write: &TransactItem, attribute: &str) -> Option<i64> {
    match write {
        TransactItem::Put { item, .. } => number(item, attribute),
        TransactItem::Update { update, .. } => number(&update.values, &format!(":{attribute}")),
        TransactItem::Delete { .. } | TransactItem::Check { .. } => None,
    }
}
