//! Simulated network links between regions. They have high latency, lose messages, and can be cut.

use crate::{cluster::shared::SharedNetwork, world::World};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{BoxFuture, Environment, RegionAddress, RegionError, RegionHandler, Regions};
use stator_item::{NodeId, RegionId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::oneshot, time::Instant};

/// Minimum and maximum one-way latency of a message.
const DELAY: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(60));
const LOSS_PER_MILLE: u64 = 10;
/// Probability, in thousandths, that a message is delivered a second time after a further delay.
const DUPLICATE_PER_MILLE: u64 = 20;

/// A node's endpoint for messages from other regions.
struct Endpoint {
    environment: Environment,
    handler: Option<Arc<dyn RegionHandler>>,
    /// The regions that this node's cluster is linked with.
    linked: BTreeSet<RegionId>,
}

/// A callback that gets the sender, receiver and body of each message as it is sent. The message is dropped if it
/// returns `false`.
type Filter = Box<dyn FnMut(RegionId, RegionId, &Bytes) -> bool + Send>;

/// A bandwidth limit on one direction of a link, which transmits one message at a time.
struct Bottleneck {
    bytes_per_s: u64,
    busy_until: Instant,
}

/// The network links between all simulated regions.
pub struct RegionLinks {
    /// Supplies the random numbers for message delay, loss and duplication.
    world: Arc<World>,
    endpoints: Mutex<BTreeMap<(RegionId, NodeId), Endpoint>>,
    /// Pairs of regions that cannot reach each other.
    cuts: Mutex<BTreeSet<(RegionId, RegionId)>>,
    /// A region whose messages carry a format version that no other region can read yet.
    upgraded: Mutex<Option<RegionId>>,
    bottlenecks: Mutex<BTreeMap<(RegionId, RegionId), Bottleneck>>,
    filter: Mutex<Option<Filter>>,
    shared_networks: Mutex<BTreeMap<u128, Arc<SharedNetwork>>>,
}

impl RegionLinks {
    pub fn new(world: Arc<World>) -> Arc<RegionLinks> {
        Arc::new(RegionLinks {
            world,
            endpoints: Mutex::default(),
            cuts: Mutex::default(),
            upgraded: Mutex::default(),
            bottlenecks: Mutex::default(),
            filter: Mutex::default(),
            shared_networks: Mutex::default(),
        })
    }

    /// Returns the network of the shared cluster with this id.
    pub fn shared_network(self: &Arc<RegionLinks>, cluster: u128) -> Arc<SharedNetwork> {
        let new = || Arc::new(SharedNetwork::new(self.world.clone(), Arc::downgrade(self)));
        self.shared_networks.lock().entry(cluster).or_insert_with(new).clone()
    }

    pub fn is_cut(&self, from: RegionId, to: RegionId) -> bool {
        self.cuts.lock().contains(&(from, to))
    }

    /// Connects a newly started node process to the other regions.
    pub fn connect(
        self: &Arc<RegionLinks>,
        region: RegionId,
        node: NodeId,
        environment: Environment,
    ) -> Arc<dyn Regions> {
        self.endpoints.lock().insert((region, node), Endpoint { environment, handler: None, linked: BTreeSet::new() });
        Arc::new(NodeLinks { links: self.clone(), region, node })
    }

    pub fn disconnect(&self, region: RegionId, node: NodeId) {
        self.endpoints.lock().remove(&(region, node));
    }

    /// Cuts the link between two regions in both directions.
    pub fn cut(&self, one: RegionId, other: RegionId) {
        self.cuts.lock().extend([(one, other), (other, one)]);
    }

    /// Makes a region send its messages in an unknown format version, as a later release might, until `heal_all` is
    /// called.
    pub fn upgrade(&self, region: RegionId) {
        *self.upgraded.lock() = Some(region);
    }

    /// Limits the bandwidth for requests from one region to another, until `heal_all` is called. Responses are not
    /// limited.
    pub fn limit(&self, from: RegionId, to: RegionId, bytes_per_s: u64) {
        self.bottlenecks.lock().insert((from, to), Bottleneck { bytes_per_s, busy_until: Instant::now() });
    }

    /// Installs `filter`, which sees every later message and may drop it.
    pub fn filter(&self, filter: Filter) {
        *self.filter.lock() = Some(filter);
    }

