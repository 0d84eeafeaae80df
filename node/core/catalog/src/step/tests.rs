//! Tests the effect of each catalog change and when it is rejected. Tests with random changes check id assignment,
//! determinism, and that partitions cover the whole hash space.

mod access_keys;
mod authority;
mod capacity;
mod changes;
mod clone;
mod deletion;
mod descriptions;
mod global_indexes;
mod global_tables;
mod insights;
pub(crate) mod invariants;
mod nodes;
mod recovery;
mod regions;
mod resource_policies;
mod scaling;
mod streams;
mod tables;
mod time_to_live;
mod vector_indexes;
mod warm_throughput;

pub(crate) use crate::testing::{
    self as samples, cluster, create, create_table, description_of_t, done, node, ready, refused, spec, step, update,
};
use crate::*;
use proptest::prelude::*;
use stator_format::FormatError;
use stator_item::{KeyType, NodeId, PartitionId, ReplicaId, TableId, Token};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u64 = 86_400_000;

/// Applies many changes without checking invariants, to bring the catalog up to a limit quickly.
fn fill_up(catalog: &mut Catalog, changes: impl IntoIterator<Item = Change>) {
    for change in changes {
        catalog.step(change, &Stamp { now_ms: 1_000 }).expect("the limit should not be reached yet");
    }
}

/// Creates `count` tables and leaves them in the CREATING status.
fn create_busy_tables(catalog: &mut Catalog, count: usize) {
    fill_up(catalog, (0..count).map(|number| create(spec(&format!("t{number:04}")))));
}

/// Returns the catalog of a three-node cluster in which `table` is ACTIVE, and the table's id.
fn cluster_with(table: TableSpec) -> (Catalog, TableId) {
    let mut catalog = cluster(3);
    let id = create_table(&mut catalog, table);
    ready(&mut catalog, id);
    (catalog, id)
}

/// Returns `T::default()` modified by `set`.
fn with<T: Default>(set: impl FnOnce(&mut T)) -> T {
    edited(T::default(), set)
}

fn edited<T>(mut value: T, edit: impl FnOnce(&mut T)) -> T {
    edit(&mut value);
    value
}

fn update_with(set: impl FnOnce(&mut TableUpdate)) -> Change {
    update("t", with(set))
}

fn attribute(name: &str, key_type: KeyType) -> KeyAttribute {
    KeyAttribute { name: name.into(), key_type }
}

/// Returns the node ids of the members of each partition of a table or index.
fn partition_nodes(catalog: &Catalog, id: TableId) -> Vec<BTreeSet<u64>> {
    let nodes = |members: &[Member]| members.iter().map(|member| member.node.0).collect();
    catalog.routing().partitions(id).map(|partition| nodes(&partition.members)).collect()
}

fn new_key(id: &str, secret: &str) -> Change {
    let (id, secret, description) = (id.into(), Secret(secret.into()), "a test's".into());
    Change::CreateAccessKey { id, secret, description, is_root: false }
}

fn units(read_units: u64, write_units: u64) -> Throughput {
    Throughput { read_units, write_units }
}

#[test]
fn cluster_must_be_initialised_first_and_only_once() {
    let mut empty = Catalog::default();
    assert_eq!(refused(&mut empty, create(spec("t"))), CatalogRefusal::NotInitialised);
    let mut catalog = cluster(1);
    let identity = catalog.identity().expect("the cluster is initialised").clone();
    let again = Change::InitCluster { identity, node: node(2, 1) };
    assert_eq!(refused(&mut catalog, again), CatalogRefusal::AlreadyInitialised);
    let group = catalog.partition(PartitionId::CATALOG).expect("the catalog partition exists");
    assert_eq!(group.members, [Member { replica: FIRST_REPLICA, node: FIRST_NODE, role: Role::Voter }]);
}

