//! Reads: who answers them, what they see, and how those of streams wait.

use super::*;
use futures::future::join_all;
use stator_catalog::StreamStatus;
use stator_changelog::SequenceNumber;
use stator_environment::{Clock, Family};
use stator_item::IndexNumber;
use stator_partition::{
    Close,
    archive::Cut,
    caches::Load,
    items::{ItemsAs, Page, PageRange},
    streams::{ReadShard, ShowShards},
};

fn scan(backward: bool) -> Page {
    Page {
        index: IndexNumber::ITEMS,
        range: PageRange::Tokens(TokenRange::ALL),
        after: None,
        backward,
        items_max: None,
        bytes_max: u64::MAX,
        filter: None,
        projection: None,
        fetch_items: false,
        items_as: ItemsAs::Encoded,
    }
}

/// Every way to the item `a`.
fn reads() -> [Command; 4] {
    [get("a").into(), scan(false).into(), Load::Item(get("a")).into(), Load::Page(Box::new(scan(false))).into()]
}

/// The `n` of the items in a reply.
fn numbers(reply: Reply) -> Vec<i64> {
    match reply {
        Reply::Got(got) => got.item.iter().map(|item| number_of(item)).collect(),
        Reply::Page(page) => page.items.iter().map(|item| number_of(item)).collect(),
        Reply::Loaded(loaded) => numbers(loaded.reply),
        other => panic!("{other:?}"),
    }
}

async fn with_item() -> Host {
    let host = Setup::default().sole().await;
    host.send(put("a", 1)).await.unwrap();
    host
}

#[tokio::test(start_paused = true)]
async fn rows_are_read_from_memory_and_from_the_disk_in_both_directions() {
    let host = with_item().await;
    for read in reads() {
        host.node.disk.flush().unwrap();
        for is_cold in [true, false] {
            let (outcome, time) = timed(host.send(read.clone())).await;
            assert_eq!((outcome.map(numbers), !time.is_zero()), (Ok(vec![1]), is_cold), "{read:?}");
        }
    }
    host.send(put("b", 2)).await.unwrap();
    let in_order = if key("a").token() < key("b").token() { [1, 2] } else { [2, 1] };
    assert_eq!(numbers(host.send(scan(false)).await.unwrap()), in_order);
    assert_eq!(numbers(host.send(scan(true)).await.unwrap()), [in_order[1], in_order[0]]);
}

