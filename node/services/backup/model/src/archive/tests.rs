//! Tests point-in-time reconstruction against a simple model, the selection of log segments, and the detection of
//! truncated, modified or renamed files.

use super::*;
use bytes::Bytes;
use proptest::{collection::vec, prelude::*};
use stator_changelog::SequenceNumber;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

type Table = BTreeMap<Bytes, Bytes>;

fn key(number: u8) -> Bytes {
    Bytes::from(vec![number])
}

/// Generates writes as (key, value or deletion, backdating in milliseconds). Backdating models transactions, whose
/// timestamps are earlier than their position in the log suggests.
fn writes() -> impl Strategy<Value = Vec<(u8, Option<u8>, u64)>> {
    vec((0..12u8, any::<Option<u8>>(), 0..5u64), 0..40)
}

/// Applies the writes to a table that initially holds the even keys. Returns the change log, and the table's state
/// before each write and after the last.
fn history(writes: &[(u8, Option<u8>, u64)]) -> (Vec<ItemChange>, Vec<Table>) {
    let mut tables = vec![(0..12).step_by(2).map(|number| (key(number), key(number))).collect::<Table>()];
    let mut log: Vec<ItemChange> = Vec::new();
    for (ctx, (number, value, early_ms)) in (10..).zip(writes) {
        let (mut table, key, new) = (tables[log.len()].clone(), key(*number), value.map(key));
        let old = table.remove(&key);
        table.extend(new.clone().map(|new| (key.clone(), new)));
        let before = log.iter().rfind(|change| change.key == key).map_or(0, |change| change.at_ms);
        log.push(ItemChange { key, at_ms: (ctx - early_ms).max(before), old, new });
        tables.push(table);
    }
    (log, tables)
}

fn table_at(first: &Table, log: &[ItemChange], at_ms: u64) -> Table {
    let mut table = first.clone();
    for change in log.iter().filter(|change| change.at_ms <= at_ms) {
        table.remove(&change.key);
        table.extend(change.new.clone().map(|new| (change.key.clone(), new)));
    }
    table
}

/// Sorts the log in two halves, of which the later is added first.
fn folded(log: &[ItemChange], bytes_max: usize, mode: FoldMode) -> Vec<ItemChange> {
    let mut sorter = Sorter::new(memory_files(), bytes_max, |key| key.fill(1));
    let (older, newer) = log.split_at(log.len() / 2);
    for (rank, log) in [(1, newer), (0, older)] {
        // Repeat a range of the change log, as happens when two successive leaders upload overlapping log segments.
        log[..log.len() / 2].iter().chain(&log[log.len() / 4..]).for_each(|change| sorter.add(change, mode).unwrap());
        sorter.end_log(rank).unwrap();
    }
    let changes = sorter.take(|_| true, usize::MAX).unwrap();
    assert!(changes.is_sorted_by(|change, next| change.key < next.key));
    changes
}

#[test]
fn sort_with_more_runs_than_one_merge_reads_keeps_the_last_change_of_each_item() {
    let writes: Vec<_> = (0..3_000u32).map(|number| ((number * number % 251) as u8, Some(number as u8), 0)).collect();
    let (log, tables) = history(&writes);
    let mut table = tables[0].clone();
    for change in folded(&log, 0, FoldMode::At(2_000)) {
        table.remove(&change.key);
        table.extend(change.new.or(change.old).map(|item| (change.key, item)));
    }
    assert_eq!(table, table_at(&tables[0], &log, 2_000));
}

proptest! {
    #[test]
    fn replaying_the_change_log_on_a_snapshot_taken_during_writes_restores_any_point_in_time(
        writes in writes(),
        read_at in vec(any::<prop::sample::Index>(), 12),
        at_ms in 0..55u64,
        fold_bytes in 0..3_000usize,
    ) {
        let (log, tables) = history(&writes);
        let row = |(number, at): (u8, &prop::sample::Index)| {
            Some((key(number), at.get(&tables).get(&key(number))?.clone()))
        };
        let mut table: Table = (0..).zip(&read_at).filter_map(row).collect();
        for change in folded(&log, fold_bytes, FoldMode::At(at_ms)) {
            table.remove(&change.key);
            table.extend(change.new.or(change.old).map(|item| (change.key, item)));
        }
        prop_assert_eq!(table, table_at(&tables[0], &log, at_ms));
    }

    #[test]
    fn applying_net_changes_between_two_times_to_the_earlier_table_gives_the_later_table(
        writes in writes(),
        from_ms in 0..50u64,
        length_ms in 0..30u64,
        fold_bytes in 0..3_000usize,
    ) {
        let (log, tables) = history(&writes);
        let mut table = table_at(&tables[0], &log, from_ms);
        let mode = FoldMode::Between(from_ms, from_ms + length_ms);
        for ItemChange { key, old, new, .. } in folded(&log, fold_bytes, mode) {
            prop_assert_eq!(table.remove(&key), old);
            table.extend(new.map(|new| (key, new)));
        }
        prop_assert_eq!(table, table_at(&tables[0], &log, from_ms + length_ms));
    }

    #[test]
    fn file_round_trips_and_any_corruption_is_detected(
        writes in writes(),
        is_encrypted: bool,
        changed: prop::sample::Index,
    ) {
        let (log, _) = history(&writes);
        let keyring = Keyring::new(&[Zeroizing::new([7; 32])]);
        let key = keyring.data_key(keyring.new_key(|bytes| bytes.fill(3)).as_ref()).unwrap().filter(|_| is_encrypted);
        let with_nonce = key.as_ref().map(|key| (key, [1; NONCE_BYTES]));
        let sealed = SealedFile::compressed(|out| encode_changes(&log, out), "label", with_nonce);
        let file = File::from(&sealed.file);
        prop_assert_eq!(file.open(&sealed.bytes, "label", key.as_ref()).and_then(decode_changes), Ok(log));
        prop_assert_eq!(file.open(&sealed.bytes, "another", key.as_ref()).is_err(), is_encrypted);
        let (mut flipped, at) = (sealed.bytes.to_vec(), changed.index(sealed.bytes.len()));
        flipped[at] ^= 1;
        prop_assert!(file.open(&flipped.into(), "label", key.as_ref()).is_err());
        prop_assert!(file.open(&sealed.bytes.slice(..at), "label", key.as_ref()).is_err());
    }
}

