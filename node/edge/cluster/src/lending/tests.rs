use super::*;
use crate::testing::*;
use stator_catalog::{BillingSpec, TableSpec, Throughput};
use stator_partition::throttle::Pool;

fn provisioned() -> TableSpec {
    let billing = BillingSpec::Provisioned { throughput: Throughput { read_units: 6, write_units: 6 } };
    TableSpec { billing, ..spec("t") }
}

fn loan(grains: u8) -> Loan {
    postcard::from_bytes(&[grains]).unwrap()
}

#[test]
fn a_hot_partition_gets_what_all_others_leave_and_no_more() {
    play(async |bench| {
        bench.replica_settings.throttling = stator_replica::Throttling::Enforce;
        bench.add(&[1, 2, 3]).await;
        let table = bench.table(provisioned(), 3).await;
        for (partition, id) in bench.partitions(table).into_iter().zip(1..) {
            bench.lead_on(partition, id).await;
        }
        // Use up the units that the nodes have saved so far.
        for _ in 0..50 {
            while submit(&bench.node(1), table, write("a")).await.is_ok() {}
            sleep(ms(100)).await;
        }
        let mut written = 0;
        bench.wires.take(Some);
        for _ in 0..100 {
            written += u32::from(submit(&bench.node(1), table, write("a")).await.is_ok());
            sleep(ms(100)).await;
        }
        // In ten seconds each node earns 20 units.
        assert!((50..=68).contains(&written), "{written} writes");
        let asked = bench
            .wires
            .take(|call| matches!(call.said, Said::Catalog(Message::Lend { .. })).then_some(call.from == call.to));
        assert!(!asked.contains(&true), "no node asks itself");
    });
}

#[test]
fn a_node_asks_the_next_one_only_for_what_it_still_lacks() {
    play(async |bench| {
        bench.add(&[1]).await;
        bench.admit(&[2, 3, 4]).await;
        let (rows, pool) = (bench.listed_table(spec("t"), 1).await.id, Pool::Read);
        for (id, lent) in [(2, loan(3)), (3, loan(7))] {
            bench.wires.answer(id, move |_| Some(Answer::Lent(lent)));
        }
        Lending { router: bench.node(1).router.clone() }.borrow(CapacityRequest { rows, pool, wanted: loan(10) }).await;
        let asked = bench.wires.take(|call| match call.said {
            Said::Catalog(Message::Lend { table_id, pool, wanted }) => Some((call.to, table_id, pool, wanted)),
            _ => None,
        });
        assert_eq!(asked, [(2, rows, pool, loan(10)), (3, rows, pool, loan(7))]);
    });
}

#[test]
fn an_index_lends_as_a_table_does() {
    play(async |bench| {
        bench.replica_settings.throttling = stator_replica::Throttling::Enforce;
        bench.add(&[1]).await;
        let (table, node) = (bench.listed_table(indexed(provisioned()), 1).await, bench.node(1));
        let question = Message::Lend { table_id: table.global_indexes[0].id, pool: Pool::Read, wanted: loan(10) };
        // A pool begins with the first question, and keeps the capacity of a second.
        for lent in [loan(0), loan(10)] {
            sleep(3 * SECOND).await;
            let answer = node.ask(NodeId(1), &question, SECOND).await;
            assert!(matches!(answer, Some(Answer::Lent(loan)) if loan == lent), "{answer:?}");
        }
    });
}
