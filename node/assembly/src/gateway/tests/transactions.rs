//! Tests of TransactWriteItems and TransactGetItems on a table with three partitions.

use super::{
    client::Client,
    fixture::{Edge, Fault, no_auth},
    functions::test_deadline,
};
use serde_json::{Value as Json, json};
use stator_catalog::Change;
use stator_cluster::Tables;
use stator_commands::Refusal;

fn song(artist: &str) -> Json {
    json!({"artist": {"S": artist}, "song": {"S": "a"}})
}

fn with(artist: &str, plays: u32) -> Json {
    json!({"artist": {"S": artist}, "song": {"S": "a"}, "plays": {"N": plays.to_string()}})
}

fn put(artist: &str, plays: u32) -> Json {
    json!({"Put": {"TableName": "music", "Item": with(artist, plays)}})
}

fn add(artist: &str) -> Json {
    json!({"Update": {"TableName": "music", "Key": song(artist), "UpdateExpression": "ADD plays :one",
        "ExpressionAttributeValues": {":one": {"N": "1"}}}})
}

fn check(artist: &str, condition: &str) -> Json {
    json!({"ConditionCheck": {"TableName": "music", "Key": song(artist), "ConditionExpression": condition,
        "ReturnValuesOnConditionCheckFailure": "ALL_OLD"}})
}

fn get(artist: &str) -> Json {
    json!({"Get": {"TableName": "music", "Key": song(artist)}})
}

fn items(items: &[Json]) -> Json {
    json!({"TransactItems": items})
}

async fn setup() -> (Edge, Client) {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    client.create_table().await;
    (edge, client)
}

#[tokio::test]
async fn transaction_across_partitions_is_atomic() {
    let (_edge, mut client) = setup().await;
    // Twenty hash keys are enough to cover all three partitions.
    let artists: Vec<String> = (0..20).map(|number| format!("artist {number}")).collect();
    let puts: Vec<Json> = artists.iter().map(|artist| put(artist, 1)).collect();
    assert_eq!(client.ok("TransactWriteItems", items(&puts)).await, json!({}));
    let adds: Vec<Json> = artists.iter().map(|artist| add(artist)).collect();
    client.ok("TransactWriteItems", items(&adds)).await;
    let gets: Vec<Json> = artists.iter().map(|artist| get(artist)).chain([get("nobody")]).collect();
    let response = client.ok("TransactGetItems", items(&gets)).await;
    let expected: Vec<Json> =
        artists.iter().map(|artist| json!({"Item": with(artist, 2)})).chain([json!({})]).collect();
    assert_eq!(response, json!({"Responses": expected}));

    let mut cancelled = adds.clone();
    cancelled[3] = check("artist 3", "attribute_not_exists(plays)");
    cancelled[17] = check("artist 17", "attribute_exists(plays)");
    let reply = client.call("TransactWriteItems", items(&cancelled)).await;
    assert_eq!(reply.error(), (400, "TransactionCanceledException".into()));
    let reply: Json = serde_json::from_str(reply.text()).expect("the reply should be JSON");
    let mut codes = vec!["None"; 20];
    codes[3] = "ConditionalCheckFailed";
    let text = "Transaction cancelled, please refer cancellation reasons for specific reasons";
    assert_eq!(reply["Message"], format!("{text} [{}]", codes.join(", ")));
    assert_eq!(reply["CancellationReasons"][2], json!({"Code": "None"}));
    let reason = json!({
        "Code": "ConditionalCheckFailed", "Message": "The conditional request failed", "Item": with("artist 3", 2),
    });
    assert_eq!(reply["CancellationReasons"][3], reason);
    assert_eq!(
        client.ok("TransactGetItems", items(&gets)).await,
        json!({"Responses": expected}),
        "the cancelled transaction should have changed nothing"
    );
    client.ok("TransactWriteItems", items(&adds)).await;
}

