//! Each end by itself: what a receiver takes, and what a source keeps, counts and refuses.

use super::*;

fn source() -> Leader {
    Leader::of(described(1, &[BY_N]))
}

fn receiver() -> Leader {
    index_of(&described(1, &[BY_N]), BY_N)
}

fn delivery(after: u64, up_to: u64) -> Command {
    let source = TokenRange { first: Token(0), last: Token(99) };
    let (begun, after, up_to) = (SequenceNumber(0), SequenceNumber(after), SequenceNumber(up_to));
    Command::Deliver(Box::new(Delivery {
        index: BY_N,
        source,
        begun,
        after,
        up_to,
        changes: Vec::new(),
        page: Vec::new(),
    }))
}

#[test]
fn a_delivery_joins_on_or_changes_nothing() {
    let mut receiver = receiver();
    for (after, up_to, stands) in [(1, 2, 0), (0, 3, 3), (0, 2, 3), (0, 3, 3), (4, 9, 3), (3, 4, 4), (2, 7, 7)] {
        let before = receiver.replica.clone();
        let expected = Delivered { up_to: SequenceNumber(stands), ..Delivered::default() };
        assert_eq!(receiver.write(&delivery(after, up_to)), Ok(Reply::Delivered(expected)), "{after} {up_to}");
        let moved = receiver.replica.state.parts.received != before.state.parts.received;
        assert_eq!(
            moved,
            stands == up_to && (after, up_to) != (0, 3) || before.state.parts.received.is_empty() && moved
        );
    }
    // In one entry, the second sees what the first one brings.
    receiver.evaluate(&delivery(7, 8));
    let second = receiver.evaluate(&delivery(8, 9));
    let expected = Delivered { up_to: SequenceNumber(9), ..Delivered::default() };
    assert_eq!(second.reply, Ok(Reply::Delivered(expected)));
    assert!(second.based_on.is_some());
}

#[test]
fn a_delivery_costs_what_its_records_change() {
    let mut source = source();
    let mut receiver = receiver();
    for (line, units) in [("put a=1 n=1", 1), ("put a=1 n=1 y=5", 0), ("put a=1 n=2", 2), ("delete a=1", 1)] {
        let after = source.replica.state.last_change();
        source.write(&command(line)).expect(line);
        let Ok(Reply::Feed(feed)) =
            source.read(&Command::ReadFeed(ReadFeed { index: BY_N, after: Some(after), backfill: None, bytes_max: 1 }))
        else {
            panic!("nothing to bring")
        };
        let Command::Deliver(mut delivery) = delivery(after.0, feed.up_to.0) else { unreachable!() };
        delivery.changes = feed.changes;
        // Rows of a backfill cost nothing.
        delivery.page = delivery.changes.iter().filter(|row| row.value.is_some()).cloned().collect();
        let Ok(Reply::Delivered(delivered)) = receiver.write(&Command::Deliver(delivery)) else { panic!("refused") };
        assert_eq!(delivered.units, Units::whole(units), "{line}");
    }
}

#[test]
fn an_index_takes_no_items_and_ends_with_its_table() {
    let mut receiver = receiver();
    assert!(matches!(receiver.write(&command("put a=1")), Err(Refusal::Invalid(_))));
    receiver.write(&delivery(0, 3)).unwrap();
    receiver.write(&Command::Close(Close)).unwrap();
    assert!(receiver.replica.state.parts.received.is_empty());
    assert_eq!(receiver.write(&delivery(3, 4)), Err(Refusal::NoSuchTable));
}

