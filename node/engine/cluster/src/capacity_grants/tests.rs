use super::*;
use crate::testing::*;
use stator_capacity::throttle::Pool;
use stator_catalog::{BillingSpec, TableSpec, Throughput};

fn provisioned() -> TableSpec {
    let billing = BillingSpec::Provisioned { throughput: Throughput { read_units: 6, write_units: 6 } };
    TableSpec { billing, ..spec("t") }
}

fn grant(nano_units: u8) -> CapacityGrant {
    postcard::from_bytes(&[nano_units]).unwrap()
}

#[test]
fn hot_partition_gets_unused_capacity_of_other_nodes_up_to_table_limit() {
    run_test(async |cluster| {
        cluster.replica_settings.throttling = stator_replica::Throttling::Enforce;
        cluster.add(&[1, 2, 3]).await;
        let table = cluster.table(provisioned(), 3).await;
        for (partition, id) in cluster.partitions(table).into_iter().zip(1..) {
            cluster.move_leader(partition, id).await;
        }
        // Use up the burst capacity that the nodes have accumulated so far.
        for _ in 0..50 {
            while submit(&cluster.node(1), table, write("a")).await.is_ok() {}
            sleep(ms(100)).await;
        }
        let mut written = 0;
        cluster.network.take(Some);
        for _ in 0..100 {
            written += u32::from(submit(&cluster.node(1), table, write("a")).await.is_ok());
            sleep(ms(100)).await;
        }
        // In ten seconds, each of the three nodes accrues 20 write units.
        assert!((50..=68).contains(&written), "{written} writes");
        let requests = cluster.network.take(|call| {
            matches!(call.payload, Payload::Catalog(Message::GrantCapacity { .. })).then_some(call.from == call.to)
        });
        assert!(!requests.contains(&true), "a node must not request capacity from itself");
    });
}

#[test]
fn capacity_request_to_next_node_covers_only_the_remaining_shortfall() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        cluster.admit(&[2, 3, 4]).await;
        let (rows, pool) = (cluster.catalog_only_table(spec("t"), 1).await.id, Pool::Read);
        for (id, granted) in [(2, grant(3)), (3, grant(7))] {
            cluster.network.answer(id, move |_| Some(Answer::CapacityGranted(granted)));
        }
        CapacityRequester { router: cluster.node(1).router.clone() }
            .request_grants(CapacityRequest { rows, pool, shortfall: grant(10) })
            .await;
        let requests = cluster.network.take(|call| match call.payload {
            Payload::Catalog(Message::GrantCapacity { table_id, pool, shortfall }) => {
                Some((call.to, table_id, pool, shortfall))
            }
            _ => None,
        });
        assert_eq!(requests, [(2, rows, pool, grant(10)), (3, rows, pool, grant(7))]);
    });
}

#[test]
fn unused_capacity_of_a_global_index_is_granted_to_other_nodes_like_that_of_a_table() {
    run_test(async |cluster| {
        cluster.replica_settings.throttling = stator_replica::Throttling::Enforce;
        cluster.add(&[1]).await;
        let (table, node) = (cluster.catalog_only_table(indexed(provisioned()), 1).await, cluster.node(1));
        let request =
            Message::GrantCapacity { table_id: table.global_indexes[0].id, pool: Pool::Read, shortfall: grant(10) };
        // The first request creates the capacity pool on the granting node. It gets no capacity, because a node always
        // keeps one second's worth for its own use.
        for granted in [grant(0), grant(10)] {
            sleep(3 * SECOND).await;
            let answer = node.ask(NodeId(1), &request, SECOND).await;
            assert!(matches!(answer, Some(Answer::CapacityGranted(grant)) if grant == granted), "{answer:?}");
        }
    });
}
