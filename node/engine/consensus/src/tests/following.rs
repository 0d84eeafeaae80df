//! Tests of how a follower responds to Raft messages.

use super::{fixture::Message, log::Fault, *};
use crate::{batch, wire::Request};
use stator_environment::Service;
use stator_item::PartitionId;

#[test]
fn follower_applies_committed_entries_and_adopts_a_newer_leaders_log() {
    run(async {
        let mut fixture = Fixture::follower(settings()).await;
        let (old, new) = (fixture.peer(LEADER), fixture.peer(leader(3, 3)));
        assert_eq!(old.append(LAST, &entries(2, 6..=9), at(2, 6)).await, Some(Response::Appended));
        assert_eq!((fixture.cluster.state(1).payloads(), fixture.leadership()), (payloads(1..=6), led_by(2, 2)));
        assert_eq!(new.append(at(3, 10), &[], LAST).await, Some(conflict(&[at(2, 6), at(2, 9)])));
        assert_eq!(new.append(at(2, 7), &entries(3, 8..=8), LAST).await, Some(Response::Appended));
        assert_eq!(old.heartbeat(at(2, 9)).await, Some(Response::HigherVote(new.vote)));
        assert_eq!((fixture.cluster.state(1).payloads(), fixture.leadership()), (payloads(1..=6), led_by(3, 3)));
        fixture.restart().await;
        assert_eq!(
            fixture.log().read_all(1, 20).expect("the log should be readable"),
            [entries(2, 1..=7), entries(3, 8..=8)].concat()
        );
        assert_eq!(fixture.saved_vote(), Some(new.vote));
    });
}

#[test]
fn pipelined_append_waits_briefly_for_the_entries_before_it() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        let peer = fixture.peer(LEADER);
        let pipelined = async |index: u64| {
            let (previous, no_vote_ms) = (Some(at(2, index - 1)), NO_VOTE_MS);
            let body =
                RequestBody::Append { previous, committed: None, entries_count: 1, no_vote_ms, is_pipelined: true };
            peer.send(body, &entries(2, index..=index)).await
        };
        let overtaken = async {
            pause(50).await;
            pipelined(6).await
        };
        let responses = tokio::join!(pipelined(8), pipelined(7), overtaken);
        assert_eq!(<[_; 3]>::from(responses), [const { Some(Response::Appended) }; 3]);
        assert_eq!(pipelined(10).await, None, "a conflict would make the leader search the log");
    });
}

#[test]
fn entries_and_votes_are_not_acknowledged_until_durable() {
    for fault in [Fault::Hangs, Fault::Fails] {
        run(async {
            let fixture = Fixture::follower(settings()).await;
            fixture.cluster.log(1).break_syncs(fault);
            assert_eq!(fixture.peer(LEADER).append(LAST, &entries(2, 6..=6), LAST).await, None);
            assert_eq!(fixture.cluster.groups(1).is_stalled(), matches!(fault, Fault::Hangs));
            assert_eq!(fixture.group().failed().is_some(), matches!(fault, Fault::Fails));
            let fixture = Fixture::new(settings()).await;
            fixture.cluster.log(1).break_syncs(fault);
            assert_eq!(fixture.peer(candidate(1, 2)).ask(vote_for(LAST)).await, None);
            assert_eq!(fixture.cluster.groups(1).is_stalled(), matches!(fault, Fault::Hangs));
        });
    }
}

#[test]
fn follower_with_stalled_or_overloaded_disk_accepts_heartbeats_but_not_entries() {
    for (bytes, waited_ms, accepts) in [(99, 900, true), (100, 0, false), (0, 1_000, false)] {
        run(async {
            let fixture = Fixture::follower(Settings { unsynced_bytes_max: 100, ..settings() }).await;
            let (peer, write, next) = (fixture.peer(LEADER), fixture.pending_write(bytes), entries(2, 6..=6));
            pause(waited_ms).await;
            assert_eq!(peer.heartbeat(LAST).await, Some(Response::Appended));
            assert_eq!(peer.append(LAST, &next, LAST).await.is_some(), accepts, "{bytes} {waited_ms}");
            write(Ok(()));
            assert_eq!(peer.append(LAST, &next, LAST).await, Some(Response::Appended));
        });
    }
}

#[test]
fn follower_with_stalled_disk_still_reports_the_latest_leader() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        let _write = fixture.pending_write(0);
        pause(1_000).await;
        for (vote, response) in [(leader(4, 3), None), (leader(3, 2), Some(Response::HigherVote(leader(4, 3))))] {
            assert_eq!(fixture.peer(vote).append(LAST, &entries(vote.term, 6..=6), LAST).await, response);
            assert_eq!(fixture.leadership(), led_by(4, 3));
        }
    });
}

