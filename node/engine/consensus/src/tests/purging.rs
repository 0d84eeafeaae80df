//! Tests of log purging, and of sending snapshots to followers that need purged entries.

use super::{fixture::Message, *};
use crate::wire::{ChunkKind, SnapshotBody, SnapshotHead, SnapshotResponse, split_chunk};

const ENTRY_BYTES: u64 = 18;

fn purging() -> Settings {
    Settings { purge_interval_ms: 100, log_entries_kept: 8, append_bytes_max: 100, ..settings() }
}

async fn write_durably(fixture: &Fixture, count: u64) {
    fixture.write(count).await;
    fixture.cluster.state(1).flush();
}

/// Waits long enough for a purge to run, then returns the index up to which the log is purged.
async fn purged(fixture: &Fixture) -> Option<u64> {
    pause(600).await;
    fixture.status().purged.map(|purged| purged.index)
}

#[test]
fn log_purge_always_keeps_unflushed_entries_and_keeps_recent_ones_unless_disk_space_is_low() {
    for (pressure, end) in [("none", 22), ("budget", 30), ("space", 30)] {
        run(async {
            let log_bytes_max = if pressure == "budget" { 10 } else { 10_000 };
            let mut fixture = Fixture::leader(Settings { log_bytes_max, ..purging() }).await;
            fixture.cluster.groups(1).set_short_of_space(pressure == "space");
            fixture.write(29).await;
            assert_eq!(purged(&fixture).await, None);
            for round in [0, 40] {
                fixture.cluster.state(1).flush();
                fixture.write(20).await;
                assert_eq!(purged(&fixture).await, Some(end + round), "{pressure}");
                fixture.write(20).await;
            }
            fixture.restart().await;
            assert_eq!(fixture.cluster.applied([1], 109).await, payloads(2..=110));
        });
    }
}

#[test]
fn adding_a_member_purges_the_first_entry_only_of_a_large_log_with_a_flushed_state() {
    for (replay_bytes_max, is_flushed, expected) in [(10, true, Some(1)), (10, false, None), (10_000, true, None)] {
        run(async {
            let fixture = Fixture::leader(Settings { replay_bytes_max, ..settings() }).await;
            fixture.write(9).await;
            if is_flushed {
                fixture.cluster.state(1).flush();
            }
            fixture.change(&[1, 2, 3], &[4], DEADLINE).await.expect("the membership change should succeed");
            assert_eq!(purged(&fixture).await, expected, "{replay_bytes_max} {is_flushed}");
        });
    }
}

#[test]
fn purge_keeps_entries_for_a_responsive_follower_while_space_allows() {
    for (cause, end) in [("silence", 32), ("space", 40)] {
        run(async {
            let fixture = Fixture::leader(purging()).await;
            fixture.write(9).await;
            fixture.matched(3, 10).await;
            fixture.on(&[3], &[Kind::Entries], Reaction::Refuse);
            write_durably(&fixture, 30).await;
            assert_eq!(purged(&fixture).await, Some(10));
            match cause {
                "silence" => {
                    fixture.on(&[3], ALL, Reaction::Refuse);
                    pause(25_000).await;
                    assert_eq!(purged(&fixture).await, Some(10));
                    pause(5_000).await;
                }
                _ => fixture.cluster.groups(1).set_short_of_space(true),
            }
            assert_eq!(purged(&fixture).await, Some(end), "{cause}");
            fixture.on(&[3], ALL, Reaction::Accept);
            fixture.cluster.groups(1).set_short_of_space(false);
            fixture.matched(3, 40).await;
            // The leader retains log entries for a follower for 60 seconds after sending it a snapshot.
            pause(60_000).await;
            write_durably(&fixture, 30).await;
            fixture.matched(3, 70).await;
            assert_eq!(purged(&fixture).await, Some(62), "normal retention should resume after: {cause}");
        });
    }
}

#[test]
fn quiescent_follower_purges_its_log_only_if_disk_space_is_low() {
    run(async {
        let fixture = Fixture::quiescent_follower().await;
        fixture.cluster.state(1).flush();
        for (is_short, end) in [(false, None), (true, Some(LAST))] {
            fixture.cluster.groups(1).set_short_of_space(is_short);
            pause(fixture.cluster.settings.purge_interval_ms + 100).await;
            assert_eq!((fixture.status().purged, fixture.activity()), (end, Activity::Quiescent));
        }
    });
}

#[test]
fn error_reading_the_state_machines_durable_log_position_stops_the_node() {
    run(async {
        let fixture = Fixture::leader(purging()).await;
        fixture.write(20).await;
        fixture.cluster.state(1).fail("durable");
        wait_until("a failure", || fixture.group().failed().is_some()).await;
    });
}

