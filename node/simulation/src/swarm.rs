//! Swarm testing: derives the workloads, faults and settings of a run from its seed.

use crate::{
    balancer, buckets, cross_feature, events,
    faults::{Fault, Kind, plan, with_kind},
    mix::Mix,
    regions::strong,
    run::RunSettings,
    stores::ArchiveSetup,
    user_pools, workflows,
    world::Rng,
};
use stator_assembly::AllSettings;
use stator_replica::Throttling;
use std::time::Duration;

/// Number of workloads, at the start of the workload list, that a run's main random generator picks from. Workloads
/// added later are picked by separate generators, so that they change nothing else in a seed's configuration.
const BASE_WORKLOAD_COUNT: u64 = 13;

/// Returns the relative number of CI seeds that run this workload alone. The weight reflects the bugs that the workload
/// has found and the mutants that only it catches. New workloads get 1.
pub fn weight(workload: &str) -> u64 {
    match workload {
        "everything" => 8,
        "bank" | "transact-append" => 5,
        "cached" | "global-index" | "restore" => 4,
        "counter" | "local-index" | "stream" => 3,
        "tables" | "trigger" | "set" | "ttl" | cross_feature::NAME | events::NAME => 2,
        buckets::NAME | user_pools::NAME => 2,
        _ => 1,
    }
}

impl Mix {
    /// Enables the balancer in a quarter of the mixed seeds that force resizes.
    fn with_balancer(mut self, seed: u64, settings: &RunSettings) -> Mix {
        let rng = &mut Rng::new(seed ^ 0xba1a_9ce2_ba1a_9ce2);
        if settings.forces_resizes && settings.workloads.is_empty() && rng.chance(250) {
            self.balancer = Some(balancer::random_settings(rng));
            // With three nodes, no replica can move and no node can be replaced.
            if settings.nodes_count.is_none() && self.nodes_count == 3 && rng.chance(700) {
                self.nodes_count += 1;
                self.clock_rates.push(1.0);
            }
        }
        self
    }

    /// Puts the nodes of an eighth of the mixed seeds in distant zones.
    fn with_zones(mut self, seed: u64, settings: &RunSettings) -> Mix {
        let rng = &mut Rng::new(seed ^ 0xd157_a9ce_d157_a9ce);
        if rng.chance(125) && settings.forces_resizes && settings.workloads.is_empty() {
            self.zone_round_trip.get_or_insert(rng.between(Duration::from_millis(10), Duration::from_millis(100)));
        }
        self
    }

    /// Adds damaged files, write stalls and small disks, each to an eighth of the mixed seeds.
    fn with_disk_faults(mut self, seed: u64, settings: &RunSettings) -> Mix {
        let rng = &mut Rng::new(seed ^ 0xd15c_fa17_d15c_fa17);
        for kind in [Kind::DamagedFile, Kind::WriteStall, Kind::SmallDisk] {
            if rng.chance(125) && settings.kinds.is_empty() && settings.workloads.is_empty() {
                self.faults = with_kind(kind, rng, self.faults);
            }
        }
        self
    }

    /// Adds the workloads and faults that test interactions between database features. If the workloads were chosen
    /// explicitly, the faults are changed only if `cross-feature` is among them.
    fn with_cross_feature(mut self, seed: u64, settings: &RunSettings) -> Mix {
        let rng = &mut Rng::new(seed ^ 0xc205_5fea_c205_5fea);
        let (has_cross_feature, has_restore) = (rng.chance(150), rng.chance(50));
        if settings.workloads.is_empty() {
            self.workloads.extend(has_cross_feature.then_some(cross_feature::NAME));
            self.workloads.extend(has_restore.then_some(stator_workloads::restore::NAME));
        } else if !self.has(cross_feature::NAME) {
            return self;
        }
        let is_cross_feature = self.has(cross_feature::NAME);
        for (kind, per_mille) in [(Kind::AllClocks, 100), (Kind::SlowPartitions, 200)] {
            if rng.chance(if is_cross_feature { 3 * per_mille } else { per_mille }) && settings.kinds.is_empty() {
                self.faults = with_kind(kind, rng, self.faults);
            }
        }
        if is_cross_feature {
            // The `cross-feature` workload sets up its own regions.
            self.has_remote_region = false;
            self.cluster.cluster.time_to_live_at_any_time = true;
            self.cluster.global_tables.region_batch_bytes = 1 << (7 + rng.below(8));
        }
        self
    }

