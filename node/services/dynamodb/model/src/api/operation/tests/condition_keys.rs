//! Tests the condition keys of each kind of request.

use crate::api::{
    fuzz::{table, vector_table},
    operation::{
        BatchExecuteStatement, BatchGetItem, BatchWriteItem, DeleteItem, ExecuteStatement, ExecuteTransaction, GetItem,
        ItemAccess, ManyItems, OneItem, PutItem, Query, Scan, SearchVectors, TableAction, TransactGetItems,
        TransactWriteItems, UpdateItem,
    },
};
use serde_json::{Value as Json, json};
use stator_catalog::{GlobalIndex, KeyAttribute, TableDescription};
use stator_item::KeyType;
use stator_policy::{Context, EVERY_VALUE};
use std::cell::RefCell;

const VALID: &str = "the request should be valid";

/// Returns the values of `dynamodb:<key>`. Commas separate values, and `|` separates decisions.
fn values_on(table: Option<&TableDescription>, operation: &str, body: &Json, key: &str) -> String {
    let (body, key) = (body.to_string(), format!("dynamodb:{key}"));
    let (body, decisions) = (body.as_bytes(), RefCell::new(Vec::new()));
    let add = |action: TableAction<'_>| {
        decisions.borrow_mut().extend(action.condition_keys(table).map(|keys| keys.values(&key).join(",")));
    };
    match operation {
        "GetItem" => add(GetItem::parse(body).expect(VALID).action()),
        "PutItem" => add(PutItem::parse(body).expect(VALID).action()),
        "UpdateItem" => add(UpdateItem::parse(body).expect(VALID).action()),
        "DeleteItem" => add(DeleteItem::parse(body).expect(VALID).action()),
        "Query" => add(Query::parse(body).expect(VALID).action()),
        "Scan" => add(Scan::parse(body).expect(VALID).action()),
        "SearchVectors" => add(SearchVectors::parse(body).expect(VALID).action()),
        "BatchGetItem" => BatchGetItem::parse(body).expect(VALID).actions().for_each(add),
        "BatchWriteItem" => BatchWriteItem::parse(body).expect(VALID).actions().for_each(add),
        "TransactGetItems" => TransactGetItems::parse(body).expect(VALID).actions().for_each(add),
        "TransactWriteItems" => TransactWriteItems::parse(body).expect(VALID).actions().for_each(add),
        "ExecuteStatement" => add(ExecuteStatement::parse(body).expect(VALID).action()),
        "ExecuteTransaction" => ExecuteTransaction::parse(body).expect(VALID).actions().for_each(add),
        "BatchExecuteStatement" => BatchExecuteStatement::parse(body).expect(VALID).authorize(|action| {
            add(action);
            Ok(())
        }),
        other => panic!("{other} is not an item operation"),
    }
    decisions.into_inner().join("|")
}

#[track_caller]
fn assert_keys(operation: &str, body: &Json, expected: &[(&str, &str)]) {
    for (key, values) in expected {
        assert_eq!(values_on(Some(&table()), operation, body, key), *values, "{key} of {operation} {body}");
    }
}

fn key(artist: &str) -> Json {
    json!({"artist": {"S": artist}, "track": {"N": "1"}})
}

/// Returns a request for the table `music` with the members of `more`.
fn music(mut more: Json) -> Json {
    more["TableName"] = json!("music");
    more
}

#[test]
fn get_item_has_its_key_and_the_top_level_names_of_its_projection() {
    let whole = [("leadingkeys", "ada"), ("attributes", "artist,track"), ("select", "ALL_ATTRIBUTES")];
    let body = music(json!({"Key": key("ada")}));
    assert_keys("GetItem", &body, &whole);
    assert_keys("GetItem", &body, &[("firstpartitionkeyvalues", "ada"), ("returnconsumedcapacity", "NONE")]);
    for absent in ["secondpartitionkeyvalues", "returnvalues", "enclosingoperation", "fulltablescan"] {
        assert_keys("GetItem", &body, &[(absent, "")]);
    }
    for mut projected in [
        json!({"ProjectionExpression": "#n.b[0]", "ExpressionAttributeNames": {"#n": "pay"}}),
        json!({"AttributesToGet": ["pay"]}),
    ] {
        projected["Key"] = key("ada");
        projected["ReturnConsumedCapacity"] = json!("INDEXES");
        let expected = [
            ("attributes", "artist,pay,track"),
            ("select", "SPECIFIC_ATTRIBUTES"),
            ("returnconsumedcapacity", "TOTAL"),
        ];
        assert_keys("GetItem", &music(projected), &expected);
    }
}

