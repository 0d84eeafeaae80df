//! Tests that a new table's description matches the request, and that an update changes only the specified fields.

use super::*;
use crate::{
    OnDemandLimit::{Units, Unlimited},
    step::table_update::provisioned,
};
use stator_item::IndexNumber;

pub(super) fn limits(read_units_max: Option<u64>, write_units_max: Option<u64>) -> Option<OnDemandThroughput> {
    Some(OnDemandThroughput { read_units_max, write_units_max })
}

fn local(name: &str) -> LocalIndexSpec {
    LocalIndexSpec { name: name.into(), range: attribute(name, KeyType::Binary), projection: IndexProjection::All }
}

/// Returns the spec of a table `t` in which every setting has a non-default value.
pub(super) fn non_default_spec() -> TableSpec {
    let mut global = global_indexes::index("g", "g", KeyType::String);
    global.range.push(attribute("gr", KeyType::Number));
    global.capacity = with(|capacity: &mut CapacityUpdate| {
        (capacity.on_demand_read, capacity.on_demand_write) = (Some(Units(3)), Some(Units(4)));
        (capacity.warm_read_units, capacity.warm_write_units) = (Some(12_001), Some(6_000));
    });
    TableSpec {
        name: "t".into(),
        key: KeySchema { hash: attribute("id", KeyType::String), range: Some(attribute("r", KeyType::Number)) },
        local_indexes: vec![local("l"), local("m")],
        billing: BillingSpec::OnDemand { throughput: limits(Some(7), Some(8)) },
        warm_throughput: units(13_000, 1),
        class: TableClass::StandardInfrequentAccess,
        deletion_protection: true,
        sse: true,
        tags: [("a".into(), "b".into())].into(),
        global_indexes: vec![global, vector_indexes::index("v", "vector", 3)],
        stream: Some(StreamView::OldImage),
        settings_replication: Some(true),
        resource_policy: Some("policy".into()),
    }
}

#[test]
fn new_table_description_has_all_requested_settings() {
    let (catalog, id) = cluster_with(non_default_spec());
    let TableSpec { name, key, local_indexes, class, tags, global_indexes, .. } = non_default_spec();
    let local_indexes = local_indexes.into_iter().zip([1, 2].map(IndexNumber));
    let local = |(LocalIndexSpec { name, range, projection }, number)| LocalIndex { number, name, range, projection };
    let capacities = [(2, limits(Some(3), Some(4)), units(12_001, 6_000)), (3, None, ON_DEMAND_WARM)];
    let global =
        |(GlobalIndexSpec { name, hash, range, vector, projection, .. }, (id, throughput, warm_throughput))| {
            let (id, status, billing) = (TableId(id), IndexStatus::Active, Billing::OnDemand { throughput });
            GlobalIndex { id, name, hash, range, vector, projection, status, billing, warm_throughput }
        };
    let (label, view, status) = (StreamLabel(1_000), StreamView::OldImage, StreamStatus::Enabled);
    let expected = TableDescription {
        id,
        name,
        version: 1,
        status: TableStatus::Active,
        created_ms: 1_000,
        key,
        local_indexes: local_indexes.map(local).collect(),
        billing: Billing::OnDemand { throughput: limits(Some(7), Some(8)) },
        on_demand_since_ms: Some(1_000),
        warm_throughput: units(13_000, 4_000),
        class,
        class_changed_ms: None,
        deletion_protection: true,
        sse: true,
        tags,
        streams: vec![StreamDescription { label, view, status }],
        global_indexes: global_indexes.into_iter().zip(capacities).map(global).collect(),
        time_to_live: None,
        settings_replication: Some(true),
    };
    assert_eq!(description_of_t(&catalog), expected);
    assert_eq!(catalog.resource_policies().get(id, None).map(|policy| &*policy.document), Some("policy"));
    assert_eq!(
        [1, 2, 3].map(|id| partition_nodes(&catalog, TableId(id)).len()),
        [5, 6, 1],
        "the table and each index are partitioned by their own warm throughput"
    );
}