    /// Adds a strongly consistent global table to an eighth of the mixed seeds that have no other regions yet.
    fn with_strong_table(mut self, seed: u64, settings: &RunSettings) -> Mix {
        let is_chosen = Rng::new(seed ^ 0x5720_96ab_5720_96ab).chance(125);
        if is_chosen && settings.workloads.is_empty() && !self.has(cross_feature::NAME) {
            self.workloads.push(strong::NAME);
        }
        self.has_remote_region &= !self.has(strong::NAME);
        self
    }

    /// Limits clock jumps, so that the claims of request tokens do not expire early. The `bank` workload reuses a token
    /// for a different request, and expects a rejection. See "Request tokens" in docs/design/transactions.md.
    ///
    /// This must follow every step that adds clock faults.
    fn with_bank_clock_limit(mut self) -> Mix {
        if self.has("bank") {
            for planned in &mut self.faults {
                if let Fault::AllClocks(by_ms) = &mut planned.fault {
                    *by_ms = (*by_ms).clamp(-120_000, 120_000);
                }
            }
        }
        self
    }

    /// Adds the `events` workload to three mixed seeds in twenty, and `workflows` to two.
    fn with_events(mut self, seed: u64, settings: &RunSettings) -> Mix {
        let rng = &mut Rng::new(seed ^ 0xe7e2_7540_e7e2_7540);
        if rng.chance(150) && settings.workloads.is_empty() {
            self.workloads.push(events::NAME);
        }
        if Rng::new(seed ^ 0x5a6a_f10e_5a6a_f10e).chance(100) && settings.workloads.is_empty() {
            self.workloads.push(workflows::NAME);
        }
        if self.has(events::NAME) || self.has(workflows::NAME) {
            // Simulated nodes have no authentication, and so no roles.
            self.cluster.messaging.policies_are_enforced = false;
            self.cluster.lambda.policies_are_enforced = false;
            if rng.chance(200) && settings.kinds.is_empty() {
                self.faults = with_kind(Kind::AllClocks, rng, self.faults);
            }
            // Limit forward jumps, because their correction delays messages by as much. See docs/design/messages.md.
            for planned in &mut self.faults {
                if let Fault::AllClocks(by_ms) = &mut planned.fault {
                    *by_ms = (*by_ms).min(120_000);
                }
            }
        }
        self
    }

    /// Sometimes enforces a capacity limit, mostly below the clients' demand of about 100 units per second. Skipped if
    /// a workload creates and deletes tables, because those could not be limited.
    fn with_limit(mut self, rng: &mut Rng) -> Mix {
        let mut workloads = self.workloads.iter().filter_map(|name| stator_workloads::by_name(name, ""));
        if rng.chance(150) && !workloads.any(|workload| workload.changes_tables()) {
            self.limit = Some(5 + rng.below(100));
            self.cluster.replica.throttling = Throttling::Enforce;
        }
        self
    }

    /// If a workload uses the backup archive, configures tiny backup files and adds object store faults.
    fn with_archive(mut self, seed: u64, settings: &RunSettings) -> Mix {
        if self.has(stator_workloads::restore::NAME) || self.has(cross_feature::NAME) {
            let rng = &mut Rng::new(seed ^ 0xa4c8_17e0_a4c8_17e0);
            let mut setup = ArchiveSetup::random(rng);
            // The `cross-feature` workload tolerates no failed restore, so the quota for changes waiting for upload
            // must never be reached.
            if self.has(cross_feature::NAME) {
                setup.settings.unstored_bytes_max = u64::MAX;
                // A restore with little memory reads every archived file of changes many times. The `cross-feature`
                // workload has hundreds of keys. With both the smallest memory limit and the smallest file size, a
                // restore would need tens of thousands of reads and exceed the client's timeout.
                if setup.settings.fold_bytes_max as u64 * setup.settings.file_bytes < 100_000 {
                    setup.settings.fold_bytes_max *= 8;
                }
            }
            self.archive = Some(setup);
            self.cluster.cluster.partitions_of_new_table = Some(2 + rng.below(2));
            if settings.kinds.is_empty() {
                self.faults = with_kind(Kind::Store, rng, self.faults);
            }
        }
        self
    }

    /// Adds object store faults to the workload `buckets`.
    fn with_buckets(mut self, seed: u64, settings: &RunSettings) -> Mix {
        if self.has(buckets::NAME) && self.archive.is_none() && settings.kinds.is_empty() {
            self.faults = with_kind(Kind::Store, &mut Rng::new(seed ^ 0xb0c8_e750_b0c8_e750), self.faults);
        }
        self
    }
}

