//! The world that all simulated nodes share: its randomness, its trace, and which nodes run.

use parking_lot::Mutex;
use stator_environment::{Clock, Environment, Random};
use stator_item::NodeId;
use stator_workloads::Delivery;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

use crate::{
    clock::SimulatedClock,
    functions::{Call, Notes},
    tasks::{Life, NodeTasks},
};

/// SplitMix64 (Steele, Lea and Flood, 2014): small, fast, and good enough to pick faults.
#[derive(Clone, Debug)]
pub struct Dice(u64);

impl Dice {
    pub fn new(seed: u64) -> Dice {
        Dice(seed)
    }

    pub fn throw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number from 0 to below `end`.
    pub fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.throw() % end }
    }

    /// True in `per_mille` of a thousand throws.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1_000) < per_mille
    }

    /// A duration between the two, in microseconds.
    pub fn between(&mut self, least: Duration, most: Duration) -> Duration {
        let span = most.saturating_sub(least).as_micros() as u64;
        least + Duration::from_micros(self.below(span + 1))
    }
}

pub struct World {
    started: Instant,
    dice: Mutex<Dice>,
    /// What happened, if somebody has asked for it.
    trace: Option<Mutex<Vec<String>>>,
    lives: Mutex<BTreeMap<NodeId, Arc<Life>>>,
    every_life: Mutex<Vec<(NodeId, Arc<Life>)>>,
    notes: Mutex<Notes>,
    calls: Mutex<BTreeMap<String, Vec<Call>>>,
    /// The lines of the error logs of imports, by their streams.
    pub(crate) error_logs: Mutex<BTreeMap<String, Vec<String>>>,
}

impl World {
    /// A world that unfolds from `seed`. Must be made inside the simulation's runtime.
    pub fn new(seed: u64, keep_lines: bool) -> Arc<World> {
        Arc::new(World {
            started: Instant::now(),
            dice: Mutex::new(Dice::new(seed)),
            trace: keep_lines.then(Mutex::default),
            lives: Mutex::new(BTreeMap::new()),
            every_life: Mutex::default(),
            notes: Mutex::default(),
            calls: Mutex::default(),
            error_logs: Mutex::default(),
        })
    }

    /// Simulated time since the beginning.
    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Throws the world's dice.
    pub fn throw<T>(&self, throw: impl FnOnce(&mut Dice) -> T) -> T {
        throw(&mut self.dice.lock())
    }

    /// Notes an event. Two runs of one seed must note the same events at the same times.
    pub fn note(&self, event: impl FnOnce() -> String) {
        if let Some(trace) = &self.trace {
            let line = format!("{:>12.6} {}", self.now().as_secs_f64(), event());
            trace.lock().push(line);
        }
    }

    /// A function was called with that.
    pub fn note_delivery(&self, function: &str, delivery: Delivery) {
        self.note(|| format!("{function} sees {delivery:?}"));
        self.notes.lock().entry(function.to_owned()).or_default().push(delivery);
    }

    /// What a function was called with, in order.
    pub fn deliveries(&self, function: &str) -> Vec<Delivery> {
        self.notes.lock().get(function).cloned().unwrap_or_default()
    }

    pub fn note_call(&self, function: &str, call: Call) {
        self.calls.lock().entry(function.to_owned()).or_default().push(call);
    }

    /// The calls of a function whose name says how they go, in order.
    pub fn calls(&self, function: &str) -> Vec<Call> {
        self.calls.lock().get(function).cloned().unwrap_or_default()
    }

    /// The events as text, if they were kept.
    pub fn lines(&self) -> Vec<String> {
        self.trace.as_ref().map(|trace| trace.lock().clone()).unwrap_or_default()
    }

    /// Begins a new life of a node: what it started before is gone.
    pub fn begin_life(self: &Arc<World>, node: NodeId, clock: Arc<SimulatedClock>) -> (Arc<Life>, Environment) {
        let life = Life::new();
        self.every_life.lock().push((node, life.clone()));
        if let Some(former) = self.lives.lock().insert(node, life.clone()) {
            former.end();
        }
        let seed = self.throw(Dice::throw);
        let environment = Environment {
            clock: clock as Arc<dyn Clock>,
            random: Arc::new(NodeRandom(Mutex::new(Dice::new(seed)))),
            tasks: Arc::new(NodeTasks::new(life.clone())),
        };
        (life, environment)
    }

    /// Mistakes in the program that any node met.
    pub fn panics(&self) -> Vec<String> {
        let lives = self.every_life.lock();
        let of = |(node, life): &(NodeId, Arc<Life>)| {
            let node = *node;
            life.panics().into_iter().map(move |said| format!("node {node} panicked: {said}"))
        };
        lives.iter().flat_map(of).collect()
    }

    /// The node's present life, if it has one.
    pub fn life(&self, node: NodeId) -> Option<Arc<Life>> {
        self.lives.lock().get(&node).filter(|life| life.is_alive()).cloned()
    }

    /// Kills a node: none of its tasks is polled again.
    pub fn kill(&self, node: NodeId) {
        let life = self.lives.lock().remove(&node);
        if let Some(life) = life {
            life.end();
        }
    }
}

/// A node's own randomness, so that one node's throws do not shift another's.
struct NodeRandom(Mutex<Dice>);

impl Random for NodeRandom {
    fn fill(&self, bytes: &mut [u8]) {
        let mut dice = self.0.lock();
        for chunk in bytes.chunks_mut(8) {
            let random = dice.throw().to_le_bytes();
            chunk.copy_from_slice(&random[..chunk.len()]);
        }
    }
}
