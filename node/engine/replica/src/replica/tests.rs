//! Tests of replicas in real Raft groups, through their public interface.

mod bulk_loads;
mod caches;
mod capacity;
mod cleanup;
mod reads;
mod writes;

use super::*;
use crate::{ItemRange, StoredReplica, testing::*};
use stator_catalog::TableDescription;
use stator_commands::items::Count;

/// Returns a state machine that shares the state of a running replica.
fn machine(host: &Host) -> PartitionStateMachine {
    PartitionStateMachine { shared: host.replica.shared.clone(), leads: Arc::default() }
}

/// Returns a test configuration whose Raft group rejects log entries larger than `entry_bytes_max`, to lose proposals
/// without a change of leader.
fn refusing_above(entry_bytes_max: usize) -> Setup {
    let mut setup = Setup::default();
    setup.groups.entry_bytes_max = entry_bytes_max;
    setup
}

fn until_second(last_s: u64) -> Window {
    Window { first_s: 0, last_s }
}

#[tokio::test(start_paused = true)]
async fn replica_reports_its_table_token_range_and_description() {
    let partition = partition_of(TABLE, 8, KeySpan::slice(1, 3));
    let host = Setup { partition: partition.clone(), ..Setup::default() }.single_voter().await;
    assert_eq!((host.replica.table_id(), host.replica.span()), (TABLE, partition.span));
    assert_eq!(host.replica.location(), ItemLocation { table: TABLE, position: partition.span.first });
    let stored = |id| StoredReplica::read(&*host.node.disk, id, Claim::None).unwrap().map(|stored| stored.claim);
    assert_eq!((stored(partition.id), stored(PARTITION)), (Some(Claim::Active(ItemRange::of(&partition))), None));
}

#[tokio::test(start_paused = true)]
async fn closed_replica_fails_pending_and_new_requests() {
    let [leader, ..] = Setup::of(expiring(table())).voters::<3>().await;
    leader.node.isolate();
    let proposed = leader.send(put("a", 1));
    sleep(10 * MS).await;
    let waiting = leader.send(put("b", 1));
    sleep(10 * MS).await;
    let feed_status = leader.replica.feed_status();
    leader.replica.close().await;
    assert!(feed_status.has_changed().unwrap() && feed_status.borrow().closed);
    assert_unavailable(proposed.await);
    assert!(matches!(waiting.await, Err(Refusal::Unavailable(_) | Refusal::NotLeader { .. })));
    assert_unavailable(leader.send(put("c", 1)).await);
    assert_unavailable(leader.send(get("a")).await);
    assert_eq!(leader.replica.applied(|_| ()), None);
    assert!(
        !leader.replica.may_have_expired_items(until_second(9))
            && leader.replica.start_expiry_pass(until_second(9), 9).is_none()
    );
    assert!(leader.node.deps.groups.groups().is_empty());
}

#[tokio::test(start_paused = true)]
async fn replica_recovers_from_durable_rows_and_log_after_a_crash() {
    let host = Setup::default().single_voter().await;
    let first = host.node.request(insert("a", 1));
    let reply = host.submit(first.clone()).await;
    host.node.disk.flush().unwrap();
    host.send(transact(put("b", 2), token("t", 1))).await.unwrap();
    host.replica.close().await;
    let (node, shared) = (host.node.clone(), Arc::downgrade(&host.replica.shared));
    drop(host);
    sleep(SECOND).await;
    assert_eq!(shared.strong_count(), 0, "no task may keep the closed replica alive");
    node.disk.memory.crash(|_| 0);
    let host = Host::open(node, &partition()).await;
    host.wait_for_lease().await;
    assert_eq!((host.number("a").await, host.number("b").await), (Some(1), Some(2)));
    assert_eq!(host.submit(host.node.retry(&first)).await, reply);
}

#[tokio::test(start_paused = true)]
async fn replicas_have_the_same_digest_when_they_have_the_same_rows() {
    let hosts = Setup::default().voters::<3>().await;
    hosts[0].send(put("a", 1)).await.unwrap();
    sleep(SECOND).await;
    hosts[2].node.disk.set(stator_environment::Family::Items, item_key("a"), None);
    let [leader, healthy, damaged] = hosts.map(|host| host.replica.digest().unwrap());
    assert!(leader.position.is_some() && leader == healthy);
    assert!(leader.position == damaged.position && leader.hash != damaged.hash);
}

