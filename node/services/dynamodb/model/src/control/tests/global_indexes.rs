//! Tests of global secondary indexes: multi-attribute key schemas, updates and descriptions.

use super::*;
use stator_catalog::{GlobalIndexSpec, IndexUpdate};
use stator_item::TableId;

fn keys(names: &[(&str, &str)]) -> Json {
    names.iter().map(|(name, kind)| json!({"AttributeName": name, "KeyType": kind})).collect()
}

fn global(name: &str, schema: Json) -> Json {
    json!({"IndexName": name, "KeySchema": schema, "Projection": {"ProjectionType": "KEYS_ONLY"}})
}

/// Returns request fields to merge into the `plain` CreateTable request: the global `indexes`, and definitions for the
/// attributes `names`.
fn indexes(names: &[&str], indexes: Json) -> Json {
    json!({"AttributeDefinitions": definitions(names), "GlobalSecondaryIndexes": indexes})
}

fn names(spec: &GlobalIndexSpec) -> [Vec<String>; 2] {
    [&spec.hash, &spec.range].map(|key| key.iter().map(|attribute| attribute.name.clone()).collect())
}

#[test]
fn global_index_key_allows_up_to_four_hash_and_four_range_attributes() {
    let schema = keys(&[("b", "HASH"), ("c", "HASH"), ("d", "RANGE"), ("a", "RANGE")]);
    let spec = created(indexes(&["a", "b", "c", "d"], json!([global("idx", schema)])));
    assert_eq!(names(&spec.global_indexes[0]), [["b", "c"], ["d", "a"]]);
    let five = ["k1", "k2", "k3", "k4", "k5"];
    let of = |kind: &'static str| five.map(|name| (name, kind));
    let order = "OOMPVWI: All HASH key attributes must precede RANGE key attributes in the KeySchema";
    let repeated = "The KeySchema contains multiple key attributes with the same name";
    for (schema, text) in [
        (keys(&of("HASH")), "OOMPVWI: The KeySchema exceeds the maximum allowed number of HASH key attributes"),
        (
            keys(&[&[("b", "HASH")], &of("RANGE")[..]].concat()),
            "OOMPVWI: The KeySchema exceeds the maximum allowed number of RANGE key attributes",
        ),
        (keys(&[("b", "RANGE")]), "Invalid KeySchema: The first KeySchemaElement is not a HASH key type"),
        (keys(&[("b", "HASH"), ("c", "RANGE"), ("d", "HASH")]), order),
        (keys(&[("b", "HASH"), ("c", "HASH"), ("d", "RANGE"), ("a", "HASH")]), order),
        (keys(&[("b", "HASH"), ("c", "HASH"), ("b", "RANGE")]), repeated),
        (keys(&[("b", "HASH"), ("c", "RANGE"), ("c", "RANGE")]), repeated),
        (keys(&[("b", "HASH"), ("b", "HASH"), ("c", "HASH")]), repeated),
        (
            keys(&[("b", "HASH"), ("b", "RANGE")]),
            "Both the Hash Key and the Range Key element in the KeySchema have the same name",
        ),
    ] {
        create_refused(indexes(&["a", "b", "c", "d"], json!([global("idx", schema)])), text);
    }
}

#[test]
fn create_table_rejects_invalid_global_indexes() {
    let one = || global("idx", keys(&[("b", "HASH")]));
    create_refused(indexes(&["a"], json!([])), "OOMPVWI: List of GlobalSecondaryIndexes is empty");
    create_refused(
        indexes(&["a"], json!([one()])),
        "OOMPVWI: Some index key attributes are not defined in AttributeDefinitions. Keys: [b], AttributeDefinitions: \
         [a]",
    );
    create_refused(
        indexes(&["a", "b", "c"], json!([one()])),
        "OOMPVWI: Some AttributeDefinitions are not used. AttributeDefinitions: [a, b, c], keys used: [a, b]",
    );
    create_refused(indexes(&["a", "b"], json!([one(), one()])), "OOMPVWI: Duplicate index name: idx");
    let many: Vec<Json> = (0..21).map(|number| global(&format!("idx{number}"), keys(&[("b", "HASH")]))).collect();
    create_refused(
        indexes(&["a", "b"], json!(many)),
        "OOMPVWI: GlobalSecondaryIndex count exceeds the per-table limit of 20",
    );
    let mut both = indexed(&["a", "b", "c"], json!([index("idx", &["a", "c"], json!({"ProjectionType": "ALL"}))]));
    both["GlobalSecondaryIndexes"] = json!([one()]);
    create_refused(both, "OOMPVWI: Duplicate index name: idx");
}

