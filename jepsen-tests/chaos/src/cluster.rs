//! A test cluster of `stator` processes: starts it, queries its status, and adds and removes nodes.
//!
//! Every wait has a timeout. Every process is recorded in the run's directory as soon as it has started.

mod external;
mod network;
mod plan;
mod roster;

pub use external::{attached_system, read_system};
pub use network::{NetworkFault, proxy_number};
pub use plan::{Network, Plan};
pub use roster::{NodeProcess, Roster};
pub use stator_experiment::System;

use crate::{
    error::Error,
    leftovers::RunDirectory,
    namespace::Bridge,
    process::{LOG_TAIL_LINES, state},
    sdk::AccessKey,
};
use serde_json::Value;
use stator_launcher::{NodeSettings, Process, free_address};
use stator_links::{Callers, Links, Proxy};
use std::{
    collections::BTreeMap,
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

/// Time allowed for a node to become ready.
pub const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for all partitions to become fully replicated again.
pub const HEALTHY_TIMEOUT: Duration = Duration::from_secs(120);
/// Time allowed for a graceful shutdown.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum lag of a healthy replica, in log entries. Under load, some entries are always in flight.
const LAG_MAX: u64 = 64;
/// Maximum number of nodes in a run, including those that join later.
pub const NODES_MAX: usize = 9;

/// One node of the test cluster.
#[derive(Debug)]
pub struct Node {
    pub process: Process,
    pub data: PathBuf,
    /// The address on which the node listens for clients. `client_address` is the address that it advertises.
    pub listen: String,
    pub client_address: String,
    pub peer_address: String,
    /// False if the node has been removed from the cluster, or has not joined yet.
    pub is_member: bool,
    _proxies: Vec<Proxy>,
}

impl Node {
    /// Returns whether the node has no start command, because it was already running before the run.
    fn is_unmanaged(&self) -> bool {
        self.process.command.get_program().is_empty()
    }
}

pub struct Cluster {
    pub plan: Plan,
    pub nodes: Vec<Node>,
    /// The proxies of all clusters of the run.
    pub links: Links,
    /// The network bridge, if the nodes run in network namespaces.
    pub bridge: Option<Bridge>,
    pub directory: RunDirectory,
    pub roster: Roster,
    /// Added to every node's environment.
    pub environment: Vec<(String, String)>,
    /// The database under test, if it is not Stator.
    pub external: Option<System>,
    /// The access key with which clients sign their requests.
    pub key: AccessKey,
}

impl Cluster {
    /// Returns a cluster without nodes. [`Cluster::form`] or [`Cluster::attach`] adds them.
    pub fn new(plan: Plan, links: Links, directory: RunDirectory, key: AccessKey) -> Cluster {
        let (nodes, roster, environment) = Default::default();
        Cluster { plan, nodes, links, bridge: None, directory, roster, environment, external: None, key }
    }

    pub async fn form(mut self) -> Result<Cluster, Error> {
        if self.plan.network == Network::Namespaces {
            self.bridge = Some(Bridge::build(NODES_MAX)?);
        }
        self.environment = self.plan.preloads(self.directory.path())?;
        for _ in 0..self.plan.nodes {
            let index = self.add().await?;
            self.start(index).await?;
        }
        self.wait_healthy(HEALTHY_TIMEOUT).await?;
        Ok(self)
    }

    /// Prepares the next node without starting it, and returns its index. The first node bootstraps the cluster, and
    /// all others join it.
    pub async fn add(&mut self) -> Result<usize, Error> {
        let index = self.nodes.len();
        if let Some(system) = &self.external {
            return Err(Error::Cluster(format!("cannot add a node to {}", system.name)));
        }
        let reserve = || free_address().map_err(Error::io("reserve a port"));
        let (clients, peers) = match &self.bridge {
            Some(bridge) if index < NODES_MAX => (bridge.address(index, 8000), bridge.address(index, 8100)),
            Some(_) => return Err(Error::Cluster("cannot add a node: all network namespaces are in use".to_owned())),
            None => (reserve()?, reserve()?),
        };
        let mut proxies = Vec::new();
        let (mut client_address, mut peer_address) = (clients.clone(), peers.clone());
        if self.bridge.is_none() {
            let proxy = self.links.listen(Callers::Nodes, self.proxy_number(index), peers.clone()).await;
            proxies.push(proxy.map_err(Error::io("bind a proxy port"))?);
            peer_address = proxies[0].address.to_string();
            let (address, proxy) = self.client_endpoint(index, &clients).await?;
            client_address = address;
            proxies.extend(proxy);
        }
        let data = self.directory.path().join(format!("node-{}", index + 1));
        let mut command = self.bridge.as_ref().map(|bridge| bridge.wrapper(index)).unwrap_or_default();
        command.push(self.plan.program.display().to_string());
        command.extend(self.plan.arguments.iter().cloned());
        let pairs = [
            ("--archive", self.directory.path().join("archive").display().to_string()),
            ("--advertise", client_address.clone()),
            ("--peer-advertise", peer_address.clone()),
        ];
        command.extend(pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]));
        command.extend(self.plan.region.iter().map(|region| format!("--region={region}")));
        command.extend(self.plan.zones.iter().cycle().nth(index).map(|zone| format!("--zone={zone}")));
        if self.bridge.is_some() {
            command.push("--insecure-http".to_owned());
        }
        if let Some(running) = self.members().into_iter().find(|member| self.is_responsive(*member)) {
            command.extend(["--join".to_owned(), self.nodes[running].peer_address.clone()]);
            if self.bridge.is_some() {
                let secret = self.administer(running, &["join-secret"])?;
                let path = self.directory.path().join("join-secret");
                std::fs::write(&path, secret).map_err(Error::io("write a join secret"))?;
                command.extend(["--join-secret-file".to_owned(), path.display().to_string()]);
            }
        }
        let mut command = stator_launcher::command(command);
        command.envs(self.environment.clone()).envs(self.plan.environment_of(self.directory.path(), index)?);
        let root_key = (self.key.id.as_str(), self.key.secret.as_str());
        let process = Process::node(command, NodeSettings { data: &data, clients: &clients, peers: &peers, root_key });
        self.nodes.push(Node {
            process,
            data,
            listen: clients,
            client_address,
            peer_address,
            is_member: false,
            _proxies: proxies,
        });
        Ok(index)
    }

    /// Returns the address at which clients reach a node, and the node's proxy, if any. A proxy is only used if a fault
    /// needs one: a proxy accepts connections even while the node is down, which makes the outcome of those requests
    /// unknown.
    async fn client_endpoint(&self, index: usize, address: &str) -> Result<(String, Option<Proxy>), Error> {
        if !self.plan.proxied_clients {
            return Ok((address.to_owned(), None));
        }
        let proxy = self.links.listen(Callers::Clients, self.proxy_number(index), address.to_owned()).await;
        let proxy = proxy.map_err(Error::io("bind a proxy port"))?;
        Ok((proxy.address.to_string(), Some(proxy)))
    }

    /// Starts the node without waiting for it.
    pub fn launch(&mut self, index: usize) -> Result<(), Error> {
        let node = &mut self.nodes[index];
        node.is_member = true;
        if node.is_unmanaged() {
            return Ok(());
        }
        // Use a separate process group, so that terminal signals such as Ctrl-C do not reach the node.
        let program = node.process.command.process_group(0).get_program().display().to_string();
        let pid = node.process.start().map_err(Error::io(format!("start {program}")))?;
        self.register_process(index, pid)
    }

    /// Starts the node and waits until it is ready.
    pub async fn start(&mut self, index: usize) -> Result<(), Error> {
        self.launch(index)?;
        self.wait_ready(index).await
    }

    /// Starts several nodes and waits until all are ready. All are launched first, because a node may need the others
    /// to become ready.
    pub async fn start_all(&mut self, indexes: &[usize]) -> Result<(), Error> {
        for index in indexes {
            self.launch(*index)?;
        }
        for index in indexes {
            self.wait_ready(*index).await?;
        }
        Ok(())
    }

    pub async fn wait_ready(&mut self, index: usize) -> Result<(), Error> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let is_external = self.external.is_some();
            let node = &mut self.nodes[index];
            let is_ready = match is_external {
                true => external::accepts(&node.listen).await,
                false => probe(&node.listen, "/readyz").await.is_some_and(|head| head.starts_with("HTTP/1.1 200")),
            };
            if is_ready {
                return Ok(());
            }
            let (name, log_tail) = (index + 1, node.process.log_tail(LOG_TAIL_LINES));
            if !node.is_unmanaged() && !node.process.is_running() {
                return Err(Error::Cluster(format!("node {name} exited unexpectedly; last log lines:\n{log_tail}")));
            }
            if Instant::now() >= deadline {
                let waited = READY_TIMEOUT.as_secs();
                return Err(Error::Cluster(format!(
                    "node {name} is not ready after {waited} s; last log lines:\n{log_tail}"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub fn kill(&mut self, index: usize) {
        self.nodes[index].process.kill();
    }

    /// Returns the indexes of all nodes that are members of the cluster.
    pub fn members(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].is_member).collect()
    }

    /// Returns whether an experiment has removed all nodes for good.
    pub fn is_destroyed(&self) -> bool {
        self.members().is_empty()
    }

    /// Prefixes `text` with this cluster's region, if the run names its regions.
    pub fn with_region(&self, text: String) -> String {
        match &self.plan.region {
            Some(region) => format!("{region}: {text}"),
            None => text,
        }
    }

    /// Runs a `stator` subcommand against the node at `index`, and returns its output.
    pub fn administer(&self, index: usize, arguments: &[&str]) -> Result<String, Error> {
        let data = self.nodes[index].data.display().to_string();
        run_stator(&self.plan, &[arguments, &["--data", &data]].concat())
    }

    /// Serves a table's reads from the cache, at this consistency level.
    pub fn accelerate(&self, table: &str, level: &str) -> Result<(), Error> {
        self.administer(0, &["tables", "accelerate", table])?;
        self.administer(0, &["tables", "accelerate", table, "--consistency", level]).map(drop)
    }

    /// Returns the cluster status as reported by the first node that responds.
    pub fn status(&self) -> Option<Value> {
        let mut members = self.members().into_iter().filter(|_| self.external.is_none());
        let answer = |index: usize| {
            self.is_responsive(index)
                .then(|| self.administer(index, &["status", "--json", "--partitions"]).ok())
                .flatten()
        };
        // The status from a node that is still starting has only the overall health, without a list of nodes.
        members.find_map(|index| {
            serde_json::from_str(&answer(index)?).ok().filter(|status: &Value| status["nodes"].is_array())
        })
    }

    /// Returns whether the node is running and not paused. A paused process accepts requests but never responds.
    fn is_responsive(&self, index: usize) -> bool {
        let state = self.nodes[index].process.pid().and_then(state);
        state.is_some_and(|state| !matches!(state, 'T' | 'Z'))
    }

    /// Returns the index of the node that leads the most partitions.
    pub fn leader(&self) -> Option<usize> {
        let mut led: BTreeMap<usize, usize> = BTreeMap::new();
        for index in self.leaders().into_values() {
            *led.entry(index).or_default() += 1;
        }
        Some(led.into_iter().max_by_key(|(_, count)| *count)?.0)
    }

    /// Returns the index of each partition's leader node, by partition ID. Partitions without a leader are omitted.
    pub fn leaders(&self) -> BTreeMap<u64, usize> {
        let Some(status) = self.status() else { return BTreeMap::new() };
        let partitions = status["partitions"].as_array().map(Vec::as_slice).unwrap_or_default();
        let led = |partition: &Value| {
            let leader = self.index_of(&status, partition["leader"].as_u64()?)?;
            Some((partition["id"].as_u64()?, leader))
        };
        partitions.iter().filter_map(led).collect()
    }

    fn index_of(&self, status: &Value, id: u64) -> Option<usize> {
        let nodes = status["nodes"].as_array()?;
        let address = &nodes.iter().find(|node| node["id"].as_u64() == Some(id))?["client_address"];
        self.nodes.iter().position(|node| *address == node.client_address)
    }

    /// Returns the entry of the node at `index` in the cluster status.
    pub fn node_status(&self, index: usize) -> Option<Value> {
        let mut status = self.status()?;
        let nodes = status["nodes"].as_array_mut()?;
        let at = nodes.iter().position(|node| node["client_address"] == self.nodes[index].client_address.as_str())?;
        Some(nodes.swap_remove(at))
    }

    /// Permanently removes a node from the cluster. The node does not have to be running.
    pub async fn remove(&mut self, index: usize) -> Result<(), Error> {
        let id = self.node_status(index).and_then(|node| node["id"].as_u64());
        let id = id.ok_or_else(|| Error::Cluster(format!("node {} is not listed in the cluster status", index + 1)))?;
        let others: Vec<usize> = self.members().into_iter().filter(|member| *member != index).collect();
        let mut last = Error::Cluster("no other node is available to run the removal".to_owned());
        for other in others {
            match self.administer(other, &["nodes", "remove", &id.to_string()]) {
                Ok(_) => {
                    self.nodes[index].is_member = false;
                    return Ok(());
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Waits until every partition is fully replicated, has a leader, and has no lagging replica.
    pub async fn wait_healthy(&self, timeout: Duration) -> Result<(), Error> {
        if self.external.is_some() {
            // The replication state of an external database cannot be inspected.
            return Ok(());
        }
        let deadline = Instant::now() + timeout;
        let mut missing;
        loop {
            missing = match self.status() {
                Some(status) => unhealthy_reason(&status, self.members().len(), self.plan.has_five_replicas),
                None => Some("no node responds".to_owned()),
            };
            match missing {
                None => return Ok(()),
                Some(missing) if Instant::now() >= deadline => {
                    let waited = timeout.as_secs();
                    return Err(Error::Cluster(format!("the cluster is not healthy after {waited} s: {missing}")));
                }
                Some(_) => tokio::time::sleep(POLL_INTERVAL * 3).await,
            }
        }
    }
}

/// Runs a subcommand of the binary under test and returns its stdout. On failure, the error contains its stderr.
pub fn run_stator(plan: &Plan, arguments: &[&str]) -> Result<String, Error> {
    let mut command = Command::new(&plan.program);
    let output = tokio::task::block_in_place(|| command.args(arguments).stdin(Stdio::null()).output());
    let output = output.map_err(Error::io(format!("run {}", plan.program.display())))?;
    // Exit codes 3 and 4 are health verdicts of `stator status`, not failures of the command.
    if matches!(output.status.code(), Some(0 | 3 | 4)) {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(Error::Cluster(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
    }
}

/// Returns the reason why a cluster of `nodes_count` nodes is not healthy, or `None` if it is healthy.
fn unhealthy_reason(status: &Value, nodes_count: usize, may_have_five: bool) -> Option<String> {
    let none = Vec::new();
    let nodes = status["nodes"].as_array().unwrap_or(&none);
    let alive = nodes.iter().filter(|node| node["alive"] == true).count();
    if (nodes.len(), alive) != (nodes_count, nodes_count) {
        return Some(format!("{alive} of {} nodes are alive, {nodes_count} were started", nodes.len()));
    }
    for partition in status["partitions"].as_array().unwrap_or(&none) {
        let replicas = partition["replicas"].as_array().unwrap_or(&none);
        let expected_replicas = if may_have_five && replicas.len() == 5 { 5 } else { nodes_count.min(3) };
        let is_good = |replica: &&Value| {
            (nodes_count < 3 || replica["role"] != "learner")
                && replica["lag"].as_u64().is_some_and(|lag| lag <= LAG_MAX)
        };
        let good = replicas.iter().filter(is_good).count();
        if partition["leader"].is_null() || replicas.len() != expected_replicas || good != expected_replicas {
            return Some(format!(
                "partition {} has {good} of {expected_replicas} replicas ({} in total), leader {}",
                partition["id"],
                replicas.len(),
                partition["leader"]
            ));
        }
    }
    None
}

/// Sends a GET request and returns the raw response (up to 4 MiB), or `None` if the request fails or times out.
pub async fn probe(address: &str, path: &str) -> Option<String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let exchange = async {
        let mut stream = tokio::net::TcpStream::connect(address).await.ok()?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut reply = Vec::new();
        stream.take(4 << 20).read_to_end(&mut reply).await.ok()?;
        Some(String::from_utf8_lossy(&reply).into_owned())
    };
    tokio::time::timeout(Duration::from_secs(2), exchange).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn health_check_reports_dead_nodes_missing_leaders_and_lagging_replicas() {
        let node = |alive: bool| json!({ "alive": alive });
        let replica = |role: &str, lag: Option<u64>| json!({ "role": role, "lag": lag });
        let voters = || json!([replica("leader", Some(0)), replica("voter", Some(64)), replica("voter", Some(0))]);
        let status = |alive: [bool; 3], leader: Option<u64>, replicas: Value| {
            json!({
                "nodes": alive.map(node),
                "partitions": [{ "id": 1, "leader": leader, "replicas": replicas }],
            })
        };
        let learner = json!([replica("leader", Some(0)), replica("voter", Some(0)), replica("learner", Some(0))]);
        let behind = json!([replica("leader", Some(0)), replica("voter", Some(65)), replica("voter", None)]);
        let cases = [
            (status([true; 3], Some(1), voters()), None),
            (status([true, true, false], Some(1), voters()), Some("2 of 3 nodes are alive")),
            (status([true; 3], None, voters()), Some("leader null")),
            (status([true; 3], Some(1), learner), Some("2 of 3 replicas")),
            (status([true; 3], Some(1), behind), Some("1 of 3 replicas")),
        ];
        for (status, expected) in cases {
            let reason = unhealthy_reason(&status, 3, false);
            match expected {
                None => assert_eq!(reason, None),
                Some(words) => assert!(reason.as_deref().is_some_and(|reason| reason.contains(words)), "{reason:?}"),
            }
        }
    }
}
