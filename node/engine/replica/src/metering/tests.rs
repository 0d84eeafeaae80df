//! Tests of capacity sharing between nodes. The cost of individual requests is tested with running replicas.

use super::*;
use crate::testing::*;
use stator_catalog::{Billing, OnDemandThroughput};
use stator_commands::items::GetReply;

const INDEX: TableId = INDEXES[0];

/// Returns a table with a global index of the given id, limited to ten read units per second.
fn limited(index: TableId) -> TableDescription {
    let (mut table, most) = (indexed(1), OnDemandThroughput { read_units_max: Some(10), write_units_max: None });
    table.global_indexes[0].id = index;
    table.global_indexes[0].billing = Billing::OnDemand { throughput: Some(most) };
    table
}

fn meters() -> Arc<Meters> {
    Meters::new(Throttling::Enforce, Arc::new(Metrics::new(&mut Default::default())))
}

/// Returns the throttle for one of an index's two partitions, which this node has led since time zero.
fn half(meters: &Arc<Meters>, index: TableId, number: u64) -> Metering {
    let metering = Metering::new(meters.clone(), PartitionId(number), index);
    metering.lead(KeySpan::slice(number, 2), Duration::ZERO);
    metering
}

/// Returns how many one-unit reads the partition admits at `now`.
fn reads(metering: &Metering, index: TableId, now: Duration) -> usize {
    let (request, table) = (Node::standalone(1).request(get("a")), limited(index));
    let read = |_: &usize| {
        let outcome = Ok(Reply::Get(GetReply::default()));
        metering
            .admit(&request, Some(&table), now)
            .and_then(|()| metering.charge(&request, &outcome, Some(&table), now))
            .is_ok()
    };
    (0..1_000).take_while(read).count()
}

#[tokio::test(start_paused = true)]
async fn partitions_led_by_one_node_pool_their_shares_of_the_provisioned_capacity() {
    let meters = meters();
    let [first, second] = [0, 1].map(|number| half(&meters, INDEX, number));
    assert_eq!((reads(&first, INDEX, Duration::ZERO), reads(&second, INDEX, Duration::ZERO)), (10, 0));
    second.leave(Duration::ZERO);
    assert_eq!(reads(&first, INDEX, SECOND), 5);
}

#[tokio::test(start_paused = true)]
async fn throttled_node_is_granted_unused_capacity_of_another_node() {
    let (here, there, now) = (meters(), meters(), 4 * SECOND);
    let (hot, idle) = (half(&here, INDEX, 0), half(&there, INDEX, 1));
    assert_eq!((reads(&idle, INDEX, Duration::ZERO), reads(&hot, INDEX, now)), (5, 5));
    let [request] = here.take_requests(9)[..] else { panic!("expected exactly one capacity request") };
    assert_eq!(here.take_requests(9), []);
    assert_eq!(
        meters().grant_capacity(&limited(INDEX), request, now),
        CapacityGrant::default(),
        "a node without partitions of the index must grant no capacity"
    );
    here.receive_grant(request.rows, request.pool, there.grant_capacity(&limited(INDEX), request, now));
    assert_eq!((reads(&hot, INDEX, now), reads(&idle, INDEX, now)), (10, 10));
}

#[tokio::test(start_paused = true)]
async fn meters_return_at_most_the_given_number_of_requests_and_forget_deleted_indexes() {
    let (meters, indexes) = (meters(), [11, 12, 13].map(TableId));
    for index in indexes {
        reads(&half(&meters, index, 0), index, Duration::ZERO);
    }
    assert_eq!(meters.take_requests(2).iter().map(|request| request.rows).collect::<Vec<_>>(), indexes[..2]);
    meters.retain(|index| index != indexes[1]);
    assert_eq!(
        meters.consumed(),
        [indexes[0], indexes[2]].map(|index| (index, ConsumedHalfUnits { read: 10, write: 0 })).into()
    );
}

#[tokio::test(start_paused = true)]
async fn take_usage_returns_each_request_once_even_after_the_index_is_deleted() {
    let meters = meters();
    let metering = half(&meters, INDEX, 0);
    let consumed = ConsumedHalfUnits { read: 10, write: 0 };
    let five_reads = [(INDEX, TableUsage { requests: 5, consumed })];
    assert_eq!(reads(&metering, INDEX, Duration::ZERO), 5);
    assert_eq!((meters.take_usage(), meters.take_usage()), (five_reads.to_vec(), Vec::new()));
    assert_eq!(meters.consumed()[&INDEX], consumed);
    assert_eq!(reads(&metering, INDEX, SECOND), 5);
    meters.retain(|_| false);
    assert_eq!((meters.take_usage(), meters.take_usage()), (five_reads.to_vec(), Vec::new()));
}
