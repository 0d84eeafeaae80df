//! Tests that settings changed in any region of a global table are adopted by the other regions.

mod following;
mod precedence;

use super::*;
use crate::global_table::{
    can_sync_settings,
    settings::{ReadCapacity, SettingName},
};
use std::collections::BTreeMap;

fn index(name: &str, key_type: KeyType) -> GlobalIndexSpec {
    GlobalIndexSpec {
        name: name.into(),
        hash: vec![KeyAttribute { name: "by".into(), key_type }],
        range: Vec::new(),
        vector: None,
        projection: IndexProjection::KeysOnly,
        capacity: CapacityUpdate::default(),
    }
}

fn create_index(name: &str, key_type: KeyType) -> TableUpdate {
    TableUpdate { indexes: vec![IndexUpdate::Create(index(name, key_type))], ..TableUpdate::default() }
}

fn expire_by(attribute: &str, enabled: bool) -> Change {
    Change::ChangeTimeToLive { table: "t".into(), attribute: attribute.into(), enabled, at_any_time: true }
}

fn provisioned(units: u64) -> TableUpdate {
    TableUpdate {
        billing_mode: Some(BillingMode::Provisioned),
        throughput: Some(Throughput { read_units: units, write_units: units }),
        ..TableUpdate::default()
    }
}

/// Reports all partitions as ready, then applies the next pending settings change from other regions. Returns whether
/// there was such a change.
fn advance(catalog: &mut Catalog) -> bool {
    finish(catalog);
    follow(catalog, 1_000)
}

fn finish(catalog: &mut Catalog) {
    let id = description_of_t(catalog).id;
    if description_of_t(catalog).status == TableStatus::Updating {
        ready(catalog, id);
    }
    if let Some(changing) = description_of_t(catalog).time_to_live.filter(TimeToLive::is_changing) {
        done(catalog, Change::TimeToLiveReady { table: id, changed_ms: changing.changed_ms });
    }
    for index in description_of_t(catalog).global_indexes {
        match index.status {
            IndexStatus::Backfilling => drop(done(catalog, Change::IndexBackfilled { table: id, index: index.id })),
            IndexStatus::Deleting => drop(done(catalog, Change::IndexDeleted { table: id, index: index.id })),
            _ => {}
        }
    }
}

fn follow(catalog: &mut Catalog, now_ms: u64) -> bool {
    let id = table_id(catalog);
    let has_step = can_sync_settings(catalog, id, now_ms) == Ok(true);
    let follow = GlobalTableChange::SyncSettings { table: id, partitions: None, avoid: Vec::new() };
    let outcome =
        step(catalog, now_ms, Change::GlobalTable(Box::new(follow))).expect("adopting settings is never rejected");
    assert_eq!(outcome != Outcome::Unchanged, has_step);
    has_step
}

/// Exchanges global table state between the two regions until each has applied all settings changes of the other.
fn converge(home: &mut Catalog, away: &mut Catalog) {
    for _ in 0..20 {
        share(home, away);
        share(away, home);
        if !(advance(home) | advance(away)) {
            return;
        }
    }
    panic!("the regions do not converge");
}

/// Returns the settings that must be equal in both regions: billing, table class, TTL attribute and indexes.
fn replicated_settings(catalog: &Catalog) -> (String, TableClass, Option<String>, BTreeMap<String, String>) {
    let table = description_of_t(catalog);
    let billing = |billing: &Billing| match billing {
        Billing::OnDemand { throughput } => format!("{throughput:?}"),
        Billing::Provisioned { throughput, .. } => format!("{throughput:?}"),
    };
    let indexes = table.global_indexes.iter().map(|index| {
        let summary = format!("{:?} {:?} {:?}", index.hash, index.status, billing(&index.billing));
        (index.name.clone(), summary)
    });
    (billing(&table.billing), table.class, table.expiry_attribute().map(str::to_owned), indexes.collect())
}

#[test]
fn table_settings_changed_in_one_region_are_applied_in_the_other() {
    let (mut home, mut away) = two_regions();
    converge(&mut home, &mut away);
    let infrequent = TableUpdate { class: Some(TableClass::StandardInfrequentAccess), ..TableUpdate::default() };
    for (by_away, change) in [
        (false, update("t", create_index("i", KeyType::String))),
        (true, update("t", infrequent)),
        (true, expire_by("soon", true)),
        (false, expire_by("soon", false)),
        (false, expire_by("late", true)),
        (true, update("t", create_index("j", KeyType::String))),
        (false, global_indexes::drop("i")),
    ] {
        let origin = if by_away { &mut away } else { &mut home };
        done(origin, change);
        let expected = {
            advance(origin);
            while advance(origin) {}
            replicated_settings(origin)
        };
        converge(&mut home, &mut away);
        assert_eq!((replicated_settings(&home), replicated_settings(&away)), (expected.clone(), expected));
    }
    let (indexes, expiry) = (replicated_settings(&away).3, replicated_settings(&away).2);
    assert_eq!((indexes.len(), indexes.contains_key("j"), expiry.as_deref()), (1, true, Some("late")));
    let read_again = Catalog::decode(&away.encode()).expect("just encoded");
    assert_eq!(read_again, away);
}

