//! Compacts backup chains, and compares what they can restore with a model of the table.

use super::*;
use crate::testing::{END_MS, new_store, read_all, store_chain, store_chain_with_split_keys, table_at};
use stator_backup_model::archive::{BackupLabel, ItemChange, encode_changes};
use stator_catalog::archive::{BackupKind, DAY_MS};
use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// Allows everything, until it has been asked `steps_left` times. Records the archive's largest size.
struct Owner {
    store: Store,
    generation: AtomicU64,
    steps_left: AtomicU64,
    /// The value of `steps_left` after the refusal.
    steps_after_refusal: u64,
    peak_bytes: AtomicU64,
    backups: BTreeSet<String>,
}

impl Owner {
    fn new(store: &Store) -> Owner {
        let (store, steps_left, backups) = (store.clone(), u64::MAX.into(), BTreeSet::new());
        Owner { store, generation: 0.into(), steps_left, steps_after_refusal: 0, peak_bytes: 0.into(), backups }
    }

    fn step(&self) -> Result<(), ArchiveError> {
        let left = self.steps_left.load(Relaxed).checked_sub(1);
        self.steps_left.store(left.unwrap_or(self.steps_after_refusal), Relaxed);
        left.map(drop).ok_or(ArchiveError::NotYet("crashed"))
    }

    fn compactor<'a>(&'a self, manifest: &Manifest, settings: &'a Settings) -> Compactor<'a, Owner> {
        Compactor { store: &self.store, settings, folder: manifest.folder(), until_ms: u64::MAX, owner: self }
    }
}

impl ChainOwner for Owner {
    async fn check_writable(&self) -> Result<(), ArchiveError> {
        self.step()
    }

    async fn next_generation(&self, _from_ms: u64) -> Result<u64, ArchiveError> {
        let generation = self.generation.fetch_add(1, Relaxed) + 1;
        self.step().map(|()| generation)
    }

    async fn wait_for_backups(&self) -> Result<(), ArchiveError> {
        self.peak_bytes.fetch_max(self.store.list("").await?.iter().map(|object| object.bytes).sum(), Relaxed);
        self.step()
    }

    fn backups(&self) -> BTreeSet<String> {
        self.backups.clone()
    }

    async fn sizes(&self) -> Option<TableSizes> {
        None
    }
}

async fn stored_chain() -> (Owner, Manifest) {
    let store = new_store();
    let manifest = store_chain(&store, 0).await;
    store.write_manifest(&manifest.folder().manifest(None), &manifest).await.unwrap();
    (Owner::new(&store), manifest)
}

async fn restore(store: &Store, key: &str, at_ms: u64) -> Result<BTreeMap<Bytes, Bytes>, ArchiveError> {
    let point = store.at(store.manifest(key).await?, at_ms).await?;
    let mut reader = point.items(0..=u64::MAX, Bytes::new(), &Settings::default());
    Ok(read_all(&mut reader, u64::MAX).await.into_iter().collect())
}

async fn check_times_since(store: &Store, folder: &Folder, from_ms: u64) {
    for at_ms in (from_ms..END_MS).step_by(7).chain([END_MS]) {
        assert_eq!(restore(store, &folder.manifest(None), at_ms).await.unwrap(), table_at(at_ms), "at {at_ms} ms");
    }
    let found = store.restorable(&folder.manifest(None)).await.unwrap().unwrap();
    assert!(found.from_ms <= from_ms && found.until_ms == END_MS && found.gap.is_none(), "{:?}", found.gap);
}

