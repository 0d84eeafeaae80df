//! Tests of a replica that receives a snapshot.

use super::{fixture::Peer, *};
use crate::{
    Applied,
    encoding::encode_membership,
    wire::{
        ChunkKind, SnapshotBody, SnapshotHead, SnapshotRequest,
        SnapshotResponse::{self, Continue, HigherVote, UpToDate},
        encode_append, encode_chunk,
    },
};
use stator_environment::Service;

const SNAPSHOT: LogPosition = at(2, 20);

fn head(position: LogPosition) -> SnapshotHead {
    SnapshotHead {
        position,
        membership: encode_membership(Some(at(2, 2)), &membership_of(&members(1..=3), &members([4]))),
        bytes: 0,
    }
}

/// Sends the messages of one snapshot transfer. The second field is the transfer's ID. As test data, each snapshot
/// chunk contains `10 * transfer ID + chunk number`.
struct Sender(Peer, u64);

impl Sender {
    async fn send(&self, body: SnapshotBody, message: impl Fn(&SnapshotRequest) -> Bytes) -> Option<SnapshotResponse> {
        let message = message(&SnapshotRequest { to: replica(1).0, vote: self.0.vote, body });
        Some(
            stator_format::decode(&self.0.call(Service::Snapshot, message).await?).expect("the response should decode"),
        )
    }

    async fn offer(&self, position: LogPosition) -> Option<SnapshotResponse> {
        self.send(SnapshotBody::Offer { position }, encode).await
    }

    async fn chunk(&self, number: u64, chunk_kind: ChunkKind, is_last: bool) -> Option<SnapshotResponse> {
        let body = SnapshotBody::Chunk { transfer: self.1, number, chunk_kind };
        self.send(body, |request| encode_chunk(request, is_last, &payload(10 * self.1 + number))).await
    }

    async fn first(&self, position: LogPosition) -> Option<SnapshotResponse> {
        self.chunk(0, ChunkKind::First(head(position)), false).await
    }

    async fn middle(&self, number: u64) -> Option<SnapshotResponse> {
        self.chunk(number, ChunkKind::Middle, false).await
    }

    async fn last(&self, number: u64) -> Option<SnapshotResponse> {
        self.chunk(number, ChunkKind::Middle, true).await
    }

    async fn entries(&self, indexes: RangeInclusive<u64>) -> Option<SnapshotResponse> {
        let (previous, entries) = (at(2, indexes.start() - 1), entries(2, indexes));
        let body = SnapshotBody::Entries { transfer: self.1, previous, count: entries.len() as u32 };
        self.send(body, |request| encode_append(request, &entries)).await
    }
}

/// Returns a follower that has received the first chunk of snapshot transfer 1, and the sender of that transfer.
async fn installing() -> (Fixture, Sender) {
    let fixture = Fixture::follower(settings()).await;
    let sender = Sender(fixture.peer(LEADER), 1);
    assert_eq!((sender.offer(SNAPSHOT).await, sender.first(SNAPSHOT).await), (Some(Continue), Some(Continue)));
    (fixture, sender)
}

#[test]
fn outdated_or_invalid_snapshot_does_not_wipe_the_state() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        let before = fixture.status();
        for (vote, position, answer) in [
            (LEADER, LAST, Some(UpToDate)),
            (LEADER, at(2, 4), Some(UpToDate)),
            (leader(1, 3), SNAPSHOT, Some(HigherVote(LEADER))),
            (candidate(3, 3), SNAPSHOT, None),
        ] {
            let sender = Sender(fixture.peer(vote), 1);
            assert_eq!((sender.offer(position).await, sender.first(position).await), (answer.clone(), answer));
        }
        let sender = Sender(fixture.peer(LEADER), 1);
        let invalid_head = SnapshotHead { position: SNAPSHOT, bytes: 0, membership: Bytes::from_static(b"?") };
        assert_eq!(sender.chunk(0, ChunkKind::First(invalid_head), false).await, None);
        assert_eq!((sender.middle(1).await, sender.entries(6..=6).await), (None, None));
        assert_eq!(sender.offer(at(2, 6)).await, Some(Continue));
        assert_eq!((fixture.status(), fixture.cluster.state(1).payloads()), (before, payloads(1..=5)));
    });
}

