//! The node and network faults that the user injects in the demo, and the nodes that the user adds.

use super::{
    board::{Board, Node},
    cluster::{self, Cluster},
    timeline::EventKind,
};
use stator_cluster::admin::text;
use stator_links::{Endpoint, Rule};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    Killed,
    Paused,
    /// The node is partitioned from all other nodes, but clients can still reach it.
    Isolated,
    LinkSlow,
    LinkCut,
}

impl Fault {
    pub fn name(self) -> &'static str {
        match self {
            Fault::Killed => "killed",
            Fault::Paused => "paused",
            Fault::Isolated => "isolated",
            Fault::LinkSlow => "slow",
            Fault::LinkCut => "cut",
        }
    }
}

/// Injects and heals faults. A method's error is a message for the user. Changes to the network take effect in
/// [`Faults::set_rules`].
pub struct Faults<'a> {
    clusters: &'a [Cluster<'a>],
    /// The one-way latency of a slow link between the regions.
    pub delay: Duration,
}

impl<'a> Faults<'a> {
    pub fn new(clusters: &'a [Cluster<'a>], delay: Duration) -> Faults<'a> {
        Faults { clusters, delay }
    }

    /// Injects `fault` into the node `id`. Without an id, picks the node that leads the most partitions, among the
    /// nodes that have no fault yet.
    pub fn break_node(&self, board: &mut Board, fault: Fault, id: Option<usize>) -> Result<(), String> {
        let unaffected = board.regions[0].nodes.iter().zip(1_usize..).filter(|(state, _)| state.fault.is_none());
        let busiest = unaffected.max_by_key(|(state, _)| state.leads).map(|(_, id)| id);
        let id = id.or(busiest).ok_or("no healthy node is left: heal the faults first")?;
        let (node, state) = self.node(board, id)?;
        if let Some(existing) = state.fault {
            return Err(format!("node {id} is already {}: heal it first", existing.name()));
        }
        state.fault = Some(fault);
        let led = state.leads;
        let done = match fault {
            Fault::Killed => {
                node.kill();
                format!("you killed node {id} (kill -9)")
            }
            Fault::Paused => {
                node.pause();
                format!("you paused node {id} (SIGSTOP)")
            }
            _ => format!("you isolated node {id} from the others"),
        };
        let event = if led > 0 { format!("{done}, the leader of {}", text::counted(led, "partitions")) } else { done };
        board.add_event(EventKind::Fault, event);
        Ok(())
    }

    pub fn break_link(&self, board: &mut Board, fault: Fault) -> Result<(), String> {
        if self.clusters.len() < 2 {
            return Err("there is no link: it requires `stator demo --regions 2`".to_owned());
        }
        if board.link_fault.replace(fault) == Some(fault) {
            return Err(format!("the link is already {}", fault.name()));
        }
        let event = match fault {
            Fault::LinkCut => "you cut the link between the regions: both keep taking orders".to_owned(),
            _ => format!("you slowed the link by {} each way", text::duration(self.delay.as_millis() as u64)),
        };
        board.add_event(EventKind::Fault, event);
        Ok(())
    }

    /// Starts another node in the first region. Nodes join one at a time, so that their ids follow their order.
    pub fn add_node(&self, board: &mut Board) -> Result<(), String> {
        let states = &mut board.regions[0].nodes;
        let count = states.len();
        let Some(node) = self.clusters[0].all_nodes().nth(count) else {
            return Err(format!("the demo is limited to {count} nodes"));
        };
        if states.iter().any(|state| state.fault.is_some()) {
            return Err("heal all nodes before you add one".to_owned());
        }
        if states.iter().any(|state| state.is_joining) {
            return Err("the last node is still joining".to_owned());
        }
        node.start().map_err(|error| error.explain())?;
        states.push(Node { is_joining: true, ..Node::default() });
        board.add_event(EventKind::Node, format!("you added node {}", count + 1));
        Ok(())
    }

    pub fn heal_node(&self, board: &mut Board, id: usize) -> Result<(), String> {
        let (node, state) = self.node(board, id)?;
        let verb = match state.fault {
            None => return Err(format!("node {id} has no fault")),
            Some(Fault::Killed) => "restarted",
            Some(Fault::Paused) => "resumed",
            Some(_) => "reconnected",
        };
        node.start().map_err(|error| error.explain())?;
        state.fault = None;
        board.add_event(EventKind::Heal, format!("you {verb} node {id}"));
        Ok(())
    }

    pub fn heal_link(&self, board: &mut Board) -> Result<(), String> {
        board.link_fault.take().ok_or("the link has no fault")?;
        board.add_event(EventKind::Heal, "you healed the link between the regions");
        Ok(())
    }

    /// Logs `event` if there was a fault.
    pub fn heal_all(&self, board: &mut Board, event: &str) -> Result<(), String> {
        let mut was_broken = board.link_fault.take().is_some();
        for (cluster, region) in self.clusters.iter().zip(&mut board.regions) {
            for (node, state) in cluster.all_nodes().zip(&mut region.nodes) {
                node.start().map_err(|error| error.explain())?;
                was_broken |= state.fault.take().is_some();
            }
        }
        if was_broken {
            board.add_event(EventKind::Heal, event);
        }
        Ok(())
    }

    /// Returns the process and the state of the node `id` of the first region.
    fn node<'b>(&self, board: &'b mut Board, id: usize) -> Result<(&'a cluster::Node, &'b mut Node), String> {
        let mut nodes = self.clusters[0].all_nodes().zip(&mut board.regions[0].nodes);
        id.checked_sub(1).and_then(|index| nodes.nth(index)).ok_or_else(|| format!("there is no node {id}"))
    }

    /// Makes the proxies between the nodes apply the faults that `board` lists.
    pub fn set_rules(&self, board: &Board) {
        let regions = self.clusters.iter().zip(&board.regions);
        let nodes = regions.flat_map(|(cluster, region)| {
            let nodes = cluster.all_nodes().zip(&region.nodes);
            nodes.map(|(node, state)| (Endpoint::Node(node.slot), cluster.number, state.fault == Some(Fault::Isolated)))
        });
        let nodes: Vec<(Endpoint, usize, bool)> = nodes.collect();
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to)));
        let rules = pairs.map(|(&(from, from_region, from_is_cut), &(to, to_region, to_is_cut))| {
            let line = board.link_fault.filter(|_| from_region != to_region);
            let blocked = from_is_cut || to_is_cut || line == Some(Fault::LinkCut);
            let delay = if line == Some(Fault::LinkSlow) { self.delay } else { Duration::ZERO };
            ((from, to), Rule { blocked, delay, ..Rule::default() })
        });
        self.clusters[0].shared.links.set_rules(rules.collect());
    }
}
