mod times;

use crate::{
    copy::{self, Pass},
    files,
    plan::{Plan, TableSource},
    state::{
        Snapshot, file,
        layout::SnapshotName,
        scans::{Lines, Scanned, ScannedFiles},
    },
};
use bytes::Bytes;
use prometheus_client::metrics::counter::Counter;
use stator_backup_model::archive::{File, Folder, Keyring, Manifest, PartitionFiles, SealedFile, layout::CLAIM};
use stator_backup_service::{ArchiveError, Store};
use stator_catalog::{
    Catalog,
    archive::{ArchiveChange, ChainId},
    testing,
};
use stator_environment::Environment;
use stator_objects::MemoryObjects;
use stator_scheduler_service::state::Schedule;
use std::{collections::BTreeSet, sync::Arc};

fn store(name: &str) -> Store {
    Store::new(Arc::new(MemoryObjects::new(name)), Arc::default(), Environment::system())
}

async fn put(store: &Store, key: &str, bytes: impl Into<Bytes>) {
    store.objects.put(key, bytes.into()).await.expect("the write succeeds");
}

async fn keys(store: &Store, prefix: &str) -> BTreeSet<String> {
    files::keys(store, prefix).await.expect("the listing succeeds")
}

/// An archive with one chain of the table `t` and one snapshot, and its prepared, empty copy.
struct Fixture {
    catalog: Catalog,
    source: Store,
    target: Store,
    data_key: String,
    manifest_key: String,
}

impl Fixture {
    async fn new() -> Fixture {
        let mut catalog = testing::cluster(1);
        testing::active(&mut catalog, testing::spec("t"));
        testing::done(&mut catalog, ArchiveChange::Recovery { table: "t".into(), days: Some(1) }.into());
        let chain: ChainId = catalog.archive.last_chain;
        let (source, target, folder) = (store("source"), store("target"), Folder::new("t", chain));
        let label = folder.base_snapshot_prefix(1);
        let sealed = SealedFile::new(|_| {}, &label, None);
        let base_file = File::from(&sealed.file);
        let (data_key, manifest_key) = (format!("{label}{}", base_file.sha256), folder.manifest(None));
        let part = PartitionFiles {
            partition: 1,
            token: 0,
            shares_token: false,
            after: Default::default(),
            copied_at: Default::default(),
            base_files: vec![base_file],
            segments: Vec::new(),
        };
        let manifest = Manifest {
            table: testing::description_of_t(&catalog),
            chain,
            is_continuous: false,
            key: None,
            from_ms: 1,
            backup: None,
            sizes: Default::default(),
            generation: 0,
            expired: Default::default(),
            parts: vec![part],
            successors: Vec::new(),
        };
        let name = SnapshotName { at_ms: 5, since_ms: 5, previous_ms: 0 }.key();
        let content = Snapshot::capture(&catalog).encode();
        let snapshot = file::seal(&name, &content, BTreeSet::new(), &Keyring::default(), |_| {});
        put(&source, CLAIM, "claim").await;
        put(&source, &name, snapshot.expect("no key is needed")).await;
        put(&source, &data_key, sealed.bytes).await;
        put(&source, &manifest_key, manifest.encode()).await;
        copy::prepare(&source, &target).await.expect("the target is empty");
        Fixture { catalog, source, target, data_key, manifest_key }
    }

    /// Runs one pass, and returns the number of bytes that it has copied.
    async fn pass(&self, catalog: &Catalog) -> Result<u64, ArchiveError> {
        let (environment, copied_bytes): (Environment, Counter) = (Environment::system(), Counter::default());
        let pass =
            Pass { source: &self.source, target: &self.target, environment: &environment, copied_bytes: &copied_bytes };
        pass.copy(10).await?;
        pass.expire(catalog).await?;
        Ok(copied_bytes.get())
    }
}

#[tokio::test]
async fn second_pass_copies_nothing_if_the_archive_is_unchanged() {
    let fixture = Fixture::new().await;
    assert!(fixture.pass(&fixture.catalog).await.is_ok_and(|bytes| bytes > 0));
    assert!(keys(&fixture.target, "").await.is_superset(&keys(&fixture.source, "").await));
    assert!(fixture.pass(&fixture.catalog).await.is_ok_and(|bytes| bytes == 0));
}

#[tokio::test]
async fn damaged_file_and_its_manifest_are_not_copied_and_the_copy_stays_incomplete() {
    let fixture = Fixture::new().await;
    put(&fixture.source, &fixture.data_key, "other").await;
    assert!(fixture.pass(&fixture.catalog).await.is_err_and(|error| error.is_damage()));
    let copied = keys(&fixture.target, "").await;
    assert!(!copied.contains(&fixture.data_key) && !copied.contains(&fixture.manifest_key));
    assert!(Plan::new(&fixture.target, &Environment::system(), None).await.is_err());
}

