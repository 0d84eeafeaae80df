//! The `regions` workload writes to a global table in two linked clusters, each of which is a region. Both regions must
//! converge to the same items, and each item must be the result of a write that no later write superseded.
//!
//! Some keys are written in only one region, others in both. Operations select their region through the table's ARN.

use crate::{
    checking::{item, number, text},
    client::{Answer, BoxFuture, Consistency, Failure, Item, Operation, PageSource, Shape},
    history::Event,
    keys::Keys,
    workload::{CheckResult, Session, Workload},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub const NAME: &str = "regions";
/// The two regions. The table is created in the first and has a replica in the second.
pub const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];

/// Number of active keys. A third is written only in the first region, a third only in the second, and a third in both.
/// The number is large so that writes to a key are seconds apart, because only then can the checker tell which write
/// must win a conflict.
const KEYS_AT_ONCE: u64 = 150;
/// Number of operations after which a key is no longer used. It is small, so that later writes do not hide the damage
/// done by a fault.
const OPERATIONS_PER_KEY: u64 = 12;
/// Time to wait for in-flight replication after the regions are first seen to be equal.
const SETTLE_DELAY: Duration = Duration::from_secs(3);
/// Maximum clock skew between regions. Of two writes in different regions, the later one must win if they are further
/// apart than this.
const CLOCK_SKEW_US: u64 = 2_000_000;
/// Maximum number of differing items listed in a violation message.
const EXAMPLES_MAX: usize = 5;

pub struct Regions {
    table: String,
    keys: Keys,
}

impl Regions {
    pub fn new(table: String) -> Regions {
        Regions { table, keys: Keys::new(KEYS_AT_ONCE, OPERATIONS_PER_KEY) }
    }

    fn arn(&self, region: &str) -> String {
        format!("arn:aws:dynamodb:{region}:000000000000:table/{}", self.table)
    }

    fn read(&self, region: &str, key: u64) -> Operation {
        Operation::Get { table: self.arn(region), key: key_item(key), consistency: Consistency::Strong }
    }

    fn put(&self, region: &str, key: u64, value: i64) -> Operation {
        let mut item = key_item(key);
        item.insert("v".to_owned(), value.into());
        Operation::Put { table: self.arn(region), item, condition: None }
    }

    fn delete(&self, region: &str, key: u64) -> Operation {
        Operation::Delete { table: self.arn(region), key: key_item(key), condition: None }
    }
}

fn key_item(key: u64) -> Item {
    item([("pk", format!("key {key}").into())])
}

/// Returns the regions in which `key` is written.
fn writers(key: u64) -> &'static [&'static str] {
    match key % 3 {
        0 => &REGIONS[..1],
        1 => &REGIONS[1..],
        _ => &REGIONS,
    }
}

fn one_of<'a>(regions: &[&'a str], session: &Session) -> &'a str {
    regions[session.below(regions.len() as u64) as usize]
}

impl Workload for Regions {
    fn name(&self) -> &'static str {
        NAME
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::Hash)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (key, value) = self.keys.choose(session);
            let operation = match session.below(10) {
                0..4 => self.read(one_of(&REGIONS, session), key),
                4..8 => self.put(one_of(writers(key), session), key, value),
                _ => self.delete(one_of(writers(key), session), key),
            };
            // Ignore the result, because it is already recorded in the history for the checker.
            let _ = session.call(operation).await;
        })
    }

    /// Succeeds if both regions have the same items, both now and after a short delay.
    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            for wait in [Duration::ZERO, SETTLE_DELAY] {
                session.context.sleep(wait).await;
                let [home, away] = REGIONS.map(|region| self.arn(region));
                if session.read_pages(&home, PageSource::Scan).await?
                    != session.read_pages(&away, PageSource::Scan).await?
                {
                    return Err(Failure::Unknown("the regions have not converged yet".to_owned()));
                }
            }
            Ok(())
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let mut result = CheckResult::default();
        let writes = writes(history);
        count_replicated_reads(history, &writes, &mut result);
        let [Some(home), Some(away)] = REGIONS.map(|region| last_scan(history, region)) else {
            result.undecided.push("the final scan did not complete in both regions".to_owned());
            return result;
        };
        let mut different = Vec::new();
        let found = home.items.keys().chain(away.items.keys());
        let keys: BTreeSet<&str> = writes.keys().chain(found).copied().collect();
        for key in keys {
            let (here, there) = (home.items.get(key), away.items.get(key));
            if here == there {
                let value = here.map(|item| number(item, "v").unwrap_or(-1));
                let writes = writes.get(key).map(Vec::as_slice).unwrap_or_default();
                check_final_value((key, value), home.at, writes, &mut result);
            } else {
                different.push(format!("{here:?} in {}, {there:?} in {}", REGIONS[0], REGIONS[1]));
            }
        }
        if !different.is_empty() {
            let examples = different[..different.len().min(EXAMPLES_MAX)].join("; ");
            let explanation = format!("{} items differ, for example {examples}", different.len());
            result.add_violation("the regions converge", explanation, vec![home.at, away.at]);
        }
        result
    }
}

