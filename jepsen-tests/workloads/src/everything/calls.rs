//! Splits a history into per-item operations for the linearizability checker.

use super::{LONG_AGO_S, SORT_KEYS, item::Call};
use crate::{
    checking::{number, text},
    client::{Answer, Item, Operation, PageSource, TransactItem},
    history::Event,
    writes::{self, WriteOutcome},
};
use std::collections::BTreeSet;

/// An item's name and an operation on that item.
type ItemCall = (String, Call);
/// The earliest and latest time at which an operation took effect, in microseconds. Without a latest time, it may take
/// effect at any later time, or never.
pub(super) type Interval = (u64, Option<u64>);

fn name(table: &str, pk: &str, sort: i64) -> String {
    format!("{table} {pk} {sort}")
}

fn name_of(table: &str, key: &Item) -> String {
    name(table, text(key, "pk").unwrap_or_default(), number(key, "sk").unwrap_or_default())
}

/// Returns all per-item operations of a history, each with the index of its event.
pub(super) fn all(history: &[Event]) -> Vec<(usize, ItemCall)> {
    let of_event = |(at, event)| calls(event).into_iter().map(move |call| (at, call));
    history.iter().enumerate().flat_map(of_event).collect()
}

/// Returns the per-item operations of an event. Requests rejected for reasons unrelated to an item's state yield none.
fn calls(event: &Event) -> Vec<ItemCall> {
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
                PageSource::Query { pk, index, .. } => page.calls(pk, index.is_some()),
                // A Scan returns the items of one partition key contiguously, so a page also shows which items are
                // absent from each item collection that it touches.
                PageSource::Scan => {
                    let touched: BTreeSet<&str> =
                        items.iter().chain(after).filter_map(|item| text(item, "pk")).collect();
                    touched.into_iter().flat_map(|pk| page.calls(pk, false)).collect()
                }
                PageSource::Index { .. } => Vec::new(),
            }
        }
        _ => write_calls(event),
    }
}

/// One page of a strongly consistent Query or Scan.
struct Page<'a> {
    table: &'a str,
    items: &'a [Item],
    /// The page's `ExclusiveStartKey` and `LastEvaluatedKey`.
    ends: [&'a Option<Item>; 2],
}

impl Page<'_> {
    /// Returns the reads that this page implies for the items of collection `pk`, including the absence of items.
    fn calls(&self, pk: &str, is_of_index: bool) -> Vec<ItemCall> {
        let sort_of = |item: &Item| number(item, "sk").filter(|_| text(item, "pk") == Some(pk));
        let ends = self.ends.map(|key| key.as_ref().and_then(sort_of));
        let seen = |sort| self.items.iter().find(|item| sort_of(item) == Some(sort)).cloned();
        let call = |sort| match (seen(sort), is_of_index, ends) {
            (Some(seen), ..) => Some(Call::Read(Some(seen))),
            (None, false, [after, next]) => {
                let is_in_page = after.is_none_or(|after| sort > after) && next.is_none_or(|next| sort <= next);
                is_in_page.then_some(Call::Read(None))
            }
            (None, true, [None, None]) => Some(Call::AbsentFromIndex),
            // Index pages are ordered by the index key `grade`, so an item that is missing from this page may be on
            // another one.
            (None, true, _) => None,
        };
        (0..SORT_KEYS as i64).filter_map(|sort| Some((name(self.table, pk, sort), call(sort)?))).collect()
    }
}

fn write_calls(event: &Event) -> Vec<ItemCall> {
    let returned = if let Some(Answer::Written(returned)) = event.answer() { returned.clone() } else { None };
    let is_informative = |(write, outcome): &(TransactItem, WriteOutcome)| match outcome {
        WriteOutcome::Refused => false,
        WriteOutcome::Unknown => !matches!(write, TransactItem::Check { .. }),
        _ => true,
    };
    let call = |(write, outcome): (TransactItem, WriteOutcome)| {
        (name_of(write.table(), &writes::key(&write)), Call::Write { write, outcome, returned: returned.clone() })
    };
    writes::of(event).into_iter().filter(is_informative).map(call).collect()
}

/// Returns the time interval in which `call` took effect. `all` holds all operations on the same item.
///
/// The checker linearizes a transaction at the moment when the stored item changes, because that is when Query and Scan
/// see it. A strongly consistent read by key can see the transaction earlier, as soon as its commit is decided. The
/// interval of such a read is therefore extended to the end of the transaction.
pub(super) fn effect_interval(history: &[Event], (at, call): &(usize, Call), all: &[(usize, Call)]) -> Interval {
    let by_us = |at: usize, call: &Call| {
        history[at].ended_us.filter(|_| !matches!(call, Call::Write { outcome: WriteOutcome::Unknown, .. }))
    };
    let (event, own_us) = (&history[*at], by_us(*at, call));
    let (Operation::Get { .. } | Operation::BatchGet { .. }, Call::Read(seen)) = (event.operation.plain(), call) else {
        return (event.started_us, own_us);
    };
    let may_be_seen = |(at, call): &&(usize, Call)| {
        let Call::Write { write, outcome, .. } = call else { return false };
        matches!(history[*at].operation.plain(), Operation::TransactWrite { .. })
            && outcome.may_have_effect()
            && Some(history[*at].started_us) <= own_us
            && writes::sets(write, "v") == seen.as_ref().and_then(|seen| number(seen, "v"))
    };
    let mut ends = all.iter().filter(may_be_seen).map(|(at, call)| by_us(*at, call)).chain([own_us]);
    (event.started_us, ends.try_fold(0, |latest, end| Some(end?.max(latest))))
}

/// Returns the TTL deletion that may follow a write, with the time interval in which it can happen. The interval starts
/// when a database clock may first have reached the expiry time.
pub(super) fn expiry(history: &[Event], at: usize, call: &Call) -> Option<(Interval, Call)> {
    let Call::Write { write, outcome, .. } = call else { return None };
    let second = writes::sets(write, "expires").filter(|second| outcome.may_have_effect() && *second > LONG_AGO_S)?;
    let too_early_us = history.iter().filter(|event| event.is_before(second)).filter_map(|event| event.ended_us).max();
    let from_us = too_early_us.map_or(0, |too_early_us| too_early_us + 1).max(history[at].started_us);
    Some(((from_us, None), Call::Expire(second)))
}

/// Returns, for each DeleteTable of `table`, the time interval in which it may have removed the items. The interval
/// ends when the table has been created again.
pub(super) fn drops(history: &[Event], table: &str) -> Vec<(usize, Interval)> {
    let of_table = |event: &Event| event.operation.table() == table;
    let is_done = |event: &Event| matches!(event.answer(), Some(Answer::Table(_)));
    let deletions = history.iter().enumerate().filter(|(_, event)| {
        matches!(event.operation, Operation::DeleteTable { .. })
            && of_table(event)
            && (is_done(event) || event.is_unknown())
    });
    let recreated_us = |deletion: &Event| {
        let created = history.iter().filter(|event| matches!(event.operation, Operation::CreateTable { .. }));
        let mut created = created.filter(|event| of_table(event) && is_done(event));
        let ended_us = deletion.ended_us.filter(|_| is_done(deletion))?;
        created.find(|event| event.started_us >= ended_us)?.ended_us
    };
    deletions.map(|(at, deletion)| (at, (deletion.started_us, recreated_us(deletion)))).collect()
}