#[tokio::test]
async fn copy_keeps_a_chain_until_neither_the_archive_nor_the_catalog_has_it() {
    let (fixture, without_chain) = (Fixture::new().await, testing::cluster(1));
    fixture.pass(&without_chain).await.expect("the pass succeeds");
    for prefix in ["manifests/", "data/"] {
        fixture.source.delete_all(prefix).await.expect("the deletion succeeds");
    }
    fixture.pass(&fixture.catalog).await.expect("the pass succeeds");
    let copied = keys(&fixture.target, "").await;
    assert!(copied.contains(&fixture.data_key) && copied.contains(&fixture.manifest_key));
    fixture.pass(&without_chain).await.expect("the pass succeeds");
    assert!(keys(&fixture.target, "data/").await.is_empty() && keys(&fixture.target, "manifests/").await.is_empty());
    assert!(copy::lost_files(&fixture.target).await.is_ok_and(|lost| lost.is_empty()), "expired files are not lost");
}

#[tokio::test]
async fn copy_refuses_the_archive_itself_a_used_location_and_a_replaced_archive() {
    let (fixture, used) = (Fixture::new().await, store("used"));
    put(&used, "photo", "x").await;
    assert!(copy::prepare(&fixture.source, &fixture.source).await.is_err());
    assert!(copy::prepare(&fixture.source, &used).await.is_err());
    put(&fixture.source, CLAIM, "new claim").await;
    assert!(fixture.pass(&fixture.catalog).await.is_err());
}

#[tokio::test]
async fn plan_names_a_table_without_backup_and_refuses_a_time_after_the_copy() {
    let (fixture, environment) = (Fixture::new().await, Environment::system());
    fixture.pass(&fixture.catalog).await.expect("the pass succeeds");
    let plan = Plan::new(&fixture.target, &environment, None).await.expect("the copy has a snapshot");
    assert_eq!((plan.at_ms, plan.missing), (5, vec!["table t: it had no backup at that time".to_owned()]));
    assert!(Plan::new(&fixture.target, &environment, Some(11)).await.is_err());
}

#[tokio::test]
async fn table_whose_files_end_earlier_is_outdated_unless_its_changes_were_being_archived() {
    let mut settings = Snapshot::capture(&Fixture::new().await.catalog).tables.remove(0);
    let idle = || TableSource {
        manifest: String::new(),
        at_ms: 5,
        layout: Default::default(),
        is_backup: false,
        chain: ChainId(1),
        has_later_chain: false,
        damage: None,
    };
    assert_eq!(idle().outdated_reason(&settings, 9, None), None);
    assert!(TableSource { is_backup: true, ..idle() }.outdated_reason(&settings, 9, None).is_some());
    assert!(TableSource { has_later_chain: true, ..idle() }.outdated_reason(&settings, 9, None).is_some());
    settings.stopped_chains.push(ChainId(1));
    assert!(idle().outdated_reason(&settings, 9, None).is_some());
    settings.recovery_days = None;
    assert_eq!(idle().outdated_reason(&settings, 9, None), Some("it had no point-in-time recovery"));
    assert_eq!(idle().outdated_reason(&settings, 5, None), None);
}

#[tokio::test]
async fn copy_without_its_newest_snapshot_fails_verification_and_restores_only_earlier_times() {
    let (fixture, environment) = (Fixture::new().await, Environment::system());
    let name = SnapshotName { at_ms: 8, since_ms: 8, previous_ms: 5 }.key();
    let content = Snapshot::capture(&fixture.catalog).encode();
    let snapshot = file::seal(&name, &content, BTreeSet::new(), &Keyring::default(), |_| {});
    put(&fixture.source, &name, snapshot.expect("no key is needed")).await;
    fixture.pass(&fixture.catalog).await.expect("the pass succeeds");
    fixture.target.objects.delete(&name).await.expect("the deletion succeeds");
    assert!(copy::verify_copy(&fixture.target, None).await.is_ok_and(|faults| faults.len() == 1));
    assert!(Plan::new(&fixture.target, &environment, None).await.is_err_and(|error| error.is_damage()));
    assert!(Plan::new(&fixture.target, &environment, Some(7)).await.is_ok());
}

#[tokio::test]
async fn verification_reports_a_gap_between_snapshots_unless_expiry_explains_it() {
    let (archive, environment) = (store("archive"), Environment::system());
    let content = Snapshot::capture(&testing::cluster(1)).encode();
    for (at_ms, gaps) in [(8, 0), (environment.clock.wall_ms(), 1)] {
        let name = SnapshotName { at_ms, since_ms: at_ms, previous_ms: at_ms - 1 }.key();
        let snapshot = file::seal(&name, &content, BTreeSet::new(), &Keyring::default(), |_| {});
        put(&archive, &name, snapshot.expect("no key is needed")).await;
        assert!(files::verify_metadata(&archive, &environment).await.is_ok_and(|faults| faults.len() == gaps));
    }
}

