//! Tests the responses of DescribeTable, ListTables and the other operations that describe tables.

use super::*;

#[test]
fn describe_table_renders_all_response_fields() {
    let include = json!({"ProjectionType": "INCLUDE", "NonKeyAttributes": ["x"]});
    let mut changes = indexed(&["a", "b", "c"], json!([index("idx", &["a", "c"], include.clone())]));
    changes["OnDemandThroughput"] = json!({"MaxReadRequestUnits": 9});
    changes["TableClass"] = json!("STANDARD_INFREQUENT_ACCESS");
    changes["DeletionProtectionEnabled"] = json!(true);
    // No node encrypts its data, so the table description does not mention `SSESpecification`.
    changes["SSESpecification"] = json!({"Enabled": true, "KMSMasterKeyId": "alias/mine"});
    let catalog = catalog(&[with(plain(), changes)]);
    let table = catalog.table("music").expect("the table should exist");
    let counts = [(0, 2, 300), (0, 1, 50), (1, 2, 80)].map(|(index, items, bytes)| IndexCount {
        index: IndexNumber(index),
        items,
        bytes,
    });
    let arn = "arn:aws:dynamodb:us-east-1:000000000000:table/music";
    let expected = json!({
        "AttributeDefinitions": definitions(&["a", "b", "c"]),
        "TableName": "music",
        "KeySchema": schema(&["a", "b"]),
        "TableStatus": "ACTIVE",
        "CreationDateTime": 1.5,
        "ProvisionedThroughput": {"NumberOfDecreasesToday": 0, "ReadCapacityUnits": 0, "WriteCapacityUnits": 0},
        "TableSizeBytes": 350,
        "ItemCount": 3,
        "TableArn": arn,
        "TableId": "id",
        "BillingModeSummary": {"BillingMode": "PAY_PER_REQUEST", "LastUpdateToPayPerRequestDateTime": 1.5},
        "OnDemandThroughput": {"MaxReadRequestUnits": 9},
        "WarmThroughput": {"ReadUnitsPerSecond": 12_000, "WriteUnitsPerSecond": 4_000, "Status": "ACTIVE"},
        "LocalSecondaryIndexes": [{
            "IndexName": "idx",
            "KeySchema": schema(&["a", "c"]),
            "Projection": include,
            "IndexSizeBytes": 80,
            "ItemCount": 2,
            "IndexArn": format!("{arn}/index/idx"),
        }],
        "TableClassSummary": {"TableClass": "STANDARD_INFREQUENT_ACCESS"},
        "DeletionProtectionEnabled": true,
    });
    assert_eq!(rendered_table(table, Some(TableStatus::Active), &counts), expected);
    let own = rendered_table(table, None, &counts);
    assert_eq!(own["BillingModeSummary"], json!({"BillingMode": "PAY_PER_REQUEST"}));
    assert_eq!((&own["TableStatus"], &own["WarmThroughput"]["Status"]), (&json!("CREATING"), &json!("UPDATING")));
}

#[test]
fn create_and_delete_table_responses_omit_some_table_description_fields() {
    let mut changes = indexed(&["a", "b", "c"], json!([index("idx", &["a", "c"], json!({"ProjectionType": "ALL"}))]));
    changes["GlobalSecondaryIndexes"] = json!([index("all", &["c"], json!({"ProjectionType": "ALL"}))]);
    let catalog = catalog(&[with(plain(), changes)]);
    let table = catalog.table("music").expect("the table should exist");
    let omitted = |status| {
        let (whole, partial) = (rendered_table(table, None, &[]), rendered_table(table, Some(status), &[]));
        let members = whole.as_object().expect("the value should be a JSON object").keys();
        let mut omitted = Vec::from_iter(members.filter(|name| partial.get(name).is_none()).cloned());
        omitted.sort();
        omitted
    };
    assert_eq!(omitted(TableStatus::Creating), ["WarmThroughput"]);
    let without =
        &rendered_table(table, Some(TableStatus::Creating), &[])["GlobalSecondaryIndexes"][0]["WarmThroughput"];
    assert_eq!(without, &json!(null));
    let all = [
        "AttributeDefinitions",
        "CreationDateTime",
        "GlobalSecondaryIndexes",
        "KeySchema",
        "LocalSecondaryIndexes",
        "WarmThroughput",
    ];
    assert_eq!(omitted(TableStatus::Deleting), all);
}

#[test]
fn create_table_accepts_high_warm_throughput_below_capacity() {
    let create = |warm: u64| {
        let changes = json!({
            "BillingMode": "PROVISIONED",
            "ProvisionedThroughput": {"ReadCapacityUnits": 20_000, "WriteCapacityUnits": 5},
            "WarmThroughput": {"ReadUnitsPerSecond": warm},
        });
        CreateTable::parse(with(plain(), changes).as_bytes())
    };
    assert!(create(11_999).is_err());
    assert!(create(12_000).is_ok());
}

