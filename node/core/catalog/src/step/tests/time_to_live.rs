//! Tests enabling and disabling time to live (TTL), and the minimum interval between changes.

use super::*;

const HOUR_MS: u64 = 3_600_000;

fn change(attribute: &str, enabled: bool, at_any_time: bool) -> Change {
    Change::ChangeTimeToLive { table: "t".into(), attribute: attribute.into(), enabled, at_any_time }
}

fn ttl_state(catalog: &Catalog) -> (Option<TimeToLiveStatus>, Option<&str>) {
    let table = catalog.table("t").expect("the table exists");
    (table.time_to_live.as_ref().map(|time_to_live| time_to_live.status), table.expiry_attribute())
}

fn ready(catalog: &mut Catalog, changed_ms: u64) -> Outcome {
    let id = catalog.table("t").expect("the table exists").id;
    step(catalog, 0, Change::TimeToLiveReady { table: id, changed_ms }).expect("a ready report is never rejected")
}

fn table() -> (Catalog, TableId) {
    let mut catalog = cluster(1);
    let id = create_table(&mut catalog, spec("t"));
    done(&mut catalog, Change::TableReady { id, version: 1 });
    (catalog, id)
}

#[test]
fn table_stays_active_while_ttl_is_enabled_and_disabled() {
    let (mut catalog, id) = table();
    let version = catalog.table_by_id(id).expect("the table exists").version;
    assert_eq!(ttl_state(&catalog), (None, None));
    step(&mut catalog, 5_000, change("expires", true, false)).expect("TTL can be enabled");
    assert_eq!(ttl_state(&catalog), (Some(TimeToLiveStatus::Enabling), Some("expires")));
    let enabling = catalog.table_by_id(id).expect("the table exists");
    assert_eq!(
        (enabling.version, enabling.status),
        (version + 1, TableStatus::Active),
        "the version must increase so that partitions get the change"
    );
    assert_eq!(ready(&mut catalog, 4_999), Outcome::Unchanged, "a report for a different change is ignored");
    assert!(matches!(ready(&mut catalog, 5_000), Outcome::Table(_)));
    assert_eq!(ttl_state(&catalog), (Some(TimeToLiveStatus::Enabled), Some("expires")));
    assert_eq!(ready(&mut catalog, 5_000), Outcome::Unchanged);
    step(&mut catalog, 5_000 + HOUR_MS, change("expires", false, false)).expect("TTL can be disabled");
    assert_eq!(ttl_state(&catalog), (Some(TimeToLiveStatus::Disabling), None));
    ready(&mut catalog, 5_000 + HOUR_MS);
    assert_eq!(ttl_state(&catalog), (Some(TimeToLiveStatus::Disabled), None));
    step(&mut catalog, 5_000 + 2 * HOUR_MS, change("other", true, false)).expect("TTL can be enabled again");
    assert_eq!(ttl_state(&catalog), (Some(TimeToLiveStatus::Enabling), Some("other")));
}

#[test]
fn invalid_ttl_changes_are_rejected_with_aws_error_messages() {
    let (mut catalog, id) = table();
    let invalid = |text: &str| Err(CatalogRefusal::Invalid(text.to_owned()));
    let disabled = invalid("TimeToLive is already disabled");
    let too_often = invalid("Time to live has been modified multiple times within a fixed interval");
    assert_eq!(step(&mut catalog, 0, change("a", false, false)), disabled);
    step(&mut catalog, 1_000, change("a", true, false)).expect("TTL can be enabled");
    assert_eq!(step(&mut catalog, 1_000, change("a", true, false)), invalid("TimeToLive is already enabled"));
    for enabled in [false, true] {
        assert_eq!(
            step(&mut catalog, 1_000, change("b", enabled, false)),
            invalid("TimeToLive is active on a different AttributeName: current AttributeName is a")
        );
    }
    assert_eq!(
        step(&mut catalog, 1_000, change("a", false, true)),
        too_often,
        "the previous change has not reached all partitions"
    );
    ready(&mut catalog, 1_000);
    assert_eq!(step(&mut catalog, HOUR_MS, change("a", false, false)), too_often);
    step(&mut catalog, HOUR_MS, change("a", false, true)).expect("`at_any_time` skips the minimum interval");
    ready(&mut catalog, HOUR_MS);
    assert_eq!(step(&mut catalog, HOUR_MS, change("a", false, true)), disabled);
    assert_eq!(
        step(
            &mut catalog,
            0,
            Change::ChangeTimeToLive { table: "u".into(), attribute: "a".into(), enabled: true, at_any_time: true }
        ),
        Err(CatalogRefusal::NoSuchTable("u".into()))
    );
    done(&mut catalog, Change::DeleteTable { name: "t".into() });
    let busy = CatalogRefusal::TableBusy { name: "t".into(), status: TableStatus::Deleting };
    assert_eq!(step(&mut catalog, DAY_MS, change("a", true, true)), Err(busy));
    assert_eq!(
        step(&mut catalog, 0, Change::TimeToLiveReady { table: id, changed_ms: HOUR_MS }),
        Ok(Outcome::Unchanged)
    );
}

#[test]
fn ttl_changes_get_distinct_timestamps_when_the_clock_goes_back() {
    let (mut catalog, _) = table();
    step(&mut catalog, 9_000, change("a", true, true)).expect("TTL can be enabled");
    ready(&mut catalog, 9_000);
    step(&mut catalog, 3_000, change("a", false, true)).expect("TTL can be disabled");
    assert_eq!(ready(&mut catalog, 9_000), Outcome::Unchanged, "a late report for the first change is ignored");
    assert!(matches!(ready(&mut catalog, 9_001), Outcome::Table(_)));
}

#[test]
fn ttl_change_is_rejected_until_a_full_hour_after_the_previous_one() {
    let (mut catalog, _) = table();
    done(&mut catalog, change("a", true, false));
    ready(&mut catalog, 1_000);
    assert!(step(&mut catalog, 999 + HOUR_MS, change("a", false, false)).is_err());
    step(&mut catalog, 1_000 + HOUR_MS, change("a", false, false)).expect("a full hour has passed");
    assert!(step(&mut catalog, DAY_MS, change("b", true, true)).is_err(), "TTL is still being disabled");
    done(&mut catalog, update_with(|update| update.sse = Some(true)));
    assert!(matches!(refused(&mut catalog, change("b", true, true)), CatalogRefusal::TableBusy { .. }));
}