#[test]
fn concurrent_setting_changes_are_merged_and_conflicts_converge() {
    let (mut home, mut away) = two_regions();
    done(&mut home, expire_by("here", true));
    done(&mut home, update("t", create_index("i", KeyType::String)));
    done(&mut away, expire_by("there", true));
    done(&mut away, update("t", create_index("j", KeyType::String)));
    converge(&mut home, &mut away);
    assert_eq!(replicated_settings(&home), replicated_settings(&away));
    assert_eq!(replicated_settings(&home).3.len(), 2, "{:?}", replicated_settings(&home).3);
}

#[test]
fn index_created_while_another_region_switches_billing_mode_gets_the_new_billing_mode() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", provisioned(7)));
    done(&mut away, update("t", create_index("i", KeyType::String)));
    converge(&mut home, &mut away);
    for catalog in [&home, &away] {
        let table = description_of_t(catalog);
        let is_provisioned = |billing: &Billing| matches!(billing, Billing::Provisioned { .. });
        assert!(is_provisioned(&table.billing) && is_provisioned(&table.global_indexes[0].billing), "{table:?}");
    }
}

#[test]
fn capacity_set_by_auto_scaling_is_not_replicated() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", provisioned(7)));
    converge(&mut home, &mut away);
    let resource = ScalingResource { table: "t".into(), index: None, capacity_kind: CapacityKind::Read };
    let (min, max, role_arn) = (Some(9), Some(20), None);
    let (suspended, tags) = (None, BTreeMap::new());
    let register = ScalingChange::Register { resource, min, max, role_arn, suspended, tags };
    done(&mut away, Change::Scaling(register));
    let dimension = away.scalable_targets().next().expect("just registered").0;
    done(&mut away, Change::Scaling(ScalingChange::Scale { dimension, from: 7, to: 9, cause: ScalingCause::Minimum }));
    let scaled = replicated_settings(&away).0;
    converge(&mut home, &mut away);
    assert!(replicated_settings(&away).0 == scaled && replicated_settings(&home).0 != scaled, "{scaled}");
    done(&mut home, update("t", provisioned(11)));
    converge(&mut home, &mut away);
    assert_eq!(replicated_settings(&home), replicated_settings(&away), "a client's update applies to all regions");
}

#[test]
fn index_from_another_region_is_created_after_the_conflicting_local_index_is_deleted() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", create_index("text", KeyType::String)));
    done(&mut away, update("t", create_index("number", KeyType::Number)));
    converge(&mut home, &mut away);
    let id = description_of_t(&away).id;
    let refusal = can_sync_settings(&away, id, 1_000).expect_err("an attribute cannot have two types").to_string();
    assert!(refusal.contains("Attribute by of index text is already defined with a different type"), "{refusal}");
    done(&mut away, global_indexes::drop("number"));
    converge(&mut home, &mut away);
    assert_eq!(replicated_settings(&home), replicated_settings(&away));
    assert_eq!(replicated_settings(&home).3.into_keys().collect::<Vec<_>>(), ["text"]);
}

fn read_override(units: u64, class: Option<TableClass>) -> ReplicaSettings {
    let reads = ReadCapacity { units: Some(units), on_demand: None };
    ReplicaSettings { reads: BTreeMap::from([(SettingName::Billing, reads)]), class }
}

#[test]
fn per_region_override_lasts_until_the_setting_is_changed_for_all_regions() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", provisioned(7)));
    converge(&mut home, &mut away);
    let infrequent = TableClass::StandardInfrequentAccess;
    done(&mut home, replica_request(ReplicaAction::Update(read_override(20, Some(infrequent))), "away"));
    converge(&mut home, &mut away);
    let seen = |catalog: &Catalog| {
        let Billing::Provisioned { throughput, .. } = description_of_t(catalog).billing else {
            panic!("the table should be provisioned")
        };
        (throughput.read_units, throughput.write_units, description_of_t(catalog).class)
    };
    assert_eq!((seen(&home), seen(&away)), ((7, 7, TableClass::Standard), (20, 7, infrequent)));

    let units = |read_units, write_units| {
        let throughput = Some(Throughput { read_units, write_units });
        update("t", TableUpdate { throughput, ..TableUpdate::default() })
    };
    done(&mut away, units(20, 9));
    converge(&mut home, &mut away);
    assert_eq!(
        (seen(&home).0, seen(&home).1, seen(&away).0),
        (7, 9, 20),
        "only the write capacity is replicated, not the overridden read capacity"
    );
    done(&mut home, units(8, 9));
    converge(&mut home, &mut away);
    assert_eq!((seen(&home).0, seen(&away).0, seen(&away).2), (8, 8, infrequent));
    done(&mut home, update("t", TableUpdate { class: Some(infrequent), ..TableUpdate::default() }));
    converge(&mut home, &mut away);
    done(&mut home, update("t", TableUpdate { class: Some(TableClass::Standard), ..TableUpdate::default() }));
    converge(&mut home, &mut away);
    assert_eq!(seen(&home), seen(&away));
    let conflicting = replica_request(ReplicaAction::Update(read_override(3, None)), "away");
    let on_demand = TableUpdate { billing_mode: Some(BillingMode::OnDemand), ..TableUpdate::default() };
    done(&mut home, update("t", on_demand));
    mark_ready(&mut home);
    assert!(refused(&mut home, conflicting).to_string().contains("when the table BillingMode is PAY_PER_REQUEST"));
}

