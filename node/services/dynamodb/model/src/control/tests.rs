//! Tests of the table operations: error messages, parsed requests and rendered table descriptions.

mod descriptions;
mod global_indexes;
mod global_tables;
mod insights;
mod mutations;
mod resource_policies;
mod tags;
mod time_to_live;
mod updates;
mod vector_indexes;

use crate::{
    api::{ApiError, Operation},
    control::{table_json::Reply, *},
};
use serde_json::{Value as Json, json};
use stator_aws::{ErrorResponse, arn::Owner};
use stator_catalog::{
    BillingSpec, Catalog, CatalogRefusal, Change, ClusterIdentity, GlobalTable, IndexProjection, NodeInfo, Outcome,
    Secret, Stamp, TableDescription, TableStatus, Throughput,
};
use stator_commands::items::IndexCount;
use stator_item::IndexNumber;
use std::collections::BTreeMap;

/// Returns `body` as a string, with the members of `changes` set. A null value counts as an absent member.
fn with(mut body: Json, changes: Json) -> String {
    for (name, value) in changes.as_object().expect("the value should be a JSON object") {
        body[name] = value.clone();
    }
    body.to_string()
}

fn definition(name: &str) -> Json {
    json!({"AttributeName": name, "AttributeType": "S"})
}

fn definitions(names: &[&str]) -> Json {
    names.iter().map(|name| definition(name)).collect()
}

fn schema(names: &[&str]) -> Json {
    names.iter().zip(["HASH", "RANGE"]).map(|(name, kind)| json!({"AttributeName": name, "KeyType": kind})).collect()
}

/// Returns a CreateTable request for an on-demand table with hash key `a`.
fn plain() -> Json {
    json!({
        "TableName": "music",
        "AttributeDefinitions": definitions(&["a"]),
        "KeySchema": schema(&["a"]),
        "BillingMode": "PAY_PER_REQUEST",
    })
}

fn index(name: &str, keys: &[&str], projection: Json) -> Json {
    json!({"IndexName": name, "KeySchema": schema(keys), "Projection": projection})
}

/// Returns request fields to merge into the `plain` CreateTable request: the keys `a` and `b`, the local `indexes`, and
/// definitions for the attributes `names`.
fn indexed(names: &[&str], indexes: Json) -> Json {
    json!({
        "AttributeDefinitions": definitions(names),
        "KeySchema": schema(&["a", "b"]),
        "LocalSecondaryIndexes": indexes,
    })
}

fn text(error: ApiError) -> String {
    let wire = ErrorResponse::from(error);
    format!("{}: {}", wire.short_name(), wire.message.unwrap_or_default())
}

#[track_caller]
fn create_refused(changes: Json, expected: &str) {
    let error = CreateTable::parse(with(plain(), changes.clone()).as_bytes()).expect_err(&changes.to_string());
    let expected = expected.replace("OOMPVWI", "One or more parameter values were invalid");
    assert_eq!(text(error), format!("ValidationException: {expected}"), "{changes}");
}

#[track_caller]
fn created(changes: Json) -> stator_catalog::TableSpec {
    CreateTable::parse(with(plain(), changes).as_bytes()).expect("the request should be valid").spec
}

#[test]
fn create_table_rejects_inconsistent_key_schema_and_definitions() {
    let keys =
        |names: &[&str], elements: Json| json!({"AttributeDefinitions": definitions(names), "KeySchema": elements});
    let element = |name: &str, kind: &str| json!({"AttributeName": name, "KeyType": kind});
    create_refused(
        keys(&["a"], json!([element("a", "RANGE")])),
        "Invalid KeySchema: The first KeySchemaElement is not a HASH key type",
    );
    create_refused(
        keys(&["a", "b"], json!([element("a", "HASH"), element("b", "HASH")])),
        "Invalid KeySchema: The second KeySchemaElement is not a RANGE key type",
    );
    create_refused(
        keys(&["a", "b"], schema(&["a", "a"])),
        "Both the Hash Key and the Range Key element in the KeySchema have the same name",
    );
    create_refused(
        json!({"KeySchema": null}),
        "No defined key schema. A key schema containing at least a hash key must be defined for all tables",
    );
    // Too few attribute definitions are reported before any other error in the key schema.
    for names in [["a", "a"], ["a", "b"], ["b", "c"]] {
        let text = "Invalid KeySchema: Some index key attribute have no definition";
        create_refused(keys(&["a"], schema(&names)), text);
        create_refused(keys(&["a"], json!([element(names[0], "RANGE"), element(names[1], "RANGE")])), text);
    }
    for (defined, names, detail) in [
        (&["b"][..], &["a"][..], "Keys: [a], AttributeDefinitions: [b]"),
        (&["a", "c"], &["a", "b"], "Keys: [a, b], AttributeDefinitions: [a, c]"),
        (&["b", "c"], &["a"], "Keys: [a], AttributeDefinitions: [b, c]"),
        (&[], &["a"], "Keys: [a], AttributeDefinitions: []"),
    ] {
        let text = format!("OOMPVWI: Some index key attributes are not defined in AttributeDefinitions. {detail}");
        create_refused(keys(defined, schema(names)), &text);
    }
    create_refused(
        json!({"AttributeDefinitions": null}),
        "OOMPVWI: Some index key attributes are not defined in AttributeDefinitions. Keys: [a], AttributeDefinitions: \
         []",
    );
    let count = "OOMPVWI: Number of attributes in KeySchema does not exactly match number of attributes defined in \
                 AttributeDefinitions";
    create_refused(keys(&["a", "b"], schema(&["a"])), count);
    create_refused(keys(&["a", "a"], schema(&["a"])), "Attribute Name is duplicated: a");
    create_refused(
        keys(&["a"], json!([])),
        "1 validation error detected: Value '[]' at 'keySchema' failed to satisfy constraint: Member must have length \
         greater than or equal to 1",
    );
}

