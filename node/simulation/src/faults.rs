//! Fault injection. A run's faults are generated from the seed in advance, so that a failing run can be repeated with a
//! subset of them to find the ones that matter.

use crate::{
    cluster::Cluster,
    disk::{Disk, HANGS},
    network::NetworkConditions,
    stores::StoreFault,
    world::Rng,
};
use stator_environment::{DiskError, WRITES_STOPPED};
use stator_item::{NodeId, PartitionId, ReplicaId};
use std::{fmt, sync::Arc, time::Duration};

/// Maximum number of nodes in a simulated cluster.
const NODES_MAX: usize = 7;
pub const MONTH_MS: i64 = 30 * 24 * 3_600_000;

/// A fault to inject. A `u64` argument usually selects a node, modulo the number of nodes at that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// One node loses power. The next two variants do the same to two nodes and to all nodes.
    Crash(u64),
    CrashTwo(u64),
    CrashAll,
    /// Kills a process, like `kill -9`. Data already written to the operating system survives.
    Kill(u64),
    /// Restarts a node gracefully, as with SIGTERM. The node first transfers its leaderships.
    Restart(u64),
    /// Pauses a node's process.
    Pause(u64),
    /// Isolates a node: it can neither send nor receive messages.
    Isolate(u64),
    /// Drops all messages from the first node to the second.
    OneWayPartition(u64, u64),
    /// Partitions the network into a ring, in which each node can reach only its two neighbours.
    Ring,
    /// A node's disk syncs take up to 400 ms. With `HangingDisk` they take up to 20 s, longer than request timeouts.
    SlowDisk(u64),
    HangingDisk(u64),
    /// A node's disk completes no sync until the fault is healed.
    StalledDisk(u64),
    /// A node's disk returns I/O errors. The next two variants report a full disk and corrupted data instead.
    FailingDisk(u64),
    FullDisk(u64),
    CorruptDisk(u64),
    /// One of a node's files of rows is damaged. The second number selects the rows.
    DamagedFile(u64, u64),
    /// A node's flushes fall behind, so that its writes must wait this long, or stop.
    WriteStall(u64, Option<Duration>),
    /// A node's disk has only this many bytes free above its reserve.
    SmallDisk(u64, u64),
    /// A node's wall clock jumps by the given number of milliseconds.
    ClockJump(u64, i64),
    /// Node 2's wall clock jumps by a month: forward if `true`, else back. This fault always hits the same node,
    /// because a majority of the clocks must stay roughly correct.
    WrongMonth(bool),
    /// The wall clocks of all nodes jump by the given number of milliseconds, and are corrected when the fault ends.
    AllClocks(i64),
    /// Delays log replication by the given duration for the partitions whose ID modulo 3 equals the given number.
    SlowPartitions(u64, Duration),
    /// Many messages are lost, duplicated, or held back until the fault ends. With `Delay`, all messages are delayed
    /// and reordered.
    MessageLoss,
    Delay,
    /// A new node joins the cluster. `Remove` decommissions a node.
    Join,
    Remove(u64),
    /// Calls to the object stores fail, for the given node or for all nodes.
    Store(StoreFault, Option<u64>),
}

/// A fault with its start time and duration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlannedFault {
    /// Delay between the end of the previous fault and the start of this one.
    pub after: Duration,
    pub fault: Fault,
    pub lasts: Duration,
    /// Whether the next fault starts while this one is still active.
    pub overlaps: bool,
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (after, lasts) = (self.after.as_secs_f64(), self.lasts.as_secs_f64());
        let overlaps = if self.overlaps { ", overlapping the next fault" } else { "" };
        write!(formatter, "after {after:.3} s {:?} for {lasts:.3} s{overlaps}", self.fault)
    }
}

/// The kind of a fault, without its target or parameters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Kind {
    Crash,
    CrashTwo,
    CrashAll,
    Kill,
    Restart,
    Pause,
    Isolate,
    OneWayPartition,
    Ring,
    SlowDisk,
    HangingDisk,
    FailingDisk,
    FullDisk,
    CorruptDisk,
    ClockJump,
    MessageLoss,
    Delay,
    Join,
    Remove,
    /// Object store faults. Only runs with backups or buckets have them; a seed never picks this kind at random.
    Store,
    /// Shifts all wall clocks. This kind and the later ones are injected in addition to the kinds that a seed picks.
    AllClocks,
    SlowPartitions,
    DamagedFile,
    WriteStall,
    SmallDisk,
}

