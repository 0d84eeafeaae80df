//! The transaction dependency graph, and the algorithms used to find cycles in it.

use crate::anomaly::Order;
use petgraph::{algo::kosaraju_scc, graph::DiGraph};
use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
};

/// The reason why one transaction must be ordered before another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Dependency {
    /// The second transaction appended an element after the first transaction's element.
    WriteWrite,
    /// The second transaction read an element that the first transaction appended.
    WriteRead,
    /// The first transaction's read missed an element that the second transaction appended.
    ReadWrite,
    Process,
    RealTime,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Edge {
    pub from: usize,
    pub to: usize,
    pub dependency: Dependency,
    /// The list's key and the element that cause a data dependency. `None` for process and real-time edges.
    pub element: Option<(u64, u64)>,
}

impl fmt::Display for Edge {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (self.from, self.to);
        match (self.dependency, self.element) {
            (Dependency::WriteWrite, Some((key, value))) => {
                write!(formatter, "T{to} appended {value} to list {key} after T{from}'s element")
            }
            (Dependency::WriteRead, Some((key, value))) => {
                write!(formatter, "T{to} saw T{from}'s {value} in list {key}")
            }
            (Dependency::ReadWrite, Some((key, value))) => {
                write!(formatter, "T{from} did not see T{to}'s {value} in list {key}")
            }
            (Dependency::Process, _) => write!(formatter, "T{from} came before T{to} in one process"),
            (Dependency::RealTime, _) => write!(formatter, "T{from} ended before T{to} started"),
            (dependency, None) => write!(formatter, "T{from} {dependency:?} T{to}"),
        }
    }
}

/// The dependency graph as adjacency lists, indexed by source transaction.
pub(crate) struct Graph {
    edges: Vec<Vec<Edge>>,
}

/// Selects the kinds of edges that a graph search may follow.
#[derive(Clone, Copy)]
pub(crate) struct EdgeFilter {
    pub write_read: bool,
    pub read_write: bool,
    pub order: Order,
}

impl EdgeFilter {
    fn allows(self, dependency: Dependency) -> bool {
        match dependency {
            Dependency::WriteWrite => true,
            Dependency::WriteRead => self.write_read,
            Dependency::ReadWrite => self.read_write,
            Dependency::Process => self.order >= Order::Process,
            Dependency::RealTime => self.order >= Order::RealTime,
        }
    }
}

impl Graph {
    pub fn new(count: usize, edges: impl IntoIterator<Item = Edge>) -> Graph {
        let mut graph = Graph { edges: vec![Vec::new(); count] };
        for edge in edges {
            if edge.from != edge.to {
                graph.edges[edge.from].push(edge);
            }
        }
        for edges in &mut graph.edges {
            edges.sort();
            edges.dedup();
        }
        graph
    }

    pub fn edges(&self) -> impl Iterator<Item = &Edge> {
        self.edges.iter().flatten()
    }

    fn next(&self, from: usize, allowed: EdgeFilter) -> impl Iterator<Item = &Edge> {
        self.edges[from].iter().filter(move |edge| allowed.allows(edge.dependency))
    }

    /// Returns the strongly connected component of each node. A cycle always stays within one component.
    pub fn components(&self, allowed: EdgeFilter) -> Vec<usize> {
        let edges = self.edges().filter(|edge| allowed.allows(edge.dependency));
        let mut graph = DiGraph::<(), (), usize>::default();
        for _ in &self.edges {
            graph.add_node(());
        }
        graph.extend_with_edges(edges.map(|edge| (edge.from, edge.to)));
        let mut components = vec![0; self.edges.len()];
        // `tarjan_scc` recurses, and a chain of dependencies is as long as the history.
        for (component, members) in kosaraju_scc(&graph).into_iter().enumerate() {
            members.into_iter().for_each(|member| components[member.index()] = component);
        }
        components
    }

    /// Returns the shortest path between two nodes, found by breadth-first search.
    pub fn path(&self, from: usize, to: usize, allowed: EdgeFilter) -> Option<Vec<&Edge>> {
        let mut reached: BTreeMap<usize, &Edge> = BTreeMap::new();
        let mut pending = VecDeque::from([from]);
        while let Some(node) = pending.pop_front() {
            for edge in self.next(node, allowed) {
                if edge.to == from || reached.contains_key(&edge.to) {
                    continue;
                }
                reached.insert(edge.to, edge);
                if edge.to == to {
                    let mut path = vec![edge];
                    while path[path.len() - 1].from != from {
                        path.push(reached[&path[path.len() - 1].from]);
                    }
                    path.reverse();
                    return Some(path);
                }
                pending.push_back(edge.to);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn components_of_a_long_cycle_and_of_a_node_without_edges_are_found() {
        const LENGTH: usize = 100_000;
        let edge = |from| Edge { from, to: (from + 1) % LENGTH, dependency: Dependency::WriteWrite, element: None };
        let allowed = EdgeFilter { write_read: true, read_write: true, order: Order::RealTime };
        let components = Graph::new(LENGTH + 1, (0..LENGTH).map(edge)).components(allowed);
        assert!(components[..LENGTH].iter().all(|component| *component == components[0]));
        assert_ne!(components[LENGTH], components[0]);
    }
}
