//! A model of the writes that clients have sent, used to check whether an observed table state is possible.
//!
//! Each key has one writer, which waits for each response and never repeats a value. So the writes of a key have a
//! known order. The exception is a write without a response, which may take effect at any later time, or never.

use super::HOME;
use crate::client_context::RunClientContext;
use serde_json::Value as Json;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Partition key and sort key.
pub type Key = (String, u64);
/// The value of the attribute `v` of each item, by key.
pub type Items = BTreeMap<Key, u64>;

/// Returns two keys that are only ever written together, by transactions in the main (home) region.
pub fn pair() -> [Key; 2] {
    [("left".to_owned(), 0), ("right".to_owned(), 0)]
}

/// A put or delete that was not rejected. All times are simulated time.
#[derive(Clone, Debug)]
pub struct Write {
    /// The value that was put, or `None` for a delete.
    pub value: Option<u64>,
    /// The value of the TTL attribute, in Unix seconds.
    pub expires_s: Option<i64>,
    pub region: usize,
    pub sent: Duration,
    /// When the write was acknowledged, or `None` if its outcome is unknown.
    pub acknowledged: Option<Duration>,
    /// When a strongly consistent read in the main (home) region first returned this write.
    pub read: Option<Duration>,
}

/// Time bounds that define which writes an observed table state must include, and which it may include.
#[derive(Clone, Copy, Debug)]
pub struct View {
    /// The state must include all writes that the main (home) region acknowledged, or returned to a reader, before this
    /// time.
    pub from: Duration,
    /// The state must not include any write that was sent after this time.
    pub until: Duration,
    /// Whether the state must also include the writes that other regions acknowledged.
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
    context: Arc<RunClientContext>,
    /// Whether a table state must include either all writes of a transaction or none.
    is_atomic: bool,
    writes: BTreeMap<Key, Vec<Write>>,
    /// Start and end of each period in which time to live may have been enabled. The last period may be open-ended.
    pub expiry_periods: Vec<(Duration, Option<Duration>)>,
}

impl Model {
    pub fn new(context: Arc<RunClientContext>, is_atomic: bool) -> Model {
        Model { context, is_atomic, writes: BTreeMap::new(), expiry_periods: Vec::new() }
    }

    pub fn send(&mut self, key: &Key, write: Write) {
        self.writes.entry(key.clone()).or_default().push(write);
    }

    /// Records that the key's latest write was acknowledged.
    pub fn acknowledge(&mut self, key: &Key, now: Duration) {
        if let Some(write) = self.writes.get_mut(key).and_then(|writes| writes.last_mut()) {
            write.acknowledged = Some(now);
        }
    }

    /// Forgets the key's latest write, because it was rejected and must never be visible.
    pub fn refuse(&mut self, key: &Key) {
        self.writes.get_mut(key).and_then(Vec::pop);
    }

    /// Records that a strongly consistent read in the main (home) region returned `value`.
    pub fn observe(&mut self, key: &Key, value: u64, now: Duration) {
        let write = self.writes.get_mut(key).into_iter().flatten().find(|write| write.value == Some(value));
        // Reads see a transaction's write as soon as the transaction commits. But if restores do not keep transactions
        // atomic, they include the write only once it has been applied to the item. In that case, the read does not
        // prove that a restore must include the write.
        if let Some(write) = write.filter(|write| self.is_atomic || write.region != HOME) {
            write.read.get_or_insert(now);
        }
    }

    /// Returns the values of the acknowledged puts that were sent to the main (home) region after `since`.
    pub fn acknowledged_values(&self, since: Duration) -> impl Iterator<Item = u64> {
        let writes = self.writes.values().flatten();
        let acknowledged = writes.filter(move |write| write.acknowledged.is_some() && write.sent > since);
        acknowledged.filter(|write| write.region == HOME).filter_map(|write| write.value)
    }

    /// Checks that the value `found` for a key comes from a write within the time bounds of `view`. `None` means that
    /// the item is missing.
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

    /// Checks all items of a table against the model, and that no required item is missing.
    pub fn check_items(&self, items: &Items, view: View) -> Result<(), String> {
        for key in self.writes.keys().chain(items.keys()) {
            self.check_item(key, items.get(key).copied(), view)?;
        }
        match pair().map(|key| items.get(&key)) {
            [left, right] if left == right || !self.is_atomic => Ok(()),
            halves => Err(format!("a transaction is only partly applied: its two items are {halves:?}")),
        }
    }

    /// Returns whether the item may have expired before `until`: some clock passed its expiry time while time to live
    /// was enabled.
    fn may_have_expired(&self, write: &Write, until: Duration) -> bool {
        let Some(expires_s) = write.expires_s else { return false };
        let mut periods = self.expiry_periods.iter().filter(|(start, _)| *start <= until);
        periods.any(|(_, end)| self.context.latest_s_at(end.map_or(until, |end| end.min(until))) >= expires_s)
    }
}

/// Parses items in DynamoDB JSON. Fails if a key occurs twice.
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
