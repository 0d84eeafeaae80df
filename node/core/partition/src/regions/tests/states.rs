//! Tests a global table partition's replication status, its limits and its write fences.

use super::*;
use crate::test_helpers::{ask, assert_refused_after_close, changes_nothing, put, run_check, send_write};
use stator_commands::{
    Close,
    regions::{
        FenceWrites, MERGE_BYTES_MAX,
        anti_entropy::{ItemRepair, Repair, RepairAction},
    },
};

#[test]
fn partition_has_unsent_changes_until_every_other_region_has_received_them() {
    let mut fixture = Fixture::of(&table(false, false));
    let owes = |fixture: &Fixture| fixture.0[0].replica.state.has_unconsumed_changes();
    assert!(owes(&fixture), "the initial table copy is still pending");
    fixture.exchange_all();
    assert!(!owes(&fixture));
    fixture.write(0, "put a=1");
    fixture.send_all(0, 1);
    assert!(owes(&fixture), "one of the two regions is still behind");
    fixture.send_all(0, 2);
    assert!(!owes(&fixture));
    fixture.write(0, "put a=2");
    fixture.0[0].write(&Close.into()).expect("closing the partition should succeed");
    assert!(
        !owes(&fixture) && fixture.0[0].replica.state.regions().next().is_none(),
        "a closed partition should have no replication work"
    );
}

