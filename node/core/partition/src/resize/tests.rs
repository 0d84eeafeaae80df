use super::*;
use crate::{
    Attempt, Call,
    test_helpers::{refusal, resize, resize_plan, send_write, write_all},
    testing::{Leader, command, table},
};
use stator_catalog::ResizePlan;
use stator_commands::{Close, CommandId, items::IndexCount};
use stator_item::Token;

const MIDDLE: Token = Token(1 << 63);

fn with_items(count: usize) -> Leader {
    let mut leader = Leader::of(table(true, false));
    write_all(&mut leader, (0..count).map(|number| format!("put a={number} r=1 n={number}")));
    leader
}

fn recount(leader: &mut Leader) {
    let mut recount = Recount::new(&leader.replica.state);
    let correction =
        std::iter::repeat_with(|| recount.step(&leader.replica.store, 100).unwrap()).flatten().next().unwrap();
    // Send the correction twice before either is applied, as two leaders' tasks might.
    leader.evaluate(&correction.clone().into());
    send_write(leader, correction);
}

fn items(leader: &Leader) -> IndexCount {
    leader.replica.state.counts()[0]
}

#[test]
fn first_of_retire_and_cancel_in_the_log_decides_a_plan() {
    let mut leader = with_items(1);
    let cancelled = resize_plan(&[&mut leader], Some(MIDDLE.start()));
    assert_eq!(send_write(&mut leader, Resize::Cancel(cancelled.id())), Phase::Idle);
    assert_eq!(send_write(&mut leader, Resize::Prepare(cancelled.clone())), Phase::Idle);
    assert_eq!(send_write(&mut leader, Resize::Retire(cancelled.id())), Phase::Idle);
    let mut later = cancelled.clone();
    later.successors.iter_mut().for_each(|successor| successor.id.0 += 2);
    send_write(&mut leader, Resize::Prepare(later.clone()));
    for stale in [Resize::Cancel(cancelled.id()), Resize::Retire(cancelled.id()), Resize::Prepare(cancelled)] {
        assert!(send_write(&mut leader, stale).is_prepared_for(later.id()));
    }
    assert!(send_write(&mut leader, Resize::Retire(later.id())).is_retired());
    assert!(send_write(&mut leader, Resize::Cancel(later.id())).is_retired());
}

#[test]
fn retired_partition_names_its_successors_and_closes_without_deleting_items() {
    let mut leader = with_items(5);
    let ResizePlan { successors, .. } = resize_plan(&[&mut leader], Some(MIDDLE.start()));
    resize(&mut [&mut leader], Some(MIDDLE));
    for line in ["put a=1 r=2", "get a=1 r=2"] {
        assert_eq!(refusal(&mut leader, command(line)), Some(Refusal::Retired { successors: successors.clone() }));
    }
    let rows = leader.replica.store.family(FamilyKind::Items).count();
    send_write(&mut leader, Close);
    assert_eq!(leader.replica.store.family(FamilyKind::Items).count(), rows);
}

#[test]
fn write_that_is_retried_after_a_split_and_a_merge_is_not_applied_again() {
    let (mut leader, put) = (with_items(200), command("put a=1 r=2"));
    let start_ts = Timestamp { wall_ms: leader.now_ms, counter: 0, node: 1 };
    let retry = Call { id: CommandId(u128::MAX), start_ts, attempt: Attempt::Repeated, command: &put };
    let first = leader.evaluate_as(&Call { attempt: Attempt::First, ..retry });
    let entry = leader.propose().unwrap();
    leader.commit(&entry);
    let [mut left, mut right] = resize(&mut [&mut leader], Some(MIDDLE)).try_into().ok().unwrap();
    let check = |successor: &mut Leader| {
        let repeated = successor.evaluate_as(&retry);
        assert_eq!((repeated.effects, repeated.reply), (None, first.reply.clone()));
    };
    check(&mut left);
    check(&mut right);
    check(&mut resize(&mut [&mut left, &mut right], None)[0]);
}

#[test]
fn estimated_counts_survive_deletes_below_zero_and_become_exact() {
    let mut leader = with_items(40);
    let total = items(&leader);
    let [mut left, mut right] = resize(&mut [&mut leader], Some(MIDDLE)).try_into().ok().unwrap();
    assert_eq!(items(&left).items + items(&right).items, total.items);
    let (mut emptied, mut kept) = (Leader::with(left.replica.clone(), table(true, false)), Vec::new());
    emptied.commands_count = 1_000;
    emptied.replica.state.counts.values_mut().for_each(|count| count.items = 1);
    write_all(&mut emptied, (0..40).map(|number| format!("delete a={number} r=1")));
    assert_eq!(items(&emptied).items, 0);
    recount(&mut emptied);
    assert_eq!((items(&emptied).items, items(&emptied).bytes), (0, 0));
    for successor in [&mut left, &mut right] {
        recount(successor);
        assert!(!has_estimated_counts(&successor.replica.state));
        assert_eq!(crate::test_helpers::run_check(&successor.replica).findings, Vec::<String>::new());
        kept.push(items(successor).bytes);
    }
    assert_eq!(kept.iter().sum::<u64>(), total.bytes);
}

#[test]
fn source_of_a_merge_takes_no_new_settings_once_it_is_prepared() {
    let [mut left, mut right] = resize(&mut [&mut with_items(0)], Some(MIDDLE)).try_into().ok().unwrap();
    let plan = resize_plan(&[&mut left, &mut right], None);
    send_write(&mut left, Resize::Prepare(plan.clone()));
    let newer = stator_catalog::TableDescription { version: 99, ..table(true, false) };
    assert!(matches!(refusal(&mut left, newer.clone()), Some(Refusal::Unavailable(_))));
    send_write(&mut right, newer.clone());
    let settings = |leader: &Leader| crate::test_helpers::ask(leader, DescribeResize).settings;
    assert_ne!(settings(&left), settings(&right));
    send_write(&mut left, Resize::Cancel(plan.id()));
    send_write(&mut left, newer);
    assert_eq!(settings(&left), settings(&right));
}