#[test]
fn a_full_log_throttles_writes_until_the_index_has_it() {
    let mut source = source();
    source.write(&command("put a=1 n=1")).unwrap();
    assert!(source.replica.state.change_log_bytes() > 0);
    source.replica.state.progress.change_bytes += CHANGE_LOG_BYTES_MAX;
    source.begin_anew();
    assert_eq!(source.write(&command("put a=2 n=1")), Err(Refusal::ChangeLogFull));
    assert_eq!(source.write(&command("put a=1 n=1")).map(|_| ()), Ok(()), "what changes nothing logs nothing");
    let to = SequenceNumber(1);
    source.write(&Command::MoveFeed(MoveFeed { index: BY_N, to, backfill: Backfill::Done })).unwrap();
    source.write(&command("put a=2 n=1")).unwrap();
}

#[test]
fn a_backfill_counts_what_it_must_leave_out() {
    let mut source = Leader::of(described(1, &[]));
    for line in ["put a=1 n=1", "put a=2 n=text", "put a=3", "put a=4 s="] {
        source.write(&command(line)).expect(line);
    }
    source.write(&Command::Describe(Box::new(described(2, &[BY_N])))).unwrap();
    let Ok(Reply::Feed(feed)) =
        source.read(&Command::ReadFeed(ReadFeed { index: BY_N, after: None, backfill: None, bytes_max: 1 }))
    else {
        panic!("nothing to bring")
    };
    let (page, backfill) = feed.page.expect("a page of a backfill");
    assert_eq!((page.len(), feed.unfit, backfill), (1, 1, Backfill::Done));
}

#[test]
fn a_feed_ends_with_its_index_and_keeps_nothing() {
    let mut source = source();
    source.write(&command("put a=1 n=1")).unwrap();
    assert!(source.replica.state.changes().is_some());
    let mut without = described(2, &[BY_N]);
    without.global_indexes[0].status = IndexStatus::Deleting;
    source.write(&Command::Describe(Box::new(without))).unwrap();
    assert_eq!(source.replica.state.changes(), None);
    source.write(&command("put a=1 n=2")).unwrap();
    assert_eq!(source.replica.state.changes(), None, "nobody reads it");
    let read = Command::ReadFeed(ReadFeed { index: BY_N, after: None, backfill: None, bytes_max: 1 });
    assert!(source.read(&read).is_err());
}

#[test]
fn index_keys_of_wrong_type_are_refused() {
    let mut source = Leader::of(described(1, &[BY_N, BY_SI]));
    for (line, refusal) in [
        (
            "put a=1 n=text",
            "One or more parameter values were invalid: Type mismatch for Index Key n Expected: N Actual: S IndexName: by_n",
        ),
        (
            "update a=1 SET s = :5",
            "One or more parameter values were invalid: Type mismatch for Index Key s Expected: S Actual: N IndexName: by_si",
        ),
    ] {
        assert_eq!(source.write(&command(line)), Err(Refusal::Invalid(refusal.to_owned())), "{line}");
    }
    let Ok(Reply::Written(written)) = source.write(&command("put a=1 n=1 s=p")) else { panic!("refused") };
    assert_eq!(written.global_writes.len(), 1, "it is in one of them: {written:?}");
    let birth = Timestamp { wall_ms: 1, counter: 0, node: 0 };
    assert!(source.replica.state.last_timestamp() > birth);
}

#[test]
fn index_keys_may_be_as_long_as_a_tables() {
    let mut source = Leader::of(described(1, &[NEAR]));
    for (more, is_taken) in [(0, true), (1, false), (100, false)] {
        let line = format!("put a=1 s={}", "x".repeat(size::HASH_KEY_BYTES_MAX + more));
        assert_eq!(source.write(&command(&line)).is_ok(), is_taken, "{more} bytes beyond the most");
    }
}

