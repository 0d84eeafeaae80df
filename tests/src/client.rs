//! An AWS SDK client for a single node, and helpers for the calls that most tests make.

use aws_sdk_dynamodb::{
    Client,
    config::{BehaviorVersion, Credentials, Region, retry::RetryConfig, timeout::TimeoutConfig},
    types::{
        AttributeDefinition, AttributeValue, BillingMode, KeySchemaElement, KeyType, ScalarAttributeType, TableStatus,
    },
};
use aws_smithy_http_client::Builder;
use std::{collections::HashMap, time::Duration};

pub const ROOT_KEY: &str = "AKIATESTROOT00000001";
pub const ROOT_SECRET: &str = "test-root-secret-0123456789abcdefghijklmn";

/// Returns a client with retries disabled, so that a test sees the outcome of every request.
pub fn client(address: &str, timeout: Duration) -> Client {
    let timeouts = TimeoutConfig::builder().connect_timeout(Duration::from_secs(1)).operation_timeout(timeout).build();
    let config = aws_sdk_dynamodb::Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("us-east-1"))
        .credentials_provider(Credentials::new(ROOT_KEY, ROOT_SECRET, None, None, "test"))
        .endpoint_url(format!("http://{address}"))
        .retry_config(RetryConfig::disabled())
        .timeout_config(timeouts)
        .http_client(Builder::new().build_http())
        .build();
    Client::from_conf(config)
}

/// Creates a table with the string partition key `id`. Returns the service's error as text on failure.
pub async fn create_table(client: &Client, table: &str) -> Result<(), String> {
    let key = KeySchemaElement::builder().attribute_name("id").key_type(KeyType::Hash).build();
    let attribute = AttributeDefinition::builder().attribute_name("id").attribute_type(ScalarAttributeType::S).build();
    let request = client
        .create_table()
        .table_name(table)
        .billing_mode(BillingMode::PayPerRequest)
        .key_schema(key.expect("all required fields are set"))
        .attribute_definitions(attribute.expect("all required fields are set"));
    request.send().await.map(|_| ()).map_err(|error| format!("{error:?}"))
}

/// Returns a table's status, or `None` if the table does not exist. Any other error is returned as text.
pub async fn table_status(client: &Client, table: &str) -> Result<Option<TableStatus>, String> {
    match client.describe_table().table_name(table).send().await {
        Ok(reply) => Ok(reply.table.and_then(|table| table.table_status)),
        Err(error) if error.as_service_error().is_some_and(|error| error.is_resource_not_found_exception()) => Ok(None),
        Err(error) => Err(format!("{error:?}")),
    }
}

/// Reads the item with the given `id`, with strong consistency.
pub async fn strong_get(
    client: &Client,
    table: &str,
    id: &str,
) -> Result<Option<HashMap<String, AttributeValue>>, String> {
    let request = client.get_item().table_name(table).consistent_read(true).key("id", text(id));
    request.send().await.map(|reply| reply.item).map_err(|error| format!("{error:?}"))
}

pub fn text(value: &str) -> AttributeValue {
    AttributeValue::S(value.to_owned())
}

/// Returns the primary key of the item with the given `id`.
pub fn key(id: &str) -> HashMap<String, AttributeValue> {
    HashMap::from([("id".to_owned(), text(id))])
}

/// Returns the value of the attribute `name` as an integer.
pub fn number(item: &HashMap<String, AttributeValue>, name: &str) -> Option<u64> {
    item.get(name)?.as_n().ok()?.parse().ok()
}