#[test]
fn update_item_has_the_attributes_that_it_writes_reads_and_tests() {
    let body = music(json!({
        "Key": key("ada"), "UpdateExpression": "SET a = b + if_not_exists(c, d) REMOVE e",
        "ConditionExpression": "size(f) > g", "ReturnValues": "UPDATED_NEW",
    }));
    assert_keys("UpdateItem", &body, &[("attributes", "a,artist,b,c,d,e,f,g,track"), ("returnvalues", "UPDATED_NEW")]);
    let legacy = music(json!({
        "Key": key("ada"), "AttributeUpdates": {"a": {"Action": "DELETE"}}, "Expected": {"b": {"Exists": false}},
    }));
    assert_keys("UpdateItem", &legacy, &[("attributes", "a,artist,b,track"), ("returnvalues", "NONE")]);
}

#[test]
fn old_item_on_condition_failure_counts_as_all_old_beside_other_return_values() {
    let mut body = music(json!({"Key": key("ada"), "ReturnValuesOnConditionCheckFailure": "ALL_OLD"}));
    assert_keys("DeleteItem", &body, &[("returnvalues", "ALL_OLD")]);
    body["ReturnValues"] = json!("UPDATED_NEW");
    assert_keys("UpdateItem", &body, &[("returnvalues", "UPDATED_NEW|ALL_OLD")]);
    let exists = json!({"TransactStatements": [{
        "Statement": "EXISTS(SELECT a FROM music WHERE artist = 'ada' AND track = 1 AND a = 1)",
        "ReturnValuesOnConditionCheckFailure": "ALL_OLD",
    }]});
    assert_keys("ExecuteTransaction", &exists, &[("returnvalues", "ALL_OLD"), ("select", "ALL_ATTRIBUTES")]);
}

#[test]
fn number_and_binary_leading_keys_have_one_text() {
    for (value, text) in [(json!({"N": "1.50"}), "1.5"), (json!({"N": "015e1"}), "150"), (json!({"B": "AP4="}), "AP4=")]
    {
        assert_keys("PutItem", &music(json!({"Item": {"artist": value}})), &[("leadingkeys", text)]);
    }
}

#[test]
fn leading_key_that_cannot_be_computed_is_not_absent() {
    let unknown = [("leadingkeys", EVERY_VALUE)];
    assert_keys("PutItem", &music(json!({"Item": {"other": {"S": "ada"}}})), &unknown);
    assert_keys("GetItem", &music(json!({"Key": {"artist": {"BOOL": true}}})), &unknown);
    assert_keys("ExecuteStatement", &json!({"Statement": "DELETE FROM music WHERE artist = 'ada'"}), &unknown);
    assert_keys("ExecuteStatement", &json!({"Statement": "SELECT * FROM music.by_nothing"}), &unknown);
    assert_eq!(values_on(None, "GetItem", &music(json!({"Key": key("ada")})), "leadingkeys"), EVERY_VALUE);
}

#[test]
fn query_has_the_key_of_its_key_condition_and_scan_has_none() {
    let mut query = music(json!({
        "KeyConditions": {"artist": {"ComparisonOperator": "EQ", "AttributeValueList": [{"S": "ada"}]}},
        "QueryFilter": {"pay": {"ComparisonOperator": "NULL"}},
    }));
    assert_keys("Query", &query, &[("leadingkeys", "ada"), ("attributes", "artist,pay"), ("select", "ALL_ATTRIBUTES")]);
    query["IndexName"] = json!("by_title");
    assert_keys("Query", &query, &[("leadingkeys", "ada"), ("select", "ALL_PROJECTED_ATTRIBUTES")]);
    let scan = music(json!({"FilterExpression": "a = b", "Select": "COUNT", "ExclusiveStartKey": key("ada")}));
    assert_keys("Scan", &scan, &[("leadingkeys", ""), ("attributes", "a,artist,b,track"), ("select", "COUNT")]);
}

#[test]
fn global_and_vector_indexes_have_their_own_partition_keys() {
    let mut table = vector_table();
    let hash = ["a", "b"].map(|name| KeyAttribute { name: name.into(), key_type: KeyType::String }).to_vec();
    let by_pair = GlobalIndex { name: "by_pair".into(), hash, vector: None, ..table.global_indexes[0].clone() };
    table.global_indexes.push(by_pair);
    let query = music(json!({
        "IndexName": "by_pair", "KeyConditionExpression": "b = :b AND a = :a",
        "ExpressionAttributeValues": {":a": {"S": "x"}, ":b": {"S": "y"}},
    }));
    let keys = ["leadingkeys", "secondpartitionkeyvalues", "thirdpartitionkeyvalues"];
    assert_eq!(keys.map(|key| values_on(Some(&table), "Query", &query, key)), ["x", "y", ""]);
    let search = music(json!({
        "IndexName": "near_label", "SearchVector": [{"N": "1"}], "TopK": 1,
        "SearchConditionExpression": "label = :l AND brand = :b",
        "ExpressionAttributeValues": {":l": {"S": "x"}, ":b": {"S": "y"}},
    }));
    let values = ["leadingkeys", "attributes"].map(|key| values_on(Some(&table), "SearchVectors", &search, key));
    assert_eq!(values, ["x", "brand,label,sound"]);
}

