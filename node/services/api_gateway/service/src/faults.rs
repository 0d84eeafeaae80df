//! Injects random faults into three real nodes on paused time, for the tests of limits and of connections.
//!
//! `STATOR_SEEDS` sets the number of runs of each test, and `STATOR_SEED` the first seed.

use stator_environment::Random;
use stator_item::NodeId;
use stator_testkit::{Loss, SeededRandom, simulate};
use stator_testkit_nodes::TestNodes;
use std::{ops::Range, sync::Arc, time::Duration};

pub const NODES: [u64; 3] = [1, 2, 3];

/// Runs `test` for each seed.
pub fn for_each_seed(test: impl AsyncFn(Arc<SeededRandom>)) {
    stator_api_gateway_model::state::register();
    let variable = |name| std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(1_u64);
    let first = variable("STATOR_SEED");
    for seed in first..first + variable("STATOR_SEEDS") {
        println!("STATOR_SEED={seed}");
        simulate(seed, test(SeededRandom::new(seed)));
    }
}

pub fn random_ms(random: &dyn Random, range: Range<u64>) -> Duration {
    Duration::from_millis(range.start + random.next_u64() % (range.end - range.start))
}

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    Kill(u64),
    KillAllBut(u64),
    /// Messages wait until the node reconnects.
    Isolate(u64),
    /// The third node reaches both.
    CutLink(u64, u64),
    /// The node can call the others, but they cannot call it, as with a wrong firewall rule.
    BlockInbound(u64),
    BlockOutbound(u64),
    /// The node's calls take effect, but it gets no responses.
    LoseResponsesTo(u64),
    /// This percentage of all responses is lost.
    LoseResponses(u64),
}

impl Fault {
    /// Returns a fault of each kind, in random order and on random nodes.
    pub fn shuffled(random: &dyn Random) -> Vec<Fault> {
        let node = || 1 + random.next_u64() % 3;
        let end = node();
        let mut faults = vec![
            Fault::Kill(node()),
            Fault::KillAllBut(node()),
            Fault::Isolate(node()),
            Fault::CutLink(end, 1 + end % 3),
            Fault::BlockInbound(node()),
            Fault::BlockOutbound(node()),
            Fault::LoseResponsesTo(node()),
            Fault::LoseResponses(1 + random.next_u64() % 20),
        ];
        faults.sort_by_cached_key(|_| random.next_u64());
        faults
    }

    /// Returns the node that keeps running but hears from no other, if there is one.
    pub fn node_without_majority(self) -> Option<u64> {
        match self {
            Fault::KillAllBut(id) | Fault::Isolate(id) | Fault::BlockOutbound(id) | Fault::LoseResponsesTo(id) => {
                Some(id)
            }
            Fault::Kill(_) | Fault::CutLink(..) | Fault::BlockInbound(_) | Fault::LoseResponses(_) => None,
        }
    }

    pub fn inject<S>(self, nodes: &mut TestNodes<S>, random: &Arc<SeededRandom>) {
        println!("{self:?}");
        match self {
            Fault::Kill(id) => nodes.kill(id),
            Fault::KillAllBut(id) => NODES.into_iter().filter(|other| *other != id).for_each(|other| nodes.kill(other)),
            Fault::Isolate(id) => nodes.network.set_isolated([NodeId(id)]),
            _ => {
                let random = random.clone();
                nodes.network.set_loss(move |from, to| self.loss([from.0, to.0], &*random).filter(|_| from != to));
            }
        }
    }

    fn loss(self, [from, to]: [u64; 2], random: &dyn Random) -> Option<Loss> {
        match self {
            Fault::CutLink(a, b) if [from, to] == [a, b] || [from, to] == [b, a] => Some(Loss::Request),
            Fault::BlockInbound(id) if to == id => Some(Loss::Request),
            Fault::BlockOutbound(id) if from == id => Some(Loss::Request),
            Fault::LoseResponsesTo(id) if from == id => Some(Loss::Response),
            Fault::LoseResponses(percent) if random.next_u64() % 100 < percent => Some(Loss::Response),
            _ => None,
        }
    }
}

/// Repairs the network and restarts the killed nodes. Returns their ids.
pub async fn heal<S>(nodes: &mut TestNodes<S>) -> Vec<u64> {
    nodes.network.set_isolated([]);
    nodes.network.set_loss(|_, _| None);
    let killed = Vec::from_iter(NODES.into_iter().filter(|id| !nodes.running().contains(id)));
    for id in &killed {
        nodes.restart(*id).await;
    }
    killed
}
