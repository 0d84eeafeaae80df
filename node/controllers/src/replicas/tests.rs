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
fn news_is_told_at_once_and_the_same_again_after_growing_waits() {
    let table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Creating)]);
    let (mut told, mut at) = (None, Vec::new());
    for second in 0..120 {
        if let Some(next) = next(told.as_ref(), &table, Duration::from_secs(second)) {
            told = Some(next);
            at.push(second);
        }
    }
    assert_eq!(at, [0, 1, 3, 7, 15, 31, 61, 91]);
    let news = with_filled(&table, &BTreeSet::from([RegionId(2)]));
    let next = next(told.as_ref(), &news, Duration::from_secs(92)).expect("it is news");
    assert_eq!((next.wait, next.again), (WAIT_LEAST, Duration::from_secs(93)));
}

#[test]
fn a_replica_that_is_made_again_gets_everything_again() {
    let own = RegionId(1);
    let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Active), (3, ReplicaStatus::Creating)]);
    let receivers = |table: &GlobalTable| -> Vec<_> {
        let told = replicates(table, own).into_iter();
        told.map(|replicate| (replicate.version, replicate.to.into_iter().map(|region| region.0).collect())).collect()
    };
    let first: Vec<(u64, Vec<u32>)> = receivers(&table);
    assert_eq!(first, [(table.version(), vec![2, 3])]);
    let known = table.version();
    // It went, and nobody has told the partitions.
    table.replicas.get_mut(&RegionId(3)).expect("it is there").version = 3;
    assert_eq!(receivers(&table), [(table.version() - 1, vec![2]), (table.version(), vec![2, 3])]);
    assert!(table.version() - 1 > known);
}

#[test]
fn partitions_hear_of_their_own_region_and_of_lost_ones() {
    let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Active)]);
    table.lost.insert(RegionId(3));
    // Only one that is being made again is left out at first.
    table.replicas.get_mut(&RegionId(2)).expect("it is there").version = 3;
    let (version, to, lost) = (table.version(), BTreeSet::from([RegionId(2)]), table.lost.clone());
    assert_eq!(replicates(&table, RegionId(1)), [Replicate { version, region: RegionId(1), to, lost }]);
}

#[test]
fn each_partition_has_to_send_up_to_its_own_last_change() {
    let feed = |last| RegionFeedStatus {
        region: RegionId(2),
        is_filled: true,
        cursor: SequenceNumber(1),
        last_change: SequenceNumber(last),
        lacks_from_ms: None,
    };
    let feeds = [Some(vec![feed(5), feed(7)]), Some(vec![feed(3)])];
    let last = last_changes(&feeds);
    assert_eq!(last, [SequenceNumber(7), SequenceNumber(3)]);
    assert!(all_feeds(&feeds, RegionId(2), |(place, feed)| feed.last_change == last[place]));
}

#[test]
fn a_replica_is_active_when_all_partitions_have_sent_everything() {
    let feed = |region, is_filled| RegionFeedStatus {
        region: RegionId(region),
        is_filled,
        cursor: SequenceNumber(5),
        last_change: SequenceNumber(6),
        lacks_from_ms: None,
    };
    for (feeds, expected) in [
        (vec![Some(vec![feed(2, true)]), Some(vec![feed(2, true), feed(3, false)])], true),
        (vec![Some(vec![feed(2, true)]), Some(vec![feed(2, false)])], false),
        (vec![Some(vec![feed(2, true)]), Some(vec![feed(3, true)])], false),
        (vec![Some(vec![feed(2, true)]), None], false),
    ] {
        assert_eq!(all_feeds(&feeds, RegionId(2), |(_, feed)| feed.is_filled), expected, "{feeds:?}");
    }
    let table = global(&[
        (1, ReplicaStatus::Active),
        (2, ReplicaStatus::Creating),
        (3, ReplicaStatus::Deleting { here: false }),
    ]);
    assert_eq!(creating(&table, RegionId(1)), [RegionId(2)]);
    let told = with_filled(&table, &BTreeSet::from([RegionId(2), RegionId(3)]));
    assert_eq!(
        told,
        global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Active), (3, ReplicaStatus::Deleting { here: false })])
    );
}

#[test]
fn partitions_treat_a_replica_that_was_deleted_or_is_created_again_as_lost() {
    for (status, version) in [(ReplicaStatus::Gone, 2), (ReplicaStatus::Creating, 3)] {
        let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Active), (3, status)]);
        table.replicas.get_mut(&RegionId(3)).expect("it is there").version = version;
        let Replicate { to, lost, .. } = replicates(&table, RegionId(1)).remove(0);
        assert_eq!((to, lost), (BTreeSet::from([RegionId(2)]), BTreeSet::from([RegionId(3)])));
    }
}

#[test]
fn restarting_the_copy_to_the_only_other_replica_never_leaves_partitions_without_receivers() {
    let mut table = global(&[(1, ReplicaStatus::Active), (2, ReplicaStatus::Creating), (3, ReplicaStatus::Gone)]);
    table.replicas.get_mut(&RegionId(2)).expect("it is there").version = 3;
    let receivers: Vec<_> = replicates(&table, RegionId(1)).into_iter().map(|replicate| replicate.to).collect();
    assert_eq!(receivers, [BTreeSet::from([RegionId(1)]), BTreeSet::from([RegionId(2)])]);
}