/// A missing table name, or one of invalid length, is reported before any other error in the request.
#[test]
fn invalid_table_name_is_reported_before_other_errors() {
    type Parse = fn(&[u8]) -> Result<(), ApiError>;
    let operations: [(&str, Parse); 6] = [
        ("CreateTable", |body| CreateTable::parse(body).map(drop)),
        ("DeleteTable", |body| DeleteTable::parse(body).map(drop)),
        ("DescribeTable", |body| DescribeTable::parse(body).map(drop)),
        ("UpdateTable", |body| UpdateTable::parse(body).map(drop)),
        ("DescribeTimeToLive", |body| DescribeTimeToLive::parse(body).map(drop)),
        ("UpdateTimeToLive", |body| UpdateTimeToLive::parse(body).map(drop)),
    ];
    let long = "a".repeat(256);
    let short = |name: &str| length_error("tableName", name, "greater than or equal to 3");
    let pattern = "Value 'a;b' at 'tableName' failed to satisfy constraint: Member must satisfy regular expression \
                   pattern: [a-zA-Z0-9_.-]+";
    for (operation, parse) in operations {
        for (name, expected) in [
            (json!(null), "The parameter 'TableName' is required but was not present in the request".to_owned()),
            (json!(""), short("")),
            (json!("ab"), short("ab")),
            (json!("a;"), short("a;")),
            (json!("\u{e9}\u{e9}"), short("\u{e9}\u{e9}")),
            (json!(long), length_error("tableName", &long, "less than or equal to 255")),
            (json!("a;b"), pattern.to_owned()),
        ] {
            let body = json!({"TableName": name, "BillingMode": "free", "TimeToLiveSpecification": {}});
            let message = text(parse(body.to_string().as_bytes()).expect_err(operation));
            if expected == pattern {
                assert!(message.contains(&expected), "{operation}: {message}");
            } else {
                assert_eq!(message, format!("ValidationException: {expected}"), "{operation}");
            }
        }
    }
    let start = json!({"ExclusiveStartTableName": "ab", "Limit": 0}).to_string();
    let message = text(ListTables::parse(start.as_bytes()).expect_err("a short name should be rejected"));
    let expected = length_error("exclusiveStartTableName", "ab", "greater than or equal to 3");
    assert_eq!(message, format!("ValidationException: {expected}"));
}

/// Returns the error message for a name that violates a length constraint.
fn length_error(member: &str, name: &str, constraint: &str) -> String {
    format!(
        "1 validation error detected: Value '{name}' at '{member}' failed to satisfy constraint: Member must have \
         length {constraint}"
    )
}

