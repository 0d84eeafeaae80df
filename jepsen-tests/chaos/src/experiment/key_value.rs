//! The `key-value` workload: puts and gets in a chosen mix. Each put has a value of its own, so a read shows which put
//! it has seen. That yields the staleness of each read, and the writes that are missing at the end.

use stator_experiment::{Consistency as TableConsistency, KEY_VALUE, Mix, Settings, Site};
use stator_workloads::{
    Answer, BoxFuture, CheckResult, Consistency, Event, Failure, Item, Operation, Padding, PageSource, Session, Shape,
    Value, Workload,
};
use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, Ordering},
    },
};

/// The start of a key that is written only once.
const INSERT: &str = "insert ";

/// The value of each key in one region.
type Contents = BTreeMap<String, i64>;

pub struct KeyValue {
    table: String,
    mix: Mix,
    /// The table's name or ARN in each region that is read at the end.
    replicas: Vec<String>,
    /// Whether each item must be linearizable.
    is_linearizable: bool,
    /// For each client, whether its region is destroyed before it has necessarily sent the client's writes.
    may_lose_writes: Vec<bool>,
    next_value: AtomicI64,
    final_contents: OnceLock<Vec<Contents>>,
}

/// What a history shows. Events are given by their index.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Analysis {
    /// For each successful read, how long the value that it returned had already been replaced by an acknowledged put,
    /// in microseconds. 0 means that the read is not stale.
    pub staleness_us: BTreeMap<usize, u64>,
    /// The reads of values that nobody wrote to that key.
    pub invented: Vec<usize>,
    /// `None` if the final reads failed.
    pub lost: Option<Lost>,
}

/// The acknowledged puts that no region has at the end.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct Lost {
    pub inserts: Vec<usize>,
    /// At most one for each key: a put that began after the key's final value had been acknowledged.
    pub updates: Vec<usize>,
}

/// The puts of one key that may have taken effect.
#[derive(Default)]
struct Puts {
    /// The time at which each value was acknowledged, if it was.
    acknowledged_us: BTreeMap<i64, Option<u64>>,
    /// The start time of each acknowledged put, in order, with the time and the event of the earliest acknowledgement
    /// among it and all that started later.
    earliest_from: Vec<(u64, (u64, usize))>,
}

impl Puts {
    /// Returns the time and the event of the first acknowledged put that began after `value` had been acknowledged.
    fn replacement(&self, value: Option<i64>) -> Option<(u64, usize)> {
        let after_us = match value {
            Some(value) => Some((*self.acknowledged_us.get(&value)?)?),
            None => None,
        };
        let first = self.earliest_from.partition_point(|(started_us, _)| Some(*started_us) <= after_us);
        self.earliest_from.get(first).map(|(_, earliest)| *earliest)
    }
}

fn key_and_value(item: &Item) -> (&str, Option<i64>) {
    (item.get("pk").and_then(Value::text).unwrap_or_default(), item.get("v").and_then(Value::number))
}

impl KeyValue {
    pub fn new(prefix: &str, settings: &Settings) -> KeyValue {
        let table = format!("{prefix}{KEY_VALUE}");
        let is_global = settings.cluster.regions.len() > 1;
        let arn = |region: &String| format!("arn:aws:dynamodb:{region}:000000000000:table/{table}");
        let is_linearizable = !is_global || settings.table.consistency != TableConsistency::Eventual;
        let survivors = settings.surviving_regions();
        let may_lose_writes = |site: Site| vec![!is_linearizable && !survivors.contains(&site.name); site.clients];
        KeyValue {
            replicas: if is_global { survivors.iter().map(arn).collect() } else { vec![table.clone()] },
            table,
            mix: settings.workload.key_value,
            is_linearizable,
            may_lose_writes: settings.sites().into_iter().flat_map(may_lose_writes).collect(),
            next_value: AtomicI64::new(1),
            final_contents: OnceLock::new(),
        }
    }

    /// Returns a shared key. Without updates nobody would write those, so the latest inserts take their place.
    fn key(&self, number: u64) -> String {
        if self.mix.updates > 0 {
            return format!("key {number}");
        }
        let inserted = (self.next_value.load(Ordering::Relaxed) - 1).max(1);
        format!("{INSERT}{}", inserted - number.cast_signed() % inserted)
    }

    fn put(&self, key: String, value: i64) -> Operation {
        let filler = Value::Padding(Padding { marker: value, bytes: self.mix.item_bytes });
        let item = [("pk", key.into()), ("v", value.into()), ("filler", filler)];
        let item = item.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Operation::Put { table: self.table.clone(), item, condition: None }
    }

    fn get(&self, key: String, consistency: Consistency) -> Operation {
        Operation::Get { table: self.table.clone(), key: [("pk".to_owned(), key.into())].into(), consistency }
    }