#[test]
fn table_description_accessors_report_attributes_indexes_and_keys() {
    let mut table = description_of_t(&cluster_with(non_default_spec()).0);
    let defined: Vec<&str> = table.defined_attributes().map(|attribute| attribute.name.as_str()).collect();
    assert_eq!(defined, ["id", "r", "l", "m", "g", "gr", "brand"]);
    let second = Some(&table.local_indexes[1]);
    assert_eq!([table.local_index("m"), table.local_index_numbered(IndexNumber(2))], [second; 2]);
    assert!(table.vector_index("g").is_none() && table.vector_index("w").is_none());
    table.global_indexes[0].hash.push(attribute("h", KeyType::String));
    assert_eq!(table.global_indexes.iter().map(GlobalIndex::token_parts).collect::<Vec<_>>(), [2, 1]);
    assert!(!table.has_only_string_hash_key());
    table.key.range = None;
    assert!(table.has_only_string_hash_key());
    table.key.hash.key_type = KeyType::Number;
    assert!(!table.has_only_string_hash_key());

    table.streams.clear();
    table.global_indexes[1].status = IndexStatus::Deleting;
    for (status, is_fed, is_queryable) in [
        (IndexStatus::Creating, true, false),
        (IndexStatus::Backfilling, true, false),
        (IndexStatus::Active, true, true),
        (IndexStatus::Updating, true, true),
        (IndexStatus::Deleting, false, false),
    ] {
        table.global_indexes[0].status = status;
        assert_eq!((table.has_consumer(), table.global_indexes[0].is_queryable()), (is_fed, is_queryable));
    }
}

/// A function that fills in an update request, and a function that makes the expected change to the table (at time
/// 5,000 ms).
type Effect = (fn(&mut TableUpdate), fn(&mut TableDescription));

fn check_effects(table: TableSpec, effects: &[Effect]) {
    let (catalog, _) = cluster_with(table);
    for (request, effect) in effects {
        let expected = TableDescription { status: TableStatus::Updating, version: 2, ..description_of_t(&catalog) };
        let outcome = step(&mut catalog.clone(), 5_000, update_with(request));
        assert_eq!(outcome, Ok(Outcome::Table(edited(expected, effect).into())));
    }
}

#[test]
fn update_of_on_demand_table_changes_only_the_specified_fields() {
    fn limit(table: &mut TableDescription, throughput: Option<OnDemandThroughput>) {
        table.billing = Billing::OnDemand { throughput };
    }
    let effects: &[Effect] = &[
        (|request| request.billing_mode = Some(BillingMode::OnDemand), |_| ()),
        (|request| request.on_demand_read = Some(Units(9)), |table| limit(table, limits(Some(9), Some(8)))),
        (|request| request.on_demand_write = Some(Unlimited), |table| limit(table, limits(Some(7), None))),
        (
            |request| (request.on_demand_read, request.on_demand_write) = (Some(Unlimited), Some(Unlimited)),
            |t| limit(t, None),
        ),
        (|request| request.warm_read_units = Some(13_000), |_| ()),
        (|request| request.warm_read_units = Some(40_000), |table| table.warm_throughput.read_units = 40_000),
        (|request| request.class = Some(TableClass::StandardInfrequentAccess), |_| ()),
        (
            |request| request.class = Some(TableClass::Standard),
            |table| (table.class, table.class_changed_ms) = (TableClass::Standard, Some(5_000)),
        ),
        (|request| request.deletion_protection = Some(false), |table| table.deletion_protection = false),
        (|request| request.sse = Some(false), |table| table.sse = false),
        (|request| request.sse = Some(true), |_| ()),
        (|request| request.settings_replication = Some(false), |table| table.settings_replication = Some(false)),
        (
            |request| request.stream = Some(StreamUpdate::Disable),
            |table| table.streams[0].status = StreamStatus::Disabling,
        ),
    ];
    check_effects(non_default_spec(), effects);
    let provision: Effect = (
        |request| (request.billing_mode, request.throughput) = (Some(BillingMode::Provisioned), Some(units(5, 5_000))),
        |table| (table.billing, table.warm_throughput) = (provisioned(units(5, 5_000)), ON_DEMAND_WARM),
    );
    check_effects(spec("t"), &[provision]);
}