#[test]
fn create_table_rejects_invalid_local_indexes() {
    let all = || json!({"ProjectionType": "ALL"});
    create_refused(json!({"LocalSecondaryIndexes": []}), "OOMPVWI: List of LocalSecondaryIndexes is empty");
    create_refused(
        json!({"AttributeDefinitions": definitions(&["a", "c"]),
            "LocalSecondaryIndexes": [index("idx", &["a", "c"], all())]}),
        "OOMPVWI: Table KeySchema does not have a range key, which is required when specifying a LocalSecondaryIndex",
    );
    let refused = |names: &[&str], indexes: Json, expected: &str| create_refused(indexed(names, indexes), expected);
    refused(
        &["a", "b"],
        json!([index("idx", &["a"], all())]),
        "OOMPVWI: Index KeySchema does not have a range key for index: idx",
    );
    refused(
        &["a", "b", "c"],
        json!([index("idx", &["c", "b"], all())]),
        "OOMPVWI: Index KeySchema does not have the same leading hash key as table KeySchema for index: idx. index \
         hash key: c, table hash key: a",
    );
    refused(
        &["a", "b"],
        json!([index("idx", &["a", "c"], all())]),
        "OOMPVWI: Some index key attributes are not defined in AttributeDefinitions. Keys: [a, c], \
         AttributeDefinitions: [a, b]",
    );
    refused(
        &["a", "b", "c", "d"],
        json!([index("idx", &["a", "c"], all())]),
        "OOMPVWI: Some AttributeDefinitions are not used. AttributeDefinitions: [a, b, c, d], keys used: [a, b, c]",
    );
    refused(
        &["a", "b", "c"],
        json!([index("idx", &["a", "c"], all()), index("idx", &["a", "b"], all())]),
        "OOMPVWI: Duplicate index name: idx",
    );
    let six: Json = (0..6).map(|number| index(&format!("idx{number}"), &["a", "c"], all())).collect();
    refused(&["a", "b", "c"], six, "OOMPVWI: Number of LocalSecondaryIndexes exceeds per-table limit of 5");
}

#[test]
fn create_table_rejects_invalid_index_projections() {
    for (projection, expected) in [
        (json!({}), "OOMPVWI: Unknown ProjectionType: null"),
        (
            json!({"ProjectionType": "INCLUDE"}),
            "OOMPVWI: ProjectionType is INCLUDE, but NonKeyAttributes is not specified",
        ),
        (
            json!({"ProjectionType": "KEYS_ONLY", "NonKeyAttributes": ["x"]}),
            "OOMPVWI: ProjectionType is KEYS_ONLY, but NonKeyAttributes is specified",
        ),
        (
            json!({"ProjectionType": "ALL", "NonKeyAttributes": ["x"]}),
            "OOMPVWI: ProjectionType is ALL, but NonKeyAttributes is specified",
        ),
    ] {
        create_refused(indexed(&["a", "b", "c"], json!([index("idx", &["a", "c"], projection)])), expected);
    }
    let included = |count: usize| -> Json {
        json!({"ProjectionType": "INCLUDE",
            "NonKeyAttributes": (0..count).map(|n| format!("x{n}")).collect::<Vec<_>>()})
    };
    let spec = created(indexed(
        &["a", "b", "c"],
        (0..5).map(|number| index(&format!("idx{number}"), &["a", "c"], included(20))).collect(),
    ));
    assert!(matches!(&spec.local_indexes[4].projection, IndexProjection::Include(names) if names.len() == 20));
    let error = CreateTable::parse(
        with(plain(), indexed(&["a", "b", "c"], json!([index("idx", &["a", "c"], included(21))]))).as_bytes(),
    );
    assert!(
        text(error.expect_err("21 NonKeyAttributes should be rejected"))
            .ends_with("Member must have length less than or equal to 20")
    );
}

