//! Tests of the places where openraft alone would not behave as Stator needs.

use super::{log::Fault, *};
use crate::{CACHE_LEASE_DURATION, wire::SnapshotResponse};
use futures::future::poll_fn;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

#[test]
fn quiescent_group_holds_no_election_in_an_hour() {
    harness::simulate(1, async {
        let (cluster, _) = TestCluster::cluster(1, Settings::default(), 3).await;
        pause(20_000).await;
        let seen = || (cluster.messages(), [1, 2, 3].map(|number| cluster.leadership(number)));
        let before = seen();
        pause(3_600_000).await;
        assert_eq!(seen(), before);
    });
}

#[test]
fn follower_woken_without_an_append_gives_its_leader_time_before_it_campaigns() {
    run(async {
        let fixture = Fixture::quiescent_follower().await;
        pause(10_000).await;
        fixture.peer(LEADER).ask(RequestBody::MayCampaign { last: Some(LAST) }).await;
        assert!(!fixture.sends(&[Kind::PreVote], NO_VOTE_MS).await);
        assert!(fixture.campaigns().await);
    });
}

#[test]
fn task_that_publishes_the_leadership_is_not_woken_by_appends() {
    run(async {
        let (fixture, polls) = (Fixture::follower(settings()).await, Arc::new(AtomicUsize::new(0)));
        let instance = fixture.group().0.instance().expect("the replica should be running");
        let (mut watch, counter) = (Box::pin(instance.watch()), polls.clone());
        tokio::spawn(poll_fn(move |context| {
            counter.fetch_add(1, Ordering::SeqCst);
            watch.as_mut().poll(context)
        }));
        for index in 6..20 {
            fixture.peer(LEADER).append(at(2, index - 1), &entries(2, index..=index), at(2, index)).await;
        }
        assert_eq!(polls.load(Ordering::SeqCst), 1);
    });
}

#[test]
fn new_member_publishes_its_leader_when_a_later_append_names_the_leaders_node() {
    run(async {
        let fixture = Fixture::new(settings()).await;
        fixture.peer(LEADER).bootstrap(&[3], &[]).await;
        assert_eq!(fixture.leadership().leader, None);
        fixture.peer(LEADER).append(LAST, &[members_entry(at(2, 6), &[2, 3], &[1])], LAST).await;
        assert_eq!(fixture.leadership(), led_by(2, 2));
    });
}

#[test]
fn leader_repeats_heartbeats_and_entries_that_get_no_response() {
    for kind in [Kind::Heartbeat, Kind::Entries] {
        run(async {
            let fixture = Fixture::leader(settings()).await;
            fixture.on(&[3], &[kind], Reaction::Ignore);
            fixture.write(1).await;
            pause(5_000).await;
            assert!(fixture.recorded(&[kind]).iter().filter(|request| request.node == 3).count() >= 3, "{kind:?}");
        });
    }
}

#[test]
fn leader_sends_no_entries_to_a_follower_that_does_not_respond() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.on(&[3], ALL, Reaction::Refuse);
        fixture.write(1).await;
        pause(100).await;
        assert!(!fixture.sends(&[Kind::Entries], 5_000).await);
    });
}

#[test]
fn woken_leader_refuses_proposals_until_a_read_index_and_then_accepts_them_in_the_same_term() {
    run(async {
        let fixture = Fixture::leader(quiescing()).await;
        let group = fixture.group();
        pause(5_100).await;
        crate::quiescence::wake(&group.0);
        assert!(group.needs_read_index());
        assert_eq!(group.propose(payload(2)).await, Err(ProposeError::NotLeader { leader: None }));
        group.read_index(DEADLINE).await.expect("a quorum should confirm the leader");
        assert_eq!((group.needs_read_index(), group.propose(payload(2)).await), (false, Ok(at(1, 2))));
    });
}

#[test]
fn backlog_is_applied_in_bounded_batches_and_not_after_the_replica_has_closed() {
    run(async {
        let fixture = Fixture::follower(Settings { append_bytes_max: 40, ..settings() }).await;
        let (peer, backlog, state) = (fixture.peer(LEADER), entries(2, 6..=500), fixture.cluster.state(1));
        let (group, (sender, mut batches)) = (fixture.group(), tokio::sync::mpsc::unbounded_channel());
        state.on_apply(move |batch| _ = sender.send(batch.len()));
        let close = async {
            assert_eq!(batches.recv().await, Some(2));
            group.close().await;
            state.payloads().len()
        };
        let (_, applied) = tokio::join!(peer.append(LAST, &backlog, at(2, 500)), close);
        pause(100).await;
        assert!(applied < 500 && state.payloads().len() == applied && group.failed().is_none(), "{applied}");
    });
}

#[test]
fn state_machine_may_use_its_group_while_it_applies_entries() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        let group = fixture.group();
        fixture
            .cluster
            .state(1)
            .on_apply(move |_| assert!(group.leadership().borrow().leads && group.lease().is_some()));
        fixture.write(3).await;
    });
}

