//! End-to-end tests of DynamoDB operations, probes and metrics.

use super::{
    client::{Client, plain, request, set},
    fixture::{Edge, Fault, no_auth},
};
use http::StatusCode;
use serde_json::{Value as Json, json};
use stator_catalog::CapacityKind;
use stator_commands::{
    Refusal,
    capacity::{Limit, Throttled},
};
use stator_gateway::{Port, Settings};

fn song(artist: &str, song: &str) -> Json {
    json!({"artist": {"S": artist}, "song": {"S": song}})
}

fn put(artist: &str, title: &str) -> Json {
    json!({"TableName": "music", "Item": song(artist, title)})
}

fn get(artist: &str, title: &str) -> Json {
    json!({"TableName": "music", "Key": song(artist, title), "ConsistentRead": true})
}

#[tokio::test]
async fn item_can_be_put_read_updated_and_deleted() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    client.create_table().await;
    assert_eq!(client.ok("PutItem", put("Bach", "Air")).await, json!({}));
    assert_eq!(client.ok("GetItem", get("Bach", "Air")).await, json!({"Item": song("Bach", "Air")}));
    assert_eq!(client.ok("GetItem", get("Bach", "Gigue")).await, json!({}));
    let update = json!({
        "TableName": "music", "Key": song("Bach", "Air"), "ReturnValues": "UPDATED_NEW",
        "UpdateExpression": "ADD plays :one", "ExpressionAttributeValues": {":one": {"N": "1"}},
    });
    assert_eq!(client.ok("UpdateItem", update).await, json!({"Attributes": {"plays": {"N": "1"}}}));
    let refused = json!({
        "TableName": "music", "Key": song("Bach", "Air"), "ConditionExpression": "attribute_not_exists(artist)",
    });
    let refused = client.call("DeleteItem", refused).await;
    assert_eq!(refused.error(), (400, "ConditionalCheckFailedException".into()));
    client.ok("DeleteItem", json!({"TableName": "music", "Key": song("Bach", "Air")})).await;
    assert_eq!(client.ok("GetItem", get("Bach", "Air")).await, json!({}));
}

#[tokio::test]
async fn batch_and_scan_operations_cover_all_partitions() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    client.create_table().await;
    let artists: Vec<String> = (0..20).map(|number| format!("artist {number}")).collect();
    let puts: Vec<Json> = artists.iter().map(|artist| json!({"PutRequest": {"Item": song(artist, "a")}})).collect();
    let written = client.ok("BatchWriteItem", json!({"RequestItems": {"music": puts}})).await;
    assert_eq!(written, json!({"UnprocessedItems": {}}));

    let keys: Vec<Json> = artists.iter().map(|artist| song(artist, "a")).collect();
    let response = client.ok("BatchGetItem", json!({"RequestItems": {"music": {"Keys": keys}}})).await;
    assert_eq!(response["Responses"]["music"], Json::Array(keys));

    let scanned = client.ok("Scan", json!({"TableName": "music"})).await;
    assert_eq!((&scanned["Count"], scanned.get("LastEvaluatedKey")), (&json!(20), None));
    let (mut after, mut seen) = (None, 0);
    loop {
        let mut scan = json!({"TableName": "music", "Limit": 3});
        if let Some(after) = after {
            scan["ExclusiveStartKey"] = after;
        }
        let page = client.ok("Scan", scan).await;
        seen += page["Count"].as_u64().expect("the count should be a number");
        after = page.get("LastEvaluatedKey").cloned();
        if after.is_none() {
            break;
        }
    }
    assert_eq!(seen, 20);

    client.ok("PutItem", put("artist 7", "b")).await;
    let query = json!({
        "TableName": "music", "KeyConditionExpression": "artist = :a", "ScanIndexForward": false,
        "ExpressionAttributeValues": {":a": {"S": "artist 7"}},
    });
    let queried = client.ok("Query", query).await;
    assert_eq!(queried["Items"], json!([song("artist 7", "b"), song("artist 7", "a")]));
    assert_eq!(client.ok("DescribeTable", json!({"TableName": "music"})).await["Table"]["ItemCount"], json!(21));
}

