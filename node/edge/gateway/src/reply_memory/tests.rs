use super::{slow_readers::CONTENDED_CHECKS_MAX, *};
use futures::{FutureExt, future::AbortHandle};
use prometheus_client::metrics::gauge::Gauge;
use stator_environment::Environment;
use std::{pin::pin, time::Duration};

const MIB: usize = 1 << 20;

/// A pool of 64 MiB, and the gauge of its reserved bytes.
fn pool() -> (Arc<ReplyPool>, Gauge) {
    let reserved = Gauge::default();
    (ReplyPool::new(64 * MIB, reserved.clone()), reserved)
}

fn pending(pool: &Arc<ReplyPool>, length: usize) -> Arc<PendingReply> {
    ReplyMemory::new(pool).finish(length).expect("the reply is not small")
}

#[test]
fn a_small_reply_reserves_nothing_even_when_the_pool_is_full() {
    let (pool, reserved) = pool();
    let _full = pending(&pool, 64 * MIB);
    let memory = ReplyMemory::new(&pool);
    assert_eq!(memory.reserve(SMALL_BYTES_MAX, 16 * MIB), Ok(()));
    assert!(memory.finish(SMALL_BYTES_MAX).is_none());
    assert_eq!(reserved.get(), 64 << 20);
}

#[test]
fn a_reservation_covers_items_and_reply_then_only_the_reply_until_it_is_dropped() {
    let (pool, reserved) = pool();
    let memory = ReplyMemory::new(&pool);
    memory.reserve(12 * MIB, 16 * MIB).unwrap();
    assert_eq!(reserved.get(), 24 << 20);
    let reply = memory.finish(13 * MIB);
    drop(memory);
    assert_eq!(reserved.get(), 13 << 20);
    drop(reply);
    assert_eq!(reserved.get(), 0);
}

#[test]
fn a_large_read_without_room_waits_in_order_while_pages_pass() {
    let (pool, _) = pool();
    let sending = pending(&pool, 30 * MIB);
    let [first, second, page] = [(); 3].map(|()| ReplyMemory::new(&pool));
    assert_eq!(first.reserve(12 * MIB, 16 * MIB), Err(Refusal::Overloaded));
    let mut waiting = pin!(first.wait());
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(second.reserve(2 * MIB, 16 * MIB), Err(Refusal::Overloaded), "it fits, but must not overtake");
    assert_eq!(page.reserve(MIB, PAGE_BYTES_MAX), Ok(()));
    drop(sending);
    assert!(waiting.now_or_never().is_some());
    assert_eq!(first.reserve(40 * MIB, 16 * MIB), Ok(()), "the second attempt is never refused");
}

#[test]
fn a_batch_reserves_before_it_reads_while_the_items_of_its_table_are_large() {
    let (pool, reserved) = pool();
    let read = |bytes| {
        let got = stator_partition::items::Got { item: Some(vec![0; bytes].into()), read_bytes: 0 };
        ReplyMemory::new(&pool).admit_to_batch(TableId(1), Ok(Reply::Got(got)), MIB).unwrap();
    };
    let reserved_ahead = |table| {
        let memory = ReplyMemory::new(&pool);
        memory.reserve_for_batch(TableId(table), 8, 16 * MIB).unwrap();
        reserved.get()
    };
    read(MIB / 4);
    assert_eq!([reserved_ahead(1), reserved_ahead(2)], [4 << 20, 0]);
    read(100);
    assert_eq!(reserved_ahead(1), 0);
}

#[test]
fn a_batch_queues_for_its_estimated_size_first_and_for_its_worst_case_second() {
    let (pool, reserved) = pool();
    let (_steady, sending) = (pending(&pool, 20 * MIB), pending(&pool, 44 * MIB));
    let memory = ReplyMemory::new(&pool);
    memory.reserve_for_batch(TableId(1), 100, 16 * MIB).unwrap();
    let got = stator_partition::items::Got { item: Some(vec![0; 40_000].into()), read_bytes: 0 };
    assert_eq!(memory.admit_to_batch(TableId(1), Ok(Reply::Got(got)), 16 * MIB), Err(Refusal::Overloaded));
    drop(sending);
    assert!(memory.wait().now_or_never().is_some(), "the worst case would not fit");
    memory.reserve_for_batch(TableId(1), 100, 16 * MIB).unwrap();
    assert_eq!(reserved.get(), (20 << 20) + 8_000_000);
    assert_eq!(memory.reserve(15 * MIB, 16 * MIB), Err(Refusal::Overloaded), "an estimate allows no overdraft");
    assert_eq!(memory.state.lock().shortage, Some(32 * MIB));
}

#[test]
fn a_page_that_waits_passes_queued_batches_and_uses_the_whole_pool() {
    let (pool, _) = pool();
    let (_steady, sending) = (pending(&pool, 56 * MIB), pending(&pool, 8 * MIB));
    let mut batch = pin!(pool.reserve(32 * MIB));
    let mut page = pin!(pool.reserve(PAGE_RESERVATION_BYTES));
    assert!(batch.as_mut().now_or_never().is_none() && page.as_mut().now_or_never().is_none());
    drop(sending);
    assert!(batch.as_mut().now_or_never().is_none() && page.now_or_never().is_some());
}

#[test]
fn an_overdraft_ends_when_enough_replies_are_written() {
    let (pool, _) = pool();
    let (_first, second) = (pending(&pool, 60 * MIB), pending(&pool, 6 * MIB));
    let mut waiting = pin!(pool.wait_for_end_of_overdraft());
    assert!(waiting.as_mut().now_or_never().is_none());
    drop(second);
    assert!(waiting.now_or_never().is_some());
}

#[test]
fn a_reply_much_longer_than_its_items_overdraws_only_after_it_has_queued() {
    let (pool, reserved) = pool();
    let memory = ReplyMemory::new(&pool);
    memory.reserve(16 * MIB, 16 * MIB).unwrap();
    assert_eq!(memory.reserve_reply(112 * MIB), Err(Refusal::Overloaded));
    assert!(memory.is_short() && !pool.is_overdrawn());
    assert!(memory.wait().now_or_never().is_some());
    memory.reserve(16 * MIB, 16 * MIB).unwrap();
    assert_eq!(memory.reserve_reply(112 * MIB), Ok(()));
    assert_eq!(reserved.get(), 112 << 20);
    assert_eq!(ReplyMemory::new(&pool).reserve_reply(MIB), Ok(()), "a write must not run again");
}

/// Never yields, so only the test runs the checks.
#[tokio::test]
async fn a_stalled_reader_is_disconnected_and_sooner_when_others_wait() {
    for (is_contended, checks_max) in [(false, 40), (true, CONTENDED_CHECKS_MAX)] {
        let (pool, _) = pool();
        let readers = SlowReaders::new(pool.clone(), Duration::from_secs(20), Default::default());
        let [(stalled, stalled_connection), (moving, moving_connection)] = [(); 2].map(|()| {
            let (reply, connection) = (pending(&pool, 20 * MIB), AbortHandle::new_pair().0);
            readers.watch(&reply, &connection, &Environment::system());
            (reply, connection)
        });
        let mut waiting = pin!(pool.reserve(20 * MIB));
        assert!(!is_contended || waiting.as_mut().now_or_never().is_none());
        for _ in 0..=checks_max {
            assert!(!stalled_connection.is_aborted());
            stalled.advance(1);
            moving.advance(PendingReply::PROGRESS_BYTES);
            assert!(readers.check());
        }
        assert!(stalled_connection.is_aborted() && !moving_connection.is_aborted());
        drop(moving);
        assert!(!readers.check());
    }
}
