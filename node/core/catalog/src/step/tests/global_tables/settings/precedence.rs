//! Tests precedence between two changes of the same setting, and between a replica's override and the shared setting.

use super::*;
use crate::{
    OnDemandLimit::{Units, Unlimited},
    global_table::settings::SettingValue,
    step::tests::descriptions::{index_update, limits, non_default_spec, provisioned_with_indexes},
};

#[test]
fn conflicting_settings_changes_are_ordered_by_causality_and_then_by_timestamp() {
    // If the timestamps are equal, the region with the higher id wins. Here that is the region named `home`.
    for (away_ms, is_causally_later, limit) in [(5_001, false, 2), (4_999, false, 1), (5_000, false, 1), (0, true, 2)] {
        let (mut home, mut away) = two_regions();
        let set = |units| update_with(|request| request.on_demand_read = Some(Units(units)));
        step(&mut home, 5_000, set(1)).expect("the table is idle");
        if is_causally_later {
            share(&mut home, &mut away);
        }
        step(&mut away, away_ms, set(2)).expect("the table is idle");
        converge(&mut home, &mut away);
        for catalog in [&home, &away] {
            assert_eq!(description_of_t(catalog).billing, Billing::OnDemand { throughput: limits(Some(limit), None) });
        }
    }
}

/// Returns a replica override for the read capacity of the table or of one of its indexes.
fn reads(index: Option<&str>, units: Option<u64>, on_demand: Option<OnDemandLimit>) -> ReplicaSettings {
    let name = index.map_or(SettingName::Billing, |index| SettingName::Index(index.into()));
    ReplicaSettings { reads: [(name, ReadCapacity { units, on_demand })].into(), class: None }
}

fn override_in_away(settings: ReplicaSettings) -> Change {
    replica_request(ReplicaAction::Update(settings), "away")
}

/// Formats the read/write capacity (or on-demand limits) of the table and its first index, such as `7/8 3/-`. A dash
/// means no limit.
fn capacities(catalog: &Catalog) -> String {
    let table = description_of_t(catalog);
    let formatted = [&table.billing, &table.global_indexes[0].billing].map(|billing| {
        let Throughput { read_units, write_units } = match billing {
            Billing::OnDemand { throughput } => throughput.unwrap_or_default().to_throughput(),
            Billing::Provisioned { throughput, .. } => *throughput,
        };
        [read_units, write_units].map(|units| if units == 0 { "-".into() } else { units.to_string() }).join("/")
    });
    formatted.join(" ")
}

/// Runs `steps` on two regions. Each step is a tuple: whether the request goes to the second region, the request, and
/// the expected capacities of both regions.
fn check_steps<const N: usize>(table: TableSpec, steps: [(bool, Change, [&str; 2]); N]) {
    let (mut home, mut away) = two_regions_with(table);
    for (by_away, change, expected) in steps {
        converge(&mut home, &mut away);
        done(if by_away { &mut away } else { &mut home }, change);
        converge(&mut home, &mut away);
        assert_eq!([capacities(&home), capacities(&away)], expected);
    }
}

#[test]
fn setting_the_read_limit_for_all_regions_clears_a_regions_override() {
    let index = |read, write| {
        global_indexes::change(index_update("g", |request| {
            (request.on_demand_read, request.on_demand_write) = (read, write)
        }))
    };
    let table = |read, write| update_with(|request| (request.on_demand_read, request.on_demand_write) = (read, write));
    let steps = [
        (false, override_in_away(reads(None, None, Some(Unlimited))), ["7/8 3/4", "-/8 3/4"]),
        (false, override_in_away(reads(Some("g"), None, Some(Units(30)))), ["7/8 3/4", "-/8 30/4"]),
        (true, table(None, Some(Units(9))), ["7/9 3/4", "-/9 30/4"]),
        (true, index(None, Some(Units(5))), ["7/9 3/5", "-/9 30/5"]),
        (false, override_in_away(reads(None, None, Some(Units(70)))), ["7/9 3/5", "70/9 30/5"]),
        (false, table(Some(Unlimited), None), ["-/9 3/5", "-/9 30/5"]),
        (false, index(Some(Unlimited), None), ["-/9 -/5", "-/9 -/5"]),
        (false, override_in_away(reads(Some("g"), None, Some(Units(31)))), ["-/9 -/5", "-/9 31/5"]),
        (true, index(None, Some(Units(6))), ["-/9 -/6", "-/9 31/6"]),
    ];
    check_steps(non_default_spec(), steps);
}