#[tokio::test]
async fn compaction_keeps_every_needed_time_across_splits_and_merges_and_deletes_the_rest() {
    // Segments are merged only with the larger files.
    for (file_bytes, step_ms) in [(100, 11), (100, 47), (1 << 20, 5), (1 << 20, 23)] {
        let (owner, manifest) = stored_chain().await;
        let (settings, folder) = (Settings { file_bytes, ..Settings::default() }, manifest.folder());
        for from_ms in (0..END_MS).step_by(step_ms).chain([END_MS]) {
            owner.compactor(&manifest, &settings).run(0, from_ms, from_ms).await.unwrap();
            check_times_since(&owner.store, &folder, from_ms).await;
        }
        let point = owner.store.at(owner.store.manifest(&folder.manifest(None)).await.unwrap(), END_MS).await.unwrap();
        assert!(point.manifest.logs().all(|(_, segments)| segments.is_empty()));
        // Each of the three live partitions has its base snapshot and one empty segment.
        assert_eq!(owner.store.list(&folder.data()).await.unwrap().len(), point.manifest.files().count() + 3);
        assert_eq!(owner.store.list(&folder.manifests()).await.unwrap().len(), 2);
        assert!(matches!(restore(&owner.store, &folder.manifest(None), 50).await, Err(ArchiveError::Lost(_))));
    }
}

#[tokio::test]
async fn copy_with_files_of_expired_partitions_but_not_their_end_markers_has_no_gap_and_deletes_them() {
    let ((owner, manifest), settings) = (stored_chain().await, Settings::default());
    let (store, folder) = (&owner.store, manifest.folder());
    let retired = BTreeSet::from_iter(store.log_ends(&folder).await.unwrap().iter().map(|end| end.partition));
    let mut stale = Vec::from_iter(retired.iter().map(|partition| format!("{}{partition}/log-stale", folder.data())));
    stale.sort();
    for from_ms in [END_MS / 2, END_MS] {
        owner.compactor(&manifest, &settings).run(0, from_ms, from_ms).await.unwrap();
    }
    for key in &stale {
        store.objects.put(key, Bytes::from_static(b"old")).await.unwrap();
    }
    check_times_since(store, &folder, END_MS).await;
    assert_eq!(unused_files(store, &folder, false).await.unwrap(), stale);
}

#[tokio::test]
async fn compaction_keeps_every_needed_time_of_a_key_that_is_split_by_sort_key() {
    for step_ms in [11, 23, 47] {
        let (store, settings) = (new_store(), Settings { file_bytes: 100, ..Settings::default() });
        let (manifest, owner) = (store_chain_with_split_keys(&store, 0).await, Owner::new(&store));
        let (folder, key) = (manifest.folder(), manifest.folder().manifest(None));
        store.write_manifest(&key, &manifest).await.unwrap();
        for from_ms in (0..END_MS).step_by(step_ms).chain([END_MS]) {
            owner.compactor(&manifest, &settings).run(0, from_ms, from_ms).await.unwrap();
            check_times_since(&store, &folder, from_ms).await;
        }
        let point = store.at(store.manifest(&key).await.unwrap(), END_MS).await.unwrap();
        let parts = Vec::from_iter(point.manifest.parts.iter().map(|part| (part.token, part.shares_token)));
        assert_eq!(parts, [(0, false), (3, false), (4, true)]);
    }
}

#[tokio::test]
async fn compaction_that_stops_at_any_step_loses_nothing_and_is_completed_by_the_next() {
    let settings = Settings::default();
    for steps in 0.. {
        let (owner, manifest) = stored_chain().await;
        owner.steps_left.store(steps, Relaxed);
        let is_complete = owner.compactor(&manifest, &settings).run(0, 75, 75).await.is_ok();
        check_times_since(&owner.store, &manifest.folder(), 75).await;
        owner.steps_left.store(u64::MAX, Relaxed);
        owner.compactor(&manifest, &settings).run(0, 85, 85).await.unwrap();
        check_times_since(&owner.store, &manifest.folder(), 85).await;
        assert_eq!(unused_files(&owner.store, &manifest.folder(), false).await.unwrap(), [""; 0]);
        if is_complete {
            break;
        }
    }
}

