//! Measures this node's *distance*: the round trip to the farthest storage node of another zone. Timeouts grow with it.
//!
//! Overload also makes round trips long, and must not look like distance. So only the fastest of a node's recent
//! heartbeats counts, and nodes of the same zone do not count at all.

use parking_lot::Mutex;
use stator_catalog::{AcceleratorView, Catalog};
use stator_item::NodeId;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// A shorter round trip fits in the margins of the timeouts, and counts as no distance.
const DISTANCE_MIN: Duration = Duration::from_millis(10);
/// The number of round trips that are kept for each node. A node that is down keeps its last ones.
const SAMPLES_MAX: usize = 32;
/// The first heartbeats to a node include the time to connect.
const SAMPLES_MIN: usize = 3;

#[derive(Default)]
pub(crate) struct Distance {
    round_trips: Mutex<BTreeMap<NodeId, VecDeque<Duration>>>,
    current_us: AtomicU64,
}

impl Distance {
    /// Returns the distance as of the last update. It is zero if all zones are near.
    pub fn get(&self) -> Duration {
        Duration::from_micros(self.current_us.load(Ordering::Relaxed))
    }

    pub fn record(&self, node: NodeId, round_trip: Duration) {
        let mut round_trips = self.round_trips.lock();
        let samples = round_trips.entry(node).or_default();
        samples.truncate(SAMPLES_MAX - 1);
        samples.push_front(round_trip);
    }

    /// Computes the distance of the node `own` again, and returns it.
    pub fn update(&self, catalog: &Catalog, own: NodeId) -> Duration {
        let (view, own_zone) = (AcceleratorView(catalog), catalog.node(own).map(|node| &node.info.zone));
        let others = catalog.joined_nodes().filter(|node| own_zone.is_some_and(|zone| *zone != node.info.zone));
        let round_trips = self.round_trips.lock();
        let measured = others.filter(|node| view.is_storage_node(node.id)).filter_map(|node| round_trips.get(&node.id));
        let fastest =
            measured.filter(|samples| samples.len() >= SAMPLES_MIN).filter_map(|samples| samples.iter().min());
        let distance = fastest.max().copied().filter(|distance| *distance >= DISTANCE_MIN).unwrap_or_default();
        self.current_us.store(distance.as_micros() as u64, Ordering::Relaxed);
        distance
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::{
        Change, NodeInfo,
        testing::{cluster, done, node},
    };

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn distance_is_the_fastest_recent_round_trip_to_the_farthest_node_of_another_zone() {
        let (mut catalog, distance) = (cluster(3), Distance::default());
        done(&mut catalog, Change::AddNode { node: NodeInfo { zone: "zone-1".into(), ..node(4, 1) }, token: None });
        let after = |node: u64, round_trip_ms: u32, count: usize| {
            (0..count).for_each(|_| distance.record(NodeId(node), round_trip_ms * MS));
            distance.update(&catalog, NodeId(1)).as_millis()
        };
        assert_eq!(after(4, 900, SAMPLES_MAX), 0, "the node is in the same zone");
        assert_eq!(after(2, 300, 2), 0, "the node is still connecting");
        assert_eq!(after(2, 9, 1), 0, "the zone is near");
        assert_eq!(after(2, 700, SAMPLES_MAX - 1), 0, "the node is overloaded");
        assert_eq!(after(2, 80, 1), 80);
        assert_eq!([after(3, 40, 3), after(2, 30, 1)], [80, 40]);
    }
}
