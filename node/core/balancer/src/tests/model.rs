//! Runs the whole balancer against a model of a cluster, in which each partition has a fixed load and size, and a
//! membership change takes one round.

use super::*;
use crate::{
    Balancer, Observation,
    report::{LoadReport, PartitionLoad, Rates, Resources},
};

const ROUNDS_PER_HOUR: u32 = 360;

struct Model {
    catalog: Catalog,
    balancer: Balancer,
    now: Duration,
    down: BTreeSet<NodeId>,
    /// The true load, size and leader of each partition.
    partitions: BTreeMap<PartitionId, (Rates, u64, NodeId)>,
    random: u64,
    moved_bytes: u64,
}

impl Model {
    /// Creates a cluster with `tables` tables of `count` partitions, whose loads and sizes vary by a factor of three.
    fn new(zones: &str, tables: u64, count: u64) -> Model {
        let mut model = Model {
            catalog: cluster_in(zones),
            balancer: Balancer::new(Settings { mode: Mode::Moves, ..Settings::automatic() }),
            now: Duration::ZERO,
            down: BTreeSet::new(),
            partitions: BTreeMap::new(),
            random: 1,
            moved_bytes: 0,
        };
        for number in 0..tables {
            add_table(&mut model.catalog, spec(&format!("t{number}")), count);
        }
        for partition in model.catalog.clone().partitions().skip(1) {
            let rates = Rates { reads: model.vary(300), writes: model.vary(100) };
            let state = (rates, model.vary(500 << 20), partition.members[0].node);
            model.partitions.insert(partition.id, state);
        }
        model
    }

    fn add_nodes(&mut self, zones: impl Iterator<Item = char>) {
        zones.for_each(|zone| add_node(&mut self.catalog, zone));
    }

    /// Returns a value within 50 % of `mean`.
    fn vary(&mut self, mean: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        mean * (500 + (self.random >> 33) % 1_001) / 1_000
    }

    fn observe(&mut self) -> Observation {
        let alive: BTreeSet<NodeId> =
            self.catalog.joined_nodes().map(|node| node.id).filter(|id| !self.down.contains(id)).collect();
        let resources = Resources { cpu_percent: Some(90), ..Resources::default() };
        let mut reports: BTreeMap<NodeId, LoadReport> =
            alive.iter().map(|id| (*id, LoadReport { resources, ..LoadReport::default() })).collect();
        for (id, (rates, bytes, leader)) in self.partitions.clone() {
            let error = self.vary(1_000);
            let rates = Some(Rates { reads: rates.reads * error / 1_000, writes: rates.writes * error / 1_000 });
            let load = PartitionLoad { bytes, rates, ..PartitionLoad::default() };
            reports.entry(leader).and_modify(|report| report.led.push((id, load)));
        }
        Observation { now: self.now, wall_ms: self.now.as_millis() as u64, alive, reports, ..Observation::default() }
    }

    /// Runs rounds ten seconds apart, and returns the number of moves and leadership transfers.
    fn run(&mut self, rounds: u32) -> usize {
        let mut count = 0;
        for _ in 0..rounds {
            complete_plans(&mut self.catalog);
            self.now += Duration::from_secs(10);
            let observation = self.observe();
            for step in self.balancer.round(&self.catalog, observation).unwrap_or_default() {
                self.start(&step);
                self.balancer.record(&step, true);
                count += 1;
            }
        }
        count
    }

    fn start(&mut self, step: &Move) {
        let (partition, proposal, leader) = match step {
            Move::Members(proposal) => (proposal.partition, Some(proposal), None),
            Move::Exchange(exchange) => {
                (exchange.proposal.partition, Some(&exchange.proposal), exchange.interim_leader)
            }
            Move::Leader { partition, to, .. } => (*partition, None, Some(*to)),
            other => panic!("unexpected {other:?}"),
        };
        if let Some(proposal) = proposal {
            apply(&mut self.catalog, Change::PlanMembers(proposal.clone()));
        }
        if let Some((_, bytes, current)) = self.partitions.get_mut(&partition) {
            *current = leader.unwrap_or(*current);
            self.moved_bytes += proposal.map_or(0, |proposal| *bytes * proposal.add.len() as u64);
        }
    }

    /// Returns the mean of the nodes' true loads divided by the highest.
    fn efficiency(&self) -> f64 {
        let mut loads: BTreeMap<NodeId, u64> = self.catalog.joined_nodes().map(|node| (node.id, 0)).collect();
        for (id, (rates, _, leader)) in &self.partitions {
            for member in &self.catalog.partition(*id).expect("the partition exists").members {
                let of_leadership = if member.node == *leader { rates.reads + rates.writes } else { 0 };
                *loads.entry(member.node).or_default() += 2 * rates.writes + of_leadership;
            }
        }
        loads.values().sum::<u64>() as f64 / loads.len() as f64 / loads.values().copied().max().unwrap_or(1) as f64
    }

    fn replicas_on(&self, node: u64) -> usize {
        decommission::groups_count(&self.catalog, NodeId(node))
    }

    fn stop(&mut self, nodes: &[u64]) {
        self.down = nodes.iter().copied().map(NodeId).collect();
    }
}

#[test]
fn cluster_that_grows_from_3_to_30_nodes_becomes_balanced_and_stays_still_despite_noise() {
    let mut model = Model::new("abc", 1, 600);
    model.run(20);
    model.add_nodes("abc".chars().cycle().take(27));
    let growth_moves = model.run(ROUNDS_PER_HOUR);
    let least_bytes = model.partitions.values().map(|(_, bytes, _)| 3 * bytes).sum::<u64>() * 27 / 30;
    let (efficiency, excess) = (model.efficiency(), model.moved_bytes as f64 / least_bytes as f64);
    let steady_moves = model.run(ROUNDS_PER_HOUR);
    let result = format!("{growth_moves} then {steady_moves} moves, efficiency {efficiency:.2}, bytes {excess:.2}");
    println!("{result}");
    assert!(efficiency >= 0.85 && excess <= 1.3 && steady_moves <= 2, "{result}");
}

