//! Tests of UpdateTable: request parsing, and the changes that cannot be combined.

use super::*;
use stator_catalog::{BillingMode, OnDemandLimit, StreamUpdate, TableUpdate};

fn parse(changes: Json) -> Result<UpdateTable, ApiError> {
    UpdateTable::parse(with(json!({"TableName": "music"}), changes).as_bytes())
}

/// Merges the fields of several JSON objects into one object.
fn merged(members: &[&Json]) -> Json {
    members.iter().flat_map(|members| members.as_object().expect("the value should be a JSON object").clone()).collect()
}

/// Parses an UpdateTable request for `music` and applies it to a copy of the catalog. Returns the message of any error.
fn updated(catalog: &Catalog, changes: &Json) -> Result<(), String> {
    let invalid = "ValidationException: One or more parameter values were invalid: ";
    let step = |change| Ok(catalog.clone().step(change, &Stamp { now_ms: 1_750 })?);
    let done: Result<Outcome, ApiError> =
        parse(changes.clone()).and_then(|update| step(update.change(1).expect("a change of the catalog")));
    done.map(drop).map_err(|error| text(error).replace(invalid, ""))
}

/// Returns a catalog with the active table `music`, created with `changes` applied to the CreateTable request.
fn catalog_with_table(changes: Json) -> Catalog {
    let mut catalog = catalog(&[with(plain(), changes)]);
    let id = catalog.table("music").expect("the table should exist").id;
    catalog
        .step(Change::TableReady { id, version: 1 }, &Stamp { now_ms: 1_600 })
        .expect("the catalog should accept the change");
    catalog
}

#[test]
fn update_table_parses_changes_and_rejects_an_empty_update() {
    for nothing in [json!({}), json!({"AttributeDefinitions": []})] {
        let error = text(parse(nothing).expect_err("an empty update should be rejected"));
        assert!(error.starts_with("ValidationException: At least one of ProvisionedThroughput"), "{error}");
    }
    let update = parse(json!({
        "BillingMode": "PAY_PER_REQUEST",
        "OnDemandThroughput": {"MaxReadRequestUnits": 7, "MaxWriteRequestUnits": -1},
        "StreamSpecification": {"StreamEnabled": false},
    }));
    let expected = TableUpdate {
        billing_mode: Some(BillingMode::OnDemand),
        on_demand_read: Some(OnDemandLimit::Units(7)),
        on_demand_write: Some(OnDemandLimit::Unlimited),
        stream: Some(StreamUpdate::Disable),
        ..TableUpdate::default()
    };
    assert_eq!(update.expect("the request should be valid").update, expected);
}

