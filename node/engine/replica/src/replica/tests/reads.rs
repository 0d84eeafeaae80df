//! Tests of reads: which replicas serve them, which data they see, and how stream reads wait for records.

use super::*;
use futures::future::join_all;
use stator_catalog::StreamStatus;
use stator_changelog::SequenceNumber;
use stator_commands::{
    Close,
    archive::ArchiveBarrier,
    caches::Load,
    items::{ItemsAs, Page, PageRange},
    streams::{DescribeShards, ReadShard},
};
use stator_environment::{Clock, Family};
use stator_item::IndexNumber;

fn scan(backward: bool) -> Page {
    Page {
        index: IndexNumber::ITEMS,
        range: PageRange::Span(KeySpan::ALL.into()),
        after: None,
        from: None,
        backward,
        items_max: None,
        bytes_max: u64::MAX,
        filter: None,
        projection: None,
        fetch_items: false,
        items_as: ItemsAs::Encoded,
    }
}

/// Returns one command for each way to read the item `a`.
fn reads() -> [Command; 4] {
    [get("a").into(), scan(false).into(), Load::Item(get("a")).into(), Load::Page(Box::new(scan(false))).into()]
}

/// Returns the attribute `n` of each item in a reply.
fn numbers(reply: Reply) -> Vec<i64> {
    match reply {
        Reply::Get(read) => read.item.iter().map(|item| number_of(item)).collect(),
        Reply::Page(page) => page.items.iter().map(|item| number_of(item)).collect(),
        Reply::Loaded(loaded) => numbers(loaded.reply),
        other => panic!("{other:?}"),
    }
}

async fn with_item() -> Host {
    let host = Setup::default().single_voter().await;
    host.send(put("a", 1)).await.unwrap();
    host
}

#[tokio::test(start_paused = true)]
async fn reads_return_cached_and_uncached_rows_and_scans_run_forward_and_backward() {
    let host = with_item().await;
    for read in reads() {
        host.node.disk.flush().unwrap();
        for is_cold in [true, false] {
            let (outcome, time) = timed(host.send(read.clone())).await;
            assert_eq!((outcome.map(numbers), !time.is_zero()), (Ok(vec![1]), is_cold), "{read:?}");
        }
    }
    host.send(put("b", 2)).await.unwrap();
    let in_order = if key("a").position() < key("b").position() { [1, 2] } else { [2, 1] };
    assert_eq!(numbers(host.send(scan(false)).await.unwrap()), in_order);
    assert_eq!(numbers(host.send(scan(true)).await.unwrap()), [in_order[1], in_order[0]]);
}

#[tokio::test(start_paused = true)]
async fn only_strongly_consistent_reads_report_the_pending_write_of_a_prepared_transaction() {
    let host = with_item().await;
    host.send(prepare(put("a", 2), None)).await.unwrap();
    assert!(matches!(host.send(get("a")).await, Ok(Reply::Intended(_))));
    assert_eq!(host.submit(host.node.eventual(get("a"))).await.map(numbers), Ok(vec![1]));
}