fn updated(updates: Json) -> Result<Vec<IndexUpdate>, String> {
    let body = json!({
        "TableName": "music",
        "AttributeDefinitions": definitions(&["b"]),
        "GlobalSecondaryIndexUpdates": updates,
    });
    UpdateTable::parse(body.to_string().as_bytes()).map(|update| update.update.indexes).map_err(text)
}

#[test]
fn update_table_allows_exactly_one_action_per_global_index() {
    let create = json!({"Create": global("idx", keys(&[("b", "HASH")]))});
    assert!(matches!(updated(json!([create])).as_deref(), Ok([IndexUpdate::Create(_)])));
    let delete = json!({"Delete": {"IndexName": "idx"}});
    assert_eq!(updated(json!([delete])), Ok(vec![IndexUpdate::Delete { name: "idx".into() }]));
    let throughput = json!({"ReadCapacityUnits": 1, "WriteCapacityUnits": 2});
    let update = json!({"Update": {"IndexName": "idx", "ProvisionedThroughput": throughput}});
    assert!(matches!(updated(json!([update])).as_deref(), Ok([IndexUpdate::Update { .. }])));
    for (updates, expected) in [
        (
            json!([{}]),
            "One of GlobalSecondaryIndexUpdate.Update, GlobalSecondaryIndexUpdate.Create, \
             GlobalSecondaryIndexUpdate.Delete must not be null",
        ),
        (
            json!([{"Delete": delete["Delete"], "Update": update["Update"]}]),
            "Only one of GlobalSecondaryIndexUpdate.Update",
        ),
        (json!([delete, delete]), "Only one global secondary index update per index is allowed"),
        (
            json!([{"Create": global("idx", keys(&[("c", "HASH")]))}]),
            "Some index key attributes are not defined in AttributeDefinitions. Keys: [c], AttributeDefinitions: [b]",
        ),
        (json!([]), "List of GlobalSecondaryIndexUpdates is empty"),
    ] {
        let error = updated(updates.clone()).expect_err(&updates.to_string());
        assert!(error.contains(expected), "{updates}: {error}");
    }
    let undefined = json!({"TableName": "music", "GlobalSecondaryIndexUpdates": [create]}).to_string();
    let error = UpdateTable::parse(undefined.as_bytes()).expect_err("undefined keys should be rejected");
    assert!(text(error).contains("AttributeDefinitions is not specified for index: "));
}

#[test]
fn describe_table_reports_global_index_with_its_size() {
    let schema = keys(&[("b", "HASH"), ("a", "RANGE")]);
    let body = with(plain(), indexes(&["a", "b"], json!([global("idx", schema.clone())])));
    let catalog = catalog(&[body]);
    let table = catalog.table("music").expect("the table should exist");
    let owner = Owner { region: "us-east-1".into(), account_id: "000000000000".into() };
    let count = IndexCount { index: IndexNumber::ITEMS, items: 3, bytes: 99 };
    let global_counts: BTreeMap<TableId, IndexCount> = [(table.global_indexes[0].id, count)].into();
    let mut out = Vec::new();
    TableView {
        table,
        status: None,
        requested: None,
        counts: &[],
        global_counts: &global_counts,
        owner: &owner,
        global: None,
        strong: None,
        may_disassociate: false,
        encryption: None,
        restore: None,
        now_ms: 2_000,
    }
    .render(Reply::Table, &mut out);
    let body: Json = serde_json::from_slice(&out).expect("the response should be valid JSON");
    assert_eq!(
        body["Table"]["GlobalSecondaryIndexes"],
        json!([{
            "IndexName": "idx",
            "KeySchema": schema,
            "Projection": {"ProjectionType": "KEYS_ONLY"},
            "IndexStatus": "CREATING",
            "ProvisionedThroughput": {"NumberOfDecreasesToday": 0, "ReadCapacityUnits": 0, "WriteCapacityUnits": 0},
            "IndexSizeBytes": 99,
            "ItemCount": 3,
            "IndexArn": "arn:aws:dynamodb:us-east-1:000000000000:table/music/index/idx",
            "WarmThroughput": {"ReadUnitsPerSecond": 12000, "WriteUnitsPerSecond": 4000, "Status": "UPDATING"},
        }])
    );
    assert_eq!(body["Table"]["AttributeDefinitions"], definitions(&["a", "b"]));
}