#[test]
fn follower_reports_caught_up_only_after_reaching_a_commit_index_of_the_current_term() {
    run(async {
        let mut fixture = Fixture::follower(settings()).await;
        assert!(fixture.group().has_caught_up());
        fixture.cluster.state(1).flush();
        fixture.restart().await;
        let new = fixture.peer(leader(3, 3));
        assert!(!fixture.group().has_caught_up(), "a follower without leader contact must not count as caught up");
        new.heartbeat(LAST).await;
        assert!(
            !fixture.group().has_caught_up(),
            "a leader that has committed no entry of its own term must not count"
        );
        fixture.peer(LEADER).heartbeat(LAST).await;
        assert!(!fixture.group().has_caught_up(), "a deposed leader's commit index must not count");
        new.append(LAST, &entries(3, 6..=6), at(3, 7)).await;
        assert!(
            !fixture.group().has_caught_up(),
            "a follower that lacks a committed entry must not count as caught up"
        );
        new.append(at(3, 6), &entries(3, 7..=7), at(3, 8)).await;
        assert!(fixture.group().has_caught_up(), "a briefly lagging follower should count as caught up");
        pause(2_100).await;
        new.append(at(3, 7), &[], at(3, 9)).await;
        assert!(
            !fixture.group().has_caught_up(),
            "a follower that lags for over two seconds must not count as caught up"
        );
    });
}

#[test]
fn follower_reports_itself_isolated_after_seconds_without_leader_contact() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        fixture.peer(LEADER).heartbeat(LAST).await;
        pause(ISOLATION_MS - 50).await;
        assert!(!fixture.group().is_isolated());
        pause(100).await;
        assert!(fixture.group().is_isolated() && fixture.leadership().leader.is_some());
        fixture.peer(LEADER).heartbeat(LAST).await;
        assert!(!fixture.group().is_isolated());
    });
}

#[test]
fn follower_that_was_quiescent_for_long_counts_as_isolated_until_it_reaches_its_leader() {
    for (act, confirms) in [
        (respond(Response::Quiescent), true),
        (respond(Response::Active), false),
        (respond(Response::NotLeading), false),
        (Reaction::Refuse, false),
        (Reaction::Ignore, false),
    ] {
        run(async {
            let fixture = Fixture::quiescent_follower().await;
            let group = fixture.group();
            assert!(!group.is_isolated());
            fixture.on(&[2], &[Kind::Inquire], act);
            for _ in 0..2 {
                pause(ISOLATION_MS + 1_000).await;
                assert!(group.is_isolated());
                assert_eq!(group.confirm_leadership(DEADLINE).await.is_ok(), confirms);
                assert_eq!((group.is_isolated(), fixture.activity()), (!confirms, Activity::Quiescent));
            }
        });
    }
}

#[test]
fn follower_among_five_counts_as_isolated_unless_a_majority_has_its_term() {
    for (act, confirms) in
        [(Reaction::Accept, true), (respond(Response::Term(LEADER.term + 1)), false), (Reaction::Ignore, false)]
    {
        run(async {
            let fixture = Fixture::follower_among(settings(), &[1, 2, 3, 4, 5], &[]).await;
            let (group, leader) = (fixture.group(), fixture.peer(LEADER));
            fixture.on(&[3], &[Kind::Term], act);
            fixture.on(&[4, 5], &[Kind::Term], Reaction::Ignore);
            for _ in 0..2 {
                leader.heartbeat(LAST).await;
                assert!(group.is_isolated(), "the leader may be in the same minority");
                assert_eq!(group.confirm_leadership(DEADLINE).await.is_ok(), confirms);
                assert_eq!(group.is_isolated(), !confirms);
                pause(ISOLATION_MS + 1_000).await;
            }
            assert_eq!(leader.ask(RequestBody::Term).await, Some(Response::Term(LEADER.term)));
        });
    }
}

#[test]
fn follower_votes_only_after_leader_timeout_or_for_a_leadership_transfer() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        let (rival, pre_vote) = (fixture.peer(candidate(3, 3)), |last| RequestBody::PreVote { last: Some(last) });
        let voted = |vote, granted| Some(Response::Voted { vote, granted, last: Some(LAST) });
        pause(NO_VOTE_MS - 50).await;
        assert_eq!(rival.ask(pre_vote(LAST)).await, voted(LEADER, false));
        assert_eq!(rival.ask(vote_for(LAST)).await, voted(LEADER, false));
        pause(50).await;
        assert_eq!(rival.ask(pre_vote(at(2, 4))).await, voted(LEADER, false));
        assert_eq!(rival.ask(vote_for(at(2, 4))).await, voted(LEADER, false));
        assert_eq!(rival.ask(pre_vote(LAST)).await, voted(LEADER, true));
        assert_eq!(rival.ask(vote_for(LAST)).await, voted(rival.vote, true));
        assert_eq!(fixture.leadership(), Leadership { term: 3, leader: None, leads: false });
        assert!(fixture.group().knows_leader(), "an active follower should not need a leader search after voting");

        fixture.peer(leader(3, 3)).heartbeat(LAST).await;
        let (successor, for_transfer) = (fixture.peer(candidate(4, 2)), true);
        assert_eq!(
            successor.ask(RequestBody::Vote { last: Some(LAST), for_transfer }).await,
            voted(successor.vote, true)
        );
    });
}

