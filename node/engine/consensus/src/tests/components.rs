//! Tests of small components in isolation: settings, encodings, write tracking and throttling.

use super::*;
use crate::{encoding::decode_entry, wire::decode_entries};
use stator_environment::Priority;
use stator_format::FormatError;

#[test]
fn raft_settings_are_accepted_at_each_limit_and_rejected_just_beyond_it() {
    type Set = fn(&mut Settings, u64);
    let bounds: [(Set, u64, u64); 8] = [
        (|settings, value| settings.heartbeat_ms = value, 1, 0),
        (|settings, value| settings.quorum_timeout_ms = value, 501, 500),
        (|settings, value| (settings.no_vote_ms, settings.lease_ms) = (value, 1), 501, 500),
        (|settings, value| settings.no_vote_ms = value, 1_250, 1_251),
        (|settings, value| settings.lease_ms = value, 325, 326),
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
