use crate::{Anomaly, Isolation, Kind, Order, Step, Transaction, TransactionOutcome, check};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Parses a transaction from a line `process start-end steps`. Steps are separated by commas, and each is `a KEY VALUE`
/// (append) or `r KEY VALUES...` (read). An end of `x` means aborted, and `?` means unknown.
fn transaction(line: &str) -> Transaction {
    let mut words = line.trim().splitn(3, ' ');
    let process = words.next().unwrap().parse().unwrap();
    let (started, end) = words.next().unwrap().split_once('-').unwrap();
    let outcome = match end {
        "x" => TransactionOutcome::Aborted,
        "?" => TransactionOutcome::Unknown,
        _ => TransactionOutcome::Committed,
    };
    let steps = words.next().unwrap().split(',').map(|step| {
        let mut words = step.split_whitespace();
        let (verb, key) = (words.next().unwrap(), words.next().unwrap().parse().unwrap());
        let mut numbers = words.map(|number| number.parse().unwrap());
        match verb {
            "a" => Step::Append { key, value: numbers.next().unwrap() },
            _ => Step::Read { key, list: numbers.collect() },
        }
    });
    Transaction { process, steps: steps.collect(), outcome, started: started.parse().unwrap(), ended: end.parse().ok() }
}

fn history(lines: &str) -> Vec<Transaction> {
    lines.lines().filter(|line| !line.trim().is_empty()).map(transaction).collect()
}

fn anomalies(lines: &str) -> Vec<(Kind, Order)> {
    check(&history(lines)).iter().map(|anomaly| (anomaly.kind, anomaly.order)).collect()
}

#[track_caller]
fn assert_anomaly(kind: Kind, order: Order, lines: &str) {
    assert!(anomalies(lines).contains(&(kind, order)), "{:?} in {lines}", check(&history(lines)));
}

#[track_caller]
fn assert_valid(lines: &str) {
    assert_eq!(check(&history(lines)), [], "{lines}");
}

#[test]
fn valid_histories_have_no_anomalies() {
    assert_valid(
        "1 0-10 a 1 1, a 2 1
         2 5-15 r 1 1, r 2 1
         1 20-30 a 1 2, r 1 1 2
         3 20-40 r 1 1",
    );
    // An append that got no response may take effect much later.
    assert_valid(
        "1 0-? a 1 1
         2 10-20 r 1
         2 30-40 r 1 1",
    );
    // An aborted append that no read sees is valid.
    assert_valid(
        "1 0-x a 1 1
         2 10-20 r 1",
    );
}

#[test]
fn invalid_reads_are_reported_even_without_a_dependency_cycle() {
    assert_anomaly(Kind::GarbageRead, Order::Data, "1 0-1 r 1 7");
    assert_anomaly(Kind::GarbageRead, Order::Data, "1 0-1 a 1 7\n 2 2-3 r 1 7 7");
    assert_anomaly(Kind::G1a, Order::Data, "1 0-x a 1 1\n 2 5-6 r 1 1");
    assert_anomaly(Kind::G1b, Order::Data, "1 0-9 a 1 1, a 1 2\n 2 0-9 r 1 1\n 3 10-11 r 1 1 2");
    assert_anomaly(Kind::Internal, Order::Data, "1 0-9 a 1 1, r 1");
    assert_anomaly(Kind::Internal, Order::Data, "1 0-9 r 1, r 1 1\n 2 0-9 a 1 1");
    assert_anomaly(Kind::IncompatibleOrder, Order::Data, "1 0-9 a 1 1\n 2 0-9 a 1 2\n 3 0-9 r 1 1 2\n 4 0-9 r 1 2 1");
}

#[test]
fn write_cycle_is_reported_as_g0() {
    assert_anomaly(
        Kind::G0,
        Order::Data,
        "1 0-9 a 1 1, a 2 1
         2 0-9 a 1 2, a 2 2
         3 10-19 r 1 1 2, r 2 2 1",
    );
}

