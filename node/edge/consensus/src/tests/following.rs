//! What a follower answers.

use super::{log::Fault, stage::Message, *};
use crate::{heartbeats, wire::Request};
use stator_environment::Service;
use stator_item::PartitionId;

#[test]
fn a_follower_applies_what_is_committed_and_takes_the_log_of_a_later_leader() {
    run(async {
        let mut stage = Stage::follower(settings()).await;
        let (old, new) = (stage.peer(LEADER), stage.peer(leader(3, 3)));
        assert_eq!(old.append(LAST, &entries(2, 6..=9), at(2, 6)).await, Some(Response::Appended));
        assert_eq!((stage.world.state(1).payloads(), stage.leadership()), (payloads(1..=6), led_by(2, 2)));
        assert_eq!(new.append(at(3, 10), &[], LAST).await, Some(Response::Conflict));
        assert_eq!(new.append(at(2, 7), &entries(3, 8..=8), LAST).await, Some(Response::Appended));
        assert_eq!(old.heartbeat(at(2, 9)).await, Some(Response::HigherVote(new.vote)));
        assert_eq!((stage.world.state(1).payloads(), stage.leadership()), (payloads(1..=6), led_by(3, 3)));
        stage.restart().await;
        assert_eq!(stage.log().read_all(1, 20).expect("a log"), [entries(2, 1..=7), entries(3, 8..=8)].concat());
        assert_eq!(stage.saved_vote(), Some(new.vote));
    });
}

#[test]
fn what_is_not_durable_is_not_acknowledged() {
    for fault in [Fault::Hangs, Fault::Fails] {
        run(async {
            let stage = Stage::follower(settings()).await;
            stage.world.log(1).break_syncs(fault);
            assert_eq!(stage.peer(LEADER).append(LAST, &entries(2, 6..=6), LAST).await, None);
            assert_eq!(stage.world.groups(1).is_stalled(), matches!(fault, Fault::Hangs));
            assert_eq!(stage.group().failed().is_some(), matches!(fault, Fault::Fails));
            let stage = Stage::new(settings()).await;
            stage.world.log(1).break_syncs(fault);
            assert_eq!(stage.peer(candidate(1, 2)).ask(vote_for(LAST)).await, None);
            assert_eq!(stage.world.groups(1).is_stalled(), matches!(fault, Fault::Hangs));
        });
    }
}

#[test]
fn a_disk_that_is_stalled_or_has_too_much_to_do_takes_heartbeats_but_no_entries() {
    for (bytes, waited_ms, takes) in [(99, 900, true), (100, 0, false), (0, 1_000, false)] {
        run(async {
            let stage = Stage::follower(Settings { unsynced_bytes_max: 100, ..settings() }).await;
            let (peer, write, next) = (stage.peer(LEADER), stage.waiting_write(bytes), entries(2, 6..=6));
            pause(waited_ms).await;
            assert_eq!(peer.heartbeat(LAST).await, Some(Response::Appended));
            assert_eq!(peer.append(LAST, &next, LAST).await.is_some(), takes, "{bytes} {waited_ms}");
            write(Ok(()));
            assert_eq!(peer.append(LAST, &next, LAST).await, Some(Response::Appended));
        });
    }
}

#[test]
fn a_follower_whose_disk_is_stalled_names_the_latest_leader_all_the_same() {
    run(async {
        let stage = Stage::follower(settings()).await;
        let _write = stage.waiting_write(0);
        pause(1_000).await;
        for vote in [leader(4, 3), leader(3, 2)] {
            assert_eq!(stage.peer(vote).append(LAST, &entries(vote.term, 6..=6), LAST).await, None);
            assert_eq!(stage.leadership(), led_by(4, 3));
        }
    });
}

#[test]
fn a_follower_has_caught_up_by_the_word_of_a_leader_that_knows_what_is_committed() {
    run(async {
        let mut stage = Stage::follower(settings()).await;
        assert!(stage.group().has_caught_up());
        stage.world.state(1).flush();
        stage.restart().await;
        let new = stage.peer(leader(3, 3));
        assert!(!stage.group().has_caught_up(), "it has heard nobody");
        new.heartbeat(LAST).await;
        assert!(!stage.group().has_caught_up(), "this leader has committed nothing of its own");
        stage.peer(LEADER).heartbeat(LAST).await;
        assert!(!stage.group().has_caught_up(), "that one is deposed");
        new.append(LAST, &entries(3, 6..=6), at(3, 7)).await;
        assert!(!stage.group().has_caught_up(), "an entry is missing");
        new.append(at(3, 6), &entries(3, 7..=7), at(3, 8)).await;
        assert!(stage.group().has_caught_up(), "it may be a little behind");
        pause(2_100).await;
        new.append(at(3, 7), &[], at(3, 9)).await;
        assert!(!stage.group().has_caught_up(), "but not for long");
    });
}

#[test]
fn a_follower_is_cut_off_after_some_seconds_of_silence() {
    run(async {
        let stage = Stage::follower(settings()).await;
        stage.peer(LEADER).heartbeat(LAST).await;
        pause(4 * NO_VOTE_MS - 50).await;
        assert!(!stage.group().is_cut_off());
        pause(100).await;
        assert!(stage.group().is_cut_off() && stage.leadership().leader.is_some());
        stage.peer(LEADER).heartbeat(LAST).await;
        assert!(!stage.group().is_cut_off());
    });
}