#[test]
fn membership_change_is_validated_and_completes_only_if_reported_members_match_the_plan() {
    let mut catalog = cluster(3);
    create_table(&mut catalog, spec("t"));
    let partition = catalog.partition(PartitionId::CATALOG).expect("the catalog partition exists").clone();
    let own = partition.members[0];
    let voter = |number| (NodeId(number), Role::Voter);
    let plan = |epoch, keep: &[Member], add: &[(NodeId, Role)]| {
        Change::PlanMembers(MembershipProposal {
            partition: partition.id,
            epoch,
            keep: keep.to_vec(),
            add: add.to_vec(),
        })
    };
    let stale = CatalogRefusal::StaleEpoch { partition: partition.id, current: 1 };
    assert_eq!(refused(&mut catalog, plan(2, &[own], &[voter(2)])), stale);
    let bad = CatalogRefusal::BadPlan(partition.id);
    assert_eq!(refused(&mut catalog, plan(1, &[], &[voter(2)])), bad, "a plan must keep a member that has the data");
    assert_eq!(refused(&mut catalog, plan(1, &[own], &[voter(1)])), bad, "a node cannot have two members");
    assert_eq!(refused(&mut catalog, plan(1, &[own], &[voter(9)])), bad, "the node does not exist");
    assert_eq!(refused(&mut catalog, plan(1, &[Member { replica: ReplicaId(99), ..own }], &[])), bad);
    assert_eq!(
        refused(&mut catalog, plan(1, &[Member { role: Role::Learner, ..own }], &[])),
        bad,
        "a plan needs a voter"
    );

    let Outcome::Planned(planned) = done(&mut catalog, plan(1, &[own], &[voter(2), voter(3)])) else {
        panic!("expected a membership plan");
    };
    assert_eq!(planned.members.len(), 3);
    assert_eq!(catalog.plan(partition.id), Some(&planned));
    assert_eq!(refused(&mut catalog, plan(1, &[own], &[voter(2)])), CatalogRefusal::PlanExists(partition.id));

    done(&mut catalog, Change::ReplicaLost { replica: own.replica });
    let report = |epoch, members: &[Member]| Change::MembersChanged {
        partition: partition.id,
        epoch,
        members: members.to_vec(),
    };
    assert_eq!(done(&mut catalog, report(1, &planned.members)), Outcome::Unchanged, "the report's epoch is not higher");
    assert_eq!(
        done(&mut catalog, report(2, &planned.members[1..])),
        Outcome::Unchanged,
        "the reported members differ from the plan"
    );
    assert_eq!(done(&mut catalog, report(2, &planned.members)), Outcome::Done);
    assert_eq!((catalog.plan(partition.id), catalog.is_lost(own.replica)), (None, true));
    assert_eq!(
        done(&mut catalog, report(3, &planned.members[1..])),
        Outcome::Unchanged,
        "there is no plan for this report"
    );
    done(&mut catalog, plan(2, &planned.members[1..], &[]));
    assert_eq!(done(&mut catalog, report(3, &planned.members[1..])), Outcome::Done);
    assert!(!catalog.is_lost(own.replica), "a removed replica is no longer marked as lost");
    done(&mut catalog, plan(3, &planned.members[1..], &[voter(1)]));
}

#[test]
fn late_report_that_a_membership_change_finished_is_ignored_after_its_rollback() {
    for reversals in 0..4 {
        let mut catalog = cluster(1);
        done(&mut catalog, Change::AddNode { node: node(2, 0), token: None });
        let (partition, add) = (PartitionId::CATALOG, vec![(NodeId(2), Role::Learner)]);
        let former = catalog.partition(partition).expect("the cluster is initialised").members.clone();
        let plan = |epoch| {
            Change::PlanMembers(MembershipProposal { partition, epoch, keep: former.clone(), add: add.clone() })
        };
        let Outcome::Planned(planned) = done(&mut catalog, plan(1)) else { panic!("expected a membership plan") };
        let targets = |epoch: u64| if epoch % 2 == 1 { planned.members.clone() } else { former.clone() };
        let report = |epoch, members| Change::MembersChanged { partition, epoch: epoch + 1, members };
        let last = 1 + reversals;
        for epoch in 1..last {
            assert_eq!(done(&mut catalog, Change::ReversePlan { partition, epoch }), Outcome::Done);
            assert_eq!(
                done(&mut catalog, Change::ReversePlan { partition, epoch }),
                Outcome::Unchanged,
                "a repeated reversal is ignored"
            );
        }
        for epoch in 1..last {
            assert_eq!(
                done(&mut catalog, report(epoch, targets(epoch))),
                Outcome::Unchanged,
                "a report for an earlier epoch is ignored"
            );
        }
        assert_eq!(
            done(&mut catalog, report(last, targets(last + 1))),
            Outcome::Unchanged,
            "a report for the opposite direction is ignored"
        );
        assert_eq!(
            done(&mut catalog, report(last + 2, targets(last))),
            Outcome::Unchanged,
            "there is no plan for this epoch"
        );
        assert_eq!(done(&mut catalog, report(last, targets(last))), Outcome::Done);
        let ended = catalog.partition(partition).expect("the partition still exists");
        assert_eq!((&ended.members, ended.epoch, catalog.plan(partition)), (&targets(last), last + 1, None));
        assert!(matches!(refused(&mut catalog, plan(last)), CatalogRefusal::StaleEpoch { .. }), "an epoch was reused");
    }
}

