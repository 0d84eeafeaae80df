//! The `set` workload adds and removes members while paginated reads are running. A member that exists throughout a
//! read must be returned exactly once, and a member that does not exist must not be returned.

use crate::{
    checking::{item, number, text},
    client::{Answer, BoxFuture, Consistency, Failure, Item, Operation, PageSource, Shape},
    history::Event,
    workload::{CheckResult, Session, Workload},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Number of partition keys over which the set's members are spread.
const COLLECTIONS: u64 = 3;
/// Soft limit on the size of the set. Removals become more frequent once it is reached.
const MEMBERS_MAX: usize = 40;
/// Number of pages after which a paginated read is considered endless.
const PAGES_MAX: usize = 500;
/// Maximum attempts per page. A retry is safe because the request contains the start key.
const PAGE_TRIES_MAX: u32 = 5;

pub struct Set {
    table: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    members: i64,
    /// Set members that were added and that no client has started to remove.
    present: Vec<i64>,
}

/// The kind of paginated read to perform.
#[derive(Clone, Copy)]
enum ReadKind {
    Scan,
    Query { collection: u64, backward: bool },
}

impl Set {
    pub fn new(table: String) -> Set {
        Set { table, state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn put(&self, member: i64) -> Operation {
        let mut item = key_item(member);
        item.insert("v".to_owned(), content(member).into());
        Operation::Put { table: self.table.clone(), item, condition: None }
    }

    fn delete(&self, member: i64) -> Operation {
        Operation::Delete { table: self.table.clone(), key: key_item(member), condition: None }
    }

    fn page(&self, reading: ReadKind, limit: Option<u32>, after: Option<Item>) -> Operation {
        let of = match reading {
            ReadKind::Scan => PageSource::Scan,
            ReadKind::Query { collection, backward } => {
                PageSource::Query { pk: collection_name(collection), index: None, backward }
            }
        };
        Operation::Page { table: self.table.clone(), of, consistency: Consistency::Strong, limit, after }
    }

    /// Performs a paginated read to its end. Returns an error if a page fails on every attempt.
    async fn read(&self, session: &Session, reading: ReadKind, limit: Option<u32>) -> Result<(), Failure> {
        let group = session.history.new_group();
        let mut after = None;
        for _ in 0..PAGES_MAX {
            let mut tries = 0;
            let answer = loop {
                tries += 1;
                match session.call_in(group, self.page(reading, limit, after.clone())).await {
                    Ok(answer) => break answer,
                    Err(failure) if tries == PAGE_TRIES_MAX => return Err(failure),
                    Err(_) => {}
                }
            };
            match answer {
                Answer::Page { next: Some(next), .. } => after = Some(next),
                _ => return Ok(()),
            }
        }
        Ok(())
    }

    /// Randomly decides whether to remove a member, and if so, returns that member.
    fn choose_present(&self, session: &Session) -> Option<i64> {
        let mut state = self.state();
        let count = state.present.len();
        let is_full = count >= MEMBERS_MAX;
        let removes = count > 0 && session.below(if is_full { 2 } else { 5 }) == 0;
        removes.then(|| state.present.swap_remove(session.below(count as u64) as usize))
    }

    fn new_member(&self) -> i64 {
        let mut state = self.state();
        state.members += 1;
        state.members
    }
}

fn collection_name(collection: u64) -> String {
    format!("set {collection}")
}

fn key_item(member: i64) -> Item {
    let collection = member.unsigned_abs() % COLLECTIONS;
    item([("pk", collection_name(collection).into()), ("sk", member.into())])
}

/// Returns the member's unique payload, which lets the checker detect attributes mixed up between items.
fn content(member: i64) -> String {
    format!("member {member}")
}

impl Workload for Set {
    fn name(&self) -> &'static str {
        "set"
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::HashAndRange)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if session.below(8) == 0 {
                let reading = match session.below(3) {
                    0 => ReadKind::Scan,
                    direction => ReadKind::Query { collection: session.below(COLLECTIONS), backward: direction == 1 },
                };
                let limit = [None, Some(1 + session.below(7) as u32)][session.below(2) as usize];
                // Ignore the result, because it is already recorded in the history for the checker.
                let _ = self.read(session, reading, limit).await;
            } else if let Some(member) = self.choose_present(session) {
                let _ = session.call(self.delete(member)).await;
            } else {
                let member = self.new_member();
                if session.call(self.put(member)).await.is_ok() {
                    self.state().present.push(member);
                }
            }
        })
    }

    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            self.read(session, ReadKind::Scan, Some(5)).await?;
            self.read(session, ReadKind::Scan, None).await?;
            for collection in 0..COLLECTIONS {
                self.read(session, ReadKind::Query { collection, backward: false }, Some(4)).await?;
            }
            Ok(())
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        let members = members(history);
        for reading in paginated_reads(history) {
            reading.check(history, &members, &mut result);
        }
        result
    }
}

/// The time intervals in which a member was added and removed.
#[derive(Default, Debug)]
struct Member {
    put_index: usize,
    put_started_us: Option<u64>,
    /// Time at which the put was acknowledged, or `None` if it never was.
    put_ended_us: Option<u64>,
    delete_started_us: Option<u64>,
    /// Time at which the delete was acknowledged, or `None` if it never was.
    delete_ended_us: Option<u64>,
}

