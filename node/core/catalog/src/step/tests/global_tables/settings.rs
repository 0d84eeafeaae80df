//! Settings are changed in any region of a table, and the others follow.

mod following;
mod precedence;

use super::*;
use crate::global_table::{
    can_follow,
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

/// The partitions have done all that the catalog has them do; then the table takes its next step. Whether it had one.
fn advance(catalog: &mut Catalog) -> bool {
    finish(catalog);
    follow(catalog, 1_000)
}

fn finish(catalog: &mut Catalog) {
    let id = described(catalog).id;
    if described(catalog).status == TableStatus::Updating {
        ready(catalog, id);
    }
    if let Some(changing) = described(catalog).time_to_live.filter(TimeToLive::is_changing) {
        done(catalog, Change::TimeToLiveReady { table: id, changed_ms: changing.changed_ms });
    }
    for index in described(catalog).global_indexes {
        match index.status {
            IndexStatus::Backfilling => drop(done(catalog, Change::IndexBackfilled { table: id, index: index.id })),
            IndexStatus::Deleting => drop(done(catalog, Change::IndexDeleted { table: id, index: index.id })),
            _ => {}
        }
    }
}

fn follow(catalog: &mut Catalog, now_ms: u64) -> bool {
    let id = table_id(catalog);
    let foreseen = can_follow(catalog, id, now_ms) == Ok(true);
    let follow = GlobalTableChange::Follow { table: id, partitions: None, avoid: Vec::new() };
    let outcome = step(catalog, now_ms, Change::GlobalTable(Box::new(follow))).expect("it is never refused");
    assert_eq!(outcome != Outcome::Unchanged, foreseen);
    foreseen
}

/// The regions tell each other what they know until nothing changes any more.
fn converge(home: &mut Catalog, away: &mut Catalog) {
    for _ in 0..20 {
        share(home, away);
        share(away, home);
        if !(advance(home) | advance(away)) {
            return;
        }
    }
    panic!("the regions go on for ever");
}

/// What both regions are to have alike.
fn shown(catalog: &Catalog) -> (String, TableClass, Option<String>, BTreeMap<String, String>) {
    let table = described(catalog);
    let billing = |billing: &Billing| match billing {
        Billing::OnDemand { throughput } => format!("{throughput:?}"),
        Billing::Provisioned { throughput, .. } => format!("{throughput:?}"),
    };
    let indexes = table.global_indexes.iter().map(|index| {
        let described = format!("{:?} {:?} {:?}", index.hash, index.status, billing(&index.billing));
        (index.name.clone(), described)
    });
    (billing(&table.billing), table.class, table.expiry_attribute().map(str::to_owned), indexes.collect())
}

#[test]
fn what_one_region_sets_the_other_has_too() {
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
        let by = if by_away { &mut away } else { &mut home };
        done(by, change);
        let wanted = {
            advance(by);
            while advance(by) {}
            shown(by)
        };
        converge(&mut home, &mut away);
        assert_eq!((shown(&home), shown(&away)), (wanted.clone(), wanted));
    }
    let (indexes, expiry) = (shown(&away).3, shown(&away).2);
    assert_eq!((indexes.len(), indexes.contains_key("j"), expiry.as_deref()), (1, true, Some("late")));
    let read_again = Catalog::decode(&away.encode()).expect("just encoded");
    assert_eq!(read_again, away);
}

#[test]
fn changes_of_two_settings_both_stay_and_of_one_the_same_everywhere() {
    let (mut home, mut away) = two_regions();
    done(&mut home, expire_by("here", true));
    done(&mut home, update("t", create_index("i", KeyType::String)));
    done(&mut away, expire_by("there", true));
    done(&mut away, update("t", create_index("j", KeyType::String)));
    converge(&mut home, &mut away);
    assert_eq!(shown(&home), shown(&away));
    assert_eq!(shown(&home).3.len(), 2, "{:?}", shown(&home).3);
}