#[test]
fn regional_override_of_index_read_capacity_ends_on_a_global_change_or_index_deletion() {
    let index = |read, write| {
        global_indexes::change(index_update("a", |request| request.throughput = Some(units(read, write))))
    };
    let table = provisioned_with_indexes();
    let again = global_indexes::change(IndexUpdate::Create(table.global_indexes[0].clone()));
    let steps = [
        (false, override_in_away(reads(Some("a"), Some(50), None)), ["20000/10 5/6", "20000/10 50/6"]),
        (true, index(50, 7), ["20000/10 5/7", "20000/10 50/7"]),
        (false, index(5, 8), ["20000/10 5/8", "20000/10 50/8"]),
        (true, index(51, 8), ["20000/10 51/8", "20000/10 51/8"]),
        (false, override_in_away(reads(Some("a"), Some(52), None)), ["20000/10 51/8", "20000/10 52/8"]),
        (false, global_indexes::drop("a"), ["20000/10 5/6"; 2]),
        (false, again, ["20000/10 5/6"; 2]),
        (false, global_indexes::drop("b"), ["20000/10 5/6"; 2]),
    ];
    check_steps(table, steps);
}

/// Changes the table's read or write capacity through auto scaling, in this region only.
fn auto_scale(catalog: &mut Catalog, capacity_kind: CapacityKind, to: u64) {
    let resource = ScalingResource { table: "t".into(), index: None, capacity_kind };
    let dimension = catalog.dimension(&resource).expect("the table exists");
    let (min, max, role_arn, suspended, tags) = (Some(1), Some(to), None, None, BTreeMap::new());
    done(catalog, Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags }));
    let from = catalog.provisioned(&dimension).expect("the table is provisioned");
    done(catalog, Change::Scaling(ScalingChange::Scale { dimension, from, to, cause: ScalingCause::Minimum }));
    finish(catalog);
}

#[test]
fn overriding_one_setting_for_a_region_does_not_reset_its_other_auto_scaled_capacities() {
    let (mut home, mut away) = two_regions_with(provisioned_with_indexes());
    converge(&mut home, &mut away);
    auto_scale(&mut away, CapacityKind::Write, 500);
    let class = |class| ReplicaSettings { reads: BTreeMap::new(), class: Some(class) };
    for (scaled_reads, settings, expected) in [
        (21_000, class(TableClass::StandardInfrequentAccess), "21000/500 5/6"),
        (22_000, reads(None, Some(50), None), "50/500 5/6"),
        (600, class(TableClass::Standard), "600/500 5/6"),
        (700, reads(Some("a"), Some(9), None), "700/500 9/6"),
    ] {
        auto_scale(&mut away, CapacityKind::Read, scaled_reads);
        converge(&mut home, &mut away);
        let expected_class = settings.class;
        done(&mut home, override_in_away(settings));
        converge(&mut home, &mut away);
        assert_eq!(capacities(&away), expected);
        assert!(expected_class.is_none_or(|class| class == description_of_t(&away).class));
    }
}

#[test]
fn replica_overrides_accumulate_and_are_reset_when_the_replica_is_recreated() {
    let (mut home, away) = two_regions();
    let (infrequent, limit) = (Some(TableClass::StandardInfrequentAccess), reads(None, None, Some(Units(5))));
    let class = |class| ReplicaSettings { reads: BTreeMap::new(), class };
    let overrides = |home: &Catalog| {
        home.replication.global_tables[&table_id(home)]
            .settings
            .replica(own(&away))
            .map(|(_, settings)| settings.clone())
    };
    for settings in [class(Some(TableClass::Standard)), class(infrequent), limit.clone()] {
        done(&mut home, override_in_away(settings));
        mark_ready(&mut home);
    }
    assert_eq!(overrides(&home), Some(ReplicaSettings { class: infrequent, ..limit }));
    // Add a third region, so that the table stays global after the second region's replica is deleted.
    let mut known = known_group(&home, GROUP).expect("the region has the table");
    known.replicas.insert(RegionId(1), TableReplica::new("third".into(), ReplicaStatus::Active));
    known.replicas.entry(own(&away)).and_modify(|replica| replica.status = ReplicaStatus::Gone);
    done(&mut home, merge_change(known, &description_of_t(&away)));
    done(&mut home, replica_request(ReplicaAction::Create(class(Some(TableClass::Standard))), "away"));
    assert_eq!(overrides(&home), Some(class(Some(TableClass::Standard))));
}