#[test]
fn cluster_with_a_few_large_and_many_tiny_partitions_comes_to_rest() {
    for (seed, zones) in (0..24).zip(["aaaa", "aaaaa", "aaaaaaa"].into_iter().cycle()) {
        let mut model = Model::new(zones, 6, 4);
        model.random = seed;
        for (number, id) in model.partitions.clone().into_keys().enumerate() {
            let bytes = model.vary(if number < 3 + seed as usize % 5 { 600 << 20 } else { 8 << 20 });
            model.partitions.entry(id).and_modify(|state| *state = (Rates::default(), bytes, state.2));
        }
        let first_moves = model.run(ROUNDS_PER_HOUR / 2);
        assert_eq!(model.run(ROUNDS_PER_HOUR / 2), 0, "seed {seed}, after {first_moves} moves");
    }
}

#[test]
fn replica_stays_on_its_new_node_although_another_of_its_partition_moves_later() {
    let mut model = Model::new("aaa", 1, 12);
    model.add_nodes("aaaaaa".chars());
    let mut arrivals = BTreeSet::new();
    for _ in 0..59 {
        // Sizes that change in every round call for ever more moves.
        for id in model.partitions.clone().into_keys() {
            let bytes = model.vary(500 << 20);
            model.partitions.entry(id).and_modify(|state| *state = (Rates::default(), bytes, state.2));
        }
        model.run(1);
        for (id, plan) in model.catalog.plans() {
            let nodes = |members: &[Member]| BTreeSet::from_iter(members.iter().map(|member| (id, member.node)));
            let (old, new) = (nodes(&model.catalog.partition(id).unwrap().members), nodes(&plan.members));
            assert!((&old - &new).is_disjoint(&arrivals), "{old:?} becomes {new:?}");
            arrivals.extend(&new - &old);
        }
    }
    assert!(arrivals.len() > 12);
}

#[test]
fn silent_node_is_replaced_after_ten_minutes_and_filled_again_when_it_returns() {
    let mut model = Model::new("aaaa", 1, 12);
    model.stop(&[4]);
    model.run(60);
    assert!(model.balancer.presumed_lost().is_empty() && model.replicas_on(4) > 0);
    model.run(20);
    assert_eq!(model.replicas_on(4), 0);
    model.partitions.values_mut().for_each(|(_, _, leader)| *leader = FIRST_NODE);
    model.stop(&[]);
    model.run(20);
    assert!(model.balancer.presumed_lost().is_empty() && model.replicas_on(4) >= 7);
}

#[test]
fn no_node_is_presumed_lost_without_a_replacement_or_while_over_a_third_are_silent() {
    for (zones, down, expected) in [("aaa", &[3][..], 0), ("aaaaa", &[4, 5], 0), ("aaaaaa", &[5, 6], 2)] {
        let mut model = Model::new(zones, 1, 6);
        model.stop(down);
        model.run(100);
        assert_eq!(model.balancer.presumed_lost().len(), expected, "{down:?} of {zones}");
    }
    let mut model = Model::new("aaaaa", 1, 6);
    for (down, rounds, expected) in [(&[4, 5][..], 100, 0), (&[5], 60, 0), (&[5], 10, 1), (&[4, 5], 70, 2)] {
        model.stop(down);
        model.run(rounds);
        assert_eq!(model.balancer.presumed_lost().len(), expected, "{down:?} for {rounds} rounds");
    }
}

#[test]
fn hold_suspends_replacement_and_balancing_until_it_ends() {
    let mut model = Model::new("aaaa", 1, 12);
    apply(&mut model.catalog, Change::Hold { until_ms: Some(1_005_000) });
    model.add_nodes("aa".chars());
    model.stop(&[4]);
    model.run(100);
    assert_eq!((model.moved_bytes, model.balancer.presumed_lost().len()), (0, 0));
    model.run(1);
    assert!(model.moved_bytes > 0 && model.balancer.presumed_lost().len() == 1);
}

#[test]
fn leaving_node_reports_the_bytes_and_the_time_left() {
    let mut model = Model::new("aaaa", 1, 24);
    apply(&mut model.catalog, Change::Decommission(Decommission { node: NodeId(4), alive: view(1..=4).alive }));
    let mut drains = Vec::new();
    for _ in 0..2 {
        model.run(1);
        drains.extend(model.balancer.status(&model.catalog, &BTreeMap::new()).nodes[&NodeId(4)].drain);
    }
    let (first, second) = (drains[0].bytes_left, drains[1].bytes_left);
    assert_eq!((drains[0].seconds_left, drains[1].seconds_left), (None, Some((10 * second).div_ceil(first - second))));
}

/// Prints the time of rounds with 100,000 partitions on 100 nodes. Run it on a release build.
#[test]
#[ignore = "a benchmark"]
fn benchmark_rounds_of_a_large_cluster() {
    let mut model = Model::new(&"abc".repeat(30), 100, 1_000);
    model.run(7);
    for added in [0, 10] {
        model.add_nodes("abc".chars().cycle().take(added));
        model.now += Duration::from_secs(10);
        let (observation, started) = (model.observe(), std::time::Instant::now());
        let moves = model.balancer.round(&model.catalog, observation).unwrap_or_default();
        println!("{added} new nodes: {} moves in {:?}", moves.len(), started.elapsed());
    }
}
