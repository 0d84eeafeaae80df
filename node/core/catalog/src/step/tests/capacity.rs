//! Tests the limits on throughput decreases, on switches to on-demand mode, and on maximum throughput.

use super::*;

const HOUR_MS: u64 = DAY_MS / 24;
/// A UTC midnight: Friday, October 9, 2026.
const MIDNIGHT_MS: u64 = 20_735 * DAY_MS;

/// Returns a catalog with a provisioned table `t` that has `read_units` read units and 10 write units.
fn provisioned_table(read_units: u64) -> Catalog {
    let mut catalog = cluster(1);
    let billing = BillingSpec::Provisioned { throughput: units(read_units, 10) };
    let id = create_table(&mut catalog, TableSpec { billing, ..spec("t") });
    ready(&mut catalog, id);
    catalog
}

fn change_at(catalog: &mut Catalog, change: TableUpdate, now_ms: u64) -> Result<(), String> {
    let outcome = step(catalog, now_ms, update("t", change));
    let id = catalog.table("t").expect("the table exists").id;
    ready(catalog, id);
    outcome.map(|_| ()).map_err(|refusal| match refusal {
        CatalogRefusal::LimitExceeded(text) => text,
        other => panic!("{other:?}"),
    })
}

fn read_units(read: u64) -> TableUpdate {
    TableUpdate { throughput: Some(units(read, 10)), ..TableUpdate::default() }
}

fn decreases(catalog: &Catalog) -> (u64, Option<u64>) {
    match catalog.table("t").expect("the table exists").billing {
        Billing::Provisioned { decreases_today, last_decrease_ms, .. } => (decreases_today, last_decrease_ms),
        Billing::OnDemand { .. } => panic!("the table should be provisioned"),
    }
}

#[test]
fn throughput_can_be_decreased_four_times_a_day_and_then_once_an_hour() {
    let mut catalog = provisioned_table(20);
    let start_ms = MIDNIGHT_MS + 1_294_000;
    for number in 1..=4 {
        assert_eq!(change_at(&mut catalog, read_units(20 - number), start_ms), Ok(()));
    }
    let text = "Subscriber limit exceeded: Provisioned throughput decreases are limited within a given UTC day. After \
                the first 4 decreases, each subsequent decrease in the same UTC day can be performed at most once \
                every 3600 seconds. Number of decreases today: 4. Last decrease at Friday, October 9, 2026 at 12:21:34 \
                AM Coordinated Universal Time. Next decrease can be made at Friday, October 9, 2026 at 1:21:34 AM \
                Coordinated Universal Time";
    assert_eq!(change_at(&mut catalog, read_units(15), start_ms), Err(text.to_owned()));
    assert!(change_at(&mut catalog, read_units(15), start_ms + HOUR_MS - 1).is_err());
    let both = TableUpdate { throughput: Some(units(30, 9)), ..TableUpdate::default() };
    assert!(change_at(&mut catalog, both, start_ms).is_err(), "lowering writes is a decrease even if reads are raised");
    assert_eq!(decreases(&catalog), (4, Some(start_ms)), "rejected decreases are not counted");
    assert_eq!(change_at(&mut catalog, read_units(18), start_ms), Ok(()), "increases are not limited");

    assert_eq!(change_at(&mut catalog, read_units(14), start_ms + HOUR_MS), Ok(()));
    assert!(change_at(&mut catalog, read_units(13), start_ms + HOUR_MS + 1).is_err());
    assert_eq!(decreases(&catalog), (5, Some(start_ms + HOUR_MS)));
}

#[test]
fn throughput_decrease_count_resets_at_utc_midnight() {
    let mut catalog = provisioned_table(20);
    let late_ms = MIDNIGHT_MS + DAY_MS - 1_000;
    for number in 1..=4 {
        assert_eq!(change_at(&mut catalog, read_units(20 - number), late_ms), Ok(()));
    }
    let text = change_at(&mut catalog, read_units(10), late_ms).expect_err("the fifth decrease should be rejected");
    assert!(text.ends_with(
        "Next decrease can be made at Saturday, October 10, 2026 at 12:00:00 AM Coordinated Universal Time"
    ));
    for number in 5..=8 {
        assert_eq!(change_at(&mut catalog, read_units(20 - number), MIDNIGHT_MS + DAY_MS), Ok(()));
    }
    assert!(change_at(&mut catalog, read_units(1), MIDNIGHT_MS + DAY_MS).is_err());
}

