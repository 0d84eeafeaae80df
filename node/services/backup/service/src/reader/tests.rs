//! Reads chains whose partitions split and merge, and compares the results with a model of the table.

use super::*;
use stator_archive::{File, Folder, Keyring, LogEnd, PartitionRange, encode_changes, encode_rows};
use stator_catalog::archive::ChainId;
use stator_changelog::SequenceNumber;
use stator_environment::Environment;
use stator_objects::MemoryObjects;

/// The table has two items for each of the tokens below this one.
const TOKENS: u64 = 8;
/// The time in milliseconds between two layouts of the table. There is one write in each millisecond.
const PERIOD_MS: u64 = 20;
/// The first token of each partition, period by period. Each step is one split or one merge.
const LAYOUTS: [&[u64]; 6] = [&[0, 4], &[0, 2, 4], &[0, 2], &[0, 2, 5], &[0, 5], &[0, 1, 5]];
const END_MS: u64 = LAYOUTS.len() as u64 * PERIOD_MS;

fn key(number: u64) -> Bytes {
    [&(number / 2).to_be_bytes()[..], &[number as u8]].concat().into()
}

/// Returns the key and the new value of the write at `at_ms`. Some keys are written rarely, and one never.
fn write(at_ms: u64) -> (Bytes, Option<Bytes>) {
    let number = (at_ms * at_ms / 7 + at_ms * 3) % (2 * TOKENS - 1);
    (key(number), (!at_ms.is_multiple_of(5)).then(|| at_ms.to_string().into()))
}

fn table_at(at_ms: u64) -> BTreeMap<Bytes, Bytes> {
    let mut table: BTreeMap<Bytes, Bytes> = (3..2 * TOKENS).map(|number| (key(number), "initial".into())).collect();
    for (key, new) in (1..=at_ms).map(write) {
        table.remove(&key);
        table.extend(new.map(|new| (key, new)));
    }
    table
}

/// Stores a chain that starts at the beginning of `first_period`, and returns its manifest.
async fn store_chain(store: &Store, first_period: usize) -> Manifest {
    let template = Manifest::decode(include_bytes!("../../../archive/src/lineage/manifest-1.json")).unwrap();
    let (chain, from_ms) = (ChainId(first_period as u64), first_period as u64 * PERIOD_MS);
    let mut manifest = Manifest { chain, key: None, from_ms, parts: Vec::new(), ..template };
    let (folder, mut last_id) = (manifest.folder(), 0);
    let mut live: Vec<(PartitionRange, SequenceNumber)> = Vec::new();
    for (period, layout) in LAYOUTS.iter().enumerate().skip(first_period) {
        let start_ms = period as u64 * PERIOD_MS;
        let last_tokens = layout[1..].iter().map(|token| token - 1).chain([u64::MAX]);
        let ranges: Vec<_> = layout.iter().zip(last_tokens).map(|(first, last)| *first..=last).collect();
        let sources: Vec<_> = live.extract_if(.., |(range, _)| !ranges.contains(&range.tokens())).collect();
        let mut successors = Vec::new();
        for tokens in ranges.iter().filter(|tokens| live.iter().all(|(range, _)| range.tokens() != **tokens)) {
            last_id += 1;
            successors.push(PartitionRange {
                partition: last_id,
                first_token: *tokens.start(),
                last_token: *tokens.end(),
            });
        }
        for (range, up_to) in &sources {
            let end = LogEnd {
                partition: range.partition,
                up_to: *up_to,
                barrier_ms: start_ms,
                successors: successors.clone(),
            };
            store.objects.put(&(folder.log_end_prefix() + &end.name()), Bytes::new()).await.unwrap();
        }
        let after = sources.iter().map(|(_, up_to)| *up_to).max().unwrap_or_default();
        live.extend(successors.iter().map(|range| (*range, after)));
        for (range, up_to) in &mut live {
            if period == first_period {
                manifest.parts.push(store_base_snapshot(store, &folder, *range, from_ms).await);
            }
            store_segment(store, &folder, (*range, &mut *up_to), start_ms, start_ms + PERIOD_MS / 2).await;
            store_segment(store, &folder, (*range, &mut *up_to), start_ms + PERIOD_MS / 2, start_ms + PERIOD_MS).await;
        }
    }
    manifest
}

