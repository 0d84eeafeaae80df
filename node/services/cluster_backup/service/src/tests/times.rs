//! Which time a plan chooses, and which tables count as complete at that time.

use super::*;
use crate::state::{
    layout::RESOLVED,
    resolved::{ResolvedTime, ResolvedTimes},
};

/// An archive with a snapshot of two tables that have point-in-time recovery.
struct Bank {
    catalog: Catalog,
    store: Store,
}

impl Bank {
    async fn new() -> Bank {
        let mut catalog = testing::cluster(1);
        for name in ["checking", "savings"] {
            testing::active(&mut catalog, testing::spec(name));
            testing::done(&mut catalog, ArchiveChange::Recovery { table: name.into(), days: Some(1) }.into());
        }
        let snapshot = Snapshot { has_resolved_times: true, ..Snapshot::capture(&catalog) };
        let bank = Bank { catalog, store: store("bank") };
        bank.put_sealed(&SnapshotName { at_ms: 5, since_ms: 5, previous_ms: 0 }.key(), &snapshot.encode()).await;
        bank
    }

    async fn put_sealed(&self, key: &str, content: &[u8]) {
        let sealed = file::seal(key, content, BTreeSet::new(), &Keyring::default(), |_| {});
        put(&self.store, key, sealed.expect("no key is needed")).await;
    }

    /// Writes a chain whose files reach `until_ms`, and returns the key of its manifest.
    async fn put_chain(&self, table: &str, chain: u64, until_ms: u64) -> String {
        let folder = Folder::new(table, ChainId(chain));
        let label = folder.segment(1, (Default::default(), Default::default(), until_ms));
        let sealed = SealedFile::new(|_| {}, &label, None);
        put(&self.store, &format!("{label}{}", File::from(&sealed.file).sha256), sealed.bytes).await;
        let part = PartitionFiles {
            partition: 1,
            token: 0,
            shares_token: false,
            after: Default::default(),
            copied_at: Default::default(),
            base_files: Vec::new(),
            segments: Vec::new(),
        };
        let manifest = Manifest {
            table: (**self.catalog.table(table).expect("the table exists")).clone(),
            chain: ChainId(chain),
            is_continuous: true,
            key: None,
            from_ms: 1,
            backup: None,
            parts: vec![part],
            successors: Vec::new(),
            sizes: Default::default(),
            generation: 0,
            expired: Default::default(),
        };
        put(&self.store, &folder.manifest(None), manifest.encode()).await;
        folder.manifest(None)
    }

    /// Records that both tables are resolved up to `resolved_ms`, with files that reach `files_ms`.
    async fn resolve(&self, files_ms: u64, resolved_ms: u64) {
        let tables = self.catalog.tables().map(|table| (table.id, ResolvedTime { files_ms, resolved_ms })).collect();
        self.put_sealed(RESOLVED, &ResolvedTimes { lag_ms_max: 100, tables }.encode()).await;
    }

    async fn plan(&self, at_ms: Option<u64>) -> Plan {
        Plan::new(&self.store, &Environment::system(), at_ms).await.expect("the archive has a snapshot")
    }
}

fn lacks_changes_of_savings(plan: &Plan) -> bool {
    matches!(&plan.missing[..], [part] if part.starts_with("any changes to table savings"))
}

#[tokio::test]
async fn plan_has_the_time_that_all_tables_reach_and_reports_a_later_one_as_incomplete() {
    let bank = Bank::new().await;
    bank.put_chain("checking", 11, 30).await;
    bank.put_chain("savings", 12, 10).await;
    assert!(lacks_changes_of_savings(&bank.plan(None).await), "nothing shows that the table was idle");

    bank.resolve(10, 20).await;
    let plan = bank.plan(None).await;
    assert_eq!((plan.at_ms, plan.latest_ms, plan.missing.len()), (20, Some(30), 0));
    assert!(plan.tables.values().all(|source| source.at_ms == 10));
    assert!(lacks_changes_of_savings(&bank.plan(Some(21)).await));

    bank.resolve(10, 30).await;
    let plan = bank.plan(None).await;
    assert_eq!((plan.at_ms, plan.latest_ms, plan.missing.len()), (30, None, 0));
}

#[tokio::test]
async fn plan_reports_lost_newest_files_and_does_not_go_back_to_outdated_resolved_times() {
    let bank = Bank::new().await;
    bank.put_chain("checking", 11, 500).await;
    bank.put_chain("savings", 12, 10).await;
    for (files_ms, resolved_ms) in [(500, 500), (10, 20)] {
        bank.resolve(files_ms, resolved_ms).await;
        let plan = bank.plan(None).await;
        assert!(plan.at_ms == 500 && lacks_changes_of_savings(&plan), "{:?}", plan.missing);
    }
}

#[tokio::test]
async fn damaged_manifest_matters_only_if_its_chain_may_have_a_later_state() {
    let bank = Bank::new().await;
    bank.put_chain("checking", 11, 10).await;
    bank.put_chain("savings", 12, 10).await;
    bank.resolve(10, 20).await;
    let find_latest = async || bank.store.find("savings", &stator_backup_service::RestoreTarget::Latest, None).await;
    for key in [Folder::new("savings", ChainId(9)).manifests(), Folder::new("savings", ChainId(12)).manifests()] {
        put(&bank.store, &format!("{key}backup-1.json"), "damaged").await;
    }
    assert!(bank.plan(None).await.missing.is_empty() && bank.plan(Some(15)).await.missing.is_empty());
    assert!(find_latest().await.is_ok());

    put(&bank.store, &bank.put_chain("savings", 13, 30).await, "damaged").await;
    let plan = bank.plan(None).await;
    assert!(lacks_changes_of_savings(&plan) && plan.tables["savings"].at_ms == 10, "{:?}", plan.missing);
    assert!(find_latest().await.is_err() && bank.plan(Some(15)).await.missing.is_empty());
}