/// Returns a leader whose follower on node 3 is reachable again and needs a snapshot at index 6. The log's size limit
/// fits eight entries, plus `spare_entries` during a snapshot.
async fn leader_sending_snapshot(spare_entries: u64, kind: Kind, act: Reaction) -> Fixture {
    let (log_bytes_max, snapshot_log_bytes_max) = (8 * ENTRY_BYTES, spare_entries * ENTRY_BYTES);
    let fixture = Fixture::leader(Settings { log_bytes_max, snapshot_log_bytes_max, ..purging() }).await;
    fixture.cluster.groups(1).set_short_of_space(true);
    fixture.on(&[3], ALL, Reaction::Refuse);
    write_durably(&fixture, 5).await;
    wait_until("a purge", || fixture.status().purged == Some(at(1, 6))).await;
    assert!(!fixture.group().is_sending_snapshot());
    fixture.cluster.groups(1).set_short_of_space(false);
    fixture.on(&[3], ALL, Reaction::Accept);
    fixture.on(&[3], &[kind], act);
    fixture.clear_recorded();
    fixture
}

fn transfer_and_number(chunk: &fixture::RecordedRequest) -> (u64, u64) {
    let Message::Snapshot(SnapshotBody::Chunk { transfer, number, .. }) = chunk.message else { panic!("{chunk:?}") };
    (transfer, number)
}

/// Returns the sequence numbers of the snapshot chunks sent so far.
fn chunk_numbers(fixture: &Fixture) -> Vec<u64> {
    fixture.recorded(&[Kind::Chunk]).iter().map(|chunk| transfer_and_number(chunk).1).collect()
}

#[test]
fn snapshot_sends_the_state_in_chunks_and_retries_a_lost_chunk() {
    run(async {
        let fixture = leader_sending_snapshot(8, Kind::Chunk, Reaction::Ignore).await;
        let (transfer, _) = transfer_and_number(&fixture.first(Kind::Chunk).await);
        assert!(fixture.group().is_sending_snapshot());
        fixture.on(&[3], ALL, Reaction::Accept);
        fixture.matched(3, 6).await;
        let head = SnapshotHead {
            position: at(1, 6),
            bytes: 0,
            membership: fixture.cluster.state(1).rows().applied.membership,
        };
        let expected = [0, 0, 1, 2, 3, 4, 5].map(|number| {
            let chunk_kind = if number == 0 { ChunkKind::First(head.clone()) } else { ChunkKind::Middle };
            let content = if number == 5 { (true, Bytes::new()) } else { (false, payload(2 + number)) };
            (Message::Snapshot(SnapshotBody::Chunk { transfer, number, chunk_kind }), Ok(content))
        });
        let sent =
            fixture.recorded(&[Kind::Chunk]).into_iter().map(|request| (request.message, split_chunk(request.rest)));
        assert_eq!(sent.collect::<Vec<_>>(), expected);
        assert!(!fixture.group().is_sending_snapshot());
    });
}

#[test]
fn snapshot_counts_as_installed_only_when_the_receiver_confirms_it() {
    let higher = || respond(SnapshotResponse::HigherVote(leader(7, 2)));
    for (kind, act, term, matched) in [
        (Kind::Offer, respond(SnapshotResponse::UpToDate), 1, Some(6)),
        (Kind::Offer, higher(), 7, None),
        (Kind::Chunk, higher(), 7, None),
        (Kind::Chunk, respond(SnapshotResponse::Continue), 1, Some(1)),
        (Kind::Chunk, respond(SnapshotResponse::UpToDate), 1, Some(1)),
        (Kind::Chunk, Reaction::Refuse, 1, Some(1)),
    ] {
        run(async {
            let fixture = leader_sending_snapshot(8, kind, act.clone()).await;
            fixture.on(&[3], &[Kind::Heartbeat], respond(Response::Appended));
            pause(600).await;
            let known = fixture.status().followers.get(&replica(3)).copied().flatten().map(|known| known.index);
            assert_eq!((fixture.leadership().term, known), (term, matched), "{kind:?} {act:?}");
            assert_eq!(chunk_numbers(&fixture).is_empty(), kind == Kind::Offer);
            if matched == Some(1) {
                fixture.on(&[3], &[Kind::Chunk], Reaction::Accept);
                fixture.matched(3, 6).await;
            }
        });
    }
}

