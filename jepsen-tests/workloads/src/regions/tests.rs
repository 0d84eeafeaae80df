use super::*;
use crate::testing::{assert_valid, assert_violation, event, failed, unknown};

const HOME: &str = REGIONS[0];
const AWAY: &str = REGIONS[1];
const LATER: u64 = 2 * CLOCK_SKEW_US;
const END: u64 = 10 * CLOCK_SKEW_US;

fn regions() -> Regions {
    Regions::new("regions".to_owned())
}

fn put(region: &str, key: u64, value: i64) -> (Operation, Answer) {
    (regions().put(region, key, value), Answer::Written(None))
}

fn delete(region: &str, key: u64) -> (Operation, Answer) {
    (regions().delete(region, key), Answer::Written(None))
}

fn items(held: &[(u64, i64)]) -> Vec<Item> {
    let held = held.iter().map(|(key, value)| key_item(*key).into_iter().chain([("v".to_owned(), (*value).into())]));
    held.map(Iterator::collect).collect()
}

fn read(region: &str, key: u64, value: i64) -> (Operation, Answer) {
    (regions().read(region, key), Answer::Item(items(&[(key, value)]).pop()))
}

fn scan(region: &str, held: &[(u64, i64)]) -> (Operation, Answer) {
    let (table, of, consistency) = (regions().arn(region), PageSource::Scan, Consistency::Strong);
    (
        Operation::Page { table, of, consistency, limit: None, after: None },
        Answer::Page { items: items(held), next: None },
    )
}

/// Builds a history from `events` and each region's final items. Adds the cross-region reads that the checker needs to
/// reach a verdict.
fn run(events: Vec<Event>, [home, away]: [&[(u64, i64)]; 2]) -> Vec<Event> {
    let seen =
        [(HOME, AWAY, 100, 1_000), (AWAY, HOME, 101, 1_001)].into_iter().flat_map(|(writer, reader, key, value)| {
            [event(0, 9, put(writer, key, value)), event(10, 19, read(reader, key, value))]
        });
    let all = |held: &[(u64, i64)]| [held, &[(100, 1_000), (101, 1_001)]].concat();
    let scans = [event(END, END + 9, scan(HOME, &all(home))), event(END, END + 9, scan(AWAY, &all(away)))];
    seen.chain(events).chain(scans).collect()
}

fn both(events: Vec<Event>, held: &[(u64, i64)]) -> Vec<Event> {
    run(events, [held, held])
}

#[test]
fn regions_converged_on_the_last_writes_are_accepted() {
    assert_valid(&regions(), &both(Vec::new(), &[]));
    assert_valid(&regions(), &both(vec![event(20, 29, put(HOME, 1, 1)), event(30, 39, put(HOME, 1, 2))], &[(1, 2)]));
    assert_valid(&regions(), &both(vec![event(20, 29, put(HOME, 1, 1)), event(30, 39, delete(HOME, 1))], &[]));
    // Either write may win if they overlap, or if they happen in different regions at about the same time.
    for final_state in [1, 2] {
        assert_valid(
            &regions(),
            &both(vec![event(20, 29, put(HOME, 1, 1)), event(25, 39, put(HOME, 1, 2))], &[(1, final_state)]),
        );
        assert_valid(
            &regions(),
            &both(vec![event(20, 29, put(HOME, 1, 1)), event(40, 49, put(AWAY, 1, 2))], &[(1, final_state)]),
        );
    }
    // A write without a response may take effect, even after a later write, or have no effect.
    for final_state in [&[(1, 1)][..], &[(1, 2)]] {
        assert_valid(
            &regions(),
            &both(vec![event(30, 39, put(HOME, 1, 1)), unknown(20, put(HOME, 1, 2).0)], final_state),
        );
        assert_valid(
            &regions(),
            &both(vec![event(20, 29, put(HOME, 1, 1)), unknown(30, put(HOME, 1, 2).0)], final_state),
        );
    }
}

#[test]
fn diverged_regions_are_a_violation() {
    let written = || vec![event(20, 29, put(HOME, 1, 1)), event(20, 29, put(AWAY, 1, 2))];
    assert_violation(&regions(), &run(written(), [&[(1, 1)], &[(1, 2)]]));
    assert_violation(&regions(), &run(written(), [&[(1, 1)], &[]]));
    assert_violation(&regions(), &run(Vec::new(), [&[], &[(1, 1)]]));
}

#[test]
fn older_write_winning_within_one_region_is_a_violation() {
    let written = || vec![event(20, 29, put(HOME, 1, 1)), event(30, 39, put(HOME, 1, 2))];
    assert_violation(&regions(), &both(written(), &[(1, 1)]));
    // The older write must also lose if the other region wrote to the key concurrently.
    let between = [written(), vec![event(30, 39, put(AWAY, 1, 3))]].concat();
    assert_violation(&regions(), &both(between, &[(1, 1)]));
}

#[test]
fn much_older_write_winning_across_regions_is_a_violation() {
    let written = vec![event(20, 29, put(HOME, 1, 1)), event(LATER, LATER + 9, put(AWAY, 1, 2))];
    assert_valid(&regions(), &both(written.clone(), &[(1, 2)]));
    assert_violation(&regions(), &both(written, &[(1, 1)]));
}

#[test]
fn final_value_never_written_is_a_violation() {
    assert_violation(&regions(), &both(Vec::new(), &[(1, 1)]));
    assert_violation(&regions(), &both(vec![failed(20, 29, put(HOME, 1, 1).0)], &[(1, 1)]));
    assert_violation(&regions(), &both(vec![event(20, 29, put(HOME, 1, 1))], &[(1, 2)]));
}

#[test]
fn lost_or_resurrected_item_is_a_violation() {
    assert_violation(&regions(), &both(vec![event(20, 29, put(HOME, 1, 1))], &[]));
    assert_violation(&regions(), &both(vec![event(20, 29, delete(HOME, 1)), event(30, 39, put(HOME, 1, 1))], &[]));
    assert_violation(
        &regions(),
        &both(vec![event(20, 29, put(HOME, 1, 1)), event(30, 39, delete(HOME, 1))], &[(1, 1)]),
    );
    let deleted_elsewhere = vec![event(20, 29, put(HOME, 1, 1)), event(LATER, LATER + 9, delete(AWAY, 1))];
    assert_violation(&regions(), &both(deleted_elsewhere, &[(1, 1)]));
}

#[test]
fn check_is_undecided_if_no_read_saw_a_replicated_write_or_a_final_scan_is_missing() {
    let undecided = |history: &[Event]| {
        let result = regions().check(history);
        assert!(result.violations.is_empty() && !result.undecided.is_empty(), "{result:#?}");
    };
    let whole = both(Vec::new(), &[]);
    undecided(&[]);
    // In the first case, no read saw a write from the other region. In the second, one region's final Scan is missing.
    undecided(
        &whole.iter().filter(|event| !matches!(event.operation, Operation::Get { .. })).cloned().collect::<Vec<_>>(),
    );
    undecided(&whole[..whole.len() - 1]);
}
