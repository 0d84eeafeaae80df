//! Capacity between nodes. What single requests consume is tested with their replicas.

use super::*;
use crate::testing::*;
use stator_catalog::{Billing, OnDemandThroughput};
use stator_partition::items::Written;

fn limited(id: TableId) -> TableDescription {
    let most = OnDemandThroughput { read_units_max: None, write_units_max: Some(10) };
    TableDescription { id, billing: Billing::OnDemand { throughput: Some(most) }, ..table() }
}

fn meters() -> Arc<Meters> {
    Meters::new(Throttling::Enforce, Arc::new(Metrics::new(&mut Default::default())))
}

/// One of two partitions of a table, led from the beginning of time.
fn half(meters: &Arc<Meters>, table: TableId, number: u64) -> Metering {
    let metering = Metering::new(meters.clone(), PartitionId(number), table);
    metering.lead(TokenRange::slice(number, 2), Duration::ZERO);
    metering
}

/// How many writes of one unit the partition takes at that moment.
fn writes(metering: &Metering, table: TableId, now: Duration) -> usize {
    let (request, table) = (Node::alone(1).request(put("a", 1)), limited(table));
    let write = |_: &usize| {
        let written = Ok(Reply::Written(Written::default()));
        metering
            .admit(&request, Some(&table), now)
            .and_then(|()| metering.charge(&request, &written, Some(&table), now))
            .is_ok()
    };
    (0..1_000).take_while(write).count()
}

#[tokio::test(start_paused = true)]
async fn partitions_of_a_node_share_the_capacity_of_their_tokens() {
    let meters = meters();
    let [first, second] = [0, 1].map(|number| half(&meters, TABLE, number));
    assert_eq!((writes(&first, TABLE, Duration::ZERO), writes(&second, TABLE, Duration::ZERO)), (10, 0));
    second.leave(Duration::ZERO);
    assert_eq!(writes(&first, TABLE, SECOND), 5);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_throttles_borrows_what_another_has_saved() {
    let (here, there, now) = (meters(), meters(), 4 * SECOND);
    let (hot, idle) = (half(&here, TABLE, 0), half(&there, TABLE, 1));
    assert_eq!((writes(&idle, TABLE, Duration::ZERO), writes(&hot, TABLE, now)), (5, 5));
    let [request] = here.take_requests(9)[..] else { panic!("one pool is empty") };
    assert_eq!(here.take_requests(9), []);
    assert_eq!(meters().lend(&limited(TABLE), request, now), Loan::default(), "that node has nothing of the table");
    here.borrow(request.rows, request.pool, there.lend(&limited(TABLE), request, now));
    assert_eq!((writes(&hot, TABLE, now), writes(&idle, TABLE, now)), (10, 10));
}

#[tokio::test(start_paused = true)]
async fn requests_are_bounded_and_deleted_tables_leave_nothing() {
    let (meters, tables) = (meters(), [1, 2, 3].map(TableId));
    for table in tables {
        writes(&half(&meters, table, 0), table, Duration::ZERO);
    }
    assert_eq!(meters.take_requests(2).iter().map(|request| request.rows).collect::<Vec<_>>(), tables[..2]);
    meters.retain(|table| table != tables[1]);
    assert_eq!(
        meters.consumed(),
        [tables[0], tables[2]].map(|table| (table, ConsumedHalves { read: 0, write: 10 })).into()
    );
}
