//! Tests of restarts, log purging and snapshots in whole groups.

use crate::harness::{DEADLINE, TestCluster, payload, replica, settings, simulate, wait};
use stator_consensus::{ConsensusError, Settings};
use std::time::Duration;

/// Returns settings that purge the log often and retain few entries.
fn purging() -> Settings {
    Settings { purge_interval_ms: 500, log_entries_kept: 10, ..settings() }
}

async fn write(cluster: &TestCluster, leader: u64, numbers: std::ops::Range<u64>) {
    for number in numbers {
        cluster.group(leader).propose(payload(number)).await.expect("the proposal should commit");
    }
}

#[test]
fn restart_of_all_nodes_replays_the_log() {
    simulate(1, async {
        let (mut cluster, leader) = TestCluster::cluster(1, settings(), 3).await;
        write(&cluster, leader, 0..20).await;
        cluster.state(leader).flush();
        write(&cluster, leader, 20..30).await;
        (1..=3).for_each(|number| cluster.crash(number));
        for number in 1..=3 {
            cluster.boot(number);
            cluster.open(number).await;
        }
        cluster.leader(1..=3).await;
        let applied = cluster.applied(1..=3, 30).await;
        assert_eq!(applied, (0..30).map(payload).collect::<Vec<_>>());
    });
}

#[test]
fn log_is_purged_only_up_to_the_last_entry_flushed_by_the_state_machine() {
    simulate(2, async {
        let (cluster, leader) = TestCluster::cluster(2, purging(), 3).await;
        write(&cluster, leader, 0..100).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(
            cluster.log(leader).first(replica(leader)),
            Some(0),
            "the log must not be purged before the state is flushed"
        );
        (1..=3).for_each(|number| cluster.state(number).flush());
        for number in 1..=3 {
            wait("a purge", || cluster.log(number).first(replica(number)).filter(|first| *first > 50)).await;
            let status = cluster.group(number).status().expect("the replica should be running");
            assert!(status.purged < status.durable);
        }
        write(&cluster, leader, 100..110).await;
        cluster.applied(1..=3, 110).await;
    });
}

/// Isolates one follower until the other nodes have purged the entries that it needs. Returns its node number.
async fn leave_behind(cluster: &TestCluster, leader: u64) -> u64 {
    let behind = (1..=3).find(|number| *number != leader).expect("the group should have a follower");
    cluster.isolate(behind);
    for chunk in 0..10 {
        write(cluster, leader, chunk * 20..(chunk + 1) * 20).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        (1..=3).filter(|number| *number != behind).for_each(|number| cluster.state(number).flush());
    }
    for number in (1..=3).filter(|number| *number != behind) {
        wait("a purge", || cluster.log(number).first(replica(number)).filter(|first| *first > 100)).await;
    }
    behind
}

#[test]
fn a_follower_far_behind_gets_a_snapshot() {
    simulate(3, async {
        let (mut cluster, leader) = TestCluster::cluster(3, purging(), 3).await;
        let behind = leave_behind(&cluster, leader).await;
        cluster.heal();
        cluster.applied(1..=3, 200).await;
        assert_eq!(cluster.state(behind).installs(), 1);
        write(&cluster, leader, 200..210).await;
        let applied = cluster.applied(1..=3, 210).await;
        assert_eq!(applied, (0..210).map(payload).collect::<Vec<_>>());
        cluster.crash(behind);
        cluster.boot(behind);
        cluster.open(behind).await;
        cluster.applied(1..=3, 210).await;
        assert_eq!(cluster.state(behind).installs(), 1, "the installed snapshot should survive a restart");
    });
}

#[test]
fn interrupted_snapshot_is_resent_by_the_next_leader() {
    simulate(4, async {
        let (mut cluster, leader) = TestCluster::cluster(4, purging(), 3).await;
        let behind = leave_behind(&cluster, leader).await;
        cluster.break_snapshots_after(41);
        cluster.heal_only(behind);
        wait("the snapshot installation to start", || cluster.group(behind).status().is_err().then_some(())).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(cluster.state(behind).payloads().is_empty(), "the receiver's state should have been wiped");
        // The follower must stay unavailable until it has a complete snapshot, even across its own restart and a leader
        // change.
        cluster.crash(behind);
        cluster.boot(behind);
        cluster.open(behind).await;
        assert!(matches!(cluster.group(behind).status(), Err(ConsensusError::Stopped)));
        let other = (1..=3)
            .find(|number| *number != leader && *number != behind)
            .expect("the group should have another member");
        cluster.group(leader).transfer(replica(other), DEADLINE).await.expect("the leadership transfer should succeed");
        cluster.leader([other]).await;
        cluster.heal();
        cluster.applied(1..=3, 200).await;
        assert_eq!(cluster.state(behind).installs(), 1);
        write(&cluster, other, 200..210).await;
        cluster.applied(1..=3, 210).await;
    });
}

#[test]
fn log_that_is_behind_the_state_machine_is_reset_to_the_last_applied_entry() {
    simulate(5, async {
        let (mut cluster, leader) = TestCluster::cluster(5, settings(), 3).await;
        write(&cluster, leader, 0..10).await;
        cluster.applied(1..=3, 10).await;
        let follower = (1..=3).find(|number| *number != leader).expect("the group should have a follower");
        let kept = cluster.log(follower).copy();
        write(&cluster, leader, 10..20).await;
        cluster.applied(1..=3, 20).await;
        cluster.state(follower).flush();
        cluster.crash(follower);
        cluster.log(follower).set_back(&kept);
        cluster.boot(follower);
        cluster.open(follower).await;
        write(&cluster, leader, 20..30).await;
        let applied = cluster.applied(1..=3, 30).await;
        assert_eq!(applied, (0..30).map(payload).collect::<Vec<_>>());
    });
}

#[test]
fn remove_deletes_the_log_of_a_closed_replica_and_rejects_an_open_one() {
    simulate(6, async {
        let (cluster, _) = TestCluster::cluster(6, settings(), 1).await;
        let groups = cluster.groups(1);
        let refused = groups.remove(replica(1)).await;
        assert!(matches!(refused, Err(ConsensusError::Refused(_))), "{refused:?}");
        cluster.group(1).close().await;
        groups.remove(replica(1)).await.expect("removing a closed replica should succeed");
        assert!(groups.group(replica(1)).is_none());
        assert_eq!(cluster.log(1).first(replica(1)), None);
    });
}
