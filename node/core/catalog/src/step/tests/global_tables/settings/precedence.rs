//! Which stands of two changes of a setting, and of a replica's own setting and the common one.

use super::*;
use crate::{
    OnDemandLimit::{Units, Unlimited},
    global_table::settings::SettingValue,
    step::tests::descriptions::{limits, of_index, provisioned_with_indexes, rich},
};

#[test]
fn the_later_change_stands_and_one_that_knew_the_other_is_later() {
    // At the same time the region with the higher id wins, which is the first one.
    for (away_ms, has_heard, limit) in [(5_001, false, 2), (4_999, false, 1), (5_000, false, 1), (0, true, 2)] {
        let (mut home, mut away) = two_regions();
        let set = |units| update_with(|ask| ask.on_demand_read = Some(Units(units)));
        step(&mut home, 5_000, set(1)).expect("it is idle");
        if has_heard {
            share(&mut home, &mut away);
        }
        step(&mut away, away_ms, set(2)).expect("it is idle");
        converge(&mut home, &mut away);
        for catalog in [&home, &away] {
            assert_eq!(described(catalog).billing, Billing::OnDemand { throughput: limits(Some(limit), None) });
        }
    }
}

/// Own read capacity of the table, or of one of its indexes.
fn reads(index: Option<&str>, units: Option<u64>, on_demand: Option<OnDemandLimit>) -> ReplicaSettings {
    let name = index.map_or(SettingName::Billing, |index| SettingName::Index(index.into()));
    ReplicaSettings { reads: [(name, ReadCapacity { units, on_demand })].into(), class: None }
}

fn except(settings: ReplicaSettings) -> Change {
    asked(ReplicaAction::Update(settings), "away")
}

/// Read and write units or limits of the table and its first index: `7/8 3/-`.
fn capacities(catalog: &Catalog) -> String {
    let table = described(catalog);
    let shown = [&table.billing, &table.global_indexes[0].billing].map(|billing| {
        let Throughput { read_units, write_units } = match billing {
            Billing::OnDemand { throughput } => throughput.unwrap_or_default().known(),
            Billing::Provisioned { throughput, .. } => *throughput,
        };
        [read_units, write_units].map(|units| if units == 0 { "-".into() } else { units.to_string() }).join("/")
    });
    shown.join(" ")
}

/// Each step: whether the second region is asked, for what, and the capacities of both afterwards.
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
fn own_read_limits_stay_until_those_of_all_are_changed() {
    let index = |read, write| {
        global_indexes::change(of_index("g", |ask| (ask.on_demand_read, ask.on_demand_write) = (read, write)))
    };
    let table = |read, write| update_with(|ask| (ask.on_demand_read, ask.on_demand_write) = (read, write));
    let steps = [
        (false, except(reads(None, None, Some(Unlimited))), ["7/8 3/4", "-/8 3/4"]),
        (false, except(reads(Some("g"), None, Some(Units(30)))), ["7/8 3/4", "-/8 30/4"]),
        (true, table(None, Some(Units(9))), ["7/9 3/4", "-/9 30/4"]),
        (true, index(None, Some(Units(5))), ["7/9 3/5", "-/9 30/5"]),
        (false, except(reads(None, None, Some(Units(70)))), ["7/9 3/5", "70/9 30/5"]),
        (false, table(Some(Unlimited), None), ["-/9 3/5", "-/9 30/5"]),
        (false, index(Some(Unlimited), None), ["-/9 -/5", "-/9 -/5"]),
        (false, except(reads(Some("g"), None, Some(Units(31)))), ["-/9 -/5", "-/9 31/5"]),
        (true, index(None, Some(Units(6))), ["-/9 -/6", "-/9 31/6"]),
    ];
    check_steps(rich(), steps);
}

#[test]
fn own_read_units_of_an_index_stay_until_those_of_all_are_changed_or_it_is_dropped() {
    let index = |read, write| global_indexes::change(of_index("a", |ask| ask.throughput = Some(units(read, write))));
    let table = provisioned_with_indexes();
    let again = global_indexes::change(IndexUpdate::Create(table.global_indexes[0].clone()));
    let steps = [
        (false, except(reads(Some("a"), Some(50), None)), ["20000/10 5/6", "20000/10 50/6"]),
        (true, index(50, 7), ["20000/10 5/7", "20000/10 50/7"]),
        (false, index(5, 8), ["20000/10 5/8", "20000/10 50/8"]),
        (true, index(51, 8), ["20000/10 51/8", "20000/10 51/8"]),
        (false, except(reads(Some("a"), Some(52), None)), ["20000/10 51/8", "20000/10 52/8"]),
        (false, global_indexes::drop("a"), ["20000/10 5/6"; 2]),
        (false, again, ["20000/10 5/6"; 2]),
        (false, global_indexes::drop("b"), ["20000/10 5/6"; 2]),
    ];
    check_steps(table, steps);
}

/// Has auto scaling change a capacity of the table in this region alone.
fn auto_scale(catalog: &mut Catalog, capacity_kind: CapacityKind, to: u64) {
    let resource = ScalingResource { table: "t".into(), index: None, capacity_kind };
    let dimension = catalog.dimension(&resource).expect("the table is there");
    let (min, max, role_arn, suspended, tags) = (Some(1), Some(to), None, None, BTreeMap::new());
    done(catalog, Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags }));
    let from = catalog.provisioned(&dimension).expect("it is provisioned");
    done(catalog, Change::Scaling(ScalingChange::Scale { dimension, from, to, cause: ScalingCause::Minimum }));
    finish(catalog);
}