#[test]
fn create_table_rejects_throughput_that_conflicts_with_billing_mode() {
    let throughput = json!({"ReadCapacityUnits": 5, "WriteCapacityUnits": 6});
    create_refused(
        json!({"ProvisionedThroughput": throughput}),
        "OOMPVWI: Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is \
         PAY_PER_REQUEST",
    );
    for mode in [json!(null), json!("PROVISIONED")] {
        create_refused(
            json!({"BillingMode": mode}),
            "OOMPVWI: ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED",
        );
        let spec = created(json!({"BillingMode": mode, "ProvisionedThroughput": throughput}));
        let throughput = Throughput { read_units: 5, write_units: 6 };
        assert_eq!(spec.billing, BillingSpec::Provisioned { throughput });
    }
    create_refused(
        json!({"BillingMode": null, "ProvisionedThroughput": throughput,
            "OnDemandThroughput": {"MaxReadRequestUnits": 1}}),
        "OOMPVWI: MaxReadRequestUnits for OnDemandThroughput cannot be specified when table BillingMode is \
         PROVISIONED.",
    );
    create_refused(
        json!({"BillingMode": null, "ProvisionedThroughput": {"ReadCapacityUnits": 0, "WriteCapacityUnits": 0}}),
        "2 validation errors detected: Value '0' at 'provisionedThroughput.writeCapacityUnits' failed to satisfy \
         constraint: Member must have value greater than or equal to 1; Value '0' at \
         'provisionedThroughput.readCapacityUnits' failed to satisfy constraint: Member must have value greater than \
         or equal to 1",
    );
    create_refused(
        json!({"OnDemandThroughput": {"MaxReadRequestUnits": 0}}),
        "OOMPVWI: Requested MaxReadRequestUnits for OnDemandThroughput for table is outside of valid range",
    );
    create_refused(
        json!({"WarmThroughput": {"ReadUnitsPerSecond": 11_999}}),
        "OOMPVWI: Requested ReadUnitsPerSecond for WarmThroughput for table is lower than initial throughput for \
         OnDemand. See: \
         https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/on-demand-capacity-mode.html#on-demand-capacity-mode-initial",
    );
    create_refused(
        json!({"BillingMode": null, "ProvisionedThroughput": throughput, "WarmThroughput": {"WriteUnitsPerSecond": 5}}),
        "OOMPVWI: Requested WriteUnitsPerSecond for WarmThroughput for table is lower than WriteCapacityUnits of \
         ProvisionedThroughput",
    );
    let warm =
        json!({"BillingMode": null, "ProvisionedThroughput": throughput, "WarmThroughput": {"WriteUnitsPerSecond": 6}});
    assert_eq!(created(warm).warm_throughput, Throughput { read_units: 0, write_units: 6 });
    let spec = created(json!({"OnDemandThroughput": {"MaxReadRequestUnits": -1, "MaxWriteRequestUnits": -1}}));
    assert_eq!(spec.billing, BillingSpec::OnDemand { throughput: None });
}

#[test]
fn table_changes_rejected_by_the_catalog_map_to_dynamodb_error_messages() {
    let busy = |status| CatalogRefusal::TableBusy { name: "t".into(), status };
    for (refusal, expected) in [
        (CatalogRefusal::TableExists("t".into()), "ResourceInUseException: Table already exists: t"),
        (
            CatalogRefusal::NoSuchTable("t".into()),
            "ResourceNotFoundException: Requested resource not found: Table: t not found",
        ),
        (
            busy(TableStatus::Creating),
            "ResourceInUseException: Attempt to change a resource which is still in use: Table is being created: t",
        ),
        (
            busy(TableStatus::Deleting),
            "ResourceInUseException: Attempt to change a resource which is still in use: Table is being deleted: t",
        ),
        (
            CatalogRefusal::DeletionProtected("t".into()),
            "ValidationException: Resource cannot be deleted as it is currently protected against deletion. Disable \
             deletion protection first.",
        ),
    ] {
        assert_eq!(text(refusal.into()), expected);
    }
}

/// Returns a catalog with one table for each CreateTable request body, all created at time 1,500 ms.
fn catalog(bodies: &[String]) -> Catalog {
    let mut catalog = Catalog::default();
    let node = NodeInfo { directory: 1, start_counter: 1, format: 1, ..NodeInfo::default() };
    let identity = ClusterIdentity {
        cluster_id: 1,
        region: "us-east-1".into(),
        account_id: "000000000000".into(),
        authority: Secret::default(),
    };
    let at = Stamp { now_ms: 1_500 };
    catalog.step(Change::InitCluster { identity, node }, &at).expect("cluster initialization should succeed");
    for body in bodies {
        let change = CreateTable::parse(body.as_bytes()).expect("the request should be valid").change(None, Vec::new());
        assert!(matches!(catalog.step(change, &at), Ok(Outcome::Table(_))));
    }
    catalog
}

fn rendered_table(table: &TableDescription, status: Option<TableStatus>, counts: &[IndexCount]) -> Json {
    rendered_global_table(table, status, counts, None)
}

fn rendered_global_table(
    table: &TableDescription,
    status: Option<TableStatus>,
    counts: &[IndexCount],
    global: Option<&GlobalTable>,
) -> Json {
    let owner = Owner { region: "us-east-1".into(), account_id: "000000000000".into() };
    let mut out = Vec::new();
    TableView {
        table,
        status,
        requested: None,
        counts,
        global_counts: &BTreeMap::new(),
        owner: &owner,
        global,
        strong: None,
        may_disassociate: false,
        encryption: None,
        restore: None,
        now_ms: 2_000,
    }
    .render(Reply::Table, &mut out);
    let mut body: Json = serde_json::from_slice(&out).expect("the response should be valid JSON");
    let id = body["Table"]["TableId"].as_str().expect("the response should have a TableId").to_owned();
    let parts: Vec<usize> = id.split('-').map(str::len).collect();
    assert_eq!(parts, [8, 4, 4, 4, 12], "{id}");
    body["Table"]["TableId"] = json!("id");
    body["Table"].take()
}
