use super::*;
use crate::{
    catalog::{Answer, Message},
    testing::*,
};
use stator_catalog::{GlobalTable, SystemTable, loading::NewTable};
use stator_commands::transactions::{Check, Finish, ItemLocation, Prepare, TransactionId, TransactionWrite};

#[test]
fn node_adds_its_default_table_settings_and_a_list_of_dead_nodes_to_catalog_changes() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let (description, table) = (cluster.catalog_only_table(spec("t"), 1).await, TableId(1));
        (cluster.settings.partitions_of_new_table, cluster.settings.tables_max) = (Some(5), Some(6));
        cluster.add(&[2]).await;
        cluster.admit(&[3, 4]).await;
        cluster.change(Change::RemoveNode { id: NodeId(4) }).await;
        sleep(2 * SECOND).await;
        let changes = |partitions, tables_max, avoid: &[u64]| {
            let avoid = || Vec::from_iter(nodes(avoid));
            let known = GlobalTable {
                group: 1,
                replicas: BTreeMap::new(),
                settings: Default::default(),
                lost: BTreeSet::new(),
            };
            let description = Box::new((*description).clone());
            let new = NewTable { partitions, tables_max, avoid: avoid(), ..spec("t").into() };
            [
                Change::CreateTable { table: Box::new(spec("t")), partitions, tables_max, avoid: avoid() },
                Change::UpdateTable { name: "t".to_owned(), update: Box::default(), partitions, avoid: avoid() },
                Change::CreateSystemTable { table: SystemTable::FunctionCode, avoid: avoid() },
                Change::GlobalTable(Box::new(GlobalTableChange::SyncSettings { table, partitions, avoid: avoid() })),
                Change::GlobalTable(Box::new(GlobalTableChange::MergeReplicas {
                    known,
                    description,
                    source_partitions: Default::default(),
                    partitions,
                    avoid: avoid(),
                })),
                stator_catalog::testing::start_restore(new),
            ]
        };
        for (open, filled) in changes(None, None, &[]).into_iter().zip(changes(Some(5), Some(6), &[3])) {
            assert_eq!(sent(cluster, open).await, filled);
        }
        // Values that a change sets explicitly are not replaced by the node's defaults. Skip the last change, a
        // restore, which cannot set these values.
        for named in &changes(Some(7), Some(8), &[1])[..5] {
            assert_eq!(sent(cluster, named.clone()).await, *named);
        }
    });
}

#[test]
fn ttl_change_skips_the_one_hour_limit_if_node_setting_or_request_allows_it() {
    let change = |at_any_time| Change::ChangeTimeToLive {
        table: "t".to_owned(),
        attribute: "e".to_owned(),
        enabled: true,
        at_any_time,
    };
    for setting in [false, true] {
        run_test(async |cluster| {
            cluster.settings.time_to_live_at_any_time = setting;
            cluster.add(&[1, 2]).await;
            assert_eq!(
                [sent(cluster, change(false)).await, sent(cluster, change(true)).await],
                [change(setting), change(true)]
            );
        });
    }
}

/// Submits a change through node 2, and returns the change that node 2 sends to the catalog leader.
async fn sent(cluster: &TestCluster, change: Change) -> Change {
    let (node, done) = (cluster.node(2), || Answer::Changed { outcome: Ok(Outcome::Done), revision: 0 });
    cluster.network.answer(1, move |message| matches!(message, Message::Change(_)).then(done));
    crate::Tables::change(&*node, change, node.deadline(LONG_TIMEOUT)).await.unwrap();
    let mut sent = cluster
        .network
        .take(|call| if let Payload::Catalog(Message::Change(change)) = call.payload { Some(*change) } else { None });
    match sent.pop().unwrap() {
        Change::Once { change, .. } => *change,
        change => change,
    }
}

