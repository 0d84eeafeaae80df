//! The node and network faults that the user injects by pressing keys in the demo, and the nodes that the user adds.

use super::{
    board::{Board, Node},
    cluster::Cluster,
};
use stator_admin_common::text;
use stator_links::{Endpoint, Rule};
use stator_server::error::ServerError;
use std::{cell::RefCell, time::Duration};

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
    pub fn of_key(key: u8) -> Option<Fault> {
        match key {
            b'k' => Some(Fault::Killed),
            b'p' => Some(Fault::Paused),
            b'c' => Some(Fault::Isolated),
            b's' => Some(Fault::LinkSlow),
            b'l' => Some(Fault::LinkCut),
            _ => None,
        }
    }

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

pub struct Faults<'a> {
    clusters: &'a [Cluster<'a>],
    board: &'a RefCell<Board>,
    /// The one-way latency of a slow link between the regions.
    delay: Duration,
}

impl<'a> Faults<'a> {
    pub fn new(clusters: &'a [Cluster<'a>], board: &'a RefCell<Board>, delay: Duration) -> Faults<'a> {
        Faults { clusters, board, delay }
    }

    pub fn inject(&self, fault: Fault) {
        let board = &mut *self.board.borrow_mut();
        let event = match fault {
            Fault::LinkSlow | Fault::LinkCut => self.break_link(board, fault),
            _ => self.break_node(board, fault),
        };
        board.add_event(event);
        self.set_rules(board);
    }

    /// Injects `fault` into the node that leads the most partitions, among the nodes that have no fault yet.
    fn break_node(&self, board: &mut Board, fault: Fault) -> String {
        let nodes = board.regions[0].nodes.iter_mut().zip(self.clusters[0].all_nodes()).zip(1..);
        let unaffected = nodes.filter(|((state, _), _)| state.fault.is_none());
        let Some(((state, node), id)) = unaffected.max_by_key(|((state, _), _)| state.leads) else {
            return "no healthy node is left: press r to heal all faults".to_owned();
        };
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
        if led > 0 { format!("{done}, the leader of {}", text::counted(led, "partitions")) } else { done }
    }

    fn break_link(&self, board: &mut Board, fault: Fault) -> String {
        if self.clusters.len() < 2 {
            return "this key requires `stator demo --regions 2`".to_owned();
        }
        board.link_fault = Some(fault);
        match fault {
            Fault::LinkCut => "you cut the link between the regions: both keep taking orders".to_owned(),
            _ => format!("you slowed the link by {} each way", text::duration(self.delay.as_millis() as u64)),
        }
    }

    /// Starts another node in the first region. Nodes join one at a time, so that their ids follow their order.
    pub fn add_node(&self) -> Result<(), ServerError> {
        let board = &mut *self.board.borrow_mut();
        let states = &mut board.regions[0].nodes;
        let event = match self.clusters[0].all_nodes().nth(states.len()) {
            None => format!("the demo is limited to {} nodes", states.len()),
            Some(_) if states.iter().any(|state| state.fault.is_some()) => "press r before you add a node".to_owned(),
            Some(_) if states.iter().any(|state| state.is_joining) => "the last node is still joining".to_owned(),
            Some(node) => {
                node.start()?;
                states.push(Node { is_joining: true, ..Node::default() });
                format!("you added node {}", states.len())
            }
        };
        board.add_event(event);
        Ok(())
    }

    pub fn heal_all(&self) -> Result<(), ServerError> {
        let board = &mut *self.board.borrow_mut();
        let mut was_broken = board.link_fault.take().is_some();
        for (cluster, region) in self.clusters.iter().zip(&mut board.regions) {
            for (node, state) in cluster.all_nodes().zip(&mut region.nodes) {
                was_broken |= state.fault.take().is_some();
                node.start()?;
            }
        }
        self.set_rules(board);
        if was_broken {
            board.add_event("you healed all faults");
        }
        Ok(())
    }

    fn set_rules(&self, board: &Board) {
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