async fn store_base_snapshot(store: &Store, folder: &Folder, range: PartitionRange, at_ms: u64) -> PartitionFiles {
    let items = table_at(at_ms).into_iter().filter(|(key, _)| range.tokens().contains(&token_of(key)));
    let (rows, mut base_files): (Vec<Row>, _) = (items.map(|(key, item)| Row { key, item }).collect(), Vec::new());
    for rows in rows.chunks(3).map(<[Row]>::to_vec) {
        let label = folder.base_snapshot_prefix(range.partition);
        base_files.push(File::from(&store.write_file(label, None, move |out| encode_rows(&rows, out)).await.unwrap()));
    }
    let (partition, token, after) = (range.partition, range.first_token, SequenceNumber(0));
    PartitionFiles { partition, token, after, copied_at: after, base_files, segments: Vec::new() }
}

/// Stores the partition's changes after `after_ms` and up to `up_to_ms`, and advances its last change record.
async fn store_segment(
    store: &Store,
    folder: &Folder,
    (range, last): (PartitionRange, &mut SequenceNumber),
    after_ms: u64,
    up_to_ms: u64,
) {
    let change = |at_ms| {
        let (key, new) = write(at_ms);
        ItemChange { old: table_at(at_ms - 1).remove(&key), key, at_ms, new }
    };
    let changes: Vec<_> =
        (after_ms + 1..=up_to_ms).map(change).filter(|one| range.tokens().contains(&token_of(&one.key))).collect();
    let after = std::mem::replace(last, SequenceNumber(last.0 + changes.len() as u64));
    let label = folder.segment(range.partition, (after, *last, up_to_ms));
    store.write_file(label, None, move |out| encode_changes(&changes, out)).await.unwrap();
}

fn new_store() -> Store {
    Store::new(Arc::new(MemoryObjects::new("archive")), Arc::new(Keyring::default()), Environment::system())
}

/// Returns settings under which each change is a run of its own, and settings under which all fit in memory.
fn memory_limits() -> [Settings; 2] {
    [0, 1 << 20].map(|fold_bytes_max| Settings { fold_bytes_max, batch_bytes: 30, ..Settings::default() })
}

async fn read_all(reader: &mut ItemReader, last: u64) -> Vec<(Bytes, Bytes)> {
    let mut items = Vec::new();
    while let Some(rows) = reader.next(last).await.unwrap() {
        items.extend(rows.into_iter().map(|row| (row.key, row.item)));
    }
    items
}

#[tokio::test]
async fn reader_returns_each_item_once_and_reads_each_file_once_across_splits_and_merges() {
    let store = new_store();
    let manifest = store_chain(&store, 0).await;
    for at_ms in (0..=END_MS).step_by(3) {
        let point = store.at(manifest.clone(), at_ms).await.unwrap();
        for settings in memory_limits() {
            let (mut reader, mut items) = (point.items(0..=u64::MAX, Bytes::new(), &settings), Vec::new());
            let read_before = store.metrics.read_bytes.get();
            for last in (0..TOKENS).chain([u64::MAX]) {
                items.extend(read_all(&mut reader, last).await);
                assert!(items.iter().all(|(key, _)| token_of(key) <= last));
            }
            let needed_bytes: u64 = point.manifest.files().map(|(_, file)| file.bytes).sum();
            assert_eq!(store.metrics.read_bytes.get() - read_before, needed_bytes);
            assert_eq!(items, Vec::from_iter(table_at(at_ms)), "at {at_ms} ms");
        }
    }
}

