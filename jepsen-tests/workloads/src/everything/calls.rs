//! A history as what was done to each item.

use super::{LONG_AGO_S, SORTS, item::Call};
use crate::{
    client::{Answer, Item, Operation, PageOf, TransactItem},
    history::Event,
    judging::{number, text},
    writes::{self, Fate},
};
use std::collections::BTreeSet;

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
    match (event.operation.plain(), event.answer()) {
        (Operation::Get { table, key, .. }, Some(Answer::Item(seen))) => {
            vec![(name_of(table, key), Call::Read(seen.clone()))]
        }
        (Operation::TransactGet { gets }, Some(Answer::Items(seen))) => {
            gets.iter().zip(seen).map(|((table, key), seen)| (name_of(table, key), Call::Read(seen.clone()))).collect()
        }
        (Operation::BatchGet { table, keys }, Some(Answer::Batch { items, unprocessed })) => {
            let seen = |key: &Item| items.iter().find(|item| writes::key_of(item) == *key).cloned();
            keys.iter()
                .filter(|key| !unprocessed.contains(key))
                .map(|key| (name_of(table, key), Call::Read(seen(key))))
                .collect()
        }
        (Operation::Page { table, of, after, .. }, Some(Answer::Page { items, next })) => {
            let page = Page { table, items, ends: [after, next] };
            match of {
                PageOf::Query { pk, index, .. } => page.calls(pk, index.is_some()),
                // A collection's items lie together, so it tells of those collections that it is known to touch.
                PageOf::Scan => {
                    let touched: BTreeSet<&str> =
                        items.iter().chain(after).filter_map(|item| text(item, "pk")).collect();
                    touched.into_iter().flat_map(|pk| page.calls(pk, false)).collect()
                }
                PageOf::Index { .. } => Vec::new(),
            }
        }
        _ => written(event),
    }
}

/// Of a strong Query or Scan.
struct Page<'a> {
    table: &'a str,
    items: &'a [Item],
    /// The key behind which it begins, and the one with which it ends.
    ends: [&'a Option<Item>; 2],
}

impl Page<'_> {
    /// What it says of the items of a collection, also of those that it lacks.
    fn calls(&self, pk: &str, is_of_index: bool) -> Vec<OfItem> {
        let sort_of = |item: &Item| number(item, "sk").filter(|_| text(item, "pk") == Some(pk));
        let ends = self.ends.map(|key| key.as_ref().and_then(sort_of));
        let seen = |sort| self.items.iter().find(|item| sort_of(item) == Some(sort)).cloned();
        let call = |sort| match (seen(sort), is_of_index, ends) {
            (Some(seen), ..) => Some(Call::Read(Some(seen))),
            (None, false, [after, next]) => {
                let is_in_page = after.is_none_or(|after| sort > after) && next.is_none_or(|next| sort <= next);
                is_in_page.then_some(Call::Read(None))
            }
            (None, true, [None, None]) => Some(Call::Ungraded),
            // In the order of the index, it may be in another page.
            (None, true, _) => None,
        };
        (0..SORTS as i64).filter_map(|sort| Some((name(self.table, pk, sort), call(sort)?))).collect()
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

/// When a call has happened. `all` are the calls of its item.
///
/// A transaction counts from when its item changes, which is what Query and Scan see. A strong read of a key sees it from its decision on,
/// so one that has seen a transaction counts as made until that one's end.
pub(super) fn when(history: &[Event], (at, call): &(usize, Call), all: &[(usize, Call)]) -> When {
    let by_us = |at: usize, call: &Call| {
        history[at].ended_us.filter(|_| !matches!(call, Call::Write { fate: Fate::Unknown, .. }))
    };
    let (event, own_us) = (&history[*at], by_us(*at, call));
    let (Operation::Get { .. } | Operation::BatchGet { .. }, Call::Read(seen)) = (&event.operation, call) else {
        return (event.started_us, own_us);
    };
    let may_be_seen = |(at, call): &&(usize, Call)| {
        let Call::Write { write, fate, .. } = call else { return false };
        matches!(history[*at].operation.plain(), Operation::TransactWrite { .. })
            && fate.may_have_effect()
            && Some(history[*at].started_us) <= own_us
            && writes::sets(write, "v") == seen.as_ref().and_then(|seen| number(seen, "v"))
    };
    let mut ends = all.iter().filter(may_be_seen).map(|(at, call)| by_us(*at, call)).chain([own_us]);
    (event.started_us, ends.try_fold(0, |latest, end| Some(end?.max(latest))))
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
