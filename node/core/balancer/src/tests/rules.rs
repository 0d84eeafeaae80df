//! Tests of the optional rules, each on a view that makes it apply.

mod streams;
mod zones;

use super::*;
use crate::{
    Reason,
    report::{DiskSpace, Load, Resources},
    status::{NodeLoss, SpaceStatus},
    view::PartitionStats,
};
use stator_item::Token;

const GIB: u64 = 1 << 30;
const HOUR: Duration = Duration::from_secs(3_600);

struct Given {
    catalog: Catalog,
    view: ClusterView,
    settings: Settings,
}

/// Builds a cluster with a node for each character of `zones`, and a table with a partition for each word of `layout`.
/// A word lists the partition's nodes, beginning with its leader.
fn given(zones: &str, layout: &str) -> Given {
    given_table(spec("t"), zones, layout)
}

fn given_table(table: TableSpec, zones: &str, layout: &str) -> Given {
    let (mut catalog, mut view) = (cluster_in(zones), view(1..=zones.len() as u64));
    add_table(&mut catalog, table, layout.split(' ').count() as u64);
    for (id, word) in (1..).map(PartitionId).zip(layout.split(' ')) {
        let replicas: Vec<_> = word.bytes().map(|digit| (NodeId((digit - b'0').into()), Role::Voter, false)).collect();
        testing::set_members(&mut catalog, id, &replicas);
        view.leaders.insert(id, replicas[0].0);
        view.partitions.insert(id, PartitionStats { measurements: 6, ..PartitionStats::default() });
    }
    (view.now, view.is_busy) = (100 * HOUR, true);
    Given { catalog, view, settings: Settings::automatic() }
}

impl Given {
    fn stats(&mut self, partition: u64) -> &mut PartitionStats {
        self.view.partitions.entry(PartitionId(partition)).or_default()
    }

    fn with<T: Copy>(mut self, values: &[T], set: impl Fn(&mut PartitionStats, T)) -> Given {
        (1..).zip(values).for_each(|(id, value)| set(self.stats(id), *value));
        self
    }

    fn with_reads(self, reads: &[f64]) -> Given {
        self.with(reads, |stats, reads| stats.load = Load { reads, writes: 0.0 })
    }

    fn with_writes(self, writes: &[f64]) -> Given {
        self.with(writes, |stats, writes| stats.load = Load { reads: 0.0, writes })
    }

    fn with_mib(self, sizes: &[u64]) -> Given {
        self.with(sizes, |stats, mib| stats.bytes = mib << 20)
    }

    fn with_disks(mut self, used_percent: &[u64]) -> Given {
        for (id, used) in (1..).map(NodeId).zip(used_percent) {
            let disk = Some(DiskSpace { free_bytes: (100 - used) * GIB, total_bytes: 100 * GIB, reserve_bytes: GIB });
            self.view.resources.insert(id, Resources { disk, ..Resources::default() });
        }
        self
    }

    fn space(&self) -> SpaceStatus {
        SpaceStatus::of(&Round::new(&self.catalog, &self.view, &self.settings))
    }

    fn cold(self) -> Given {
        let partitions = vec![Some(Duration::ZERO); self.view.partitions.len()];
        self.with(&partitions, |stats, since| stats.cold_since = since)
    }

    /// Describes the moves, except for those that only even out counts.
    fn moves(&self) -> Vec<String> {
        self.all_moves().into_iter().filter(|text| !text.ends_with("Count")).collect()
    }

    fn all_moves(&self) -> Vec<String> {
        let describe = |step| match step {
            Move::Exchange(crate::Exchange { proposal, from, to, interim_leader, reason }) => {
                let via = interim_leader.map(|node| format!(" via {node}")).unwrap_or_default();
                format!("move {} {from}>{to}{via} {reason:?}", proposal.partition)
            }
            Move::Leader { partition, to, reason } => format!("lead {partition} {to} {reason:?}"),
            Move::Split { partition, reason, .. } => format!("split {partition} {reason:?}"),
            Move::Merge { left, right } => format!("merge {left} {right}"),
            Move::Members(proposal) => format!("repair {}", proposal.partition),
            Move::Reverse { partition } => format!("reverse {partition}"),
        };
        let moves = crate::moves::moves(Round::new(&self.catalog, &self.view, &self.settings), self.settings.mode);
        moves.into_iter().map(describe).collect()
    }

