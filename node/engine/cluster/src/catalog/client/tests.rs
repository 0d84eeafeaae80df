use super::*;
use crate::{Tables, known_system_table, system_table, testing::*};
use stator_catalog::SystemTable;

fn is_change(call: &Call) -> bool {
    matches!(call.payload, Payload::Catalog(Message::Change(_)))
}

#[test]
fn catalog_change_with_lost_response_is_applied_once() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let (node, mut deliveries) = (cluster.node(2), vec![Delivery::Late(LONG_TIMEOUT), Delivery::Lost]);
        cluster.network.rule(move |call| if is_change(call) { deliveries.pop() } else { None });
        let made = node.change(create(spec("t"), 1), node.deadline(LONG_TIMEOUT)).await.unwrap();
        assert_eq!(made, Outcome::Table(node.catalog().table("t").unwrap().clone()));
        let again = node.change(create(spec("t"), 1), node.deadline(LONG_TIMEOUT)).await;
        assert!(
            matches!(again, Err(ChangeError::Refused(stator_catalog::CatalogRefusal::TableExists(_)))),
            "{again:?}"
        );
    });
}

#[test]
fn change_and_refresh_return_only_after_local_catalog_copy_is_updated() {
    run_test(async |cluster| {
        cluster.add(&[1, 2]).await;
        let node = cluster.node(2);
        let knows = |catalog: Arc<Catalog>, name| catalog.table(name).is_some();
        cluster.network.set_watch_delivery(2, Delivery::Late(ms(300)));
        sleep(3 * SECOND).await;
        node.change(create(spec("own"), 1), node.deadline(LONG_TIMEOUT)).await.unwrap();
        assert!(knows(node.catalog(), "own"));
        cluster.change(create(spec("refused"), 1)).await;
        node.change(create(spec("refused"), 1), node.deadline(LONG_TIMEOUT)).await.unwrap_err();
        assert!(knows(node.catalog(), "refused"));
        cluster.change(create(spec("fresh"), 1)).await;
        assert!(knows(node.fresh(node.deadline(LONG_TIMEOUT)).await.unwrap(), "fresh"));
        cluster.change(create(spec("newest"), 1)).await;
        assert!(knows(node.newest(node.deadline(LONG_TIMEOUT)).await, "newest"));

        cluster.network.set_watch_delivery(2, Delivery::Lost);
        sleep(3 * SECOND).await;
        let unseen = node.change(create(spec("unseen"), 1), node.deadline(SECOND)).await;
        assert!(matches!(unseen, Err(ChangeError::DeadlinePassed)), "{unseen:?}");
        assert_eq!(node.fresh(node.deadline(SECOND)).await, None);
    });
}

#[test]
fn isolated_catalog_leader_times_out_on_fresh_reads_and_changes() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        let node = cluster.node(1);
        cluster.network.isolate(1);
        assert_eq!(node.fresh(node.deadline(5 * SECOND)).await, None);
        cluster.network.heal();
        sleep(5 * SECOND).await;
        cluster.move_leader(CATALOG, 1).await;
        cluster.network.isolate(1);
        let started = Instant::now();
        assert_eq!(node.fresh(node.deadline(ms(200))).await, None);
        assert_eq!(node.newest(node.deadline(ms(200))).await, node.catalog());
        let changed = node.change(create(spec("t"), 1), node.deadline(ms(200))).await;
        assert!(matches!(changed, Err(ChangeError::DeadlinePassed)), "{changed:?}");
        assert!(!node.wait_until_catalog(&|catalog| catalog.table("t").is_some(), node.deadline(ms(200))).await);
        assert!((ms(800)..ms(900)).contains(&started.elapsed()), "{:?}", started.elapsed());
        node.newest(node.deadline(LONG_TIMEOUT)).await;
        assert!(started.elapsed() < 2 * SECOND, "the node should fall back to its stale catalog copy quickly");
    });
}

#[test]
fn catalog_change_does_not_wait_for_an_isolated_leader_after_another_is_elected() {
    for (sender, isolated) in [(2, 1), (4, 1), (4, 2), (4, 3)] {
        run_test(async |cluster| {
            cluster.add_voters(&[1, 2, 3]).await;
            cluster.add(&[4]).await;
            cluster.move_leader(CATALOG, isolated).await;
            sleep(2 * SECOND).await;
            cluster.network.isolate(isolated);
            let (node, started) = (cluster.node(sender), Instant::now());
            node.change(create(spec("t"), 1), node.deadline(LONG_TIMEOUT)).await.unwrap();
            assert!(started.elapsed() < ms(1_300), "{sender} without {isolated}: {:?}", started.elapsed());
        });
    }
}

#[test]
fn catalog_change_reaches_leader_despite_errors_from_other_members() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        cluster.add(&[4]).await;
        cluster.move_leader(CATALOG, 3).await;
        let node = cluster.node(4);
        let names = |id| Delivery::answer(ms(1), &Answer::NotLeader { leader: Some(NodeId(id)) });
        let failed = Delivery::answer(ms(1), &Answer::Failed(String::new()));
        let cases = [
            (Delivery::Late(ms(1)), vec![1, 3]),
            (names(1), vec![1, 2, 3]),
            (failed, vec![1, 2, 3]),
            (Delivery::Lost, vec![1, 3]),
        ];
        for (number, (delivery, expected_calls)) in cases.into_iter().enumerate() {
            cluster.network.take(Some);
            cluster.network.rule(move |call| (call.to == 1 && is_change(call)).then(|| delivery.clone()));
            node.change(create(spec(&number.to_string()), 1), node.deadline(5 * SECOND)).await.unwrap();
            assert_eq!(cluster.network.take(|call| is_change(&call).then_some(call.to)), expected_calls);
        }
    });
}

#[test]
fn quiescent_catalog_group_accepts_a_change_and_timestamps_it_with_cluster_time() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        wait_until("the group is quiescent", || cluster.replica(1, CATALOG).unwrap().quiescent).await;
        cluster.machines[&1].clock.set_ahead(4_000);
        let started_ms = cluster.network.clock.wall_ms();
        cluster.admit(&[4]).await;
        assert!(cluster.catalog().node(NodeId(4)).unwrap().joined_ms.abs_diff(started_ms) < 500);
    });
}

#[test]
fn system_table_is_created_on_demand_and_returned_once_active() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let (node, code) = (cluster.node(1), SystemTable::FunctionCode);
        assert!(matches!(system_table(&*node, code, node.deadline(SECOND)).await, Err(ChangeError::DeadlinePassed)));
        assert_eq!(known_system_table(&*node, code), None);
        let table = node.catalog().system_table(code).unwrap().clone();
        let ready = async {
            sleep(SECOND).await;
            cluster.change(Change::TableReady { id: table.id, version: table.version }).await
        };
        assert_eq!(tokio::join!(system_table(&*node, code, node.deadline(LONG_TIMEOUT)), ready).0.unwrap(), table.id);
        cluster.machines[&1].stalls.send_replace(true);
        assert_eq!(
            system_table(&*node, code, node.deadline(SECOND)).await.unwrap(),
            table.id,
            "looking up an active system table must not need the catalog leader"
        );
    });
}
