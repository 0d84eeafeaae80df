//! Network faults between nodes, and between a node and its clients.

use super::{Fault, Target, format_nodes};
use crate::{
    cluster::{Cluster, NetworkFault},
    error::Error,
    rng::SharedRng,
};
use stator_workloads::client::BoxFuture;
use std::time::{Duration, Instant};

type Pairs = Vec<(usize, usize)>;

/// The shape of a network partition: which nodes are separated, and in which direction.
#[derive(Clone, Copy)]
pub(super) enum PartitionShape {
    Isolate(Target),
    OneWay,
    Bridge,
}

#[derive(Clone, Copy)]
enum Pattern {
    Partition(PartitionShape),
    Everywhere(NetworkFault),
    BetweenRegions(NetworkFault),
    Flap,
}

/// A network partition, delay or packet loss.
pub(super) struct Network {
    pattern: Pattern,
    description: String,
    effect: Option<String>,
}

impl Network {
    pub fn partition(partition: PartitionShape) -> Network {
        Network::with(Pattern::Partition(partition))
    }

    pub fn of(fault: NetworkFault) -> Network {
        Network::with(Pattern::Everywhere(fault))
    }

    pub fn between_regions(fault: NetworkFault) -> Network {
        Network::with(Pattern::BetweenRegions(fault))
    }

    pub fn flap() -> Network {
        Network::with(Pattern::Flap)
    }

    fn with(pattern: Pattern) -> Network {
        Network { pattern, description: String::new(), effect: None }
    }

    /// Chooses the nodes to separate. Returns a description and the blocked (sender, receiver) pairs.
    fn blocked_pairs(partition: PartitionShape, cluster: &Cluster, rng: &SharedRng) -> (String, Pairs) {
        let members = cluster.members();
        let others = |index: usize| members.iter().copied().filter(move |other| *other != index);
        let isolate = |index: usize| others(index).flat_map(move |other| [(index, other), (other, index)]).collect();
        match partition {
            PartitionShape::Isolate(target) => {
                let index = target.choose_one(cluster, rng);
                (format!("{} is isolated from all other nodes", format_nodes(&[index])), isolate(index))
            }
            PartitionShape::OneWay => {
                let index = Target::Leader.choose_one(cluster, rng);
                if rng.below(2) == 0 {
                    let pairs = others(index).map(|other| (index, other)).collect();
                    (format!("{} cannot send to any other node", format_nodes(&[index])), pairs)
                } else {
                    (
                        format!("{} cannot receive from any other node", format_nodes(&[index])),
                        others(index).map(|other| (other, index)).collect(),
                    )
                }
            }
            PartitionShape::Bridge => match rng.pick_some(&members, 2)[..] {
                [one, other] => (
                    format!("{} cannot reach each other", format_nodes(&[one, other])),
                    vec![(one, other), (other, one)],
                ),
                _ => ("no node is isolated".to_owned(), Vec::new()),
            },
        }
    }

    async fn flap_for_a_while(&mut self, cluster: &mut Cluster, rng: &SharedRng) -> Result<(), Error> {
        let (description, pairs) = Network::blocked_pairs(PartitionShape::Isolate(Target::One), cluster, rng);
        self.description = format!("{description}, repeatedly");
        let end = Instant::now() + rng.between(Duration::from_secs(5), Duration::from_secs(10));
        while Instant::now() < end {
            cluster.network_fault(NetworkFault::Partition, &pairs)?;
            tokio::time::sleep(rng.between(Duration::from_millis(100), Duration::from_millis(1_500))).await;
            cluster.heal_network()?;
            tokio::time::sleep(rng.between(Duration::from_millis(100), Duration::from_millis(1_000))).await;
        }
        Ok(())
    }
}

/// Heals the network and returns a description of the fault's effect, if it had any.
fn heal_and_take_effect(cluster: &mut Cluster) -> Result<Option<String>, Error> {
    cluster.heal_network()?;
    Ok(cluster.network_effect())
}

impl Fault for Network {
    fn describe(&self) -> String {
        self.description.clone()
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            // Reset the counters, so that the effect of an earlier fault is not attributed to this one.
            cluster.network_effect();
            match self.pattern {
                Pattern::Partition(partition) => {
                    let (description, pairs) = Network::blocked_pairs(partition, cluster, rng);
                    self.description = description;
                    cluster.network_fault(NetworkFault::Partition, &pairs)
                }
                Pattern::Everywhere(fault) => {
                    let members = cluster.members();
                    let pairs: Pairs = members
                        .iter()
                        .flat_map(|from| members.iter().map(|to| (*from, *to)))
                        .filter(|(a, b)| a != b)
                        .collect();
                    self.description = match fault {
                        NetworkFault::Delay { ms } => {
                            format!("traffic between nodes is delayed by {ms} to {} ms", 2 * ms)
                        }
                        NetworkFault::Loss => "20 % of the traffic between nodes is lost and retransmitted".to_owned(),
                        NetworkFault::Partition => "all nodes are isolated from each other".to_owned(),
                    };
                    cluster.network_fault(fault, &pairs)
                }
                Pattern::BetweenRegions(fault) => {
                    self.description = match fault {
                        NetworkFault::Partition => "isolated from the other region".to_owned(),
                        NetworkFault::Delay { ms } => {
                            format!("traffic to and from the other region is delayed by {ms} to {} ms", 2 * ms)
                        }
                        NetworkFault::Loss => "20 % of the traffic to and from the other region is lost".to_owned(),
                    };
                    cluster.inject_between_regions(fault);
                    Ok(())
                }
                Pattern::Flap => self.flap_for_a_while(cluster, rng).await,
            }
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.effect = heal_and_take_effect(cluster)?;
            Ok(())
        })
    }

    fn evidence(&self) -> Option<String> {
        self.effect.clone()
    }

    fn active_duration(&self, rng: &SharedRng) -> Duration {
        match self.pattern {
            Pattern::Flap => Duration::ZERO,
            _ => rng.between(Duration::from_secs(3), Duration::from_secs(8)),
        }
    }
}

/// Drops a node's replies to clients. The node still executes their requests.
#[derive(Default)]
pub(super) struct LostReply {
    index: usize,
    effect: Option<String>,
}

impl Fault for LostReply {
    fn describe(&self) -> String {
        format!("replies from node {} to clients are dropped", self.index + 1)
    }

    fn inject<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a SharedRng) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            cluster.network_effect();
            self.index = Target::One.choose_one(cluster, rng);
            cluster.lose_replies(self.index);
            Ok(())
        })
    }

    fn heal<'a>(&'a mut self, cluster: &'a mut Cluster) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.effect = heal_and_take_effect(cluster)?;
            Ok(())
        })
    }

    fn evidence(&self) -> Option<String> {
        self.effect.clone()
    }
}
