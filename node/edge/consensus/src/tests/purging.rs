//! Purging the log, and sending a snapshot to who needs what is gone.

use super::{stage::Message, *};
use crate::wire::{Place, SnapshotBody, SnapshotHead, SnapshotResponse, split_piece};

const ENTRY_BYTES: u64 = 18;

fn purging() -> Settings {
    Settings { purge_every_ms: 100, log_entries_kept: 8, append_bytes_max: 100, ..settings() }
}

async fn write_durably(stage: &Stage, count: u64) {
    stage.write(count).await;
    stage.world.state(1).flush();
}

/// Where the log is purged, after there was time for it.
async fn purged(stage: &Stage) -> Option<u64> {
    pause(600).await;
    stage.status().purged.map(|purged| purged.index)
}

#[test]
fn some_durable_entries_are_kept_unless_room_is_needed_and_all_that_are_not_durable() {
    for (pressure, end) in [("none", 22), ("budget", 30), ("space", 30)] {
        run(async {
            let log_bytes_max = if pressure == "budget" { 10 } else { 10_000 };
            let mut stage = Stage::leader(Settings { log_bytes_max, ..purging() }).await;
            stage.world.groups(1).set_short_of_space(pressure == "space");
            stage.write(29).await;
            assert_eq!(purged(&stage).await, None);
            for round in [0, 40] {
                stage.world.state(1).flush();
                stage.write(20).await;
                assert_eq!(purged(&stage).await, Some(end + round), "{pressure}");
                stage.write(20).await;
            }
            stage.restart().await;
            assert_eq!(stage.world.applied([1], 109).await, payloads(2..=110));
        });
    }
}

#[test]
fn entries_are_kept_for_a_follower_as_long_as_it_answers_and_there_is_room() {
    for (cause, end) in [("silence", 32), ("space", 40), ("it asks for a snapshot", 40)] {
        run(async {
            let stage = Stage::leader(purging()).await;
            stage.write(9).await;
            stage.matched(3, 10).await;
            stage.on(&[3], &[Kind::Entries], Act::Refuse);
            write_durably(&stage, 30).await;
            assert_eq!(purged(&stage).await, Some(10));
            match cause {
                "silence" => {
                    stage.on(&[3], ALL, Act::Refuse);
                    pause(25_000).await;
                    assert_eq!(purged(&stage).await, Some(10));
                    pause(5_000).await;
                }
                "space" => stage.world.groups(1).set_short_of_space(true),
                _ => stage.on(&[3], &[Kind::Entries], say(Response::NeedsSnapshot)),
            }
            // openraft waits for its next attempt at the follower.
            pause(1_000).await;
            assert_eq!(purged(&stage).await, Some(end), "{cause}");
            stage.on(&[3], ALL, Act::Obey);
            stage.world.groups(1).set_short_of_space(false);
            stage.matched(3, 40).await;
            // Until then it counts as the receiver of a snapshot.
            pause(60_000).await;
            write_durably(&stage, 30).await;
            stage.matched(3, 70).await;
            assert_eq!(purged(&stage).await, Some(62), "{cause} is over");
        });
    }
}

#[test]
fn a_dormant_follower_starts_its_core_only_to_make_room() {
    run(async {
        let stage = Stage::quiescent_follower().await;
        stage.world.state(1).flush();
        for (is_short, end, activity) in [
            (false, None, Activity::Dormant),
            (true, Some(LAST), Activity::Quiescent),
            (true, Some(LAST), Activity::Dormant),
        ] {
            stage.world.groups(1).set_short_of_space(is_short);
            pause(stage.world.settings.purge_every_ms + 100).await;
            assert_eq!((stage.status().purged, stage.activity()), (end, activity));
        }
    });
}

#[test]
fn a_state_that_cannot_say_what_is_durable_stops_the_node() {
    run(async {
        let stage = Stage::leader(purging()).await;
        stage.write(20).await;
        stage.world.state(1).fail("durable");
        until("a failure", || stage.group().failed().is_some()).await;
    });
}

/// Node 3 is back, and needs a snapshot at index 6. The log has room for eight entries, and for so many more during a snapshot.
async fn sending(spare_entries: u64, kind: Kind, act: Act) -> Stage {
    let (log_bytes_max, snapshot_log_bytes_max) = (8 * ENTRY_BYTES, spare_entries * ENTRY_BYTES);
    let stage = Stage::leader(Settings { log_bytes_max, snapshot_log_bytes_max, ..purging() }).await;
    stage.world.groups(1).set_short_of_space(true);
    stage.on(&[3], ALL, Act::Refuse);
    write_durably(&stage, 5).await;
    until("a purge", || stage.status().purged == Some(at(1, 6))).await;
    assert!(!stage.group().is_sending_snapshot());
    stage.world.groups(1).set_short_of_space(false);
    stage.on(&[3], ALL, Act::Obey);
    stage.on(&[3], &[kind], act);
    stage.forget();
    stage
}

fn transfer_and_number(piece: &stage::Heard) -> (u64, u64) {
    let Message::Snapshot(SnapshotBody::Piece { transfer, number, .. }) = piece.message else { panic!("{piece:?}") };
    (transfer, number)
}

/// The numbers of the pieces that were sent.
fn numbers(stage: &Stage) -> Vec<u64> {
    stage.heard(&[Kind::Piece]).iter().map(|piece| transfer_and_number(piece).1).collect()
}