#[tokio::test]
async fn compaction_that_cannot_finish_a_base_or_read_a_backup_leaves_no_new_file() {
    let (owner, manifest) = stored_chain().await;
    let owner = Owner { steps_left: 1.into(), steps_after_refusal: u64::MAX, ..owner };
    let (store, folder) = (&owner.store, manifest.folder());
    let before = files::keys(store, &folder.data()).await.unwrap();
    for file_bytes in [100, 1 << 20] {
        let settings = Settings { file_bytes, ..Settings::default() };
        assert!(owner.compactor(&manifest, &settings).run(0, END_MS, END_MS).await.is_err());
        assert!(files::keys(store, &folder.data()).await.unwrap().iter().all(|key| before.contains(key)));
        store.objects.put(&(folder.manifests() + "backup-1.json"), Bytes::from_static(b"damaged")).await.unwrap();
    }
    check_times_since(store, &folder, 0).await;
}

#[tokio::test]
async fn compaction_deletes_nothing_while_the_manifest_of_an_available_backup_is_missing() {
    let ((owner, manifest), settings) = (stored_chain().await, Settings::default());
    let owner = Owner { backups: [manifest.folder().manifests() + "backup-1.json"].into(), ..owner };
    let (before, compactor) = (files::keys(&owner.store, "").await.unwrap(), owner.compactor(&manifest, &settings));
    for outcome in [compactor.run(0, END_MS, END_MS).await.map(drop), compactor.keep_only_backups().await] {
        assert!(matches!(outcome, Err(ArchiveError::Lost(text)) if text.contains("backup-1.json is missing")));
    }
    assert_eq!(files::keys(&owner.store, "").await.unwrap(), before);
}

#[tokio::test]
async fn scrub_finds_a_damaged_file_in_one_of_seven_compactions() {
    let ((owner, manifest), settings) = (stored_chain().await, Settings::default());
    let (store, compactor) = (&owner.store, owner.compactor(&manifest, &settings));
    let point = store.at(manifest.clone(), END_MS).await.unwrap();
    for (key, _) in point.manifest.files() {
        let intact = store.objects.get(&key, 0..1 << 20, None).await.unwrap();
        store.objects.put(&key, Bytes::from_static(b"damaged")).await.unwrap();
        let mut found = 0;
        for day in 0..7 {
            let outcome = compactor.scrub(day * DAY_MS, (day + 1) * DAY_MS).await;
            found += u32::from(outcome.is_err_and(|error| error.is_damage()));
        }
        assert_eq!(found, 1, "{key}");
        store.objects.put(&key, intact).await.unwrap();
    }
}

#[tokio::test]
async fn backup_keeps_its_files_through_compactions_and_the_expiry_of_its_chain() {
    let ((owner, manifest), settings) = (stored_chain().await, Settings::default());
    let (store, folder, compactor) = (&owner.store, manifest.folder(), owner.compactor(&manifest, &settings));
    let label = BackupLabel { id: String::new(), name: String::new(), kind: BackupKind::User, at_ms: 45 };
    let files = Manifest::clone(&store.at(manifest.clone(), 45).await.unwrap().manifest);
    let (key, backup) = (folder.manifests() + "backup-1.json", Manifest { backup: Some(label), ..files });
    store.write_manifest(&key, &backup).await.unwrap();
    compactor.run(0, END_MS, END_MS).await.unwrap();
    check_times_since(store, &folder, END_MS).await;
    compactor.keep_only_backups().await.unwrap();
    assert_eq!(restore(store, &key, 45).await.unwrap(), table_at(45));
    assert_eq!(store.list("").await.unwrap().len(), backup.files().count() + 1);
}

