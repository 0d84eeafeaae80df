//! What the keys do to nodes and to the network.

use super::{board::Board, cluster::Cluster};
use crate::{error::ServerError, show};
use stator_links::{Place, Rule};
use std::{cell::RefCell, time::Duration};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    Killed,
    Paused,
    /// From all other nodes; clients still reach it.
    CutOff,
    LineSlow,
    LineCut,
}

impl Fault {
    pub fn of_key(key: u8) -> Option<Fault> {
        match key {
            b'k' => Some(Fault::Killed),
            b'p' => Some(Fault::Paused),
            b'c' => Some(Fault::CutOff),
            b's' => Some(Fault::LineSlow),
            b'l' => Some(Fault::LineCut),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Fault::Killed => "killed",
            Fault::Paused => "paused",
            Fault::CutOff => "cut off",
            Fault::LineSlow => "slow",
            Fault::LineCut => "cut",
        }
    }
}

pub struct Faults<'a> {
    clusters: &'a [Cluster<'a>],
    board: &'a RefCell<Board>,
    /// Of a slow line, each way.
    delay: Duration,
}

impl<'a> Faults<'a> {
    pub fn new(clusters: &'a [Cluster<'a>], board: &'a RefCell<Board>, delay: Duration) -> Faults<'a> {
        Faults { clusters, board, delay }
    }

    pub fn cause(&self, fault: Fault) {
        let board = &mut *self.board.borrow_mut();
        let event = match fault {
            Fault::LineSlow | Fault::LineCut => self.break_line(board, fault),
            _ => self.break_node(board, fault),
        };
        board.tell(event);
        self.set_rules(board);
    }

    /// Hits the node that leads most, as that hurts most.
    fn break_node(&self, board: &mut Board, fault: Fault) -> String {
        let whole = board.regions[0].nodes.iter_mut().enumerate().filter(|(_, node)| node.fault.is_none());
        let Some((index, shown)) = whole.max_by_key(|(_, node)| node.leads) else {
            return "no node is left: r brings all back".to_owned();
        };
        shown.fault = Some(fault);
        let (node, id, led) = (&self.clusters[0].nodes[index], index + 1, shown.leads);
        let done = match fault {
            Fault::Killed => {
                node.kill();
                format!("you killed node {id} (kill -9)")
            }
            Fault::Paused => {
                node.pause();
                format!("you paused node {id} (SIGSTOP)")
            }
            _ => format!("you cut node {id} off from the others"),
        };
        if led > 0 { format!("{done}, the leader of {}", crate::show::counted(led, "partitions")) } else { done }
    }

    fn break_line(&self, board: &mut Board, fault: Fault) -> String {
        if self.clusters.len() < 2 {
            return "that key is for `stator demo --regions 2`".to_owned();
        }
        board.line = Some(fault);
        match fault {
            Fault::LineCut => "you cut the line between the regions: both go on selling".to_owned(),
            _ => format!("you slowed the line by {} each way", show::duration(self.delay.as_millis() as u64)),
        }
    }

    pub fn bring_back(&self) -> Result<(), ServerError> {
        let board = &mut *self.board.borrow_mut();
        let mut was_broken = board.line.take().is_some();
        for (cluster, region) in self.clusters.iter().zip(&mut board.regions) {
            for (node, shown) in cluster.nodes.iter().zip(&mut region.nodes) {
                was_broken |= shown.fault.take().is_some();
                node.start()?;
            }
        }
        self.set_rules(board);
        if was_broken {
            board.tell("you brought all back");
        }
        Ok(())
    }

    fn set_rules(&self, board: &Board) {
        let regions = self.clusters.iter().zip(&board.regions);
        let nodes = regions.flat_map(|(cluster, region)| {
            let nodes = cluster.nodes.iter().zip(&region.nodes);
            nodes.map(|(node, shown)| (Place::Node(node.place), cluster.number, shown.fault == Some(Fault::CutOff)))
        });
        let nodes: Vec<(Place, usize, bool)> = nodes.collect();
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to)));
        let rules = pairs.map(|(&(from, from_region, from_is_cut), &(to, to_region, to_is_cut))| {
            let line = board.line.filter(|_| from_region != to_region);
            let cut = from_is_cut || to_is_cut || line == Some(Fault::LineCut);
            let delay = if line == Some(Fault::LineSlow) { self.delay } else { Duration::ZERO };
            ((from, to), Rule { cut, delay, ..Rule::default() })
        });
        self.clusters[0].setting.links.set_rules(rules.collect());
    }
}
