//! Tests the two sides of global index maintenance separately: the source (a table partition) and the receiver (an
//! index partition).

use super::*;

fn source() -> Leader {
    Leader::of(described(1, &[BY_N]))
}

fn receiver() -> Leader {
    index_of(&described(1, &[BY_N]), BY_N)
}

fn delivery(after: u64, up_to: u64) -> Command {
    let source = KeySpan::of_tokens(Token(0), Token(99));
    let (start_sequence, after, up_to) = (SequenceNumber(0), SequenceNumber(after), SequenceNumber(up_to));
    Command::Deliver(Box::new(Delivery {
        index: BY_N,
        source,
        start_sequence,
        after,
        up_to,
        changes: Vec::new(),
        page: Vec::new(),
    }))
}

#[test]
fn index_partition_applies_a_batch_only_if_no_earlier_change_is_missing() {
    let mut receiver = receiver();
    for (after, up_to, position) in [(1, 2, 0), (0, 3, 3), (0, 2, 3), (0, 3, 3), (4, 9, 3), (3, 4, 4), (2, 7, 7)] {
        let before = receiver.replica.clone();
        let expected = DeliveryReply { up_to: SequenceNumber(position), ..DeliveryReply::default() };
        assert_eq!(receiver.write(&delivery(after, up_to)), Ok(Reply::Delivered(expected)), "{after} {up_to}");
        let moved = receiver.replica.state.parts.received != before.state.parts.received;
        assert_eq!(
            moved,
            position == up_to && (after, up_to) != (0, 3) || before.state.parts.received.0.is_empty() && moved
        );
    }
    // When two batches of index changes share a Raft entry, the second sees the writes of the first.
    receiver.evaluate(&delivery(7, 8));
    let second = receiver.evaluate(&delivery(8, 9));
    let expected = DeliveryReply { up_to: SequenceNumber(9), ..DeliveryReply::default() };
    assert_eq!(second.reply, Ok(Reply::Delivered(expected)));
    assert!(second.based_on.is_some());
}

#[test]
fn index_batch_consumes_write_units_for_the_index_entries_it_changes() {
    let mut source = source();
    let mut receiver = receiver();
    for (line, units) in [("put a=1 n=1", 1), ("put a=1 n=1 y=5", 0), ("put a=1 n=2", 2), ("delete a=1", 1)] {
        let after = source.replica.state.last_change();
        source.write(&command(line)).expect(line);
        let Ok(Reply::Feed(feed)) =
            source.read(&Command::ReadFeed(ReadFeed { index: BY_N, after: Some(after), backfill: None, bytes_max: 1 }))
        else {
            panic!("reading the index feed failed")
        };
        let Command::Deliver(mut delivery) = delivery(after.0, feed.up_to.0) else { unreachable!() };
        delivery.changes = feed.changes;
        // Backfill rows consume no capacity.
        delivery.page = delivery.changes.iter().filter(|row| row.value.is_some()).cloned().collect();
        let Ok(Reply::Delivered(delivered)) = receiver.write(&Command::Deliver(delivery)) else {
            panic!("the delivery was refused")
        };
        assert_eq!(delivered.units, Units::whole(units), "{line}");
    }
}

#[test]
fn index_partition_accepts_only_index_updates_and_only_until_it_is_deleted() {
    let mut receiver = receiver();
    assert!(matches!(receiver.write(&command("put a=1")), Err(Refusal::Invalid(_))));
    receiver.write(&delivery(0, 3)).unwrap();
    receiver.write(&Command::Close(Close)).unwrap();
    assert!(receiver.replica.state.parts.received.0.is_empty());
    assert_eq!(receiver.write(&delivery(3, 4)), Err(Refusal::NoSuchTable));
}

#[test]
fn full_change_log_refuses_writes_until_the_index_catches_up() {
    let mut source = source();
    source.write(&command("put a=1 n=1")).unwrap();
    assert!(source.replica.state.change_log().kept_bytes() > 0);
    source.replica.state.progress.change_bytes += CHANGE_LOG_BYTES_MAX;
    source.discard_in_flight();
    assert_eq!(source.write(&command("put a=2 n=1")), Err(Refusal::ChangeLogFull));
    assert_eq!(
        source.write(&command("put a=1 n=1")).map(|_| ()),
        Ok(()),
        "a no-op write needs no space in the change log"
    );
    let to = SequenceNumber(1);
    source.write(&Command::MoveFeed(MoveFeed::new(BY_N, to, Backfill::Done))).unwrap();
    source.write(&command("put a=2 n=1")).unwrap();
}

#[test]
fn backfill_counts_items_skipped_for_index_key_violations() {
    let mut source = Leader::of(described(1, &[]));
    for line in ["put a=1 n=1", "put a=2 n=text", "put a=3", "put a=4 s="] {
        source.write(&command(line)).expect(line);
    }
    source.write(&Command::Describe(Box::new(described(2, &[BY_N])))).unwrap();
    let Ok(Reply::Feed(feed)) =
        source.read(&Command::ReadFeed(ReadFeed { index: BY_N, after: None, backfill: None, bytes_max: 1 }))
    else {
        panic!("reading the index feed failed")
    };
    let (page, backfill) = feed.page.expect("the feed should contain a backfill page");
    assert_eq!((page.len(), feed.key_violations, backfill), (1, 1, Backfill::Done));
}