#[test]
fn describe_table_reports_provisioned_throughput_after_update() {
    let throughput = json!({"ReadCapacityUnits": 5, "WriteCapacityUnits": 6});
    let mut catalog =
        catalog(&[with(plain(), json!({"BillingMode": "PROVISIONED", "ProvisionedThroughput": throughput}))]);
    let id = catalog.table("music").expect("the table should exist").id;
    let less =
        json!({"TableName": "music", "ProvisionedThroughput": {"ReadCapacityUnits": 4, "WriteCapacityUnits": 7}});
    let update = UpdateTable::parse(less.to_string().as_bytes()).expect("the request should be valid").change(1);
    let update = update.expect("a change of the catalog");
    for change in [Change::TableReady { id, version: 1 }, update] {
        catalog.step(change, &Stamp { now_ms: 1_750 }).expect("the catalog should accept the change");
    }
    let table = rendered_table(catalog.table("music").expect("the table should exist"), None, &[]);
    let expected = json!({
        "LastIncreaseDateTime": 1.75,
        "LastDecreaseDateTime": 1.75,
        "NumberOfDecreasesToday": 1,
        "ReadCapacityUnits": 4,
        "WriteCapacityUnits": 7,
    });
    assert_eq!(table["ProvisionedThroughput"], expected);
    assert_eq!((&table["BillingModeSummary"], &table["TableStatus"]), (&json!(null), &json!("UPDATING")));
    assert_eq!(table["WarmThroughput"]["ReadUnitsPerSecond"], json!(5));
}

#[test]
fn recreated_table_has_a_new_table_id() {
    let id = |catalog: &Catalog| {
        let owner = Owner { region: "us-east-1".into(), account_id: "000000000000".into() };
        let table = catalog.table("music").expect("the table should exist").clone();
        let mut out = Vec::new();
        TableView {
            table: &table,
            status: None,
            requested: None,
            counts: &[],
            global_counts: &BTreeMap::new(),
            owner: &owner,
            global: None,
            strong: None,
            may_disassociate: false,
            encryption: None,
            restore: None,
            now_ms: 0,
        }
        .render(Reply::TableDescription, &mut out);
        let body: Json = serde_json::from_slice(&out).expect("the response should be valid JSON");
        body["TableDescription"]["TableId"].as_str().expect("the response should have a TableId").to_owned()
    };
    let mut catalog = catalog(&[plain().to_string()]);
    let first = id(&catalog);
    assert_eq!(first, id(&catalog));
    let table = catalog.table("music").expect("the table should exist").id;
    for change in [
        Change::TableReady { id: table, version: 1 },
        Change::DeleteTable { name: "music".into() },
        Change::TableDeleted { id: table },
        CreateTable::parse(plain().to_string().as_bytes()).expect("the request should be valid").change(None, vec![]),
    ] {
        catalog.step(change, &Stamp { now_ms: 1_500 }).expect("the catalog should accept the change");
    }
    assert_ne!(first, id(&catalog));
}

#[test]
fn list_tables_paginates_by_limit_and_start_name() {
    let bodies: Vec<String> = (0..5).map(|number| with(plain(), json!({"TableName": format!("t-{number}")}))).collect();
    let catalog = catalog(&bodies);
    for (body, expected) in [
        (json!({}), json!({"TableNames": ["t-0", "t-1", "t-2", "t-3", "t-4"]})),
        (json!({"Limit": 2}), json!({"TableNames": ["t-0", "t-1"], "LastEvaluatedTableName": "t-1"})),
        (
            json!({"Limit": 2, "ExclusiveStartTableName": "t-1"}),
            json!({"TableNames": ["t-2", "t-3"], "LastEvaluatedTableName": "t-3"}),
        ),
        (json!({"Limit": 2, "ExclusiveStartTableName": "t-2x"}), json!({"TableNames": ["t-3", "t-4"]})),
        (json!({"ExclusiveStartTableName": "zzz"}), json!({"TableNames": []})),
    ] {
        let mut out = Vec::new();
        ListTables::parse(body.to_string().as_bytes()).expect("the request should be valid").render(&catalog, &mut out);
        assert_eq!(
            serde_json::from_slice::<Json>(&out).expect("the response should be valid JSON"),
            expected,
            "{body}"
        );
    }
    for limit in [0, 101] {
        assert!(ListTables::parse(json!({"Limit": limit}).to_string().as_bytes()).is_err());
    }
}

#[test]
fn describe_limits_and_describe_endpoints_render_expected_bodies() {
    let mut out = Vec::new();
    DescribeLimits::parse(b"{}").expect("the request should be valid").render(40_000, &mut out);
    let limits = concat!(
        r#"{"AccountMaxReadCapacityUnits":80000,"AccountMaxWriteCapacityUnits":80000,"#,
        r#""TableMaxReadCapacityUnits":40000,"TableMaxWriteCapacityUnits":40000}"#,
    );
    assert_eq!(String::from_utf8_lossy(&out), limits);
    out.clear();
    DescribeEndpoints::parse(b"{}").expect("the request should be valid").render("127.0.0.1:8000", &mut out);
    let endpoints = r#"{"Endpoints":[{"Address":"127.0.0.1:8000","CachePeriodInMinutes":1440}]}"#;
    assert_eq!(String::from_utf8_lossy(&out), endpoints);
    assert!(DescribeLimits::parse(b"").is_err());
}
