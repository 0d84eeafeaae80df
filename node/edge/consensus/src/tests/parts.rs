//! Small parts by themselves.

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
use stator_environment::{BoxFuture, Handler, Service};
use stator_format::FormatError;
use stator_item::NodeId;
use std::sync::Arc;

#[test]
fn each_bound_of_the_settings_is_checked_at_its_edge() {
    type Set = fn(&mut Settings, u64);
    let bounds: [(Set, u64, u64); 8] = [
        (|settings, value| settings.heartbeat_ms = value, 1, 0),
        (|settings, value| settings.election_ms_min = value, 501, 500),
        (|settings, value| settings.election_ms_min = value, 1_249, 1_250),
        (|settings, value| settings.lease_ms = value, 625, 626),
        (|settings, value| settings.dormant_after_ms = Some(value), 2_500, 2_499),
        (|settings, value| settings.entry_bytes_max = value as usize, 1, 0),
        (|settings, value| settings.proposals_max = value as usize, 1, 0),
        (|settings, value| settings.snapshot_piece_bytes = value as usize, 1, 0),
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
    assert_eq!(settings.append_deadline(1_000), settings.message_deadline());
    assert_eq!(settings.append_deadline(20 << 20).as_millis(), 6_250);
}

#[test]
fn a_voter_is_alone_only_if_no_other_votes_now_or_did_before_an_uncommitted_change() {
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
fn while_voters_change_the_old_and_the_new_ones_are_voters() {
    let record = MembershipRecord::new(Some(LAST), &membership(&[&[1, 2], &[2, 3]], &[4]));
    let (voters, learners) = (members(1..=3).into_iter().collect(), members([4]).into_iter().collect());
    assert_eq!(record.members(), Members { voters, learners, position: Some(LAST), changing: true });
    assert_eq!(MembershipRecord::of(&record.stored().expect("valid")), record);
}

#[test]
fn bytes_that_are_no_entry_are_refused() {
    let entry = encode_entry(&entries(2, 1..=1)[0]);
    let with = |at: usize, byte| Bytes::from([&entry[..at], &[byte], &entry[at + 1..]].concat());
    assert_eq!(decode_entry(1, &with(0, 2)), Err(FormatError::UnknownVersion { what: "log entry", version: 2 }));
    // No version; a blank entry with a body; members that are none; no kind; half a header.
    for bytes in [with(0, 0), with(1, 0), with(1, 2), with(1, 3), entry.slice(..9)] {
        assert!(matches!(decode_entry(1, &bytes), Err(FormatError::Damaged { .. })), "{bytes:?}");
    }
    assert!(decode_entries(Some(LAST), 0, entry.clone()).is_err(), "more than was announced");
}

#[test]
fn the_oldest_write_that_waits_and_the_bytes_of_all_count() {
    run(async {
        let stage = Stage::new(Settings { unsynced_bytes_max: 30, ..settings() }).await;
        let seen = || (stage.world.groups(1).is_stalled(), stage.node().unsynced.is_full());
        let first = stage.waiting_write(10);
        pause(400).await;
        let second = stage.waiting_write(20);
        pause(599).await;
        assert_eq!(seen(), (false, true));
        pause(1).await;
        assert_eq!(seen(), (true, true));
        first(Ok(()));
        assert_eq!(seen(), (false, false));
        let _third = stage.waiting_write(10);
        pause(400).await;
        assert_eq!(seen(), (true, true));
        second(Ok(()));
        assert_eq!(seen(), (false, false));
    });
}

#[test]
fn snapshots_keep_to_their_rate_and_yield_to_other_writes() {
    for (written_ago_ms, bytes, took_ms, apart_ms) in
        [(300, 125, 20, 125), (0, 125, 1, 125), (0, 125, 20, 160), (0, 125, 900, 250), (0, 500, 900, 500)]
    {
        run(async {
            let stage = Stage::new(Settings { snapshot_bytes_per_second: 1_000, ..settings() }).await;
            stage.waiting_write(0)(Ok(()));
            pause(written_ago_ms).await;
            let (node, begun) = (stage.node(), Instant::now());
            let piece = async |_| {
                node.pace(bytes, ms(took_ms)).await;
                begun.elapsed()
            };
            assert_eq!(join_all((0..3).map(piece)).await, [0, apart_ms, 2 * apart_ms].map(ms));
        });
    }
}

#[test]
fn a_snapshot_is_paced() {
    run(async {
        let stage = Stage::leader(Settings { snapshot_bytes_per_second: 8, purge_every_ms: 100, ..settings() }).await;
        stage.write(3).await;
        stage.world.state(1).flush();
        stage.world.groups(1).set_short_of_space(true);
        until("a purge", || stage.status().purged.is_some()).await;
        let begun = Instant::now();
        stage.change(&[1, 2, 3, 4], &[], DEADLINE).await.expect("changed");
        assert!(begun.elapsed() >= ms(3_000), "three pieces of eight bytes");
    });
}

struct Echo;

impl Handler for Echo {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let answer = heartbeats::split(body).map(|messages| heartbeats::join(&messages));
        Box::pin(std::future::ready(answer.ok_or_else(|| "too many".to_owned())))
    }
}

#[test]
fn heartbeats_share_few_messages_and_each_gets_its_own_answer() {
    run(async {
        let mut world = World::new(1, settings());
        let sender = world.boot(1).0.clone();
        world.port(2).serve(Service::Raft, Arc::new(Echo));
        for count in [2_500, 1, 3] {
            let before = world.messages();
            let answers = join_all((1..=count).map(|number| heartbeats::send(&sender, node(2), payload(number)))).await;
            assert_eq!(answers.into_iter().flatten().collect::<Vec<_>>(), payloads(1..=count));
            assert!(world.messages() - before < 20);
            pause(100).await;
        }
        assert!(heartbeats::send(&sender, node(2), Bytes::new()).await.is_err(), "an empty answer is none");
        assert!(heartbeats::send(&sender, node(3), payload(1)).await.is_err(), "nobody listens");
    });
}
