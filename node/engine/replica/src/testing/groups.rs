//! Test fixtures for running replicas in Raft groups of one or three voters.

use super::{MS, Node, Outcome, SECOND, get, number_of, partition, sleep, table, timed};
use crate::{Replica, Request, Settings};
use stator_catalog::{PartitionDescription, TableDescription};
use stator_commands::{Command, Reply};
use stator_consensus::Activity;
use std::sync::Arc;

/// The configuration of a test group. By default, groups do not quiesce.
pub(crate) struct Setup {
    pub table: TableDescription,
    pub partition: PartitionDescription,
    pub replicas: Settings,
    pub groups: stator_consensus::Settings,
}

impl Default for Setup {
    fn default() -> Setup {
        let groups = stator_consensus::Settings { quiesce_after_ms: None, ..Default::default() };
        Setup { table: table(), partition: partition(), replicas: Settings::default(), groups }
    }
}

impl Setup {
    pub fn of(table: TableDescription) -> Setup {
        Setup { table, ..Setup::default() }
    }

    pub fn with(replicas: Settings) -> Setup {
        Setup { replicas, ..Setup::default() }
    }

    pub fn quiescing() -> Setup {
        Setup { groups: Default::default(), ..Setup::default() }
    }

    pub async fn single_voter(&self) -> Host {
        let [host] = self.voters().await;
        host
    }

    /// Starts a Raft group and sends it the table description. Returns the replicas, with the leader first.
    pub async fn voters<const COUNT: usize>(&self) -> [Host; COUNT] {
        let (network, mut hosts) = (Arc::default(), Vec::new());
        for number in 1..=COUNT as u64 {
            hosts.push(Host::open(Node::new(number, self, Arc::clone(&network)), &self.partition).await);
        }
        hosts[0].others = hosts[1..].iter().map(|host| host.node.clone()).collect();
        let voters: Vec<_> = hosts.iter().map(|host| (host.replica.group().replica(), host.node.id)).collect();
        hosts[0].replica.group().initialize(&voters, 30 * SECOND).await.unwrap();
        hosts[0].wait_for_lease().await;
        hosts[0].replica.ask(self.table.clone()).await.unwrap();
        // Followers learn of the commit with the next heartbeat at the latest.
        sleep(300 * MS).await;
        hosts.try_into().ok().unwrap()
    }
}

/// A node with one replica.
pub(crate) struct Host {
    pub node: Node,
    pub replica: Arc<Replica>,
    /// Keeps the group's other nodes running, even if the test does not hold on to them.
    others: Vec<Node>,
}

impl Host {
    pub async fn open(node: Node, partition: &PartitionDescription) -> Host {
        let replica = Replica::open(&node.deps, partition.clone(), node.replica_id(partition.id)).await.unwrap();
        Host { node, replica: Arc::new(replica), others: Vec::new() }
    }

    /// Waits until the replica has the leader lease.
    pub async fn wait_for_lease(&self) {
        until(10 * MS, || self.replica.group().lease().is_some()).await;
    }

    pub async fn wait_until_quiescent(&self) {
        until(SECOND, || self.replica.group().activity() != Activity::Active).await;
    }

    pub async fn transfer(&self, to: &Host) {
        self.replica.group().transfer(to.replica.group().replica(), 5 * SECOND).await.unwrap();
        to.wait_for_lease().await;
        sleep(300 * MS).await;
    }

    /// Submits a request, even if the returned future is never awaited. Requests submitted without an await between
    /// them reach the leader's queue together and in order.
    pub fn submit(&self, request: Request) -> impl Future<Output = Outcome> + use<> {
        let replica = self.replica.clone();
        let task = tokio::spawn(async move { timed(replica.submit(request)).await.0 });
        async { task.await.unwrap() }
    }

    pub fn send<C: Into<Command>>(&self, command: C) -> impl Future<Output = Outcome> + use<C> {
        self.submit(self.node.request(command))
    }

    /// Returns the attribute `n` of an item, using a strong read.
    pub async fn number(&self, name: &str) -> Option<i64> {
        match self.send(get(name)).await {
            Ok(Reply::Get(reply)) => reply.item.map(|item| number_of(&item)),
            other => panic!("{other:?}"),
        }
    }
}

async fn until(interval: std::time::Duration, condition: impl Fn() -> bool) {
    timed(async {
        while !condition() {
            sleep(interval).await;
        }
    })
    .await;
}
