//! Tables are made, changed and deleted, within their quotas.

use super::*;

#[test]
fn a_table_lives_from_creating_to_gone() {
    let mut catalog = cluster(3);
    let id = make(&mut catalog, spec("t"));
    let table = catalog.table("t").expect("made").clone();
    assert_eq!((table.id, table.status, table.version), (id, TableStatus::Creating, 1));
    assert_eq!((table.created_ms, table.on_demand_since_ms), (1_000, Some(1_000)));
    assert_eq!(catalog.routing().partitions(id).count(), 4);

    assert_eq!(refused(&mut catalog, create(spec("t"))), CatalogRefusal::TableExists("t".into()));
    let delete = || Change::DeleteTable { name: "t".into() };
    let busy = |status| CatalogRefusal::TableBusy { name: "t".into(), status };
    assert_eq!(refused(&mut catalog, delete()), busy(TableStatus::Creating));
    let protect = |on| update("t", TableUpdate { deletion_protection: Some(on), ..TableUpdate::default() });
    assert_eq!(refused(&mut catalog, protect(true)), busy(TableStatus::Creating));
    assert_eq!(done(&mut catalog, Change::TableReady { id, version: 9 }), Outcome::Unchanged);
    ready(&mut catalog, id);
    assert_eq!(catalog.table("t").expect("there").status, TableStatus::Active);

    done(&mut catalog, protect(true));
    assert_eq!(done(&mut catalog, Change::TableReady { id, version: 1 }), Outcome::Unchanged, "of an older version");
    assert_eq!(refused(&mut catalog, delete()), busy(TableStatus::Updating));
    ready(&mut catalog, id);
    assert_eq!(refused(&mut catalog, delete()), CatalogRefusal::DeletionProtected("t".into()));
    done(&mut catalog, protect(false));
    ready(&mut catalog, id);

    assert_eq!(done(&mut catalog, Change::TableDeleted { id }), Outcome::Unchanged, "it is not being deleted");
    done(&mut catalog, delete());
    let Outcome::Table(again) = done(&mut catalog, delete()) else { panic!("the table as it is") };
    assert_eq!((again.status, again.version), (TableStatus::Deleting, 4));
    assert_eq!(refused(&mut catalog, create(spec("t"))), CatalogRefusal::TableExists("t".into()));
    done(&mut catalog, Change::TableDeleted { id });
    assert_eq!((catalog.table("t"), catalog.partitions().len()), (None, 1));
    assert_eq!(refused(&mut catalog, delete()), CatalogRefusal::NoSuchTable("t".into()));
    assert!(make(&mut catalog, spec("t")) > id, "another table");
}

#[test]
fn tables_get_as_many_partitions_as_their_throughput_needs() {
    let provisioned = |read, write| BillingSpec::Provisioned { throughput: units(read, write) };
    let on_demand = BillingSpec::OnDemand { throughput: None };
    for (nodes_count, billing, warm, setting, expected) in [
        (3, on_demand, units(0, 0), None, 4),
        (1, on_demand, units(0, 0), None, 1),
        (1, on_demand, units(0, 0), Some(8), 8),
        (3, on_demand, units(0, 0), Some(0), 1),
        (3, on_demand, units(0, 0), Some(u64::MAX), TABLE_PARTITIONS_MAX),
        (3, on_demand, units(30_000, 4_000), None, 10),
        (2, provisioned(5, 5), units(0, 0), None, 1),
        (3, provisioned(3_001, 1_000), units(0, 0), None, 2),
        (3, provisioned(3_000, 1_001), units(0, 0), None, 2),
        (3, provisioned(40_000, 40_000), units(0, 0), None, 40),
    ] {
        let mut catalog = cluster(nodes_count);
        let table = TableSpec { billing, warm_throughput: warm, ..spec("t") };
        let change =
            Change::CreateTable { table: Box::new(table), partitions: setting, tables_max: None, avoid: Vec::new() };
        let Outcome::Table(table) = done(&mut catalog, change) else { panic!("a table") };
        let count = catalog.routing().partitions(table.id).count() as u64;
        assert_eq!(count, expected, "{nodes_count} nodes, {billing:?}, {warm:?}, {setting:?}");
    }
    let mut catalog = cluster(3);
    let table = TableSpec { billing: provisioned(40_001, 1), ..spec("t") };
    assert!(matches!(refused(&mut catalog, create(table)), CatalogRefusal::LimitExceeded(_)));
}

#[test]
fn quotas_of_tables_hold() {
    let mut catalog = cluster(1);
    make_busy(&mut catalog, TABLES_BUSY_MAX);
    assert!(matches!(refused(&mut catalog, create(spec("more"))), CatalogRefusal::LimitExceeded(_)));
    let ready = |number: usize| Change::TableReady { id: TableId(number as u64 + 1), version: 1 };
    let protect = || update("t0000", with(|update: &mut TableUpdate| update.deletion_protection = Some(true)));
    done(&mut catalog, ready(0));
    done(&mut catalog, protect());
    done(&mut catalog, Change::TableReady { id: TableId(1), version: 2 });
    make(&mut catalog, spec("more"));
    assert!(matches!(refused(&mut catalog, protect()), CatalogRefusal::LimitExceeded(_)));
    fill_up(&mut catalog, (0..=TABLES_BUSY_MAX).map(ready));
    let made = |number| [create(spec(&format!("t{number:04}"))), ready(number)];
    fill_up(&mut catalog, (TABLES_BUSY_MAX + 1..TABLES_MAX).flat_map(made));
    assert!(matches!(refused(&mut catalog, create(spec("last"))), CatalogRefusal::LimitExceeded(_)));
    let names: Vec<&str> = catalog.table_names(Some("t0002")).take(2).collect();
    assert_eq!(names, ["t0003", "t0004"]);
}