#[test]
fn follower_without_leader_wins_a_pre_vote_before_starting_a_new_term() {
    run(async {
        let (fixture, last_contact_at) = (Fixture::follower(settings()).await, Instant::now());
        let no = || respond(Response::Voted { vote: LEADER, granted: false, last: Some(LAST) });
        fixture.on(&[2, 3], &[Kind::PreVote, Kind::Vote], no());
        let request = fixture.first(Kind::PreVote).await;
        assert_eq!(request.message, Message::Raft(RequestBody::PreVote { last: Some(LAST) }));
        assert!(request.at > last_contact_at + ms(NO_VOTE_MS));
        assert!(!fixture.sends(&[Kind::Vote], ELECTION_MS).await);
        fixture.on(&[3], &[Kind::PreVote], Reaction::Accept);
        assert_eq!(fixture.first(Kind::Vote).await.message, Message::Raft(vote_for(LAST)));
        assert!(!fixture.sends(APPENDS, 500).await && !fixture.leadership().leads);
        fixture.on(&[3], ALL, Reaction::Accept);
        fixture.cluster.leader([1]).await;
        assert!(
            fixture.recorded(&[Kind::Inquire]).is_empty(),
            "a new leader must not probe yet: the check-quorum timer starts with its term"
        );
    });
}

#[test]
fn quiescent_follower_accepts_a_leadership_transfer_only_if_its_log_is_up_to_date() {
    let transfer = |number, last| RequestBody::Transfer { target: replica(number).0, last: Some(last) };
    for (body, answer, activity) in [
        (RequestBody::MayCampaign { last: Some(LAST) }, Response::MayCampaign, Activity::Active),
        (RequestBody::MayCampaign { last: Some(at(2, 4)) }, Response::MayCampaign, Activity::Active),
        (RequestBody::MayCampaign { last: Some(at(2, 6)) }, Response::TransferRefused, Activity::Active),
        (transfer(1, LAST), Response::Transferring, Activity::Active),
        (transfer(1, at(2, 6)), Response::TransferRefused, Activity::Active),
        (transfer(3, LAST), Response::Transferring, Activity::Quiescent),
    ] {
        run(async {
            let fixture = Fixture::quiescent_follower().await;
            assert_eq!(
                (fixture.peer(LEADER).ask(body.clone()).await, fixture.activity()),
                (Some(answer), activity),
                "{body:?}"
            );
            pause(20).await;
            let request = fixture.recorded(&[Kind::Vote]).pop().map(|sent| sent.message);
            let expected = Message::Raft(RequestBody::Vote { last: Some(LAST), for_transfer: true });
            assert_eq!(request, (body == transfer(1, LAST)).then_some(expected), "{body:?}");
        });
    }
}

#[test]
fn batched_heartbeats_are_answered_independently() {
    run(async {
        let mut fixture = Fixture::follower(settings()).await;
        fixture.cluster.open_replica(1, PartitionId(2), replica(7)).await;
        // Replica 7 blocks because it must first save its leader's vote, and replica 8 does not exist.
        fixture.cluster.log(1).break_syncs(Fault::Hangs);
        let heartbeat = |number, previous| {
            let body = RequestBody::Append {
                previous,
                committed: None,
                entries_count: 0,
                no_vote_ms: NO_VOTE_MS,
                is_pipelined: false,
            };
            encode(&Request { to: replica(number).0, vote: LEADER, body })
        };
        let sent = [heartbeat(7, None), heartbeat(1, Some(LAST)), heartbeat(8, None), heartbeat(1, Some(at(2, 9)))];
        let start = Instant::now();
        let answers = fixture.peer(LEADER).call(Service::Raft, batch::join(&sent)).await.and_then(batch::split);
        assert_eq!(
            answers,
            Some(vec![Bytes::new(), encode(&Response::Appended), Bytes::new(), encode(&conflict(&[LAST]))])
        );
        assert!(
            start.elapsed() < ms(fixture.cluster.settings.heartbeat_ms),
            "the batch should be answered before the sender's timeout"
        );
    });
}

#[test]
fn hanging_disk_pauses_raft_ticks_on_followers_but_not_on_leaders() {
    run(async {
        let (follower, quiescent) = (Fixture::follower(settings()).await, Fixture::quiescent_follower().await);
        let leader = Fixture::leader(settings()).await;
        let writes = [&follower, &quiescent, &leader].map(|fixture| fixture.pending_write(0));
        pause(11_500).await;
        assert!(!follower.campaigns().await);
        assert!(leader.sends(&[Kind::Heartbeat], 500).await);
        writes.into_iter().for_each(|write| write(Ok(())));
        assert!(follower.campaigns().await);
        assert!(quiescent.recorded(ALL).is_empty());
    });
}
