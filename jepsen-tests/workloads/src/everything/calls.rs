//! A history as what was done to each item.

use super::{LONG_AGO_S, SORTS, item::Call};
use crate::{
    client::{Answer, Consistency, Item, Operation, PageOf, TransactItem},
    history::Event,
    judging::{number, text},
    writes::{self, Fate},
};

/// A call, and the name of the item that it is about.
type OfItem = (String, Call);
/// From when on something may have happened, and by when it has; `None`: later, or never.
pub(super) type When = (u64, Option<u64>);

fn name(table: &str, pk: &str, sort: i64) -> String {
    format!("{table} {pk} {sort}")
}

fn name_of(table: &str, key: &Item) -> String {
    name(table, text(key, "pk").unwrap_or_default(), number(key, "sk").unwrap_or_default())
}

/// All calls of a history, with their events' places.
pub(super) fn all(history: &[Event]) -> Vec<(usize, OfItem)> {
    let of_event = |(at, event)| calls(event).into_iter().map(move |call| (at, call));
    history.iter().enumerate().flat_map(of_event).collect()
}

/// What an event says of items. Requests that were refused for other reasons than an item's state say nothing.
fn calls(event: &Event) -> Vec<OfItem> {
    match (&event.operation, event.answer()) {
        (Operation::Get { table, key, .. }, Some(Answer::Item(seen))) => {
            vec![(name_of(table, key), Call::Read(seen.clone()))]
        }
        (Operation::TransactGet { gets }, Some(Answer::Items(seen))) => {
            gets.iter().zip(seen).map(|((table, key), seen)| (name_of(table, key), Call::Read(seen.clone()))).collect()
        }
        (
            Operation::Page { table, of: PageOf::Query { pk, index, .. }, after, .. },
            Some(Answer::Page { items, next }),
        ) => {
            let ends = [after, next].map(|key| key.as_ref().and_then(|key| number(key, "sk")));
            let seen = |sort| items.iter().find(|item| number(item, "sk") == Some(sort)).cloned();
            let call = |sort| match (seen(sort), index, ends) {
                (Some(seen), ..) => Some(Call::Read(Some(seen))),
                (None, None, [after, next]) => {
                    let is_in_page = after.is_none_or(|after| sort > after) && next.is_none_or(|next| sort <= next);
                    is_in_page.then_some(Call::Read(None))
                }
                (None, Some(_), [None, None]) => Some(Call::Ungraded),
                // In the order of the index, it may be in another page.
                (None, Some(_), _) => None,
            };
            (0..SORTS as i64).filter_map(|sort| Some((name(table, pk, sort), call(sort)?))).collect()
        }
        _ => written(event),
    }
}

fn written(event: &Event) -> Vec<OfItem> {
    let left = if let Some(Answer::Written(left)) = event.answer() { left.clone() } else { None };
    let says_something = |(write, fate): &(TransactItem, Fate)| match fate {
        Fate::Refused => false,
        Fate::Unknown => !matches!(write, TransactItem::Check { .. }),
        _ => true,
    };
    let call = |(write, fate): (TransactItem, Fate)| {
        (name_of(write.table(), &writes::key(&write)), Call::Write { write, fate, left: left.clone() })
    };
    writes::of(event).into_iter().filter(says_something).map(call).collect()
}

/// When a call has happened.
pub(super) fn when(event: &Event, call: &Call) -> When {
    let is_open = matches!(call, Call::Write { fate: Fate::Unknown, .. });
    (event.started_us, event.ended_us.filter(|_| !is_open))
}

/// A write by itself; of a check the read.
pub(super) fn alone(write: TransactItem) -> Operation {
    match write {
        TransactItem::Put { table, item, condition } => Operation::Put { table, item, condition },
        TransactItem::Update { table, key, update, condition } => Operation::Update { table, key, update, condition },
        TransactItem::Delete { table, key, condition } => Operation::Delete { table, key, condition },
        TransactItem::Check { table, key, .. } => Operation::Get { table, key, consistency: Consistency::Strong },
    }
}

/// The expiry that a write may lead to, and from when on: not before its second can have come.
pub(super) fn expiry(history: &[Event], at: usize, call: &Call) -> Option<(When, Call)> {
    let Call::Write { write, fate, .. } = call else { return None };
    let second = writes::sets(write, "expires").filter(|second| fate.may_have_effect() && *second > LONG_AGO_S)?;
    let too_early_us = history.iter().filter(|event| event.is_before(second)).filter_map(|event| event.ended_us).max();
    let from_us = too_early_us.map_or(0, |too_early_us| too_early_us + 1).max(history[at].started_us);
    Some(((from_us, None), Call::Expire(second)))
}

/// When each deletion of a table may have taken its items away: from when on, and by when. That is known once the name could be had
/// again.
pub(super) fn drops(history: &[Event], table: &str) -> Vec<(usize, When)> {
    let of_table = |event: &Event| event.operation.table() == table;
    let is_done = |event: &Event| matches!(event.answer(), Some(Answer::Table(_)));
    let deletions = history.iter().enumerate().filter(|(_, event)| {
        matches!(event.operation, Operation::DeleteTable { .. })
            && of_table(event)
            && (is_done(event) || event.is_unknown())
    });
    let again = |deletion: &Event| {
        let made = history.iter().filter(|event| matches!(event.operation, Operation::CreateTable { .. }));
        let mut made = made.filter(|event| of_table(event) && is_done(event));
        let ended_us = deletion.ended_us.filter(|_| is_done(deletion))?;
        made.find(|event| event.started_us >= ended_us)?.ended_us
    };
    deletions.map(|(at, deletion)| (at, (deletion.started_us, again(deletion)))).collect()
}
