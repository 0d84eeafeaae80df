//! Tests of table ARNs that belong to other regions or accounts.

use super::{
    fixture::{ACCESS_KEY, Edge, SECRET, no_auth},
    resource_policies::{SignedClient, table},
};
use serde_json::{Value as Json, json};
use stator_gateway::Settings;

/// Returns requests that cover every way of naming a table.
fn requests(table: &str) -> [(&'static str, Json); 13] {
    let key = json!({"artist": {"S": "Bach"}, "song": {"S": "Air"}});
    let values = json!({":a": {"S": "Bach"}});
    [
        ("PutItem", json!({"TableName": table, "Item": key})),
        ("GetItem", json!({"TableName": table, "Key": key})),
        ("UpdateItem", json!({"TableName": table, "Key": key})),
        ("DeleteItem", json!({"TableName": table, "Key": key})),
        (
            "Query",
            json!({"TableName": table, "KeyConditionExpression": "artist = :a", "ExpressionAttributeValues": values}),
        ),
        ("Scan", json!({"TableName": table})),
        ("BatchGetItem", json!({"RequestItems": {table: {"Keys": [key]}}})),
        ("BatchWriteItem", json!({"RequestItems": {table: [{"DeleteRequest": {"Key": key}}]}})),
        ("TransactGetItems", json!({"TransactItems": [{"Get": {"TableName": table, "Key": key}}]})),
        ("DescribeTable", json!({"TableName": table})),
        ("UpdateTable", json!({"TableName": table, "DeletionProtectionEnabled": false})),
        ("TagResource", json!({"ResourceArn": table, "Tags": [{"Key": "a", "Value": "b"}]})),
        ("ListTagsOfResource", json!({"ResourceArn": table})),
    ]
}

/// With authentication, the error suggests the correct ARN. Without authentication, any region and account are
/// accepted.
#[tokio::test]
async fn arn_of_another_region_or_account_is_rejected_unless_authentication_is_disabled() {
    for (settings, is_verified) in [(Settings::default(), true), (no_auth(), false)] {
        let edge = Edge::start(settings).await;
        let mut client = SignedClient::new(&edge, ACCESS_KEY, SECRET).await;
        client.ok("CreateTable", table(json!({}))).await;
        for (region, account, error) in [
            ("eu-central-1", "000000000000", None),
            ("us-east-1", "000000000000", Some("ValidationException")),
            ("eu-central-1", "111111111111", Some("AccessDeniedException")),
        ] {
            for (operation, body) in requests(&format!("arn:aws:dynamodb:{region}:{account}:table/music")) {
                let reply = client.call(operation, body).await;
                match error.filter(|_| is_verified) {
                    None => assert_eq!(reply.status, 200, "{operation}: {}", reply.text()),
                    Some(error) => {
                        assert_eq!(reply.error(), (400, error.into()), "{operation} of {region}, {account}");
                        let hint = "would be arn:aws:dynamodb:eu-central-1:000000000000:table/music";
                        assert!(reply.text().contains(hint), "{}", reply.text());
                    }
                }
            }
        }
    }
}
