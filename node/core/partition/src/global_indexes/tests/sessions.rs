//! Tests `Session`, which sends a table partition's changes to a global index: routing of batches, handling of
//! confirmations, and advancing the cursor.

use super::*;
use stator_commands::global_indexes::SessionError;

const LEFT: Receiver = Receiver { partition: PartitionId(1), span: KeySpan::of_tokens(Token(0), Token(99)) };
const RIGHT: Receiver = Receiver { partition: PartitionId(2), span: KeySpan::of_tokens(Token(100), Token(199)) };
const MERGED: Receiver = Receiver { partition: PartitionId(3), span: KeySpan::of_tokens(Token(0), Token(199)) };
const START_SEQUENCE: SequenceNumber = SequenceNumber(1);

fn receivers() -> [Receiver; 2] {
    [LEFT, RIGHT]
}

/// Returns a sender of index changes (`Session`) that has delivered all changes up to sequence number 3.
fn session(backfill: Backfill) -> Session {
    Session::new(range(5, 6), FeedStatus { index: BY_N, cursor: SequenceNumber(3), backfill })
}

fn rows_at(tokens: &[u64]) -> Vec<IndexRow> {
    tokens.iter().map(|token| index_row(0, *token, None)).collect()
}

fn positions(of: &[(Receiver, u64)]) -> Positions {
    let mut positions = Positions::default();
    of.iter().for_each(|(receiver, to)| positions.raise(receiver.span, SequenceNumber(*to)));
    positions
}

/// Returns a batch of index changes with one change for each partition key hash in `tokens`.
fn feed(after: u64, up_to: u64, tokens: &[u64]) -> Feed {
    let (after, up_to, changes) = (SequenceNumber(after), SequenceNumber(up_to), rows_at(tokens));
    Feed {
        start_sequence: START_SEQUENCE,
        delivered: positions(&[(MERGED, 3)]).into(),
        after,
        up_to,
        changes,
        last_change: up_to,
        page: None,
        key_violations: 0,
        oldest: None,
        more: false,
    }
}

fn sent(after: u64, up_to: u64, tokens: &[u64]) -> Delivery {
    let Feed { start_sequence, after, up_to, changes, .. } = feed(after, up_to, tokens);
    Delivery { index: BY_N, source: range(5, 6), start_sequence, after, up_to, changes, page: Vec::new() }
}

fn confirm(session: &mut Session, receiver: Receiver, up_to: u64) -> Result<(), SessionError> {
    session.confirm(receiver.partition, SequenceNumber(up_to))
}

fn moved(to: u64, backfill: Backfill, delivered: &[(Receiver, u64)]) -> Option<MoveFeed> {
    Some(MoveFeed { index: BY_N, to: SequenceNumber(to), backfill, delivered: positions(delivered) })
}

#[test]
fn index_replication_advances_only_after_every_index_partition_confirms_its_batch() {
    let (mut session, all) = (session(Backfill::Done), receivers());
    assert_eq!((session.is_ahead(), session.save()), (false, None));
    let deliveries = session.deliver(feed(3, 5, &[20, 110, 10]), &all);
    assert_eq!(deliveries, Ok(vec![(LEFT, sent(3, 5, &[20, 10])), (RIGHT, sent(3, 5, &[110]))]));
    confirm(&mut session, LEFT, 5).unwrap();
    confirm(&mut session, LEFT, 0).expect("an unexpected confirmation should be ignored");
    assert_eq!((session.is_waiting(), session.position()), (true, SequenceNumber(3)));
    confirm(&mut session, RIGHT, 5).unwrap();
    assert_eq!((session.is_waiting(), session.is_done_unsaved()), (false, false));
    assert_eq!(session.save(), moved(5, Backfill::Done, &[(MERGED, 5)]));
    assert_eq!(
        session.read(77),
        ReadFeed { index: BY_N, after: Some(SequenceNumber(5)), backfill: Some(Backfill::Done), bytes_max: 77 }
    );

    assert_eq!(session.deliver(feed(5, 7, &[10]), &all), Ok(vec![(LEFT, sent(5, 7, &[10]))]));
    assert_eq!(session.save(), None, "the cursor must not move while a batch is in flight");
    confirm(&mut session, LEFT, 7).unwrap();
    assert_eq!(session.save(), moved(7, Backfill::Done, &[(LEFT, 7), (RIGHT, 5)]), "the right one needs nothing");
    session.saved();
    assert_eq!((session.is_ahead(), session.save()), (false, None));

    let next = Feed { delivered: positions(&[(LEFT, 7), (RIGHT, 5)]).into(), ..feed(7, 8, &[10, 110]) };
    assert_eq!(session.deliver(next, &all), Ok(vec![(LEFT, sent(7, 8, &[10])), (RIGHT, sent(5, 8, &[110]))]));
    assert_eq!(confirm(&mut session, RIGHT, 4), Err(SessionError::Gap), "the receiver has lost a delivery");
}

#[test]
fn change_is_delivered_only_to_its_index_partition_however_many_there_are() {
    for count in [1, 32] {
        let of = |number| Receiver { partition: PartitionId(number), span: KeySpan::slice(number, count) };
        let (mut session, all) = (session(Backfill::Done), (0..count).map(of).collect::<Vec<_>>());
        // The first batch of a successor goes to all of them, so that their replicas can be checked.
        let first = Feed { delivered: Default::default(), ..feed(3, 3, &[]) };
        assert_eq!(session.deliver(first, &all).unwrap().len(), all.len());
        all.iter().for_each(|receiver| confirm(&mut session, *receiver, 3).unwrap());
        let delivered = std::sync::Arc::new(session.save().unwrap().delivered);

        let mut session = self::session(Backfill::Done);
        for (after, tokens, expected) in [(3, &[10][..], vec![(all[0], sent(3, 4, &[10]))]), (4, &[], Vec::new())] {
            let feed = Feed { delivered: delivered.clone(), ..feed(after, after + 1, tokens) };
            assert_eq!(session.deliver(feed, &all), Ok(expected));
            confirm(&mut session, all[0], after + 1).unwrap();
        }
        assert_eq!(session.save(), moved(5, Backfill::Done, &[(all[0], 4)]));
    }
}

