//! What the rest of the program sees of a node, and does through it.

use crate::{
    door::{Deadline, Door},
    error::ChangeError,
    node::Node,
    reporting::{ReplicaDigest, digests},
    requests::Requests,
};
use stator_catalog::{Catalog, Change, GlobalTableChange, Outcome, PartitionDescription};
use stator_consensus::Group;
use stator_environment::{DiskError, Environment, Regions};
use stator_item::{NodeId, PartitionId, TableId, Token};
use stator_partition::PartitionState;
use stator_replica::{Meters, Replica};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::sync::watch;

/// Where partitions are, as a node knows it.
#[derive(Clone, Copy)]
pub struct Places<'a>(&'a Node);

impl Places<'_> {
    /// The replica of a partition on this node.
    pub fn replica(self, partition: PartitionId) -> Option<Arc<Replica>> {
        self.0.host.replica(partition)
    }

    /// The group of a replica on this node, the catalog's too.
    pub fn group(self, partition: PartitionId) -> Option<Group> {
        self.0.host.group(partition)
    }

    /// Rises when replicas were opened or dropped here.
    pub fn changes(self) -> watch::Receiver<u64> {
        self.0.host.hosting.subscribe()
    }

    /// The node that leads a partition, or else one that may know the leader.
    pub fn probable_leader(self, partition: &PartitionDescription) -> NodeId {
        self.0.router.probable_leader(partition)
    }
}

impl Node {
    pub fn environment(&self) -> &Environment {
        &self.client.environment
    }

    /// The door that takes commands to their partitions.
    pub fn door(&self) -> Arc<dyn Door> {
        self.router.clone()
    }

    /// The way to the clusters that this one is linked with.
    pub fn regions(&self) -> &Arc<dyn Regions> {
        &self.regions
    }