    fn puts<'a>(&self, history: &'a [Event]) -> BTreeMap<&'a str, Puts> {
        let mut keys: BTreeMap<&str, Puts> = BTreeMap::new();
        for (at, event) in history.iter().enumerate().filter(|(_, event)| event.operation.table() == self.table) {
            let Operation::Put { item, .. } = &event.operation else { continue };
            let is_written = matches!(event.answer(), Some(Answer::Written(_)));
            if let (key, Some(value)) = key_and_value(item)
                && (is_written || event.is_unknown())
            {
                let puts = keys.entry(key).or_default();
                puts.acknowledged_us.insert(value, event.effective_by_us());
                puts.earliest_from.extend(event.effective_by_us().map(|ended_us| (event.started_us, (ended_us, at))));
            }
        }
        for puts in keys.values_mut() {
            puts.earliest_from.sort_unstable();
            let mut earliest = (u64::MAX, 0);
            for (_, own) in puts.earliest_from.iter_mut().rev() {
                earliest = earliest.min(*own);
                *own = earliest;
            }
        }
        keys
    }

    pub fn analyze(&self, history: &[Event]) -> Analysis {
        let (keys, unwritten, mut analysis) = (self.puts(history), Puts::default(), Analysis::default());
        for (at, event) in history.iter().enumerate().filter(|(_, event)| event.operation.table() == self.table) {
            let (Operation::Get { key, .. }, Some(Answer::Item(seen))) = (&event.operation, event.answer()) else {
                continue;
            };
            let puts = keys.get(key_and_value(key).0).unwrap_or(&unwritten);
            let value = seen.as_ref().map(|item| key_and_value(item).1.unwrap_or_default());
            if value.is_some_and(|value| !puts.acknowledged_us.contains_key(&value)) {
                analysis.invented.push(at);
            }
            let replaced_us = puts.replacement(value).map_or(u64::MAX, |(at_us, _)| at_us);
            analysis.staleness_us.insert(at, event.started_us.saturating_sub(replaced_us));
        }
        analysis.lost = self.final_contents.get().map(|regions| {
            let mut lost = Lost::default();
            for (key, puts) in &keys {
                let missing = regions.iter().map(|contents| puts.replacement(contents.get(*key).copied()));
                // A region that misses nothing yields `None`, which is the least.
                let list = if key.starts_with(INSERT) { &mut lost.inserts } else { &mut lost.updates };
                list.extend(missing.min().flatten().map(|(_, at)| at));
            }
            lost
        });
        analysis
    }
}

