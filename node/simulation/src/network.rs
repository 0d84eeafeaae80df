//! The simulated network between the nodes of a cluster. It delays, drops, duplicates and reorders messages, and can be
//! partitioned.

use crate::world::World;
use bytes::Bytes;
use parking_lot::Mutex;
use stator_environment::{BoxFuture, Environment, Handler, Network, NetworkError, Service};
use stator_item::{NodeId, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::sync::oneshot;

/// Time without a ping response after which the real transport closes a connection and fails all calls on it.
const PING_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The zones of a cluster that has any. The nodes take turns in the order of their ids.
const ZONES: [&str; 3] = ["a", "b", "c"];

/// The latency, loss and duplication rates of the simulated network.
#[derive(Clone, Debug)]
pub struct NetworkConditions {
    pub delay_min: Duration,
    pub delay_max: Duration,
    /// Whether one message in a hundred takes twenty times as long.
    pub has_stragglers: bool,
    pub loss_per_mille: u64,
    /// Probability, in thousandths, that a request is delivered twice. Client commands forwarded to a leader are never
    /// duplicated. Neither are responses, because every transport ignores a duplicate response.
    pub duplicate_per_mille: u64,
    /// Probability, in thousandths, that a dropped request is still delivered when the network heals, long after its
    /// sender has timed out.
    pub late_per_mille: u64,
}

impl Default for NetworkConditions {
    fn default() -> NetworkConditions {
        NetworkConditions {
            delay_min: Duration::from_micros(200),
            delay_max: Duration::from_millis(4),
            has_stragglers: true,
            loss_per_mille: 5,
            duplicate_per_mille: 5,
            late_per_mille: 0,
        }
    }
}

struct Endpoint {
    environment: Environment,
    handlers: BTreeMap<u8, Arc<dyn Handler>>,
}

/// A step in the processing of a request between two nodes. Tests use it to inject a fault at exactly that step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestPhase {
    /// The request has reached the receiver, which has not handled it yet.
    Arrived,
    /// The receiver has handled the request, but has not sent the response yet.
    Handled,
}

/// A callback that gets the sender, receiver and service of a request at each step of its processing.
pub type RequestObserver = Arc<dyn Fn(NodeId, NodeId, Service, RequestPhase) + Send + Sync>;

/// A callback that returns the delay for log entries that are sent to a replica.
pub type AppendDelay = Arc<dyn Fn(ReplicaId) -> Option<Duration> + Send + Sync>;

/// A callback that returns the additional delay of a message from one node to another, or `None` if it is dropped.
pub type Routes = Arc<dyn Fn(NodeId, NodeId) -> Option<Duration> + Send + Sync>;

/// A request's sender, service and body.
type Request = (NodeId, Service, Bytes);

/// The simulated network between all nodes of a cluster.
pub struct SimulatedNetwork {
    world: Arc<World>,
    conditions: Mutex<NetworkConditions>,
    /// The time that a round trip between two zones takes longer. `None` if the nodes have no zones.
    zone_round_trip: Mutex<Option<Duration>>,
    /// One-way network partitions: messages from the first node do not reach the second.
    cuts: Mutex<BTreeSet<(NodeId, NodeId)>>,
    endpoints: Mutex<BTreeMap<NodeId, Endpoint>>,
    /// Requests that are held back until the network heals, by receiver.
    late: Mutex<BTreeMap<NodeId, Vec<Request>>>,
    dropped: Mutex<u64>,
    observer: Mutex<Option<RequestObserver>>,
    append_delay: Mutex<Option<AppendDelay>>,
    routes: Mutex<Option<Routes>>,
}

impl SimulatedNetwork {
    pub fn new(world: Arc<World>, conditions: NetworkConditions) -> Arc<SimulatedNetwork> {
        Arc::new(SimulatedNetwork {
            world,
            conditions: Mutex::new(conditions),
            zone_round_trip: Mutex::default(),
            cuts: Mutex::new(BTreeSet::new()),
            endpoints: Mutex::new(BTreeMap::new()),
            late: Mutex::default(),
            dropped: Mutex::new(0),
            observer: Mutex::default(),
            append_delay: Mutex::default(),
            routes: Mutex::default(),
        })
    }