/// The fault kinds that a seed picks from. A kind that is listed more often is more likely, which favours faults that
/// depose leaders.
const KINDS: [Kind; 25] = [
    Kind::Crash,
    Kind::Crash,
    Kind::CrashTwo,
    Kind::CrashAll,
    Kind::Kill,
    Kind::Restart,
    Kind::Pause,
    Kind::Pause,
    Kind::Isolate,
    Kind::Isolate,
    Kind::Isolate,
    Kind::Isolate,
    Kind::OneWayPartition,
    Kind::OneWayPartition,
    Kind::Ring,
    Kind::SlowDisk,
    Kind::HangingDisk,
    Kind::FailingDisk,
    Kind::FullDisk,
    Kind::CorruptDisk,
    Kind::ClockJump,
    Kind::MessageLoss,
    Kind::Delay,
    Kind::Join,
    Kind::Remove,
];

/// Picks the fault kinds of a run. Each seed gets only a few kinds, so that otherwise rare combinations occur often in
/// some runs.
fn kinds(rng: &mut Rng) -> Vec<Kind> {
    (0..1 + rng.below(6)).map(|_| KINDS[rng.below(KINDS.len() as u64) as usize]).collect()
}

fn fault(kind: Kind, all: &[Kind], rng: &mut Rng) -> Fault {
    let (one, other) = (rng.next_u64(), rng.next_u64());
    match kind {
        Kind::Crash => Fault::Crash(one),
        Kind::CrashTwo => Fault::CrashTwo(one),
        Kind::CrashAll => Fault::CrashAll,
        Kind::Kill => Fault::Kill(one),
        Kind::Restart => Fault::Restart(one),
        Kind::Pause => Fault::Pause(one),
        Kind::Isolate => Fault::Isolate(one),
        Kind::OneWayPartition => Fault::OneWayPartition(one, other),
        Kind::Ring => Fault::Ring,
        Kind::SlowDisk => Fault::SlowDisk(one),
        Kind::HangingDisk if other % 2 == 0 => Fault::StalledDisk(one),
        Kind::HangingDisk => Fault::HangingDisk(one),
        Kind::FailingDisk => Fault::FailingDisk(one),
        Kind::FullDisk => Fault::FullDisk(one),
        Kind::CorruptDisk => Fault::CorruptDisk(one),
        Kind::DamagedFile => Fault::DamagedFile(one, other),
        Kind::WriteStall => Fault::WriteStall(one, (other % 3 == 0).then(|| Duration::from_millis(other % 700))),
        Kind::SmallDisk => Fault::SmallDisk(one, other % (32 << 10)),
        // In runs that remove nodes, do not make a clock jump by a month. If only one node remains, it has no other
        // clock against which to detect the jump.
        Kind::ClockJump if other % 3 == 0 && !all.contains(&Kind::Remove) => Fault::WrongMonth(rng.chance(500)),
        Kind::ClockJump => Fault::ClockJump(one, rng.below(240_000) as i64 - 120_000),
        Kind::MessageLoss => Fault::MessageLoss,
        Kind::Delay => Fault::Delay,
        Kind::Join => Fault::Join,
        Kind::Remove => Fault::Remove(one),
        Kind::AllClocks => {
            let by_ms = [-3_600_000, -20_000, 8_000, 20_000, 120_000, 6 * 3_600_000];
            Fault::AllClocks(by_ms[one as usize % by_ms.len()])
        }
        Kind::SlowPartitions => {
            Fault::SlowPartitions(one % 3, rng.between(Duration::from_millis(200), Duration::from_millis(1_200)))
        }
        Kind::Store => {
            Fault::Store(StoreFault::ALL[other as usize % StoreFault::ALL.len()], rng.chance(300).then_some(one))
        }
    }
}

