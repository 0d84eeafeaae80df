//! What a partition in several regions says of itself, and what bounds its work for them.

use super::*;
use crate::Close;

#[test]
fn a_partition_stays_awake_exactly_while_a_region_lacks_something() {
    let mut world = World::of(&table(false, false));
    let owes = |world: &World| world.0[0].replica.state.owes_consumers();
    assert!(owes(&world), "nothing is copied yet");
    world.exchange_all();
    assert!(!owes(&world));
    world.write(0, "put a=1");
    world.send_all(0, 1);
    assert!(owes(&world), "one of two has it");
    world.send_all(0, 2);
    assert!(!owes(&world));
    world.write(0, "put a=2");
    world.0[0].write(&Close.into()).expect("nothing is in the way");
    assert!(!owes(&world) && world.0[0].replica.state.regions().next().is_none(), "its table is gone");
}

#[test]
fn no_watermark_is_given_while_older_writes_may_follow() {
    let mut world = World::of(&table(false, false));
    world.exchange_all();
    (0..9).for_each(|a| world.write(0, &format!("put a={a} s={}", "x".repeat(100))));
    let feed = world.feed(0, 1);
    assert_eq!((feed.more, feed.watermark_ms), (true, None));
    world.send_all(0, 1);
    assert!(world.feed(0, 1).watermark_ms.is_some());
    let Command::Put(put) = command("put a=1") else { panic!("it is a put") };
    let transaction = TransactionId { birth: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let home = Place { table: TABLE, token: Token::MIN };
    let prepare = Prepare { transaction, home, writes: vec![TransactionWrite::Put(put)], request: None };
    world.0[0].write(&prepare.into()).expect("nothing is in the way");
    assert_eq!(world.feed(0, 1).watermark_ms, None, "the transaction may be decided already");
}

#[test]
fn regions_that_are_in_flight_count_until_they_are_applied() {
    let mut leader = Leader::of(table(false, false));
    leader.evaluate(&command("put a=1"));
    let first = leader.propose().expect("a write waits");
    leader.evaluate(&replicate(0, 1));
    let second = leader.propose().expect("the regions wait");
    leader.commit(&first);
    let merged = leader.evaluate(&Merge { items: Vec::new() }.into());
    assert_eq!((merged.reply.is_ok(), merged.based_on), (true, Some(second.number)));
    leader.commit(&second);
    let merged = leader.evaluate(&Merge { items: Vec::new() }.into());
    assert_eq!((merged.reply.is_ok(), merged.based_on), (true, None));
}

#[test]
fn one_merge_is_bounded_by_bytes_and_never_by_a_full_stream() {
    let mut world = World::of(&table(false, true));
    world.exchange_all();
    let text = "x".repeat(MERGE_BYTES_MAX / 4);
    (0..5).for_each(|a| world.write(0, &format!("put a={a} s={text}")));
    world.write(1, "put a=9");
    world.0[1].replica.state.progress.change_bytes += crate::streams::STREAM_BYTES_MAX;
    assert_eq!(world.0[1].evaluate(&command("put a=8")).reply, Err(Refusal::StreamFull));
    let asked = ReadRegionFeed { region: REGIONS[1], after: None, copied: None, bytes_max: u64::MAX };
    let Ok(Reply::RegionFeed(feed)) = world.0[0].read(&asked.into()) else { panic!("the region is known") };
    let reply = world.0[1].evaluate(&Merge { items: feed.items }.into()).reply;
    let Ok(Reply::Merged(merged)) = reply else { panic!("what another region has accepted is taken: {reply:?}") };
    // Each item is in its row and in its record.
    assert_eq!(merged.busy, [2, 3, 4]);
}

#[test]
fn a_region_that_is_a_moment_behind_keeps_its_records() {
    let mut world = World::of(&table(false, false));
    world.exchange_all();
    world.write(0, &format!("put a=1 s={}", "x".repeat(100_000)));
    assert_eq!(world.0[0].evaluate(&ReleaseLog { region: REGIONS[1] }.into()).effects, None);
}

#[test]
fn late_news_of_a_former_copy_skips_nothing_of_the_next() {
    let mut world = World::of(&table(false, false));
    world.write(1, "put a=1");
    world.send_all(1, 0);
    world.send_all(0, 2);
    world.write(0, "put a=2");
    // It moves the cursor, so it is not passed over as a whole.
    let RegionFeed { up_to, copy, copied, watermark_ms, .. } = world.feed(0, 2);
    let late = MoveRegionFeed { region: REGIONS[2], to: up_to, watermark_ms, copy, copied };
    let left = Replicate { version: 2, region: REGIONS[0], to: [REGIONS[2]].into(), lost: [REGIONS[1]].into() };
    for command in [left.into(), late.into()] {
        world.0[0].write(&command).expect("nothing is in the way");
    }
    world.send_all(0, 2);
    assert_eq!(world.items(2), world.items(0), "what the lost region wrote has come, too");
}

#[test]
fn a_late_list_of_regions_does_not_undo_a_newer_one_that_is_in_flight() {
    let mut leader = hand::joined();
    leader.evaluate(&replicate(0, 3));
    let newer = leader.propose().expect("the regions wait");
    let late = leader.evaluate(&hand::lies_in(2, &[], &[]).into());
    assert_eq!((late.effects, late.based_on), (None, Some(newer.number)));
    leader.commit(&newer);
    assert_eq!(leader.evaluate(&replicate(0, 3)).based_on, None);
    assert!(!changes_nothing(&mut leader, hand::lies_in(4, &[], &[])));
}

#[test]
fn a_fence_refuses_only_clients_writes_and_ends_with_the_next_list_of_regions() {
    let is_unavailable = |reply: Result<Reply, Refusal>| matches!(reply, Err(Refusal::Unavailable(_)));
    let mut leader = hand::joined();
    leader.evaluate(&FenceWrites::UntilReplicate { version: 1 }.into());
    assert!(is_unavailable(leader.write(&command("put a=1"))), "the fence is in flight");
    assert!(is_unavailable(leader.write(&command("delete a=1"))), "the fence is applied");
    assert!(changes_nothing(&mut leader, FenceWrites::UntilReplicate { version: 1 }));
    assert_eq!(checked(&leader.replica).findings, Vec::<String>::new());
    tell(&mut leader, Merge { items: vec![hand::written("put a=2", 500, hand::ONE)] });
    tell(&mut leader, hand::lies_in(2, &[hand::ONE], &[]));
    assert!(
        is_unavailable(leader.write(&FenceWrites::UntilReplicate { version: 1 }.into())),
        "a late fence is refused"
    );
    leader.write(&command("put a=1")).expect("the deletion was taken back");
    assert_ends_with_table(FenceWrites::UntilReplicate { version: 1 });
}

#[test]
fn a_fenced_partition_is_drained_only_when_its_transactions_are_finished() {
    let (mut leader, fence) = (hand::joined(), FenceWrites::UntilReplicate { version: 1 });
    let transaction = TransactionId { birth: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let (home, writes) = (Place { table: TABLE, token: Token::MIN }, vec![TransactionWrite::Put(put("put a=1"))]);
    leader.evaluate(&Prepare { transaction, home, writes, request: None }.into());
    assert!(!tell(&mut leader, fence), "the intent is in flight");
    assert!(!tell(&mut leader, fence), "the intent is applied");
    let committed = Some(leader.replica.state.last_timestamp());
    leader.write(&Finish { transaction, committed }.into()).expect("a fence lets transactions finish");
    assert!(tell(&mut leader, fence));
    assert_eq!(ask(&leader, hand::next_for(hand::ONE)).items.len(), 1);
}

#[test]
fn a_permanent_fence_refuses_writes_and_drains_a_table_without_replicas() {
    let (mut leader, fence) = (Leader::of(table(false, false)), FenceWrites::Permanently);
    let transaction = TransactionId { birth: Timestamp { wall_ms: 1_000, counter: 0, node: 1 }, number: 1 };
    let (home, writes) = (Place { table: TABLE, token: Token::MIN }, vec![TransactionWrite::Put(put("put a=1"))]);
    leader.evaluate(&Prepare { transaction, home, writes, request: None }.into());
    leader.evaluate(&fence.into());
    for stage in ["in flight", "applied"] {
        assert!(matches!(leader.write(&command("put a=2")), Err(Refusal::Unavailable(_))), "the fence is {stage}");
        assert!(!tell(&mut leader, fence), "the transaction is not finished");
    }
    let committed = Some(leader.replica.state.last_timestamp());
    leader.write(&Finish { transaction, committed }.into()).expect("a fence lets transactions finish");
    assert!(tell(&mut leader, fence));
    assert!(changes_nothing(&mut leader, fence));
    assert_eq!(checked(&leader.replica).findings, Vec::<String>::new());
    assert_ends_with_table(fence);
}

#[test]
fn a_late_list_of_regions_does_not_lift_a_permanent_fence() {
    let mut leader = hand::joined();
    tell(&mut leader, FenceWrites::UntilReplicate { version: 1 });
    leader.evaluate(&FenceWrites::Permanently.into());
    for stage in ["in flight", "applied"] {
        tell(&mut leader, hand::lies_in(2, &[hand::ONE], &[]));
        assert!(matches!(leader.write(&command("put a=1")), Err(Refusal::Unavailable(_))), "the fence is {stage}");
    }
}
