//! The client through which the coordinator of an anti-entropy pass calls a global table's replicas. Replicas are
//! addressed by index.

use super::{
    PassError,
    answer::{UNKNOWN_TABLE, answer},
    protocol::{Delivery, Operation, Request, Response, are_delivered, have_same_partitions},
};
use crate::{
    messages::{Answer, Message},
    replica_health::MISSING_REPLICA_ADVICE,
};
use bytes::Bytes;
use futures::future::try_join_all;
use stator_catalog::{Catalog, ReplicaStatus};
use stator_cluster::Node;
use stator_commands::regions::anti_entropy::{
    Digest, KEYS_MAX, ReadDigest, ReadVersions, StoredVersion, digest_scheme,
};
use stator_environment::RegionError;
use stator_item::{Key, RegionId, TableId};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// The index of the local region in the list of replicas.
pub(super) const LOCAL: usize = 0;
/// Timeouts of the successive attempts of one call. The first is short to recover from a lost message, and later ones
/// are longer to allow for a slow link.
const TIMEOUTS: [Duration; 3] = [Duration::from_secs(3), Duration::from_secs(8), Duration::from_secs(20)];
/// Interval for polling the progress of replication between regions. Partitions save that progress once a second.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the id and name of each region with a replica of the table, the local region first. The error explains why
/// the replicas cannot be compared now.
pub(super) fn active_replicas(catalog: &Catalog, table: TableId) -> Result<Vec<(RegionId, String)>, String> {
    let global = catalog.regions().own().zip(catalog.regions().table(table));
    let (own, global) = global.ok_or("the table has no replica in another region")?;
    let regions = [own].into_iter().chain(global.partners(own));
    let replicas = regions.filter_map(|region| Some((region, global.replicas.get(&region)?)));
    replicas
        .map(|(region, replica)| match replica.status {
            ReplicaStatus::Active => Ok((region, replica.region.clone())),
            ReplicaStatus::Creating => Err(format!("the replica in {} is still being backfilled", replica.region)),
            _ => Err(format!("the replica in {} is being removed", replica.region)),
        })
        .collect()
}

pub(super) struct Replicas<'a> {
    pub node: &'a Arc<Node>,
    pub table: TableId,
    pub regions: Vec<RegionId>,
    /// The version of the table's replica set, from `GlobalTable::version`.
    pub version: u64,
    names: Vec<String>,
    group: u128,
    exchanged_bytes: AtomicU64,
}