#[test]
fn update_table_rejects_combining_an_exclusive_change_with_any_other_change() {
    let throughput = json!({"ReadCapacityUnits": 5, "WriteCapacityUnits": 6});
    let alone = [
        (json!({"TableClass": "STANDARD_INFREQUENT_ACCESS"}), "TableClass modification"),
        (json!({"DeletionProtectionEnabled": true}), "DeletionProtection modification"),
        (json!({"SSESpecification": {"Enabled": true}}), "Server-Side Encryption modification"),
        (json!({"WarmThroughput": {"ReadUnitsPerSecond": 20_000, "WriteUnitsPerSecond": 20_000}}), "WarmThroughput"),
    ];
    let others = [
        json!({"BillingMode": "PROVISIONED", "ProvisionedThroughput": throughput}),
        json!({"StreamSpecification": {"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"}}),
        json!({"OnDemandThroughput": {"MaxReadRequestUnits": 7}}),
        json!({"GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "idx"}}]}),
    ];
    let catalog = catalog_with_table(json!({}));
    for (position, (change, what)) in alone.iter().enumerate() {
        assert_eq!(updated(&catalog, change), Ok(()), "{change}");
        // `AttributeDefinitions` may accompany a change that must be made alone, because it does not count as a change
        // itself.
        let defined = merged(&[change, &json!({"AttributeDefinitions": definitions(&["a"])})]);
        assert_eq!(updated(&catalog, &defined), Ok(()), "{defined}");
        let later = alone.iter().skip(position + 1).map(|(other, _)| other);
        for other in later.chain(&others) {
            let both = merged(&[change, other]);
            let expected = format!("{what} must be the only operation in the request");
            assert_eq!(updated(&catalog, &both), Err(expected), "{both}");
        }
    }
}

#[test]
fn update_table_rejects_combined_index_stream_and_capacity_changes() {
    let units = |read: u64| json!({"ReadCapacityUnits": read, "WriteCapacityUnits": 6});
    let global = |name: &str| index(name, &["b"], json!({"ProjectionType": "ALL"}));
    let mut by_b = global("by-b");
    by_b["ProvisionedThroughput"] = units(5);
    let catalog = catalog_with_table(json!({
        "AttributeDefinitions": definitions(&["a", "b"]),
        "BillingMode": "PROVISIONED",
        "ProvisionedThroughput": units(5),
        "GlobalSecondaryIndexes": [by_b],
    }));
    let mut added = global("added");
    added["ProvisionedThroughput"] = units(5);
    let create = json!({
        "AttributeDefinitions": definitions(&["b"]),
        "GlobalSecondaryIndexUpdates": [{"Create": added}],
    });
    let delete = json!({"GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "by-b"}}]});
    let update = json!({
        "GlobalSecondaryIndexUpdates": [{"Update": {"IndexName": "by-b", "ProvisionedThroughput": units(9)}}],
    });
    let stream = json!({"StreamSpecification": {"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"}});
    let more = json!({"ProvisionedThroughput": units(7)});
    let on_demand = json!({"BillingMode": "PAY_PER_REQUEST"});
    // Infrastructure-as-code tools resend the unchanged billing settings with every update.
    let same = json!({"BillingMode": "PROVISIONED", "ProvisionedThroughput": units(5)});
    let index_and_stream = Err("You cannot create or delete index while changing stream status".to_owned());
    let index_and_capacity = Err("You cannot create or delete index while updating table IOPS".to_owned());
    let stream_and_capacity = Err("You cannot modify stream status while updating table IOPS".to_owned());
    for (changes, expected) in [
        (merged(&[&create, &stream]), &index_and_stream),
        (merged(&[&delete, &stream]), &index_and_stream),
        (merged(&[&create, &more]), &index_and_capacity),
        (merged(&[&delete, &more]), &index_and_capacity),
        (merged(&[&delete, &on_demand]), &index_and_capacity),
        (merged(&[&stream, &more]), &stream_and_capacity),
        (merged(&[&stream, &on_demand]), &stream_and_capacity),
        (merged(&[&update, &more]), &Ok(())),
        (merged(&[&update, &stream]), &Ok(())),
        (merged(&[&create, &same]), &Ok(())),
        (merged(&[&delete, &same]), &Ok(())),
        (merged(&[&stream, &same]), &Ok(())),
    ] {
        assert_eq!(&updated(&catalog, &changes), expected, "{changes}");
    }
}

#[test]
fn switch_to_provisioned_requires_throughput_for_table_and_indexes() {
    let global = |name: &str| index(name, &["b"], json!({"ProjectionType": "ALL"}));
    let catalog = catalog_with_table(json!({
        "AttributeDefinitions": definitions(&["a", "b"]),
        "GlobalSecondaryIndexes": [global("one"), global("two"), global("three")],
    }));
    let units = json!({"ReadCapacityUnits": 5, "WriteCapacityUnits": 6});
    let without = json!({"BillingMode": "PROVISIONED"});
    let expected = "ProvisionedThroughput must be specified when BillingMode is PROVISIONED";
    assert_eq!(updated(&catalog, &without), Err(expected.to_owned()));
    for (given, missing) in [
        (&[][..], Some("one,two,three")),
        (&["two"], Some("one,three")),
        (&["three", "one"], Some("two")),
        (&["one", "two", "three"], None),
    ] {
        let update = |name: &&str| json!({"Update": {"IndexName": name, "ProvisionedThroughput": units}});
        let mut changes = json!({"BillingMode": "PROVISIONED", "ProvisionedThroughput": units});
        if !given.is_empty() {
            changes["GlobalSecondaryIndexUpdates"] = given.iter().map(update).collect();
        }
        let expected = missing.map(|names| format!("ProvisionedThroughput must be specified for index: {names}"));
        assert_eq!(updated(&catalog, &changes).err(), expected, "{changes}");
    }
}

#[test]
fn sse_can_be_disabled_only_if_it_was_enabled() {
    let (on, off) = (json!({"SSESpecification": {"Enabled": true}}), json!({"SSESpecification": {"Enabled": false}}));
    let default = Err("Table is already encrypted by default".to_owned());
    for (created, expected) in [(json!({}), &default), (off.clone(), &default), (on.clone(), &Ok(()))] {
        let catalog = catalog_with_table(created);
        assert_eq!(updated(&catalog, &on), Ok(()));
        assert_eq!(&updated(&catalog, &off), expected);
    }
}

#[test]
fn update_table_rejects_a_stream_view_type_when_disabling_the_stream() {
    let off = json!({"StreamSpecification": {"StreamEnabled": false, "StreamViewType": "KEYS_ONLY"}});
    create_refused(
        off.clone(),
        "OOMPVWI: Table is being created with a stream disabled, UpdateViewType should not be specified",
    );
    let expected = "If stream is being disabled, then UpdateViewType must not be specified";
    assert_eq!(updated(&catalog_with_table(json!({})), &off), Err(expected.to_owned()));
}