#[test]
fn panic_in_the_state_machine_stops_the_node() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.cluster.state(1).on_apply(|_| panic!("injected by the test"));
        assert_eq!(fixture.group().propose(payload(2)).await, Err(ProposeError::Stopped));
        assert!(fixture.cluster.groups(1).failure().borrow().is_some());
    });
}

#[test]
fn deposed_leader_whose_disk_hangs_reports_its_successor_and_can_be_closed() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        fixture.cluster.log(1).break_syncs(Fault::Hangs);
        assert_eq!(fixture.peer(LEADER).heartbeat(at(1, 1)).await, None);
        assert_eq!(fixture.leadership(), led_by(2, 2));
        fixture.group().close().await;
    });
}

#[test]
fn leader_that_restarts_or_steps_down_requests_no_votes_while_its_cache_leases_may_be_valid() {
    for restarts in [true, false] {
        run(async {
            let mut fixture = Fixture::leader(settings()).await;
            fixture.group().grant_cache_lease(CACHE_LEASE_DURATION).expect("the cache lease should be granted");
            if restarts {
                fixture.restart().await;
            } else {
                fixture.on(&[3], APPENDS, respond(Response::HigherVote(candidate(2, 3))));
                wait_until("the leader to step down", || !fixture.leadership().leads).await;
                fixture.on(&[3], ALL, Reaction::Accept);
            }
            let instance = fixture.group().0.instance().expect("the replica should be running");
            instance.raft.trigger().elect(false).await.expect("the election should start");
            assert!(!fixture.sends(&[Kind::PreVote, Kind::Vote], NO_VOTE_MS - 50).await, "{restarts}");
            fixture.cluster.leader([1]).await;
        });
    }
}

#[test]
fn leadership_transfer_is_not_sent_in_a_term_whose_leases_were_not_given_up() {
    run(async {
        let fixture = Fixture::leader(settings()).await;
        let instance = fixture.group().0.instance().expect("the replica should be running");
        instance.raft.trigger().transfer_leader(replica(2).0).await.expect("the call should be queued");
        assert!(!fixture.sends(&[Kind::Transfer], 500).await);
    });
}

#[test]
fn slow_follower_does_not_prevent_a_purge_when_disk_space_is_low() {
    run(async {
        let fixture = Fixture::leader(Settings { append_bytes_max: 1, purge_interval_ms: 100, ..settings() }).await;
        fixture.on(&[3], &[Kind::Entries], Reaction::AcceptAfter(500));
        fixture.write(99).await;
        fixture.cluster.state(1).flush();
        fixture.cluster.groups(1).set_short_of_space(true);
        pause(1_000).await;
        assert_eq!(fixture.status().purged, Some(at(1, 100)));
    });
}

#[test]
fn response_to_a_snapshot_offer_does_not_renew_the_lease() {
    run(async {
        let fixture = Fixture::leader(Settings { purge_interval_ms: 100, ..settings() }).await;
        fixture.on(&[3], ALL, Reaction::Refuse);
        fixture.write(5).await;
        fixture.cluster.state(1).flush();
        fixture.cluster.groups(1).set_short_of_space(true);
        fixture.on(&[2], ALL, Reaction::Refuse);
        pause(1_000).await;
        fixture.on(&[3], &[Kind::Offer], respond(SnapshotResponse::UpToDate));
        assert!(fixture.sends(&[Kind::Offer], 300).await);
        assert_eq!(fixture.group().lease(), None);
    });
}

#[test]
fn follower_refuses_an_append_from_itself_or_with_terms_out_of_order() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        for (vote, term) in [(leader(3, 1), 3), (candidate(3, 2), 3), (LEADER, 1), (LEADER, 3)] {
            assert_eq!(fixture.peer(vote).append(LAST, &entries(term, 6..=6), LAST).await, None, "{vote:?} {term}");
        }
        assert_eq!((fixture.status().last, fixture.leadership()), (Some(5), led_by(2, 2)));
    });
}

#[test]
fn follower_acknowledges_the_leader_that_it_voted_for_without_waiting_for_its_disk_again() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        fixture.peer(candidate(3, 3)).ask(RequestBody::Vote { last: Some(LAST), for_transfer: true }).await;
        fixture.cluster.log(1).break_syncs(Fault::Hangs);
        assert_eq!(fixture.peer(leader(3, 3)).heartbeat(LAST).await, Some(Response::Appended));
    });
}

#[test]
fn replica_with_a_busy_state_machine_purges_as_far_as_its_last_snapshot() {
    run(async {
        let fixture = Fixture::follower(settings()).await;
        let instance = fixture.group().0.instance().expect("the replica should be running");
        instance.raft.trigger().snapshot().await.expect("the call should be queued");
        fixture.peer(LEADER).append(LAST, &entries(2, 6..=9), at(2, 9)).await;
        fixture.cluster.state(1).flush();
        let block = instance.raft.external_state_machine_request(|_| Box::pin(std::future::pending()));
        block.await.expect("the call should be queued");
        instance.purge(9).await;
        pause(10).await;
        assert_eq!(fixture.status().purged, Some(LAST));
    });
}