#[test]
fn region_is_not_sent_a_watermark_while_writes_are_unsent_or_a_transaction_is_open() {
    let mut fixture = Fixture::of(&table(false, false));
    fixture.exchange_all();
    (0..9).for_each(|a| fixture.write(0, &format!("put a={a} s={}", "x".repeat(100))));
    let feed = fixture.feed(0, 1);
    assert_eq!((feed.more, feed.watermark_ms), (true, None));
    fixture.send_all(0, 1);
    assert!(fixture.feed(0, 1).watermark_ms.is_some());
    let Command::Put(put) = command("put a=1") else { panic!("expected a put command") };
    let transaction = TransactionId { start_ts: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let home = ItemLocation { table: TABLE, position: Token::MIN.start() };
    let prepare = Prepare { transaction, home, writes: vec![TransactionWrite::Put(put)], request: None };
    fixture.0[0].write(&prepare.into()).expect("the prepare should succeed");
    assert_eq!(fixture.feed(0, 1).watermark_ms, None, "an open intent should hold back the watermark");
}

#[test]
fn writes_from_another_region_are_not_acknowledged_until_replication_is_enabled() {
    let mut leader = Leader::of(table(false, false));
    leader.evaluate(&command("put a=1"));
    let first = leader.propose().expect("the put should produce an entry");
    leader.evaluate(&replicate(0, 1));
    let second = leader.propose().expect("the region list should produce an entry");
    leader.commit(&first);
    let merged = leader.evaluate(&Merge { items: Vec::new() }.into());
    assert_eq!((merged.reply.is_ok(), merged.based_on), (true, Some(second.number)));
    leader.commit(&second);
    let merged = leader.evaluate(&Merge { items: Vec::new() }.into());
    assert_eq!((merged.reply.is_ok(), merged.based_on), (true, None));
}

#[test]
fn writes_from_another_region_wait_while_the_stream_is_full_and_are_applied_up_to_a_size_limit() {
    let mut fixture = Fixture::of(&table(false, true));
    fixture.exchange_all();
    let text = "x".repeat(MERGE_BYTES_MAX / 4);
    (0..5).for_each(|a| fixture.write(0, &format!("put a={a} s={text}")));
    fixture.write(1, "put a=9");
    fixture.0[1].replica.state.progress.change_bytes += crate::streams::STREAM_BYTES_MAX;
    assert_eq!(fixture.0[1].evaluate(&command("put a=8")).reply, Err(Refusal::StreamFull));
    let request = ReadRegionFeed { region: REGIONS[1], after: None, copied: None, bytes_max: u64::MAX };
    let Ok(Reply::RegionFeed(feed)) = fixture.0[0].read(&request.into()) else {
        panic!("reading the region feed failed")
    };
    assert_eq!(refusal(&mut fixture.0[1], Merge { items: feed.items.clone() }), Some(Refusal::StreamFull));
    let (key, version) = (put("put a=9").key, Timestamp { wall_ms: 9_000, counter: 0, node: REGIONS[0].0 });
    let repair = ItemRepair { key, expected: version, action: RepairAction::Replace { version, item: None } };
    assert_eq!(refusal(&mut fixture.0[1], Repair { items: vec![repair] }), Some(Refusal::StreamFull));
    fixture.0[1].replica.state.progress.change_bytes -= crate::streams::STREAM_BYTES_MAX;
    let reply = fixture.0[1].evaluate(&Merge { items: feed.items }.into()).reply;
    let Ok(Reply::Merged(merged)) = reply else { panic!("a merge must not be refused: {reply:?}") };
    // Each item counts twice toward the size limit: once in its row and once in its change record.
    assert_eq!(merged.busy, [2, 3, 4]);
}

#[test]
fn change_log_is_kept_for_a_region_that_is_only_slightly_behind() {
    let mut fixture = Fixture::of(&table(false, false));
    fixture.exchange_all();
    fixture.write(0, &format!("put a=1 s={}", "x".repeat(100_000)));
    assert_eq!(fixture.0[0].evaluate(&ReleaseLog { region: REGIONS[1] }.into()).effects, None);
}

#[test]
fn late_progress_update_does_not_affect_a_restarted_table_copy_to_another_region() {
    let mut fixture = Fixture::of(&table(false, false));
    fixture.write(1, "put a=1");
    fixture.send_all(1, 0);
    fixture.send_all(0, 2);
    fixture.write(0, "put a=2");
    // The delayed progress update also advances the change log cursor, so it is not ignored as a no-op.
    let RegionFeed { up_to, copy, copied, watermark_ms, .. } = fixture.feed(0, 2);
    let late = MoveRegionFeed { region: REGIONS[2], to: up_to, watermark_ms, copy, copied };
    let left = Replicate { version: 2, region: REGIONS[0], to: [REGIONS[2]].into(), lost: [REGIONS[1]].into() };
    for command in [left.into(), late.into()] {
        fixture.0[0].write(&command).expect("the command should succeed");
    }
    fixture.send_all(0, 2);
    assert_eq!(fixture.items(2), fixture.items(0), "the lost region's write should have been copied too");
}

#[test]
fn outdated_list_of_regions_is_ignored_even_before_the_newer_list_is_applied() {
    let mut leader = helpers::joined();
    leader.evaluate(&replicate(0, 3));
    let newer = leader.propose().expect("the region list should produce an entry");
    let late = leader.evaluate(&helpers::replicate_to(2, &[], &[]).into());
    assert_eq!((late.effects, late.based_on), (None, Some(newer.number)));
    leader.commit(&newer);
    assert_eq!(leader.evaluate(&replicate(0, 3)).based_on, None);
    assert!(!changes_nothing(&mut leader, helpers::replicate_to(4, &[], &[])));
}

#[test]
fn write_fence_blocks_client_writes_until_the_region_list_is_updated() {
    let is_unavailable = |reply: Result<Reply, Refusal>| matches!(reply, Err(Refusal::Unavailable(_)));
    let mut leader = helpers::joined();
    leader.evaluate(&FenceWrites::UntilReplicate { version: 1 }.into());
    assert!(is_unavailable(leader.write(&command("put a=1"))), "an in-flight fence should block writes");
    assert!(is_unavailable(leader.write(&command("delete a=1"))), "an applied fence should block writes");
    assert!(changes_nothing(&mut leader, FenceWrites::UntilReplicate { version: 1 }));
    assert_eq!(run_check(&leader.replica).findings, Vec::<String>::new());
    send_write(&mut leader, Merge { items: vec![helpers::written("put a=2", 500, helpers::ONE)] });
    send_write(&mut leader, helpers::replicate_to(2, &[helpers::ONE], &[]));
    assert!(
        is_unavailable(leader.write(&FenceWrites::UntilReplicate { version: 1 }.into())),
        "a fence for an outdated region list should be refused"
    );
    leader.write(&command("put a=1")).expect("the new region list should lift the fence");
    assert_refused_after_close(FenceWrites::UntilReplicate { version: 1 });
}

#[test]
fn partition_that_blocks_new_writes_reports_drained_only_after_its_transactions_finish() {
    let (mut leader, fence) = (helpers::joined(), FenceWrites::UntilReplicate { version: 1 });
    let transaction = TransactionId { start_ts: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let (home, writes) =
        (ItemLocation { table: TABLE, position: Token::MIN.start() }, vec![TransactionWrite::Put(put("put a=1"))]);
    leader.evaluate(&Prepare { transaction, home, writes, request: None }.into());
    assert!(!send_write(&mut leader, fence), "an in-flight intent should prevent draining");
    assert!(!send_write(&mut leader, fence), "an applied intent should prevent draining");
    let committed = Some(leader.replica.state.last_timestamp());
    leader.write(&Finish::of(transaction, committed).into()).expect("a fence should let transactions finish");
    assert!(send_write(&mut leader, fence));
    assert_eq!(ask(&leader, helpers::next_for(helpers::ONE)).items.len(), 1);
}

#[test]
fn prepared_transaction_can_finish_after_new_writes_are_permanently_blocked() {
    let (mut leader, fence) = (Leader::of(table(false, false)), FenceWrites::Permanently);
    let transaction = TransactionId { start_ts: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let (home, writes) =
        (ItemLocation { table: TABLE, position: Token::MIN.start() }, vec![TransactionWrite::Put(put("put a=1"))]);
    leader.evaluate(&Prepare { transaction, home, writes, request: None }.into());
    leader.evaluate(&fence.into());
    for ctx in ["in flight", "applied"] {
        assert!(matches!(leader.write(&command("put a=2")), Err(Refusal::Unavailable(_))), "the fence is {ctx}");
        assert!(!send_write(&mut leader, fence), "an open transaction should prevent draining");
    }
    let committed = Some(leader.replica.state.last_timestamp());
    leader.write(&Finish::of(transaction, committed).into()).expect("a fence should let transactions finish");
    assert!(send_write(&mut leader, fence));
    assert!(changes_nothing(&mut leader, fence));
    assert_eq!(run_check(&leader.replica).findings, Vec::<String>::new());
    assert_refused_after_close(fence);
}

#[test]
fn permanently_blocked_writes_stay_blocked_when_a_late_region_list_update_arrives() {
    let mut leader = helpers::joined();
    send_write(&mut leader, FenceWrites::UntilReplicate { version: 1 });
    leader.evaluate(&FenceWrites::Permanently.into());
    for ctx in ["in flight", "applied"] {
        send_write(&mut leader, helpers::replicate_to(2, &[helpers::ONE], &[]));
        assert!(matches!(leader.write(&command("put a=1")), Err(Refusal::Unavailable(_))), "the fence is {ctx}");
    }
}