#[test]
fn deleting_an_index_removes_its_cursor_and_undelivered_change_records() {
    let mut source = source();
    source.write(&command("put a=1 n=1")).unwrap();
    assert!(source.replica.state.changes().is_some());
    let mut without = described(2, &[BY_N]);
    without.global_indexes[0].status = IndexStatus::Deleting;
    source.write(&Command::Describe(Box::new(without))).unwrap();
    assert_eq!(source.replica.state.changes(), None);
    source.write(&command("put a=1 n=2")).unwrap();
    assert_eq!(source.replica.state.changes(), None, "no change records should be kept without a consumer");
    let read = Command::ReadFeed(ReadFeed { index: BY_N, after: None, backfill: None, bytes_max: 1 });
    assert!(source.read(&read).is_err());
}

#[test]
fn index_keys_of_wrong_type_are_refused() {
    let mut source = Leader::of(described(1, &[BY_N, BY_SI]));
    for (line, refusal) in [
        (
            "put a=1 n=text",
            "One or more parameter values were invalid: Type mismatch for Index Key n Expected: N Actual: S \
             IndexName: by_n",
        ),
        (
            "update a=1 SET s = :5",
            "One or more parameter values were invalid: Type mismatch for Index Key s Expected: S Actual: N \
             IndexName: by_si",
        ),
    ] {
        assert_eq!(source.write(&command(line)), Err(Refusal::Invalid(refusal.to_owned())), "{line}");
    }
    let Ok(Reply::Written(written)) = source.write(&command("put a=1 n=1 s=p")) else { panic!("the put was refused") };
    assert_eq!(written.global_writes.len(), 1, "the item should be in exactly one index: {written:?}");
    let start_ts = Timestamp { wall_ms: 1, counter: 0, node: 0 };
    assert!(source.replica.state.last_timestamp() > start_ts);
}

#[test]
fn index_hash_key_has_the_same_size_limit_as_a_table_hash_key() {
    let mut source = Leader::of(described(1, &[NEAR]));
    for (more, is_accepted) in [(0, true), (1, false), (100, false)] {
        let line = format!("put a=1 s={}", "x".repeat(size::HASH_KEY_BYTES_MAX + more));
        assert_eq!(source.write(&command(&line)).is_ok(), is_accepted, "key is {more} bytes over the limit");
    }
}

#[test]
fn write_reply_lists_the_resulting_global_index_writes() {
    let mut source = Leader::of(described(1, &[BY_SI]));
    // Expected for each index write: whether the index entry exists before the write, and whether it exists after.
    for (line, expected) in [
        ("put a=1 s=p i=1 x=1", &[(false, true)][..]),
        ("put a=1 s=p i=1 x=1 z=1", &[]),
        ("put a=1 s=p i=1 x=1 y=1", &[(true, true)]),
        ("put a=1 s=p i=1 x=2 y=1", &[(true, false), (false, true)]),
        ("put a=1", &[(true, false)]),
    ] {
        let Ok(Reply::Written(written)) = source.write(&command(line)) else { panic!("{line} is refused") };
        let actual: Vec<_> =
            written.global_writes.iter().map(|write| (write.old_bytes > 0, write.new_bytes > 0)).collect();
        assert_eq!(actual, expected, "{line}");
    }
}

#[test]
fn partition_reports_pending_work_only_while_a_global_index_lags_behind_it() {
    let mut source = Leader::of(described(1, &[]));
    let state = |source: &Leader| {
        (source.replica.state.feeds().next().is_some(), source.replica.state.has_unconsumed_changes())
    };
    let move_to = |source: &mut Leader, to| {
        source.write(&MoveFeed::new(BY_N, SequenceNumber(to), Backfill::Done).into()).unwrap();
    };
    assert_eq!(state(&source), (false, false));
    source.write(&Command::Describe(Box::new(described(2, &[BY_N])))).unwrap();
    assert_eq!(state(&source), (true, true), "the backfill is still pending");
    move_to(&mut source, 0);
    assert_eq!(state(&source), (true, false));
    source.write(&command("put a=1 n=1")).unwrap();
    assert_eq!(state(&source), (true, true), "one change record is not delivered yet");
    move_to(&mut source, 1);
    assert_eq!(state(&source), (true, false));
}

#[test]
fn index_lag_of_100_mib_does_not_throttle_writes() {
    let mut source = source();
    source.write(&command("put a=1 n=1")).unwrap();
    source.replica.state.progress.change_bytes += 100 << 20;
    assert_eq!(source.evaluate(&command("put a=2 n=1")).reply.map(|_| ()), Ok(()));
}

#[test]
fn index_batch_that_overlaps_an_earlier_one_applies_only_the_new_changes() {
    let (mut source, mut receiver) = (source(), receiver());
    source.write(&command("put a=1 n=1")).unwrap();
    source.write(&command("put a=2 n=1")).unwrap();
    let read = ReadFeed { index: BY_N, after: None, backfill: None, bytes_max: u64::MAX };
    let Ok(Reply::Feed(feed)) = source.read(&read.into()) else { panic!("reading the index feed failed") };
    receiver.write(&delivery(0, 1)).unwrap();
    let Command::Deliver(mut overlapping) = delivery(0, 2) else { unreachable!() };
    overlapping.changes = feed.changes.clone();
    let rows = receiver
        .evaluate(&Command::Deliver(overlapping))
        .effects
        .expect("the second record is new and should have effects")
        .rows;
    assert_eq!(rows.iter().map(|row| &row.key).collect::<Vec<_>>(), [&feed.changes[1].key]);
}