#[test]
fn transactions_reading_each_others_writes_are_reported_as_g1c() {
    assert_anomaly(
        Kind::G1c,
        Order::Data,
        "1 0-9 a 1 1, r 2 2
         2 0-9 a 2 2, r 1 1",
    );
}

#[test]
fn read_skew_and_lost_update_are_reported_as_g_single() {
    // Read skew: a reader sees only one of a transaction's two appends.
    assert_anomaly(
        Kind::GSingle,
        Order::Data,
        "1 0-9 a 1 1, a 2 1
         2 0-9 r 1 1, r 2
         3 20-29 r 1 1, r 2 1",
    );
    // Lost update: both transactions read the empty list and then append to it.
    assert_anomaly(
        Kind::GSingle,
        Order::Data,
        "1 0-9 r 1, a 1 1
         2 0-9 r 1, a 1 2
         3 20-29 r 1 1 2",
    );
}

#[test]
fn write_skew_is_reported_as_g2() {
    let lines = "1 0-9 r 1, a 2 1
         2 0-9 r 2, a 1 2
         3 20-29 r 1 2, r 2 1";
    assert_anomaly(Kind::G2, Order::Data, lines);
    let found = check(&history(lines));
    let breaks = |isolation: Isolation| found.iter().any(|anomaly| isolation.forbids(anomaly));
    assert!(breaks(Isolation::Serializable) && breaks(Isolation::StrictSerializable));
    assert!(!breaks(Isolation::SnapshotIsolation) && !breaks(Isolation::ReadCommitted));
}

#[test]
fn stale_read_is_an_anomaly_if_it_violates_real_time_or_process_order() {
    // Another process misses an append that was already acknowledged.
    let stale = "1 0-9 a 1 1
         2 10-19 r 1
         3 20-29 r 1 1";
    assert_anomaly(Kind::GSingle, Order::RealTime, stale);
    let found = check(&history(stale));
    assert!(!found.iter().any(|anomaly| Isolation::Serializable.forbids(anomaly)));
    assert!(found.iter().any(|anomaly| Isolation::StrictSerializable.forbids(anomaly)));
    // A process misses its own earlier append.
    assert_anomaly(
        Kind::GSingle,
        Order::Process,
        "1 0-9 a 1 1
         1 10-19 r 1
         3 20-29 r 1 1",
    );
    // A later reader misses an append that an earlier reader has seen.
    assert_anomaly(
        Kind::GSingle,
        Order::RealTime,
        "1 0-? a 1 1
         2 10-19 r 1 1
         3 20-29 r 1",
    );
}

#[test]
fn lost_acknowledged_append_is_detected() {
    assert_anomaly(
        Kind::GSingle,
        Order::RealTime,
        "1 0-9 a 1 1
         2 10-19 r 1",
    );
    // The first append is lost, while the second one survives.
    assert_anomaly(
        Kind::GSingle,
        Order::RealTime,
        "1 0-9 a 1 1
         2 10-19 a 1 2
         3 20-29 r 1 2",
    );
}

#[test]
fn anomaly_message_lists_the_edges_of_the_cycle() {
    let found = check(&history("1 0-9 a 1 1\n 2 10-19 r 1"));
    let [anomaly] = &found[..] else { panic!("{found:?}") };
    assert_eq!(
        anomaly.to_string(),
        "GSingle by real time: cycle: T1 did not see T0's 1 in list 1, T0 ended before T1 started"
    );
    assert_eq!(anomaly.transactions, [1, 0]);
}