#[test]
fn a_snapshot_is_the_state_piece_by_piece_and_a_lost_piece_is_sent_again() {
    run(async {
        let stage = sending(8, Kind::Piece, Act::Silent).await;
        let (transfer, _) = transfer_and_number(&stage.first(Kind::Piece).await);
        assert!(stage.group().is_sending_snapshot());
        stage.on(&[3], ALL, Act::Obey);
        stage.matched(3, 6).await;
        let head = SnapshotHead { position: at(1, 6), membership: stage.world.state(1).rows().applied.membership };
        let expected = [0, 0, 1, 2, 3, 4, 5].map(|number| {
            let place = if number == 0 { Place::First(head.clone()) } else { Place::Middle };
            let content = if number == 5 { (true, Bytes::new()) } else { (false, payload(2 + number)) };
            (Message::Snapshot(SnapshotBody::Piece { transfer, number, place }), Ok(content))
        });
        let sent = stage.heard(&[Kind::Piece]).into_iter().map(|heard| (heard.message, split_piece(heard.rest)));
        assert_eq!(sent.collect::<Vec<_>>(), expected);
        assert!(!stage.group().is_sending_snapshot());
    });
}

#[test]
fn a_snapshot_counts_as_received_only_if_the_receiver_says_so() {
    let higher = || say(SnapshotResponse::HigherVote(leader(7, 2)));
    for (kind, act, term, matched) in [
        (Kind::Offer, say(SnapshotResponse::Has), 1, Some(6)),
        (Kind::Offer, higher(), 7, None),
        (Kind::Piece, higher(), 7, None),
        (Kind::Piece, say(SnapshotResponse::Wanted), 1, Some(1)),
        (Kind::Piece, say(SnapshotResponse::Has), 1, Some(1)),
        (Kind::Piece, Act::Refuse, 1, Some(1)),
    ] {
        run(async {
            let stage = sending(8, kind, act.clone()).await;
            stage.on(&[3], APPENDS, Act::Refuse);
            pause(600).await;
            let known = stage.status().followers.get(&replica(3)).copied().flatten().map(|known| known.index);
            assert_eq!((stage.leadership().term, known), (term, matched), "{kind:?} {act:?}");
            assert_eq!(numbers(&stage).is_empty(), kind == Kind::Offer);
            if matched == Some(1) {
                stage.on(&[3], &[Kind::Piece], Act::Obey);
                stage.matched(3, 6).await;
            }
        });
    }
}

#[test]
fn what_is_written_during_a_snapshot_is_kept_and_follows_it_without_another() {
    for mishap in ["none", "the receiver loses it", "no room"] {
        run(async {
            let stage = sending(8, Kind::Piece, Act::Late(1_000)).await;
            stage.first(Kind::Piece).await;
            write_durably(&stage, 11).await;
            assert_eq!(purged(&stage).await, Some(6));
            until("the last piece", || numbers(&stage).contains(&5)).await;
            let sent = stage.heard(&[Kind::Between]).into_iter().flat_map(|heard| match heard.message {
                Message::Snapshot(SnapshotBody::Entries { previous, count, .. }) => {
                    crate::wire::decode_entries(Some(previous), count, heard.rest).expect("entries")
                }
                _ => Vec::new(),
            });
            assert_eq!(sent.collect::<Vec<_>>(), entries(1, 7..=17));
            write_durably(&stage, 11).await;
            assert_eq!(purged(&stage).await, Some(17));
            if mishap == "the receiver loses it" {
                stage.on(&[3], &[Kind::Entries], say(Response::Conflict));
            }
            stage.world.groups(1).set_short_of_space(mishap == "no room");
            stage.matched(3, 28).await;
            assert_eq!((numbers(&stage).len() > 6, stage.group().is_sending_snapshot()), (mishap != "none", false));
            assert_eq!((stage.end_of(3), purged(&stage).await), (Some(28), Some(28)));
        });
    }
}

#[test]
fn many_entries_go_between_the_pieces_unless_the_receiver_takes_none() {
    for takes in [true, false] {
        run(async {
            let stage = sending(200, Kind::Piece, Act::Late(1_000)).await;
            stage.on(&[3], &[Kind::Between], if takes { Act::Obey } else { Act::Refuse });
            stage.first(Kind::Piece).await;
            write_durably(&stage, 100).await;
            until("the second piece", || numbers(&stage).contains(&1)).await;
            assert_eq!(purged(&stage).await > Some(40), takes);
            stage.matched(3, 106).await;
            assert_eq!((numbers(&stage), stage.heard(&[Kind::Between]).len() > 1), (vec![0, 1, 2, 3, 4, 5], takes));
        });
    }
}

#[test]
fn a_snapshot_is_begun_again_if_there_is_no_room_for_what_is_written_meanwhile() {
    // Without one more entry the log is purged to its end.
    for (spare_entries, is_short_of_space, more) in [(2, false, 1), (200, true, 1), (200, true, 0)] {
        run(async {
            let stage = sending(spare_entries, Kind::Piece, Act::Late(1_000)).await;
            let (first, _) = transfer_and_number(&stage.first(Kind::Piece).await);
            stage.world.groups(1).set_short_of_space(is_short_of_space);
            write_durably(&stage, 10).await;
            if more > 0 {
                stage.write(1).await;
            }
            assert_eq!(purged(&stage).await, Some(16));
            stage.on(&[3], ALL, Act::Obey);
            stage.matched(3, 16 + more).await;
            assert_eq!(numbers(&stage), (0..=4).chain(0..=15 + more).collect::<Vec<_>>());
            assert_ne!(transfer_and_number(&stage.heard(&[Kind::Piece])[5]).0, first);
        });
    }
}
