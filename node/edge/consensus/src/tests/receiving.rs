//! A replica that is sent a snapshot.

use super::{stage::Peer, *};
use crate::{
    Applied,
    wire::{
        Place, SnapshotBody, SnapshotHead, SnapshotRequest,
        SnapshotResponse::{self, Has, HigherVote, Wanted},
        encode_append, encode_piece,
    },
};
use stator_environment::Service;

const SNAPSHOT: LogPosition = at(2, 20);

fn head(position: LogPosition) -> SnapshotHead {
    SnapshotHead {
        position,
        membership: encode(&MembershipRecord::new(Some(at(2, 2)), &membership(&[&[1, 2, 3]], &[4]))),
    }
}

/// One transfer. The content of a piece is `10 * transfer + number`.
struct Sender(Peer, u64);

impl Sender {
    async fn send(&self, body: SnapshotBody, message: impl Fn(&SnapshotRequest) -> Bytes) -> Option<SnapshotResponse> {
        let message = message(&SnapshotRequest { to: replica(1).0, vote: self.0.vote, body });
        Some(stator_format::decode(&self.0.call(Service::Snapshot, message).await?).expect("an answer"))
    }

    async fn offer(&self, position: LogPosition) -> Option<SnapshotResponse> {
        self.send(SnapshotBody::Offer { position }, encode).await
    }

    async fn piece(&self, number: u64, place: Place, is_last: bool) -> Option<SnapshotResponse> {
        let body = SnapshotBody::Piece { transfer: self.1, number, place };
        self.send(body, |request| encode_piece(request, is_last, &payload(10 * self.1 + number))).await
    }

    async fn first(&self, position: LogPosition) -> Option<SnapshotResponse> {
        self.piece(0, Place::First(head(position)), false).await
    }

    async fn middle(&self, number: u64) -> Option<SnapshotResponse> {
        self.piece(number, Place::Middle, false).await
    }

    async fn last(&self, number: u64) -> Option<SnapshotResponse> {
        self.piece(number, Place::Middle, true).await
    }

    async fn entries(&self, indexes: RangeInclusive<u64>) -> Option<SnapshotResponse> {
        let (previous, entries) = (at(2, indexes.start() - 1), entries(2, indexes));
        let body = SnapshotBody::Entries { transfer: self.1, previous, count: entries.len() as u32 };
        self.send(body, |request| encode_append(request, &entries)).await
    }
}

/// A follower that has got the first piece of transfer 1.
async fn installing() -> (Stage, Sender) {
    let stage = Stage::follower(settings()).await;
    let sender = Sender(stage.peer(LEADER), 1);
    assert_eq!((sender.offer(SNAPSHOT).await, sender.first(SNAPSHOT).await), (Some(Wanted), Some(Wanted)));
    (stage, sender)
}

#[test]
fn a_state_is_not_wiped_for_a_snapshot_that_is_of_no_use() {
    run(async {
        let stage = Stage::follower(settings()).await;
        let before = stage.status();
        for (vote, position, answer) in [
            (LEADER, LAST, Some(Has)),
            (LEADER, at(2, 4), Some(Has)),
            (leader(1, 3), SNAPSHOT, Some(HigherVote(LEADER))),
            (candidate(3, 3), SNAPSHOT, None),
        ] {
            let sender = Sender(stage.peer(vote), 1);
            assert_eq!((sender.offer(position).await, sender.first(position).await), (answer.clone(), answer));
        }
        let sender = Sender(stage.peer(LEADER), 1);
        let nonsense = SnapshotHead { position: SNAPSHOT, membership: Bytes::from_static(b"?") };
        assert_eq!(sender.piece(0, Place::First(nonsense), false).await, None);
        assert_eq!((sender.middle(1).await, sender.entries(6..=6).await), (None, None));
        assert_eq!(sender.offer(at(2, 6)).await, Some(Wanted));
        assert_eq!((stage.status(), stage.world.state(1).payloads()), (before, payloads(1..=5)));
    });
}

