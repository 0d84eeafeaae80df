//! The writes that clients have sent, and the states of the table that they explain.
//!
//! Each key has one writer, which waits for each answer and never repeats a value. So the writes of a key have a known
//! order. Only a write without an answer may take effect at any later time, or never.

use super::HOME;
use crate::surroundings::RunSurroundings;
use serde_json::Value as Json;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Partition key and sort key.
pub type Key = (String, u64);
/// The attribute `v` of each item.
pub type Items = BTreeMap<Key, u64>;

/// Two keys that are only written together, by transactions of the home region.
pub fn pair() -> [Key; 2] {
    [("left".to_owned(), 0), ("right".to_owned(), 0)]
}

/// A put or delete that was not refused. Times are those of the simulation.
#[derive(Clone, Debug)]
pub struct Write {
    /// `None`: a delete.
    pub value: Option<u64>,
    /// The attribute of time to live, in seconds since 1970.
    pub expires_s: Option<i64>,
    pub region: usize,
    pub sent: Duration,
    /// `None`: the outcome is unknown.
    pub acknowledged: Option<Duration>,
    /// When a strong read in the home region first returned it.
    pub read: Option<Duration>,
}

/// The writes that a state of the table must have, and may have.
#[derive(Clone, Copy, Debug)]
pub struct View {
    /// It has the writes that the home region acknowledged or returned before this time.
    pub from: Duration,
    /// It has no write that was sent after this time.
    pub until: Duration,
    /// Whether it has the acknowledged writes of the other regions, too.
    pub has_all_regions: bool,
}

impl View {
    pub fn between(from: Duration, until: Duration) -> View {
        View { from, until, has_all_regions: false }
    }

    fn must_have(&self, write: &Write) -> bool {
        let Some(acknowledged) = write.acknowledged else { return false };
        let is_known = write.region == HOME || self.has_all_regions;
        (is_known && acknowledged < self.from) || write.read.is_some_and(|read| read < self.from)
    }
}

pub struct Model {
    surroundings: Arc<RunSurroundings>,
    /// Whether a state has all items of a transaction or none.
    is_atomic: bool,
    writes: BTreeMap<Key, Vec<Write>>,
    /// The periods in which time to live may have been enabled. The last may have no end.
    pub expiry_periods: Vec<(Duration, Option<Duration>)>,
}

impl Model {
    pub fn new(surroundings: Arc<RunSurroundings>, is_atomic: bool) -> Model {
        Model { surroundings, is_atomic, writes: BTreeMap::new(), expiry_periods: Vec::new() }
    }

    pub fn send(&mut self, key: &Key, write: Write) {
        self.writes.entry(key.clone()).or_default().push(write);
    }

    /// The key's latest write was acknowledged.
    pub fn acknowledge(&mut self, key: &Key, now: Duration) {
        if let Some(write) = self.writes.get_mut(key).and_then(|writes| writes.last_mut()) {
            write.acknowledged = Some(now);
        }
    }

    /// The key's latest write was refused, so nobody may see it.
    pub fn refuse(&mut self, key: &Key) {
        self.writes.get_mut(key).and_then(Vec::pop);
    }

    /// A strong read in the home region has returned `value`.
    pub fn observe(&mut self, key: &Key, value: u64, now: Duration) {
        let write = self.writes.get_mut(key).into_iter().flatten().find(|write| write.value == Some(value));
        // Reads see a transaction from its decision on, but a torn restore has an item only once it is applied.
        if let Some(write) = write.filter(|write| self.is_atomic || write.region != HOME) {
            write.read.get_or_insert(now);
        }
    }

    /// The values of the puts that were sent to the home region after `since`, and acknowledged.
    pub fn acknowledged_values(&self, since: Duration) -> impl Iterator<Item = u64> {
        let writes = self.writes.values().flatten();
        let acknowledged = writes.filter(move |write| write.acknowledged.is_some() && write.sent > since);
        acknowledged.filter(|write| write.region == HOME).filter_map(|write| write.value)
    }

    /// Fails unless a write within `view` explains that the key has the value `found`, or no item.
    pub fn check_item(&self, key: &Key, found: Option<u64>, view: View) -> Result<(), String> {
        let writes = self.writes.get(key).map_or(&[][..], Vec::as_slice);
        let required = writes.iter().rposition(|write| view.must_have(write));
        let explains = |(position, write): (usize, &Write)| {
            let is_overwritten = write.acknowledged.is_some() && Some(position) < required;
            let has_value = write.value == found || (found.is_none() && self.may_have_expired(write, view.until));
            write.sent <= view.until && !is_overwritten && has_value
        };
        if (found.is_none() && required.is_none()) || writes.iter().enumerate().any(explains) {
            return Ok(());
        }
        let source = writes.iter().find(|write| found.is_some() && write.value == found);
        let required = required.map(|position| &writes[position]);
        Err(format!("{key:?} is {found:?}\n  view: {view:?}\n  required: {required:?}\n  found: {source:?}"))
    }

    /// Checks a whole table, including the keys that it lacks.
    pub fn check_items(&self, items: &Items, view: View) -> Result<(), String> {
        for key in self.writes.keys().chain(items.keys()) {
            self.check_item(key, items.get(key).copied(), view)?;
        }
        match pair().map(|key| items.get(&key)) {
            [left, right] if left == right || !self.is_atomic => Ok(()),
            halves => Err(format!("a transaction is torn: its items are {halves:?}")),
        }
    }

    /// Whether a clock may have passed the item's expiry while time to live was enabled, before `until`.
    fn may_have_expired(&self, write: &Write, until: Duration) -> bool {
        let Some(expires_s) = write.expires_s else { return false };
        let mut periods = self.expiry_periods.iter().filter(|(start, _)| *start <= until);
        periods.any(|(_, end)| self.surroundings.latest_s_at(end.map_or(until, |end| end.min(until))) >= expires_s)
    }
}

/// Reads items in DynamoDB's JSON. Fails if a key occurs twice.
pub fn parse_items(items: &[Json]) -> Result<Items, String> {
    let mut parsed = Items::new();
    for item in items {
        let key = item["pk"]["S"].as_str().map(str::to_owned).zip(number(item, "sk"));
        let (key, value) = key.zip(number(item, "v")).ok_or_else(|| format!("no client has written {item}"))?;
        if parsed.insert(key, value).is_some() {
            return Err(format!("{item} occurs twice"));
        }
    }
    Ok(parsed)
}

pub fn number(item: &Json, attribute: &str) -> Option<u64> {
    item[attribute]["N"].as_str()?.parse().ok()
}