#[tokio::test]
async fn transaction_with_the_same_request_token_is_applied_once() {
    let (_edge, mut client) = setup().await;
    for writes in [vec![add("a")], (0..20).map(|number| add(&format!("artist {number}"))).collect()] {
        let mut request = items(&writes);
        request["ClientRequestToken"] = json!(format!("token {}", writes.len()));
        request["ReturnConsumedCapacity"] = json!("TOTAL");
        let units = 2.0 * writes.len() as f64;
        let first = client.ok("TransactWriteItems", request.clone()).await;
        let consumed =
            |side: &str| json!({"ConsumedCapacity": [{"TableName": "music", side: units, "CapacityUnits": units}]});
        assert_eq!(first, consumed("WriteCapacityUnits"));
        assert_eq!(client.ok("TransactWriteItems", request.clone()).await, consumed("ReadCapacityUnits"));
        let mut other = writes.clone();
        other[0]["Update"]["ExpressionAttributeValues"][":one"] = json!({"N": "2"});
        // Reuse the `ClientRequestToken` for different requests, whose first items are spread over all three
        // partitions.
        for other in [other, vec![add("b")], vec![add("c"), add("d")]]
            .into_iter()
            .chain((0..9).map(|n| vec![put(&format!("other {n}"), 1)]))
        {
            request["TransactItems"] = json!(other);
            let refused = client.call("TransactWriteItems", request.clone()).await;
            assert_eq!(refused.error(), (400, "IdempotentParameterMismatchException".into()));
        }
    }
    let response = client.ok("TransactGetItems", items(&[get("a"), get("artist 0"), get("b"), get("other 0")])).await;
    assert_eq!(response, json!({"Responses": [{"Item": with("a", 1)}, {"Item": with("artist 0", 1)}, {}, {}]}));
}

#[tokio::test]
async fn retried_transaction_succeeds_even_if_the_read_that_computes_consumed_capacity_fails() {
    let (_edge, mut client) = setup().await;
    // Together the items exceed the 4 MB that a transaction may read.
    let artists: Vec<String> = (0..11).map(|number| format!("artist {number}")).collect();
    for artist in &artists {
        let mut item = song(artist);
        item["lyrics"] = json!({"S": "x".repeat(390_000)});
        client.ok("PutItem", json!({"TableName": "music", "Item": item})).await;
    }
    let mut request = items(&artists.iter().map(|artist| add(artist)).collect::<Vec<_>>());
    request["ClientRequestToken"] = json!("token");
    request["ReturnConsumedCapacity"] = json!("TOTAL");
    client.ok("TransactWriteItems", request.clone()).await;
    let repeated = client.ok("TransactWriteItems", request).await;
    assert_eq!(repeated["ConsumedCapacity"][0]["ReadCapacityUnits"], 22.0);
}

#[tokio::test]
async fn transaction_reports_consumed_capacity() {
    let (_edge, mut client) = setup().await;
    let mut request = items(&[put("a", 1), check("b", "attribute_not_exists(plays)")]);
    request["ReturnConsumedCapacity"] = json!("INDEXES");
    let consumed = |side: &str| {
        let sums = json!({side: 4.0, "CapacityUnits": 4.0});
        json!([{"TableName": "music", side: 4.0, "CapacityUnits": 4.0, "Table": sums}])
    };
    let written = client.ok("TransactWriteItems", request).await;
    assert_eq!(written["ConsumedCapacity"], consumed("WriteCapacityUnits"));
    let mut request = items(&[get("a"), get("b")]);
    request["ReturnConsumedCapacity"] = json!("INDEXES");
    let response = client.ok("TransactGetItems", request).await;
    assert_eq!(response["ConsumedCapacity"], consumed("ReadCapacityUnits"));
}

#[tokio::test]
async fn transaction_finds_recreated_table_despite_stale_catalog() {
    // The node tries the transaction twice, first on the deleted table and then on the recreated one, and records the
    // `ClientRequestToken` each time. Both attempts must count as the same request.
    let mut with_token = items(&[put("a", 1)]);
    with_token["ClientRequestToken"] = json!("token");
    for (operation, request) in [
        ("TransactWriteItems", items(&[put("a", 1)])),
        ("TransactWriteItems", with_token),
        ("TransactGetItems", items(&[get("a")])),
    ] {
        let (edge, mut client) = setup().await;
        // Run a first transaction with a `ClientRequestToken`, so that the node already knows the system table that
        // stores these tokens.
        let mut first = items(&[put("first", 1)]);
        first["ClientRequestToken"] = json!("first");
        client.ok("TransactWriteItems", first).await;
        edge.cluster.freeze_catalog();
        client.ok("DeleteTable", json!({"TableName": "music"})).await;
        client.create_table().await;
        client.ok(operation, request).await;
    }
}