/// Generates random faults for about `duration` of simulated time. If `only` is not empty, uses only those kinds.
pub fn plan(rng: &mut Rng, duration: Duration, only: &[Kind]) -> Vec<PlannedFault> {
    let own = kinds(rng);
    let kinds = if only.is_empty() { &own[..] } else { only };
    let mut planned = Vec::new();
    let mut time = Duration::ZERO;
    // Sometimes crash all nodes right after they have joined, before any of their data is flushed.
    if rng.chance(300) {
        let lasts = rng.between(Duration::from_millis(50), Duration::from_secs(2));
        planned.push(PlannedFault { after: Duration::ZERO, fault: Fault::CrashAll, lasts, overlaps: false });
        time += lasts;
    }
    while time < duration {
        let after = rng.between(Duration::from_millis(100), Duration::from_secs(3));
        let kind = kinds[rng.below(kinds.len() as u64) as usize];
        let fault = fault(kind, kinds, rng);
        // An election takes two seconds, so about half of the faults last longer than an election.
        let lasts = rng.between(Duration::from_millis(50), Duration::from_secs(5));
        let overlaps = rng.chance(250);
        planned.push(PlannedFault { after, fault, lasts, overlaps });
        time += after + if overlaps { Duration::ZERO } else { lasts };
    }
    planned
}

/// Mixes faults of `kind` into a fault schedule. They replace some of the scheduled faults and overlap with others.
pub fn with_kind(kind: Kind, rng: &mut Rng, faults: Vec<PlannedFault>) -> Vec<PlannedFault> {
    let mut all = Vec::new();
    for planned in faults {
        let added = PlannedFault { fault: fault(kind, &[], rng), ..planned };
        match rng.below(5) {
            0 => all.push(added),
            1 => {
                let after = rng.between(Duration::ZERO, Duration::from_secs(1));
                all.extend([PlannedFault { overlaps: true, ..added }, PlannedFault { after, ..planned }]);
            }
            _ => all.push(planned),
        }
    }
    all
}

impl Fault {
    async fn inject(self, cluster: &Arc<Cluster>) {
        let nodes = cluster.nodes();
        let choose = |number: u64| nodes[(number % nodes.len() as u64) as usize];
        let cut_both = |one: NodeId, other: NodeId| {
            cluster.network.cut(one, other);
            cluster.network.cut(other, one);
        };
        match self {
            Fault::Crash(number) => cluster.crash(choose(number)),
            Fault::CrashTwo(number) => {
                cluster.crash(choose(number));
                cluster.crash(choose(number.wrapping_add(1)));
            }
            Fault::CrashAll => nodes.iter().for_each(|node| cluster.crash(*node)),
            Fault::Kill(number) => cluster.kill(choose(number)),
            Fault::Restart(number) => cluster.stop(choose(number)).await,
            Fault::Pause(number) => cluster.pause(choose(number)),
            Fault::Isolate(number) => {
                let one = choose(number);
                nodes.iter().filter(|other| **other != one).for_each(|other| cut_both(one, *other));
            }
            Fault::OneWayPartition(from, to) => cluster.network.cut(choose(from), choose(to)),
            Fault::Ring => cut_to_ring(cluster, &nodes),
            Fault::SlowDisk(number) => cluster.set_disk_speed(choose(number), Duration::from_millis(400)),
            Fault::HangingDisk(number) => cluster.set_disk_speed(choose(number), Duration::from_secs(20)),
            Fault::StalledDisk(number) => cluster.set_disk_speed(choose(number), HANGS),
            Fault::FailingDisk(number) => {
                let reason = "an input/output error".to_owned();
                cluster.fail_disk(choose(number), &DiskError::Failed { action: "sync", reason });
            }
            Fault::FullDisk(number) => cluster.fail_disk(choose(number), &DiskError::Full { action: "write" }),
            Fault::CorruptDisk(number) => {
                cluster.fail_disk(choose(number), &DiskError::Damaged("checksum mismatch".to_owned()));
            }
            Fault::DamagedFile(number, choice) => _ = cluster.disk(choose(number), |disk| disk.damage(choice)),
            Fault::WriteStall(number, delay) => {
                cluster.disk(choose(number), |disk| disk.rows.set_write_delay(delay.unwrap_or(WRITES_STOPPED)));
            }
            Fault::SmallDisk(number, spare_bytes) => _ = cluster.disk(choose(number), |disk| disk.shrink(spare_bytes)),
            Fault::ClockJump(number, by_ms) => cluster.jump(choose(number), by_ms),
            Fault::WrongMonth(is_ahead) => cluster.jump(NodeId(2), if is_ahead { MONTH_MS } else { -MONTH_MS }),
            Fault::AllClocks(by_ms) => cluster.shift_all_clocks(by_ms),
            Fault::SlowPartitions(first, delay) => slow_down(cluster, first, delay),
            Fault::MessageLoss => cluster.network.set_conditions(NetworkConditions {
                loss_per_mille: 200,
                duplicate_per_mille: 100,
                late_per_mille: 300,
                ..NetworkConditions::default()
            }),
            Fault::Delay => cluster.network.set_conditions(NetworkConditions {
                delay_min: Duration::from_millis(5),
                delay_max: Duration::from_millis(250),
                ..NetworkConditions::default()
            }),
            Fault::Join if nodes.len() < NODES_MAX => join(cluster).await,
            Fault::Remove(number) => {
                let node = choose(number);
                let removed = tokio::time::timeout(Duration::from_secs(10), cluster.remove(node)).await;
                cluster.world.trace_event(|| format!("removing node {node}: {removed:?}"));
            }
            Fault::Join => {}
            Fault::Store(fault, only) => {
                let only = only.map(choose);
                cluster.stores.inject_faults(move |call| only.is_none_or(|node| node == call.node).then_some(fault));
            }
        }
    }
}

