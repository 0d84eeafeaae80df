//! Tests that stream records count in the rules.

use super::*;
use crate::{
    Balancer, Observation,
    report::{LoadReport, LogLoad, PartitionLoad},
};

fn log_of(bytes: u64) -> LogLoad {
    LogLoad { bytes, stream_bytes: bytes, stream_growth: 0 }
}

impl Given {
    /// Gives the partitions stream records and no items.
    fn with_stream_gib(self, sizes: &[u64]) -> Given {
        self.with(sizes, |stats, gib| (stats.bytes, stats.log) = (gib * GIB, log_of(gib * GIB)))
    }

    fn with_quotas_gib(mut self, quotas: &[u64]) -> Given {
        for (id, gib) in (1..).map(NodeId).zip(quotas) {
            self.view.resources.entry(id).or_default().stream_quota_bytes = Some(gib * GIB);
        }
        self
    }

    /// Splits partition 1 into partitions 2 and 3.
    fn after_split(mut self) -> Given {
        let (partition, plan) = (PartitionId(1), PartitionId(2));
        let epoch = self.catalog.partition(partition).expect("the partition exists").epoch;
        apply(&mut self.catalog, Change::Resize(ResizeChange::PlanSplit { partition, epoch, cut: Token(9).start() }));
        apply(&mut self.catalog, Change::Resize(ResizeChange::Finish { plan }));
        self
    }
}

#[test]
fn partition_splits_when_its_stream_is_large_and_still_grows() {
    for (gib, growth, expected) in [(5, 1, &["split 1 Size"][..]), (5, 0, &NONE), (4, 1, &NONE)] {
        let mut cluster = given("aaa", "123").with_stream_gib(&[gib]);
        let stats = cluster.stats(1);
        (stats.log.stream_growth, stats.load_cut, stats.size_cut) =
            (growth, Some(Token(5).start()), Some(Token(5).start()));
        assert_eq!(cluster.moves(), expected, "{gib} GiB, growing by {growth}");
    }
}

#[test]
fn records_leave_a_node_near_its_stream_quota_for_one_that_has_room() {
    let moves = |quotas| given("aaaa", "213").with_stream_gib(&[9]).with_quotas_gib(quotas).moves();
    assert_eq!(moves(&[10, 50, 50, 50]), ["move 1 1>4 Disk"]);
    assert_eq!(moves(&[11, 50, 50, 50]), NONE);
    assert_eq!(moves(&[10, 50, 50, 11]), NONE);
}

#[test]
fn retired_partition_moves_only_off_a_full_disk() {
    let moves = |disks| given("aaaa", "213").with_stream_gib(&[9]).after_split().with_disks(disks).moves();
    assert_eq!(moves(&[86, 50, 50, 50]), ["move 1 1>4 Disk"]);
    assert_eq!(moves(&[86, 50, 50, 84]), NONE, "its records do not fit");
    assert_eq!(moves(&[50, 50, 50, 0]), NONE);
}

#[test]
fn retired_partition_counts_with_its_change_log_but_without_its_former_items() {
    let catalog = given("aaa", "123").after_split().catalog;
    let load = PartitionLoad { bytes: 3 * GIB, log: log_of(2 * GIB), ..PartitionLoad::default() };
    let report = LoadReport { led: vec![(PartitionId(1), load)], ..LoadReport::default() };
    let (alive, reports) = ((1..=3).map(NodeId).collect(), [(NodeId(1), report)].into());
    let mut balancer = Balancer::new(Settings::automatic());
    balancer.round(&catalog, Observation { alive, reports, ..Observation::default() });
    assert_eq!(balancer.status(&catalog, &BTreeMap::new()).nodes[&NodeId(2)].bytes, 2 * GIB);
}
