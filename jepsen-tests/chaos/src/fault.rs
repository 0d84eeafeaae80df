//! The interface of faults: a fault is injected into a cluster, healed and described, and gives evidence that it had an
//! effect.

mod clock;
mod command;
mod corrupt;
mod disk;
mod kind;
mod membership;
mod network;
mod pair;
mod power;
mod process;
mod resize;

pub(crate) use command::run_command;
pub use kind::{FaultName, Kind, Requirement};
pub(crate) use resize::Resize;

use crate::{cluster::Cluster, error::Error, rng::SharedRng};
use stator_workloads::client::BoxFuture;
use std::time::Duration;

/// A single injection of a fault. Each instance is used only once.
pub trait Fault: Send {
    /// Describes the fault and the nodes it affects. Only meaningful after `inject`.
    fn describe(&self) -> String;

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>>;

    /// Undoes the fault, and waits until the affected nodes serve requests again.
    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>>;

    /// Returns evidence that the fault had an effect, or `None` if there is none. Called after `heal`.
    fn evidence(&self) -> Option<String>;

    /// Returns descriptions of any incorrect node behavior that was observed under this fault.
    fn findings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns how long the fault stays active before it is healed.
    fn active_duration(&self, rng: &SharedRng) -> Duration {
        rng.between(Duration::from_secs(3), Duration::from_secs(7))
    }
}

/// Selects the nodes that a fault affects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    One,
    /// The node that leads the most partitions.
    Leader,
    /// The largest set of nodes that can fail without the loss of a majority.
    Minority,
    Majority,
    All,
}

impl Target {
    /// Chooses the affected nodes and returns their indexes.
    fn choose(self, cluster: &Cluster, rng: &SharedRng) -> Vec<usize> {
        let mut members = cluster.members();
        let minority = members.len().saturating_sub(1) / 2;
        // Skip stopped nodes, which cannot be paused or killed. In a combined fault, the other fault may have stopped
        // some.
        members.retain(|index| cluster.nodes[*index].process.pid().is_some());
        match self {
            Target::One => rng.pick_some(&members, 1),
            Target::Leader => cluster.leader().map_or_else(|| rng.pick_some(&members, 1), |leader| vec![leader]),
            Target::Minority => rng.pick_some(&members, minority.max(1)),
            Target::Majority => rng.pick_some(&members, minority + 1),
            Target::All => members,
        }
    }

    /// Chooses a single affected node and returns its index.
    fn choose_one(self, cluster: &Cluster, rng: &SharedRng) -> usize {
        self.choose(cluster, rng).first().copied().unwrap_or(0)
    }
}

/// Formats node indexes for users, numbered from 1: `node 2`, `nodes 1 and 3`.
pub(crate) fn format_nodes(indexes: &[usize]) -> String {
    let mut numbers: Vec<usize> = indexes.iter().map(|index| index + 1).collect();
    numbers.sort_unstable();
    let numbers: Vec<String> = numbers.iter().map(usize::to_string).collect();
    match &numbers[..] {
        [one] => format!("node {one}"),
        [most @ .., last] if !most.is_empty() => format!("nodes {} and {last}", most.join(", ")),
        _ => "no node".to_owned(),
    }
}