fn members(history: &[Event]) -> BTreeMap<i64, Member> {
    let mut members: BTreeMap<i64, Member> = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        let may_have_effect = event.answer().is_some() || event.is_unknown();
        match &event.operation {
            Operation::Put { item, .. } if may_have_effect => {
                let member = members.entry(number(item, "sk").unwrap_or_default()).or_default();
                member.put_index = at;
                member.put_started_us = Some(event.started_us);
                member.put_ended_us = event.effective_by_us();
            }
            Operation::Delete { key, .. } if may_have_effect => {
                let member = members.entry(number(key, "sk").unwrap_or_default()).or_default();
                member.delete_started_us = Some(event.started_us);
                member.delete_ended_us = event.effective_by_us();
            }
            _ => {}
        }
    }
    members
}

/// The pages received by one paginated read.
struct PaginatedRead<'a> {
    of: &'a PageSource,
    limit: Option<u32>,
    pages: Vec<(usize, &'a [Item])>,
    /// Whether the last page was received.
    is_complete: bool,
}

fn paginated_reads(history: &[Event]) -> Vec<PaginatedRead<'_>> {
    let mut paginated_reads: BTreeMap<u64, PaginatedRead<'_>> = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        let Operation::Page { of, limit, .. } = &event.operation else { continue };
        let reading = paginated_reads.entry(event.group);
        let reading = reading.or_insert(PaginatedRead { of, limit: *limit, pages: Vec::new(), is_complete: false });
        if let Some(Answer::Page { items, next }) = event.answer() {
            reading.pages.push((at, items));
            reading.is_complete = next.is_none();
        }
    }
    paginated_reads.into_values().collect()
}

const NOTHING_LOST: &str = "a paginated read returns every item that exists throughout the read";
const NO_PHANTOM: &str = "a paginated read returns only items that exist";
const ORDERED: &str = "a paginated read returns each item once, and a Query in sort key order";

impl PaginatedRead<'_> {
    fn check(&self, history: &[Event], members: &BTreeMap<i64, Member>, result: &mut CheckResult) {
        let (Some((first, _)), Some((last, _))) = (self.pages.first(), self.pages.last()) else { return };
        let started_us = history[*first].started_us;
        let ended_us = history[*last].ended_us.unwrap_or(u64::MAX);
        let mut seen: Vec<(i64, usize)> = Vec::new();
        for (at, items) in &self.pages {
            if self.limit.is_some_and(|limit| items.len() > limit as usize) {
                result.add_violation("a page has at most Limit items", format!("{} items", items.len()), vec![*at]);
            }
            for item in *items {
                let member = number(item, "sk").unwrap_or_default();
                self.check_item(item, member, *at, result);
                let page = &history[*at];
                let record = members.get(&member);
                let added =
                    record.and_then(|member| member.put_started_us).filter(|started| Some(*started) <= page.ended_us);
                let gone =
                    record.and_then(|member| member.delete_ended_us).is_some_and(|ended| ended < page.started_us);
                if added.is_none() || gone {
                    result.add_violation(NO_PHANTOM, format!("member {member} was returned: {record:?}"), vec![*at]);
                }
                seen.push((member, *at));
            }
        }
        self.check_order(&seen, result);
        if !self.is_complete {
            if self.pages.len() >= PAGES_MAX {
                result.add_violation(
                    "a paginated read terminates",
                    format!("still not finished after {PAGES_MAX} pages"),
                    vec![*first, *last],
                );
            }
            return;
        }
        let seen: BTreeSet<i64> = seen.iter().map(|(member, _)| *member).collect();
        for (member, record) in members.iter().filter(|(member, _)| self.covers(**member)) {
            let was_there = record.put_ended_us.is_some_and(|ended| ended < started_us)
                && record.delete_started_us.is_none_or(|started| started > ended_us);
            if was_there && !seen.contains(member) {
                let explanation = format!("member {member} was not returned: {record:?}");
                result.add_violation(NOTHING_LOST, explanation, vec![record.put_index, *first, *last]);
            }
        }
    }

    fn covers(&self, member: i64) -> bool {
        match self.of {
            PageSource::Scan => true,
            PageSource::Index { .. } => false,
            PageSource::Query { pk, .. } => text(&key_item(member), "pk") == Some(pk),
        }
    }

    fn check_item(&self, item: &Item, member: i64, at: usize, result: &mut CheckResult) {
        let is_own = text(item, "pk") == text(&key_item(member), "pk") && text(item, "v") == Some(&content(member));
        if !is_own || !self.covers(member) {
            result.add_violation("returned items are intact and match the request", format!("{item:?}"), vec![at]);
        }
    }

    fn check_order(&self, seen: &[(i64, usize)], result: &mut CheckResult) {
        let mut seen_at: BTreeMap<i64, usize> = BTreeMap::new();
        for (member, at) in seen {
            if let Some(other) = seen_at.insert(*member, *at) {
                result.add_violation(ORDERED, format!("member {member} was returned twice"), vec![other, *at]);
            }
        }
        let PageSource::Query { backward, .. } = self.of else { return };
        for [(one, one_at), (other, other_at)] in seen.array_windows() {
            if (one > other) != *backward {
                result.add_violation(ORDERED, format!("{other} was returned after {one}"), vec![*one_at, *other_at]);
            }
        }
    }
}

#[cfg(test)]
mod tests;