#[test]
fn node_reports_leadership_item_counts_and_digests_of_its_replicas() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        let table = cluster.table(spec("t"), 2).await;
        let (node, groups) = (cluster.node(1), cluster.partitions(table));
        let written = node.catalog().routing().partition(table, key("a").position()).unwrap().clone();
        let empty = *groups.iter().find(|group| **group != written.id).unwrap();
        cluster.move_leader(written.id, 2).await;
        cluster.move_leader(empty, 3).await;
        submit(&node, table, write("a")).await.unwrap();
        sleep(SECOND).await;

        let leaders = [(CATALOG, NodeId(1)), (written.id, NodeId(2)), (empty, NodeId(3))];
        assert_eq!(
            node.partition_client().partition_of(table, key("a").position()).map(|partition| partition.span),
            Some(written.span)
        );
        let request = stator_balancer::report::LoadRequest { after: None, measure: false, split_bytes: 0 };
        for (partition, leader) in leaders {
            let report = crate::balance::load_report(&node, leader, request).await.unwrap();
            assert_eq!(report.led.iter().map(|(led, _)| *led).collect::<Vec<_>>(), [partition]);
            let next = stator_balancer::report::LoadRequest { after: Some(report.number), ..request };
            let changes = crate::balance::load_report(&node, leader, next).await.unwrap();
            assert_eq!((report.is_delta, changes.is_delta, changes.led), (false, true, Vec::new()));
        }
        assert_eq!(crate::balance::load_report(&node, NodeId(9), request).await, None);
        let mut digests = BTreeSet::new();
        for (id, other) in [1, 2, 3].map(|id| (id, cluster.node(id))) {
            assert_eq!(
                (other.leads_catalog(), crate::Tables::leads(&*other, table, key("a").token())),
                (id == 1, id == 2)
            );
            let backlog = stator_replica::Backlog { count: 1, oldest_ms: Some(cluster.network.clock.wall_ms() - 70) };
            other.locator().replica(written.id).unwrap().backlogs.update("index", 1, backlog);
            cluster.machines[&id].rows.flush().unwrap();
            let report = node.report_of(NodeId(id)).await.unwrap();
            assert!(report.rows_bytes > 0 && report.log_bytes == cluster.machines[&id].log.size());
            assert_eq!(
                Vec::from_iter(report.replicas.iter().map(|own| own.partition)),
                [CATALOG, groups[0], groups[1]]
            );
            for (own, digest) in report.replicas.into_iter().zip(other.digests().unwrap()) {
                let status = other.locator().group(own.partition).unwrap().status().unwrap();
                let (is_written, leads) = (own.partition == written.id, leaders.contains(&(own.partition, NodeId(id))));
                assert_eq!((own.leads, own.term, Some(own.last_index)), (leads, status.leadership.term, status.last));
                assert_eq!((own.items, own.bytes > 1), (is_written.into(), is_written));
                assert_eq!(own.lags_ms, BTreeMap::from_iter((is_written && leads).then(|| ("index".to_owned(), 70))));
                assert_eq!((digest.partition, digest.replica), (own.partition, own.replica));
                assert_eq!(digest.digest.position.unwrap().index, own.applied_index);
                digests.insert(digest.digest.hash);
            }
        }
        assert_eq!(digests.len(), 3, "expected one distinct digest per Raft group");
        assert_eq!(node.report_of(NodeId(9)).await, None);
    });
}

#[test]
fn restarted_follower_reports_that_it_is_catching_up_until_it_has_contact_with_its_leader() {
    run_test(async |cluster| {
        cluster.add_voters(&[1, 2, 3]).await;
        let table = cluster.table(spec("t"), 1).await;
        let partition = cluster.partitions(table)[0];
        submit(&cluster.node(1), table, write("a")).await.unwrap();
        sleep(SECOND).await;
        assert!((1..=3).all(|id| !cluster.replica(id, partition).unwrap().is_catching_up));

        let catalog = cluster.catalog();
        cluster.stop(3);
        cluster.start_with_catalog(3, &catalog).await;
        assert!(cluster.replica(3, partition).unwrap().is_catching_up);
    });
}

#[test]
fn node_lists_a_prepared_transaction_as_unfinished_until_it_is_aborted() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(1));
        let transaction = TransactionId { start_ts: node.partition_client().new_start_ts(), number: 1 };
        let writes = vec![TransactionWrite::Check(Check { key: key("a"), options: Default::default() })];
        let prepare =
            Prepare { transaction, home: ItemLocation { table, position: Token(0).start() }, writes, request: None };
        submit(&node, table, prepare.into()).await.unwrap();
        assert_eq!(node.unfinished_transactions(), cluster.partitions(table));
        submit(&node, table, Finish::of(transaction, None).into()).await.unwrap();
        assert_eq!(node.unfinished_transactions(), []);
    });
}
