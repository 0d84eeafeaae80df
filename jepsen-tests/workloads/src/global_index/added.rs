//! Checks that a newly added global index is fully backfilled as soon as it is readable, so that even the first read is
//! complete.

use crate::{
    client::{ADDED_INDEX, Answer, Consistency, Failure, Item, Operation, PageSource, TransactItem},
    history::Event,
    workload::{CheckResult, Session},
    writes::{self, WriteOutcome},
};
use std::{collections::BTreeMap, time::Duration};

/// Maximum attempts to read an index that is being backfilled. The polling interval is short because the backfill
/// finishes quickly.
const POLLS_MAX: u32 = 40;
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Creates [`ADDED_INDEX`] and reads it as soon as it is readable. After an error, the index may or may not be created.
pub(crate) async fn add_and_read_index(session: &Session, table: &str) -> Result<(), Failure> {
    let group = session.history.new_group();
    match session.call_in(group, Operation::AddIndex { table: table.to_owned() }).await {
        Ok(Answer::Table(_)) => {}
        Err(failure @ Failure::Unknown(_)) => return Err(failure),
        // The index already exists or is being created.
        _ => return Ok(()),
    }
    for _ in 0..POLLS_MAX {
        if session.call_in(group, scan_added_index(table)).await != Ok(Answer::NoSuchIndex) {
            break;
        }
        session.context.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Builds a Scan of the global index that the workload adds during the run. The Scan is strongly consistent because the
/// index's followers may lag behind their leader.
pub(super) fn scan_added_index(table: &str) -> Operation {
    let (of, consistency) = (PageSource::Index { index: ADDED_INDEX.to_owned() }, Consistency::Strong);
    Operation::Page { table: table.to_owned(), of, consistency, limit: None, after: None }
}

/// Checks that each read of the added index contains all items that existed before the index was requested and have not
/// changed since.
pub(crate) fn check_added(history: &[Event], result: &mut CheckResult) {
    let mut requested_us = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        match (&event.operation, event.answer(), requested_us.get(&event.group)) {
            (Operation::AddIndex { .. }, ..) if event.group > 0 => {
                _ = requested_us.insert(event.group, event.started_us)
            }
            (Operation::Page { table, .. }, Some(Answer::Page { items, next: None }), Some(requested_us)) => {
                let during = (*requested_us, event.ended_us.unwrap_or(u64::MAX));
                for (put, item) in untouched(history, table, during) {
                    let is_entry = |entry: &Item| entry.iter().all(|(name, value)| item.get(name) == Some(value));
                    if item.contains_key("grade") && !items.iter().any(is_entry) {
                        let explanation = format!("index {ADDED_INDEX} is readable, but {item:?} is missing");
                        result.add_violation("an active index is fully backfilled", explanation, vec![put, at]);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Returns the items that certainly did not change between `from_us` and `until_us`, each with the index of the event
/// that put it.
fn untouched(history: &[Event], table: &str, (from_us, until_us): (u64, u64)) -> Vec<(usize, Item)> {
    // Maps each item's key to two values. The first is the time by which all writes to the item had ended. The second
    // is the item's last write, if that was a put that ran concurrently with no other write.
    let mut items: BTreeMap<Item, (u64, Option<(usize, Item)>)> = BTreeMap::new();
    for (at, event) in history.iter().enumerate().filter(|(_, event)| event.started_us <= until_us) {
        for (write, outcome) in writes::of(event) {
            if write.table() != table || !outcome.may_have_effect() {
                continue;
            }
            let (writes_ended_us, last) = items.entry(writes::key(&write)).or_default();
            let is_alone = *writes_ended_us < event.started_us;
            *last = match write {
                TransactItem::Put { item, .. } if is_alone && !item.contains_key("expires") => Some((at, item)),
                _ => None,
            };
            *writes_ended_us =
                event.ended_us.filter(|_| outcome == WriteOutcome::Done).unwrap_or(u64::MAX).max(*writes_ended_us);
        }
    }
    items.into_values().filter(|(writes_ended_us, _)| *writes_ended_us < from_us).filter_map(|(_, last)| last).collect()
}
