//! What makes one seed differ from another, beside chance: which workloads, which faults, which numbers.

use crate::{
    cross_feature,
    faults::{Fault, Kind, Planned, plan, with_kind},
    run::RunSettings,
    stores::ArchiveSetup,
    world::Dice,
};
use stator_jobs::AllSettings;
use stator_replica::Throttling;
use std::time::Duration;

/// The first so many workloads of all; those that came later have dice of their own.
const CHOSEN_FROM: u64 = 13;

/// How many of CI's seeds a workload gets alone, by the mistakes that it has found and the mutants that only it catches
/// (docs/consistency.md). One that is new has found nothing yet.
pub fn weight(workload: &str) -> u64 {
    match workload {
        "everything" => 8,
        "bank" | "transact-append" => 5,
        "cached" | "global-index" | "restore" => 4,
        "counter" | "local-index" | "stream" => 3,
        "tables" | "trigger" | "set" | "ttl" | cross_feature::NAME => 2,
        _ => 1,
    }
}

/// A run as the seed has it.
#[derive(Clone, Debug)]
pub struct Mix {
    pub workloads: Vec<&'static str>,
    /// Whether all tables are answered from memory.
    pub is_accelerated: bool,
    pub clients_each: u64,
    pub nodes_count: usize,
    /// How fast each node's clock ticks.
    pub clock_rates: Vec<f64>,
    pub faults: Vec<Planned>,
    pub cluster: AllSettings,
    /// How long rows stay unflushed at most.
    pub flush_most: Duration,
    /// Whether replicas that were away or behind lead as soon as they have caught up.
    pub favours_returners: bool,
    /// Whether all partitions get other leaders in the end, and everything is read once more.
    pub hands_round: bool,
    /// Whether a workload's global table, if one has any, gets a replica in another region.
    pub has_neighbour: bool,
    /// Units a second that tables are held to while the cluster is broken; `None`: capacity is not enforced.
    pub limit: Option<u64>,
    /// `None`: no workload uses the archive.
    pub archive: Option<ArchiveSetup>,
}

impl Mix {
    /// Whether all clocks are right all the time.
    pub fn is_time_steady(&self) -> bool {
        self.do_clocks_agree() && !self.faults.iter().any(|planned| matches!(planned.fault, Fault::AllClocks(_)))
    }

    /// Whether all nodes have the same time all the time. It may be wrong.
    pub fn do_clocks_agree(&self) -> bool {
        let sets_clock = |planned: &Planned| matches!(planned.fault, Fault::Jump(..) | Fault::WrongMonth(_));
        self.clock_rates.iter().all(|rate| *rate == 1.0) && !self.faults.iter().any(sets_clock)
    }

    pub fn has(&self, workload: &str) -> bool {
        self.workloads.contains(&workload)
    }

    /// Adds the workloads and faults in which features meet. A run that was given its workloads keeps its faults,
    /// unless it has `cross-feature`.
    fn with_crossings(mut self, seed: u64, settings: &RunSettings) -> Mix {
        let dice = &mut Dice::new(seed ^ 0xc205_5fea_c205_5fea);
        let (has_cross_feature, has_restore) = (dice.chance(150), dice.chance(50));
        if settings.workloads.is_empty() {
            self.workloads.extend(has_cross_feature.then_some(cross_feature::NAME));
            self.workloads.extend(has_restore.then_some(stator_workloads::restore::NAME));
        } else if !self.has(cross_feature::NAME) {
            return self;
        }
        let is_crossing = self.has(cross_feature::NAME);
        for (kind, per_mille) in [(Kind::AllClocks, 100), (Kind::SlowPartitions, 200)] {
            if dice.chance(if is_crossing { 3 * per_mille } else { per_mille }) && settings.kinds.is_empty() {
                self.faults = with_kind(kind, dice, self.faults);
            }
        }
        // This workload also sends different requests with one token. The claim that refuses them expires by the wall
        // clock: see "Request tokens" in docs/design/transactions.md.
        if self.has("bank") {
            for planned in &mut self.faults {
                if let Fault::AllClocks(by_ms) = &mut planned.fault {
                    *by_ms = (*by_ms).clamp(-120_000, 120_000);
                }
            }
        }
        if is_crossing {
            // That workload has regions of its own.
            self.has_neighbour = false;
            self.cluster.cluster.time_to_live_at_any_time = true;
            self.cluster.consumers.region_batch_bytes = 1 << (7 + dice.below(8));
        }
        self
    }

    /// Clients ask for about a hundred units a second. Tables that come and go could not be limited.
    fn with_limit(mut self, dice: &mut Dice) -> Mix {
        let mut workloads = self.workloads.iter().filter_map(|name| stator_workloads::by_name(name, ""));
        if dice.chance(150) && !workloads.any(|workload| workload.changes_tables()) {
            self.limit = Some(5 + dice.below(100));
            self.cluster.replica.throttling = Throttling::Enforce;
        }
        self
    }