/// Returns the spec of a table `t` with 20,000 read and 10 write units. Its indexes `a` and `b` each have 5 read and 6
/// write units.
pub(super) fn provisioned_with_indexes() -> TableSpec {
    let index = |name| global_indexes::index(name, name, KeyType::String);
    let indexes = ["a", "b"].map(|name| edited(index(name), |index| index.capacity.throughput = Some(units(5, 6))));
    let billing = BillingSpec::Provisioned { throughput: units(20_000, 10) };
    TableSpec { billing, global_indexes: indexes.into(), ..spec("t") }
}

pub(super) fn index_update(name: &str, set: impl FnOnce(&mut CapacityUpdate)) -> IndexUpdate {
    IndexUpdate::Update { name: name.into(), capacity: with(set) }
}

#[test]
fn update_of_provisioned_table_changes_only_the_specified_fields() {
    fn raised(throughput: Throughput) -> Billing {
        Billing::Provisioned { throughput, last_increase_ms: Some(5_000), last_decrease_ms: None, decreases_today: 0 }
    }
    fn updating(table: &mut TableDescription, position: usize) -> &mut GlobalIndex {
        table.global_indexes[position].status = IndexStatus::Updating;
        &mut table.global_indexes[position]
    }
    let effects: &[Effect] = &[
        (|request| request.sse = Some(true), |table| table.sse = true),
        (
            |request| request.throughput = Some(units(20_000, 11)),
            |table| (table.billing, table.warm_throughput) = (raised(units(20_000, 11)), units(20_000, 11)),
        ),
        (
            |request| {
                request.indexes.push(index_update("a", |capacity| capacity.warm_write_units = Some(9)));
                request.indexes.push(index_update("b", |capacity| capacity.throughput = Some(units(7, 6))));
            },
            |table| {
                updating(table, 0).warm_throughput = units(5, 9);
                (updating(table, 1).billing, updating(table, 1).warm_throughput) = (raised(units(7, 6)), units(7, 6));
            },
        ),
        (
            |request| request.billing_mode = Some(BillingMode::OnDemand),
            |table| {
                (table.billing, table.warm_throughput) = (Billing::OnDemand { throughput: None }, units(20_000, 4_000));
                table.on_demand_since_ms = Some(5_000);
                for index in &mut table.global_indexes {
                    (index.billing, index.warm_throughput) = (table.billing.clone(), ON_DEMAND_WARM);
                }
            },
        ),
        (
            // Infrastructure-as-code tools send the table's current capacity with every update.
            |request| {
                (request.billing_mode, request.throughput) = (Some(BillingMode::Provisioned), Some(units(20_000, 10)));
                request.indexes.push(IndexUpdate::Delete { name: "b".into() });
            },
            |table| table.global_indexes[1].status = IndexStatus::Deleting,
        ),
    ];
    check_effects(provisioned_with_indexes(), effects);
    assert_eq!(description_of_t(&cluster_with(provisioned_with_indexes()).0).on_demand_since_ms, None);
}