    /// The catalog as this node knows it.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.client.copy.catalog()
    }

    /// The catalog as its leader has it; if none answers in time, as this node knows it.
    pub async fn newest_catalog(&self, deadline: Deadline) -> Arc<Catalog> {
        self.router.refresh_soon(deadline).await;
        self.catalog()
    }

    /// The catalog as its leader has it; `None` if no leader answers in time.
    pub async fn fresh_catalog(&self, deadline: Deadline) -> Option<Arc<Catalog>> {
        self.client.refresh(deadline).await.ok()?;
        Some(self.catalog())
    }

    /// Whether the partition of a token is led by its replica on this node.
    pub fn leads(&self, table: TableId, token: Token) -> bool {
        let catalog = self.catalog();
        let partition = catalog.routing().partition(table, token);
        let replica = partition.and_then(|partition| self.host.replica(partition.id));
        replica.is_some_and(|replica| replica.leadership().leads)
    }

    /// Makes a change of the catalog and waits until this node's copy shows it.
    pub async fn change(&self, change: Change, deadline: Deadline) -> Result<Outcome, ChangeError> {
        let partitions_of_new = self.host.settings.partitions_of_new_table;
        // New replicas avoid nodes that were not heard of lately, unless others are named.
        let avoid_dead = |named: Vec<NodeId>| {
            if !named.is_empty() {
                return named;
            }
            let alive = self.heartbeats.alive();
            self.catalog().joined_nodes().map(|node| node.id).filter(|node| !alive.contains(node)).collect()
        };
        let change = match change {
            Change::CreateTable { table, partitions, tables_max, avoid } => {
                let tables_max = tables_max.or(self.host.settings.tables_max);
                let (partitions, avoid) = (partitions.or(partitions_of_new), avoid_dead(avoid));
                Change::CreateTable { table, partitions, tables_max, avoid }
            }
            Change::UpdateTable { name, update, partitions, avoid } => {
                let (partitions, avoid) = (partitions.or(partitions_of_new), avoid_dead(avoid));
                Change::UpdateTable { name, update, partitions, avoid }
            }
            Change::ChangeTimeToLive { table, attribute, enabled, at_any_time } => {
                let at_any_time = at_any_time || self.host.settings.time_to_live_at_any_time;
                Change::ChangeTimeToLive { table, attribute, enabled, at_any_time }
            }
            Change::CreateSystemTable { table, avoid } => Change::CreateSystemTable { table, avoid: avoid_dead(avoid) },
            Change::GlobalTable(mut change) => {
                if let GlobalTableChange::MergeReplicas { partitions, avoid, .. }
                | GlobalTableChange::Follow { partitions, avoid, .. } = &mut *change
                {
                    (*partitions, *avoid) = (partitions.or(partitions_of_new), avoid_dead(std::mem::take(avoid)));
                }
                Change::GlobalTable(change)
            }
            mut other => {
                if let Some(new) = other.new_table() {
                    new.partitions = new.partitions_in(&self.catalog(), partitions_of_new);
                    new.tables_max = self.host.settings.tables_max;
                    new.avoid = avoid_dead(Vec::new());
                }
                other
            }
        };
        self.client.change(change, deadline).await
    }

    /// Waits until the catalog, as this node knows it, satisfies `is_so`; `false`: not by the deadline.
    pub async fn catalog_becomes(&self, is_so: impl Fn(&Catalog) -> bool, deadline: Deadline) -> bool {
        let mut changes = self.client.copy.subscribe();
        let wait = async {
            while !is_so(&self.catalog()) {
                if changes.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        let left = deadline.0.saturating_sub(self.client.environment.clock.elapsed());
        self.client.environment.timeout(left, wait).await.unwrap_or(false)
    }

    /// The deadline that is `within` from now.
    pub fn deadline(&self, within: Duration) -> Deadline {
        Deadline(self.client.environment.clock.elapsed() + within)
    }

    pub fn id(&self) -> NodeId {
        self.client.node
    }

    /// Whether this node serves: it knows the catalog, and its replicas have followed it at least once.
    pub fn is_ready(&self) -> bool {
        self.catalog().identity().is_some() && self.host.followed.load(Ordering::Acquire) > 0
    }

    /// Nodes heard of lately, this one included.
    pub fn alive(&self) -> BTreeSet<NodeId> {
        self.heartbeats.alive()
    }

    /// How long ago each other node was heard of.
    pub fn heard_ago(&self) -> BTreeMap<NodeId, Duration> {
        self.heartbeats.heard_ago()
    }

    /// The revision of this node's copy of the catalog.
    pub fn catalog_changes(&self) -> watch::Receiver<u64> {
        self.client.copy.subscribe()
    }

    /// Whether this node leads the catalog, as far as it knows: then it does what has to be done once in the cluster.
    pub fn leads_catalog(&self) -> bool {
        self.client.leads()
    }

    /// The replicas of partitions on this node, those that lead and all others.
    pub fn replicas(&self) -> Vec<Arc<Replica>> {
        self.host.all()
    }

    /// Where partitions are.
    pub fn places(&self) -> Places<'_> {
        Places(self)
    }

    /// What the wall clocks of other nodes heard of lately show now, in milliseconds since 1970.
    pub fn clocks(&self) -> Vec<u64> {
        self.heartbeats.clocks()
    }

    /// The requests that replicas here work on.
    pub fn requests(&self) -> &Requests {
        &self.host.requests
    }

    /// What is consumed here of the capacity of tables.
    pub fn meters(&self) -> &Meters {
        &self.host.parts.meters
    }

    /// The partitions whose replicas here, as applied, wait for the end of a transaction.
    pub fn unfinished_transactions(&self) -> Vec<PartitionId> {
        let is_waiting = |state: &PartitionState| !state.is_settled();
        let waiting = self.replicas().into_iter().filter(|replica| replica.applied(is_waiting) == Some(true));
        waiting.map(|replica| replica.description().id).collect()
    }

    /// What the replicas on this node hold now. Reads all of them, and blocks on the disk.
    pub fn digests(&self) -> Result<Vec<ReplicaDigest>, DiskError> {
        digests(&self.client, &self.host)
    }
}

#[cfg(test)]
mod tests;