#[test]
fn replica_throughput_override_is_rejected_for_a_wrong_billing_mode_or_unknown_index() {
    let (mut home, _) = two_regions_with(provisioned_with_indexes());
    for (settings, expected) in [
        (reads(None, None, Some(Unlimited)), "OnDemandThroughputOverride"),
        (reads(Some("a"), None, Some(Units(5))), "OnDemandThroughputOverride"),
        (reads(Some("z"), Some(5), None), "z does not exist"),
    ] {
        for change in [override_in_away(settings.clone()), replica_request(ReplicaAction::Create(settings), "east")] {
            let text = refused(&mut home, change).to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
}

#[test]
fn replicated_settings_keep_tombstones_only_for_the_most_recently_deleted_indexes() {
    let (mut home, _) = two_regions();
    let table = table_id(&home);
    // Give the indexes descending names, so that the order of names differs from the order of deletion.
    for number in (100..=200).rev() {
        let (name, index) = (format!("i{number}"), TableId(home.last_ids.table.0 + 1));
        let resource =
            ScalingResource { table: "t".into(), index: Some(name.clone()), capacity_kind: CapacityKind::Write };
        let (min, max, role_arn, suspended, tags) = (Some(1), Some(2), None, None, BTreeMap::new());
        let register = Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags });
        let version = description_of_t(&home).version;
        let ready = |later| Change::TableReady { id: table, version: version + later };
        let lifecycle = [global_indexes::add(&name), ready(1), register, global_indexes::drop(&name), ready(2)];
        fill_up(&mut home, lifecycle.into_iter().chain([Change::IndexDeleted { table, index }]));
    }
    create_table(&mut home, spec("checks-the-invariants"));
    let settings = &home.replication.global_tables[&table].settings.0;
    for (index, is_known) in [("i200", false), ("i199", true), ("i100", true)] {
        let value = |name| settings.get(&name).map(|setting| setting.value.clone());
        assert_eq!(value(SettingName::Index(index.into())), is_known.then_some(SettingValue::Index(None)));
        let scaling = value(SettingName::WriteScaling(Some(index.into())));
        assert_eq!(scaling, is_known.then_some(SettingValue::WriteScaling(None)));
    }
}

#[test]
fn throughput_change_survives_a_concurrent_change_of_another_setting_in_another_region() {
    let (mut home, mut away) = two_regions_with(non_default_spec());
    done(&mut home, override_in_away(reads(None, None, Some(Units(70)))));
    converge(&mut home, &mut away);
    done(&mut home, override_in_away(reads(None, None, Some(Units(71)))));
    let class = update_with(|request| request.class = Some(TableClass::Standard));
    step(&mut away, 5_000, class).expect("the table is idle");
    converge(&mut home, &mut away);
    assert_eq!(capacities(&away), "71/8 3/4");

    let (warm, limit) = (Some(30_000), Some(Units(9)));
    let warmer = vec![index_update("g", |request| request.warm_read_units = warm)];
    done(&mut home, update_with(|request| (request.warm_read_units, request.indexes) = (warm, warmer)));
    let limited = vec![index_update("g", |request| request.on_demand_write = limit)];
    step(&mut away, 9_000, update_with(|request| (request.on_demand_write, request.indexes) = (limit, limited)))
        .expect("the table is idle");
    converge(&mut home, &mut away);
    assert_eq!((capacities(&home).as_str(), description_of_t(&home).warm_throughput.read_units), ("7/9 3/9", 30_000));
}
