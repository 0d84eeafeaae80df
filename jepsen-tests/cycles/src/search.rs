//! Searches a history for anomalies and reports the shortest cycle found of each kind.

use crate::{
    anomaly::{Anomaly, Kind, Order},
    dependencies::edges,
    graph::{Dependency, Edge, EdgeFilter, Graph},
    history::Transaction,
    versions::versions,
};

/// Maximum number of cycles examined per anomaly kind. The shortest of them is reported.
const CYCLES_MAX: usize = 200;

/// Returns the anomalies in `history`. For each kind of cycle, only the shortest one found is reported, using the
/// weakest `Order` that reveals it.
pub fn check(history: &[Transaction]) -> Vec<Anomaly> {
    let mut found = Vec::new();
    let versions = versions(history, &mut found);
    let graph = Graph::new(history.len(), edges(history, &versions));
    for kind in [Kind::G0, Kind::G1c, Kind::GSingle, Kind::G2] {
        let orders = [Order::Data, Order::Process, Order::RealTime];
        found.extend(orders.into_iter().find_map(|order| find_cycle(&graph, kind, order)));
    }
    found
}

/// Finds a cycle of the given kind. The cycle starts with the edge type that defines the kind, and returns along any
/// edges that the kind allows.
fn find_cycle(graph: &Graph, kind: Kind, order: Order) -> Option<Anomaly> {
    let back = EdgeFilter { write_read: kind != Kind::G0, read_write: kind == Kind::G2, order };
    let first = match kind {
        Kind::G0 => Dependency::WriteWrite,
        Kind::G1c => Dependency::WriteRead,
        _ => Dependency::ReadWrite,
    };
    let components = graph.components(EdgeFilter { read_write: first == Dependency::ReadWrite, ..back });
    let candidates =
        graph.edges().filter(|edge| edge.dependency == first && components[edge.from] == components[edge.to]);
    let cycles = candidates.filter_map(|edge| {
        let mut cycle: Vec<&Edge> = vec![edge];
        cycle.extend(graph.path(edge.to, edge.from, back)?);
        let missed = cycle.iter().filter(|edge| edge.dependency == Dependency::ReadWrite).count();
        // A cycle with a single read-write edge is reported as G-single, not as G2.
        (kind != Kind::G2 || missed > 1).then_some(cycle)
    });
    let smallest = cycles.take(CYCLES_MAX).min_by_key(Vec::len)?;
    Some(Anomaly::cycle(kind, order, &smallest))
}