#[test]
fn retried_change_returns_the_outcome_of_the_first_attempt() {
    let mut catalog = cluster(1);
    let attempt = |number, change: Change| change.once(ChangeId(number));
    let again = |catalog: &mut Catalog, number, change: Change| {
        let first = done(catalog, attempt(number, change.clone()));
        let before = catalog.clone();
        assert_eq!(done(catalog, attempt(number, change.clone())), first, "{change:?}");
        assert_eq!(*catalog, before, "a retry must not modify the catalog");
        first
    };
    let Outcome::Table(table) = again(&mut catalog, 1, create(spec("t"))) else { panic!("expected a table") };
    let exists = CatalogRefusal::TableExists("t".into());
    assert_eq!(
        refused(&mut catalog, attempt(2, create(spec("t")))),
        exists,
        "a change with a different id is not a retry"
    );
    ready(&mut catalog, table.id);
    assert_eq!(
        done(&mut catalog, attempt(1, create(spec("t")))),
        Outcome::Table(table.clone()),
        "a later retry also returns the first outcome"
    );
    let protect = |on| update("t", TableUpdate { deletion_protection: Some(on), ..TableUpdate::default() });
    again(&mut catalog, 3, protect(false));
    ready(&mut catalog, table.id);
    again(&mut catalog, 4, Change::DeleteTable { name: "t".into() });
    done(&mut catalog, Change::TableDeleted { id: table.id });
    again(&mut catalog, 4, Change::DeleteTable { name: "t".into() });
    again(&mut catalog, 5, create(spec("t")));

    let key = new_key("k", "s");
    assert_eq!(attempt(6, key.clone()), key, "an idempotent change needs no change id");
    done(&mut catalog, key);
    again(&mut catalog, 7, Change::DeleteAccessKey { id: "k".into() });

    // The oldest results kept for deduplicating retries are eventually evicted. The remaining ones survive encoding and
    // decoding the catalog.
    for number in 0..256 {
        let id = format!("k{number}");
        done(&mut catalog, new_key(&id, "s"));
        done(&mut catalog, attempt(100 + number, Change::DeleteAccessKey { id }));
    }
    assert!(matches!(refused(&mut catalog, attempt(1, create(spec("t")))), CatalogRefusal::TableExists(_)));
    let mut catalog = Catalog::decode(&catalog.encode()).expect("just encoded");
    again(&mut catalog, 355, Change::DeleteAccessKey { id: "k255".into() });
}

#[test]
fn access_key_can_be_created_disabled_and_deleted() {
    let mut catalog = cluster(1);
    let create = |secret: &str| new_key("AK", secret);
    assert_eq!(done(&mut catalog, create("s")), Outcome::Done);
    assert_eq!(done(&mut catalog, create("s")), Outcome::Unchanged);
    assert_eq!(refused(&mut catalog, create("other")), CatalogRefusal::AccessKeyExists("AK".into()));
    let set = |disabled| Change::SetAccessKeyDisabled { id: "AK".into(), disabled };
    assert_eq!(done(&mut catalog, set(true)), Outcome::Done);
    assert_eq!(done(&mut catalog, set(true)), Outcome::Unchanged);
    assert!(catalog.access_keys().get("AK").is_some_and(|key| key.disabled));
    assert!(!format!("{catalog:?}").contains("\"s\""), "debug output must not contain secrets");
    assert_eq!(done(&mut catalog, Change::DeleteAccessKey { id: "AK".into() }), Outcome::Done);
    assert_eq!(refused(&mut catalog, set(false)), CatalogRefusal::NoSuchAccessKey("AK".into()));
}

