//! A model test with random function failures and leader changes. Every record must be processed by the function or
//! reported to the on-failure destination, in order for each item. A checkpoint must never cover an unfinished record.

use super::{
    super::*,
    examples::{SHARD, record, source},
};
use proptest::prelude::*;
use stator_patterns::Filter;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A random step of the test: a reaction of the function or the destination, or an action of the leader.
#[derive(Clone, Copy, Debug)]
enum Turn {
    Succeed,
    Fail,
    NotCalled,
    /// The function reports the record at this index, modulo the batch size, as failed.
    FailRecord(usize),
    RejectReport,
    Save,
    /// A new leader resumes from the last saved checkpoint.
    Crash,
    Wait(u64),
    Read(usize),
}

fn turns() -> impl Strategy<Value = Turn> {
    prop_oneof![
        4 => Just(Turn::Succeed),
        2 => Just(Turn::Fail),
        2 => Just(Turn::NotCalled),
        2 => (0..8_usize).prop_map(Turn::FailRecord),
        1 => Just(Turn::RejectReport),
        2 => Just(Turn::Save),
        1 => Just(Turn::Crash),
        2 => (0..40_000_u64).prop_map(Turn::Wait),
        3 => (1..30_usize).prop_map(Turn::Read),
    ]
}

fn settings() -> impl Strategy<Value = MappingSettings> {
    let numbers = (1..9_u32, prop_oneof![Just(0), Just(3_u32)], 1..5_u32, proptest::option::of(0..4_u32));
    (numbers, any::<bool>(), any::<bool>(), prop_oneof![3 => Just(0), 1 => Just(2_u32)], any::<bool>()).prop_map(
        |((batch_size, batching_window_s, lanes, retries_max), bisects, reports_failures, window_s, filters)| {
            MappingSettings {
                batch_size,
                batching_window_s,
                parallelization: if window_s > 0 { 1 } else { lanes },
                retries_max,
                bisects,
                reports_failures,
                tumbling_window_s: window_s,
                filters: if filters { vec![r#"{"eventName": ["MODIFY"]}"#.to_owned()] } else { Vec::new() },
                ..MappingSettings::new("function".to_owned())
            }
        },
    )
}

/// For each record of the shard, its item and whether it passes the filter if the mapping has one.
type Records = Vec<(u64, bool)>;

struct Harness {
    settings: Arc<MappingSettings>,
    filter: Arc<Filter>,
    records: Records,
    batches: Batches,
    saved: TriggerPosition,
    now: Now,
    /// The records of each function call in flight, by the index of the queue (lane) that they come from.
    calls: BTreeMap<usize, Vec<SequenceNumber>>,
    reports: BTreeMap<usize, Vec<SequenceNumber>>,
    completed: BTreeSet<SequenceNumber>,
    /// For each item, its records in the order in which they were first completed.
    by_item: BTreeMap<u64, Vec<SequenceNumber>>,
    /// How many times the function was called to end a tumbling window. Such a call carries no records.
    windows_ended: usize,
}

impl Harness {
    fn new(settings: MappingSettings, records: Records) -> Harness {
        let saved = TriggerPosition::at(Some(SHARD), SequenceNumber(0));
        let filter = Arc::new(Filter::parse(settings.filters.iter().map(String::as_str)).expect("patterns"));
        let settings = Arc::new(settings);
        let batches = Batches::new(settings.clone(), source().shard(SHARD), saved.clone());
        let last_change = SequenceNumber(records.len() as u64);
        let now = Now { elapsed: Duration::ZERO, wall_ms: 10_000, last_change, random: 7 };
        Harness {
            settings,
            filter,
            records,
            batches,
            saved,
            now,
            calls: BTreeMap::new(),
            reports: BTreeMap::new(),
            completed: BTreeSet::new(),
            by_item: BTreeMap::new(),
            windows_ended: 0,
        }
    }

    fn item(&self, sequence: SequenceNumber) -> u64 {
        self.records[sequence.0 as usize - 1].0
    }

    fn passes_filter(&self, sequence: SequenceNumber) -> bool {
        self.filter.accepts_all() || self.records[sequence.0 as usize - 1].1
    }

    fn read(&mut self, count: usize) {
        let Some((from, _)) = self.batches.next_read() else { return };
        let to = (from.0 as usize - 1 + count).min(self.records.len());
        let batch = (from.0..=to as u64).map(|sequence| {
            let (item, passes_filter) = self.records[sequence as usize - 1];
            // Create five records per second, so that each tumbling window contains several.
            let mut record =
                record(sequence, item, if passes_filter { "MODIFY" } else { "INSERT" }, 10_000 + 200 * sequence);
            record.apply_filter(&self.filter);
            record
        });
        let batch: Vec<BufferedRecord> = batch.collect();
        self.batches.add_records(batch, to == self.records.len(), &self.now);
    }

    fn poll(&mut self) {
        for action in self.batches.poll(&self.now) {
            match action {
                Action::Call { lane, records, .. } => {
                    assert!(!self.calls.contains_key(&lane) && !self.reports.contains_key(&lane));
                    assert!(records <= self.settings.batch_size as usize);
                    let called: Vec<SequenceNumber> =
                        self.batches.lanes[lane].calling().map(|record| record.sequence).collect();
                    assert_eq!(called.len(), records);
                    self.windows_ended += usize::from(records == 0);
                    for sequence in &called {
                        let item = self.item(*sequence);
                        let is_alone = self.calls.values().flatten().all(|other| self.item(*other) != item);
                        assert!(is_alone, "an item must not be in two concurrent calls");
                    }
                    self.calls.insert(lane, called);
                }
                Action::Report { lane, discard } => {
                    assert!(self.settings.retries_max.is_some_and(|most| discard.attempts > most));
                    let discarded = discard.records.iter().map(|record| record.sequence).collect();
                    self.reports.insert(lane, discarded);
                }
            }
        }
    }

    fn complete(&mut self, records: &[SequenceNumber]) {
        for sequence in records {
            assert!(self.passes_filter(*sequence), "a filtered-out record must not be delivered");
            if self.completed.insert(*sequence) {
                self.by_item.entry(self.item(*sequence)).or_default().push(*sequence);
            }
        }
    }

    /// Completes the first function call and the first on-failure report that are in flight, with the result that
    /// `turn` specifies.
    fn turn(&mut self, turn: Turn) {
        if let Some((lane, records)) = self.calls.pop_first() {
            let state = if self.settings.tumbling_window_s > 0 { r#""state": {}"# } else { r#""none": 0"# };
            let (answer, done) = match turn {
                Turn::Fail => (CallResult::Failed, 0),
                Turn::NotCalled => (CallResult::NotCalled, 0),
                Turn::FailRecord(index) if !records.is_empty() => {
                    let index = index % records.len();
                    let answer =
                        format!(r#"{{{state}, "batchItemFailures": [{{"itemIdentifier": "{}"}}]}}"#, records[index]);
                    let done = if self.settings.reports_failures { index } else { records.len() };
                    (CallResult::Returned(answer.into()), done)
                }
                _ => (CallResult::Returned(format!("{{{state}}}").into()), records.len()),
            };
            self.complete(&records[..done]);
            self.batches.call_finished(lane, answer, &self.now);
        }
        if let Some((lane, records)) = self.reports.pop_first() {
            let is_accepted = !matches!(turn, Turn::RejectReport);
            if is_accepted {
                self.complete(&records);
            }
            let is_lost = self.batches.report_finished(lane, is_accepted, &self.now);
            if is_lost {
                self.complete(&records);
            }
        }
    }

    fn save(&mut self) {
        let position = self.batches.position();
        assert!(position.done >= self.saved.done, "the checkpoint must not move backwards");
        for sequence in (1..=self.records.len() as u64).map(SequenceNumber) {
            let is_completed = self.completed.contains(&sequence) || !self.passes_filter(sequence);
            assert!(
                is_completed || !position.is_processed(sequence),
                "the checkpoint covers the unfinished record {sequence}: {position:?}"
            );
        }
        self.saved = position;
    }

    fn crash(&mut self) {
        self.calls.clear();
        self.reports.clear();
        let position = self.saved.clone();
        self.batches = Batches::new(self.settings.clone(), source().shard(SHARD), position);
    }

    fn act(&mut self, turn: Turn) {
        match turn {
            Turn::Save => self.save(),
            Turn::Crash => self.crash(),
            Turn::Wait(ms) => {
                self.now.elapsed += Duration::from_millis(ms);
                self.now.wall_ms += ms;
            }
            Turn::Read(count) => self.read(count),
            _ => self.turn(turn),
        }
        self.poll();
    }

    /// Runs without further failures until the shard is done, and saves the checkpoint.
    fn finish(&mut self) {
        let mut turns: VecDeque<Turn> = VecDeque::new();
        for _ in 0..20_000 {
            if self.batches.is_done() {
                break;
            }
            let turn = turns.pop_front().unwrap_or_else(|| {
                turns.extend([Turn::Succeed, Turn::Wait(500), Turn::Succeed]);
                Turn::Read(30)
            });
            self.act(turn);
        }
        assert!(self.batches.is_done(), "the shard must be finished once failures stop");
        self.save();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn every_record_is_processed_or_discarded_in_order_per_item(
        settings in settings(),
        records in proptest::collection::vec((0..6_u64, proptest::bool::weighted(0.7)), 1..80),
        turns in proptest::collection::vec(turns(), 0..150),
    ) {
        let mut harness = Harness::new(settings, records);
        for turn in turns {
            harness.act(turn);
        }
        harness.finish();
        for sequence in (1..=harness.records.len() as u64).map(SequenceNumber) {
            prop_assert_eq!(harness.completed.contains(&sequence), harness.passes_filter(sequence), "{}", sequence);
        }
        for (item, order) in &harness.by_item {
            prop_assert!(order.is_sorted(), "the records of item {} were delivered out of order: {:?}", item, order);
        }
        prop_assert_eq!(harness.saved.done, SequenceNumber(harness.records.len() as u64));
        let has_windows = harness.settings.tumbling_window_s > 0 && !harness.completed.is_empty();
        prop_assert!(!has_windows || harness.windows_ended > 0 || harness.settings.retries_max.is_some());
    }
}
