//! A test cluster of `stator` processes, with one table.

use crate::{
    Network,
    client::{client, create_table, table_status},
    deadline::{TEST_TIMEOUT, eventually},
    node::{Node, free_ports},
};
use aws_sdk_dynamodb::{Client, types::TableStatus};
use serde_json::Value;
use std::{collections::BTreeMap, fs, path::Path, time::Duration};
use tempfile::TempDir;

/// Request timeout of the clients returned by [`Cluster::client`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lag of a healthy replica, in log entries. Under load, some entries are always in flight.
const LAG_MAX: u64 = 32;

/// A test cluster. Dropping it kills the nodes. If the test is failing, their last log lines are printed first.
#[derive(Debug)]
pub struct Cluster {
    pub nodes: Vec<Node>,
    directory: TempDir,
}

impl Cluster {
    /// Name of the table that every test cluster starts with.
    pub const TABLE: &str = "things";

    /// Starts a cluster of one or three nodes with a table of four partitions, and waits until every node is a voter of
    /// every partition.
    pub async fn start(count: usize) -> Cluster {
        Cluster::start_with(count, &["--partitions", "4"]).await
    }

    /// Like [`Cluster::start`], but passes `arguments` to every node.
    pub async fn start_with(count: usize, arguments: &[&str]) -> Cluster {
        Cluster::planned(count, arguments).form().await
    }

    /// Like [`Cluster::start`], but runs each node in its own network namespace. The nodes authenticate with a join
    /// secret.
    pub async fn start_on(network: &Network) -> Cluster {
        let mut cluster = Cluster::planned(0, &[]);
        for number in 1..=network.node_count() {
            let data = cluster.directory.path().join(format!("node-{number}"));
            let arguments = arguments(&["--partitions", "4", "--insecure-http"]);
            cluster.nodes.push(Node::new(data, network.ports(number), arguments).wrapped(network.wrapper(number)));
        }
        cluster.form().await
    }

    /// Prepares a cluster without starting its nodes. [`Cluster::form`] starts them.
    pub fn planned(count: usize, more: &[&str]) -> Cluster {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let nodes = (1..=count)
            .map(|number| Node::new(directory.path().join(format!("node-{number}")), free_ports(), arguments(more)));
        Cluster { nodes: nodes.collect(), directory }
    }

    /// Starts the nodes. The table is created before the other nodes join, so that existing partitions must gain
    /// replicas.
    pub async fn form(mut self) -> Cluster {
        self.nodes[0].restart();
        self.create_active_table(0, Cluster::TABLE).await;
        if self.nodes.len() > 1 {
            let first = self.nodes[0].ports.peers.clone();
            // Nodes on loopback need no join secret.
            let secret = (!first.starts_with("127.")).then(|| self.directory.path().join("join-secret"));
            if let Some(secret) = &secret {
                fs::write(secret, self.nodes[0].administer(&["join-secret"]).stdout).expect("writable");
            }
            for node in &mut self.nodes[1..] {
                node.join(&first, secret.as_deref());
                node.start();
            }
            self.nodes[1..].iter_mut().for_each(Node::ready);
        }
        self.wait_healthy();
        self
    }

    /// Returns the test's temporary directory.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn client(&self, node: usize) -> Client {
        client(&self.nodes[node].ports.clients, REQUEST_TIMEOUT)
    }

    /// Returns the addresses at which clients reach the nodes.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.ports.clients.clone()).collect()
    }

    /// Creates a table through the given node, and waits until it is ACTIVE.
    pub async fn create_active_table(&self, node: usize, table: &str) {
        let client = self.client(node);
        create_table(&client, table).await.expect("the table does not exist yet");
        self.wait_active_or_deleted(node, table).await;
    }

    /// Waits until the table is ACTIVE or deleted. Returns its status, or `None` if it is deleted.
    pub async fn wait_active_or_deleted(&self, node: usize, table: &str) -> Option<TableStatus> {
        let client = self.client(node);
        let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
        loop {
            let status = table_status(&client, table).await;
            if matches!(status, Ok(None | Some(TableStatus::Active))) {
                return status.expect("the status was just matched as Ok");
            }
            assert!(tokio::time::Instant::now() < deadline, "{table} is stuck at {status:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until every partition has a leader and an up-to-date replica on every node. With three nodes, all replicas
    /// must be voters.
    pub fn wait_healthy(&self) {
        let count = self.nodes.len();
        eventually(format!("{count} replicas of every partition, none lagging"), || {
            let status = self.status()?;
            let partitions = status["partitions"].as_array()?;
            let is_healthy = |partition: &Value| {
                let replicas = partition["replicas"].as_array().map(Vec::as_slice).unwrap_or_default();
                let is_good = |replica: &Value| {
                    (count < 3 || replica["role"] != "learner")
                        && replica["lag"].as_u64().is_some_and(|lag| lag <= LAG_MAX)
                };
                replicas.len() == count && !partition["leader"].is_null() && replicas.iter().all(is_good)
            };
            let is_alive = |node: &Value| node["alive"] == true;
            let nodes = status["nodes"].as_array()?;
            let all_healthy = !partitions.is_empty() && partitions.iter().all(is_healthy);
            (all_healthy && nodes.len() == count && nodes.iter().all(is_alive)).then_some(())
        });
    }

    /// Returns the index in `nodes` of the node that leads the most partitions.
    pub fn leader(&self) -> usize {
        eventually("a leader for every partition", || {
            let status = self.status()?;
            let mut led: BTreeMap<u64, usize> = BTreeMap::new();
            for partition in status["partitions"].as_array()? {
                *led.entry(partition["leader"].as_u64()?).or_default() += 1;
            }
            let leader = led.into_iter().max_by_key(|(_, count)| *count)?.0;
            let nodes = status["nodes"].as_array()?;
            let address = &nodes.iter().find(|node| node["id"].as_u64() == Some(leader))?["client_address"];
            self.nodes.iter().position(|node| *address == node.ports.clients)
        })
    }

    /// Returns the cluster status as reported by the first node that responds.
    fn status(&self) -> Option<Value> {
        self.nodes.iter().find_map(Node::status)
    }
}

/// Returns the arguments for a test node: `more`, plus a log level and a small memory limit, because tests share the
/// machine.
fn arguments(more: &[&str]) -> Vec<String> {
    ["--memory", "128MiB", "--log-level", "info"].iter().chain(more).map(|text| (*text).to_owned()).collect()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.nodes.iter().for_each(Node::show_log);
        }
    }
}