#[test]
fn bypass_skips_the_tokens_that_have_missed_a_batch_and_saves_nothing() {
    let (mut session, all) = (session(Backfill::Done), receivers());
    assert!(session.bypass().is_none());
    session.deliver(feed(3, 4, &[10, 110]), &all).unwrap();
    assert!(session.bypass().unwrap().skips_all(&all));
    confirm(&mut session, LEFT, 4).unwrap();
    let mut bypass = session.bypass().unwrap();
    assert_eq!(bypass.deliver(feed(4, 5, &[10, 110]), &all), Ok(vec![(LEFT, sent(4, 5, &[10]))]));
    confirm(&mut bypass, LEFT, 5).unwrap();
    assert_eq!((bypass.position().0, bypass.save()), (5, None));
    // The left tokens miss a batch while they are merged with the right ones.
    assert_eq!(bypass.deliver(feed(5, 6, &[10]), &[MERGED]), Ok(Vec::new()));
    assert_eq!(bypass.deliver(feed(6, 7, &[10]), &all), Ok(Vec::new()));
}

#[test]
fn index_delivery_fails_if_a_partition_is_listed_with_its_successor() {
    assert_eq!(session(Backfill::Done).deliver(feed(3, 4, &[10, 110]), &[LEFT, MERGED]), Err(SessionError::Overlap));
}

#[test]
fn backfill_advances_only_if_all_affected_index_partitions_applied_the_page() {
    let (mut session, all) = (session(Backfill::UpTo(Bytes::new())), receivers());
    let further = Backfill::UpTo("further".into());
    let paged = Feed { page: Some((rows_at(&[10]), further.clone())), ..feed(3, 4, &[20, 110]) };
    let of_left = Delivery { page: rows_at(&[10]), ..sent(3, 4, &[20]) };
    assert_eq!(session.deliver(paged, &all), Ok(vec![(LEFT, of_left), (RIGHT, sent(3, 4, &[110]))]));
    confirm(&mut session, RIGHT, 5).expect("a receiver that got no backfill rows may be ahead");
    let mut overtaken = session.clone();
    confirm(&mut overtaken, LEFT, 5).expect("the change records should count even though the page was ignored");
    assert_eq!((overtaken.position().0, overtaken.pages_delivered()), (4, Backfill::UpTo(Bytes::new())));
    assert_eq!(confirm(&mut session.clone(), LEFT, 3), Err(SessionError::Gap));
    confirm(&mut session, LEFT, 4).unwrap();

    // A batch without backfilled items does not reset the backfill's progress.
    assert_eq!(session.deliver(feed(4, 4, &[]), &all), Ok(Vec::new()));
    assert_eq!((session.read(1).backfill, session.save()), (Some(further.clone()), moved(4, further, &[(MERGED, 4)])));
    session.saved();
    assert_eq!((session.is_done_unsaved(), session.is_ahead()), (false, false));
    session.deliver(Feed { page: Some((Vec::new(), Backfill::Done)), ..feed(4, 4, &[]) }, &all).unwrap();
    assert_eq!(session.save(), moved(4, Backfill::Done, &[]));
}

#[test]
fn backfill_is_done_only_when_all_changes_made_before_its_last_page_are_delivered() {
    let (mut session, all) = (session(Backfill::UpTo(Bytes::new())), receivers());
    let last = Feed { page: Some((Vec::new(), Backfill::Done)), last_change: SequenceNumber(6), ..feed(3, 4, &[]) };
    for (feed, is_done) in [(last, false), (feed(4, 5, &[]), false), (feed(5, 6, &[]), true)] {
        session.deliver(Feed { more: true, ..feed }, &all).unwrap();
        assert_eq!((session.read(1).backfill, session.is_done_unsaved()), (Some(Backfill::Done), is_done));
    }
}

#[test]
fn backfill_finishes_even_if_writes_outpace_index_delivery() {
    let mut cluster = Cluster::new();
    let text = "x".repeat(100_000);
    (0..20).for_each(|a| cluster.write(&format!("put a={a} n=1 z={text}")));
    cluster.add_index(BY_N);
    for round in 0..8 {
        // Each round writes more change records than one batch can deliver.
        (0..20).for_each(|a| cluster.write(&format!("update a={a} SET n = :{}", 2 + round % 2)));
        for source in 0..cluster.sources.len() {
            cluster.feed(source, BY_N, 1);
            while !cluster.messages.is_empty() {
                cluster.arrive(0, false, false, true);
            }
            cluster.save(source, BY_N);
        }
        cluster.compare();
        if cluster.sessions.values().all(|(_, session)| session.pages_delivered() == Backfill::Done) {
            cluster.catch_up();
            return cluster.check();
        }
    }
    panic!("the backfill makes no progress");
}

#[test]
fn index_delivery_fails_if_no_index_partition_owns_a_row() {
    let no_token = IndexRow { key: "short".into(), ..index_row(0, 0, None) };
    for feed in [feed(3, 4, &[10, 200]), Feed { changes: vec![no_token], ..feed(3, 4, &[]) }] {
        assert_eq!(session(Backfill::Done).deliver(feed, &receivers()), Err(SessionError::NoReceiver));
    }
}
