//! The transaction dependency graph, and the algorithms used to find cycles in it.

use crate::anomaly::Order;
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

    /// Returns the strongly connected component of each node, using an iterative version of Tarjan's algorithm. A cycle
    /// always stays within one component.
    pub fn components(&self, allowed: EdgeFilter) -> Vec<usize> {
        const NONE: usize = usize::MAX;
        let count = self.edges.len();
        let (mut index, mut low, mut component) = (vec![NONE; count], vec![0; count], vec![NONE; count]);
        let (mut stack, mut indexed, mut found) = (Vec::new(), 0, 0);
        for root in 0..count {
            if index[root] != NONE {
                continue;
            }
            let mut calls: Vec<(usize, Vec<usize>)> = vec![(root, Vec::new())];
            while let Some((node, pending)) = calls.last_mut() {
                let node = *node;
                if index[node] == NONE {
                    (index[node], low[node]) = (indexed, indexed);
                    indexed += 1;
                    stack.push(node);
                    *pending = self.next(node, allowed).map(|edge| edge.to).collect();
                }
                if let Some(to) = pending.pop() {
                    if index[to] == NONE {
                        calls.push((to, Vec::new()));
                    } else if component[to] == NONE {
                        low[node] = low[node].min(index[to]);
                    }
                    continue;
                }
                calls.pop();
                if let Some((parent, _)) = calls.last() {
                    low[*parent] = low[*parent].min(low[node]);
                }
                if low[node] == index[node] {
                    while let Some(member) = stack.pop() {
                        component[member] = found;
                        if member == node {
                            break;
                        }
                    }
                    found += 1;
                }
            }
        }
        component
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