#[test]
fn decode_distinguishes_unknown_version_from_corruption() {
    let catalog = cluster(3);
    let mut bytes = catalog.encode();
    assert_eq!(Catalog::decode(&bytes), Ok(catalog));
    for length in 0..bytes.len() {
        assert!(
            matches!(Catalog::decode(&bytes[..length]), Err(FormatError::Damaged { .. })),
            "truncated to {length} bytes"
        );
    }
    bytes.push(0);
    assert!(matches!(Catalog::decode(&bytes), Err(FormatError::Damaged { .. })));
    bytes[0] += 1;
    assert!(matches!(Catalog::decode(&bytes), Err(FormatError::UnknownVersion { record_name: "catalog", .. })));
}

fn changes() -> impl Strategy<Value = Change> {
    let number = 1u64..8;
    let name = (0u8..4).prop_map(|number| format!("t{number}"));
    let billing = prop_oneof![
        Just(BillingSpec::OnDemand { throughput: None }),
        (1u64..50_000, 1u64..50_000)
            .prop_map(|(read, write)| BillingSpec::Provisioned { throughput: units(read, write) }),
    ];
    prop_oneof![
        1 => (number.clone(), number.clone())
            .prop_map(|(number, starts)| Change::AddNode { node: node(number, starts), token: None }),
        1 => number.clone().prop_map(|id| Change::RemoveNode { id: NodeId(id) }),
        4 => (name.clone(), billing, proptest::option::of(0u64..20)).prop_map(|(name, billing, partitions)| {
            let table = Box::new(TableSpec { billing, ..spec(&name) });
            Change::CreateTable { table, partitions, tables_max: None, avoid: vec![NodeId(2)] }
        }),
        6 => number.clone().prop_map(|id| Change::TableReady { id: TableId(id), version: 1 }),
        1 => (name.clone(), any::<bool>())
            .prop_map(|(name, on)| update(&name, TableUpdate { deletion_protection: Some(on), ..Default::default() })),
        1 => (name.clone(), any::<bool>()).prop_map(|(table, on)| {
            Change::ChangeInsights { table, index: None, mode: on.then_some(InsightsMode::ThrottledKeys) }
        }),
        2 => (name.clone(), any::<bool>(), any::<bool>()).prop_map(|(table, enabled, at_any_time)| {
            Change::ChangeTimeToLive { table, attribute: "expires".to_owned(), enabled, at_any_time }
        }),
        1 => (number.clone(), 0u64..60)
            .prop_map(|(id, changed_ms)| Change::TimeToLiveReady { table: TableId(id), changed_ms }),
        4 => name.prop_map(|name| Change::DeleteTable { name }),
        4 => number.clone().prop_map(|id| Change::TableDeleted { id: TableId(id) }),
        1 => (0u64..30, 1u64..4, proptest::collection::vec((1u64..6, 1u64..99), 0..4)).prop_map(|(id, epoch, members)| {
            let members = members
                .into_iter()
                .map(|(node, replica)| Member { replica: ReplicaId(replica), node: NodeId(node), role: Role::Voter })
                .collect();
            Change::MembersChanged { partition: PartitionId(id), epoch, members }
        }),
        1 => (0u64..99).prop_map(|replica| Change::ReplicaLost { replica: ReplicaId(replica) }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn two_catalogs_stay_identical_when_they_apply_the_same_random_changes(
        changes in proptest::collection::vec(changes(), 1..60),
    ) {
        let mut catalog = cluster(1);
        let mut other = Catalog::decode(&catalog.encode()).expect("just encoded");
        for (number, mut change) in changes.into_iter().enumerate() {
            if let Change::TableReady { id, version } = &mut change {
                *version = catalog.table_by_id(*id).map_or(*version, |table| table.version);
            }
            let at = Stamp { now_ms: number as u64 };
            let (decoded, stamp) = decode_change(&encode_change(&change, &at)).expect("just encoded");
            let outcome = step(&mut catalog, at.now_ms, change);
            prop_assert_eq!(&outcome, &other.step(decoded, &stamp));
            prop_assert_eq!(catalog.encode(), other.encode());
        }
        prop_assert_eq!(Catalog::decode(&catalog.encode()).expect("just encoded"), catalog);
    }
}
