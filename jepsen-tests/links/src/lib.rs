//! Injects network faults between nodes, and between clients and nodes, without root privileges. Every node is reached
//! through a TCP proxy in this process, which identifies the sender and blocks or delays traffic according to rules.
//!
//! Unlike in a real network, TCP terminates at the proxy. Blocked bytes are buffered and delivered after the partition
//! heals, as TCP retransmissions would be. Packet loss is modelled as a retransmission delay. Data is never reordered.
//!
//! Used by `stator-chaos` and `stator demo`.

mod origin;
mod pump;

use fastrand::Rng;
use origin::Origins;
use pump::pump;
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::{Builder, Runtime},
    sync::watch,
    task::JoinSet,
    time::Instant,
};

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The source or destination of proxied traffic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Endpoint {
    /// A node, identified by the number that its proxy was given.
    Node(usize),
    /// All clients, treated as one endpoint.
    Clients,
    /// All processes that are not known as nodes.
    External,
}

/// The faults applied to traffic in one direction between two endpoints.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Rule {
    /// Whether all traffic is blocked, as in a network partition.
    pub blocked: bool,
    pub delay: Duration,
    /// Upper bound of a random delay that is added to each chunk of forwarded bytes.
    pub jitter: Duration,
    /// Simulated packet loss, per thousand chunks of forwarded bytes. A lost chunk is delivered after a TCP
    /// retransmission delay.
    pub lost_per_mille: u32,
    pub bandwidth: Option<Bandwidth>,
}

/// A limit on the rate of traffic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bandwidth {
    /// All connections whose rules have the same number share the limit.
    pub link: usize,
    pub bits_per_second: u64,
}

/// Counts the traffic affected by the fault rules, as evidence that a fault took effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FaultStats {
    /// Bytes that were held back because their direction was blocked.
    pub held_bytes: u64,
    /// Connection attempts that stalled because traffic was blocked.
    pub blocked_connections: u64,
    pub delayed_chunks: u64,
    pub lost_chunks: u64,
}

type Pair = (Endpoint, Endpoint);

/// Handle for creating proxies and setting their fault rules. Cheap to clone.
#[derive(Clone)]
pub struct Links(Arc<Shared>);

pub(crate) struct Shared {
    rules: watch::Sender<BTreeMap<Pair, Rule>>,
    stats: Mutex<FaultStats>,
    /// The time at which each link with a limited bandwidth has sent all that it has accepted.
    busy_until: Mutex<BTreeMap<usize, Instant>>,
    origins: Origins,
    rng: Mutex<Rng>,
}

/// A listening proxy in front of one node. Dropping it closes the listener and its connections.
#[derive(Debug)]
pub struct Proxy {
    pub address: SocketAddr,
    /// Has a thread of its own, so that the caller's busy tasks add no delay to the traffic. `None` only during drop.
    runtime: Option<Runtime>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The kind of peers that connect through a proxy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Callers {
    /// Other nodes, each identified by the process that owns the connecting socket.
    Nodes,
    Clients,
}

impl Links {
    pub fn new(seed: u64) -> Links {
        Links(Arc::new(Shared {
            rules: watch::Sender::default(),
            stats: Mutex::default(),
            busy_until: Mutex::default(),
            origins: Origins::default(),
            rng: Mutex::new(Rng::with_seed(seed)),
        }))
    }