impl<'a> Replicas<'a> {
    pub fn of(node: &'a Arc<Node>, table: TableId) -> Result<Replicas<'a>, PassError> {
        let catalog = node.catalog();
        let (regions, names) = active_replicas(&catalog, table).map_err(PassError::NotReady)?.into_iter().unzip();
        let global = catalog.regions().table(table).ok_or(PassError::Superseded)?;
        let (group, version) = (global.group, global.version());
        Ok(Replicas { node, table, regions, version, names, group, exchanged_bytes: AtomicU64::new(0) })
    }

    pub fn all(&self) -> std::ops::Range<usize> {
        0..self.regions.len()
    }

    pub fn exchanged_bytes(&self) -> u64 {
        self.exchanged_bytes.load(Ordering::Relaxed)
    }

    pub fn failure(&self, region: usize, reason: impl Into<String>) -> PassError {
        PassError::Region { region: self.names[region].clone(), reason: reason.into() }
    }

    pub fn unexpected(&self, region: usize) -> PassError {
        self.failure(region, "sent a response that does not match the request")
    }

    pub async fn ask(&self, region: usize, operation: Operation) -> Result<Response, PassError> {
        if region == LOCAL {
            let answered = answer(self.node, self.table, &self.regions, operation).await;
            return answered.map_err(|refusal| self.failure(LOCAL, format!("cannot answer: {refusal}")));
        }
        let request = Request { group: self.group, replicas_version: self.version, scheme: digest_scheme(), operation };
        let body = stator_format::encode(&Message::AntiEntropy(Box::new(request)), 256).into();
        match stator_format::decode(&self.call(region, body).await?) {
            Ok(Answer::AntiEntropy(response)) => Ok(*response),
            Ok(Answer::Refused(reason)) if reason == UNKNOWN_TABLE => {
                Err(self.failure(region, format!("has no replica of the table. {MISSING_REPLICA_ADVICE}")))
            }
            Ok(Answer::Refused(reason)) => Err(self.failure(region, format!("cannot answer: {reason}"))),
            Ok(_) | Err(_) => Err(self.unexpected(region)),
        }
    }

    async fn call(&self, region: usize, body: Bytes) -> Result<Bytes, PassError> {
        for timeout in TIMEOUTS {
            self.exchanged_bytes.fetch_add(body.len() as u64, Ordering::Relaxed);
            let reason = match self.node.regions().call(self.regions[region], body.clone(), timeout).await {
                Ok(response) => {
                    self.exchanged_bytes.fetch_add(response.len() as u64, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(RegionError::TimedOut(_)) => continue,
                Err(RegionError::Unreachable(_, reason)) => format!("is unreachable: {reason}"),
                Err(RegionError::Refused(_, reason)) => {
                    format!("rejected the request ({reason}). If the region runs an older release, upgrade it")
                }
            };
            return Err(self.failure(region, reason));
        }
        Err(self.failure(region, "did not respond in time"))
    }

    /// Picks a timestamp near the current time (the watermark), and waits until all regions have received each other's
    /// writes below it. This excludes writes that carry an old timestamp: TTL deletions, and transactions that were
    /// already prepared.
    pub async fn agree_on_watermark(&self) -> Result<u64, PassError> {
        let floors = try_join_all(self.all().map(|region| async move {
            match self.ask(region, Operation::AdvanceVersionFloor).await? {
                Response::Floor(floor_ms) => Ok(floor_ms),
                _ => Err(self.unexpected(region)),
            }
        }));
        let watermark_ms = floors.await?.into_iter().min().unwrap_or(0);
        self.await_delivery().await?;
        Ok(watermark_ms)
    }

    /// Waits until every change that any region made before this call has reached all the others.
    pub async fn await_delivery(&self) -> Result<(), PassError> {
        try_join_all(self.all().map(|region| self.await_delivery_from(region))).await.map(drop)
    }

    async fn await_delivery_from(&self, region: usize) -> Result<(), PassError> {
        let (environment, deadline) = (self.node.environment(), self.node.deadline(DELIVERY_TIMEOUT));
        let mut first: Vec<Delivery> = Vec::new();
        while environment.clock.elapsed() < deadline.0 {
            let Response::Deliveries(now) = self.ask(region, Operation::Deliveries).await? else {
                return Err(self.unexpected(region));
            };
            // After a split or merge, wait for the changes up to this response. They include all earlier ones.
            if !have_same_partitions(&first, &now) {
                first.clone_from(&now);
            }
            if are_delivered(&first, &now) {
                return Ok(());
            }
            environment.sleep(POLL_INTERVAL).await;
        }
        Err(PassError::Backlog(self.names[region].clone()))
    }

    pub async fn digest(&self, region: usize, read: ReadDigest) -> Result<Digest, PassError> {
        match self.ask(region, Operation::Digest(read)).await? {
            Response::Digest(digest) => Ok(digest),
            _ => Err(self.unexpected(region)),
        }
    }

    pub async fn versions(&self, region: usize, read: ReadVersions) -> Result<Vec<Option<StoredVersion>>, PassError> {
        let count = read.keys.len();
        match self.ask(region, Operation::Versions(read)).await? {
            Response::Versions(versions) if versions.len() == count => Ok(versions),
            _ => Err(self.unexpected(region)),
        }
    }

    /// Returns the stored version of each key in each region, indexed by key and then by region.
    pub async fn versions_everywhere(&self, keys: &[Key]) -> Result<Vec<Vec<Option<StoredVersion>>>, PassError> {
        let mut by_key = Vec::with_capacity(keys.len());
        for keys in keys.chunks(KEYS_MAX) {
            let read = |region| self.versions(region, ReadVersions { keys: keys.to_vec(), item_bytes_max: 0 });
            let by_region = try_join_all(self.all().map(read)).await?;
            by_key.extend((0..keys.len()).map(|at| by_region.iter().map(|stored| stored[at].clone()).collect()));
        }
        Ok(by_key)
    }
}