#[test]
fn snapshot_receiver_ignores_messages_that_repeat_skip_ahead_or_are_of_another_transfer() {
    run(async {
        let (mut fixture, sender) = installing().await;
        let stray = Sender(fixture.peer(LEADER), 2);
        assert_eq!((fixture.leadership(), fixture.group().has_caught_up()), (Leadership::default(), false));
        assert_eq!(sender.first(SNAPSHOT).await, Some(Continue));
        for (number, indexes) in [(1, 21..=22), (2, 23..=25)] {
            assert_eq!((stray.middle(number).await, stray.middle(0).await), (None, None));
            assert_eq!((stray.entries(indexes.clone()).await, sender.middle(number + 1).await), (None, None));
            assert_eq!(sender.entries(indexes.start() + 1..=30).await, None);
            for _ in 0..2 {
                assert_eq!(sender.middle(number).await, Some(Continue));
                assert_eq!(sender.entries(indexes.clone()).await, Some(Continue));
            }
        }
        assert_eq!((sender.entries(21..=22).await, sender.entries(25..=26).await), (Some(Continue), None));
        assert_eq!((sender.last(3).await, sender.offer(SNAPSHOT).await), (Some(UpToDate), Some(UpToDate)));
        let (rows, membership) = (fixture.cluster.state(1).rows(), head(SNAPSHOT).membership);
        assert_eq!(
            (rows.applied, rows.payloads),
            (Applied { position: Some(SNAPSHOT), membership }, payloads(10..=13))
        );
        assert!(
            !fixture.group().has_caught_up(),
            "the follower must not count as caught up without leader contact after the snapshot"
        );
        assert_eq!(sender.0.append(at(2, 25), &entries(2, 26..=26), at(2, 26)).await, Some(Response::Appended));
        fixture.restart().await;
        assert_eq!(sender.0.heartbeat(at(2, 26)).await, Some(Response::Appended));
        assert_eq!(fixture.cluster.state(1).payloads(), [payloads(10..=13), payloads(21..=26)].concat());
        assert_eq!((fixture.status().purged, fixture.group().members().learners.len()), (Some(SNAPSHOT), 1));
    });
}

#[test]
fn new_snapshot_fully_replaces_an_incomplete_one() {
    run(async {
        let (fixture, old) = installing().await;
        old.entries(21..=30).await.expect("the message should be accepted");
        let new = Sender(fixture.peer(leader(3, 3)), 2);
        assert_eq!(new.first(at(2, 15)).await, Some(Continue));
        assert_eq!((old.middle(1).await, old.first(SNAPSHOT).await), (None, Some(HigherVote(new.0.vote))));
        assert_eq!(new.last(1).await, Some(UpToDate));
        assert_eq!((fixture.cluster.state(1).payloads(), fixture.status().last), (payloads(20..=21), Some(15)));

        assert_eq!(new.first(at(3, 40)).await, Some(Continue));
        assert_eq!((new.offer(at(2, 14)).await, new.offer(at(2, 15)).await), (None, Some(Continue)));
    });
}

#[test]
fn replica_requests_a_new_snapshot_after_an_interrupted_transfer() {
    for cause in ["a crash", "a pause", "another leader"] {
        run(async {
            let (mut fixture, sender) = installing().await;
            for step in 1..=3 {
                pause(40_000).await;
                assert_eq!(sender.0.heartbeat(LAST).await, None, "step {step}");
                if step == 1 { sender.middle(1).await } else { sender.entries(21..=21).await }
                    .expect("the message should be accepted");
            }
            match cause {
                "a crash" => fixture.restart().await,
                "a pause" => pause(61_000).await,
                _ => {}
            }
            let peer = fixture.peer(if cause == "another leader" { leader(3, 3) } else { LEADER });
            assert_eq!(fixture.peer(leader(1, 3)).heartbeat(LAST).await, Some(Response::HigherVote(LEADER)));
            assert_eq!(peer.heartbeat(LAST).await, Some(conflict(&[])), "{cause}");
            let from_the_start = RequestBody::Append {
                previous: None,
                committed: None,
                entries_count: 0,
                no_vote_ms: NO_VOTE_MS,
                is_pipelined: false,
            };
            assert_eq!(peer.ask(from_the_start).await, Some(Response::NeedsSnapshot));
            assert_eq!(peer.ask(RequestBody::Inquire { last: LAST }).await, Some(Response::NotLeading));
            assert_eq!(
                (
                    sender.middle(2).await,
                    fixture.cluster.groups(1).log_end(replica(1)).expect("the log should be readable")
                ),
                (None, None)
            );
        });
    }
}

#[test]
fn replica_installing_a_snapshot_refuses_votes_while_a_leader_lease_may_be_valid() {
    for after in ["a piece", "a heartbeat", "a crash", "the last piece"] {
        run(async {
            let (mut fixture, sender) = installing().await;
            pause(1_000).await;
            match after {
                "a piece" => _ = sender.middle(1).await,
                "a heartbeat" => _ = sender.0.heartbeat(LAST).await,
                "a crash" => fixture.restart().await,
                _ => _ = sender.last(1).await,
            }
            for (wait_ms, votes) in [(NO_VOTE_MAX_MS - 50, false), (50, true)] {
                pause(wait_ms).await;
                assert_eq!(fixture.peer(candidate(3, 3)).ask(vote_for(SNAPSHOT)).await.is_some(), votes, "{after}");
            }
        });
    }
}