    /// Connects a newly started node process, and discards the handlers of the node's previous process.
    pub fn connect(self: &Arc<SimulatedNetwork>, node: NodeId, environment: Environment) -> Arc<dyn Network> {
        self.endpoints.lock().insert(node, Endpoint { environment, handlers: BTreeMap::new() });
        Arc::new(NodeNetwork { network: self.clone(), node })
    }

    /// Disconnects a node and removes its handlers.
    pub fn disconnect(&self, node: NodeId) {
        self.endpoints.lock().remove(&node);
        // Discard the requests held back for this node, because its connections end with its process.
        self.late.lock().remove(&node);
    }

    /// Puts the nodes in three zones that are `round_trip` apart. The first call must precede the start of any node.
    pub fn set_zones(&self, round_trip: Duration) {
        *self.zone_round_trip.lock() = Some(round_trip);
    }

    /// Returns the node's zone, which is empty unless [`set_zones`](Self::set_zones) was called.
    pub fn zone_of(&self, node: NodeId) -> &'static str {
        self.zone_round_trip.lock().map_or("", |_| ZONES[(node.0 as usize + ZONES.len() - 1) % ZONES.len()])
    }

    /// Makes this network depend on the cuts and distances of others.
    pub fn set_routes(&self, routes: Routes) {
        *self.routes.lock() = Some(routes);
    }

    fn route(&self, from: NodeId, to: NodeId) -> Option<Duration> {
        self.routes.lock().as_ref().map_or(Some(Duration::ZERO), |routes| routes(from, to))
    }

    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cuts.lock().contains(&(from, to))
    }

    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.cuts.lock().insert((from, to));
    }

    pub fn heal(&self, from: NodeId, to: NodeId) {
        self.cuts.lock().remove(&(from, to));
    }

    pub fn heal_all(&self) {
        self.cuts.lock().clear();
        self.append_delay.lock().take();
        let late = std::mem::take(&mut *self.late.lock());
        for (to, requests) in late {
            requests.into_iter().for_each(|(from, service, body)| drop(self.deliver(from, to, service, body)));
        }
    }

    /// Delays log entries until `heal_all` is called. Heartbeats are not delayed, so a slow partition keeps its leader.
    pub fn delay_appends(&self, delay: AppendDelay) {
        *self.append_delay.lock() = Some(delay);
    }

    fn append_delay(&self, service: Service, body: &Bytes) -> Option<Duration> {
        let delay = self.append_delay.lock().clone().filter(|_| service == Service::Raft)?;
        stator_consensus::append_receivers(body).filter_map(|replica| delay(replica)).max()
    }

    pub fn set_conditions(&self, conditions: NetworkConditions) {
        *self.conditions.lock() = conditions;
    }

    /// Returns the number of messages dropped by network partitions or random loss. A fault that dropped none had no
    /// effect.
    pub fn dropped(&self) -> u64 {
        *self.dropped.lock()
    }

    /// Sets the callback that is notified of each processing step of every request. `None` removes it.
    pub fn observe(&self, observe: Option<RequestObserver>) {
        *self.observer.lock() = observe;
    }

    fn notify_observer(&self, from: NodeId, to: NodeId, service: Service, phase: RequestPhase) {
        let observer = self.observer.lock().clone();
        if let Some(observer) = observer {
            observer(from, to, service, phase);
        }
    }

    /// Simulates the one-way latency of a message. Returns `false` if the message is lost.
    async fn propagate(&self, from: NodeId, to: NodeId) -> bool {
        let conditions = self.conditions.lock().clone();
        let (delay, is_lost) = self.world.with_rng(|rng| {
            let delay = rng.between(conditions.delay_min, conditions.delay_max);
            let factor = if conditions.has_stragglers && rng.chance(10) { 20 } else { 1 };
            (delay * factor, rng.chance(conditions.loss_per_mille))
        });
        let is_far = self.zone_of(from) != self.zone_of(to);
        let distance = self.zone_round_trip.lock().filter(|_| is_far).unwrap_or_default() / 2;
        tokio::time::sleep(delay + distance + self.route(from, to).unwrap_or_default()).await;
        let arrives = !is_lost && !self.is_cut(from, to) && self.route(from, to).is_some();
        if !arrives {
            *self.dropped.lock() += 1;
        }
        arrives
    }

    /// Holds back a dropped request for late delivery, with the probability `late_per_mille`.
    fn hold_back(&self, to: NodeId, request: Request) {
        let per_mille = self.conditions.lock().late_per_mille;
        if per_mille > 0 && self.endpoints.lock().contains_key(&to) && self.world.with_rng(|rng| rng.chance(per_mille))
        {
            self.late.lock().entry(to).or_default().push(request);
        }
    }

    /// Runs the receiver's handler for a message as a task of the receiver. Returns `None` if the receiver is not
    /// connected.
    fn deliver(
        &self,
        from: NodeId,
        to: NodeId,
        service: Service,
        body: Bytes,
    ) -> Option<oneshot::Receiver<Result<Bytes, String>>> {
        let endpoints = self.endpoints.lock();
        let endpoint = endpoints.get(&to)?;
        let handler = endpoint.handlers.get(&(service as u8)).cloned();
        let (answer, answered) = oneshot::channel();
        endpoint.environment.tasks.spawn(
            "message",
            Box::pin(async move {
                let result = match handler {
                    Some(handler) => handler.handle(from, body).await,
                    None => Err("no handler for this service".to_owned()),
                };
                // The caller may have timed out and dropped the receiver.
                let _ = answer.send(result);
            }),
        );
        Some(answered)
    }
}

