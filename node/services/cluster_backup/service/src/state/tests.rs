use crate::state::{layout::*, *};
use bytes::Bytes;
use proptest::prelude::*;
use stator_backup_model::archive::{FileError, Keyring};
use stator_catalog::{
    Catalog, Change, LinkOrigin, LinkedRegion, RegionChange, Secret, Stamp, TableStatus,
    archive::{ArchiveChange, ChainChange, Restore, RestoreChange, RestoreProgress, RestoreSource},
    testing::{self, done, refused},
};
use stator_iam::{
    Entity, Iam, IamChange, UserKey,
    replication::{Operation, ReplicationChange},
};
use stator_lambda_model::state::{FunctionUrl, LambdaCatalog};
use std::{collections::BTreeSet, sync::Arc};

/// Files of version 1. They must stay readable, so never edit them.
const SNAPSHOT: &[u8] = include_bytes!("../../../../../../fuzz/corpus/metadata/snapshot-1");
const FILE: &[u8] = include_bytes!("../../../../../../fuzz/corpus/metadata/file-1");
/// A snapshot of version 2, which must also stay readable.
pub(crate) const SNAPSHOT_2: &[u8] = include_bytes!("../../../../../../fuzz/corpus/metadata/snapshot-2");

fn sample() -> Snapshot {
    Snapshot::decode(SNAPSHOT).expect("version 1 is readable")
}

fn empty_cluster() -> Catalog {
    let mut catalog = testing::cluster(1);
    done(&mut catalog, create_key("AKIAROOT", true));
    catalog
}

fn create_key(id: &str, is_root: bool) -> Change {
    Change::CreateAccessKey { id: id.into(), secret: Secret("s".into()), description: String::new(), is_root }
}

fn start(at_ms: u64) -> Change {
    ClusterBackupChange::StartRestore(RestoreOrigin { location: "/old".into(), at_ms }).into()
}

fn apply(catalog: &mut Catalog, change: impl Into<Change>) {
    catalog.step(change.into(), &Stamp { now_ms: 1_000 }).expect("the change is accepted");
}

/// Applies the changes of a restore, as the service does.
fn restored(snapshot: &Snapshot) -> Catalog {
    let (mut catalog, settings) = (empty_cluster(), &snapshot.tables[0]);
    apply(&mut catalog, start(1));
    let restore = Box::new(Restore {
        table_name: "orders".into(),
        source: RestoreSource::Manifest { location: None, key: "key".into() },
        source_table_name: "orders".into(),
        at_ms: 1,
        changed_ms: 1,
        progress: RestoreProgress::default(),
        failure: None,
    });
    let table = Box::new(replay::table_spec(settings).into());
    apply(&mut catalog, ClusterBackupChange::RestoreTable(RestoreChange::Start { table, restore }));
    let id = catalog.table("orders").expect("the table exists").id;
    assert!(catalog.resource_policies().get(id, None).is_some(), "the table must be created with its policy");
    apply(&mut catalog, ArchiveChange::Restore(RestoreChange::Finish { table: id }));
    for _ in 0..20 {
        let table = catalog.table("orders").expect("the table exists").clone();
        if table.status != TableStatus::Active {
            apply(&mut catalog, Change::TableReady { id, version: table.version });
        } else if let Some(change) = replay::next_table_change(&catalog, &table, settings) {
            apply(&mut catalog, change);
        }
    }
    for (_, change) in replay::missing_dax_resources(&catalog, snapshot) {
        apply(&mut catalog, change);
    }
    let version = snapshot.layers.get("shared", 1).map(|version| (version.clone(), 1_000));
    apply(&mut catalog, ClusterBackupChange::RestoreLayer { name: "shared".into(), last_version: 2, version });
    let function = snapshot.functions[0].function.clone();
    apply(&mut catalog, ClusterBackupChange::RestoreFunction { function, uploaded_ms: 1_000 });
    for change in replay::function_changes(&snapshot.functions[0]) {
        apply(&mut catalog, change);
    }
    for entity in replay::missing_entities(&catalog, snapshot, true).expect("entities are valid JSON") {
        apply(&mut catalog, ClusterBackupChange::RestoreEntity(entity));
    }
    catalog
}

#[test]
fn files_of_version_1_stay_readable() {
    assert_eq!(Snapshot::decode(&sample().encode()), Ok(sample()));
    let (_, content) = file::open("name", &Bytes::from_static(FILE), &Keyring::default()).expect("it is readable");
    assert_eq!(&content[..], b"content");
    assert!(file::is_plain(&FILE[..file::START_BYTES as usize]));
}

#[test]
fn snapshot_of_version_2_stays_readable() {
    let snapshot = Snapshot::decode(SNAPSHOT_2).expect("version 2 is readable");
    assert_eq!(Snapshot::decode(&snapshot.encode()), Ok(snapshot));
}