#[tokio::test]
async fn batch_get_fails_when_fully_throttled_or_table_is_missing() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    client.create_table().await;
    edge.cluster.fault.send_replace(Fault::Refuse(Refusal::Overloaded));
    let keys = json!({"RequestItems": {"music": {"Keys": [song("a", "b")]}}});
    assert_eq!(client.call("BatchGetItem", keys).await.error(), (400, "ThrottlingException".into()));
    let missing = json!({"RequestItems": {"missing": {"Keys": [song("a", "b")]}}});
    assert_eq!(client.call("BatchGetItem", missing).await.error(), (400, "ResourceNotFoundException".into()));
}

#[tokio::test]
async fn throttling_error_names_the_reason_and_resource() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    client.create_table().await;
    let arn = "arn:aws:dynamodb:eu-central-1:000000000000:table/music";
    for (index, is_on_demand, error, member, resource) in [
        (None, false, "ProvisionedThroughputExceededException", "ThrottlingReasons", arn.to_owned()),
        (Some("by-year"), true, "ThrottlingException", "throttlingReasons", format!("{arn}/index/by-year")),
    ] {
        let throttled = Throttled {
            table: "music".into(),
            index: index.map(str::to_owned),
            kind: CapacityKind::Write,
            limit: Limit::Partition,
            is_on_demand,
            entry: None,
        };
        let reason = throttled.reason();
        edge.cluster.fault.send_replace(Fault::Refuse(Refusal::Throttled(Box::new(throttled))));
        let reply = client.call("PutItem", put("a", "b")).await;
        assert_eq!(reply.error(), (400, error.into()));
        assert_eq!(reply.json()[member], json!([{"reason": reason, "resource": resource}]));
    }
}

#[tokio::test]
async fn table_can_be_created_tagged_updated_and_deleted() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    let created = client.create_table().await;
    assert_eq!(created["TableDescription"]["TableStatus"], "CREATING");
    let arn =
        created["TableDescription"]["TableArn"].as_str().expect("the reply should contain the table ARN").to_owned();
    assert_eq!(arn, "arn:aws:dynamodb:eu-central-1:000000000000:table/music");
    let named = json!({"TableName": "music"});
    assert_eq!(client.ok("DescribeTable", named.clone()).await["Table"]["TableStatus"], "ACTIVE");
    assert_eq!(client.ok("ListTables", json!({})).await, json!({"TableNames": ["music"]}));

    let tags = json!({"ResourceArn": arn, "Tags": [{"Key": "team", "Value": "blue"}]});
    let tagged = client.call("TagResource", tags).await;
    assert_eq!(tagged.status, StatusCode::OK);
    let listed = client.ok("ListTagsOfResource", json!({"ResourceArn": arn})).await;
    assert_eq!(listed, json!({"Tags": [{"Key": "team", "Value": "blue"}]}));

    let protect = |on: bool| json!({"TableName": "music", "DeletionProtectionEnabled": on});
    client.ok("UpdateTable", protect(true)).await;
    assert_eq!(client.call("DeleteTable", named.clone()).await.error(), (400, "ValidationException".into()));
    client.ok("UpdateTable", protect(false)).await;
    let deleted = client.ok("DeleteTable", named.clone()).await;
    assert_eq!(deleted["TableDescription"]["TableStatus"], "DELETING");
    for operation in ["DescribeTable", "DeleteTable"] {
        assert_eq!(client.call(operation, named.clone()).await.error(), (400, "ResourceNotFoundException".into()));
    }
    assert!(client.ok("DescribeLimits", json!({})).await["TableMaxReadCapacityUnits"].is_u64());
    let endpoints = client.ok("DescribeEndpoints", json!({})).await;
    assert_eq!(endpoints["Endpoints"][0]["Address"], client.host());
}

