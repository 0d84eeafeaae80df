//! Tests the properties of catalog changes, the deduplication of retries, and how the catalog is stored.

use super::*;
use crate::archive::ArchiveChange;

fn restore() -> Change {
    samples::start_restore(spec("t").into())
}

/// Returns sample changes, each with whether it must be deduplicated.
fn kinds() -> Vec<(Change, bool)> {
    let (table, partition) = (|| "t".to_owned(), PartitionId::CATALOG);
    let proposal = MembershipProposal { partition, epoch: 1, keep: Vec::new(), add: Vec::new() };
    let recover = Recover { lost: BTreeSet::new(), groups: BTreeMap::new(), known_revision: 0 };
    let policy = ResourcePolicyChange { table: table(), stream: None, expected: None, document: None };
    let protect = GlobalTableChange::ProtectReplica { table: table(), enabled: true };
    let accelerate = AcceleratorChange::Accelerate { table: table(), acceleration: Acceleration::default() };
    vec![
        (Change::ChangeTimeToLive { table: table(), attribute: "a".into(), enabled: true, at_any_time: true }, true),
        (Change::PlanMembers(proposal), true),
        (Change::ReversePlan { partition, epoch: 1 }, false),
        (Change::Recover(Box::new(recover)), true),
        (Change::ResourcePolicy(Box::new(policy)), true),
        (Change::GlobalTable(Box::new(protect)), true),
        (Change::Accelerator(accelerate), false),
        (Change::Accelerator(AcceleratorChange::ClearAttributeLists(TableId(1))), false),
        (ArchiveChange::CreateBackup { table: table(), name: "b".into(), number: 1 }.into(), true),
        (ArchiveChange::Claim(1).into(), false),
        (restore(), true),
    ]
}

#[test]
fn each_catalog_change_has_the_expected_deduplication_rule() {
    for (mut change, only_once) in kinds() {
        let is_once = matches!(change.clone().once(ChangeId(1)), Change::Once { .. });
        assert_eq!(is_once, only_once, "{change:?}");
        assert_eq!(change.new_table().is_some(), change == restore(), "{change:?}");
    }
}

#[test]
fn catalog_remembers_only_the_last_256_effective_changes_to_detect_retries() {
    let mut catalog = cluster(1);
    let delete = |number| Change::DeleteAccessKey { id: "k".into() }.once(ChangeId(number));
    refused(&mut catalog, delete(0));
    let no_op = Box::new(Change::RemoveJoinToken { token: JoinTokenHash([0; 32]) });
    done(&mut catalog, Change::Once { id: ChangeId(0), change: no_op });
    done(&mut catalog, new_key("k", "s"));
    assert_eq!(done(&mut catalog, delete(0)), Outcome::Done);
    fill_up(&mut catalog, (1..=256).flat_map(|number| [new_key("k", "s"), delete(number)]));
    refused(&mut catalog, delete(0));
    assert_eq!([1, 255, 256].map(|number| done(&mut catalog, delete(number))), [const { Outcome::Done }; 3]);
}

#[test]
fn decoding_a_catalog_snapshot_with_an_unknown_section_fails() {
    let bytes = cluster(1).encode();
    let mut sections: Vec<(u8, Vec<u8>)> =
        postcard::from_bytes(&bytes[1..]).expect("a list of sections follows the version byte");
    assert_eq!(sections.len(), 4, "expected the cluster, its node, the catalog partition and the history hash");
    sections.push((200, Vec::new()));
    let newer = [&bytes[..1], &postcard::to_allocvec(&sections).expect("the sections can be encoded")].concat();
    assert!(matches!(Catalog::decode(&newer), Err(FormatError::UnknownVersion { version: 200, .. })));
}

#[test]
fn created_access_key_is_stored_with_all_its_fields() {
    for is_root in [false, true] {
        let (mut catalog, id, secret, description) = (cluster(1), "k".to_owned(), Secret("s".into()), "d".to_owned());
        let key = AccessKey { id, secret, created_ms: 1_000, disabled: false, description, is_root };
        let AccessKey { id, secret, description, .. } = key.clone();
        done(&mut catalog, Change::CreateAccessKey { id, secret, description, is_root });
        assert_eq!(catalog.access_keys().iter().collect::<Vec<_>>(), [&key]);
    }
}

#[test]
fn retried_request_to_clear_dax_attribute_lists_does_not_delete_lists_created_since() {
    let mut catalog = cluster(1);
    let table = SystemTable::AttributeLists;
    let id = |catalog: &Catalog| catalog.system_table(table).map(|table| table.id);
    done(&mut catalog, Change::CreateSystemTable { table, avoid: Vec::new() });
    let first = id(&catalog).expect("the system table was created");
    let clear = Change::Accelerator(AcceleratorChange::ClearAttributeLists(first));
    done(&mut catalog, clear.clone());
    done(&mut catalog, Change::TableDeleted { id: first });
    assert_eq!(id(&catalog), None);
    done(&mut catalog, Change::CreateSystemTable { table, avoid: Vec::new() });
    assert!(id(&catalog) > Some(first));
    assert_eq!(done(&mut catalog, clear), Outcome::Unchanged);
}

#[test]
fn catalog_snapshot_with_a_cache_node_has_a_stable_encoding() {
    let mut catalog = Catalog::default();
    catalog.membership.accelerators.insert(NodeId(9));
    samples::check_snapshot(&catalog, 15, &[1, 0, 1, 9]);
}
