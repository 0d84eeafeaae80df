use super::*;
use crate::{
    drive::{WorkloadInstance, check_workload},
    record::{RunRecord, WorkloadResult},
    report,
    verdict::tests::valid_run,
};
use stator_workloads::{Answer, Consistency, Event, Item, Operation as Request};
use std::fs;

/// Returns `count` registers in which a read after a write of 7 sees `seen`, with `ours` as our checker's verdict.
fn registers(count: usize, seen: u64, ours: Option<bool>) -> CheckResult {
    let mut history = History::default();
    history.answered(Call::Write(Some(7)), 0, 1);
    history.answered(Call::Read(Some(seen)), 2, 3);
    let register = CheckedRegister { key: "a".to_owned(), history, is_linearizable: ours };
    CheckResult { registers: vec![register; count], ..CheckResult::default() }
}

/// Returns the numbers of agreements, violations and undecided checks.
fn counts(result: &CheckResult) -> [usize; 3] {
    [result.stats.get(AGREED).map_or(0, |count| *count as usize), result.violations.len(), result.undecided.len()]
}

fn check_lost_write(name: &str) -> WorkloadResult {
    let workload = stator_workloads::by_name(name, "").expect("the workload exists");
    let (table, _) = workload.tables().remove(0);
    let item = Item::from([("pk".to_owned(), "<a>".into()), ("v".to_owned(), 7.into())]);
    let events = [
        (0, Request::Put { table: table.clone(), item: item.clone(), condition: None }, Answer::Written(None)),
        (2, Request::Get { table, key: item, consistency: Consistency::Strong }, Answer::Item(None)),
    ];
    let events = events.map(|(at, operation, answer)| Event {
        client: 0,
        group: 0,
        operation,
        started_us: at,
        ended_us: Some(at + 1),
        outcome: Some(Ok(answer)),
        latest_s: None,
    });
    let instance = WorkloadInstance { name: name.to_owned(), prefix: String::new(), workload: workload.into() };
    check_workload(&instance, &events)
}

#[test]
fn checkers_agree_only_if_both_reach_the_same_verdict() {
    for (seen, ours, expected) in [
        (7, Some(true), [1, 0, 0]),
        (8, Some(false), [1, 0, 0]),
        (7, Some(false), [0, 1, 0]),
        (8, Some(true), [0, 1, 0]),
        (7, None, [0, 0, 1]),
        (8, None, [0, 1, 0]),
    ] {
        let mut result = registers(1, seen, ours);
        assert_eq!(cross_check(&mut result).len(), usize::from(seen == 8));
        assert_eq!(counts(&result), expected, "{seen} {ours:?}");
    }
}

#[test]
fn timeout_is_undecided_for_any_verdict_of_ours_and_many_end_the_check() {
    for ours in [Some(true), Some(false), None] {
        for (count, undecided) in [(1, 1), (100, TIMEOUTS_MAX + 1)] {
            let mut result = registers(count, 7, ours);
            compare(&mut result, |_| Verdict::Unknown);
            assert_eq!(counts(&result), [0, 0, undecided]);
        }
    }
}

#[test]
fn write_with_a_lost_reply_takes_effect_late_or_never_but_is_not_undone() {
    for (reads, is_legal) in [([None, None], true), ([None, Some(7)], true), ([Some(7), None], false)] {
        let mut history = History::default();
        history.unanswered(Call::Write(Some(7)), 0);
        reads.into_iter().zip([10, 20]).for_each(|(seen, at)| history.answered(Call::Read(seen), at, at + 1));
        assert_eq!(porcupine_rs::check_operations(&operations(history)), is_legal, "{reads:?}");
    }
}

#[test]
fn checkers_agree_on_random_histories_and_only_the_first_violations_are_drawn() {
    let (mut random, mut result) = (fastrand::Rng::with_seed(1), CheckResult::default());
    for key in 0..500 {
        let mut history = History::default();
        for at in 0..6 {
            let (from, to) = (random.u64(..3).checked_sub(1), random.u64(..3).checked_sub(1));
            let (end, succeeded) = (at + random.u64(..3), Some(random.bool()));
            match random.u8(..5) {
                0 => history.answered(Call::Read(from), at, end),
                1 => history.answered(Call::Write(to), at, end),
                2 => history.answered(Call::CompareAndSet { from, to, succeeded }, at, end),
                3 => history.unanswered(Call::CompareAndSet { from, to, succeeded: None }, at),
                _ => history.unanswered(Call::Write(to), at),
            }
        }
        let ours = stator_linearizability::check(&stator_linearizability::register::Register, &history, u64::MAX);
        let is_linearizable = Some(matches!(ours, stator_linearizability::Verdict::Linearizable(_)));
        result.registers.push(CheckedRegister { key: key.to_string(), history, is_linearizable });
    }
    assert!(result.registers.iter().filter(|register| register.is_linearizable == Some(true)).count() > 100);
    assert_eq!(cross_check(&mut result).len(), VISUALIZATIONS_MAX);
    assert_eq!(counts(&result), [500, 0, 0]);
}

#[test]
fn report_links_the_picture_of_a_lost_write_in_each_workload_with_registers() {
    let names = ["register", "unique", "cached"];
    let record = RunRecord { workload_results: names.map(check_lost_write).into(), ..valid_run() };
    assert!(record.workload_results.iter().all(|checked| counts(&checked.result) == [1, 1, 0]));
    let directory = tempfile::tempdir().expect("create a temporary directory");
    report::write(&record, &directory.path().join("run#1.html")).expect("write the report");
    let read = |name: &str| fs::read_to_string(directory.path().join(name)).expect("the page was written");
    for name in names {
        let link = format!("<a href=\"run%231%2E{name}%2D1%2Ehtml\">Porcupine's picture of &lt;a&gt;</a>");
        assert!(read("run#1.html").contains(&link), "{name}");
        assert!(read(&format!("run#1.{name}-1.html")).contains("Write(Some(7))"), "{name}");
    }
}