    /// Waits for as long as the message takes to transmit at the link's bandwidth limit. The message uses bandwidth
    /// even if its sender times out, like bytes in a socket buffer.
    async fn transmit(&self, from: RegionId, to: RegionId, bytes: usize) {
        let sent_at = self.bottlenecks.lock().get_mut(&(from, to)).map(|link| {
            let duration = Duration::from_micros(bytes as u64 * 1_000_000 / link.bytes_per_s);
            link.busy_until = link.busy_until.max(Instant::now()) + duration;
            link.busy_until
        });
        if let Some(sent_at) = sent_at {
            tokio::time::sleep_until(sent_at).await;
        }
    }

    pub fn heal_all(&self) {
        self.bottlenecks.lock().clear();
        self.upgraded.lock().take();
        self.cuts.lock().clear();
    }

    /// Simulates the one-way latency of a message. Returns `false` if the message is lost.
    async fn propagate(&self, from: RegionId, to: RegionId) -> bool {
        let (delay, is_lost) = self.world.with_rng(|rng| (rng.between(DELAY.0, DELAY.1), rng.chance(LOSS_PER_MILLE)));
        tokio::time::sleep(delay).await;
        !is_lost && !self.is_cut(from, to)
    }

    /// Runs the message handler as a task on a random node of region `to`. Returns `None` if no node there accepts
    /// messages from the sending region.
    fn deliver(&self, from: RegionId, to: RegionId, body: Bytes) -> Option<oneshot::Receiver<Result<Bytes, String>>> {
        let endpoints = self.endpoints.lock();
        let listens = |endpoint: &Endpoint| endpoint.handler.is_some() && endpoint.linked.contains(&from);
        let nodes = endpoints.range((to, NodeId(0))..=(to, NodeId(u64::MAX))).map(|(_, endpoint)| endpoint);
        let nodes: Vec<&Endpoint> = nodes.filter(|endpoint| listens(endpoint)).collect();
        let endpoint = nodes.get(self.world.with_rng(|rng| rng.below(nodes.len() as u64)) as usize)?;
        let handler = endpoint.handler.clone()?;
        let (answer, answered) = oneshot::channel();
        let answering = async move {
            // The caller may have timed out and dropped the receiver.
            let _ = answer.send(handler.handle(from, body).await);
        };
        endpoint.environment.tasks.spawn("region message", Box::pin(answering));
        Some(answered)
    }
}

struct NodeLinks {
    links: Arc<RegionLinks>,
    region: RegionId,
    node: NodeId,
}

impl Regions for NodeLinks {
    fn call(&self, to: RegionId, body: Bytes, deadline: Duration) -> BoxFuture<'static, Result<Bytes, RegionError>> {
        let (links, from) = (self.links.clone(), self.region);
        let body = if *links.upgraded.lock() == Some(from) { [&[u8::MAX], &body[1..]].concat().into() } else { body };
        Box::pin(async move {
            let attempt = async {
                let passes = links.filter.lock().as_mut().is_none_or(|filter| filter(from, to, &body));
                links.transmit(from, to, body.len()).await;
                if !passes || !links.propagate(from, to).await {
                    return std::future::pending().await;
                }
                if links.world.with_rng(|rng| rng.chance(DUPLICATE_PER_MILLE)) {
                    let (late, body) = (links.clone(), body.clone());
                    tokio::spawn(async move {
                        if late.propagate(from, to).await {
                            late.deliver(from, to, body);
                        }
                    });
                }
                let unreachable = |reason: &str| RegionError::Unreachable(to, reason.to_owned());
                let answered = links.deliver(from, to, body).ok_or_else(|| unreachable("connection refused"))?;
                let answer = answered.await.map_err(|_| unreachable("connection reset"))?;
                if !links.propagate(to, from).await {
                    return std::future::pending().await;
                }
                answer.map_err(|reason| RegionError::Refused(to, reason))
            };
            tokio::time::timeout(deadline, attempt).await.unwrap_or(Err(RegionError::TimedOut(to)))
        })
    }

    fn serve(&self, handler: Arc<dyn RegionHandler>) {
        if let Some(endpoint) = self.links.endpoints.lock().get_mut(&(self.region, self.node)) {
            endpoint.handler = Some(handler);
        }
    }

    fn link(&self, regions: Vec<RegionAddress>) {
        if let Some(endpoint) = self.links.endpoints.lock().get_mut(&(self.region, self.node)) {
            endpoint.linked = regions.into_iter().map(|region| region.id).collect();
        }
    }
}