#[test]
fn pieces_and_entries_count_once_in_their_order_and_only_those_of_the_transfer() {
    run(async {
        let (mut stage, sender) = installing().await;
        let stray = Sender(stage.peer(LEADER), 2);
        assert_eq!((stage.leadership(), stage.group().has_caught_up()), (Leadership::default(), false));
        assert_eq!(sender.first(SNAPSHOT).await, Some(Wanted));
        for (number, indexes) in [(1, 21..=22), (2, 23..=25)] {
            assert_eq!((stray.middle(number).await, stray.middle(0).await), (None, None));
            assert_eq!((stray.entries(indexes.clone()).await, sender.middle(number + 1).await), (None, None));
            assert_eq!(sender.entries(indexes.start() + 1..=30).await, None);
            for _ in 0..2 {
                assert_eq!(sender.middle(number).await, Some(Wanted));
                assert_eq!(sender.entries(indexes.clone()).await, Some(Wanted));
            }
        }
        assert_eq!((sender.entries(21..=22).await, sender.entries(25..=26).await), (Some(Wanted), None));
        assert_eq!((sender.last(3).await, sender.offer(SNAPSHOT).await), (Some(Has), Some(Has)));
        let (rows, membership) = (stage.world.state(1).rows(), head(SNAPSHOT).membership);
        assert_eq!(
            (rows.applied, rows.payloads),
            (Applied { position: Some(SNAPSHOT), membership }, payloads(10..=13))
        );
        assert!(!stage.group().has_caught_up(), "it has heard no leader since");
        assert_eq!(sender.0.append(at(2, 25), &entries(2, 26..=26), at(2, 26)).await, Some(Response::Appended));
        stage.restart().await;
        assert_eq!(sender.0.heartbeat(at(2, 26)).await, Some(Response::Appended));
        assert_eq!(stage.world.state(1).payloads(), [payloads(10..=13), payloads(21..=26)].concat());
        assert_eq!((stage.status().purged, stage.group().members().learners.len()), (Some(SNAPSHOT), 1));
    });
}

#[test]
fn another_snapshot_replaces_all_of_one_that_is_incomplete() {
    run(async {
        let (stage, old) = installing().await;
        old.entries(21..=30).await.expect("taken");
        let new = Sender(stage.peer(leader(3, 3)), 2);
        assert_eq!(new.first(at(2, 15)).await, Some(Wanted));
        assert_eq!((old.middle(1).await, old.first(SNAPSHOT).await), (None, Some(HigherVote(new.0.vote))));
        assert_eq!(new.last(1).await, Some(Has));
        assert_eq!((stage.world.state(1).payloads(), stage.status().last), (payloads(20..=21), Some(15)));

        assert_eq!(new.first(at(3, 40)).await, Some(Wanted));
        assert_eq!((new.offer(at(2, 14)).await, new.offer(at(2, 15)).await), (None, Some(Wanted)));
    });
}

#[test]
fn a_replica_asks_for_another_snapshot_once_its_own_has_broken_off() {
    for cause in ["a crash", "a pause", "another leader"] {
        run(async {
            let (mut stage, sender) = installing().await;
            for step in 1..=3 {
                pause(40_000).await;
                assert_eq!(sender.0.heartbeat(LAST).await, None, "step {step}");
                if step == 1 { sender.middle(1).await } else { sender.entries(21..=21).await }.expect("taken");
            }
            match cause {
                "a crash" => stage.restart().await,
                "a pause" => pause(61_000).await,
                _ => {}
            }
            let peer = stage.peer(if cause == "another leader" { leader(3, 3) } else { LEADER });
            assert_eq!(stage.peer(leader(1, 3)).heartbeat(LAST).await, Some(Response::HigherVote(LEADER)));
            assert_eq!(peer.heartbeat(LAST).await, Some(Response::Conflict), "{cause}");
            let from_the_start = RequestBody::Append { previous: None, committed: None, entries_count: 0 };
            assert_eq!(peer.ask(from_the_start).await, Some(Response::NeedsSnapshot));
            assert_eq!(peer.ask(RequestBody::Inquire { last: LAST }).await, Some(Response::NotLeading));
            assert_eq!(
                (sender.middle(2).await, stage.world.groups(1).log_end(replica(1)).expect("a log")),
                (None, None)
            );
        });
    }
}