#[test]
fn batch_is_decided_once_per_table_and_transaction_once_per_item() {
    let gets = json!({"RequestItems": {"music": {"Keys": [key("ada"), key("bob")]}}});
    assert_keys("BatchGetItem", &gets, &[("leadingkeys", "ada,bob"), ("enclosingoperation", "")]);
    let writes = json!([{"PutRequest": {"Item": key("ada")}}, {"DeleteRequest": {"Key": key("bob")}}]);
    assert_keys("BatchWriteItem", &json!({"RequestItems": {"music": writes}}), &[("leadingkeys", "ada,bob")]);
    let gets = json!({"TransactItems": [{"Get": music(json!({"Key": key("ada")}))}]});
    assert_keys("TransactGetItems", &gets, &[("leadingkeys", "ada"), ("enclosingoperation", "TransactGetItems")]);
    let writes = json!({"TransactItems": [
        {"Put": music(json!({"Item": key("ada"), "ReturnValuesOnConditionCheckFailure": "ALL_OLD"}))},
        {"Update": music(json!({"Key": key("bob"), "UpdateExpression": "SET a = b"}))},
    ]});
    let expected = [
        ("leadingkeys", "ada|bob"),
        ("attributes", "artist,track|a,artist,b,track"),
        ("returnvalues", "ALL_OLD|NONE"),
        ("enclosingoperation", "TransactWriteItems|TransactWriteItems"),
    ];
    assert_keys("TransactWriteItems", &writes, &expected);
}

#[test]
fn select_has_leading_keys_only_if_every_branch_names_one() {
    for (clause, keys, is_scan) in [
        ("", "", "true"),
        ("WHERE artist = 'ada' AND a = 1", "ada", "false"),
        ("WHERE artist IN ['ada', 'bob']", "ada,bob", "false"),
        ("WHERE (artist = 'ada' AND track = 1) OR artist = 'bob'", "ada,bob", "false"),
        ("WHERE artist = 'ada' OR a = 1", "", "true"),
        ("WHERE NOT artist = 'ada'", "", "true"),
        ("WHERE artist >= 'ada'", "", "true"),
    ] {
        let body = json!({"Statement": format!("SELECT * FROM music {clause}")});
        assert_keys("ExecuteStatement", &body, &[("leadingkeys", keys), ("fulltablescan", is_scan)]);
    }
    let body = json!({"Statement": "SELECT a.b FROM music WHERE artist = 'ada' AND c = 1 ORDER BY track"});
    assert_keys("ExecuteStatement", &body, &[("attributes", "a,artist,c,track"), ("select", "SPECIFIC_ATTRIBUTES")]);
}

#[test]
fn single_item_statement_with_two_partition_keys_has_the_one_that_it_reads() {
    let statements =
        json!([{"Statement": "SELECT * FROM music WHERE artist = 'bob' AND artist = 'ada' AND track = 1"}]);
    assert_keys("BatchExecuteStatement", &json!({"Statements": statements}), &[("leadingkeys", "bob")]);
    let expected = [("leadingkeys", "bob"), ("enclosingoperation", "ExecuteTransaction"), ("fulltablescan", "false")];
    assert_keys("ExecuteTransaction", &json!({"TransactStatements": statements}), &expected);
}

#[test]
fn write_statements_have_their_key_attributes_and_returning_clause() {
    let at = "WHERE artist = 'ada' AND track = 1";
    for (statement, attributes, returns) in [
        ("INSERT INTO music VALUE {'artist': 'ada', 'track': 1, 'a': 2}".to_owned(), "a,artist,track", ""),
        (format!("UPDATE music SET a = b {at} AND c = 1 RETURNING ALL NEW *"), "a,artist,b,c,track", "ALL_NEW"),
        (format!("DELETE FROM music {at}"), "artist,track", "NONE"),
    ] {
        let expected = [("leadingkeys", "ada"), ("attributes", attributes), ("returnvalues", returns)];
        assert_keys("ExecuteStatement", &json!({"Statement": statement}), &expected);
    }
}

#[test]
fn access_to_all_items_has_every_key_and_attribute() {
    let all = ItemAccess::all();
    let keys = all.without_table("PartiQLSelect");
    for key in ["dynamodb:leadingkeys", "dynamodb:fourthpartitionkeyvalues", "dynamodb:attributes"] {
        assert_eq!(keys.values(key), [EVERY_VALUE]);
    }
    assert_eq!(keys.values("dynamodb:fulltablescan"), ["true"]);
}