    /// Starts a proxy that forwards connections to `target`, the address of node `to`. The proxy accepts connections as
    /// soon as this returns.
    pub async fn listen(&self, callers: Callers, to: usize, target: String) -> io::Result<Proxy> {
        let listener = TcpListener::bind("127.0.0.1:0").await?.into_std()?;
        let address = listener.local_addr()?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_io().enable_time().build()?;
        let (shared, handle) = (self.0.clone(), runtime.handle().clone());
        let proxy = Proxy { address, runtime: Some(runtime) };
        let _context = handle.enter();
        let listener = TcpListener::from_std(listener)?;
        handle.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                // An error, such as a lack of file descriptors, must not disconnect the node for good.
                let Ok((stream, from)) = listener.accept().await else {
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                };
                let (shared, target) = (shared.clone(), target.clone());
                connections.spawn(async move {
                    let from = match callers {
                        Callers::Clients => Endpoint::Clients,
                        Callers::Nodes => {
                            let node = shared.origins.find((from.port(), address.port())).await;
                            node.map_or(Endpoint::External, Endpoint::Node)
                        }
                    };
                    // Ignore the error, because both peers notice the closed connection themselves.
                    let _ = shared.forward(stream, from, Endpoint::Node(to), &target).await;
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(proxy)
    }

    /// Sets or clears a node's process ID, which is used to identify the node's outgoing connections.
    pub fn set_process(&self, node: usize, pid: Option<u32>) {
        self.0.origins.set(node, pid);
    }

    /// Returns the nodes that have a process ID.
    pub fn nodes(&self) -> Vec<usize> {
        self.0.origins.nodes()
    }

    /// Replaces all fault rules.
    pub fn set_rules(&self, rules: BTreeMap<Pair, Rule>) {
        self.0.rules.send_replace(rules);
    }

    pub fn heal(&self) {
        self.set_rules(BTreeMap::new());
    }

    /// Returns the fault statistics collected since the previous call, and resets them.
    pub fn take_stats(&self) -> FaultStats {
        std::mem::take(&mut *self.0.stats())
    }
}

impl Shared {
    fn stats(&self) -> MutexGuard<'_, FaultStats> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a random number below 1,000.
    fn per_mille(&self) -> u32 {
        self.rng.lock().unwrap_or_else(PoisonError::into_inner).u32(..1_000)
    }

    fn rule(&self, pair: Pair) -> Rule {
        self.rules.borrow().get(&pair).copied().unwrap_or_default()
    }

    /// Queues `bytes` on a link, and returns the time at which the last of them has been sent.
    fn transmit(&self, bandwidth: Bandwidth, bytes: usize) -> Instant {
        let (now, mut links) = (Instant::now(), self.busy_until.lock().unwrap_or_else(PoisonError::into_inner));
        let busy_until = links.entry(bandwidth.link).or_insert(now);
        let time = Duration::from_secs_f64(8.0 * bytes as f64 / bandwidth.bits_per_second.max(1) as f64);
        *busy_until = now.max(*busy_until) + time;
        *busy_until
    }

    /// Waits until the direction `pair` is not blocked. Returns whether it had to wait.
    async fn wait_until_unblocked(&self, pair: Pair) -> bool {
        let is_blocked = |rules: &BTreeMap<Pair, Rule>| rules.get(&pair).is_some_and(|rule| rule.blocked);
        let mut rules = self.rules.subscribe();
        let waits = is_blocked(&rules.borrow_and_update());
        // Waiting cannot fail, because the watch channel's sender lives as long as `self`.
        let _ = rules.wait_for(|rules| !is_blocked(rules)).await;
        waits
    }

    async fn forward(
        self: &Arc<Shared>,
        stream: TcpStream,
        from: Endpoint,
        to: Endpoint,
        target: &str,
    ) -> io::Result<()> {
        let (outbound, inbound) = ((from, to), (to, from));
        // A TCP handshake needs both directions to be open.
        if self.rule(outbound).blocked || self.rule(inbound).blocked {
            self.stats().blocked_connections += 1;
            let unblocked = async {
                self.wait_until_unblocked(outbound).await;
                self.wait_until_unblocked(inbound).await;
            };
            let mut byte = [0];
            tokio::select! {
                () = unblocked => {}
                // Give up if the connecting peer closes the connection while traffic is blocked. Any bytes that the
                // peer sends in the meantime stay in the socket buffer.
                gone = wait_for_close(&stream, &mut byte) => return gone,
            }
        }
        let onward = TcpStream::connect(target).await?;
        stream.set_nodelay(true)?;
        onward.set_nodelay(true)?;
        let (caller_in, caller_out) = stream.into_split();
        let (target_in, target_out) = onward.into_split();
        // Close both sides as soon as one direction ends.
        tokio::select! {
            result = pump(self.clone(), outbound, caller_in, target_out) => result,
            result = pump(self.clone(), inbound, target_in, caller_out) => result,
        }
    }
}

/// Waits until the peer closes the connection, without consuming any data.
async fn wait_for_close(stream: &TcpStream, byte: &mut [u8; 1]) -> io::Result<()> {
    loop {
        if stream.peek(byte).await? == 0 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[cfg(test)]
mod tests;
