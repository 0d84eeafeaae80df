//! Who made a change: records of expiry bear the service's identity, and no others do.
//!
//! Only in the region where the item expired first. Source: AWS Developer Guide, "DynamoDB Streams and Time to Live".

use super::Seen;
use crate::{
    client::{Item, Record, TransactItem},
    history::Event,
    judging::number,
    workload::Judgement,
    writes,
};
use std::collections::BTreeMap;

const AUTHORS: &str = "a record bears the service's identity exactly if its item expired";

pub(super) fn check_authors(history: &[Event], table: &str, seen: &Seen<'_>, judgement: &mut Judgement) {
    let mut deletes: BTreeMap<Item, usize> = BTreeMap::new();
    for (write, fate) in history.iter().flat_map(writes::of) {
        if matches!(write, TransactItem::Delete { .. }) && write.table() == table && fate.may_have_effect() {
            *deletes.entry(writes::key(&write)).or_default() += 1;
        }
    }
    let is_global = history.iter().any(Event::is_remote);
    for (keys, records) in seen.by_item() {
        let mut by_clients = Vec::new();
        for (record, at) in records {
            match &record.identity {
                None if is_global && removes_expired(record, &history[at]) => {}
                None if record.new.is_none() => by_clients.push(at),
                Some(_) if !is_expiry(record, &history[at]) => {
                    judgement.violate(AUTHORS, format!("this is no expiry: {record:?}"), vec![at]);
                }
                _ => {}
            }
        }
        let asked = deletes.get(keys).copied().unwrap_or_default();
        if by_clients.len() > asked {
            let explanation =
                format!("clients deleted {keys:?} {asked} times, and {} records say so", by_clients.len());
            judgement.violate(AUTHORS, explanation, by_clients);
        }
    }
}

fn is_expiry(record: &Record, shown: &Event) -> bool {
    let is_service = |(kind, principal): &(String, String)| kind == "Service" && principal == "dynamodb.amazonaws.com";
    record.identity.as_ref().is_some_and(is_service) && removes_expired(record, shown)
}

/// Whether it removes an item whose second may have come by the time of the event that showed it.
fn removes_expired(record: &Record, shown: &Event) -> bool {
    let expires = record.old.as_ref().and_then(|old| number(old, "expires"));
    record.new.is_none() && expires.is_some_and(|second| !shown.is_before(second))
}
