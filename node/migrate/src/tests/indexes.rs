use super::*;
use crate::Verification;
use serde_json::Value;

const GLOBAL: &str = "GlobalSecondaryIndexes";
const LOCAL: &str = "LocalSecondaryIndexes";

/// Returns a fixture whose tables both have the global index `by-a` and the local index `by-b`.
fn with_indexes() -> Fixture {
    let fixture = Fixture::new(0);
    fixture.target.create_table();
    let key = |name: &str, kind: &str| json!({ "AttributeName": name, "KeyType": kind });
    let projection = json!({ "ProjectionType": "INCLUDE", "NonKeyAttributes": ["x", "y"] });
    for side in [&fixture.source, &fixture.target] {
        let table = &mut side.state().table;
        let definitions = ["id", "a", "b"].map(|name| json!({ "AttributeName": name, "AttributeType": "N" }));
        table["AttributeDefinitions"] = json!(definitions);
        table[GLOBAL] = json!([{ "IndexName": "by-a", "KeySchema": [key("a", "HASH")], "Projection": projection }]);
        table[LOCAL] = json!([{ "IndexName": "by-b", "KeySchema": [key("id", "HASH"), key("b", "RANGE")] }]);
    }
    fixture
}

#[tokio::test(start_paused = true)]
async fn target_with_a_different_index_is_refused_by_the_migration_and_by_verify() {
    type Edit = fn(&mut Value);
    let cases: [(Edit, &str); 7] = [
        (|table| table[GLOBAL][0]["Projection"]["ProjectionType"] = json!("ALL"), "by-a has the projection type"),
        (|table| table[GLOBAL][0]["Projection"]["NonKeyAttributes"] = json!(["x"]), "by-a has the projected attr"),
        (|table| table["AttributeDefinitions"][1]["AttributeType"] = json!("S"), "by-a has the key"),
        (|table| table[GLOBAL][0]["Dimensions"] = json!(3), "by-a has the vector"),
        (|table| table[GLOBAL] = table[LOCAL].take(), "by-b has the kind"),
        (|table| table[LOCAL] = json!(null), "by-b is missing. A local index cannot be added"),
        (|table| table[LOCAL].as_array_mut().unwrap().push(json!({ "IndexName": "c" })), "c does not exist in the"),
    ];
    for (edit, expected) in cases {
        let fixture = with_indexes();
        edit(&mut fixture.target.state().table);
        assert_contains(&fixture.error().await, expected);
        let (source, target) = fixture.tables();
        let verification = Verification::open(source, target, &fixture.options).await;
        assert_contains(&verification.err().unwrap().to_string(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn index_that_is_replaced_on_the_target_fails_a_running_migration() {
    let fixture = with_indexes();
    fixture.target.state().table[GLOBAL][0]["Projection"]["NonKeyAttributes"] = json!(["y", "x"]);
    fixture.target.state().table[LOCAL][0]["KeySchema"].as_array_mut().unwrap().reverse();
    let migration = fixture.open().await.unwrap();
    fixture.target.state().table[GLOBAL][0]["Projection"] = json!({ "ProjectionType": "KEYS_ONLY" });
    assert_contains(&run(&migration).await.unwrap_err().to_string(), "index by-a");
}

#[tokio::test(start_paused = true)]
async fn global_index_that_the_target_lacks_is_named_by_the_migration_and_by_verify() {
    let fixture = with_indexes();
    fixture.target.state().table[GLOBAL] = json!(null);
    assert!(fixture.open().await.unwrap().settings_not_copied().await.contains(&"the index by-a".to_owned()));
    let (source, target) = fixture.tables();
    let verification = Verification::open(source, target, &fixture.options).await.unwrap();
    assert_eq!(verification.run().await.unwrap().missing_indexes, ["by-a"]);
}