/// Waits for the ping timeout, then returns the error that a caller sees when its request or the response was lost.
async fn lost(to: NodeId) -> Result<Bytes, NetworkError> {
    tokio::time::sleep(PING_TIMEOUT).await;
    Err(NetworkError::Unreachable(to, "the connection timed out".to_owned()))
}

struct NodeNetwork {
    network: Arc<SimulatedNetwork>,
    node: NodeId,
}

impl Network for NodeNetwork {
    fn call(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, NetworkError>> {
        let (network, from) = (self.network.clone(), self.node);
        Box::pin(async move {
            let attempt = async {
                if let Some(delay) = network.append_delay(service, &body) {
                    tokio::time::sleep(delay).await;
                }
                if from != to && !network.propagate(from, to).await {
                    network.hold_back(to, (from, service, body));
                    return lost(to).await;
                }
                network.notify_observer(from, to, service, RequestPhase::Arrived);
                let conditions = network.conditions.lock().clone();
                // Do not duplicate client commands that are forwarded to a leader, because the real transport never
                // does. Raft messages may be duplicated, because Raft must tolerate that.
                let may_duplicate = from != to && service != Service::Forward;
                if may_duplicate && network.world.with_rng(|rng| rng.chance(conditions.duplicate_per_mille)) {
                    network.deliver(from, to, service, body.clone());
                }
                let Some(answered) = network.deliver(from, to, service, body) else {
                    return Err(NetworkError::NotSent(to, "connection refused".to_owned()));
                };
                // The receiver's task was dropped, so the node crashed while handling the message and its connections
                // broke.
                let Ok(answer) = answered.await else {
                    return Err(NetworkError::Unreachable(to, "connection reset".to_owned()));
                };
                network.notify_observer(from, to, service, RequestPhase::Handled);
                if from != to && !network.propagate(to, from).await {
                    return lost(to).await;
                }
                answer.map_err(|reason| NetworkError::Refused(to, reason))
            };
            match tokio::time::timeout(deadline, attempt).await {
                Ok(result) => result,
                Err(_) => Err(NetworkError::TimedOut(to)),
            }
        })
    }

    fn serve(&self, service: Service, handler: Arc<dyn Handler>) {
        if let Some(endpoint) = self.network.endpoints.lock().get_mut(&self.node) {
            endpoint.handlers.insert(service as u8, handler);
        }
    }

    fn register_peer(&self, _node: NodeId, _address: &str) {}
}
