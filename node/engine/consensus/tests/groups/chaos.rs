//! Seeded random fault injection. Checks that no acknowledged write is lost or duplicated, that all replicas agree, and
//! that at most one node holds a lease at a time.

use crate::harness::{TestCluster, node, payload, replica, settings, simulate, wait};
use parking_lot::Mutex;
use stator_consensus::Settings;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const NODES: u64 = 3;
const SIMULATED: Duration = Duration::from_secs(40);

struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

type Shared = Arc<Mutex<TestCluster>>;

/// Proposes entries on randomly chosen nodes and records which ones were acknowledged.
async fn write(
    cluster: Shared,
    seed: u64,
    first: u64,
    acknowledged: Arc<Mutex<BTreeSet<u64>>>,
    until: tokio::time::Instant,
) {
    let mut rng = Rng(seed);
    for number in first.. {
        if tokio::time::Instant::now() > until {
            return;
        }
        tokio::time::sleep(Duration::from_millis(rng.below(40))).await;
        let group = cluster.lock().try_group(1 + rng.below(NODES));
        let Some(group) = group else { continue };
        let proposal = tokio::time::timeout(Duration::from_secs(1), group.propose(payload(number)));
        if let Ok(Ok(_)) = proposal.await {
            acknowledged.lock().insert(number);
        }
    }
}

/// Checks continuously that no two nodes hold a lease at the same time.
async fn watch_leases(cluster: Shared) {
    loop {
        {
            let cluster = cluster.lock();
            let groups = (1..=NODES).filter_map(|number| cluster.try_group(number));
            let leases: Vec<_> = groups.filter_map(|group| Some((group.replica(), group.lease()?))).collect();
            assert!(leases.len() <= 1, "more than one replica holds a lease: {leases:?}");
        }
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
}

/// Keeps changing the distance that each node assumes, and with it the lease, the no-vote period and the pipelining.
async fn vary_distances(cluster: Shared, mut rng: Rng) {
    let mut distances_ms = [0; NODES as usize];
    loop {
        if rng.below(4) == 0 {
            distances_ms[rng.below(NODES) as usize] = [0, 20, 300][rng.below(3) as usize];
        }
        for (number, distance_ms) in (1..).zip(distances_ms) {
            let cluster = cluster.lock();
            if cluster.try_group(number).is_some() {
                cluster.groups(number).set_distance(Duration::from_millis(distance_ms));
            }
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

async fn inject_fault(cluster: &Shared, rng: &mut Rng) {
    let number = 1 + rng.below(NODES);
    let pause = Duration::from_millis(200 + rng.below(3_000));
    match rng.below(6) {
        0 | 1 => {
            cluster.lock().isolate(number);
            tokio::time::sleep(pause).await;
            cluster.lock().heal();
        }
        2 | 3 => {
            let all = rng.below(4) == 0;
            let down: Vec<u64> = if all { (1..=NODES).collect() } else { vec![number] };
            down.iter().for_each(|number| cluster.lock().crash(*number));
            tokio::time::sleep(pause).await;
            for number in down {
                let opening = {
                    let mut cluster = cluster.lock();
                    cluster.boot(number);
                    cluster.opening(number)
                };
                opening.await.expect("the replica should reopen");
            }
        }
        4 => {
            let group = cluster.lock().try_group(number);
            let to = replica(1 + rng.below(NODES));
            if let Some(group) = group {
                // Ignore the result, because the chosen replica may not be the leader.
                _ = group.transfer(to, pause).await;
            }
        }
        _ => {
            cluster.lock().state(number).flush();
            tokio::time::sleep(pause / 4).await;
        }
    }
}

async fn run(seed: u64) -> (usize, u64) {
    let settings =
        Settings { purge_interval_ms: 300, log_entries_kept: 20, quiesce_after_ms: Some(1_500), ..settings() };
    let mut rng = Rng(seed);
    let mut cluster = TestCluster::new(seed, settings);
    for number in 1..=NODES {
        // Each node's clock runs at 50%, 75% or 100% of the simulated time.
        cluster.skew(number, [50, 75, 100][rng.below(3) as usize]);
        cluster.boot(number);
        cluster.open(number).await;
    }
    cluster.initialize(1..=NODES).await;
    let cluster = Arc::new(Mutex::new(cluster));
    let acknowledged: Arc<Mutex<BTreeSet<u64>>> = Arc::default();
    let until = tokio::time::Instant::now() + SIMULATED;
    let leases = tokio::spawn(watch_leases(cluster.clone()));
    if seed % 2 == 1 {
        tokio::spawn(vary_distances(cluster.clone(), Rng(!seed)));
    }
    let writers: Vec<_> = (0..3)
        .map(|writer| {
            tokio::spawn(write(cluster.clone(), seed * 10 + writer, writer * 1_000_000, acknowledged.clone(), until))
        })
        .collect();
    while tokio::time::Instant::now() < until {
        inject_fault(&cluster, &mut rng).await;
    }
    for writer in writers {
        writer.await.expect("the writer task should not panic");
    }
    let acknowledged = acknowledged.lock().clone();
    let report = tokio::spawn({
        let cluster = cluster.clone();
        async move {
            tokio::time::sleep(Duration::from_secs(60)).await;
            for number in 1..=NODES {
                let cluster = cluster.lock();
                let group = cluster.try_group(number);
                println!(
                    "node {number}: {} payloads, first entry {:?}, {:?}",
                    cluster.state(number).payloads().len(),
                    cluster.log(number).first(replica(number)),
                    group.map(|group| (group.status(), group.failed())),
                );
            }
        }
    });
    // Read from every replica, as the application would. This wakes quiescent replicas, including those that have not
    // noticed their leader's death.
    let lists = wait("all replicas to agree", || {
        let cluster = cluster.lock();
        for number in 1..=NODES {
            let group = cluster.try_group(number)?;
            // Flush the state, as the application does periodically. Otherwise no log is purged, and a replica that
            // needs a snapshot waits forever, because a leader with a complete log sends none.
            cluster.state(number).flush();
            tokio::spawn(async move { group.read_index(Duration::from_secs(1)).await });
            (1..=NODES).for_each(|dead| cluster.groups(number).node_is_dead(node(dead)));
        }
        let lists: Vec<_> = (1..=NODES).map(|number| cluster.state(number).payloads()).collect();
        let all = acknowledged.iter().all(|number| lists[0].contains(&payload(*number)));
        (all && lists.iter().all(|list| *list == lists[0])).then_some(lists)
    })
    .await;
    report.abort();
    let once: BTreeSet<_> = lists[0].iter().collect();
    assert_eq!(once.len(), lists[0].len(), "a payload was applied twice");
    assert!(!leases.is_finished(), "the lease watcher saw two leases at the same time");
    leases.abort();
    let trace = cluster.lock().trace();
    (acknowledged.len(), trace)
}

#[test]
fn no_acknowledged_write_is_lost_under_random_faults() {
    let seeds = std::env::var("STATOR_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(8);
    let first = std::env::var("STATOR_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    for seed in first..first + seeds {
        println!("seed {seed}");
        let (acknowledged, _) = simulate(seed, run(seed));
        println!("seed {seed}: {acknowledged} acknowledged");
        assert!(acknowledged > 50, "too few writes were acknowledged with seed {seed}");
    }
}

#[test]
fn fault_injection_run_is_deterministic_for_a_seed() {
    assert_eq!(simulate(3, run(3)), simulate(3, run(3)));
}