#[tokio::test(start_paused = true)]
async fn removing_a_partition_durably_deletes_all_its_rows_and_no_others() {
    let node = Node::standalone(1);
    let [before, removed, after] = [0, 1, 2].map(|number| partition_of(TABLE, 6 + number, KeySpan::slice(number, 3)));
    fill(&node, &before, "a");
    fill(&node, &after, "a");
    let others = node.disk.all_rows();
    let state = || StoredReplica::read(&*node.disk, PARTITION, Claim::None).unwrap();
    let (id, claim) = (Some(node.replica_id(PARTITION)), Claim::Active(ItemRange::of(&removed)));
    for is_installing in [false, true] {
        let machine = fill(&node, &removed, "a");
        if is_installing {
            machine.install().unwrap();
        }
        assert_eq!(state(), Some(StoredReplica { id, claim }));
        node.disk.flush().unwrap();
        // Use the claims that a restarted node would read.
        let claims = Claims::default();
        claims.load(&*node.disk).unwrap();
        claims.remove(&*node.disk, &[removed.id]).unwrap();
        node.disk.memory.crash(|_| 0);
        assert_eq!(node.disk.all_rows(), others);
        assert_eq!(state(), None);
    }
    fill(&node, &removed, "a");
    node.disk.set(stator_environment::Family::State, stator_partition::keys::owner_key(PARTITION), None);
    assert_eq!(state(), Some(StoredReplica { id: None, claim }), "rows without a recorded owner keep their claim");
}

#[tokio::test(start_paused = true)]
async fn ttl_scan_finds_items_once_their_expiry_time_is_reached() {
    let host = Setup::of(expiring(table())).single_voter().await;
    let first_due = || (0..200).find(|second| host.replica.may_have_expired_items(until_second(*second)));
    let pass = |second, at_most| host.replica.start_expiry_pass(until_second(second), at_most).unwrap();
    assert_eq!(first_due(), Some(0), "before the first expiry pass, any item may have expired");
    drop(pass(10, 9));
    assert_eq!(first_due(), None);
    for (second, first) in [(100, 100), (150, 100), (50, 50)] {
        host.send(put(&format!("at{second}"), second)).await.unwrap();
        assert_eq!(first_due(), Some(first));
    }
    for (second, count) in [(49, 0), (50, 1), (150, 3)] {
        let due = pass(second, 9).due.clone();
        assert_eq!((due.count, due.row_keys.len() as u64, first_due()), (count, count, Some(50)));
    }
    pass(100, 9).end(2);
    assert_eq!(pass(150, 9).due.count, 1, "the time range of deleted items must not be scanned again");
    host.node.disk.fail();
    assert!(host.replica.start_expiry_pass(until_second(150), 9).is_none() && host.node.must_stop());

    let host = Setup::default().single_voter().await;
    assert!(!host.replica.may_have_expired_items(until_second(150)), "items cannot expire in a table without TTL");
}

#[tokio::test(start_paused = true)]
async fn ttl_scan_respects_its_item_limit_and_fails_on_a_closing_replica() {
    let host = Setup::of(expiring(table())).single_voter().await;
    futures::future::join_all((0..100).map(|number| host.send(put(&format!("a{number}"), 1)))).await;
    let due = host.replica.start_expiry_pass(until_second(1), 1).unwrap().due.clone();
    assert!(due.count == 100 && due.row_keys.len() < 100);
    let shared = host.replica.shared.clone();
    host.node.disk.before_next(move || shared.set_closed());
    assert!(host.replica.start_expiry_pass(until_second(1), 1).is_none());
}

#[tokio::test(start_paused = true)]
async fn partition_state_is_locked_while_rows_are_written_or_a_storage_snapshot_is_taken() {
    let host = Setup::of(expiring(table())).single_voter().await;
    let next_is_locked = || {
        let shared = host.replica.shared.clone();
        host.node.disk.before_next(move || shared.state.is_locked())
    };
    let mut locked = vec![next_is_locked()];
    host.send(Count).await.unwrap();
    locked.push(next_is_locked());
    host.replica.digest().unwrap();
    locked.push(next_is_locked());
    host.replica.start_expiry_pass(until_second(1), 1).unwrap();
    locked.push(next_is_locked());
    host.send(TableDescription { version: 2, ..table() }).await.unwrap();
    assert_eq!(locked.iter_mut().map(|locked| locked.try_recv().unwrap()).collect::<Vec<_>>(), [true; 4]);
}