    fn is_hot(&self, partition: usize) -> bool {
        let round = Round::new(&self.catalog, &self.view, &self.settings);
        crate::resize::LoadLimits::of(&round).is_hot(&round, &round.groups[partition])
    }
}

const NONE: [&str; 0] = [];

#[test]
fn repairs_start_with_the_fewest_live_replicas_and_a_node_receives_two_large_snapshots_at_once() {
    let mut cluster = given("aaaa", "124 124 234 1 124").with_mib(&[100; 5]);
    cluster.view.alive.remove(&NodeId(4));
    cluster.view.presumed_lost.insert(NodeId(4));
    assert_eq!(cluster.moves(), ["repair 4", "repair 3"], "node 1 sends two snapshots for partition 4");
    assert_eq!(cluster.with_mib(&[1; 5]).moves().len(), 5, "small partitions are cheap to send");
}

#[test]
fn repair_prefers_a_shared_zone_to_a_full_disk_unless_there_are_three_zones() {
    for (zones, used_percent, expected) in [("aaba", 80, 3), ("aaba", 90, 4), ("abcb", 90, 3)] {
        let cluster = given(zones, "12").with_disks(&[10, 10, used_percent, 10]);
        let [Move::Members(proposal)] = &moves(&cluster.catalog, &cluster.view)[..] else {
            panic!("expected a repair")
        };
        assert_eq!(proposal.add, [(NodeId(expected), Role::Voter)]);
    }
}

#[test]
fn replicas_that_share_a_zone_are_separated_and_balancing_keeps_them_apart() {
    assert_eq!(given("abcb", "124").moves(), ["move 1 4>3 Zone"]);
    assert_eq!(given("abab", "123").moves(), NONE, "two zones cannot do better");
    let moves = given("abcc", "123 123 123 123").with_mib(&[100; 4]).moves();
    assert_eq!(moves, ["move 1 3>4 Size"]);
}

#[test]
fn largest_replica_leaves_a_full_disk_for_one_that_has_room() {
    let cluster = || given("aaaa", "213 213").with_mib(&[900, 1_024]);
    let disk_moves = |disks| cluster().with_disks(disks).moves().into_iter().filter(|text| text.ends_with("Disk"));
    assert_eq!(disk_moves(&[86, 50, 50, 50]).collect::<Vec<_>>(), ["move 2 1>4 Disk"]);
    assert_eq!(disk_moves(&[85, 50, 50, 50]).count(), 0);
}

#[test]
fn disk_above_the_target_receives_a_replica_only_if_it_stays_emptier_than_the_source() {
    let cluster = |disks| given("aaaa", "213 213").with_mib(&[900, 1_024]).with_disks(disks);
    let count = |disks| cluster(disks).all_moves().iter().filter(|text| text.contains('>')).count();
    assert_eq!([count(&[86, 50, 50, 78]), count(&[86, 50, 50, 85]), count(&[50, 50, 50, 78])], [1, 0, 0]);
    assert_eq!(cluster(&[86, 50, 50, 78]).space().unrelieved, BTreeSet::new());
    assert_eq!(cluster(&[86, 50, 50, 85]).space().unrelieved, BTreeSet::from([NodeId(1)]));
}

#[test]
fn repair_that_does_not_fit_above_the_reserve_is_not_started_and_is_reported() {
    for (used_percent, repairs, unrepaired) in [(94, 2, 0), (97, 1, 1), (99, 0, 2)] {
        let mut cluster = given("aaaa", "124 124").with_mib(&[1, 2_048]).with_disks(&[10, 10, used_percent, 10]);
        (cluster.view.alive, cluster.view.presumed_lost) = ([1, 2, 3].map(NodeId).into(), [NodeId(4)].into());
        assert_eq!(cluster.moves().iter().filter(|text| text.starts_with("repair")).count(), repairs);
        assert_eq!(cluster.space().unrepaired_partitions, unrepaired);
    }
}

#[test]
fn shared_zone_that_waits_for_disk_space_is_reported() {
    let cluster = |used_percent| given("abcb", "124").with_disks(&[10, 10, used_percent, 10]);
    assert_eq!([10, 80].map(|used_percent| cluster(used_percent).space().unseparated_partitions), [0, 1]);
}