#[test]
fn data_key_can_be_decrypted_if_its_wrapping_key_is_anywhere_in_the_keyring() {
    let [old, new] = [[1; 32], [2; 32]].map(Zeroizing::new);
    let wrapped = Keyring::new(std::slice::from_ref(&old)).new_key(|bytes| bytes.fill(9)).unwrap();
    assert!(!wrapped.wrapped.contains(&hex::encode([9; 32])));
    assert!(Keyring::new(&[new.clone(), old]).data_key(Some(&wrapped)).is_ok_and(|key| key.is_some()));
    assert_eq!(Keyring::new(&[new]).data_key(Some(&wrapped)).err(), Some(FileError::NoKey(wrapped.key_id)));
    assert_eq!(Keyring::default().new_key(|bytes| bytes.fill(9)), None);
}

#[test]
fn restore_selects_the_log_segments_that_it_needs_and_stops_at_the_first_gap() {
    let folder = Folder::new("music", stator_catalog::archive::ChainId(1));
    let taken = |spans: &[(u64, u64, u64)], copied_at: u64, at_ms: u64| {
        let listed = spans.iter().map(|&(after, up_to, resolved_ms)| {
            let key = folder.segment(4, (SequenceNumber(after), SequenceNumber(up_to), resolved_ms)) + &"0".repeat(64);
            Segment::parse(key.strip_prefix(&folder.log_prefix(4)).unwrap(), 1).unwrap()
        });
        let needed = (SequenceNumber(10), SequenceNumber(copied_at));
        let (selected, resolved_ms) = select_segments(&listed.collect::<Vec<_>>(), needed, at_ms);
        (resolved_ms, selected.iter().map(|segment| segment.up_to.0).collect::<Vec<_>>())
    };
    // The third segment comes from a deposed leader. The fifth is empty and only advances the resolved timestamp.
    let spans = [(10, 10, 100), (10, 20, 100), (10, 25, 100), (20, 30, 200), (30, 30, 300), (40, 50, 400)];
    assert_eq!(taken(&spans, 10, 100), (Some(100), vec![]));
    assert_eq!(taken(&spans, 22, 100), (Some(100), vec![20, 25]));
    assert_eq!(taken(&spans, 10, 150), (Some(200), vec![20, 25, 30]));
    assert_eq!(taken(&spans, 10, 400), (Some(300), vec![20, 25, 30]), "selection must stop at the missing segment");
    assert_eq!(
        taken(&spans, 45, 100).0,
        None,
        "the base snapshot ends after the missing segment, so it cannot be restored"
    );
}

#[test]
fn manifest_with_newer_version_or_corruption_is_rejected() {
    let stored = |line: &str| format!("{line}\n{{\"sha256\":\"{}\"}}\n", hex::encode(file::sha256(line.as_bytes())));
    let later = stored(r#"{"version":3,"what":"ever"}"#);
    assert_eq!(Manifest::decode(later.as_bytes()), Err(FileError::UnknownVersion(3)));
    for damaged in [later.replace("ever", "evar"), later[..30].to_owned(), String::new(), stored(r#"{"version":1}"#)] {
        assert!(matches!(Manifest::decode(damaged.as_bytes()), Err(FileError::Damaged(_))), "{damaged}");
    }
}

#[test]
fn update_with_similar_images_is_stored_in_little_more_than_the_size_of_one() {
    let noise = |seed: u32| Vec::from_iter((0..32).flat_map(|part| file::sha256(&(32 * seed + part).to_be_bytes())));
    let update = |number: u32| {
        let (old, new) = (noise(number), [&noise(number)[..], b"more"].concat());
        ItemChange { key: key(number as u8), at_ms: 1, old: Some(old.into()), new: Some(new.into()) }
    };
    let updates: Vec<ItemChange> = (0..100).map(update).collect();
    let sealed = SealedFile::compressed(|out| encode_changes(&updates, out), "label", None);
    assert!(sealed.file.bytes < 100 * 1_200, "{} bytes", sealed.file.bytes);
    let incompressible = SealedFile::compressed(|out| out.extend(noise(0)), "label", None);
    assert_eq!(incompressible.bytes, [&b"STAR\x01"[..], &noise(0)].concat());
}

#[test]
fn compressed_file_of_version_2_is_read_only_if_it_expands_to_its_stated_length() {
    let open = |length: u32, trailer: &[u8]| {
        let stored = Bytes::from([&b"STAR\x02"[..], &length.to_be_bytes(), b"\x4b\x4c\x84\x01\x00", trailer].concat());
        File { sha256: hex::encode(file::sha256(&stored)), bytes: stored.len() as u64 }.open(&stored, "", None)
    };
    assert_eq!(open(10, b""), Ok("aaaaaaaaaa".into()));
    for (length, trailer) in [(0, &b""[..]), (9, b""), (11, b""), (u32::MAX, b""), (10, b"x")] {
        assert!(matches!(open(length, trailer), Err(FileError::Damaged(_))), "{length}");
    }
}