/// Returns whether some serial order of the transactions explains all reads, by brute force. With `respect_real_time`,
/// only orders that respect real time are tried.
fn has_serial_order(history: &[Transaction], respect_real_time: bool) -> bool {
    fn search(
        history: &[Transaction],
        done: &mut Vec<bool>,
        lists: &BTreeMap<u64, Vec<u64>>,
        respect_real_time: bool,
    ) -> bool {
        if done.iter().all(|done| *done) {
            return true;
        }
        for at in 0..history.len() {
            let too_early = |before: &Transaction| before.ended.is_some_and(|ended| ended < history[at].started);
            if done[at]
                || respect_real_time && (0..history.len()).any(|other| !done[other] && too_early(&history[other]))
            {
                continue;
            }
            let mut lists = lists.clone();
            let fits = history[at].steps.iter().all(|step| match step {
                Step::Append { key, value } => {
                    lists.entry(*key).or_default().push(*value);
                    true
                }
                Step::Read { key, list } => lists.get(key).map_or(&[][..], Vec::as_slice) == list,
            });
            if fits {
                done[at] = true;
                if search(history, done, &lists, respect_real_time) {
                    return true;
                }
                done[at] = false;
            }
        }
        false
    }
    search(history, &mut vec![false; history.len()], &BTreeMap::new(), respect_real_time)
}

/// Generates a history of a few transactions whose steps are randomly interleaved, followed by a read of all keys.
fn interleaved() -> impl Strategy<Value = Vec<Transaction>> {
    let steps = prop::collection::vec((prop::bool::ANY, 0..2_u64), 1..3);
    (prop::collection::vec(steps, 2..5), prop::collection::vec(0..100_usize, 40), prop::bool::ANY).prop_map(
        |(plans, choices, drops)| {
            let (mut lists, mut clock, mut values) = (BTreeMap::<u64, Vec<u64>>::new(), 0, 0);
            let mut history: Vec<Transaction> = Vec::new();
            let mut at: Vec<usize> = vec![0; plans.len()];
            for process in 0..plans.len() as u64 {
                let outcome = TransactionOutcome::Committed;
                history.push(Transaction { process, steps: Vec::new(), outcome, started: 0, ended: None });
            }
            let mut choices = choices.into_iter().cycle();
            while let Some(chosen) = {
                let open: Vec<usize> = (0..plans.len()).filter(|index| at[*index] < plans[*index].len()).collect();
                (!open.is_empty()).then(|| open[choices.next().unwrap() % open.len()])
            } {
                clock += 1;
                if at[chosen] == 0 {
                    history[chosen].started = clock;
                }
                let (appends, key) = plans[chosen][at[chosen]];
                let step = if appends {
                    values += 1;
                    // Occasionally drop an append to simulate a lost write.
                    if !drops || choices.next().unwrap() % 4 > 0 {
                        lists.entry(key).or_default().push(values);
                    }
                    Step::Append { key, value: values }
                } else {
                    Step::Read { key, list: lists.get(&key).cloned().unwrap_or_default() }
                };
                history[chosen].steps.push(step);
                at[chosen] += 1;
                clock += 1;
                history[chosen].ended = Some(clock);
            }
            let steps = (0..2).map(|key| Step::Read { key, list: lists.get(&key).cloned().unwrap_or_default() });
            let (started, ended) = (clock + 1, Some(clock + 2));
            let last = Transaction {
                process: 99,
                steps: steps.collect(),
                outcome: TransactionOutcome::Committed,
                started,
                ended,
            };
            history.push(last);
            history
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    /// If all keys are read at the end, cycle detection finds a violation of strict serializability exactly when brute
    /// force does.
    #[test]
    fn checker_agrees_with_brute_force_search(history in interleaved()) {
        let found: Vec<Anomaly> = check(&history);
        let strict = found.iter().any(|anomaly| Isolation::StrictSerializable.forbids(anomaly));
        prop_assert_eq!(strict, !has_serial_order(&history, true), "{:?} in {:?}", found, history);
        let plain = found.iter().any(|anomaly| Isolation::Serializable.forbids(anomaly));
        if plain {
            prop_assert!(!has_serial_order(&history, false), "{:?} in {:?}", found, history);
        }
    }
}