#[test]
fn loss_of_a_node_is_absorbed_only_if_its_replicas_fit_on_nodes_that_lack_them() {
    let loss = |disks: &[u64]| given("aaaa", "123 123 234").with_mib(&[4_096; 3]).with_disks(disks).space().node_loss;
    assert_eq!(loss(&[10, 98, 98, 10]), NodeLoss::Absorbed);
    assert_eq!(loss(&[10, 10, 10, 92]), NodeLoss::NotAbsorbed { node: NodeId(1), bytes: 4 * GIB });
    assert_eq!(loss(&[10, 10]), NodeLoss::Unknown);
    assert_eq!(given("aaa", "123").with_disks(&[10; 3]).space().node_loss, NodeLoss::TooFewNodes);
    let mut one_is_down = given("aaaaa", "123").with_disks(&[10; 5]);
    one_is_down.view.alive.remove(&NodeId(1));
    assert_eq!(one_is_down.space().node_loss, NodeLoss::Unknown);
}

#[test]
fn partition_far_above_the_split_size_is_reported_unless_it_has_a_cut() {
    let mut cluster = given("aaa", "123 213 312").with_mib(&[4_097, 4_097, 4_096]);
    cluster.stats(2).size_cut = Some(Token(5).start());
    let status =
        crate::status::BalancerStatus::of(&cluster.catalog, &cluster.view, &cluster.settings, &Default::default());
    assert_eq!(Vec::from_iter(status.oversized.iter().map(|one| one.partition)), [PartitionId(1)]);
}

#[test]
fn large_partitions_split_one_at_a_time_on_each_node() {
    let large = |zones, layout| {
        given(zones, layout)
            .with_mib(&[1_025, 1_030])
            .with(&[1, u64::MAX], |stats, cut| stats.size_cut = Some(Token(cut).start()))
    };
    assert_eq!(large("aaa", "123 213").moves(), ["split 2 Size"]);
    assert_eq!(large("aaaaaa", "123 456").moves(), ["split 2 Size", "split 1 Size"]);
    assert_eq!(large("aaa", "123 213").with_mib(&[1_024, 1_024]).moves(), NONE);
    let mut cluster = large("aaa", "123 213");
    cluster.settings.mode = Mode::Moves;
    assert_eq!(cluster.moves(), NONE);
}

#[test]
fn partition_is_hot_if_it_is_over_the_limit_or_too_large_a_part_of_a_busy_node() {
    assert!(given("aaa", "123").with_reads(&[100.0]).is_hot(1));
    assert!(!given("aaa", "123 213 312").with_reads(&[100.0; 3]).is_hot(1), "the nodes are balanced");
    assert!(given("aaa", "123 213 312").with_reads(&[50_001.0; 3]).is_hot(1));
    assert!(!given("aaa", "123 123 123 123").with_reads(&[100.0; 4]).is_hot(1), "a quarter can be balanced");
    assert!(!given("aaa", "123").with_writes(&[100.0]).is_hot(1), "every node would still apply every write");
    assert!(given("aaaa", "123").with_writes(&[100.0]).is_hot(1));
    assert!(given("aaa", "123").with(&[true], |stats, is_throttled| stats.is_throttled = is_throttled).is_hot(1));
}

#[test]
fn partition_on_a_busy_node_is_hot_only_while_other_nodes_have_cpu_to_spare() {
    for (percents, expected) in [([100, 100, 70], true), ([100, 100, 75], false)] {
        let mut cluster = given("aaa", "123 213").with_reads(&[100.0; 2]);
        for (id, percent) in (1..).zip(percents) {
            cluster.view.resources.entry(NodeId(id)).or_default().cpu_percent = Some(percent);
        }
        assert_eq!(cluster.is_hot(1), expected, "{percents:?}");
    }
}

#[test]
fn hot_partition_splits_after_two_minutes() {
    for (seconds, expected) in [(119, &NONE[..]), (120, &["split 1 Load"])] {
        let mut cluster = given("aaa", "123");
        cluster.stats(1).hot_since = Some(cluster.view.now - Duration::from_secs(seconds));
        cluster.stats(1).load_cut = Some(Token(5).start());
        assert_eq!(cluster.moves(), expected);
    }
}

#[test]
fn leaders_follow_the_load_unless_it_is_within_the_band_or_they_have_just_moved() {
    let cluster = |reads: &[f64]| given("aaa", "123 123 213 312").with_reads(reads);
    assert_eq!(cluster(&[100.0, 40.0, 50.0, 100.0]).moves(), ["lead 2 2 Load"]);
    assert_eq!(cluster(&[100.0, 5.0, 95.0, 100.0]).all_moves(), NONE);
    let mut cooling = cluster(&[100.0, 40.0, 50.0, 100.0]);
    cooling.stats(2).cooldown.leader = cooling.view.now + HOUR;
    assert_eq!(cooling.moves(), NONE);
    let mut idle = cluster(&[100.0, 40.0, 50.0, 100.0]);
    idle.view.is_busy = false;
    assert_eq!(idle.moves(), NONE);
}