#[tokio::test]
async fn list_tables_includes_new_table_despite_stale_catalog() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    edge.cluster.freeze_catalog();
    client.create_table().await;
    assert_eq!(client.ok("ListTables", json!({})).await, json!({"TableNames": ["music"]}));
}

/// A table is deleted and recreated under the same name, while the node's stale copy of the catalog still shows only
/// the deleted table.
#[tokio::test]
async fn recreated_table_is_found_despite_stale_catalog() {
    let key = json!({"artist": {"S": "Bach"}, "song": {"S": "Air"}});
    let statement = |text: &str| json!({"Statement": text});
    for (operation, body) in [
        ("PutItem", put("Bach", "Air")),
        ("Scan", json!({"TableName": "music"})),
        ("BatchGetItem", json!({"RequestItems": {"music": {"Keys": [key]}}})),
        ("BatchWriteItem", json!({"RequestItems": {"music": [{"PutRequest": {"Item": key}}]}})),
        ("ExecuteStatement", statement("INSERT INTO music VALUE {'artist': 'Bach', 'song': 'Air'}")),
        ("ExecuteStatement", statement("SELECT * FROM music WHERE artist = 'Bach'")),
    ] {
        let edge = Edge::start(no_auth()).await;
        let mut client = Client::connect(&edge).await;
        client.create_table().await;
        edge.cluster.freeze_catalog();
        client.ok("DeleteTable", json!({"TableName": "music"})).await;
        client.create_table().await;
        client.ok(operation, body).await;
    }
}

#[tokio::test]
async fn batch_execute_statement_retries_only_the_statements_on_a_recreated_table() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    client.create_table().await;
    let other = json!({"TableName": "other", "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}]});
    client.ok("CreateTable", other).await;
    for (other_statement, music_statement, expected) in [
        // The statement on the table `other` must not be retried, because a second INSERT would fail with
        // DuplicateItem.
        (
            "INSERT INTO other VALUE {'id': 'a'}",
            "INSERT INTO music VALUE {'artist': 'Bach', 'song': 'Air'}",
            json!({"TableName": "other"}),
        ),
        (
            "SELECT * FROM other WHERE id = 'a'",
            "SELECT * FROM music WHERE artist = 'Bach' AND song = 'Air'",
            json!({"TableName": "other", "Item": {"id": {"S": "a"}}}),
        ),
    ] {
        edge.cluster.freeze_catalog();
        client.ok("DeleteTable", json!({"TableName": "music"})).await;
        client.create_table().await;
        let statements = json!({"Statements": [{"Statement": other_statement}, {"Statement": music_statement}]});
        let reply = client.ok("BatchExecuteStatement", statements).await;
        assert_eq!(reply["Responses"], json!([expected, {"TableName": "music"}]));
    }
}

#[tokio::test]
async fn create_table_replies_even_if_the_table_stays_in_creating() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    *edge.cluster.auto_complete.lock() = false;
    assert_eq!(client.create_table().await["TableDescription"]["TableStatus"], "CREATING");
    let described = client.ok("DescribeTable", json!({"TableName": "music"})).await;
    assert_eq!(described["Table"]["TableStatus"], "CREATING");
    edge.cluster.complete_table_changes();
    let described = client.ok("DescribeTable", json!({"TableName": "music"})).await;
    assert_eq!(described["Table"]["TableStatus"], "ACTIVE");
}

#[tokio::test]
async fn unknown_operation_and_malformed_body_are_rejected() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    let unknown = "UnknownOperationException".to_owned();
    assert_eq!(client.call("TransactSing", json!({})).await.error(), (400, unknown.clone()));
    let mut untargeted = request("ListTables", "{}");
    untargeted.headers_mut().remove("x-amz-target");
    assert_eq!(client.send(untargeted).await.error(), (400, unknown));
    let mut json = request("ListTables", "{}");
    set(&mut json, "content-type", "application/JSON; charset=utf-8");
    assert_eq!(client.send(json).await.status, StatusCode::OK);
    for body in [&b"{\"TableName\": \"\xff\"}"[..], b"{", b"", b"[]"] {
        let reply = client.send(request("DescribeTable", body)).await;
        assert_eq!(reply.error(), (400, "SerializationException".into()), "{body:?}");
    }
}