#[tokio::test(start_paused = true)]
async fn only_strong_reads_meet_intents() {
    let host = with_item().await;
    host.send(prepare(put("a", 2), None)).await.unwrap();
    assert!(matches!(host.send(get("a")).await, Ok(Reply::Intended(_))));
    assert_eq!(host.submit(host.node.eventual(get("a"))).await.map(numbers), Ok(vec![1]));
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_tells_what_it_has_only_under_its_lease() {
    for (lease_reads, cut_for, answers) in [(true, MS, true), (true, 700 * MS, false), (false, MS, false)] {
        let [leader, ..] = Setup::with(Settings { lease_reads, ..Settings::default() }).voters::<3>().await;
        leader.send(put("a", 1)).await.unwrap();
        assert_eq!((leader.number("a").await, leader.send(insert("a", 2)).await), (Some(1), EXISTS));
        leader.node.cut_off();
        sleep(cut_for).await;
        let (read, refused) = (leader.send(get("a")), leader.send(insert("a", 2)));
        if answers {
            assert_eq!((read.await.map(numbers), refused.await), (Ok(vec![1]), EXISTS));
        } else {
            assert_eq!(read.await, Err(Refusal::DeadlinePassed));
            assert_unavailable(refused.await);
            let hasty = Request { deadline: leader.node.clock.elapsed() + 20 * MS, ..leader.node.request(get("a")) };
            assert_eq!(timed(leader.submit(hasty)).await, (Err(Refusal::DeadlinePassed), 20 * MS));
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
    follower.quiescent().await;
    follower.submit(follower.node.eventual(get("a"))).await.unwrap();
    follower.node.cut_off();
    follower.node.parts.groups.node_is_dead(leader.node.id);
    assert_unavailable(follower.submit(follower.node.eventual(get("a"))).await);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_is_cut_off_from_an_active_group_answers_only_for_some_seconds() {
    let [_leader, follower, _third] = Setup::default().voters().await;
    follower.node.cut_off();
    sleep(2 * SECOND).await;
    follower.submit(follower.node.eventual(get("a"))).await.unwrap();
    sleep(4 * SECOND).await;
    assert_unavailable(follower.submit(follower.node.eventual(get("a"))).await);
}

#[tokio::test(start_paused = true)]
async fn eventual_read_on_a_long_quiescent_follower_needs_an_answer_of_its_leader() {
    let [leader, follower, _third] = Setup::quiescing().voters().await;
    follower.quiescent().await;
    sleep(100 * SECOND).await;
    follower.submit(follower.node.eventual(get("a"))).await.unwrap();
    assert_ne!(leader.replica.group().activity(), stator_consensus::Activity::Active);
    follower.node.cut_off();
    sleep(6 * SECOND).await;
    assert_unavailable(follower.submit(follower.node.eventual(get("a"))).await);
}

#[tokio::test(start_paused = true)]
async fn eventual_read_on_a_cut_off_leader_fails_after_five_seconds() {
    for (setup, idle) in [(Setup::default(), SECOND), (Setup::quiescing(), 30 * SECOND)] {
        let [leader, _second, _third] = setup.voters().await;
        sleep(idle).await;
        leader.submit(leader.node.eventual(get("a"))).await.unwrap();
        leader.node.cut_off();
        sleep(2 * SECOND).await;
        leader.submit(leader.node.eventual(get("a"))).await.unwrap();
        sleep(4 * SECOND).await;
        assert_unavailable(leader.submit(leader.node.eventual(get("a"))).await);
    }
}

#[tokio::test(start_paused = true)]
async fn eventual_read_on_a_quiescent_leader_with_a_majority_leaves_the_group_quiescent() {
    let [leader, follower, third] = Setup::quiescing().voters().await;
    leader.quiescent().await;
    third.node.cut_off();
    for _ in 0..3 {
        sleep(100 * SECOND).await;
        leader.submit(leader.node.eventual(get("a"))).await.unwrap();
        for host in [&leader, &follower] {
            assert_ne!(host.replica.group().activity(), stator_consensus::Activity::Active);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rows_that_are_dropped_under_a_read_are_not_told_as_missing_or_damaged() {
    let drops: [fn(&Node, &Machine); 3] = [
        |_, machine| drop(machine.install()),
        |node, machine| {
            machine.shared.set_closed();
            remove(&*node.disk, &partition()).unwrap();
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
async fn a_table_that_is_deleted_under_a_read_is_not_told_as_empty() {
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

/// A replica with a stream, and a read of its first record that waits for three seconds.
async fn with_stream() -> (Host, ReadShard) {
    let host = Setup::of(streamed(table())).sole().await;
    let shard = host.replica.ask(ShowShards { stream: STREAM, after: None, shards_max: 1 }).await.unwrap()[0].id;
    (host, ReadShard { stream: STREAM, shard, from: SequenceNumber(1), records_max: 9, wait_ms: 3_000 })
}

/// How many records come, and after how long.
async fn records(read: impl Future<Output = Outcome>) -> (usize, Duration) {
    match timed(read).await {
        (Ok(Reply::ShardRecords(read)), time) => (read.records.len(), time),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_of_a_stream_waits_for_a_record_but_not_for_longer_than_it_may() {
    let (host, read) = with_stream().await;
    assert_eq!(records(host.send(ReadShard { wait_ms: 0, ..read.clone() })).await, (0, Duration::ZERO));
    assert_eq!(records(host.send(ReadShard { wait_ms: 9_000, ..read.clone() })).await, (0, 5 * SECOND));
    let waiting = host.send(read.clone());
    sleep(SECOND).await;
    host.send(Cut { at_ms: 1 }).await.unwrap();
    assert_eq!(records(waiting).await, (0, 2 * SECOND), "other news neither end the wait nor begin it anew");
    let waiting = host.send(read.clone());
    sleep(SECOND).await;
    host.send(put("a", 1)).await.unwrap();
    assert_eq!(records(waiting).await, (1, Duration::ZERO));
    assert_eq!(records(host.send(read)).await, (1, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_at_the_end_of_a_shard_or_at_a_closed_replica() {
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
async fn only_so_many_reads_wait_at_once() {
    let (host, read) = with_stream().await;
    for _ in 0..2 {
        let sent: Vec<_> = (0..1_026).map(|_| records(host.send(read.clone()))).collect();
        assert_eq!(join_all(sent).await.iter().filter(|(_, time)| *time == 3 * SECOND).count(), 1_024);
    }
}
