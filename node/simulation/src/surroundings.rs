//! The world as the clients of one run see it: they know how far the faults of that run can set the cluster's time ahead.

use crate::{clock::right_wall_ms, faults::Fault, swarm::Mix, world::World};
use stator_workloads::{BoxFuture, Surroundings};
use std::{sync::Arc, time::Duration};

pub struct RunSurroundings {
    world: Arc<World>,
    /// Of the fastest clock.
    rate: f64,
    /// All jumps ahead together. They may all be of one clock, and the cluster follows one clock while it hears only two. A wrong month
    /// does not count: the other of the two is always nearer to the time so far.
    jumps_ms: u64,
}

impl RunSurroundings {
    pub fn new(world: Arc<World>, mix: &Mix) -> RunSurroundings {
        let ahead_ms = mix.faults.iter().filter_map(|planned| match planned.fault {
            Fault::Jump(_, by_ms) | Fault::AllClocks(by_ms) => u64::try_from(by_ms).ok(),
            _ => None,
        });
        RunSurroundings { world, rate: mix.clock_rates.iter().copied().fold(1.0, f64::max), jumps_ms: ahead_ms.sum() }
    }

    /// The latest second since 1970 that a node's clock may show at this time of the run.
    pub fn latest_s_at(&self, time: Duration) -> i64 {
        // Nodes round to milliseconds when they work out each other's clocks.
        let fastest = time.mul_f64(self.rate) + Duration::from_millis(5);
        (right_wall_ms(fastest) + self.jumps_ms) as i64 / 1_000
    }
}

impl Surroundings for RunSurroundings {
    fn random_below(&self, end: u64) -> u64 {
        self.world.random_below(end)
    }

    fn now_us(&self) -> u64 {
        self.world.now_us()
    }

    fn wall_s(&self) -> i64 {
        self.world.wall_s()
    }

    fn latest_s(&self) -> i64 {
        self.latest_s_at(self.world.now())
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.world.sleep(duration)
    }
}
