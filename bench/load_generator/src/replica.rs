//! Creates and deletes table replicas in another region, and measures the replication latency.

use super::{
    args::BenchArgs,
    peer::{Api, Peer},
    request::Identity,
    tables::request_json,
    worker::{Caller, Failure, RETRY_DELAY},
    workload::{Call, Presence, ReadConsistency, Table},
};
use crate::Error;
use serde_json::{Value, json};
use stator_client::{Address, Endpoints};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// Time to wait for a replica to be created or deleted.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time to wait for an item to arrive at the replica.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The remote region that holds the table replicas.
pub struct Replica {
    pub region: String,
    pub peer: Peer,
}

impl Replica {
    /// Parses `REGION=URL[,URL...]`.
    pub fn parse(text: &str, args: &BenchArgs) -> Result<Replica, Error> {
        let invalid = || Error::Arguments(format!("invalid --replica {text:?}: expected REGION=URL[,URL]"));
        let (region, urls) = text.split_once('=').filter(|(region, _)| !region.is_empty()).ok_or_else(invalid)?;
        let addresses = urls.split(',').map(Address::parse).collect::<Result<_, _>>()?;
        let mut peer = Peer::new(region, Api::Dynamo, Endpoints::fixed(addresses)?, args);
        // The remote region refuses item requests that are signed for the benchmarked region.
        peer.identity = Arc::new(Identity { region: region.to_owned(), ..args.identity() });
        Ok(Replica { region: region.to_owned(), peer })
    }

    /// Adds a replica in the remote region to a table of the database `home`, and waits until the replica is active.
    pub async fn create(&self, home: &Peer, table: &str) -> Result<(), Error> {
        self.update(home, table, "Create").await?;
        self.wait(home, table, Some("ACTIVE")).await
    }

    /// Deletes the replica if there is one.
    pub async fn delete(&self, home: &Peer, table: &str) -> Result<(), Error> {
        if self.status(home, table).await?.is_none() {
            return Ok(());
        }
        self.update(home, table, "Delete").await?;
        self.wait(home, table, None).await
    }

    async fn update(&self, home: &Peer, table: &str, action: &str) -> Result<(), Error> {
        let update = json!({ "TableName": table, "ReplicaUpdates": [{ action: { "RegionName": self.region } }] });
        request_json(home, "DynamoDB_20120810.UpdateTable", update).await.map(drop)
    }

    /// Returns the status of the table's replica, or `None` if it has none.
    async fn status(&self, home: &Peer, table: &str) -> Result<Option<String>, Error> {
        let described = request_json(home, "DynamoDB_20120810.DescribeTable", json!({ "TableName": table })).await?;
        let replicas = described.pointer("/Table/Replicas").and_then(Value::as_array);
        let replica = replicas.into_iter().flatten().find(|replica| replica["RegionName"] == *self.region);
        Ok(replica.and_then(|replica| replica["ReplicaStatus"].as_str()).map(str::to_owned))
    }

    async fn wait(&self, home: &Peer, table: &str, status: Option<&str>) -> Result<(), Error> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        loop {
            let found = self.status(home, table).await?;
            if found.as_deref() == status {
                return Ok(());
            }
            if Instant::now() > deadline || found.as_deref() == Some("CREATION_FAILED") {
                let (is, region) = (found.as_deref().unwrap_or("gone"), &self.region);
                return Err(Error::Arguments(format!("the replica of {table} in {region} is {is}")));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Puts a new item in the benchmarked region and waits until the remote replica has it. Returns the time at which the
/// put was acknowledged.
pub async fn put(home: &mut Caller, remote: &mut Caller, key: u64) -> Result<Instant, Failure> {
    home.call(Call::Put { table: Table::Items, key }).await?;
    let answered = Instant::now();
    loop {
        let get = Call::Get { key, read: ReadConsistency::Strong, found: Presence::Always };
        match remote.call(get).await {
            Ok(()) => return Ok(answered),
            Err(Failure::Implausible { .. }) if answered.elapsed() < ARRIVAL_TIMEOUT => {}
            Err(Failure::Implausible { .. }) => {
                return Err(Failure::Stream("the item did not reach the replica within 10 s"));
            }
            Err(failure) => return Err(failure),
        }
    }
}
