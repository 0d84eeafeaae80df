//! Tests of small components in isolation: settings, encodings, write tracking, throttling and heartbeat batching.

use super::*;
use crate::{
    Members,
    encoding::{decode_entry, encode_entry},
    heartbeats,
    members::leads_alone,
    raft_types::{StoredRaftMembership, Types},
    wire::decode_entries,
};
use futures::future::join_all;
use openraft::{RaftMetrics, ServerState};
use stator_environment::{BoxFuture, Handler, Priority, Service};
use stator_format::FormatError;
use stator_item::NodeId;
use std::sync::Arc;

#[test]
fn raft_settings_are_accepted_at_each_limit_and_rejected_just_beyond_it() {
    type Set = fn(&mut Settings, u64);
    let bounds: [(Set, u64, u64); 8] = [
        (|settings, value| settings.heartbeat_ms = value, 1, 0),
        (|settings, value| settings.election_ms_min = value, 501, 500),
        (|settings, value| settings.election_ms_min = value, 1_249, 1_250),
        (|settings, value| settings.lease_ms = value, 625, 626),
        (|settings, value| settings.unload_after_ms = Some(value), 2_500, 2_499),
        (|settings, value| settings.entry_bytes_max = value as usize, 1, 0),
        (|settings, value| settings.proposals_max = value as usize, 1, 0),
        (|settings, value| settings.snapshot_chunk_bytes = value as usize, 1, 0),
    ];
    for (set, good, bad) in bounds {
        for value in [good, bad] {
            let mut settings = Settings::default();
            set(&mut settings, value);
            assert_eq!(settings.check().is_ok(), value == good, "{settings:?}");
        }
    }
}

#[test]
fn append_timeout_grows_with_the_size_of_the_message() {
    let settings = Settings::default();
    assert_eq!(settings.append_timeout(1_000), settings.message_timeout());
    assert_eq!(settings.append_timeout(20 << 20).as_millis(), 6_250);
}

#[test]
fn leader_is_not_the_sole_voter_until_removal_of_the_other_voters_is_committed() {
    let stored = |voters: &[&[u64]]| Arc::new(StoredRaftMembership::new(None, membership(voters, &[4])));
    let cases: [&[&[u64]]; 5] = [&[&[1]], &[&[2]], &[&[1, 2]], &[&[1], &[1, 2]], &[&[1, 2], &[1]]];
    for voters in cases {
        let is_alone = voters == cases[0];
        assert_eq!(MembershipRecord::of(&stored(voters)).is_sole_voter(replica(1)), is_alone, "{voters:?}");
        for (last, committed) in [(voters, cases[0]), (cases[0], voters)] {
            let mut metrics = RaftMetrics::<Types>::new_initial(replica(1).0);
            (metrics.membership_config, metrics.committed_membership_config) = (stored(last), stored(committed));
            assert!(!leads_alone(replica(1), &metrics));
            metrics.state = ServerState::Leader;
            assert_eq!(leads_alone(replica(1), &metrics), is_alone, "{last:?} {committed:?}");
        }
    }
}

#[test]
fn joint_membership_lists_both_old_and_new_voters() {
    let record = MembershipRecord::new(Some(LAST), &membership(&[&[1, 2], &[2, 3]], &[4]));
    let (voters, learners) = (members(1..=3).into_iter().collect(), members([4]).into_iter().collect());
    assert_eq!(record.members(), Members { voters, learners, position: Some(LAST), changing: true });
    assert_eq!(MembershipRecord::of(&record.stored().expect("valid")), record);
}

#[test]
fn decoding_a_malformed_entry_fails() {
    let entry = encode_entry(&entries(2, 1..=1)[0]);
    let with = |at: usize, byte| Bytes::from([&entry[..at], &[byte], &entry[at + 1..]].concat());
    assert_eq!(decode_entry(1, &with(0, 2)), Err(FormatError::UnknownVersion { record_name: "log entry", version: 2 }));
    // The cases are: version 0, a blank entry with a body, an invalid membership, an unknown kind, and a truncated
    // header.
    for bytes in [with(0, 0), with(1, 0), with(1, 2), with(1, 3), entry.slice(..9)] {
        assert!(matches!(decode_entry(1, &bytes), Err(FormatError::Damaged { .. })), "{bytes:?}");
    }
    assert!(
        decode_entries(Some(LAST), 0, entry.clone()).is_err(),
        "bytes beyond the declared entry count must be rejected"
    );
}