#[tokio::test]
async fn retry_is_not_applied_again_after_the_table_of_its_first_item_is_recreated() {
    let (edge, mut client) = setup().await;
    let other = json!({"TableName": "other", "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}]});
    client.ok("CreateTable", other).await;
    let key = json!({"id": {"S": "a"}});
    let mut add_to_other = add("a");
    add_to_other["Update"]["TableName"] = json!("other");
    add_to_other["Update"]["Key"] = key.clone();
    let request = |token: &str| json!({"TransactItems": [add("a"), add_to_other], "ClientRequestToken": token});
    client.ok("TransactWriteItems", request("first")).await;
    edge.cluster.freeze_catalog();
    client.ok("DeleteTable", json!({"TableName": "music"})).await;
    client.create_table().await;
    // A transaction with a new `ClientRequestToken` succeeds, although the node's stale catalog makes it try the
    // deleted table first.
    client.ok("TransactWriteItems", request("second")).await;
    let refused = client.call("TransactWriteItems", request("first")).await;
    assert_eq!(refused.error(), (400, "ValidationException".into()));
    let response = client.ok("GetItem", json!({"TableName": "other", "Key": key})).await;
    assert_eq!(response["Item"]["plays"], json!({"N": "2"}));
}

#[tokio::test]
async fn retry_of_a_committed_transaction_succeeds_although_a_new_index_would_reject_its_item() {
    let (_edge, mut client) = setup().await;
    let insert = json!({"Statement": "INSERT INTO music VALUE {'artist': 'c', 'song': 'a', 'plays': 1}"});
    let mut requests = [
        ("TransactWriteItems", items(&[add("a"), put("b", 1)]), "TransactionCanceledException"),
        ("ExecuteTransaction", json!({"TransactStatements": [insert]}), "ValidationException"),
    ];
    for (operation, request, _) in &mut requests {
        request["ClientRequestToken"] = json!(*operation);
        client.ok(operation, request.clone()).await;
    }
    let index = json!({"IndexName": "by-plays", "KeySchema": [{"AttributeName": "plays", "KeyType": "HASH"}],
        "Projection": {"ProjectionType": "KEYS_ONLY"}});
    let update = json!({"TableName": "music", "GlobalSecondaryIndexUpdates": [{"Create": index}],
        "AttributeDefinitions": [{"AttributeName": "plays", "AttributeType": "S"}]});
    client.ok("UpdateTable", update).await;
    for (operation, mut request, error) in requests {
        client.ok(operation, request.clone()).await;
        request["ClientRequestToken"] = json!("unused");
        // Send the invalid request twice, to check that looking up its `ClientRequestToken` does not store the token.
        for _ in 0..2 {
            assert_eq!(client.call(operation, request.clone()).await.error(), (400, error.into()));
        }
    }
    let other = json!({"TransactItems": [add("a"), put("b", 2)], "ClientRequestToken": "TransactWriteItems"});
    assert_eq!(client.call("TransactWriteItems", other).await.error().0, 400);
    let response = client.ok("TransactGetItems", items(&[get("a")])).await;
    assert_eq!(response, json!({"Responses": [{"Item": with("a", 1)}]}));
}

#[tokio::test]
async fn retry_of_a_committed_transaction_is_not_refused_after_its_second_table_is_deleted() {
    let (edge, mut client) = setup().await;
    let other = json!({"TableName": "other", "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}]});
    client.ok("CreateTable", other).await;
    let put_other = json!({"Put": {"TableName": "other", "Item": {"id": {"S": "a"}}}});
    let request = |token: &str| json!({"TransactItems": [add("a"), put_other], "ClientRequestToken": token});
    client.ok("TransactWriteItems", request("first")).await;
    *edge.cluster.auto_complete.lock() = false;
    edge.cluster
        .change(Change::DeleteTable { name: "other".to_owned() }, test_deadline())
        .await
        .expect("the table should change to DELETING");
    client.ok("TransactWriteItems", request("first")).await;
    edge.cluster.complete_table_changes();
    // Once the table is fully deleted, its key schema is gone, so the node cannot tell a retried transaction from a
    // different one with the same `ClientRequestToken`.
    let unknown = client.call("TransactWriteItems", request("first")).await;
    assert_eq!(unknown.error(), (500, "InternalServerError".into()));
    let refused = client.call("TransactWriteItems", request("second")).await;
    assert_eq!(refused.error(), (400, "ResourceNotFoundException".into()));
    let response = client.ok("TransactGetItems", items(&[get("a")])).await;
    assert_eq!(response, json!({"Responses": [{"Item": with("a", 1)}]}));
}

#[tokio::test]
async fn partition_errors_are_mapped_to_transaction_api_errors() {
    let (edge, mut client) = setup().await;
    let many: Vec<Json> = (0..20).map(|number| put(&format!("artist {number}"), 1)).collect();
    for (refusal, one, several) in [
        (Refusal::TransactionConflict, "TransactionConflictException", "ServiceUnavailableException"),
        (Refusal::Overloaded, "ThrottlingException", "TransactionCanceledException"),
        (Refusal::Unavailable("no quorum".into()), "ServiceUnavailableException", "ServiceUnavailableException"),
        (Refusal::DeadlinePassed, "InternalServerError", "ServiceUnavailableException"),
    ] {
        edge.cluster.fault.send_replace(Fault::Refuse(refusal));
        for (writes, error) in [(&many[..1], one), (&many[..], several)] {
            assert_eq!(client.call("TransactWriteItems", items(writes)).await.error().1, error);
        }
    }
    edge.cluster.fault.send_replace(Fault::None);
    let missing = json!({"Put": {"TableName": "missing", "Item": song("a")}});
    let reply = client.call("TransactWriteItems", items(&[put("a", 1), missing])).await;
    assert_eq!(reply.error(), (400, "ResourceNotFoundException".into()));
}

#[tokio::test]
async fn execute_transaction_runs_partiql_reads_and_writes() {
    let (_edge, mut client) = setup().await;
    let statements = |texts: &[&str]| -> Json {
        let statements: Vec<Json> = texts.iter().map(|text| json!({"Statement": text})).collect();
        json!({"TransactStatements": statements, "ReturnConsumedCapacity": "TOTAL"})
    };
    let inserts: Vec<String> = (0..5)
        .map(|n| format!("INSERT INTO music VALUE {{'artist': 'artist {n}', 'song': 'a', 'plays': {n}}}"))
        .collect();
    let inserts: Vec<&str> = inserts.iter().map(String::as_str).collect();
    let written = client.ok("ExecuteTransaction", statements(&inserts)).await;
    assert_eq!(written["Responses"], json!([]));
    assert_eq!(written["ConsumedCapacity"][0]["WriteCapacityUnits"], 10.0);
    let reads = [
        "SELECT plays FROM music WHERE artist = 'artist 3' AND song = 'a'",
        "SELECT * FROM music WHERE artist = 'artist 4' AND song = 'a' AND plays = 7",
        "SELECT * FROM music WHERE artist = 'nobody' AND song = 'a'",
    ];
    let read = client.ok("ExecuteTransaction", statements(&reads)).await;
    assert_eq!(read["Responses"], json!([{"Item": {"plays": {"N": "3"}}}, {}, {}]));
    assert_eq!(read["ConsumedCapacity"][0]["ReadCapacityUnits"], 6.0);
    let refused = ["EXISTS(SELECT * FROM music WHERE artist = 'artist 2' AND song = 'a' AND plays = 9)", inserts[1]];
    let refused = client.call("ExecuteTransaction", statements(&refused)).await;
    assert_eq!(refused.error(), (400, "TransactionCanceledException".into()));
    assert!(refused.text().contains("[ConditionalCheckFailed, DuplicateItem]"), "{}", refused.text());
}