impl Workload for KeyValue {
    fn name(&self) -> &'static str {
        KEY_VALUE
    }

    fn tables(&self) -> Vec<(String, Shape)> {
        vec![(self.table.clone(), Shape::Hash)]
    }

    fn run_step<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Mix { updates, inserts, eventual_reads, strong_reads, keys, .. } = self.mix;
            let [updates, inserts, eventual, strong] = [updates, inserts, eventual_reads, strong_reads].map(u64::from);
            let (key, next_value) = (self.key(session.below(keys)), || self.next_value.fetch_add(1, Ordering::Relaxed));
            let operation = match session.below(updates + inserts + eventual + strong) {
                choice if choice < updates => self.put(key, next_value()),
                choice if choice < updates + inserts => {
                    let value = next_value();
                    self.put(format!("{INSERT}{value}"), value)
                }
                choice if choice < updates + inserts + eventual => self.get(key, Consistency::Eventual),
                _ => self.get(key, Consistency::Strong),
            };
            // The history has the result.
            let _ = session.call(operation).await;
        })
    }

    /// Scans all remaining regions. They must be equal, unless one of them may have writes of a destroyed region.
    fn final_reads<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            // Repeated scans of a large table would fill the memory if the run's history kept them.
            let session = Session { history: Arc::default(), ..session.clone() };
            let mut regions: Vec<Contents> = Vec::new();
            for table in &self.replicas {
                let items = session.read_pages(table, PageSource::Scan).await?;
                let entries = items.iter().map(key_and_value);
                regions.push(entries.map(|(key, value)| (key.to_owned(), value.unwrap_or_default())).collect());
            }
            if !self.may_lose_writes.contains(&true) && regions.windows(2).any(|pair| pair[0] != pair[1]) {
                return Err(Failure::Unknown("the regions have not converged".to_owned()));
            }
            self.final_contents.get_or_init(|| regions);
            Ok(())
        })
    }

    fn check(&self, history: &[Event]) -> CheckResult {
        let (Analysis { staleness_us, invented, lost }, mut result) = (self.analyze(history), CheckResult::default());
        if lost.is_none() {
            result.undecided.push("lost writes cannot be counted without the final reads".to_owned());
        }
        let is_strong =
            |at: &usize| matches!(history[*at].operation, Operation::Get { consistency: Consistency::Strong, .. });
        let stale = staleness_us.into_iter().filter(|(_, age_us)| *age_us > 0).map(|(at, _)| at).filter(is_strong);
        let Lost { mut inserts, updates } = lost.unwrap_or_default();
        inserts.retain(|at| !self.may_lose_writes[history[*at].client as usize % self.may_lose_writes.len()]);
        let properties = [
            ("a read returns a value that was written", true, invented),
            ("a strongly consistent read sees every acknowledged write", self.is_linearizable, stale.collect()),
            ("an acknowledged insert is not lost", true, inserts),
            ("an acknowledged update is not lost", self.is_linearizable, updates),
        ];
        for (property, is_guaranteed, mut events) in properties {
            if is_guaranteed && !events.is_empty() {
                let explanation = format!("{} requests violate this", events.len());
                events.truncate(5);
                result.add_violation(property, explanation, events);
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_experiment::Experiment;
    use stator_workloads::Outcome;

    fn workload(settings: &str, regions: &[&[(&str, i64)]]) -> KeyValue {
        let file = format!("title = 't'\nduration = '9s'\n{settings}");
        let workload = KeyValue::new("", &Experiment::parse(&file, |_| Ok(())).expect("valid").runs[0].settings);
        let contents = |items: &&[(&str, i64)]| items.iter().map(|(key, value)| ((*key).to_owned(), *value)).collect();
        workload.final_contents.get_or_init(|| regions.iter().map(contents).collect());
        workload
    }

    fn event(started_us: u64, ended_us: u64, operation: Operation, outcome: Outcome) -> Event {
        let (ended_us, outcome) = (Some(ended_us), Some(outcome));
        Event { client: 0, group: 0, operation, started_us, ended_us, outcome, latest_s: None }
    }

    fn put(started_us: u64, ended_us: u64, key: &str, value: i64) -> Event {
        event(started_us, ended_us, workload("", &[]).put(key.to_owned(), value), Ok(Answer::Written(None)))
    }

    fn get(started_us: u64, seen: Option<i64>) -> Event {
        let item = seen.map(|value| [("v".to_owned(), value.into())].into());
        let operation = workload("", &[]).get("k".to_owned(), Consistency::Strong);
        event(started_us, started_us + 1, operation, Ok(Answer::Item(item)))
    }

    fn violations(workload: &KeyValue, history: &[Event]) -> Vec<&'static str> {
        workload.check(history).violations.iter().map(|violation| violation.property).collect()
    }

    #[test]
    fn staleness_counts_from_the_first_acknowledged_put_that_is_certainly_later() {
        let unknown = Event { outcome: Some(Err(Failure::Unknown(String::new()))), ..put(0, 1, "k", 5) };
        let puts = [put(0, 10, "k", 1), put(5, 15, "k", 2), put(20, 60, "k", 3), put(30, 40, "k", 4), unknown];
        let reads = [(12, None), (19, Some(1)), (39, Some(1)), (70, Some(1)), (70, Some(3)), (70, Some(5))];
        let history = [puts.to_vec(), reads.map(|(at_us, seen)| get(at_us, seen)).to_vec()].concat();
        let analysis = workload("", &[]).analyze(&history);
        assert_eq!(analysis.staleness_us.into_values().collect::<Vec<_>>(), [2, 0, 0, 30, 0, 0]);
        assert_eq!(workload("", &[]).analyze(&[get(0, Some(9))]).invented, [0]);
    }

    #[test]
    fn reads_get_the_latest_inserts_if_there_are_no_updates() {
        let only_inserts = workload("workload.key_value.updates = 0", &[]);
        assert_eq!(only_inserts.key(7), "insert 1");
        only_inserts.next_value.store(11, Ordering::Relaxed);
        assert_eq!([0, 9, 12].map(|number| only_inserts.key(number)), ["insert 10", "insert 1", "insert 8"]);
    }

    #[test]
    fn write_is_lost_only_if_no_remaining_region_has_it() {
        let history = [put(0, 9, "k", 1), put(10, 19, "k", 2), put(0, 9, "insert 3", 3), put(0, 9, "insert 4", 4)];
        let lost = workload("", &[&[("k", 1)], &[("k", 1), ("insert 3", 3)]]).analyze(&history).lost;
        assert_eq!(lost, Some(Lost { inserts: vec![3], updates: vec![1] }));
    }

    #[test]
    fn stale_reads_and_lost_writes_are_violations_only_where_the_table_rules_them_out() {
        let history = [put(0, 9, "k", 1), put(10, 19, "k", 2), get(30, Some(1)), put(0, 9, "insert 3", 3)];
        let count = |settings: &str| violations(&workload(settings, &[&[("k", 1)]]), &history).len();
        let (regions, loss) =
            ("cluster.regions = ['a', 'b', 'c']\n", "fault = [{at = '1s', kind = 'destroy', region = 'a'}]");
        assert_eq!(count(""), 3);
        assert_eq!(count(regions), 1);
        assert_eq!(count(&format!("{regions}{loss}")), 0);
        assert_eq!(count(&format!("{regions}{}", loss.replace("'a'", "'b'"))), 1, "the client's region has survived");
        assert_eq!(count(&format!("{regions}table.consistency = 'strong'\n{loss}")), 3);
    }
}