#[test]
fn a_write_tells_what_it_comes_to_in_the_index() {
    let mut source = Leader::of(described(1, &[BY_SI]));
    // For each write of an entry: whether there is one before, and after.
    for (line, expected) in [
        ("put a=1 s=p i=1 x=1", &[(false, true)][..]),
        ("put a=1 s=p i=1 x=1 z=1", &[]),
        ("put a=1 s=p i=1 x=1 y=1", &[(true, true)]),
        ("put a=1 s=p i=1 x=2 y=1", &[(true, false), (false, true)]),
        ("put a=1", &[(true, false)]),
    ] {
        let Ok(Reply::Written(written)) = source.write(&command(line)) else { panic!("{line} is refused") };
        let told: Vec<_> =
            written.global_writes.iter().map(|write| (write.old_bytes > 0, write.new_bytes > 0)).collect();
        assert_eq!(told, expected, "{line}");
    }
}

#[test]
fn a_source_stays_awake_exactly_while_its_index_lacks_something() {
    let mut source = Leader::of(described(1, &[]));
    let state = |source: &Leader| (source.replica.state.is_feeding(), source.replica.state.owes_consumers());
    let move_to = |source: &mut Leader, to| {
        source.write(&MoveFeed { index: BY_N, to: SequenceNumber(to), backfill: Backfill::Done }.into()).unwrap();
    };
    assert_eq!(state(&source), (false, false));
    source.write(&Command::Describe(Box::new(described(2, &[BY_N])))).unwrap();
    assert_eq!(state(&source), (true, true), "it is not filled");
    move_to(&mut source, 0);
    assert_eq!(state(&source), (true, false));
    source.write(&command("put a=1 n=1")).unwrap();
    assert_eq!(state(&source), (true, true), "it lacks a record");
    move_to(&mut source, 1);
    assert_eq!(state(&source), (true, false));
}

#[test]
fn an_index_that_is_seconds_behind_throttles_nobody() {
    let mut source = source();
    source.write(&command("put a=1 n=1")).unwrap();
    source.replica.state.progress.change_bytes += 100 << 20;
    assert_eq!(source.evaluate(&command("put a=2 n=1")).reply.map(|_| ()), Ok(()));
}

#[test]
fn of_a_delivery_that_overlaps_only_what_is_new_is_taken() {
    let (mut source, mut receiver) = (source(), receiver());
    source.write(&command("put a=1 n=1")).unwrap();
    source.write(&command("put a=2 n=1")).unwrap();
    let read = ReadFeed { index: BY_N, after: None, backfill: None, bytes_max: u64::MAX };
    let Ok(Reply::Feed(feed)) = source.read(&read.into()) else { panic!("nothing to bring") };
    receiver.write(&delivery(0, 1)).unwrap();
    let Command::Deliver(mut overlapping) = delivery(0, 2) else { unreachable!() };
    overlapping.changes = feed.changes.clone();
    let rows = receiver.evaluate(&Command::Deliver(overlapping)).effects.expect("the second is new").rows;
    assert_eq!(rows.iter().map(|row| &row.key).collect::<Vec<_>>(), [&feed.changes[1].key]);
}

#[test]
fn a_session_tells_each_receiver_once_and_believes_only_whole_answers() {
    let mut source = source();
    source.write(&command("put a=1")).unwrap();
    source.write(&command("put a=2")).unwrap();
    let receivers = [Receiver { partition: PartitionId(9), tokens: TokenRange::ALL }];
    let status = FeedStatus { index: BY_N, cursor: SequenceNumber(0), backfill: Backfill::Done };
    let mut session = Session::new(TokenRange::ALL, status);
    let Ok(Reply::Feed(feed)) = source.read(&session.read(u64::MAX).into()) else { panic!("nothing to bring") };
    assert_eq!(session.deliver(*feed, &receivers), Ok(Vec::new()), "these items are in no index");
    assert_eq!(session.tell_others(&receivers).len(), 1);
    let short = session.clone().confirm(PartitionId(9), SequenceNumber(1));
    assert_eq!(short, Err(crate::global_indexes::SessionError::Gap));
    assert_eq!(session.confirm(PartitionId(9), SequenceNumber(2)), Ok(()));
    assert_eq!(session.tell_others(&receivers), []);
}
