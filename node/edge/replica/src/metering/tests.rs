//! Capacity between nodes. What single requests consume is tested with their replicas.

use super::*;
use crate::testing::*;
use stator_catalog::{Billing, OnDemandThroughput};
use stator_partition::items::Got;

const INDEX: TableId = INDEXES[0];

/// A table with an index of that id, of which ten units a second may be read.
fn limited(index: TableId) -> TableDescription {
    let (mut table, most) = (indexed(1), OnDemandThroughput { read_units_max: Some(10), write_units_max: None });
    table.global_indexes[0].id = index;
    table.global_indexes[0].billing = Billing::OnDemand { throughput: Some(most) };
    table
}

fn meters() -> Arc<Meters> {
    Meters::new(Throttling::Enforce, Arc::new(Metrics::new(&mut Default::default())))
}

/// One of two partitions of an index, led from the beginning of time.
fn half(meters: &Arc<Meters>, index: TableId, number: u64) -> Metering {
    let metering = Metering::new(meters.clone(), PartitionId(number), index);
    metering.lead(TokenRange::slice(number, 2), Duration::ZERO);
    metering
}

/// How many reads of one unit the partition takes at that moment.
fn reads(metering: &Metering, index: TableId, now: Duration) -> usize {
    let (request, table) = (Node::alone(1).request(get("a")), limited(index));
    let read = |_: &usize| {
        let got = Ok(Reply::Got(Got::default()));
        metering
            .admit(&request, Some(&table), now)
            .and_then(|()| metering.charge(&request, &got, Some(&table), now))
            .is_ok()
    };
    (0..1_000).take_while(read).count()
}

#[tokio::test(start_paused = true)]
async fn partitions_of_a_node_share_the_capacity_of_their_tokens() {
    let meters = meters();
    let [first, second] = [0, 1].map(|number| half(&meters, INDEX, number));
    assert_eq!((reads(&first, INDEX, Duration::ZERO), reads(&second, INDEX, Duration::ZERO)), (10, 0));
    second.leave(Duration::ZERO);
    assert_eq!(reads(&first, INDEX, SECOND), 5);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_throttles_borrows_what_another_has_saved() {
    let (here, there, now) = (meters(), meters(), 4 * SECOND);
    let (hot, idle) = (half(&here, INDEX, 0), half(&there, INDEX, 1));
    assert_eq!((reads(&idle, INDEX, Duration::ZERO), reads(&hot, INDEX, now)), (5, 5));
    let [request] = here.take_requests(9)[..] else { panic!("one pool is empty") };
    assert_eq!(here.take_requests(9), []);
    assert_eq!(meters().lend(&limited(INDEX), request, now), Loan::default(), "that node has nothing of the index");
    here.borrow(request.rows, request.pool, there.lend(&limited(INDEX), request, now));
    assert_eq!((reads(&hot, INDEX, now), reads(&idle, INDEX, now)), (10, 10));
}

#[tokio::test(start_paused = true)]
async fn requests_are_bounded_and_deleted_indexes_leave_nothing() {
    let (meters, indexes) = (meters(), [11, 12, 13].map(TableId));
    for index in indexes {
        reads(&half(&meters, index, 0), index, Duration::ZERO);
    }
    assert_eq!(meters.take_requests(2).iter().map(|request| request.rows).collect::<Vec<_>>(), indexes[..2]);
    meters.retain(|index| index != indexes[1]);
    assert_eq!(
        meters.consumed(),
        [indexes[0], indexes[2]].map(|index| (index, ConsumedHalves { read: 10, write: 0 })).into()
    );
}
