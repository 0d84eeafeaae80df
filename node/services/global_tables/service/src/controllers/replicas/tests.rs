use super::*;
use stator_catalog::{TableReplica, global_table::settings::SharedSettings};

fn global(replicas: &[(u32, ReplicaStatus)]) -> GlobalTable {
    let replica = |(region, status): &(u32, ReplicaStatus)| {
        (RegionId(*region), TableReplica::new(format!("r{region}"), status.clone()))
    };
    GlobalTable {
        group: 1,
        replicas: replicas.iter().map(replica).collect(),
        settings: SharedSettings::default(),
        lost: BTreeSet::new(),
    }
}

#[test]
fn replica_list_is_sent_to_a_region_immediately_if_changed_and_otherwise_with_backoff() {
    let table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Creating)]);
    let (mut sent, mut at) = (None, Vec::new());
    for second in 0..120 {
        if let Some(next) = next_send(sent.as_ref(), &table, Duration::from_secs(second)) {
            sent = Some(next);
            at.push(second);
        }
    }
    assert_eq!(at, [0, 1, 3, 7, 15, 31, 61, 91]);
    let changed = with_backfilled_active(&table, &BTreeSet::from([RegionId(2)]));
    let next = next_send(sent.as_ref(), &changed, Duration::from_secs(92))
        .expect("a changed state should be sent immediately");
    assert_eq!((next.wait, next.resend_at), (RESEND_BACKOFF.min, Duration::from_secs(93)));
}

#[test]
fn recreating_a_replica_stops_and_then_restarts_replication_to_its_region() {
    let own = RegionId(1);
    let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Active), (3, ReplicaStatus::Creating)]);
    let receivers = |table: &GlobalTable| -> Vec<_> {
        let sent = replicate_commands(table, own).into_iter();
        sent.map(|replicate| (replicate.version, replicate.to.into_iter().map(|region| region.0).collect())).collect()
    };
    let first: Vec<(u64, Vec<u32>)> = receivers(&table);
    assert_eq!(first, [(table.version(), vec![2, 3])]);
    let known = table.version();
    // The replica was deleted and recreated, and the partitions missed the deletion.
    table.replicas.get_mut(&RegionId(3)).expect("the replica should exist").version = 3;
    assert_eq!(receivers(&table), [(table.version() - 1, vec![2]), (table.version(), vec![2, 3])]);
    assert!(table.version() - 1 > known);
}

#[test]
fn partitions_are_configured_to_replicate_to_the_other_active_regions() {
    let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Active)]);
    table.lost.insert(RegionId(3));
    // A high replica version alone does not make partitions copy all items to the replica again. The replica must also
    // be in the `Creating` state.
    table.replicas.get_mut(&RegionId(2)).expect("the replica should exist").version = 3;
    let (version, to, lost) = (table.version(), BTreeSet::from([RegionId(2)]), table.lost.clone());
    assert_eq!(replicate_commands(&table, RegionId(1)), [Replicate { version, region: RegionId(1), to, lost }]);
}

/// Numbers the answers of partitions that have not retired, from 1.
fn of_partitions(answers: impl IntoIterator<Item = Option<Vec<RegionFeedStatus>>>) -> Vec<Feeds> {
    let of_partition = |(id, outcome)| Feeds { partition: PartitionId(id), is_retired: false, outcome };
    (1..).zip(answers).map(of_partition).collect()
}

#[test]
fn retired_partition_counts_only_for_the_regions_that_it_sends_to() {
    let (cursor, last_change) = (SequenceNumber(5), SequenceNumber(6));
    let feed =
        RegionFeedStatus { region: RegionId(2), is_backfilled: true, cursor, last_change, oldest_pending_ms: None };
    let retired = [Feeds { partition: PartitionId(1), is_retired: true, outcome: Some(vec![feed]) }];
    let is_delivered = |region| all_feeds(&retired, RegionId(region), |(_, feed)| feed.has(last_change));
    assert_eq!([2, 3].map(is_delivered), [false, true]);
}

#[test]
fn last_change_of_a_partition_is_the_highest_one_reported_for_any_region() {
    let feed = |last| RegionFeedStatus {
        region: RegionId(2),
        is_backfilled: true,
        cursor: SequenceNumber(1),
        last_change: SequenceNumber(last),
        oldest_pending_ms: None,
    };
    let of_other_region = RegionFeedStatus { region: RegionId(3), ..feed(5) };
    let feeds = of_partitions([Some(vec![of_other_region, feed(7)]), Some(vec![feed(3)])]);
    let last = last_changes(&feeds);
    assert_eq!(last, [(PartitionId(1), SequenceNumber(7)), (PartitionId(2), SequenceNumber(3))].into());
    assert!(all_feeds(&feeds, RegionId(2), |(id, feed)| feed.last_change == last[&id]));
}

#[test]
fn replica_becomes_active_once_all_partitions_have_backfilled_it() {
    let feed = |region, is_backfilled| RegionFeedStatus {
        region: RegionId(region),
        is_backfilled,
        cursor: SequenceNumber(5),
        last_change: SequenceNumber(6),
        oldest_pending_ms: None,
    };
    for (feeds, expected) in [
        (vec![Some(vec![feed(2, true)]), Some(vec![feed(2, true), feed(3, false)])], true),
        (vec![Some(vec![feed(2, true)]), Some(vec![feed(2, false)])], false),
        (vec![Some(vec![feed(2, true)]), Some(vec![feed(3, true)])], false),
        (vec![Some(vec![feed(2, true)]), None], false),
    ] {
        let feeds = of_partitions(feeds);
        assert_eq!(all_feeds(&feeds, RegionId(2), |(_, feed)| feed.is_backfilled), expected, "{feeds:?}");
    }
    let table = global(&[
        (1, ReplicaStatus::Active),
        (2, ReplicaStatus::Creating),
        (3, ReplicaStatus::Deleting { is_local_request: false }),
    ]);
    assert_eq!(creating(&table, RegionId(1)), [RegionId(2)]);
    let sent = with_backfilled_active(&table, &BTreeSet::from([RegionId(2), RegionId(3)]));
    assert_eq!(
        sent,
        global(&[
            (1, ReplicaStatus::Active),
            (2, ReplicaStatus::Active),
            (3, ReplicaStatus::Deleting { is_local_request: false })
        ])
    );
}

#[test]
fn deleted_or_recreated_replica_is_reported_to_partitions_as_a_lost_region() {
    for (status, version) in [(ReplicaStatus::Gone, 2), (ReplicaStatus::Creating, 3)] {
        let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Active), (3, status)]);
        table.replicas.get_mut(&RegionId(3)).expect("the replica should exist").version = version;
        let Replicate { to, lost, .. } = replicate_commands(&table, RegionId(1)).remove(0);
        assert_eq!((to, lost), (BTreeSet::from([RegionId(2)]), BTreeSet::from([RegionId(3)])));
    }
}

#[test]
fn partitions_always_have_a_target_region_while_the_only_remote_replica_is_recreated() {
    let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Creating), (3, ReplicaStatus::Gone)]);
    table.replicas.get_mut(&RegionId(2)).expect("the replica should exist").version = 3;
    let receivers: Vec<_> = replicate_commands(&table, RegionId(1)).into_iter().map(|replicate| replicate.to).collect();
    assert_eq!(receivers, [BTreeSet::from([RegionId(1)]), BTreeSet::from([RegionId(2)])]);
}
