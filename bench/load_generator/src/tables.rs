//! Creates the benchmark's tables before a run, and deletes them afterwards.

use super::{
    connection::Reply,
    etcd::EtcdRequests,
    peer::{Api, Peer},
    request::{DIMENSIONS, index_keys},
    signed::SignedRequests,
    worker::now_ms,
    workload::Table,
};
use crate::Error;
use serde_json::{Value, json};
use stator_client::Address;
use std::time::{Duration, Instant};

/// Time to wait for a table to be created or deleted.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const DESCRIPTION_BYTES_MAX: usize = 256 * 1024;

/// Creates the table, replacing any existing one, and waits until it is active.
pub async fn create(peer: &Peer, table: Table) -> Result<(), Error> {
    if peer.api == Api::Etcd {
        return clear_etcd(peer).await;
    }
    delete(peer, table).await?;
    let name = peer.tables.of(table);
    let keys: &[(&str, &str)] = match table {
        Table::Collections => &[("pk", "HASH"), ("sk", "RANGE")],
        _ => &[("pk", "HASH")],
    };
    let index_keys = index_keys(table);
    let schema: Vec<Value> = keys.iter().map(|(key, kind)| json!({ "AttributeName": key, "KeyType": kind })).collect();
    let definitions: Vec<Value> = keys
        .iter()
        .map(|(key, _)| key)
        .chain(index_keys)
        .map(|key| json!({ "AttributeName": key, "AttributeType": "S" }))
        .collect();
    let mut body = json!({
        "TableName": name,
        "KeySchema": schema,
        "AttributeDefinitions": definitions,
        "BillingMode": "PAY_PER_REQUEST",
    });
    if !index_keys.is_empty() {
        body["GlobalSecondaryIndexes"] = index_keys.iter().map(|key| index(key)).collect();
    }
    if table == Table::Vectors {
        body["VectorIndexes"] = json!([{
            "IndexName": "near",
            "VectorAttribute": { "AttributeName": "v" },
            "Dimensions": DIMENSIONS,
            "DistanceFunction": "COSINE",
            "Projection": { "ProjectionType": "KEYS_ONLY" },
        }]);
    }
    if matches!(table, Table::Streamed | Table::Reindexed) {
        body["StreamSpecification"] = json!({ "StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES" });
    }
    send_request(peer, "DynamoDB_20120810.CreateTable", body).await?.into_body("CreateTable")?;
    wait(peer, name, Some("ACTIVE")).await?;
    match &peer.replica {
        Some(replica) => replica.create(peer, name).await,
        None => Ok(()),
    }
}

/// Returns the definition of a global index on the attribute `key` that projects all attributes.
fn index(key: &str) -> Value {
    json!({
        "IndexName": format!("by-{key}"),
        "KeySchema": [{ "AttributeName": key, "KeyType": "HASH" }],
        "Projection": { "ProjectionType": "ALL" },
    })
}

/// Deletes the table if it exists, and waits until it is gone.
pub async fn delete(peer: &Peer, table: Table) -> Result<(), Error> {
    if peer.api == Api::Etcd {
        return clear_etcd(peer).await;
    }
    let name = peer.tables.of(table);
    let described = send_request(peer, "DynamoDB_20120810.DescribeTable", json!({ "TableName": name })).await?;
    if let Some(replica) = peer.replica.as_ref().filter(|_| !described.is_not_found()) {
        replica.delete(peer, name).await?;
    }
    let answer = send_request(peer, "DynamoDB_20120810.DeleteTable", json!({ "TableName": name })).await?;
    if answer.is_not_found() {
        return Ok(());
    }
    answer.into_body("DeleteTable")?;
    wait(peer, name, None).await
}

/// Waits until the table has the given status. `None` waits until the table no longer exists.
async fn wait(peer: &Peer, name: &str, status: Option<&str>) -> Result<(), Error> {
    let deadline = Instant::now() + CHANGE_TIMEOUT;
    loop {
        let answer = send_request(peer, "DynamoDB_20120810.DescribeTable", json!({ "TableName": name })).await?;
        let found = match answer.is_not_found() {
            true => None,
            false => {
                let description: Value =
                    serde_json::from_slice(&answer.into_body("DescribeTable")?).unwrap_or_default();
                let status = description.pointer("/Table/TableStatus").and_then(Value::as_str);
                Some(status.unwrap_or_default().to_owned())
            }
        };
        if found.as_deref() == status {
            return Ok(());
        }
        if Instant::now() > deadline {
            let (is, should) = (found.as_deref().unwrap_or("gone"), status.unwrap_or("gone"));
            let seconds = CHANGE_TIMEOUT.as_secs();
            return Err(Error::Arguments(format!(
                "{name} on {} is {is}, expected {should} after {seconds} s",
                peer.name
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

struct Answer {
    address: Address,
    reply: Reply,
}

impl Answer {
    fn is_not_found(&self) -> bool {
        matches!(&self.reply, Reply::Refused { body, .. } if body.contains("ResourceNotFoundException"))
    }

    fn into_body(self, request: &'static str) -> Result<Vec<u8>, Error> {
        match self.reply {
            Reply::Success { kept, .. } => Ok(kept),
            Reply::Refused { status, body } => Err(Error::Refused { address: self.address, request, status, body }),
        }
    }
}

/// Sends a request that must succeed, and returns the JSON body of the reply.
pub async fn request_json(peer: &Peer, target: &'static str, body: Value) -> Result<Value, Error> {
    let reply = send_request(peer, target, body).await?.into_body(target)?;
    Ok(serde_json::from_slice(&reply).unwrap_or_default())
}

async fn send_request(peer: &Peer, target: &'static str, body: Value) -> Result<Answer, Error> {
    let mut connection = peer.connect().await?;
    let address = connection.address.clone();
    let signed = SignedRequests::new(&peer.identity);
    let request = signed.request(target, None, body.to_string(), &address, now_ms())?;
    let reply = connection.exchange(request, DESCRIPTION_BYTES_MAX).await?;
    Ok(Answer { address, reply })
}

async fn clear_etcd(peer: &Peer) -> Result<(), Error> {
    let mut connection = peer.connect().await?;
    let address = connection.address.clone();
    let reply = connection.exchange(EtcdRequests::clear(), 0).await?;
    Answer { address, reply }.into_body("DeleteRange").map(drop)
}