#[test]
fn a_quiescent_follower_is_cut_off_until_its_quiescent_leader_confirms_it() {
    for (act, confirms) in [
        (say(Response::Quiescent), true),
        (say(Response::Active), false),
        (say(Response::NotLeading), false),
        (Act::Refuse, false),
        (Act::Silent, false),
    ] {
        run(async {
            let stage = Stage::quiescent_follower().await;
            let group = stage.group();
            assert!(!group.is_cut_off());
            stage.on(&[2], &[Kind::Inquire], act);
            for _ in 0..2 {
                pause(5 * NO_VOTE_MS).await;
                assert!(group.is_cut_off());
                assert_eq!(group.confirm_leadership(DEADLINE).await.is_ok(), confirms);
                assert_eq!((group.is_cut_off(), stage.activity()), (!confirms, Activity::Dormant));
            }
        });
    }
}

#[test]
fn a_follower_votes_only_when_its_leader_is_silent_or_hands_over() {
    run(async {
        let stage = Stage::follower(settings()).await;
        let (rival, pre_vote) = (stage.peer(candidate(3, 3)), |last| RequestBody::PreVote { last: Some(last) });
        let voted = |vote, granted| Some(Response::Voted { vote, granted, last: Some(LAST) });
        pause(NO_VOTE_MS - 50).await;
        assert_eq!(rival.ask(pre_vote(LAST)).await, voted(LEADER, false));
        assert_eq!(rival.ask(vote_for(LAST)).await, voted(LEADER, false));
        pause(50).await;
        assert_eq!(rival.ask(pre_vote(at(2, 4))).await, voted(LEADER, false));
        assert_eq!(rival.ask(vote_for(at(2, 4))).await, voted(LEADER, false));
        assert_eq!(rival.ask(pre_vote(LAST)).await, voted(LEADER, true));
        assert_eq!(rival.ask(vote_for(LAST)).await, voted(rival.vote, true));
        assert_eq!(stage.leadership(), Leadership { term: 3, leader: None, leads: false });
        assert!(stage.group().knows_leader(), "it ticks, and needs no search");

        stage.peer(leader(3, 3)).heartbeat(LAST).await;
        let (successor, for_transfer) = (stage.peer(candidate(4, 2)), true);
        assert_eq!(
            successor.ask(RequestBody::Vote { last: Some(LAST), for_transfer }).await,
            voted(successor.vote, true)
        );
    });
}

#[test]
fn a_follower_that_misses_its_leader_asks_before_it_begins_a_term() {
    run(async {
        let (stage, heard_at) = (Stage::follower(settings()).await, Instant::now());
        let no = || say(Response::Voted { vote: LEADER, granted: false, last: Some(LAST) });
        stage.on(&[2, 3], &[Kind::PreVote, Kind::Vote], no());
        let asked = stage.first(Kind::PreVote).await;
        assert_eq!(asked.message, Message::Raft(RequestBody::PreVote { last: Some(LAST) }));
        assert!(asked.at > heard_at + ms(NO_VOTE_MS));
        assert!(!stage.sends(&[Kind::Vote], ELECTION_MS).await);
        stage.on(&[3], &[Kind::PreVote], Act::Obey);
        assert_eq!(stage.first(Kind::Vote).await.message, Message::Raft(vote_for(LAST)));
        assert!(!stage.sends(APPENDS, 500).await && !stage.leadership().leads);
        stage.on(&[3], ALL, Act::Obey);
        stage.world.leader([1]).await;
        assert!(stage.heard(&[Kind::Inquire]).is_empty(), "the time for answers begins with its term");
    });
}

#[test]
fn a_successor_must_have_the_log_and_is_woken() {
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
            let stage = Stage::quiescent_follower().await;
            assert_eq!(
                (stage.peer(LEADER).ask(body.clone()).await, stage.activity()),
                (Some(answer), activity),
                "{body:?}"
            );
            pause(20).await;
            let asked = stage.heard(&[Kind::Vote]).pop().map(|heard| heard.message);
            let expected = Message::Raft(RequestBody::Vote { last: Some(LAST), for_transfer: true });
            assert_eq!(asked, (body == transfer(1, LAST)).then_some(expected), "{body:?}");
        });
    }
}

#[test]
fn of_heartbeats_in_one_message_each_gets_its_answer_or_none() {
    run(async {
        let mut stage = Stage::follower(settings()).await;
        stage.world.open_replica(1, PartitionId(2), replica(7)).await;
        // The second replica has yet to save its leader's vote, and there is no third.
        stage.world.log(1).break_syncs(Fault::Hangs);
        let heartbeat = |number, previous| {
            let body = RequestBody::Append { previous, committed: None, entries_count: 0 };
            encode(&Request { to: replica(number).0, vote: LEADER, body })
        };
        let sent = [heartbeat(7, None), heartbeat(1, Some(LAST)), heartbeat(8, None), heartbeat(1, Some(at(2, 9)))];
        let begun = Instant::now();
        let answers = stage.peer(LEADER).call(Service::Raft, heartbeats::join(&sent)).await.and_then(heartbeats::split);
        assert_eq!(
            answers,
            Some(vec![Bytes::new(), encode(&Response::Appended), Bytes::new(), encode(&Response::Conflict)])
        );
        assert!(begun.elapsed() < ms(stage.world.settings.heartbeat_ms), "the sender has given up by now");
    });
}

#[test]
fn while_the_disk_hangs_only_leaders_tick() {
    run(async {
        let (follower, quiescent) = (Stage::follower(settings()).await, Stage::quiescent_follower().await);
        let leader = Stage::leader(settings()).await;
        let writes = [&follower, &quiescent, &leader].map(|stage| stage.waiting_write(0));
        pause(11_500).await;
        assert!(!follower.campaigns().await);
        assert!(leader.sends(&[Kind::Heartbeat], 500).await);
        writes.into_iter().for_each(|write| write(Ok(())));
        assert!(follower.campaigns().await);
        assert!(quiescent.heard(ALL).is_empty());
    });
}