#[test]
fn a_replica_without_a_core_keeps_its_promise_not_to_vote() {
    for after in ["a piece", "a heartbeat", "a crash", "the last piece"] {
        run(async {
            let (mut stage, sender) = installing().await;
            pause(1_000).await;
            match after {
                "a piece" => _ = sender.middle(1).await,
                "a heartbeat" => _ = sender.0.heartbeat(LAST).await,
                "a crash" => stage.restart().await,
                _ => _ = sender.last(1).await,
            }
            for (wait_ms, votes) in [(NO_VOTE_MS - 50, false), (50, true)] {
                pause(wait_ms).await;
                assert_eq!(stage.peer(candidate(3, 3)).ask(vote_for(SNAPSHOT)).await.is_some(), votes, "{after}");
            }
        });
    }
}

#[test]
fn a_replica_without_a_core_votes_as_if_it_had_all_that_it_ever_acknowledged() {
    for (acknowledged, end) in [(6, SNAPSHOT), (30, at(2, 30))] {
        run(async {
            let mut stage = Stage::follower(settings()).await;
            stage.peer(LEADER).append(LAST, &entries(2, 6..=acknowledged), LAST).await;
            let (sender, rival) = (Sender(stage.peer(LEADER), 2), stage.peer(candidate(3, 3)));
            Sender(stage.peer(LEADER), 1).first(SNAPSHOT).await.expect("begun");
            stage.restart().await;
            sender.first(at(2, 10)).await.expect("begun again");
            pause(NO_VOTE_MS).await;
            let voted = |vote, granted| Some(Response::Voted { vote, granted, last: Some(end) });
            assert_eq!(rival.ask(vote_for(at(2, end.index - 1))).await, voted(LEADER, false));
            assert_eq!(rival.ask(RequestBody::PreVote { last: Some(end) }).await, voted(LEADER, true));
            assert_eq!(stage.saved_vote(), Some(LEADER));
            assert_eq!(rival.ask(vote_for(end)).await, voted(rival.vote, true));
            assert_eq!(sender.last(1).await, None, "its leader is deposed");
            stage.restart().await;
            pause(NO_VOTE_MS).await;
            assert_eq!(stage.peer(candidate(3, 2)).ask(vote_for(end)).await, voted(rival.vote, false));
        });
    }
}

#[test]
fn the_sender_of_a_snapshot_is_saved_as_the_leader_before_the_state_is_touched() {
    run(async {
        let mut stage = Stage::follower(settings()).await;
        stage.peer(candidate(3, 2)).ask(RequestBody::Vote { last: Some(LAST), for_transfer: true }).await;
        let sender = Sender(stage.peer(leader(3, 3)), 1);
        sender.first(SNAPSHOT).await.expect("begun");
        stage.restart().await;
        assert!(stage.saved_vote() == Some(leader(3, 3)) && stage.group().status().is_err());

        let stage = Stage::follower(settings()).await;
        stage.world.log(1).break_syncs(log::Fault::Fails);
        assert_eq!(Sender(stage.peer(LEADER), 1).first(SNAPSHOT).await, None);
        assert_eq!(stage.world.state(1).payloads(), payloads(1..=5));
    });
}

#[test]
fn a_disk_that_fails_under_a_snapshot_stops_the_node() {
    for action in ["install", "append", "finish"] {
        run(async {
            let (stage, _) = installing().await;
            let sender = Sender(stage.peer(LEADER), 2);
            stage.world.state(1).fail(action);
            let mut answer = sender.first(SNAPSHOT).await;
            if action == "append" {
                stage.world.log(1).break_syncs(log::Fault::Fails);
                answer = sender.entries(21..=21).await;
            } else if action == "finish" {
                answer = sender.last(1).await;
            }
            assert!(answer.is_none() && stage.group().failed().is_some(), "{action}");
            assert!(stage.log().summary().expect("a log").is_installing());
        });
    }
}

#[test]
fn a_snapshot_of_which_a_piece_could_not_be_written_is_never_complete() {
    run(async {
        let (stage, sender) = installing().await;
        stage.world.state(1).fail("chunk");
        assert_eq!(sender.middle(1).await, None);
        stage.world.state(1).fail("nothing");
        assert_eq!((sender.middle(1).await, sender.last(2).await), (None, None));
    });
}