#[test]
fn node_with_more_cores_gets_more_load() {
    let mut cluster = given("aaa", "123 123 213 312").with_reads(&[100.0; 4]);
    for (id, millicores) in [(1, 2_000), (2, 1_000), (3, 1_000)] {
        cluster.view.resources.insert(NodeId(id), Resources { millicores: Some(millicores), ..Resources::default() });
    }
    assert_eq!(cluster.moves(), NONE);
    cluster.view.resources.entry(NodeId(2)).or_default().millicores = Some(8_000);
    assert_eq!(cluster.moves()[0], "lead 1 2 Load");
}

#[test]
fn replica_move_takes_the_largest_partition_within_half_the_difference() {
    let cluster = || given("abcc", "123 123 123").with_mib(&[600, 400, 100]);
    assert_eq!(cluster().moves(), ["move 2 3>4 Size"]);
    let mut cooling = cluster();
    cooling.stats(2).cooldown.replicas = vec![(NodeId(3), cooling.view.now + HOUR)];
    assert_eq!(cooling.moves(), ["move 3 3>4 Size"]);
}

#[test]
fn nodes_below_the_mean_are_evened_out_when_zones_pin_the_others() {
    assert_eq!(given("abcc", "123 123 123 124").with_mib(&[100; 4]).moves(), ["move 1 3>4 Size"]);
}

#[test]
fn leader_hands_over_before_its_replica_moves_and_leads_again_on_the_new_node() {
    let mut cluster = given("abcc", "312 312 123 213").with_reads(&[100.0, 100.0, 200.0, 200.0]);
    assert_eq!(cluster.moves(), ["move 1 3>4 via 1 Load"]);
    cluster = given("abcc", "124");
    cluster.stats(1).next_leader = Some(NodeId(4));
    assert_eq!(cluster.moves(), ["lead 1 4 Follow"]);
}

#[test]
fn count_is_balanced_only_with_replicas_that_keep_the_bytes_balanced() {
    let moves = |sizes| given("abcc", "124 123 213 123 213 123").with_mib(sizes).all_moves();
    assert!(moves(&[500, 100, 100, 100, 100, 100]).iter().all(|text| !text.starts_with("move")));
    assert!(moves(&[500, 100, 100, 100, 200, 0]).contains(&"move 6 3>4 Count".to_owned()));
}

#[test]
fn cold_adjacent_partitions_merge_once_the_smaller_is_on_the_nodes_of_the_larger() {
    assert_eq!(given("aaa", "123 213").cold().moves(), ["merge 1 2"]);
    assert_eq!(given("aaa", "123 213").moves(), NONE, "they have not been cold for a day");
    assert_eq!(given("aaa", "123 213").with_mib(&[128, 128]).cold().moves(), NONE);
    let apart = given("abcc", "123 214").with_mib(&[2, 1]).cold();
    assert_eq!(apart.moves(), [format!("move 2 4>3 {:?}", Reason::Merge(PartitionId(1)))]);
}

#[test]
fn table_keeps_the_partitions_of_its_capacity_and_of_the_configured_count() {
    let layout = "123 213 312";
    let mut configured = given("aaa", layout).cold();
    configured.settings.partitions_min = 3;
    assert_eq!(configured.moves(), NONE);
    for (write_units, expected) in [(2_000, &["merge 1 2"][..]), (2_001, &NONE)] {
        let billing = BillingSpec::Provisioned { throughput: Throughput { read_units: 1, write_units } };
        assert_eq!(given_table(TableSpec { billing, ..spec("t") }, "aaa", layout).cold().moves(), expected);
    }
}

#[test]
fn partition_with_a_resize_plan_is_left_alone() {
    let mut cluster = given("abcb", "124");
    apply(
        &mut cluster.catalog,
        Change::Resize(ResizeChange::PlanSplit { partition: PartitionId(1), epoch: 1, cut: Token(9).start() }),
    );
    assert_eq!(cluster.all_moves(), NONE);
    cluster.view.presumed_lost.insert(NodeId(4));
    assert!(!cluster.all_moves().contains(&"repair 1".to_owned()));
}