fn cut_to_ring(cluster: &Cluster, nodes: &[NodeId]) {
    for (at, one) in nodes.iter().enumerate() {
        let far = |other: &usize| at.abs_diff(*other) > 1 && at.abs_diff(*other) + 1 < nodes.len();
        (0..nodes.len()).filter(far).for_each(|other| cluster.network.cut(*one, nodes[other]));
    }
}

/// Delays log replication for every third partition, including partitions that are created later, such as those of a
/// restored table.
fn slow_down(cluster: &Arc<Cluster>, first: u64, delay: Duration) {
    let weak = Arc::downgrade(cluster);
    cluster.network.delay_appends(Arc::new(move |replica: ReplicaId| {
        let catalog = weak.upgrade()?.newest_catalog()?;
        let mut slow = catalog.partitions().filter(|slow| slow.id != PartitionId::CATALOG && slow.id.0 % 3 == first);
        slow.any(|slow| slow.members.iter().any(|member| member.replica == replica)).then_some(delay)
    }));
}

async fn join(cluster: &Arc<Cluster>) {
    let joined = tokio::time::timeout(Duration::from_secs(10), cluster.add(1.0)).await;
    cluster.world.trace_event(|| format!("a node joins: {joined:?}"));
}

/// Undoes all faults. Restarts the nodes that are down, and those whose disk has failed but that have not noticed yet.
/// Does not wait for them to start.
pub fn heal(cluster: &Arc<Cluster>) {
    cluster.stores.heal();
    cluster.shift_all_clocks(0);
    cluster.network.heal_all();
    cluster.network.set_conditions(NetworkConditions::default());
    for node in cluster.nodes() {
        cluster.resume(node);
        cluster.set_disk_speed(node, Duration::from_millis(5));
        cluster.disk(node, Disk::heal);
        if cluster.has_failed_disk(node) {
            cluster.kill(node);
        }
        if !cluster.is_up(node) {
            // Ignore a failure to start the node here, because the reads that follow detect it.
            let _ = cluster.launch(node);
        }
    }
}

/// Waits for `awaited` after all faults have ended, and heals the cluster repeatedly, because a node whose disk failed
/// may stop only later.
pub async fn while_healing(
    cluster: &Arc<Cluster>,
    awaited: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    const TIMEOUT: Duration = Duration::from_secs(20 * 60);
    let (mut awaited, deadline) = (std::pin::pin!(awaited), cluster.world.now() + TIMEOUT);
    while cluster.world.now() < deadline {
        match tokio::time::timeout(Duration::from_millis(500), &mut awaited).await {
            Ok(outcome) => return outcome,
            Err(_) => heal(cluster),
        }
    }
    Err(format!("an operation started during the faults is still unfinished {TIMEOUT:?} after they ended"))
}

/// Injects and heals the given faults at their planned times.
pub async fn inject_faults(cluster: Arc<Cluster>, faults: &[PlannedFault]) {
    for planned in faults {
        tokio::time::sleep(planned.after).await;
        cluster.world.trace_event(|| format!("fault {:?}", planned.fault));
        planned.fault.inject(&cluster).await;
        if !planned.overlaps {
            tokio::time::sleep(planned.lasts).await;
            cluster.world.trace_event(|| "heal".to_owned());
            heal(&cluster);
        }
    }
}