/// Adds a snapshot at the time 8 with these schedule files.
async fn put_snapshot_with(fixture: &Fixture, schedules: ScannedFiles) {
    let (name, needed) = (SnapshotName { at_ms: 8, since_ms: 8, previous_ms: 5 }.key(), schedules.keys.clone());
    let snapshot = Snapshot { schedules, tables: Vec::new(), ..Snapshot::capture(&fixture.catalog) };
    let content = &snapshot.encode();
    let sealed = file::seal(&name, content, needed.into_iter().collect(), &Keyring::default(), |_| {});
    put(&fixture.source, &name, sealed.expect("no key is needed")).await;
}

/// Writes a file with one schedule, and returns its object key.
async fn put_schedule(store: &Store, name: &str) -> String {
    let mut lines = Lines::default();
    lines.push(name, &Schedule { name: name.to_owned(), ..Default::default() });
    let (key, content) = (lines.key(Scanned::Schedules, None), lines.compress());
    let sealed = file::seal(&key, &content, BTreeSet::new(), &Keyring::default(), |_| {});
    put(store, &key, sealed.expect("no key is needed")).await;
    key
}

#[tokio::test]
async fn schedule_file_is_copied_kept_while_a_snapshot_needs_it_and_reported_if_it_is_lost() {
    let (fixture, environment) = (Fixture::new().await, Environment::system());
    let (key, unused) = (put_schedule(&fixture.source, "a").await, put_schedule(&fixture.source, "b").await);
    put_snapshot_with(&fixture, ScannedFiles { keys: vec![key.clone()], scanned_ms: 7, is_pending: false }).await;
    assert!(files::UnusedFiles::find(&fixture.source).await.is_ok_and(|found| found.keys == [unused].into()));
    fixture.pass(&fixture.catalog).await.expect("the pass succeeds");
    assert!(files::verify_metadata(&fixture.target, &environment).await.is_ok_and(|faults| faults.is_empty()));
    let read = files::read_lines(&fixture.target, &environment, &key, Lines::decode::<Schedule>).await;
    assert!(read.is_ok_and(|all| all[0].name == "a"));

    fixture.target.objects.delete(&key).await.expect("the deletion succeeds");
    assert!(files::verify_metadata(&fixture.target, &environment).await.is_ok_and(|faults| faults.len() == 1));
    let plan = Plan::new(&fixture.target, &environment, None).await.expect("the copy has a snapshot");
    assert_eq!(
        (plan.files(Scanned::Schedules).count(), plan.missing),
        (0, vec![format!("some schedules: {key} is missing")])
    );
}

#[tokio::test]
async fn plan_reports_schedules_as_missing_before_their_first_scan() {
    let fixture = Fixture::new().await;
    put_snapshot_with(&fixture, ScannedFiles { is_pending: true, ..ScannedFiles::default() }).await;
    let plan = Plan::new(&fixture.source, &Environment::system(), None).await.expect("the archive has a snapshot");
    assert!(plan.missing[0].starts_with("any schedules"));
}

#[tokio::test]
async fn copy_follows_a_compaction_and_deletes_only_the_files_that_it_has_replaced() {
    let mut fixture = Fixture::new().await;
    fixture.pass(&fixture.catalog).await.expect("the pass succeeds");
    let mut manifest = fixture.source.manifest(&fixture.manifest_key).await.expect("the manifest is intact");
    let (folder, sealed) = (manifest.folder(), SealedFile::new(|out| out.extend([0; 8]), "", None));
    (manifest.generation, manifest.parts[0].base_files) = (1, vec![File::from(&sealed.file)]);
    let new_key = manifest.files().map(|(key, _)| key).next().expect("the manifest has a file");
    put(&fixture.source, &new_key, sealed.bytes).await;
    put(&fixture.source, &folder.base_manifest(1), manifest.encode()).await;
    fixture.source.delete_all(&fixture.data_key).await.expect("the deletion succeeds");
    for chain in std::sync::Arc::make_mut(&mut fixture.catalog.archive).chains.values_mut() {
        std::sync::Arc::make_mut(chain).compaction.done_ms = 1;
    }
    for is_lost in [false, false, true] {
        if is_lost {
            fixture.source.delete_all(&new_key).await.expect("the deletion succeeds");
        }
        fixture.pass(&fixture.catalog).await.expect("the pass succeeds");
        assert_eq!(keys(&fixture.target, "data/").await, [new_key.clone()].into());
    }
}
