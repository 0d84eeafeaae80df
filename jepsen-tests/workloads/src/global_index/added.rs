//! An index that is added is complete from the moment in which it can be read: one single look shows it.

use crate::{
    client::{ADDED_INDEX, Answer, Consistency, Failure, Item, Operation, PageOf, TransactItem},
    history::Event,
    workload::{Judgement, Session},
    writes::{self, Fate},
};
use std::{collections::BTreeMap, time::Duration};

/// Attempts to read an index that is being filled, and the time between them: short, as filling takes only moments.
const LOOKS_MAX: u32 = 40;
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// Asks for [`ADDED_INDEX`], and reads it as soon as that is allowed. An error: it may or may not be added.
pub(crate) async fn add_and_look(session: &Session, table: &str) -> Result<(), Failure> {
    let group = session.history.new_group();
    match session.call_in(group, Operation::AddIndex { table: table.to_owned() }).await {
        Ok(Answer::Table(_)) => {}
        Err(failure @ Failure::Unknown(_)) => return Err(failure),
        // It is there, or on its way.
        _ => return Ok(()),
    }
    for _ in 0..LOOKS_MAX {
        if session.call_in(group, look(table)).await != Ok(Answer::NoSuchIndex) {
            break;
        }
        session.surroundings.sleep(LOOK_EVERY).await;
    }
    Ok(())
}

/// A strong read, as any replica of the index but its leader may be behind.
pub(super) fn look(table: &str) -> Operation {
    let (of, consistency) = (PageOf::Index { index: ADDED_INDEX.to_owned() }, Consistency::Strong);
    Operation::Page { table: table.to_owned(), of, consistency, limit: None, after: None }
}

/// Each look has the items that were there before the index was asked for, and that nobody has touched since.
pub(crate) fn check_added(history: &[Event], judgement: &mut Judgement) {
    let mut asked_us = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        match (&event.operation, event.answer(), asked_us.get(&event.group)) {
            (Operation::AddIndex { .. }, ..) if event.group > 0 => _ = asked_us.insert(event.group, event.started_us),
            (Operation::Page { table, .. }, Some(Answer::Page { items, next: None }), Some(asked_us)) => {
                let during = (*asked_us, event.ended_us.unwrap_or(u64::MAX));
                for (put, item) in untouched(history, table, during) {
                    let is_entry = |entry: &Item| entry.iter().all(|(name, value)| item.get(name) == Some(value));
                    if item.contains_key("grade") && !items.iter().any(is_entry) {
                        let explanation = format!("index {ADDED_INDEX} can be read, and lacks {item:?}");
                        judgement.violate("an index that is active is complete", explanation, vec![put, at]);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Items that surely were the same from the one moment until the other, with the events that put them.
fn untouched(history: &[Event], table: &str, (from_us, until_us): (u64, u64)) -> Vec<(usize, Item)> {
    // Of each item: by when all of its writes were over, and the last one if that is a put which began after all others.
    let mut items: BTreeMap<Item, (u64, Option<(usize, Item)>)> = BTreeMap::new();
    for (at, event) in history.iter().enumerate().filter(|(_, event)| event.started_us <= until_us) {
        for (write, fate) in writes::of(event) {
            if write.table() != table || !fate.may_have_effect() {
                continue;
            }
            let (over_us, last) = items.entry(writes::key(&write)).or_default();
            let is_alone = *over_us < event.started_us;
            *last = match write {
                TransactItem::Put { item, .. } if is_alone && !item.contains_key("expires") => Some((at, item)),
                _ => None,
            };
            *over_us = event.ended_us.filter(|_| fate == Fate::Done).unwrap_or(u64::MAX).max(*over_us);
        }
    }
    items.into_values().filter(|(over_us, _)| *over_us < from_us).filter_map(|(_, last)| last).collect()
}
