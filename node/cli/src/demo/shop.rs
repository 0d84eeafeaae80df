//! The demo's workload: a shop whose customers place orders continuously. Each order is a transaction over two tables.

use super::{
    board::Board,
    client::Client,
    cluster::{Cluster, POLL_INTERVAL, START_TIMEOUT},
};
use futures::future::try_join_all;
use serde_json::{Value, json};
use stator_server::error::ServerError;
use std::{cell::RefCell, time::Duration};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

pub const ORDERS: &str = "orders";
/// The table that counts each customer's orders.
pub const ACCOUNTS: &str = "accounts";
/// The table that both regions write, in order to cause conflicts.
pub const PRICES: &str = "prices";
pub const TABLES: [&str; 3] = [ORDERS, ACCOUNTS, PRICES];
pub const CUSTOMERS: usize = 10;
pub const PRODUCTS: [&str; 4] = ["kettle", "teapot", "cup", "spoon"];
/// Interval between one customer's orders. The next order is delayed while the previous one is pending.
const ORDER_INTERVAL: Duration = Duration::from_millis(200);

pub fn customer(region: &str, number: usize) -> String {
    format!("{region}/{number}")
}

pub async fn create_tables(cluster: &Cluster<'_>) -> Result<(), ServerError> {
    let keys: [&[(&str, &str, &str)]; 3] = [
        &[("customer", "S", "HASH"), ("number", "N", "RANGE")],
        &[("customer", "S", "HASH")],
        &[("product", "S", "HASH")],
    ];
    let creations = TABLES.into_iter().zip(keys).map(|(table, keys)| async move {
        let schema = keys.iter().map(|(name, _, role)| json!({"AttributeName": name, "KeyType": role}));
        let types = keys.iter().map(|(name, kind, _)| json!({"AttributeName": name, "AttributeType": kind}));
        let (schema, types): (Value, Value) = (schema.collect(), types.collect());
        let mut request = json!({
            "TableName": table, "KeySchema": schema, "AttributeDefinitions": types, "BillingMode": "PAY_PER_REQUEST",
        });
        if table == ORDERS {
            // Give the console's live tail something to show.
            request["StreamSpecification"] = json!({"StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES"});
        }
        change_table(cluster, "CreateTable", &request, |description| description["TableStatus"] == "ACTIVE").await
    });
    try_join_all(creations).await.map(drop)
}

/// Calls `operation` on a table, then waits until the table's description satisfies `is_done`.
pub async fn change_table(
    cluster: &Cluster<'_>,
    operation: &str,
    request: &Value,
    is_done: impl Fn(&Value) -> bool,
) -> Result<(), ServerError> {
    let (mut client, table, started) = (Client::new(cluster, 0)?, &request["TableName"], Instant::now());
    match client.call(operation, request).await {
        // Ignore an error after a retry, because an earlier attempt that timed out may have succeeded.
        Err(refusal) if client.retries == 0 => return Err(refusal.into()),
        _ => {}
    }
    while !is_done(&client.call("DescribeTable", &json!({"TableName": table})).await?["Table"]) {
        if started.elapsed() > START_TIMEOUT {
            return Err(ServerError::Administration(format!(
                "{operation} on demo table {table} did not finish in time"
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Places orders until the workload is stopped and all pending orders have finished.
pub async fn run(cluster: &Cluster<'_>, board: &RefCell<Board>) -> Result<(), ServerError> {
    try_join_all((0..CUSTOMERS).map(|number| buy(cluster, number, board))).await.map(drop)
}

async fn buy(cluster: &Cluster<'_>, number: usize, board: &RefCell<Board>) -> Result<(), ServerError> {
    let (mut client, name) = (Client::new(cluster, number)?, customer(cluster.region, number));
    let mut ticks =
        interval_at(Instant::now() + ORDER_INTERVAL.mul_f64(number as f64 / CUSTOMERS as f64), ORDER_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let Some(order_number) = board.borrow_mut().begin_order(cluster.number, number) else { return Ok(()) };
        let outcome = client.call("TransactWriteItems", &order(&name, order_number)).await;
        let failure = outcome.err().map(|refusal| refusal.message);
        board.borrow_mut().end_order(cluster.number, number, std::mem::take(&mut client.retries), failure);
    }
}

/// Builds the `TransactWriteItems` request of an order. Its `ClientRequestToken` makes retries idempotent.
fn order(customer: &str, number: u64) -> Value {
    let product = PRODUCTS[number as usize % PRODUCTS.len()];
    let item = json!({"customer": {"S": customer}, "number": {"N": number.to_string()}, "product": {"S": product}});
    json!({
        "ClientRequestToken": format!("{customer}/{number}"),
        "TransactItems": [
            {"Put": {"TableName": ORDERS, "Item": item}},
            {"Update": {
                "TableName": ACCOUNTS,
                "Key": {"customer": {"S": customer}},
                "UpdateExpression": "ADD placed :one",
                "ExpressionAttributeValues": {":one": {"N": "1"}},
            }},
        ],
    })
}

/// Returns the item's attribute `name` if it is an unsigned integer.
pub fn integer_attribute(item: &Value, name: &str) -> Option<u64> {
    item[name]["N"].as_str()?.parse().ok()
}
