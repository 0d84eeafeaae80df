//! Records and windows are discarded only for AWS's reasons, and each discard is reported.

use super::super::*;
use super::examples::{Bench, plain, record, source};
use crate::discard::Telling;
use serde_json::{Value as Json, json};
use stator_catalog::MappingId;
use stator_item::Value;

/// The position after the records 1 to 4 have failed three times as one batch.
fn after_three_failures() -> TriggerPosition {
    let mut bench = Bench::new(plain());
    bench.take(1..=4);
    for _ in 0..3 {
        bench.called();
        bench.fail();
    }
    bench.batches.position()
}

/// A window that has ended with this state, before its final call.
fn ended_window(settings: MappingSettings, state: &Json) -> Bench {
    let mut bench = Bench::new(MappingSettings { tumbling_window_s: 10, ..settings });
    bench.take(1..=1);
    bench.called();
    bench.answer(Answer::Answered(json!({"state": state}).to_string().into()));
    bench.wait(12);
    bench
}

#[test]
fn batch_with_mixed_hops_passes_on_the_lowest() {
    let mut bench = Bench::new(plain());
    let of = |sequence: u64, hops| TakenRecord { hops, ..record(sequence, sequence, "INSERT", 100_000) };
    bench.batches.take(vec![of(1, 15), of(2, 2), of(3, 7)], false, &bench.now);
    assert!(matches!(bench.batches.poll(&bench.now)[..], [Action::Call { records: 3, hops: 3, .. }]));
}

#[test]
fn saved_retry_above_the_batch_size_is_cut() {
    let mut bench = Bench::from(MappingSettings { batch_size: 3, ..plain() }, after_three_failures());
    bench.take(1..=4);
    assert_eq!(bench.called(), Some(vec![1, 2, 3]));
    bench.succeed();
    assert_eq!(bench.called(), Some(vec![4]));
}

#[test]
fn saved_retry_above_the_retry_limit_gets_one_more_call() {
    let mut bench = Bench::from(MappingSettings { retries_max: Some(1), ..plain() }, after_three_failures());
    bench.take(1..=4);
    assert_eq!(bench.called(), Some(vec![1, 2, 3, 4]));
    bench.fail();
    assert_eq!(bench.told().attempts, 4);
}

#[test]
fn saved_retry_is_bisected_before_it_is_discarded() {
    let settings = MappingSettings { retries_max: Some(1), bisects: true, ..plain() };
    let mut bench = Bench::from(settings, after_three_failures());
    bench.take(1..=4);
    bench.called();
    bench.fail();
    assert_eq!(bench.called(), Some(vec![1, 2]));
}

#[test]
fn new_function_does_not_inherit_failed_attempts() {
    let mut bench = Bench::new(MappingSettings { retries_max: Some(0), ..plain() });
    bench.take(1..=1);
    bench.called();
    bench.fail();
    bench.batches.reset_attempts();
    assert_eq!(bench.batches.position().retries, []);
    assert_eq!(bench.called(), Some(vec![1]));
}

#[test]
fn window_whose_final_call_fails_reaches_the_destination_whole() {
    let state = json!({"text": "é".repeat(250_000)});
    let mut bench = ended_window(MappingSettings { retries_max: Some(0), ..plain() }, &state);
    assert_eq!(bench.called(), Some(Vec::new()));
    bench.fail();
    let discard = bench.told();
    assert_eq!(discard.condition, Condition::RetryAttemptsExhausted);

    let source = source();
    let of = Telling { source: &source, mapping: MappingId(1), function: "f", request_id: "r", now_ms: 0 };
    let report: Json = serde_json::from_slice(&discard.event(of)).expect("JSON");
    assert_eq!(report["payload"]["state"], state);
    let items = discard.items("id", of);
    assert!(items.len() == 2 && items[0]["id"] != items[1]["id"]);
    let mut joined = String::new();
    for item in &items {
        let Value::String(part) = &item["payload"] else { panic!("a payload is a string") };
        joined.push_str(part);
    }
    assert_eq!(serde_json::from_str::<Json>(&joined).expect("JSON"), report["payload"]);

    assert!(!bench.batches.told(0, false, &bench.now));
    assert!(bench.batches.position().window.is_some(), "the state is kept until the destination has it");
    bench.wait(60);
    assert_eq!(bench.told(), discard);
    assert!(!bench.batches.told(0, true, &bench.now));
    assert_eq!(bench.batches.position().window, None);
}

#[test]
fn final_call_that_is_not_made_is_retried_until_the_window_is_too_old() {
    let settings = MappingSettings { retries_max: Some(0), age_max_s: Some(100), ..plain() };
    let mut bench = ended_window(settings, &json!({}));
    for _ in 0..2 {
        assert_eq!(bench.called(), Some(Vec::new()));
        bench.answer(Answer::NotCalled);
        bench.wait(60);
    }
    assert_eq!(bench.told().condition, Condition::RecordAgeExceeded);
}

#[test]
fn open_window_gets_its_final_call_when_windows_are_turned_off() {
    let position = ended_window(plain(), &json!({"n": 1})).batches.position();
    let mut bench = Bench::from(MappingSettings { parallelization: 2, ..plain() }, position);
    bench.take(2..=3);
    let actions = bench.batches.poll(&bench.now);
    let [Action::Call { event, records: 0, .. }] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(serde_json::from_slice::<Json>(event).expect("JSON")["state"], json!({"n": 1}));
    bench.succeed();
    assert_eq!(bench.batches.poll(&bench.now).len(), 2);
}