#[test]
fn a_changed_override_keeps_the_other_capacities_that_auto_scaling_has_set() {
    let (mut home, mut away) = two_regions_with(provisioned_with_indexes());
    away.format = 6;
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
        let wanted_class = settings.class;
        done(&mut home, except(settings));
        converge(&mut home, &mut away);
        assert_eq!(capacities(&away), expected);
        assert!(wanted_class.is_none_or(|class| class == described(&away).class));
    }
}

#[test]
fn own_settings_add_up_and_a_new_replica_begins_with_those_of_its_request() {
    let (mut home, away) = two_regions();
    let (infrequent, limit) = (Some(TableClass::StandardInfrequentAccess), reads(None, None, Some(Units(5))));
    let class = |class| ReplicaSettings { reads: BTreeMap::new(), class };
    let own_settings = |home: &Catalog| {
        home.global_tables[&table_id(home)].settings.replica(own(&away)).map(|(_, settings)| settings.clone())
    };
    for settings in [class(Some(TableClass::Standard)), class(infrequent), limit.clone()] {
        done(&mut home, except(settings));
        settle(&mut home);
    }
    assert_eq!(own_settings(&home), Some(ReplicaSettings { class: infrequent, ..limit }));
    // A third region keeps the group alive.
    let mut known = known_group(&home, GROUP).expect("it has the table");
    known.replicas.insert(RegionId(1), TableReplica::new("third".into(), ReplicaStatus::Active));
    known.replicas.entry(own(&away)).and_modify(|replica| replica.status = ReplicaStatus::Gone);
    done(&mut home, told(known, &described(&away)));
    done(&mut home, asked(ReplicaAction::Create(class(Some(TableClass::Standard))), "away"));
    assert_eq!(own_settings(&home), Some(class(Some(TableClass::Standard))));
}

#[test]
fn own_settings_must_fit_the_table() {
    let (mut home, _) = two_regions_with(provisioned_with_indexes());
    for (settings, expected) in [
        (reads(None, None, Some(Unlimited)), "OnDemandThroughputOverride"),
        (reads(Some("a"), None, Some(Units(5))), "OnDemandThroughputOverride"),
        (reads(Some("z"), Some(5), None), "z does not exist"),
    ] {
        for change in [except(settings.clone()), asked(ReplicaAction::Create(settings), "east")] {
            let text = refused(&mut home, change).to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
}

#[test]
fn the_latest_deleted_indexes_are_remembered() {
    let (mut home, _) = two_regions();
    let table = table_id(&home);
    // Later ones have earlier names.
    for number in (100..=200).rev() {
        let (name, index) = (format!("i{number}"), TableId(home.last_ids.table.0 + 1));
        let resource =
            ScalingResource { table: "t".into(), index: Some(name.clone()), capacity_kind: CapacityKind::Write };
        let (min, max, role_arn, suspended, tags) = (Some(1), Some(2), None, None, BTreeMap::new());
        let register = Change::Scaling(ScalingChange::Register { resource, min, max, role_arn, suspended, tags });
        let version = described(&home).version;
        let ready = |later| Change::TableReady { id: table, version: version + later };
        let made = [global_indexes::add(&name), ready(1), register, global_indexes::drop(&name), ready(2)];
        fill_up(&mut home, made.into_iter().chain([Change::IndexDeleted { table, index }]));
    }
    make(&mut home, spec("checks-the-invariants"));
    let settings = &home.global_tables[&table].settings.0;
    for (index, is_known) in [("i200", false), ("i199", true), ("i100", true)] {
        let value = |name| settings.get(&name).map(|setting| setting.value.clone());
        assert_eq!(value(SettingName::Index(index.into())), is_known.then_some(SettingValue::Index(None)));
        let scaling = value(SettingName::WriteScaling(Some(index.into())));
        assert_eq!(scaling, is_known.then_some(SettingValue::WriteScaling(None)));
    }
}

#[test]
fn a_later_change_undoes_neither_warmth_nor_own_settings_of_something_else() {
    let (mut home, mut away) = two_regions_with(rich());
    done(&mut home, except(reads(None, None, Some(Units(70)))));
    converge(&mut home, &mut away);
    done(&mut home, except(reads(None, None, Some(Units(71)))));
    let class = update_with(|ask| ask.class = Some(TableClass::Standard));
    step(&mut away, 5_000, class).expect("it is idle");
    converge(&mut home, &mut away);
    assert_eq!(capacities(&away), "71/8 3/4");

    let (warm, limit) = (Some(30_000), Some(Units(9)));
    let warmer = vec![of_index("g", |ask| ask.warm_read_units = warm)];
    done(&mut home, update_with(|ask| (ask.warm_read_units, ask.indexes) = (warm, warmer)));
    let limited = vec![of_index("g", |ask| ask.on_demand_write = limit)];
    step(&mut away, 9_000, update_with(|ask| (ask.on_demand_write, ask.indexes) = (limit, limited))).expect("idle");
    converge(&mut home, &mut away);
    assert_eq!((capacities(&home).as_str(), described(&home).warm_throughput.read_units), ("7/9 3/9", 30_000));
}
