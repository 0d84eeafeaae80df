//! Checks `userIdentity` in stream records: deletions by time to live carry the service's identity, and no other
//! records do.
//!
//! The identity appears only in the region where the item expired first. Source: AWS Developer Guide, "DynamoDB Streams
//! and Time to Live".

use super::ObservedStream;
use crate::{
    checking::number,
    client::{Item, Record, TransactItem},
    history::Event,
    workload::CheckResult,
    writes,
};
use std::collections::BTreeMap;

const IDENTITY: &str = "a record carries the service identity if and only if its item expired";

pub(super) fn check_identities(
    history: &[Event],
    table: &str,
    observed: &ObservedStream<'_>,
    result: &mut CheckResult,
) {
    let mut deletes: BTreeMap<Item, usize> = BTreeMap::new();
    for (write, outcome) in history.iter().flat_map(writes::of) {
        if matches!(write, TransactItem::Delete { .. }) && write.table() == table && outcome.may_have_effect() {
            *deletes.entry(writes::key(&write)).or_default() += 1;
        }
    }
    let is_global = history.iter().any(Event::is_remote);
    for (keys, records) in observed.by_item() {
        let mut by_clients = Vec::new();
        for (record, at) in records {
            match &record.identity {
                None if is_global && removes_expired(record, &history[at]) => {}
                None if record.new.is_none() => by_clients.push(at),
                Some(_) if !is_expiry(record, &history[at]) => {
                    result.add_violation(IDENTITY, format!("not a valid expiry record: {record:?}"), vec![at]);
                }
                _ => {}
            }
        }
        let requested = deletes.get(keys).copied().unwrap_or_default();
        if by_clients.len() > requested {
            let explanation = format!(
                "clients deleted {keys:?} {requested} times, but {} records show a client delete",
                by_clients.len()
            );
            result.add_violation(IDENTITY, explanation, by_clients);
        }
    }
}

fn is_expiry(record: &Record, read_event: &Event) -> bool {
    let is_service = |(kind, principal): &(String, String)| kind == "Service" && principal == "dynamodb.amazonaws.com";
    record.identity.as_ref().is_some_and(is_service) && removes_expired(record, read_event)
}

/// Returns whether the record removes an item that may have expired by the end of `read_event`, the event that returned
/// the record.
fn removes_expired(record: &Record, read_event: &Event) -> bool {
    let expires = record.old.as_ref().and_then(|old| number(old, "expires"));
    record.new.is_none() && expires.is_some_and(|second| !read_event.is_before(second))
}