/// A write that took effect or may have taken effect.
struct Write<'a> {
    at: usize,
    region: &'a str,
    /// The value that was written, or `None` for a delete.
    value: Option<i64>,
    started_us: u64,
    /// Time of the acknowledgement. If `None`, the write may take effect at any later time.
    acknowledged_us: Option<u64>,
}

impl Write<'_> {
    /// Returns whether this write must win over `other` in conflict resolution.
    fn supersedes(&self, other: &Write) -> bool {
        let skew_us = if self.region == other.region { 0 } else { CLOCK_SKEW_US };
        let is_later = other.acknowledged_us.is_some_and(|acknowledged| self.started_us > acknowledged + skew_us);
        self.acknowledged_us.is_some() && is_later
    }
}

fn writes(history: &[Event]) -> BTreeMap<&str, Vec<Write<'_>>> {
    let mut writes: BTreeMap<&str, Vec<Write>> = BTreeMap::new();
    for (at, event) in history.iter().enumerate() {
        let (item, value) = match &event.operation {
            Operation::Put { item, .. } => (item, number(item, "v")),
            Operation::Delete { key, .. } => (key, None),
            _ => continue,
        };
        let is_done = matches!(event.answer(), Some(Answer::Written(_)));
        if let (Some(key), Some(region)) = (text(item, "pk"), event.operation.region())
            && (is_done || event.is_unknown())
        {
            let (started_us, acknowledged_us) = (event.started_us, event.effective_by_us());
            writes.entry(key).or_default().push(Write { at, region, value, started_us, acknowledged_us });
        }
    }
    writes
}

/// Checks that a key's final value (or absence) in both regions comes from a write that was not superseded.
fn check_final_value((key, final_value): (&str, Option<i64>), scan: usize, writes: &[Write], result: &mut CheckResult) {
    let candidates: Vec<&Write> = writes.iter().filter(|write| write.value == final_value).collect();
    let description = final_value.map_or_else(|| format!("{key} is absent"), |value| format!("{key} is {value}"));
    let Some(last) = candidates.last() else {
        let lost = writes.iter().find(|write| write.acknowledged_us.is_some());
        // Keys start out absent, so an absent key is valid if no write to it was acknowledged.
        if final_value.is_some() || lost.is_some() {
            let witnesses = lost.map(|write| write.at).into_iter().chain([scan]).collect();
            result.add_violation(
                "every final value comes from a write",
                format!("{description}, but no write produced this state"),
                witnesses,
            );
        }
        return;
    };
    let replaced = |write: &&Write| writes.iter().rev().find(|other| other.supersedes(write));
    if let Some(later) = replaced(last).filter(|_| candidates.iter().all(|write| replaced(write).is_some())) {
        let (property, change) = match later.value {
            None => ("a deleted item does not reappear", "deleted".to_owned()),
            Some(value) => ("the last write wins", format!("{value}")),
        };
        let explanation =
            format!("{description} as written in {}, but was {change} later in {}", last.region, later.region);
        result.add_violation(property, explanation, vec![last.at, later.at, scan]);
    }
}

/// Counts the reads that saw a write from the other region. Without such reads, the run did not test replication.
fn count_replicated_reads(history: &[Event], writes: &BTreeMap<&str, Vec<Write>>, result: &mut CheckResult) {
    let writers: BTreeMap<i64, &str> =
        writes.values().flatten().filter_map(|write| Some((write.value?, write.region))).collect();
    for region in REGIONS {
        let is_replicated_read = |event: &&Event| match (&event.operation, event.answer()) {
            (Operation::Get { .. }, Some(Answer::Item(Some(seen)))) => {
                let writer = number(seen, "v").and_then(|value| writers.get(&value));
                writer == Some(&region) && event.operation.region() != Some(region)
            }
            _ => false,
        };
        let count = history.iter().filter(is_replicated_read).count();
        if count == 0 {
            result.undecided.push(format!("no write to {region} was read in the other region during the run"));
        }
        result.stats.insert(format!("remote reads of writes in {region}"), count as f64);
    }
}

/// The result of a full Scan of one region, by partition key.
struct Scan<'a> {
    /// Index of the event that returned the last page.
    at: usize,
    items: BTreeMap<&'a str, &'a Item>,
}

/// Returns the region's last Scan, or `None` if that Scan did not complete.
fn last_scan<'a>(history: &'a [Event], region: &str) -> Option<Scan<'a>> {
    let (mut scan, mut is_complete) = (Scan { at: 0, items: BTreeMap::new() }, false);
    for (at, event) in history.iter().enumerate().filter(|(_, event)| event.operation.region() == Some(region)) {
        let Operation::Page { after, .. } = &event.operation else { continue };
        if after.is_none() {
            scan.items.clear();
        }
        (scan.at, is_complete) = (at, false);
        if let Some(Answer::Page { items, next }) = event.answer() {
            scan.items.extend(items.iter().filter_map(|item| Some((text(item, "pk")?, item))));
            is_complete = next.is_none();
        }
    }
    is_complete.then_some(scan)
}

#[cfg(test)]
mod tests;