#[test]
fn indexes_are_billed_as_their_table_though_both_changed_at_once() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", provisioned(7)));
    done(&mut away, update("t", create_index("i", KeyType::String)));
    converge(&mut home, &mut away);
    for catalog in [&home, &away] {
        let table = described(catalog);
        let is_provisioned = |billing: &Billing| matches!(billing, Billing::Provisioned { .. });
        assert!(is_provisioned(&table.billing) && is_provisioned(&table.global_indexes[0].billing), "{table:?}");
    }
}

#[test]
fn what_a_region_scales_is_its_own() {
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
    let scaled = shown(&away).0;
    converge(&mut home, &mut away);
    assert!(shown(&away).0 == scaled && shown(&home).0 != scaled, "{scaled}");
    done(&mut home, update("t", provisioned(11)));
    converge(&mut home, &mut away);
    assert_eq!(shown(&home), shown(&away), "a request counts everywhere");
}

#[test]
fn an_index_that_does_not_fit_waits_until_it_does() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", create_index("text", KeyType::String)));
    done(&mut away, update("t", create_index("number", KeyType::Number)));
    converge(&mut home, &mut away);
    let id = described(&away).id;
    let refusal = can_follow(&away, id, 1_000).expect_err("an attribute has one type").to_string();
    assert!(refusal.contains("Attribute by of index text has another type"), "{refusal}");
    done(&mut away, global_indexes::drop("number"));
    converge(&mut home, &mut away);
    assert_eq!(shown(&home), shown(&away));
    assert_eq!(shown(&home).3.into_keys().collect::<Vec<_>>(), ["text"]);
}

fn own_reads(units: u64, class: Option<TableClass>) -> ReplicaSettings {
    let reads = ReadCapacity { units: Some(units), on_demand: None };
    ReplicaSettings { reads: BTreeMap::from([(SettingName::Billing, reads)]), class }
}

#[test]
fn a_replica_keeps_settings_of_its_own_until_the_same_is_changed_for_all() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", provisioned(7)));
    converge(&mut home, &mut away);
    let infrequent = TableClass::StandardInfrequentAccess;
    done(&mut home, asked(ReplicaAction::Update(own_reads(20, Some(infrequent))), "away"));
    converge(&mut home, &mut away);
    let seen = |catalog: &Catalog| {
        let Billing::Provisioned { throughput, .. } = described(catalog).billing else { panic!("it is provisioned") };
        (throughput.read_units, throughput.write_units, described(catalog).class)
    };
    assert_eq!((seen(&home), seen(&away)), ((7, 7, TableClass::Standard), (20, 7, infrequent)));

    let units = |read_units, write_units| {
        let throughput = Some(Throughput { read_units, write_units });
        update("t", TableUpdate { throughput, ..TableUpdate::default() })
    };
    done(&mut away, units(20, 9));
    converge(&mut home, &mut away);
    assert_eq!((seen(&home).0, seen(&home).1, seen(&away).0), (7, 9, 20), "only its write capacity is everybody's");
    done(&mut home, units(8, 9));
    converge(&mut home, &mut away);
    assert_eq!((seen(&home).0, seen(&away).0, seen(&away).2), (8, 8, infrequent));
    done(&mut home, update("t", TableUpdate { class: Some(infrequent), ..TableUpdate::default() }));
    converge(&mut home, &mut away);
    done(&mut home, update("t", TableUpdate { class: Some(TableClass::Standard), ..TableUpdate::default() }));
    converge(&mut home, &mut away);
    assert_eq!(seen(&home), seen(&away));
    let misfit = asked(ReplicaAction::Update(own_reads(3, None)), "away");
    let on_demand = TableUpdate { billing_mode: Some(BillingMode::OnDemand), ..TableUpdate::default() };
    done(&mut home, update("t", on_demand));
    settle(&mut home);
    assert!(refused(&mut home, misfit).to_string().contains("when the table BillingMode is PAY_PER_REQUEST"));
}