#[tokio::test]
async fn panics_and_partition_errors_get_error_responses_and_are_counted() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    client.create_table().await;
    for (fault, status, error) in [
        (Fault::Panic, 500, "InternalServerError"),
        (Fault::Refuse(Refusal::DeadlinePassed), 500, "InternalServerError"),
        (Fault::Refuse(Refusal::Unavailable("no quorum".into())), 503, "ServiceUnavailableException"),
        (Fault::Refuse(Refusal::Overloaded), 400, "ThrottlingException"),
    ] {
        edge.cluster.fault.send_replace(fault);
        assert_eq!(client.call("PutItem", put("a", "b")).await.error(), (status, error.into()));
    }
    edge.cluster.fault.send_replace(Fault::None);
    client.ok("PutItem", put("a", "b")).await;
    let metrics = client.get("/metrics").await;
    for line in [
        "stator_gateway_panics_total 1",
        "stator_gateway_requests_total{operation=\"PutItem\"} 5",
        "stator_gateway_errors_total{operation=\"PutItem\",error=\"InternalServerError\"} 2",
        "stator_gateway_request_seconds_count{operation=\"PutItem\"} 5",
        "stator_gateway_connections 1",
        "stator_gateway_requests_in_flight 0",
    ] {
        assert!(metrics.text().lines().any(|actual| actual == line), "{line}\n{}", metrics.text());
    }
}

#[tokio::test]
async fn health_and_metrics_endpoints_need_no_credentials() {
    let edge = Edge::start(Settings::default()).await;
    let mut client = Client::connect(&edge).await;
    assert_eq!(client.get("/").await.text(), "healthy: dynamodb.eu-central-1.amazonaws.com ");
    assert_eq!(client.get("/healthz").await.status, StatusCode::OK);
    assert_eq!(client.get("/readyz").await.status, StatusCode::OK);
    for client in [&mut client, &mut Client::connect_http2(&edge).await] {
        for (path, length) in [("/healthz", "3"), ("/readyz", "6")] {
            let reply = client.send(plain("HEAD", path)).await;
            assert_eq!((reply.status, reply.header("content-length"), reply.text()), (StatusCode::OK, length, ""));
        }
    }
    edge.ready.send_replace(false);
    let reply = client.get("/readyz").await;
    assert_eq!((reply.status, reply.text()), (StatusCode::SERVICE_UNAVAILABLE, "not ready: the test says so\n"));
    assert!(client.get("/metrics").await.text().ends_with("# EOF\n"));
}

#[tokio::test]
async fn metrics_can_be_restricted_to_the_operator_port_which_does_not_serve_the_api() {
    let settings = || Settings { metrics_for_operators_only: true, ..no_auth() };
    let edge = Edge::start(settings()).await;
    let mut client = Client::connect(&edge).await;
    assert_eq!(client.get("/metrics").await.status, StatusCode::NOT_FOUND);
    assert_eq!(client.get("/readyz").await.status, StatusCode::OK);
    client.ok("ListTables", json!({})).await;

    let edge = Edge::start_with(settings(), Port::Operators).await;
    let mut operator = Client::connect(&edge).await;
    assert!(operator.get("/metrics").await.text().ends_with("# EOF\n"));
    assert_eq!(operator.get("/readyz").await.status, StatusCode::OK);
    assert_eq!(operator.call("ListTables", json!({})).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn one_connection_serves_a_thousand_requests() {
    let edge = Edge::start(no_auth()).await;
    let mut client = Client::connect(&edge).await;
    client.create_table().await;
    for number in 0..1_000 {
        client.ok("PutItem", put("a", &number.to_string())).await;
    }
    assert_eq!(client.ok("Scan", json!({"TableName": "music", "Select": "COUNT"})).await["Count"], json!(1_000));
}