#[test]
fn entries_written_during_a_snapshot_are_sent_without_a_second_snapshot() {
    for fault in ["none", "the receiver loses it", "no room"] {
        run(async {
            // The delay keeps the periodic purge from running between two messages with entries.
            let fixture = leader_sending_snapshot(8, Kind::Chunk, Reaction::AcceptAfter(1_010)).await;
            fixture.first(Kind::Chunk).await;
            write_durably(&fixture, 11).await;
            assert_eq!(purged(&fixture).await, Some(6));
            wait_until("the last snapshot chunk", || chunk_numbers(&fixture).contains(&5)).await;
            let sent =
                fixture.recorded(&[Kind::SnapshotEntries]).into_iter().flat_map(|request| match request.message {
                    Message::Snapshot(SnapshotBody::Entries { previous, count, .. }) => {
                        crate::wire::decode_entries(Some(previous), count, request.rest).expect("entries")
                    }
                    _ => Vec::new(),
                });
            assert_eq!(sent.collect::<Vec<_>>(), entries(1, 7..=17));
            wait_until("a purge", || fixture.status().purged == Some(at(1, 17))).await;
            write_durably(&fixture, 11).await;
            assert_eq!(purged(&fixture).await, Some(17));
            if fault == "the receiver loses it" {
                fixture.on(&[3], &[Kind::Entries], respond(Response::Conflict { hint: None }));
            }
            fixture.cluster.groups(1).set_short_of_space(fault == "no room");
            fixture.matched(3, 28).await;
            assert_eq!(
                (chunk_numbers(&fixture).len() > 6, fixture.group().is_sending_snapshot()),
                (fault != "none", false)
            );
            assert_eq!(fixture.end_of(3), Some(28));
        });
    }
}

#[test]
fn new_log_entries_are_sent_between_snapshot_chunks() {
    run(async {
        let fixture = leader_sending_snapshot(200, Kind::Chunk, Reaction::AcceptAfter(1_000)).await;
        fixture.on(&[3], &[Kind::SnapshotEntries], Reaction::Accept);
        fixture.first(Kind::Chunk).await;
        write_durably(&fixture, 100).await;
        wait_until("the second snapshot chunk", || chunk_numbers(&fixture).contains(&1)).await;
        assert!(purged(&fixture).await > Some(40));
        fixture.matched(3, 106).await;
        assert_eq!(chunk_numbers(&fixture), [0, 1, 2, 3, 4, 5]);
        assert!(fixture.recorded(&[Kind::SnapshotEntries]).len() > 1);
    });
}

#[test]
fn snapshot_transfer_starts_again_if_the_receiver_refuses_log_entries() {
    run(async {
        let fixture = leader_sending_snapshot(200, Kind::Chunk, Reaction::AcceptAfter(1_000)).await;
        fixture.on(&[3], &[Kind::SnapshotEntries], Reaction::Refuse);
        fixture.first(Kind::Chunk).await;
        write_durably(&fixture, 100).await;
        wait_until("the second snapshot chunk", || chunk_numbers(&fixture).contains(&1)).await;
        assert_eq!(chunk_numbers(&fixture), [0, 0, 1]);
    });
}

#[test]
fn snapshot_transfer_restarts_if_log_entries_written_meanwhile_are_purged() {
    // `more` is the number of entries written after the last flush. If it is 0, the whole log is purged and no entry
    // remains.
    for (spare_entries, is_short_of_space, more) in [(2, false, 1), (200, true, 1), (200, true, 0)] {
        run(async {
            let fixture = leader_sending_snapshot(spare_entries, Kind::Chunk, Reaction::AcceptAfter(1_000)).await;
            let (first, _) = transfer_and_number(&fixture.first(Kind::Chunk).await);
            fixture.cluster.groups(1).set_short_of_space(is_short_of_space);
            write_durably(&fixture, 10).await;
            if more > 0 {
                fixture.write(1).await;
            }
            assert_eq!(purged(&fixture).await, Some(16));
            fixture.on(&[3], ALL, Reaction::Accept);
            fixture.matched(3, 16 + more).await;
            assert_eq!(chunk_numbers(&fixture), (0..=4).chain(0..=15 + more).collect::<Vec<_>>());
            assert_ne!(transfer_and_number(&fixture.recorded(&[Kind::Chunk])[5]).0, first);
        });
    }
}

#[test]
fn snapshot_is_not_sent_again_if_only_the_response_to_its_last_chunk_fails() {
    run(async {
        let fixture = leader_sending_snapshot(8, Kind::Chunk, Reaction::AcceptAfter(100)).await;
        wait_until("the last chunk with data", || chunk_numbers(&fixture).contains(&4)).await;
        fixture.on(&[3], &[Kind::Chunk], Reaction::Refuse);
        fixture.matched(3, 6).await;
        assert_eq!(chunk_numbers(&fixture), [0, 1, 2, 3, 4, 5]);
    });
}
