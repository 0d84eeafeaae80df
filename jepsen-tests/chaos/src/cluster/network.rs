//! Network partitions, delay and packet loss between nodes, with either proxies or network namespaces.

use super::{Cluster, NODES_MAX};
use crate::error::Error;
use stator_links::{Endpoint, FaultStats, Links, Rule};
use std::{collections::BTreeMap, time::Duration};

/// A network fault that can be applied to pairs of nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NetworkFault {
    Partition,
    Delay { ms: u64 },
    Loss,
}

impl NetworkFault {
    fn rule(self) -> Rule {
        match self {
            NetworkFault::Partition => Rule { blocked: true, ..Rule::default() },
            NetworkFault::Delay { ms } => {
                let delay = Duration::from_millis(ms);
                Rule { delay, jitter: delay, ..Rule::default() }
            }
            NetworkFault::Loss => Rule { lost_per_mille: 200, ..Rule::default() },
        }
    }
}

impl Cluster {
    /// Applies a fault to the traffic from the first to the second node of each pair. With proxies, it replaces any
    /// earlier fault.
    pub fn network_fault(&mut self, network_fault: NetworkFault, pairs: &[(usize, usize)]) -> Result<(), Error> {
        let Some(bridge) = &mut self.bridge else {
            let pairs =
                pairs.iter().map(|(from, to)| ((Endpoint::Node(*from), Endpoint::Node(*to)), network_fault.rule()));
            self.links.set_rules(pairs.collect());
            return Ok(());
        };
        for (from, to) in pairs {
            match network_fault {
                NetworkFault::Partition => bridge.block(*from, *to)?,
                NetworkFault::Loss => bridge.lose(*from, *to)?,
                NetworkFault::Delay { ms } => bridge.delay(*to, ms)?,
            }
        }
        Ok(())
    }

    /// Applies a fault to all traffic between this region and the other one, replacing any earlier fault.
    pub fn inject_between_regions(&mut self, fault: NetworkFault) {
        let nodes = (0..NODES_MAX).map(Endpoint::Node);
        let pairs = nodes.flat_map(|node| [(node, Endpoint::External), (Endpoint::External, node)]);
        let rules: BTreeMap<_, _> = pairs.map(|pair| (pair, fault.rule())).collect();
        // Set the fault rules on the proxies of both regions, because each region's proxies only carry the connections
        // that the other region opens to it.
        self.all_links().for_each(|links| links.set_rules(rules.clone()));
    }

    fn all_links(&self) -> impl Iterator<Item = &Links> {
        [&self.links].into_iter().chain(&self.remote_links)
    }

    /// Drops all replies from the node at `index` to clients.
    pub fn lose_replies(&self, index: usize) {
        let rule = Rule { blocked: true, ..Rule::default() };
        self.links.set_rules(BTreeMap::from([((Endpoint::Node(index), Endpoint::Clients), rule)]));
    }

    pub fn heal_network(&mut self) -> Result<(), Error> {
        self.all_links().for_each(Links::heal);
        self.bridge.as_mut().map_or(Ok(()), |bridge| bridge.heal())
    }

    /// Describes the effect of network faults since the previous call, or returns `None` if they had no effect.
    pub fn network_effect(&self) -> Option<String> {
        if let Some(bridge) = &self.bridge {
            let drops = bridge.take_drops();
            return (drops > 0 || bridge.has_netem()).then(|| format!("{drops} packets dropped"));
        }
        let effects: Vec<FaultStats> = self.all_links().map(Links::take_stats).collect();
        let sum = |count: fn(&FaultStats) -> u64| effects.iter().map(count).sum::<u64>();
        let parts = [
            (sum(|effect| effect.held_bytes), "bytes held back"),
            (sum(|effect| effect.blocked_connections), "connections blocked"),
            (sum(|effect| effect.lost_chunks), "chunks lost and retransmitted"),
            (sum(|effect| effect.delayed_chunks), "chunks delayed"),
        ];
        let descriptions: Vec<String> =
            parts.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}")).collect();
        (!descriptions.is_empty()).then(|| descriptions.join(", "))
    }
}