#[derive(Clone, Copy, Debug)]
enum SettingAction {
    Class(bool),
    Expiry(bool, bool),
    Index(bool, bool),
    Billing(bool),
    Share,
}

fn setting_actions() -> impl Strategy<Value = Vec<(bool, SettingAction)>> {
    let one = prop_oneof![
        any::<bool>().prop_map(SettingAction::Class),
        any::<(bool, bool)>().prop_map(|(by, enabled)| SettingAction::Expiry(by, enabled)),
        any::<(bool, bool)>().prop_map(|(by, is_create)| SettingAction::Index(by, is_create)),
        any::<bool>().prop_map(SettingAction::Billing),
        Just(SettingAction::Share),
    ];
    proptest::collection::vec((any::<bool>(), one), 1..25)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn regions_converge_after_random_setting_changes(actions in setting_actions()) {
        let (mut home, mut away) = two_regions();
        for (by_away, action) in actions {
            let origin = if by_away { &mut away } else { &mut home };
            let name = |first| if first { "a" } else { "b" };
            let change = match action {
                SettingAction::Class(true) => {
                    update("t", TableUpdate { class: Some(TableClass::Standard), ..TableUpdate::default() })
                }
                SettingAction::Class(false) => {
                    let class = Some(TableClass::StandardInfrequentAccess);
                    update("t", TableUpdate { class, ..TableUpdate::default() })
                }
                SettingAction::Expiry(first, enabled) => expire_by(name(first), enabled),
                SettingAction::Index(first, true) => update("t", create_index(name(first), KeyType::String)),
                SettingAction::Index(first, false) => global_indexes::drop(name(first)),
                SettingAction::Billing(true) => update("t", provisioned(5)),
                SettingAction::Billing(false) => {
                    let billing_mode = Some(BillingMode::OnDemand);
                    update("t", TableUpdate { billing_mode, ..TableUpdate::default() })
                }
                SettingAction::Share => {
                    share(&mut home, &mut away);
                    share(&mut away, &mut home);
                    continue;
                }
            };
            // Ignore rejections, because the table may be busy or already have the setting.
            let _ = step(origin, 1_000, change);
            advance(origin);
        }
        converge(&mut home, &mut away);
        prop_assert_eq!(replicated_settings(&home), replicated_settings(&away));
    }
}

#[test]
fn auto_scaling_targets_are_replicated_for_write_capacity_but_not_for_read_capacity() {
    for (capacity_kind, shared) in [(CapacityKind::Write, 1), (CapacityKind::Read, 0)] {
        let (mut home, mut away) = two_regions();
        done(&mut home, update("t", provisioned(7)));
        converge(&mut home, &mut away);
        let resource = ScalingResource { table: "t".into(), index: None, capacity_kind };
        let (min, max, role_arn, suspended, tags) = (Some(5), Some(20), None, None, BTreeMap::new());
        done(&mut home, Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags }));
        converge(&mut home, &mut away);
        assert_eq!(away.scalable_targets().count(), shared, "{capacity_kind:?}");
    }
}

#[test]
fn replica_can_override_the_read_limit_of_an_index() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", create_index("i", KeyType::String)));
    converge(&mut home, &mut away);
    let reads = ReadCapacity { units: None, on_demand: Some(OnDemandLimit::Units(50)) };
    let own = ReplicaSettings { reads: [(SettingName::Index("i".into()), reads)].into(), class: None };
    done(&mut home, replica_request(ReplicaAction::Update(own), "away"));
    converge(&mut home, &mut away);
    let limit = |catalog: &Catalog| match description_of_t(catalog).global_indexes[0].billing {
        Billing::OnDemand { throughput } => throughput.and_then(|limits| limits.read_units_max),
        Billing::Provisioned { .. } => panic!("the index should be on-demand"),
    };
    assert_eq!((limit(&home), limit(&away)), (None, Some(50)));
}

#[test]
fn index_from_an_on_demand_region_keeps_its_warm_throughput() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", provisioned(20_000)));
    done(&mut away, update("t", create_index("i", KeyType::String)));
    converge(&mut home, &mut away);
    assert_eq!(description_of_t(&home).global_indexes[0].warm_throughput, ON_DEMAND_WARM);
}

#[test]
fn table_stays_active_while_applying_a_ttl_change_from_another_region() {
    let (mut home, mut away) = two_regions();
    converge(&mut home, &mut away);
    done(&mut home, expire_by("soon", true));
    share(&mut home, &mut away);
    assert!(advance(&mut away));
    assert_eq!(
        (description_of_t(&away).status, description_of_t(&away).time_to_live.is_some()),
        (TableStatus::Active, true)
    );
}