    /// Gives the archive tiny files and a failing store, if a workload uses it.
    fn with_archive(mut self, seed: u64, settings: &RunSettings) -> Mix {
        if self.has(stator_workloads::restore::NAME) || self.has(cross_feature::NAME) {
            let dice = &mut Dice::new(seed ^ 0xa4c8_17e0_a4c8_17e0);
            let mut setup = ArchiveSetup::varied(dice);
            // That workload accepts no failed restore, so its chains must not reach their quota.
            if self.has(cross_feature::NAME) {
                setup.settings.unstored_bytes_max = u64::MAX;
                // Each pass of a fold reads all segments. With that workload's hundreds of keys, the smallest folds
                // and files together need tens of thousands of reads, which take longer than a client waits.
                if setup.settings.fold_bytes_max as u64 * setup.settings.file_bytes < 100_000 {
                    setup.settings.fold_bytes_max *= 8;
                }
            }
            self.archive = Some(setup);
            self.cluster.cluster.partitions_of_new_table = Some(2 + dice.below(2));
            if settings.kinds.is_empty() {
                self.faults = with_kind(Kind::Store, dice, self.faults);
            }
        }
        self
    }
}

/// The mix of a seed.
pub fn mix(seed: u64, settings: &RunSettings) -> Mix {
    // Dice of their own, so that leaving a fault out changes nothing else of the mix.
    let mut dice = Dice::new(seed ^ 0x5eed_0f5e_ed0f_5eed);
    let dice = &mut dice;
    let mut workloads = Vec::new();
    for _ in 0..=dice.below(3) {
        let name = stator_workloads::NAMES[dice.below(CHOSEN_FROM) as usize];
        if !workloads.contains(&name) {
            workloads.push(name);
        }
    }
    // Dice of their own: the workloads that came later change nothing else of the mix.
    let mut later = Dice::new(seed ^ 0x7419_9e45_7419_9e45);
    if later.chance(150) {
        workloads.push("trigger");
    }
    if later.chance(100) {
        workloads.push("everything");
    }
    // Not in workloads of their own only: transactions, expiry and deletes have to reach caches as well.
    let is_accelerated = settings.is_accelerated || later.chance(250);
    if later.chance(150) {
        workloads.push("cached");
    }
    let nodes_count = settings.nodes_count.unwrap_or(if dice.chance(800) { 3 } else { 4 + dice.below(4) as usize });
    // Clocks differ in one of five runs, by less than a factor of two.
    let skewed = dice.chance(200);
    let rate = |dice: &mut Dice| if skewed { 0.72 + dice.below(670) as f64 / 1_000.0 } else { 1.0 };
    Mix {
        workloads: if settings.workloads.is_empty() { workloads } else { settings.workloads.clone() },
        is_accelerated,
        clients_each: 2 + dice.below(4),
        nodes_count,
        clock_rates: (0..nodes_count).map(|_| rate(dice)).collect(),
        faults: plan(dice, settings.torment, &settings.kinds),
        cluster: vary(dice, &settings.cluster),
        flush_most: if dice.chance(300) { Duration::from_secs(60) } else { Duration::from_secs(5) },
        favours_returners: later.chance(400),
        hands_round: later.chance(150),
        has_neighbour: later.chance(400),
        limit: None,
        archive: None,
    }
    .with_crossings(seed, settings)
    .with_limit(&mut later)
    .with_archive(seed, settings)
}

/// Tiny logs make snapshots, short rests make groups sleep, tiny batches make many entries, tiny queues overflow.
fn vary(dice: &mut Dice, settings: &AllSettings) -> AllSettings {
    let mut varied = settings.clone();
    varied.cluster.partitions_of_new_table = Some(1 + dice.below(3));
    if dice.chance(500) {
        varied.consensus.log_entries_kept = 1 + dice.below(50);
        varied.consensus.purge_every_ms = 200 + dice.below(2_000);
        varied.consensus.snapshot_piece_bytes = 256 + dice.below(8_192) as usize;
    }
    if dice.chance(500) {
        varied.consensus.quiesce_after_ms = Some(500 + dice.below(2_000));
        // Twice the no-vote time is the least.
        varied.consensus.dormant_after_ms = Some(2_500 + dice.below(3_000));
        varied.consensus.active_for_searches_max = 1 + dice.below(20) as usize;
    }
    if dice.chance(500) {
        varied.replica.entries_in_flight_max = 2 + dice.below(7) as usize;
        varied.replica.commands_ahead_min = 1 + dice.below(8) as usize;
    }
    if dice.chance(200) {
        varied.replica.lease_reads = false;
    }
    if dice.chance(200) {
        varied.replica.mailbox_commands_max = 1 + dice.below(3) as usize;
    }
    // Coordinators are taken for dead while they work, or only after seconds.
    varied.transactions.old_after = dice.between(Duration::from_millis(20), Duration::from_secs(3));
    varied.consumers.streams_look_every = dice.between(Duration::from_millis(50), Duration::from_secs(1));
    varied.consumers.shard_open_for = dice.between(Duration::from_millis(500), Duration::from_secs(5));
    varied.consumers.expiries_look_every = dice.between(Duration::from_millis(20), Duration::from_millis(500));
    assert_eq!(varied.consensus.check(), settings.consensus.check(), "a seed chooses what no node would start with");
    varied
}