#[derive(Clone, Copy, Debug)]
enum Asked {
    Class(bool),
    Expiry(bool, bool),
    Index(bool, bool),
    Billing(bool),
    Share,
}

fn asked_settings() -> impl Strategy<Value = Vec<(bool, Asked)>> {
    let one = prop_oneof![
        any::<bool>().prop_map(Asked::Class),
        any::<(bool, bool)>().prop_map(|(by, enabled)| Asked::Expiry(by, enabled)),
        any::<(bool, bool)>().prop_map(|(by, made)| Asked::Index(by, made)),
        any::<bool>().prop_map(Asked::Billing),
        Just(Asked::Share),
    ];
    proptest::collection::vec((any::<bool>(), one), 1..25)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn regions_agree_whatever_they_are_asked(asked in asked_settings()) {
        let (mut home, mut away) = two_regions();
        for (by_away, asked) in asked {
            let by = if by_away { &mut away } else { &mut home };
            let name = |first| if first { "a" } else { "b" };
            let change = match asked {
                Asked::Class(true) => update("t", TableUpdate { class: Some(TableClass::Standard), ..TableUpdate::default() }),
                Asked::Class(false) => {
                    let class = Some(TableClass::StandardInfrequentAccess);
                    update("t", TableUpdate { class, ..TableUpdate::default() })
                }
                Asked::Expiry(first, enabled) => expire_by(name(first), enabled),
                Asked::Index(first, true) => update("t", create_index(name(first), KeyType::String)),
                Asked::Index(first, false) => global_indexes::drop(name(first)),
                Asked::Billing(true) => update("t", provisioned(5)),
                Asked::Billing(false) => {
                    let billing_mode = Some(BillingMode::OnDemand);
                    update("t", TableUpdate { billing_mode, ..TableUpdate::default() })
                }
                Asked::Share => {
                    share(&mut home, &mut away);
                    share(&mut away, &mut home);
                    continue;
                }
            };
            // Some are refused: a table may be busy, or be like that already.
            let _ = step(by, 1_000, change);
            advance(by);
        }
        converge(&mut home, &mut away);
        prop_assert_eq!(shown(&home), shown(&away));
    }
}

#[test]
fn targets_for_writes_are_shared_and_those_for_reads_are_not() {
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
fn a_replica_may_have_its_own_reads_of_an_index() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", create_index("i", KeyType::String)));
    converge(&mut home, &mut away);
    let reads = ReadCapacity { units: None, on_demand: Some(OnDemandLimit::Units(50)) };
    let own = ReplicaSettings { reads: [(SettingName::Index("i".into()), reads)].into(), class: None };
    done(&mut home, asked(ReplicaAction::Update(own), "away"));
    converge(&mut home, &mut away);
    let limit = |catalog: &Catalog| match described(catalog).global_indexes[0].billing {
        Billing::OnDemand { throughput } => throughput.and_then(|limits| limits.read_units_max),
        Billing::Provisioned { .. } => panic!("it is on demand"),
    };
    assert_eq!((limit(&home), limit(&away)), (None, Some(50)));
}

#[test]
fn an_index_of_another_mode_is_as_warm_as_this_one_needs() {
    let (mut home, mut away) = two_regions();
    done(&mut home, update("t", provisioned(20_000)));
    done(&mut away, update("t", create_index("i", KeyType::String)));
    converge(&mut home, &mut away);
    assert_eq!(described(&home).global_indexes[0].warm_throughput, units(20_000, 20_000));
}

#[test]
fn a_table_stays_active_while_it_follows_in_time_to_live() {
    let (mut home, mut away) = two_regions();
    converge(&mut home, &mut away);
    done(&mut home, expire_by("soon", true));
    share(&mut home, &mut away);
    assert!(advance(&mut away));
    assert_eq!((described(&away).status, described(&away).time_to_live.is_some()), (TableStatus::Active, true));
}