#[test]
fn switch_to_on_demand_is_limited_to_four_times_in_24_hours() {
    let mut catalog = provisioned_table(20);
    let on_demand = || TableUpdate { billing_mode: Some(BillingMode::OnDemand), ..TableUpdate::default() };
    let provisioned = || TableUpdate {
        billing_mode: Some(BillingMode::Provisioned),
        throughput: Some(units(5, 5)),
        ..Default::default()
    };
    for hour in 0..4 {
        assert_eq!(change_at(&mut catalog, on_demand(), MIDNIGHT_MS + hour * HOUR_MS), Ok(()));
        assert_eq!(
            change_at(&mut catalog, on_demand(), MIDNIGHT_MS + hour * HOUR_MS),
            Ok(()),
            "the table is already on-demand, so this is not a switch"
        );
        assert_eq!(change_at(&mut catalog, provisioned(), MIDNIGHT_MS + hour * HOUR_MS), Ok(()));
    }
    let text = "Subscriber limit exceeded: Update to PayPerRequest mode are limited to 4 times in 1 day(s). Last \
                update at Fri Oct 09 03:00:00 UTC 2026. Next update can be made at Sat Oct 10 00:00:00 UTC 2026";
    assert_eq!(change_at(&mut catalog, on_demand(), MIDNIGHT_MS + DAY_MS - 1), Err(text.to_owned()));
    assert_eq!(change_at(&mut catalog, on_demand(), MIDNIGHT_MS + DAY_MS), Ok(()));
    assert_eq!(
        change_at(&mut catalog, provisioned(), MIDNIGHT_MS + DAY_MS),
        Ok(()),
        "switching to provisioned mode is not limited"
    );
    assert!(change_at(&mut catalog, on_demand(), MIDNIGHT_MS + DAY_MS).is_err());
    let other = create_table(
        &mut catalog,
        TableSpec { billing: BillingSpec::Provisioned { throughput: units(1, 1) }, ..spec("u") },
    );
    ready(&mut catalog, other);
    step(&mut catalog, MIDNIGHT_MS + DAY_MS, update("u", on_demand())).expect("each table has its own count");
    assert!(change_at(&mut catalog, on_demand(), MIDNIGHT_MS + DAY_MS + HOUR_MS).is_ok());
}

#[test]
fn quota_errors_match_dynamodb_messages() {
    let mut catalog = provisioned_table(20);
    let over_quota = Some(OnDemandLimit::Units(40_001));
    for (change, text) in [
        (
            read_units(40_001),
            "The requested ReadCapacityUnits, 40001, is above the per table maximum for the account in us-east-1. Per \
             table maximum: 40000. Refer to the Amazon DynamoDB Developer Guide for current limits and how to request \
             higher limits.",
        ),
        (
            TableUpdate { warm_write_units: Some(40_001), ..TableUpdate::default() },
            "Subscriber limit exceeded: Requested WriteUnitsPerSecond for WarmThroughput for table exceeds \
             TableMaxWriteCapacityUnits of the account in region us-east-1",
        ),
        (
            TableUpdate {
                billing_mode: Some(BillingMode::OnDemand),
                on_demand_read: over_quota,
                ..TableUpdate::default()
            },
            "Subscriber limit exceeded: Requested MaxReadRequestUnits for OnDemandThroughput for table exceeds \
             TableMaxReadCapacityUnits of the account in region us-east-1",
        ),
    ] {
        assert_eq!(change_at(&mut catalog, change, MIDNIGHT_MS), Err(text.to_owned()));
    }
}

#[test]
fn on_demand_limits_above_the_table_quota_are_rejected() {
    let (at_quota, over_quota) = (Some(TABLE_UNITS_MAX), Some(TABLE_UNITS_MAX + 1));
    for (read_units_max, write_units_max, is_accepted) in
        [(at_quota, at_quota, true), (over_quota, None, false), (None, over_quota, false)]
    {
        let billing =
            BillingSpec::OnDemand { throughput: Some(OnDemandThroughput { read_units_max, write_units_max }) };
        let outcome = cluster(1).step(create(TableSpec { billing, ..spec("t") }), &Stamp { now_ms: 1_000 });
        assert_eq!(outcome.is_ok(), is_accepted, "{billing:?}");
    }
}

#[test]
fn capacity_quota_is_the_highest_setting_of_any_node() {
    let mut catalog = provisioned_table(20);
    for (number, units) in [(8, 100_000), (9, 50_000)] {
        let node = NodeInfo { table_units_max: Some(units), ..node(number, 1) };
        done(&mut catalog, Change::AddNode { node, token: None });
    }
    let refusal = change_at(&mut catalog, read_units(100_001), MIDNIGHT_MS).unwrap_err();
    assert!(refusal.contains("Per table maximum: 100000."), "{refusal}");
    assert!(change_at(&mut catalog, read_units(100_000), MIDNIGHT_MS).is_ok());
}
