//! Runs the nodes of one demo region as child processes.

use crate::common::{
    connection::{call_failed, connect},
    target::Target,
};
use stator_admin::{KeyPair, client::Channel};
use stator_launcher::{NodeSettings, Process, Signal};
use stator_links::{Callers, Links, Proxy};
use stator_proto::admin::{StatusReply, StatusRequest, admin_client::AdminClient};
use stator_server::error::ServerError;
use std::{
    cell::RefCell,
    env,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{self, Command},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// How long a node may take to start on a machine that is very busy.
pub const START_TIMEOUT: Duration = Duration::from_secs(60);
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The number of node indexes that each region reserves in the fault-injecting proxies ([`Links`]).
const SLOTS_PER_REGION: usize = 10;

/// The resources that all clusters of a demo share.
pub struct SharedResources<'a> {
    pub folder: &'a Path,
    pub key: KeyPair,
    pub links: Links,
    /// A random number that selects this demo's loopback addresses and ports, so that no other process takes the port
    /// of a killed node.
    pub address_seed: u64,
}

pub struct Cluster<'a> {
    pub shared: &'a SharedResources<'a>,
    /// The index of this cluster's region.
    pub number: usize,
    pub region: &'static str,
    /// The initial nodes in the order in which they joined, so `nodes[i]` has node id `i + 1`. Clients use only these.
    pub nodes: Vec<Node>,
    /// The nodes that the user can add. Their processes do not run until then.
    spares: Vec<Node>,
}

pub struct Node {
    /// The index that identifies this node to the fault-injecting proxies ([`Links`]).
    pub slot: usize,
    /// The host and port for clients, and the same as a URL.
    pub address: String,
    pub url: String,
    /// The fault-injecting proxy through which all other nodes reach this node.
    pub proxy: Proxy,
    data: PathBuf,
    process: RefCell<Process>,
    links: Links,
}

impl<'a> Cluster<'a> {
    /// Starts `count` nodes and returns once all of them have joined. Also prepares `spares` more nodes.
    pub async fn start(
        shared: &'a SharedResources<'a>,
        (number, region): (usize, &'static str),
        count: usize,
        spares: usize,
    ) -> Result<Cluster<'a>, ServerError> {
        let mut cluster = Cluster { shared, number, region, nodes: Vec::new(), spares: Vec::new() };
        for _ in 0..count {
            let node = cluster.next_node().await?;
            node.start()?;
            let started = Instant::now();
            while node.status().await.is_err() {
                if node.has_exited() || started.elapsed() > START_TIMEOUT {
                    return Err(node.failure());
                }
                sleep(POLL_INTERVAL).await;
            }
            cluster.nodes.push(node);
        }
        for _ in 0..spares {
            let node = cluster.next_node().await?;
            cluster.spares.push(node);
        }
        Ok(cluster)
    }

    /// Returns the initial nodes, followed by the nodes that the user has added or can add.
    pub fn all_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().chain(&self.spares)
    }

    async fn next_node(&self) -> Result<Node, ServerError> {
        let SharedResources { folder, key, links, address_seed } = self.shared;
        let index = self.all_nodes().count();
        let slot = SLOTS_PER_REGION * self.number + index;
        let [second, third, ..] = address_seed.to_le_bytes();
        // Stay below the kernel's ephemeral port range.
        let (host, port) =
            (format!("127.{}.{third}.{}", second.max(1), slot + 1), 10_000 + (address_seed >> 16) % 20_000);
        let (clients, peers) = (format!("{host}:{port}"), format!("{host}:{}", port + 1));
        let proxy = links.listen(Callers::Nodes, slot, peers.clone()).await;
        let proxy = proxy.map_err(ServerError::io("cannot listen on loopback"))?;
        let data = folder.join(format!("{}-{}", self.region, index + 1));

        let mut command = Command::new(env::current_exe().map_err(ServerError::io("cannot find this program"))?);
        command.args(["start", "--region", self.region]);
        command.args(["--peer-advertise", &proxy.address.to_string(), "--parent", &process::id().to_string()]);
        command.args(["--memory", "128MiB", "--threads", "1", "--disk-reserve", "64MiB", "--allow-faults"]);
        // Give an added node partitions to take over, and let it take them while the user watches.
        command.args(["--partitions", "4", "--balance-interval", "1s"]);
        // Let point-in-time recovery work seconds after the user enables it.
        command.args(["--archive-interval", "1s", "--archive"]).arg(folder.join(format!("{}-archive", self.region)));
        command.arg("--object-store").arg(folder.join(format!("{}-objects", self.region)));
        // Keep showing what a minority can and cannot do, however long the user leaves it cut off.
        command.args(["--isolation-timeout", "off"]);
        // The URLs of APIs end in `.localhost`, which resolves to this address and not to the node's own.
        command.args(["--web-listen", "127.0.0.1:0"]);
        // As with `stator dev`, run functions even if the machine does not allow every layer of the sandbox.
        command.args(["--functions-sandbox", "best-effort"]);
        command.args(self.nodes.first().map(|first| format!("--join={}", first.proxy.address)));
        // Clear the environment so that the user's settings do not apply, and keep temporary files in the demo's
        // folder. Nodes search `PATH` for the interpreters of functions.
        command.env_clear().env("TMPDIR", folder).envs(env::var_os("PATH").map(|path| ("PATH", path)));
        // Use a separate process group, so that the node receives no signals from the terminal.
        command.process_group(0);
        let settings =
            NodeSettings { data: &data, clients: &clients, peers: &peers, root_key: (&key.id, &key.secret.0) };
        let process = RefCell::new(Process::node(command, settings));
        Ok(Node {
            slot,
            url: format!("http://{clients}"),
            address: clients,
            proxy,
            data,
            process,
            links: links.clone(),
        })
    }
}

impl Node {
    /// Starts the node's process, or resumes it if it is paused.
    pub fn start(&self) -> Result<(), ServerError> {
        if self.has_exited() {
            let pid = self.process.borrow_mut().start().map_err(ServerError::io("cannot start a node"))?;
            self.links.set_process(self.slot, Some(pid));
        }
        self.signal(Signal::CONT);
        Ok(())
    }

    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Kills the node's process with SIGKILL.
    pub fn kill(&self) {
        self.links.set_process(self.slot, None);
        self.process.borrow_mut().kill();
    }

    fn signal(&self, signal: Signal) {
        // Signalling fails only if the node has exited, which the demo detects and shows separately.
        let _ = self.process.borrow().signal(signal);
    }

    pub fn has_exited(&self) -> bool {
        !self.process.borrow_mut().is_running()
    }

    pub async fn admin(&self) -> Result<AdminClient<Channel>, ServerError> {
        connect(&Target { data: Some(self.data.clone()) }).await
    }

    pub async fn status(&self) -> Result<StatusReply, ServerError> {
        let status = self.admin().await?.status(StatusRequest { without_partitions: false }).await;
        Ok(status.map_err(call_failed)?.into_inner())
    }

    /// Returns the error for a node that failed to start. It includes the end of the node's log, because the log is
    /// deleted with the demo's folder.
    fn failure(&self) -> ServerError {
        let end = self.process.borrow().log_tail(5);
        ServerError::Administration(format!(
            "a demo node failed to start. Its data directory was {}; set TMPDIR to use another location. \
             Its log ends with:\n{end}",
            self.data.display()
        ))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