#[test]
fn snapshot_of_version_6_stays_readable_unless_a_pool_or_a_bucket_has_an_unknown_setting() {
    let text = include_str!("../../../../../../fuzz/corpus/metadata/snapshot-6");
    let counts = |text: &str| {
        let snapshot = Snapshot::decode(text.as_bytes()).ok()?;
        assert_eq!(Snapshot::decode(&snapshot.encode()).as_ref(), Ok(&snapshot));
        let buckets = stator_s3_model::state::backed_up_buckets(&snapshot.independent);
        Some((snapshot.user_pools.missing(&Catalog::default()).len(), buckets.len()))
    };
    let with_setting_before = |name| text.replace(name, &format!(r#""later":true,{name}"#));
    assert_eq!(counts(text), Some((1, 1)));
    assert_eq!(counts(&with_setting_before(r#""password_policy":"#)), None);
    assert_eq!(counts(&with_setting_before(r#""challenge_minutes":"#)), None);
    // A restore refuses the resources of a section that it cannot read.
    assert_eq!(counts(&with_setting_before(r#""public_access_block":"#)), Some((1, 0)));
}

#[test]
fn function_settings_in_the_trailer_of_versions_1_to_4_are_read() {
    for (trailer, is_extended) in [(r#"{"DeadLetter":"d"}"#, false), (r#"{"Extended":["d",[[],true]]}"#, true)] {
        let text = String::from_utf8_lossy(SNAPSHOT).replace(r#""Empty""#, trailer);
        let snapshot = Snapshot::decode(text.as_bytes()).expect("the trailer is readable");
        let versions = snapshot.functions.iter().flat_map(|settings| settings.function.all_versions());
        let read: Vec<_> = versions
            .map(|version| (version.configuration.dead_letter.as_deref(), version.configuration.has_empty_environment))
            .collect();
        assert_eq!(read, [(Some("d"), is_extended); 2]);
        assert_eq!(Snapshot::decode(&snapshot.encode()), Ok(snapshot));
    }
}

#[test]
fn restored_catalog_has_the_settings_of_the_snapshot_and_needs_no_further_changes() {
    let before = sample();
    let catalog = restored(&before);
    let after = Snapshot::capture(&catalog);
    let (old, new) = (&before.tables[0], &after.tables[0]);
    assert_eq!(replay::table_spec(old), replay::table_spec(new));
    assert_eq!((old.acceleration, &old.insights, &old.scaling), (new.acceleration, &new.insights, &new.scaling));
    assert_eq!((old.recovery_days, old.schedule), (new.recovery_days, new.schedule));
    assert_eq!(new.description.expiry_attribute(), Some("expires"));
    assert_eq!(new.mappings, [StreamMapping { enabled: false, ..old.mappings[0].clone() }]);
    assert_eq!((&before.layers, &before.dax), (&after.layers, &after.dax));
    assert_eq!(before.functions[0].provisioned, after.functions[0].provisioned);
    assert_eq!(before.functions[0].function.versions, after.functions[0].function.versions);
    assert_eq!(catalog.functions().iter().len(), 1);
    assert!(catalog.section::<Iam>().access_key("AKIAADA").is_some());
    assert!(replay::next_table_change(&catalog, &new.description, old).is_none());
    assert!(replay::missing_entities(&catalog, &before, true).is_ok_and(|missing| missing.is_empty()));
    assert_eq!(Catalog::decode(&catalog.encode()).as_ref(), Ok(&catalog));
}

#[test]
fn restore_accepts_a_user_with_too_many_keys_and_a_deleted_policy() {
    let mut snapshot = sample();
    let Entity::User(user) = &mut snapshot.entities[0] else { panic!("the first entity is a user") };
    let user = Arc::make_mut(user);
    let keys = ["AKIA2", "AKIA3"].map(|id| UserKey { id: id.into(), ..user.keys[0].clone() });
    user.keys.extend(keys);
    user.policies.attached.insert("arn:aws:iam::000000000000:policy/deleted".into());
    let mut catalog = restored(&snapshot);
    assert!(catalog.section::<Iam>().access_key("AKIA3").is_some());
    refused(&mut catalog, ClusterBackupChange::RestoreEntity(snapshot.entities[0].clone()).into());
}

#[test]
fn snapshot_lists_a_chain_once_it_has_broken() {
    let mut catalog = empty_cluster();
    let table = testing::active(&mut catalog, testing::spec("t"));
    done(&mut catalog, ArchiveChange::Recovery { table: "t".into(), days: Some(1) }.into());
    assert!(Snapshot::capture(&catalog).tables[0].stopped_chains.is_empty());
    let chain = catalog.archive.last_chain;
    done(&mut catalog, ArchiveChange::Chain(table, chain, ChainChange::Break { reason: "full".into() }).into());
    assert_eq!(Snapshot::capture(&catalog).tables[0].stopped_chains, [chain]);
}

#[test]
fn restored_policies_name_the_new_stream() {
    let text = String::from_utf8(Snapshot::capture(&restored(&sample())).encode()).expect("JSON is UTF-8");
    assert!(!text.contains("/stream/1970-01-01T00:00:00.005"));
    assert_eq!(text.matches("/orders/stream/1970-01-01T00:00:01.000").count(), 2, "the stream's and the group's");
}

#[test]
fn snapshot_without_secrets_has_no_secret_key_or_variable() {
    let count = |snapshot: Snapshot| String::from_utf8_lossy(&snapshot.encode()).matches("secret-").count();
    assert_eq!((count(sample()), count(sample().without_secrets())), (3, 0));
}

#[test]
fn snapshot_has_keys_from_before_iam_as_users_but_no_root_key() {
    let mut catalog = empty_cluster();
    done(&mut catalog, create_key("AKIAOLD", false));
    let snapshot = Snapshot::capture(&catalog);
    let ids: Vec<&str> = snapshot.entities.iter().flat_map(|entity| entity.keys()).map(|key| key.id.as_str()).collect();
    assert_eq!(ids, ["AKIAOLD"]);
    assert_eq!(Snapshot::capture(&catalog), snapshot);
}

#[test]
fn restore_starts_only_on_an_empty_cluster_and_continues_only_with_the_same_origin() {
    let mut catalog = empty_cluster();
    done(&mut catalog, start(1));
    testing::create_table(&mut catalog, testing::spec("t"));
    done(&mut catalog, start(1));
    refused(&mut catalog, start(2));
    done(&mut catalog, ClusterBackupChange::EndRestore.into());
    refused(&mut catalog, start(1));
    let function = sample().functions[0].function.clone();
    refused(&mut catalog, ClusterBackupChange::RestoreFunction { function, uploaded_ms: 1_000 }.into());
    refused(&mut catalog, ClusterBackupChange::RestoreEntity(sample().entities[1].clone()).into());
}

#[test]
fn cluster_that_has_shared_its_keys_restores_no_iam_even_after_the_unlink() {
    let (mut catalog, cluster_id) = (empty_cluster(), 1_u128 << 100);
    let id = stator_item::RegionId::of_cluster(cluster_id);
    let (name, ca_pem, contacts) = ("eu".to_owned(), String::new(), Vec::new());
    let regions = vec![LinkedRegion { id, cluster_id, name, ca_pem, ca_version: 0, contacts, linked_ms: 0 }];
    let link = RegionChange::Link { regions, account_id: "000000000000".into(), by: LinkOrigin::Operator };
    apply(&mut catalog, Change::Region(Box::new(link)));
    apply(&mut catalog, IamChange::Adopt { function_roles: Vec::new(), random: 0 });
    assert_eq!(check_keys_are_not_shared(&catalog), Ok(()));
    apply(&mut catalog, ReplicationChange { writer: 1, operation: Operation::AddPeer(cluster_id) });
    apply(&mut catalog, Change::Region(Box::new(RegionChange::Unlink { id })));
    assert!(check_keys_are_not_shared(&catalog).is_err());
    assert!(refused(&mut catalog, start(1)).to_string().contains("shared its keys"));
}

#[test]
fn copy_keeps_its_last_success_after_a_failure_and_ends_in_a_clone() {
    let mut catalog = empty_cluster();
    done(&mut catalog, ClusterBackupChange::ScheduleCopy(Some(("/copy".into(), 500))).into());
    for (location, result) in [("/copy", Ok(2_000)), ("/copy", Err("full".to_owned())), ("/other", Ok(9_000))] {
        done(&mut catalog, ClusterBackupChange::Copied { location: location.into(), result }.into());
    }
    let copy = catalog.section::<ClusterBackup>().copy.clone().expect("the copy is scheduled");
    assert_eq!((copy.lag_ms(2_400), copy.is_due(2_400), copy.is_due(2_500)), (400, false, true));
    assert_eq!(copy.failure.as_deref(), Some("full"));
    done(&mut catalog, ClusterBackupChange::ScheduleCopy(Some(("/copy".into(), 500))).into());
    assert!(catalog.section::<ClusterBackup>().copy.as_ref().is_some_and(|copy| copy.is_due(2_400)));
    done(&mut catalog, testing::reset_identity());
    assert_eq!(catalog.section::<ClusterBackup>().copy, None);
}

/// Returns the names of snapshots that were written on time and in sequence.
fn names(times: impl IntoIterator<Item = u64>) -> Vec<SnapshotName> {
    let mut last_ms = 0;
    let name = |at_ms| SnapshotName { at_ms, since_ms: at_ms, previous_ms: std::mem::replace(&mut last_ms, at_ms) };
    times.into_iter().map(name).collect()
}

#[test]
fn select_refuses_a_time_whose_snapshot_is_missing_or_was_written_late() {
    let mut all = names([10, 20, 30]);
    assert_eq!((select(&all, 19), select(&all, 20), select(&all, u64::MAX)), (Ok(all[0]), Ok(all[1]), Ok(all[2])));
    assert_eq!((select(&[], 9), select(&all, 9)), (Err(NoSnapshot::Empty), Err(NoSnapshot::Gap { next_ms: 10 })));
    assert_eq!(select(&[all[0], all[2]], 25), Err(NoSnapshot::Gap { next_ms: 30 }));
    all[2].since_ms = 25;
    assert_eq!((select(&all, 24), select(&all, 25)), (Ok(all[1]), Err(NoSnapshot::Gap { next_ms: 30 })));
}

proptest! {
    #[test]
    fn expiry_keeps_backups_and_recent_times_and_never_changes_the_snapshot_of_a_time(
        times in prop::collection::btree_set(1..100u64, 0..20),
        backups in prop::collection::vec(0..100u64, 0..3),
        horizon_ms in 0..100u64,
    ) {
        let all = names(times);
        let deleted = expired(&all, horizon_ms, &backups);
        let kept: Vec<SnapshotName> = all.iter().copied().filter(|name| !deleted.contains(name)).collect();
        for at_ms in 0..101 {
            let (before, after) = (select(&all, at_ms).ok(), select(&kept, at_ms).ok());
            let may_expire = at_ms < horizon_ms && !backups.contains(&at_ms);
            prop_assert!(after == before || (after.is_none() && may_expire));
        }
    }

    #[test]
    fn snapshot_name_round_trips(at_ms in any::<u64>(), since_ms in any::<u64>(), previous_ms in any::<u64>()) {
        let name = SnapshotName { at_ms, since_ms, previous_ms };
        prop_assert_eq!(SnapshotName::parse(&name.key()), Some(name));
    }

    #[test]
    fn encrypted_file_opens_only_unchanged_with_its_name_and_key(
        content in prop::collection::vec(any::<u8>(), 0..200),
        from_end in 1..30usize,
    ) {
        let keys = Keyring::new(&[[7; 32].into()]);
        let sealed = file::seal("a", &content, BTreeSet::new(), &keys, |bytes| bytes.fill(3)).expect("the key works");
        prop_assert!(!file::is_plain(&sealed[..file::START_BYTES as usize]));
        prop_assert_eq!(file::open("a", &sealed, &keys).map(|(_, opened)| opened.to_vec()), Ok(content));
        prop_assert!(file::verify(&sealed).is_ok() && file::open("b", &sealed, &keys).is_err());
        let needs_key = matches!(file::open("a", &sealed, &Keyring::default()), Err(FileError::NoKey(_)));
        prop_assert!(needs_key);
        let mut changed = sealed.to_vec();
        changed[sealed.len() - from_end] ^= 1;
        prop_assert!(file::verify(&Bytes::from(changed)).is_err());
    }
}

#[test]
fn restored_function_url_keeps_its_id() {
    let (mut catalog, mut settings) = (restored(&sample()), sample().functions.remove(0));
    settings.urls.push(FunctionUrl { id: "a".into(), function: settings.function.name.clone(), ..Default::default() });
    for change in replay::function_changes(&settings) {
        apply(&mut catalog, change);
    }
    let after = Snapshot::decode(&Snapshot::capture(&catalog).encode()).expect("the snapshot is readable");
    assert_eq!(after.functions[0].urls, settings.urls);
}

#[test]
fn restored_table_gets_its_number_of_replicas() {
    let mut snapshot = sample();
    snapshot.tables[0].replica_count = stator_catalog::ReplicaCount::Five;
    let stored = Snapshot::decode(&snapshot.encode()).expect("the snapshot decodes");
    assert_eq!(Snapshot::capture(&restored(&stored)).tables[0].replica_count, stator_catalog::ReplicaCount::Five);
}

#[test]
fn restored_stream_has_its_own_tags_or_those_of_its_table_if_the_snapshot_is_older() {
    let tags = |key: &str| std::collections::BTreeMap::from([(key.to_owned(), "v".to_owned())]);
    for (stored, expected) in
        [(None, tags("table")), (Some(tags("stream")), tags("stream")), (Some([].into()), [].into())]
    {
        let mut snapshot = sample();
        Arc::make_mut(&mut snapshot.tables[0].description).tags = tags("table");
        snapshot.tables[0].stream_tags = stored;
        let snapshot = Snapshot::decode(&snapshot.encode()).expect("the snapshot is readable");
        assert_eq!(Snapshot::capture(&restored(&snapshot)).tables[0].stream_tags, Some(expected));
    }
}