/// Derives the configuration of a run from its seed.
pub fn mix(seed: u64, settings: &RunSettings) -> Mix {
    // Use a separate random generator, so that omitting a fault changes nothing else in the configuration.
    let mut rng = Rng::new(seed ^ 0x5eed_0f5e_ed0f_5eed);
    let rng = &mut rng;
    let mut workloads = Vec::new();
    for _ in 0..=rng.below(3) {
        let name = stator_workloads::NAMES[rng.below(BASE_WORKLOAD_COUNT) as usize];
        if !workloads.contains(&name) {
            workloads.push(name);
        }
    }
    // Choose the remaining workloads with a separate random generator. They were added to the simulation later, and
    // drawing from the main generator would change the rest of each seed's configuration.
    let mut later_rng = Rng::new(seed ^ 0x7419_9e45_7419_9e45);
    if later_rng.chance(150) {
        workloads.push("trigger");
    }
    if later_rng.chance(100) {
        workloads.push("everything");
    }
    // Enable caching for any workload, because transactions, expiry and deletes must invalidate caches too.
    let is_accelerated = settings.is_accelerated || later_rng.chance(250);
    if later_rng.chance(150) {
        workloads.push("cached");
    }
    let nodes_count = settings.nodes_count.unwrap_or(if rng.chance(800) { 3 } else { 4 + rng.below(4) as usize });
    // In one run out of five, the clock rates differ, by less than a factor of two.
    let skewed = rng.chance(200);
    let rate = |rng: &mut Rng| if skewed { 0.72 + rng.below(670) as f64 / 1_000.0 } else { 1.0 };
    Mix {
        workloads: if settings.workloads.is_empty() { workloads } else { settings.workloads.clone() },
        is_accelerated,
        clients_each: 2 + rng.below(4),
        nodes_count,
        clock_rates: (0..nodes_count).map(|_| rate(rng)).collect(),
        zone_round_trip: settings.zone_round_trip,
        faults: plan(rng, settings.fault_duration, &settings.kinds),
        cluster: vary(rng, &settings.cluster),
        flush_max: if rng.chance(300) { Duration::from_secs(60) } else { Duration::from_secs(5) },
        promotes_recovered_replicas: later_rng.chance(400),
        forces_resizes: settings.forces_resizes,
        balancer: None,
        rotates_leaders: later_rng.chance(150),
        has_remote_region: later_rng.chance(400),
        limit: None,
        archive: None,
    }
    .with_cross_feature(seed, settings)
    .with_strong_table(seed, settings)
    .with_events(seed, settings)
    .with_bank_clock_limit()
    .with_limit(&mut later_rng)
    .with_archive(seed, settings)
    .with_buckets(seed, settings)
    .with_balancer(seed, settings)
    .with_disk_faults(seed, settings)
    .with_zones(seed, settings)
}

/// Randomizes the node settings. Tiny Raft logs force snapshots, short idle timeouts make Raft groups quiesce, tiny
/// batches produce many log entries, and tiny queues overflow.
fn vary(rng: &mut Rng, settings: &AllSettings) -> AllSettings {
    let mut varied = settings.clone();
    varied.cluster.partitions_of_new_table = Some(1 + rng.below(3));
    if rng.chance(500) {
        varied.consensus.log_entries_kept = 1 + rng.below(50);
        varied.consensus.purge_interval_ms = 200 + rng.below(2_000);
        varied.consensus.snapshot_chunk_bytes = 256 + rng.below(8_192) as usize;
        varied.replica.ingest_bytes_min = varied.consensus.snapshot_chunk_bytes / 16;
    }
    if rng.chance(500) {
        varied.consensus.quiesce_after_ms = Some(500 + rng.below(2_000));
        varied.consensus.active_for_searches_max = 1 + rng.below(20) as usize;
    }
    if rng.chance(500) {
        varied.replica.entries_in_flight_max = 2 + rng.below(7) as usize;
        varied.replica.commands_ahead_min = 1 + rng.below(8) as usize;
    }
    if rng.chance(200) {
        varied.replica.lease_reads = false;
    }
    if rng.chance(200) {
        varied.replica.mailbox_commands_max = 1 + rng.below(3) as usize;
    }
    // The timeout after which a transaction counts as abandoned ranges from so short that live coordinators are
    // presumed dead, up to several seconds.
    varied.transactions.abandoned_after = rng.between(Duration::from_millis(20), Duration::from_secs(3));
    varied.dynamodb.streams_poll_interval = rng.between(Duration::from_millis(50), Duration::from_secs(1));
    varied.dynamodb.shard_rollover_age = rng.between(Duration::from_millis(500), Duration::from_secs(5));
    varied.dynamodb.expiry_poll_interval = rng.between(Duration::from_millis(20), Duration::from_millis(500));
    assert_eq!(
        varied.consensus.check(),
        settings.consensus.check(),
        "the seed chose settings that a node would reject at startup"
    );
    varied
}