/// One update of a provisioned table of 10 read and 10 write units, at day 100.
fn updated(change: TableUpdate) -> Result<TableDescription, String> {
    let mut catalog = cluster(1);
    let billing = BillingSpec::Provisioned { throughput: units(10, 10) };
    let id = make(&mut catalog, TableSpec { billing, ..spec("t") });
    ready(&mut catalog, id);
    match step(&mut catalog, 100 * DAY_MS, update("t", change)) {
        Ok(Outcome::Table(table)) => Ok(TableDescription::clone(&table)),
        Ok(other) => panic!("{other:?}"),
        Err(refusal) => Err(refusal.to_string()),
    }
}

#[test]
fn throughput_and_billing_change() {
    let now = Some(100 * DAY_MS);
    let throughput = |read, write| TableUpdate { throughput: Some(units(read, write)), ..TableUpdate::default() };
    for (read, write, increase, decrease, decreases) in
        [(20, 10, now, None, 0), (10, 5, None, now, 1), (20, 5, now, now, 1)]
    {
        let table = updated(throughput(read, write)).expect("the update fits");
        let expected = Billing::Provisioned {
            throughput: units(read, write),
            last_increase_ms: increase,
            last_decrease_ms: decrease,
            decreases_today: decreases,
        };
        assert_eq!(table.billing, expected);
        assert_eq!((table.status, table.version), (TableStatus::Updating, 2));
        assert_eq!(table.warm_throughput, units(read.max(10), 10), "it never falls");
    }
    let same = updated(throughput(10, 10)).expect_err("nothing changes");
    assert!(same.starts_with("The provisioned throughput for the table will not change."), "{same}");
    assert!(updated(TableUpdate { deletion_protection: Some(true), ..throughput(10, 10) }).is_ok());

    let on_demand = TableUpdate { billing_mode: Some(BillingMode::OnDemand), ..TableUpdate::default() };
    let table = updated(on_demand.clone()).expect("the update fits");
    assert_eq!(table.billing, Billing::OnDemand { throughput: None });
    assert_eq!((table.on_demand_since_ms, table.warm_throughput), (now, units(12_000, 4_000)));
    let capped = TableUpdate { on_demand_read: Some(OnDemandLimit::Units(7)), ..on_demand.clone() };
    let cap = OnDemandThroughput { read_units_max: Some(7), write_units_max: None };
    assert_eq!(updated(capped).expect("fits").billing, Billing::OnDemand { throughput: Some(cap) });
    let unlimited = TableUpdate { on_demand_read: Some(OnDemandLimit::Unlimited), ..on_demand.clone() };
    assert_eq!(updated(unlimited).expect("fits").billing, Billing::OnDemand { throughput: None });

    let both = TableUpdate { throughput: Some(units(1, 1)), ..on_demand };
    assert!(updated(both).expect_err("both").contains("Neither ReadCapacityUnits nor WriteCapacityUnits"));
    let cap = TableUpdate { on_demand_write: Some(OnDemandLimit::Units(7)), ..TableUpdate::default() };
    assert!(
        updated(cap).expect_err("a cap").contains("MaxWriteRequestUnits for OnDemandThroughput cannot be specified")
    );
    let colder = TableUpdate { warm_read_units: Some(9), ..TableUpdate::default() };
    assert!(updated(colder).expect_err("colder").contains("Requested ReadUnitsPerSecond for WarmThroughput"));
    let max_throughput = TableUpdate { warm_write_units: Some(50), ..TableUpdate::default() };
    assert_eq!(updated(max_throughput).expect("fits").warm_throughput, units(10, 50));
}

#[test]
fn tags_change_without_the_partitions() {
    let mut catalog = cluster(1);
    let id = make(&mut catalog, spec("t"));
    let tags = |set: &[(&str, &str)], remove: &[&str]| Change::ChangeTags {
        table: "t".into(),
        set: set.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
        remove: remove.iter().map(|name| (*name).into()).collect(),
    };
    done(&mut catalog, tags(&[("a", "1"), ("b", "2")], &[]));
    done(&mut catalog, tags(&[("a", "3")], &["b", "c"]));
    assert_eq!(done(&mut catalog, tags(&[("a", "3")], &["b"])), Outcome::Unchanged);
    let table = catalog.table_by_id(id).expect("there");
    assert_eq!((table.tags.len(), table.tags.get("a").map(String::as_str), table.version), (1, Some("3"), 1));
    let many: Vec<String> = (0..50).map(|number| format!("t{number}")).collect();
    let many: Vec<(&str, &str)> = many.iter().map(|name| (name.as_str(), "")).collect();
    assert!(matches!(refused(&mut catalog, tags(&many, &[])), CatalogRefusal::Invalid(_)));
    done(&mut catalog, tags(&many, &["a"]));
    ready(&mut catalog, id);
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    assert!(matches!(refused(&mut catalog, tags(&[], &["t0"])), CatalogRefusal::TableBusy { .. }));
}

#[test]
fn the_limit_of_tables_is_a_setting() {
    let mut catalog = cluster(1);
    let create = |name: &str, tables_max| Change::CreateTable {
        table: Box::new(spec(name)),
        partitions: Some(1),
        tables_max,
        avoid: Vec::new(),
    };
    done(&mut catalog, Change::CreateSystemTable { table: SystemTable::FunctionCode, avoid: Vec::new() });
    done(&mut catalog, create("a", Some(1)));
    let limit = "Subscriber limit exceeded: There is a limit of 1 tables per subscriber";
    assert_eq!(refused(&mut catalog, create("b", Some(1))), CatalogRefusal::LimitExceeded(limit.into()));
    done(&mut catalog, create("b", None));
}
