//! State shared by all simulated nodes: the random generator, the event trace, and the running processes.

use parking_lot::Mutex;
use stator_environment::{Clock, Environment, Random};
use stator_item::NodeId;
use stator_workloads::Delivery;
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::{
    runtime::{Builder, RngSeed, Runtime},
    time::Instant,
};

use crate::{
    clock::SimulatedClock,
    functions::{Call, DeliveryLog},
    tasks::{Incarnation, NodeTasks},
};

/// A SplitMix64 random generator (Steele, Lea and Flood, 2014). It is small, fast, and good enough to pick faults.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a random number in `0..end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.next_u64() % end }
    }

    /// Returns `true` with a probability of `per_mille` / 1000.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1_000) < per_mille
    }

    /// Returns a random duration from `min` to `max` inclusive, with microsecond resolution.
    pub fn between(&mut self, min: Duration, max: Duration) -> Duration {
        let span = max.saturating_sub(min).as_micros() as u64;
        min + Duration::from_micros(self.below(span + 1))
    }
}

/// The services that nodes start only for their workloads, so that they change no other run.
#[derive(Clone, Copy, Default)]
pub(crate) struct OptionalServices {
    /// The grace period of the objects' garbage collector, or `None` if nodes serve no buckets.
    pub object_grace_period: Option<Duration>,
    pub has_cluster_backups: bool,
    pub has_user_pools: bool,
}

pub struct World {
    started: Instant,
    rng: Mutex<Rng>,
    /// The event trace. `None` if tracing is disabled.
    trace: Option<Mutex<Vec<String>>>,
    incarnations: Mutex<BTreeMap<NodeId, Arc<Incarnation>>>,
    all_incarnations: Mutex<Vec<(NodeId, Arc<Incarnation>)>>,
    deliveries: Mutex<DeliveryLog>,
    calls: Mutex<BTreeMap<String, Vec<Call>>>,
    /// The request id of each asynchronous call in the `events` workload, by the name of its message.
    pub(crate) invocations: Mutex<BTreeMap<String, Vec<String>>>,
    /// The lines of the imports' error logs, by log stream.
    pub(crate) error_logs: Mutex<BTreeMap<String, Vec<String>>>,
    /// Whether nodes start as with `--allow-faults`.
    pub(crate) allows_faults: AtomicBool,
    pub(crate) services: Mutex<OptionalServices>,
    /// The body of the last mail to each address.
    pub(crate) mails: Mutex<BTreeMap<String, String>>,
}

impl World {
    /// Creates a world whose randomness is determined by `seed`. Must be called inside the simulation's runtime.
    pub fn new(seed: u64, keep_trace: bool) -> Arc<World> {
        Arc::new(World {
            started: Instant::now(),
            rng: Mutex::new(Rng::new(seed)),
            trace: keep_trace.then(Mutex::default),
            incarnations: Mutex::new(BTreeMap::new()),
            all_incarnations: Mutex::default(),
            deliveries: Mutex::default(),
            calls: Mutex::default(),
            invocations: Mutex::default(),
            error_logs: Mutex::default(),
            allows_faults: AtomicBool::new(false),
            services: Mutex::default(),
            mails: Mutex::default(),
        })
    }

    /// Returns the simulated time since the start of the run.
    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Calls the closure with the random generator that the whole simulation shares.
    pub fn with_rng<T>(&self, with_rng: impl FnOnce(&mut Rng) -> T) -> T {
        with_rng(&mut self.rng.lock())
    }

    /// Records an event in the trace. Two runs with the same seed must record the same events at the same times.
    pub fn trace_event(&self, event: impl FnOnce() -> String) {
        if let Some(trace) = &self.trace {
            let line = format!("{:>12.6} {}", self.now().as_secs_f64(), event());
            trace.lock().push(line);
        }
    }

    /// Records that a stream record was delivered to a function.
    pub fn record_delivery(&self, function: &str, delivery: Delivery) {
        self.trace_event(|| format!("{function} received {delivery:?}"));
        self.deliveries.lock().entry(function.to_owned()).or_default().push(delivery);
    }

    /// Returns the stream records delivered to a function, in order.
    pub fn deliveries(&self, function: &str) -> Vec<Delivery> {
        self.deliveries.lock().get(function).cloned().unwrap_or_default()
    }

    pub fn record_call(&self, function: &str, call: Call) {
        self.calls.lock().entry(function.to_owned()).or_default().push(call);
    }

    /// Returns the calls of a function in order. Calls are recorded only for functions whose name selects a fixed
    /// behaviour.
    pub fn calls(&self, function: &str) -> Vec<Call> {
        self.calls.lock().get(function).cloned().unwrap_or_default()
    }

    /// Returns the lines of the event trace, or none if tracing is disabled.
    pub fn trace_lines(&self) -> Vec<String> {
        self.trace.as_ref().map(|trace| trace.lock().clone()).unwrap_or_default()
    }

    /// Starts a new process for a node, and kills the tasks of its previous process.
    pub fn start_incarnation(
        self: &Arc<World>,
        node: NodeId,
        clock: Arc<SimulatedClock>,
    ) -> (Arc<Incarnation>, Environment) {
        let incarnation = Incarnation::new();
        self.all_incarnations.lock().push((node, incarnation.clone()));
        if let Some(former) = self.incarnations.lock().insert(node, incarnation.clone()) {
            former.end();
        }
        let seed = self.with_rng(Rng::next_u64);
        let environment = Environment {
            clock: clock as Arc<dyn Clock>,
            random: Arc::new(NodeRandom(Mutex::new(Rng::new(seed)))),
            tasks: Arc::new(NodeTasks::new(incarnation.clone())),
            discards: Default::default(),
            budget: Arc::default(),
        };
        (incarnation, environment)
    }

    /// Returns the panic messages of all nodes, including those from before their restarts.
    pub fn panics(&self) -> Vec<String> {
        let incarnations = self.all_incarnations.lock();
        let of = |(node, incarnation): &(NodeId, Arc<Incarnation>)| {
            let node = *node;
            incarnation.panics().into_iter().map(move |message| format!("node {node} panicked: {message}"))
        };
        incarnations.iter().flat_map(of).collect()
    }

    /// Returns the node's current process, or `None` if the node is down.
    pub fn incarnation(&self, node: NodeId) -> Option<Arc<Incarnation>> {
        self.incarnations.lock().get(&node).filter(|incarnation| incarnation.is_alive()).cloned()
    }

    /// Kills a node: none of its tasks is polled again.
    pub fn kill(&self, node: NodeId) {
        let incarnation = self.incarnations.lock().remove(&node);
        if let Some(incarnation) = incarnation {
            incarnation.end();
        }
    }
}

/// A node's own random generator, so that one node's draws do not affect another node's sequence.
struct NodeRandom(Mutex<Rng>);

impl Random for NodeRandom {
    fn fill(&self, bytes: &mut [u8]) {
        let mut rng = self.0.lock();
        for chunk in bytes.chunks_mut(8) {
            let random = rng.next_u64().to_le_bytes();
            chunk.copy_from_slice(&random[..chunk.len()]);
        }
    }
}

/// Creates a single-threaded runtime with simulated time, whose random choices are derived from the seed.
pub fn runtime(seed: u64) -> Runtime {
    Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("building a runtime without I/O cannot fail")
}
