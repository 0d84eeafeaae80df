//! Reads chains whose partitions split and merge, and compares the results with a model of the table.

use super::*;
use crate::testing::*;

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
async fn key_that_is_split_by_sort_key_is_read_at_every_time_and_resumes_after_any_key() {
    for first_period in [0, 2] {
        let store = new_store();
        let manifest = store_chain_with_split_keys(&store, first_period).await;
        for at_ms in (manifest.from_ms..=END_MS).step_by(9) {
            let point = store.at(manifest.clone(), at_ms).await.unwrap();
            for after in (0..2 * TOKENS).map(key).chain([Bytes::new()]) {
                for (first, last) in [(0, u64::MAX), (2, 2)] {
                    let mut expected = table_at(at_ms);
                    expected.retain(|key, _| *key > after && (first..=last).contains(&token_of(key)));
                    let mut reader = point.items(first..=last, after.clone(), &Settings::default());
                    assert_eq!(read_all(&mut reader, last).await, Vec::from_iter(expected), "{at_ms} ms, {after:?}");
                }
            }
        }
    }
}

#[tokio::test]
async fn loss_of_an_end_marker_inside_a_token_makes_later_times_unrestorable() {
    let store = new_store();
    let manifest = store_chain_with_split_keys(&store, 0).await;
    for marker in store.list(&manifest.folder().log_end_prefix()).await.unwrap() {
        store.objects.delete(&marker.key).await.unwrap();
        assert!(store.at(manifest.clone(), END_MS).await.is_err(), "{}", marker.key);
        store.objects.put(&marker.key, Bytes::new()).await.unwrap();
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
async fn read_of_changes_fails_if_the_second_chain_starts_after_the_end_of_the_first() {
    let store = new_store();
    let first = store.at(store_chain(&store, 0).await, 2 * PERIOD_MS).await.unwrap();
    let second = store.at(store_chain(&store, 3).await, END_MS).await.unwrap();
    let reader = ChangedItemReader::new(&[first, second], 0, (0, Bytes::new()), &Settings::default());
    assert!(matches!(reader, Err(ArchiveError::Lost(_))));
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
