//! Network partitions, delay and packet loss between nodes, with either proxies or network namespaces.

use super::Cluster;
use crate::error::Error;
use stator_links::{Endpoint, Rule};
use std::{collections::BTreeMap, time::Duration};

/// More than a long run adds to one cluster.
const PROXIES_PER_REGION: usize = 1_000_000;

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

/// Returns the number by which the proxies know the node at `index` of a region.
pub fn proxy_number(region_index: usize, index: usize) -> usize {
    region_index * PROXIES_PER_REGION + index
}

impl Cluster {
    pub(super) fn proxy_number(&self, index: usize) -> usize {
        proxy_number(self.plan.region_index, index)
    }

    fn endpoint(&self, index: usize) -> Endpoint {
        Endpoint::Node(self.proxy_number(index))
    }

    /// Applies a fault to the traffic from the first to the second node of each pair. With proxies, it replaces any
    /// earlier fault.
    pub fn network_fault(&mut self, network_fault: NetworkFault, pairs: &[(usize, usize)]) -> Result<(), Error> {
        let Some(bridge) = &mut self.bridge else {
            let pairs =
                pairs.iter().map(|(from, to)| ((self.endpoint(*from), self.endpoint(*to)), network_fault.rule()));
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
        let is_own = |number: &usize| number / PROXIES_PER_REGION == self.plan.region_index;
        let (own, others): (Vec<usize>, Vec<usize>) = self.links.nodes().into_iter().partition(is_own);
        let pairs = own.iter().flat_map(|one| others.iter().flat_map(move |other| [(*one, *other), (*other, *one)]));
        let rules = pairs.map(|(from, to)| ((Endpoint::Node(from), Endpoint::Node(to)), fault.rule()));
        self.links.set_rules(rules.collect());
    }

    /// Drops all replies from the node at `index` to clients.
    pub fn lose_replies(&self, index: usize) {
        let rule = Rule { blocked: true, ..Rule::default() };
        self.links.set_rules(BTreeMap::from([((self.endpoint(index), Endpoint::Clients), rule)]));
    }

    pub fn heal_network(&mut self) -> Result<(), Error> {
        self.links.heal();
        self.bridge.as_mut().map_or(Ok(()), |bridge| bridge.heal())
    }

    /// Describes the effect of network faults since the previous call, or returns `None` if they had no effect.
    pub fn network_effect(&self) -> Option<String> {
        if let Some(bridge) = &self.bridge {
            let drops = bridge.take_drops();
            return (drops > 0 || bridge.has_netem()).then(|| format!("{drops} packets dropped"));
        }
        let stats = self.links.take_stats();
        let parts = [
            (stats.held_bytes, "bytes held back"),
            (stats.blocked_connections, "connections blocked"),
            (stats.lost_chunks, "chunks lost and retransmitted"),
            (stats.delayed_chunks, "chunks delayed"),
        ];
        let descriptions: Vec<String> =
            parts.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}")).collect();
        (!descriptions.is_empty()).then(|| descriptions.join(", "))
    }
}
