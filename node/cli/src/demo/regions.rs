//! The demo's second region: replicates the tables to it, writes conflicting prices in both regions, and measures
//! replication lag.

use super::{
    board::Board,
    client::Client,
    cluster::Cluster,
    shop::{self, ORDERS, PRICES, PRODUCTS, TABLES},
    watch::{STATUS_TIMEOUT, node_to_query},
};
use crate::common::connection::{call_failed, metrics};
use futures::future::{join_all, try_join_all};
use serde_json::{Value, json};
use stator_environment::Environment;
use stator_proto::admin::{AddRegionRequest, Conflict, ListConflictsRequest, RegionSecretRequest};
use stator_server::error::ServerError;
use std::{cell::RefCell, time::Duration};
use tokio::time::{sleep, timeout};

/// Average interval between price changes in each region.
const PRICE_INTERVAL: Duration = Duration::from_millis(200);
/// Polling interval while an order is being replicated. It limits the precision of the measured lag.
const LAG_POLL_INTERVAL: Duration = Duration::from_millis(10);
const COUNT_INTERVAL: Duration = Duration::from_millis(500);
const PENDING_METRIC: &str = r#"stator_consumers_changes_pending{consumer="regions"} "#;

/// Links the two clusters as `stator regions secret` and `stator regions add` do, then replicates all tables to the
/// second one.
pub async fn link(home: &Cluster<'_>, away: &Cluster<'_>) -> Result<(), ServerError> {
    let (here, there) = (&home.nodes[0], &away.nodes[0]);
    let secret =
        there.admin().await?.region_secret(RegionSecretRequest { lifetime_ms: 600_000, with_keys: false }).await;
    let (address, secret) = (there.proxy.address.to_string(), secret.map_err(call_failed)?.into_inner().secret);
    here.admin()
        .await?
        .add_region(AddRegionRequest { address, secret, with_keys: false })
        .await
        .map_err(call_failed)?;
    let replicated = TABLES.map(|table| async move {
        let request = json!({"TableName": table, "ReplicaUpdates": [{"Create": {"RegionName": away.region}}]});
        shop::change_table(home, "UpdateTable", &request, |description| {
            description["Replicas"][0]["ReplicaStatus"] == "ACTIVE"
        })
        .await
    });
    try_join_all(replicated).await.map(drop)
}

/// Keeps updating the prices table while the demo's shop workload runs.
pub async fn change_prices(cluster: &Cluster<'_>, board: &RefCell<Board>) -> Result<(), ServerError> {
    let (mut client, random) = (Client::new(cluster, 0)?, Environment::system().random);
    while board.borrow().is_open() && board.borrow().regions.len() > 1 {
        let [product, price, wait, ..] = random.next_u64().to_le_bytes();
        let product = PRODUCTS[usize::from(product) % PRODUCTS.len()];
        let item =
            json!({"product": {"S": product}, "price": {"N": price.to_string()}, "set_in": {"S": cluster.region}});
        // Ignore errors, because the order statistics already show when a region rejects writes.
        let _ = client.call("PutItem", &json!({"TableName": PRICES, "Item": item})).await;
        sleep(PRICE_INTERVAL * u32::from(wait) / 128).await;
    }
    Ok(())
}

/// Tracks replication lag, backlog and conflicts forever. Returns at once if there is only one region.
pub async fn watch(clusters: &[Cluster<'_>], board: &RefCell<Board>) {
    let [home, away] = clusters else { return };
    let both = [(home, away), (away, home)].map(|(here, there)| async move {
        tokio::join!(follow_orders(here, there, board), count_waiting(here, board), count_conflicts(here, board))
    });
    join_all(both).await;
}

/// Measures replication lag by polling the other region until each of the first customer's orders appears there.
async fn follow_orders(here: &Cluster<'_>, there: &Cluster<'_>, board: &RefCell<Board>) -> Result<(), ServerError> {
    let mut client = Client::new(there, 0)?;
    loop {
        sleep(LAG_POLL_INTERVAL).await;
        let Some(first) = board.borrow().regions[here.number].replication.in_flight.keys().next().copied() else {
            continue;
        };
        let values = json!({":customer": {"S": shop::customer(here.region, 0)}, ":first": {"N": first.to_string()}});
        let request = json!({
            "TableName": ORDERS,
            "KeyConditionExpression": "customer = :customer AND #number >= :first",
            "ExpressionAttributeNames": {"#number": "number"},
            "ExpressionAttributeValues": values,
        });
        let found = client.call("Query", &request).await.unwrap_or_default();
        let board = &mut *board.borrow_mut();
        let (now, replication) = (board.now(), &mut board.regions[here.number].replication);
        let numbers =
            found["Items"].as_array().into_iter().flatten().filter_map(|item| shop::integer_attribute(item, "number"));
        numbers.for_each(|number| replication.arrived(number, now));
    }
}

async fn count_waiting(cluster: &Cluster<'_>, board: &RefCell<Board>) {
    loop {
        let fetch = cluster.nodes.iter().map(|node| async {
            let text = timeout(STATUS_TIMEOUT, metrics(&node.url)).await.ok()?.ok()?;
            text.lines().find_map(|line| line.strip_prefix(PENDING_METRIC)?.parse::<u64>().ok())
        });
        let waiting = join_all(fetch).await.into_iter().flatten().sum();
        board.borrow_mut().regions[cluster.number].replication.waiting = waiting;
        sleep(COUNT_INTERVAL).await;
    }
}

async fn count_conflicts(cluster: &Cluster<'_>, board: &RefCell<Board>) {
    let mut request = ListConflictsRequest { table: PRICES.to_owned(), ..ListConflictsRequest::default() };
    loop {
        let fetch =
            async { node_to_query(cluster, board)?.admin().await.ok()?.list_conflicts(request.clone()).await.ok() };
        if let Ok(Some(reply)) = timeout(STATUS_TIMEOUT, fetch).await {
            let (reply, board) = (reply.into_inner(), &mut *board.borrow_mut());
            board.regions[cluster.number].replication.conflicts += reply.conflicts.len() as u64;
            if let Some(conflict) = reply.conflicts.last() {
                board.last_conflict = describe_conflict(conflict);
            }
            request.position = reply.position;
        }
        sleep(COUNT_INTERVAL).await;
    }
}

fn describe_conflict(conflict: &Conflict) -> String {
    let key: Value = serde_json::from_str(&conflict.key).unwrap_or_default();
    let product = key["product"]["S"].as_str().unwrap_or_default();
    let region = conflict.winner.as_ref().map_or("", |version| &version.region);
    format!("both repriced the {product}; the later write ({region}) wins")
}