#[test]
fn age_and_size_of_unsynced_writes_determine_whether_the_disk_is_stalled_or_overloaded() {
    run(async {
        let fixture = Fixture::new(Settings { unsynced_bytes_max: 30, ..settings() }).await;
        let seen = || (fixture.cluster.groups(1).is_stalled(), fixture.node().unsynced.is_full());
        let first = fixture.pending_write(10);
        pause(400).await;
        let second = fixture.pending_write(20);
        pause(599).await;
        assert_eq!(seen(), (false, true));
        pause(1).await;
        assert_eq!(seen(), (true, true));
        first(Ok(()));
        assert_eq!(seen(), (false, false));
        let _third = fixture.pending_write(10);
        pause(400).await;
        assert_eq!(seen(), (true, true));
        second(Ok(()));
        assert_eq!(seen(), (false, false));
    });
}

#[test]
fn slow_log_syncs_lower_the_rate_of_background_work() {
    run(async {
        let fixture = Fixture::new(settings()).await;
        let environment = fixture.node().environment.clone();
        let mut times_ms = Vec::new();
        for sync_ms in [2, 2, 20, 20, 20, 20] {
            for _ in 0..1_000 / sync_ms {
                let synced = fixture.pending_write(0);
                pause(sync_ms).await;
                synced(Ok(()));
            }
            let start = Instant::now();
            environment.throttle(1 << 20, Priority::Normal).await;
            environment.throttle(0, Priority::Normal).await;
            times_ms.push(start.elapsed().as_millis());
        }
        assert!(times_ms[1] <= 32 && times_ms[5] >= 100, "1 MiB took {times_ms:?} ms");
    });
}

#[test]
fn snapshot_transfer_is_rate_limited() {
    run(async {
        let fixture =
            Fixture::leader(Settings { background_bytes_per_second: 8, purge_interval_ms: 100, ..settings() }).await;
        fixture.write(3).await;
        fixture.cluster.state(1).flush();
        fixture.cluster.groups(1).set_short_of_space(true);
        wait_until("a purge", || fixture.status().purged.is_some()).await;
        let start = Instant::now();
        fixture.change(&[1, 2, 3, 4], &[], DEADLINE).await.expect("the membership change should succeed");
        assert!(
            start.elapsed() >= ms(3_000),
            "three 8-byte chunks at 8 bytes per second should take at least 3 seconds"
        );
    });
}

struct Echo;

impl Handler for Echo {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let answer = heartbeats::split(body).map(|messages| heartbeats::join(&messages));
        Box::pin(std::future::ready(answer.ok_or_else(|| "the heartbeat batch is too large".to_owned())))
    }
}

#[test]
fn heartbeats_are_batched_and_each_gets_its_own_response() {
    run(async {
        let mut cluster = TestCluster::new(1, settings());
        let sender = cluster.boot(1).0.clone();
        cluster.port(2).serve(Service::Raft, Arc::new(Echo));
        for count in [2_500, 1, 3] {
            let before = cluster.messages();
            let answers = join_all((1..=count).map(|number| heartbeats::send(&sender, node(2), payload(number)))).await;
            assert_eq!(answers.into_iter().flatten().collect::<Vec<_>>(), payloads(1..=count));
            assert!(cluster.messages() - before < 20);
            pause(100).await;
        }
        assert!(
            heartbeats::send(&sender, node(2), Bytes::new()).await.is_err(),
            "an empty response should count as a missing response"
        );
        assert!(
            heartbeats::send(&sender, node(3), payload(1)).await.is_err(),
            "a heartbeat to a node without a handler should fail"
        );
    });
}