#[test]
fn create_table_and_update_table_reject_invalid_or_over_quota_settings() {
    let (mode, too_much) =
        (|mode| with(|request: &mut TableUpdate| request.billing_mode = Some(mode)), TABLE_UNITS_MAX + 1);
    let throughput = |read| TableUpdate { throughput: Some(units(read, 10)), ..TableUpdate::default() };
    let index = |change| TableUpdate { indexes: vec![change], ..TableUpdate::default() };
    let (drop_a, stream) =
        (|| vec![IndexUpdate::Delete { name: "a".into() }], StreamUpdate::Enable(StreamView::KeysOnly));
    let provisioned_cases = vec![
        (mode(BillingMode::Provisioned), "ProvisionedThroughput must be specified"),
        (TableUpdate { throughput: Some(units(20_000, 10)), ..mode(BillingMode::Provisioned) }, "will not change"),
        (TableUpdate { indexes: drop_a(), ..throughput(9) }, "index while updating table IOPS"),
        (TableUpdate { indexes: drop_a(), ..mode(BillingMode::OnDemand) }, "index while updating table IOPS"),
        (TableUpdate { stream: Some(stream), ..throughput(9) }, "stream status while updating table IOPS"),
        (TableUpdate { sse: Some(false), ..throughput(9) }, "already encrypted"),
        (TableUpdate { warm_write_units: Some(9), ..TableUpdate::default() }, "WriteUnitsPerSecond"),
        (TableUpdate { warm_read_units: Some(too_much), ..TableUpdate::default() }, "ReadUnitsPerSecond"),
        (TableUpdate { on_demand_write: Some(Units(too_much)), ..mode(BillingMode::OnDemand) }, "MaxWriteRequestUnits"),
        // This update fails only the last validation step. Its switch to on-demand mode must not count against the
        // limit on such switches.
        (TableUpdate { indexes: vec![index_update("z", |_| ())], ..mode(BillingMode::OnDemand) }, "z does not exist"),
        (index(index_update("b", |request| request.throughput = Some(units(1, too_much)))), "per index maximum"),
        (index(index_update("b", |request| request.on_demand_read = Some(Units(1)))), "MaxReadRequestUnits"),
        (index(index_update("b", |request| request.warm_read_units = Some(4))), "for index is lower"),
        (index(IndexUpdate::DeleteVector { name: "b".into() }), "b does not exist"),
    ];
    let on_demand_cases = vec![(mode(BillingMode::Provisioned), "must be specified"), (throughput(9), "Neither")];
    for (table, cases) in [(provisioned_with_indexes(), provisioned_cases), (spec("t"), on_demand_cases)] {
        let (mut catalog, _) = cluster_with(table);
        for (request, expected) in cases {
            let text = refused(&mut catalog, update("t", request)).to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
    let hot = TableSpec { warm_throughput: units(1, too_much), ..spec("t") };
    let oversized_policy =
        TableSpec { resource_policy: Some("p".repeat(RESOURCE_POLICIES_BYTES_MAX + 1).into()), ..spec("t") };
    for table in [hot, oversized_policy] {
        assert!(matches!(refused(&mut cluster(1), create(table)), CatalogRefusal::LimitExceeded(_)));
    }
}

#[test]
fn system_tables_are_created_once_and_hidden_from_clients() {
    let mut catalog = cluster(4);
    let create = |table| Change::CreateSystemTable { table, avoid: vec![NodeId(2)] };
    for (table, has_range, expires) in [
        (SystemTable::FunctionCode, true, false),
        (SystemTable::RequestTokens, false, false),
        (SystemTable::FunctionLogs, true, true),
        (SystemTable::AttributeLists, false, false),
    ] {
        let Outcome::Table(created) = done(&mut catalog, create(table)) else { panic!("{table:?} was not created") };
        assert_eq!((catalog.system_table(table), catalog.table(table.name())), (Some(&created), None));
        let range = has_range.then(|| attribute(SystemTable::RANGE, KeyType::String));
        assert_eq!(created.key, KeySchema { hash: attribute(SystemTable::HASH, KeyType::String), range });
        assert_eq!(created.expiry_attribute(), expires.then_some(SystemTable::EXPIRES));
        assert_eq!(partition_nodes(&catalog, created.id), vec![BTreeSet::from([1, 3, 4]); 4]);
        assert_eq!(done(&mut catalog, create(table)), Outcome::Unchanged);
    }
    assert_eq!(catalog.table_names(None).count(), 0);
}