#[tokio::test]
async fn read_of_compacted_files_may_be_retried_but_lost_files_are_damage() {
    let ((owner, manifest), settings) = (stored_chain().await, Settings::default());
    let (store, folder) = (&owner.store, manifest.folder());
    let before = store.at(manifest.clone(), END_MS).await.unwrap();
    owner.compactor(&manifest, &settings).run(0, END_MS, END_MS).await.unwrap();
    let read = async |point: &RestorePoint| point.items(0..=u64::MAX, Bytes::new(), &settings).next(u64::MAX).await;
    assert!(matches!(read(&before).await, Err(ArchiveError::NotYet(_))));
    let after = store.at(manifest, END_MS).await.unwrap();
    assert!(read(&after).await.is_ok(), "an outdated manifest must get the latest base");
    store.delete_all(&folder.data()).await.unwrap();
    assert!(read(&after).await.is_err_and(|error| error.is_damage()));
}

#[tokio::test]
async fn thirty_five_days_of_one_percent_changes_take_at_most_three_times_the_table_and_stop_growing() {
    const ITEMS: u64 = 1_000;
    const ITEM_BYTES: u64 = 400;
    const WRITES_PER_DAY: u64 = ITEMS / 100;
    let key = |number: u64| Bytes::from(xxh3_64(&number.to_le_bytes()).to_be_bytes().to_vec());
    let noise = |seed: u64| Bytes::from_iter((0..ITEM_BYTES / 8).flat_map(|word| key(seed << 8 | word)));
    let mut table: BTreeMap<Bytes, Bytes> = (0..ITEMS).map(|number| (key(number), noise(number))).collect();
    let (store, template) = (new_store(), stored_chain().await.1);
    let (owner, folder) = (Owner::new(&store), template.folder());
    let rows = Vec::from_iter(table.clone().into_iter().map(|(key, item)| Row { key, item }));
    let base = store.write_file(folder.base_snapshot_prefix(1), None, move |out| encode_rows(&rows, out)).await;
    let part = PartitionFiles { base_files: vec![File::from(&base.unwrap())], ..template.parts[0].clone() };
    let manifest = Manifest { parts: vec![part], ..template };
    store.write_manifest(&folder.manifest(None), &manifest).await.unwrap();

    let settings = Settings { compaction_interval: Duration::from_millis(DAY_MS), ..Settings::default() };
    let (mut merged_ms, mut days, mut file_counts) = (0, vec![table.clone()], Vec::new());
    for day in 1..=100 {
        for write in (day - 1) * WRITES_PER_DAY..day * WRITES_PER_DAY {
            let (key, new, at_ms) =
                (key(write * 7 % ITEMS), noise(ITEMS + write), (write + 1) * DAY_MS / WRITES_PER_DAY);
            let change = ItemChange { old: table.insert(key.clone(), new.clone()), key, at_ms, new: Some(new) };
            let label = folder.segment(1, (SequenceNumber(write), SequenceNumber(write + 1), at_ms));
            store.write_file(label, None, move |out| encode_changes(&[change], out)).await.unwrap();
        }
        days.push(table.clone());
        let (now_ms, oldest) = (day * DAY_MS, day.saturating_sub(35));
        merged_ms = owner.compactor(&manifest, &settings).run(merged_ms, oldest * DAY_MS, now_ms).await.unwrap();
        let from_ms = store.manifest(&folder.manifest(None)).await.unwrap().from_ms;
        assert!(now_ms - from_ms <= 42 * DAY_MS, "on day {day}, the chain starts at {from_ms} ms");
        file_counts.push(store.list("").await.unwrap().len());
        for day in [oldest, day].into_iter().filter(|_| day % 10 == 0) {
            assert!(restore(&store, &folder.manifest(None), day * DAY_MS).await.unwrap() == days[day as usize]);
        }
    }
    let ratio = owner.peak_bytes.load(Relaxed) as f64 / (ITEMS * (ITEM_BYTES + 8)) as f64;
    assert!((2.5..=3.0).contains(&ratio), "the archive had {ratio} times the table's size");
    assert!(file_counts.iter().all(|count| *count <= 50), "{file_counts:?}");
}