#[tokio::test]
async fn partition_count_follows_splits_and_merges() {
    let store = new_store();
    let manifest = store_chain(&store, 0).await;
    for (period, layout) in (1u64..).zip(LAYOUTS) {
        let point = store.at(manifest.clone(), period * PERIOD_MS).await.unwrap();
        assert_eq!(crate::resizes::partition_count(&point.manifest), layout.len());
    }
}

#[tokio::test]
async fn token_range_is_read_across_parts_and_resumes_after_any_key() {
    let store = new_store();
    let point = store.at(store_chain(&store, 0).await, END_MS - 7).await.unwrap();
    for (first, last) in [(0, u64::MAX), (1, 5), (3, 3), (4, 6), (6, u64::MAX)] {
        for after in (0..2 * TOKENS).map(key).chain([Bytes::new()]) {
            let mut expected = table_at(point.at_ms);
            expected.retain(|key, _| *key > after && (first..=last).contains(&token_of(key)));
            let tokens = first..=last;
            let items = read_all(&mut point.items(tokens.clone(), after.clone(), &Settings::default()), last).await;
            assert_eq!(items, Vec::from_iter(expected), "{tokens:?} after {after:?}");
        }
    }
}

#[tokio::test]
async fn changes_are_read_across_chains_that_have_different_partitions() {
    let store = new_store();
    let first = store.at(store_chain(&store, 0).await, 3 * PERIOD_MS + 5).await.unwrap();
    let second = store_chain(&store, 3).await;
    for (after_ms, up_to_ms) in [(0, END_MS), (15, 90), (63, 67)] {
        let points = [first.clone(), store.at(second.clone(), up_to_ms).await.unwrap()];
        let (old, new) = (table_at(after_ms), table_at(up_to_ms));
        let images = (0..2 * TOKENS).map(key).map(|key| (old.get(&key).cloned(), new.get(&key).cloned(), key));
        let expected: Vec<_> = images.filter(|(old, new, _)| old != new).collect();
        for settings in memory_limits() {
            let mut found = Vec::new();
            for (first, last) in [(0, 2), (3, u64::MAX)] {
                let mut reader = ChangedItemReader::new(&points, after_ms, (first, Bytes::new()), &settings).unwrap();
                while let Some(changes) = reader.next(last).await.unwrap() {
                    found.extend(changes.into_iter().map(|change| (change.old, change.new, change.key)));
                }
            }
            assert_eq!(found, expected, "from {after_ms} to {up_to_ms} ms");
        }
    }
}

#[tokio::test]
async fn loss_of_any_end_marker_is_reported_as_a_gap() {
    let store = new_store();
    let manifest = store_chain(&store, 0).await;
    let latest = async || store.add_segments(&mut manifest.clone(), u64::MAX).await.unwrap();
    assert!(matches!(latest().await, (END_MS, None)));
    for marker in store.list(&manifest.folder().log_end_prefix()).await.unwrap() {
        store.objects.delete(&marker.key).await.unwrap();
        assert!(matches!(latest().await, (..END_MS, Some(_))), "{}", marker.key);
        store.objects.put(&marker.key, Bytes::new()).await.unwrap();
    }
}

#[tokio::test]
async fn read_fails_without_blaming_the_archive_if_a_temporary_file_cannot_be_written() {
    let store = Store { temporary: Arc::new(|| Err(std::io::ErrorKind::StorageFull.into())), ..new_store() };
    let point = store.at(store_chain(&store, 0).await, END_MS).await.unwrap();
    let mut reader = point.items(0..=u64::MAX, Bytes::new(), &memory_limits()[0]);
    let error = reader.next(u64::MAX).await.unwrap_err();
    assert!(matches!(error, ArchiveError::TemporaryFile(_)) && !error.is_damage() && !error.is_permanent());
    assert!(reader.next(u64::MAX).await.is_err(), "the reader must not continue without the lost changes");
}