#[test]
fn replica_installing_a_snapshot_rejects_candidates_that_lack_entries_it_acknowledged() {
    for (acknowledged, end) in [(6, SNAPSHOT), (30, at(2, 30))] {
        run(async {
            let mut fixture = Fixture::follower(settings()).await;
            fixture.peer(LEADER).append(LAST, &entries(2, 6..=acknowledged), LAST).await;
            let (sender, rival) = (Sender(fixture.peer(LEADER), 2), fixture.peer(candidate(3, 3)));
            Sender(fixture.peer(LEADER), 1).first(SNAPSHOT).await.expect("the installation should start");
            fixture.restart().await;
            sender.first(at(2, 10)).await.expect("the installation should restart");
            pause(NO_VOTE_MAX_MS).await;
            let voted = |vote, granted| Some(Response::Voted { vote, granted, last: Some(end) });
            assert_eq!(rival.ask(vote_for(at(2, end.index - 1))).await, voted(LEADER, false));
            assert_eq!(rival.ask(RequestBody::PreVote { last: Some(end) }).await, voted(LEADER, true));
            assert_eq!(fixture.saved_vote(), Some(LEADER));
            assert_eq!(rival.ask(vote_for(end)).await, voted(rival.vote, true));
            assert_eq!(sender.last(1).await, None, "a chunk from the deposed leader must be rejected");
            fixture.restart().await;
            pause(NO_VOTE_MAX_MS).await;
            assert_eq!(fixture.peer(candidate(3, 2)).ask(vote_for(end)).await, voted(rival.vote, false));
        });
    }
}

#[test]
fn snapshot_receiver_persists_the_leaders_term_and_vote_before_wiping_its_state() {
    run(async {
        let mut fixture = Fixture::follower(settings()).await;
        fixture.peer(candidate(3, 2)).ask(RequestBody::Vote { last: Some(LAST), for_transfer: true }).await;
        let sender = Sender(fixture.peer(leader(3, 3)), 1);
        sender.first(SNAPSHOT).await.expect("the installation should start");
        fixture.restart().await;
        assert!(fixture.saved_vote() == Some(leader(3, 3)) && fixture.group().status().is_err());

        let fixture = Fixture::follower(settings()).await;
        fixture.cluster.log(1).break_syncs(log::Fault::Fails);
        assert_eq!(Sender(fixture.peer(LEADER), 1).first(SNAPSHOT).await, None);
        assert_eq!(fixture.cluster.state(1).payloads(), payloads(1..=5));
    });
}

#[test]
fn disk_failure_during_snapshot_installation_stops_the_node() {
    for action in ["install", "append", "finish"] {
        run(async {
            let (fixture, _) = installing().await;
            let sender = Sender(fixture.peer(LEADER), 2);
            fixture.cluster.state(1).fail(action);
            let mut answer = sender.first(SNAPSHOT).await;
            if action == "append" {
                fixture.cluster.log(1).break_syncs(log::Fault::Fails);
                answer = sender.entries(21..=21).await;
            } else if action == "finish" {
                answer = sender.last(1).await;
            }
            assert!(answer.is_none() && fixture.group().failed().is_some(), "{action}");
            assert!(fixture.log().summary().expect("the log should be readable").is_installing());
        });
    }
}

#[test]
fn snapshot_never_completes_after_a_failed_chunk_write() {
    run(async {
        let (fixture, sender) = installing().await;
        fixture.cluster.state(1).fail("chunk");
        assert_eq!(sender.middle(1).await, None);
        fixture.cluster.state(1).fail("nothing");
        assert_eq!((sender.middle(1).await, sender.last(2).await), (None, None));
    });
}

#[test]
fn full_disk_at_any_step_fails_only_the_transfer_and_delays_the_next_one() {
    for action in ["install", "chunk", "finish"] {
        run(async {
            let fixture = Fixture::follower(settings()).await;
            fixture.cluster.state(1).fill_disk(action);
            let sender = Sender(fixture.peer(LEADER), 1);
            assert_eq!(sender.first(SNAPSHOT).await.is_some(), action == "finish");
            assert_eq!((sender.last(1).await, fixture.group().failed().is_some()), (None, false), "{action}");
            fixture.cluster.state(1).fill_disk("nothing");
            let sender = Sender(fixture.peer(LEADER), 2);
            assert_eq!((sender.offer(SNAPSHOT).await, sender.first(SNAPSHOT).await), (None, None));
            pause(10_000).await;
            assert_eq!((sender.first(SNAPSHOT).await, sender.last(1).await), (Some(Continue), Some(UpToDate)));
            assert_eq!(fixture.cluster.state(1).payloads(), payloads(20..=21));
        });
    }
}

#[test]
fn snapshot_receiver_delays_its_responses_to_stay_within_its_budget() {
    run(async {
        let fixture = Fixture::follower(Settings { background_bytes_per_second: 100, ..settings() }).await;
        let (sender, start) = (Sender(fixture.peer(LEADER), 1), Instant::now());
        assert_eq!(sender.first(SNAPSHOT).await, Some(Continue));
        for number in 1..=20 {
            assert_eq!(sender.middle(number).await, Some(Continue));
        }
        assert!(start.elapsed() >= ms(1_600), "20 chunks of 8 bytes take at least 1.6 s at 100 bytes per second");
    });
}