#[tokio::test(start_paused = true)]
async fn isolated_leader_serves_strong_reads_only_during_its_lease() {
    for (lease_reads, isolated_for, answers) in [(true, MS, true), (true, 700 * MS, false), (false, MS, false)] {
        let [leader, ..] = Setup::with(Settings { lease_reads, ..Settings::default() }).voters::<3>().await;
        leader.send(put("a", 1)).await.unwrap();
        assert_eq!((leader.number("a").await, leader.send(insert("a", 2)).await), (Some(1), EXISTS));
        leader.node.isolate();
        sleep(isolated_for).await;
        let (read, refused) = (leader.send(get("a")), leader.send(insert("a", 2)));
        if answers {
            assert_eq!((read.await.map(numbers), refused.await), (Ok(vec![1]), EXISTS));
        } else {
            assert_eq!(read.await, Err(Refusal::DeadlinePassed));
            assert_unavailable(refused.await);
            let short_deadline =
                Request { deadline: leader.node.clock.elapsed() + 20 * MS, ..leader.node.request(get("a")) };
            assert_eq!(timed(leader.submit(short_deadline)).await, (Err(Refusal::DeadlinePassed), 20 * MS));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_answers_eventual_reads_once_it_has_caught_up() {
    let mut setup = Setup::default();
    setup.groups.append_bytes_max = 1;
    let [leader, follower, _] = setup.voters().await;
    follower.replica.close().await;
    for number in 1..=20 {
        leader.send(put("a", number)).await.unwrap();
    }
    sleep(3 * SECOND).await;
    let follower = Host::open(follower.node, &partition()).await;
    let first_answer = async {
        loop {
            match follower.submit(follower.node.eventual(get("a"))).await {
                Err(Refusal::Unavailable(_)) => sleep(MS).await,
                outcome => return outcome,
            }
        }
    };
    assert_eq!(timed(first_answer).await.0.map(numbers), Ok(vec![20]));
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_has_lost_its_leader_answers_no_eventual_reads() {
    let [leader, follower, _] = Setup::quiescing().voters().await;
    follower.wait_until_quiescent().await;
    follower.submit(follower.node.eventual(get("a"))).await.unwrap();
    follower.node.isolate();
    follower.node.deps.groups.node_is_dead(leader.node.id);
    assert_unavailable(follower.submit(follower.node.eventual(get("a"))).await);
}

#[tokio::test(start_paused = true)]
async fn isolated_follower_stops_serving_eventual_reads_after_a_few_seconds() {
    let [_leader, follower, _third] = Setup::default().voters().await;
    follower.node.isolate();
    sleep(2 * SECOND).await;
    follower.submit(follower.node.eventual(get("a"))).await.unwrap();
    sleep(4 * SECOND).await;
    assert_unavailable(follower.submit(follower.node.eventual(get("a"))).await);
}

#[tokio::test(start_paused = true)]
async fn eventual_read_on_a_long_quiescent_follower_requires_leader_contact() {
    let [leader, follower, _third] = Setup::quiescing().voters().await;
    follower.wait_until_quiescent().await;
    sleep(100 * SECOND).await;
    follower.submit(follower.node.eventual(get("a"))).await.unwrap();
    assert_ne!(leader.replica.group().activity(), stator_consensus::Activity::Active);
    follower.node.isolate();
    sleep(6 * SECOND).await;
    assert_unavailable(follower.submit(follower.node.eventual(get("a"))).await);
}

#[tokio::test(start_paused = true)]
async fn eventual_read_on_an_isolated_leader_fails_after_five_seconds() {
    for (setup, idle) in [(Setup::default(), SECOND), (Setup::quiescing(), 30 * SECOND)] {
        let [leader, _second, _third] = setup.voters().await;
        sleep(idle).await;
        leader.submit(leader.node.eventual(get("a"))).await.unwrap();
        leader.node.isolate();
        sleep(2 * SECOND).await;
        leader.submit(leader.node.eventual(get("a"))).await.unwrap();
        sleep(4 * SECOND).await;
        assert_unavailable(leader.submit(leader.node.eventual(get("a"))).await);
    }
}

#[tokio::test(start_paused = true)]
async fn eventual_read_on_a_quiescent_leader_with_a_majority_leaves_the_group_quiescent() {
    let [leader, follower, third] = Setup::quiescing().voters().await;
    leader.wait_until_quiescent().await;
    third.node.isolate();
    for _ in 0..3 {
        sleep(100 * SECOND).await;
        leader.submit(leader.node.eventual(get("a"))).await.unwrap();
        for host in [&leader, &follower] {
            assert_ne!(host.replica.group().activity(), stator_consensus::Activity::Active);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn removing_replica_data_during_a_read_is_not_reported_as_missing_or_corrupt_rows() {
    let drops: [fn(&Node, &PartitionStateMachine); 3] = [
        |_, machine| drop(machine.install()),
        |node, machine| {
            machine.shared.set_closed();
            node.deps.claims.remove(&*node.disk, &[PARTITION]).unwrap();
        },
        |node, machine| {
            machine.shared.set_closed();
            node.disk.fail();
        },
    ];
    for (read, drop_rows) in reads().into_iter().flat_map(|read| drops.map(|drop_rows| (read.clone(), drop_rows))) {
        let host = with_item().await;
        let (node, machine) = (host.node.clone(), machine(&host));
        host.node.disk.before_next(move || drop_rows(&node, &machine));
        assert_unavailable(host.send(read).await);
        assert!(!host.node.must_stop());
    }
}

#[tokio::test(start_paused = true)]
async fn table_deleted_during_a_read_is_not_reported_as_empty() {
    for read in [Command::from(get("a")), Load::Item(get("a")).into()] {
        let host = with_item().await;
        let machine = machine(&host);
        host.node.disk.before_next(move || apply(&machine, Close));
        assert_eq!(host.send(read).await, Err(Refusal::NoSuchTable));
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_that_cannot_be_read_stops_the_replica_and_its_node() {
    for command in reads().into_iter().chain([insert("a", 2).into()]) {
        let host = with_item().await;
        host.node.disk.set(Family::Items, item_key("a"), Some("damage"));
        assert_unavailable(host.send(command).await);
        assert!(host.node.must_stop());
        assert_unavailable(host.send(put("b", 1)).await);
        assert_unavailable(host.send(get("b")).await);
    }
}

/// Returns a replica with a stream, and a command that waits up to three seconds for the stream's first record.
async fn with_stream() -> (Host, ReadShard) {
    let host = Setup::of(streamed(table())).single_voter().await;
    let shard = host.replica.ask(DescribeShards { stream: STREAM, after: None, shards_max: 1 }).await.unwrap()[0].id;
    (host, ReadShard { stream: STREAM, shard, from: SequenceNumber(1), records_max: 9, wait_ms: 3_000 })
}

/// Awaits a stream read, and returns the number of records and the time taken.
async fn records(read: impl Future<Output = Outcome>) -> (usize, Duration) {
    match timed(read).await {
        (Ok(Reply::ShardRecords(read)), time) => (read.records.len(), time),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn stream_read_waits_for_a_record_until_its_wait_time_or_deadline() {
    let (host, read) = with_stream().await;
    assert_eq!(records(host.send(ReadShard { wait_ms: 0, ..read.clone() })).await, (0, Duration::ZERO));
    assert_eq!(records(host.send(ReadShard { wait_ms: 9_000, ..read.clone() })).await, (0, 5 * SECOND));
    let waiting = host.send(read.clone());
    sleep(SECOND).await;
    host.send(ArchiveBarrier { at_ms: 1 }).await.unwrap();
    assert_eq!(
        records(waiting).await,
        (0, 2 * SECOND),
        "an update without a record must neither end nor restart the wait"
    );
    let waiting = host.send(read.clone());
    sleep(SECOND).await;
    host.send(put("a", 1)).await.unwrap();
    assert_eq!(records(waiting).await, (1, Duration::ZERO));
    assert_eq!(records(host.send(read)).await, (1, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn stream_read_does_not_wait_at_shard_end_or_on_a_closed_replica() {
    let (host, read) = with_stream().await;
    let mut disabled = TableDescription { version: 2, ..streamed(table()) };
    disabled.streams[0].status = StreamStatus::Disabling;
    host.send(disabled).await.unwrap();
    assert_eq!(records(host.send(read)).await, (0, Duration::ZERO));

    let (host, read) = with_stream().await;
    let waiting = host.send(read);
    sleep(SECOND).await;
    host.replica.close().await;
    assert!(waiting.await.is_err());
}

#[tokio::test(start_paused = true)]
async fn number_of_waiting_stream_reads_is_limited() {
    let (host, read) = with_stream().await;
    for _ in 0..2 {
        let sent: Vec<_> = (0..1_026).map(|_| records(host.send(read.clone()))).collect();
        assert_eq!(join_all(sent).await.iter().filter(|(_, time)| *time == 3 * SECOND).count(), 1_024);
    }
}

#[tokio::test(start_paused = true)]
async fn read_that_waits_for_the_disk_fails_at_its_deadline() {
    let host = Setup::default().single_voter().await;
    host.send(put("a", 1)).await.unwrap();
    for command in reads() {
        host.node.disk.flush().unwrap();
        let request = Request { deadline: host.node.clock.elapsed() + 2 * MS, ..host.node.request(command) };
        assert_eq!(timed(host.submit(request)).await, (Err(Refusal::DeadlinePassed), 2 * MS));
        sleep(SECOND).await;
    }
    assert_eq!(host.number("a").await, Some(1));
}
