use super::{slow_readers::CONTENDED_CHECKS_MAX, *};
use futures::{FutureExt, future::AbortHandle};
use prometheus_client::metrics::gauge::Gauge;
use stator_environment::Environment;
use std::{pin::pin, time::Duration};

const MIB: usize = 1 << 20;

/// Returns a 64 MiB pool and the gauge of its reserved bytes.
fn pool() -> (Arc<ReplyPool>, Gauge) {
    let reserved = Gauge::default();
    (ReplyPool::new(64 * MIB, reserved.clone()), reserved)
}

fn pending(pool: &Arc<ReplyPool>, length: usize) -> Arc<PendingReply> {
    ReplyMemory::new(pool).finish(length).expect("a large reply should hold a reservation")
}

#[test]
fn small_reply_needs_no_reservation_even_when_the_pool_is_full() {
    let (pool, reserved) = pool();
    let _full = pending(&pool, 64 * MIB);
    let memory = ReplyMemory::new(&pool);
    assert_eq!(memory.reserve(SMALL_BYTES_MAX, 16 * MIB), Ok(()));
    assert!(memory.finish(SMALL_BYTES_MAX).is_none());
    assert_eq!(reserved.get(), 64 << 20);
}

#[test]
fn reservation_shrinks_to_the_finished_reply_and_is_released_on_drop() {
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
fn large_reads_wait_for_memory_in_arrival_order_but_query_pages_skip_the_queue() {
    let (pool, _) = pool();
    let sending = pending(&pool, 30 * MIB);
    let [first, second, page] = [(); 3].map(|()| ReplyMemory::new(&pool));
    assert_eq!(first.reserve(12 * MIB, 16 * MIB), Err(Refusal::Overloaded));
    let mut waiting = pin!(first.wait());
    assert!(waiting.as_mut().now_or_never().is_none());
    assert_eq!(
        second.reserve(2 * MIB, 16 * MIB),
        Err(Refusal::Overloaded),
        "the second read fits, but must not overtake the waiting read"
    );
    assert_eq!(page.reserve(MIB, PAGE_BYTES_MAX), Ok(()));
    drop(sending);
    assert!(waiting.now_or_never().is_some());
    assert_eq!(first.reserve(40 * MIB, 16 * MIB), Ok(()), "a read that queued for its worst case must not fail again");
}

#[test]
fn batch_reserves_memory_up_front_if_the_last_item_read_was_large() {
    let (pool, reserved) = pool();
    let read = |bytes| {
        let result = stator_commands::items::GetReply { item: Some(vec![0; bytes].into()), read_bytes: 0 };
        ReplyMemory::new(&pool).admit_to_batch(TableId(1), Ok(Reply::Get(result)), MIB).unwrap();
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
fn batch_read_waits_for_the_maximum_reply_memory_only_after_its_estimate_proves_too_low() {
    let (pool, reserved) = pool();
    let (_steady, sending) = (pending(&pool, 20 * MIB), pending(&pool, 44 * MIB));
    let memory = ReplyMemory::new(&pool);
    memory.reserve_for_batch(TableId(1), 100, 16 * MIB).unwrap();
    let result = stator_commands::items::GetReply { item: Some(vec![0; 40_000].into()), read_bytes: 0 };
    assert_eq!(memory.admit_to_batch(TableId(1), Ok(Reply::Get(result)), 16 * MIB), Err(Refusal::Overloaded));
    drop(sending);
    assert!(
        memory.wait().now_or_never().is_some(),
        "the batch should wait only for its estimate, as its worst case does not fit"
    );
    memory.reserve_for_batch(TableId(1), 100, 16 * MIB).unwrap();
    assert_eq!(reserved.get(), (20 << 20) + 8_000_000);
    assert_eq!(
        memory.reserve(15 * MIB, 16 * MIB),
        Err(Refusal::Overloaded),
        "a batch that queued only for an estimate must not overdraw the pool"
    );
    assert_eq!(memory.state.lock().shortage, Some(32 * MIB));
}

#[test]
fn query_page_gets_memory_before_waiting_batch_reads_and_may_use_the_whole_pool() {
    let (pool, _) = pool();
    let (_steady, sending) = (pending(&pool, 56 * MIB), pending(&pool, 8 * MIB));
    let mut batch = pin!(pool.reserve(32 * MIB));
    let mut page = pin!(pool.reserve(PAGE_RESERVATION_BYTES));
    assert!(batch.as_mut().now_or_never().is_none() && page.as_mut().now_or_never().is_none());
    drop(sending);
    assert!(batch.as_mut().now_or_never().is_none() && page.now_or_never().is_some());
}

#[test]
fn waiting_request_resumes_once_sent_replies_bring_memory_use_back_under_the_limit() {
    let (pool, _) = pool();
    let (_first, second) = (pending(&pool, 60 * MIB), pending(&pool, 6 * MIB));
    let mut waiting = pin!(pool.wait_for_end_of_overdraft());
    assert!(waiting.as_mut().now_or_never().is_none());
    drop(second);
    assert!(waiting.now_or_never().is_some());
}

#[test]
fn read_reply_larger_than_the_memory_limit_is_refused_at_first_and_allowed_after_waiting() {
    let (pool, reserved) = pool();
    let memory = ReplyMemory::new(&pool);
    memory.reserve(16 * MIB, 16 * MIB).unwrap();
    assert_eq!(memory.reserve_reply(112 * MIB), Err(Refusal::Overloaded));
    assert!(memory.is_exhausted() && !pool.is_overdrawn());
    assert!(memory.wait().now_or_never().is_some());
    memory.reserve(16 * MIB, 16 * MIB).unwrap();
    assert_eq!(memory.reserve_reply(112 * MIB), Ok(()));
    assert_eq!(reserved.get(), 112 << 20);
    assert_eq!(
        ReplyMemory::new(&pool).reserve_reply(MIB),
        Ok(()),
        "reserving a write's reply must not fail, because a write cannot be repeated"
    );
}

/// The test never yields, so the background task that checks for stalled readers never runs, and only the test's own
/// checks count.
#[tokio::test]
async fn stalled_reader_is_disconnected_sooner_when_requests_wait_for_memory() {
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
