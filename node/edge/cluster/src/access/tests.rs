use super::*;
use crate::{
    catalog::{Answer, Message},
    testing::*,
};
use stator_catalog::{GlobalTable, SystemTable, import::ImportChange, loading::NewTable};
use stator_partition::transactions::{Check, Finish, Place, Prepare, TransactionId, TransactionWrite};

#[test]
fn a_change_gets_the_settings_of_its_node_and_avoids_the_dead_unless_it_says_otherwise() {
    play(async |bench| {
        bench.add(&[1]).await;
        let (description, table) = (bench.listed_table(spec("t"), 1).await, TableId(1));
        (bench.settings.partitions_of_new_table, bench.settings.tables_max) = (Some(5), Some(6));
        bench.add(&[2]).await;
        bench.admit(&[3, 4]).await;
        bench.change(Change::RemoveNode { id: NodeId(4) }).await;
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
            let new = Box::new(NewTable { spec: spec("t"), partitions, tables_max, avoid: avoid() });
            [
                Change::CreateTable { table: Box::new(spec("t")), partitions, tables_max, avoid: avoid() },
                Change::UpdateTable { name: "t".to_owned(), update: Box::default(), partitions, avoid: avoid() },
                Change::CreateSystemTable { table: SystemTable::FunctionCode, avoid: avoid() },
                Change::GlobalTable(Box::new(GlobalTableChange::Follow { table, partitions, avoid: avoid() })),
                Change::GlobalTable(Box::new(GlobalTableChange::MergeReplicas {
                    known,
                    description,
                    partitions,
                    avoid: avoid(),
                })),
                ImportChange::Start { request: Default::default(), table: new, number: 1 }.into(),
            ]
        };
        for (open, filled) in changes(None, None, &[]).into_iter().zip(changes(Some(5), Some(6), &[3])) {
            assert_eq!(sent(bench, open).await, filled);
        }
        // Who begins an import has no say in them.
        for named in &changes(Some(7), Some(8), &[1])[..5] {
            assert_eq!(sent(bench, named.clone()).await, *named);
        }
    });
}

#[test]
fn time_to_live_may_change_at_any_time_if_the_node_or_the_change_says_so() {
    let change = |at_any_time| Change::ChangeTimeToLive {
        table: "t".to_owned(),
        attribute: "e".to_owned(),
        enabled: true,
        at_any_time,
    };
    for setting in [false, true] {
        play(async |bench| {
            bench.settings.time_to_live_at_any_time = setting;
            bench.add(&[1, 2]).await;
            assert_eq!(
                [sent(bench, change(false)).await, sent(bench, change(true)).await],
                [change(setting), change(true)]
            );
        });
    }
}

/// What node 2 makes of a change on its way to the catalog.
async fn sent(bench: &Bench, change: Change) -> Change {
    let (node, done) = (bench.node(2), || Answer::Changed { outcome: Ok(Outcome::Done), revision: 0 });
    bench.wires.answer(1, move |message| matches!(message, Message::Change(_)).then(done));
    crate::Tables::change(&*node, change, node.deadline(AMPLE)).await.unwrap();
    let mut sent = bench
        .wires
        .take(|call| if let Said::Catalog(Message::Change(change)) = call.said { Some(*change) } else { None });
    match sent.pop().unwrap() {
        Change::Once { change, .. } => *change,
        change => change,
    }
}

#[test]
fn nodes_tell_what_their_replicas_lead_and_hold() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        let table = bench.table(spec("t"), 2).await;
        let (node, groups) = (bench.node(1), bench.partitions(table));
        let written = node.catalog().routing().partition(table, key("a").token()).unwrap().clone();
        let empty = *groups.iter().find(|group| **group != written.id).unwrap();
        bench.lead_on(written.id, 2).await;
        bench.lead_on(empty, 3).await;
        submit(&node, table, write("a")).await.unwrap();
        sleep(SECOND).await;

        let leaders = [(CATALOG, NodeId(1)), (written.id, NodeId(2)), (empty, NodeId(3))];
        assert_eq!(node.leaders_on(&nodes(&[1, 2, 3, 9])).await, leaders.into());
        assert_eq!(node.door().partition_tokens(table, key("a").token()), Some(written.tokens));
        let mut digests = BTreeSet::new();
        for (id, other) in [1, 2, 3].map(|id| (id, bench.node(id))) {
            assert_eq!(
                (other.leads_catalog(), crate::Tables::leads(&*other, table, key("a").token())),
                (id == 1, id == 2)
            );
            let backlog = stator_replica::Backlog { count: 1, oldest_ms: Some(bench.wires.clock.wall_ms() - 70) };
            other.places().replica(written.id).unwrap().backlogs.note("index", 1, backlog);
            bench.machines[&id].rows.flush().unwrap();
            let report = node.report_of(NodeId(id)).await.unwrap();
            assert!(report.rows_bytes > 0 && report.log_bytes == bench.machines[&id].log.size());
            assert_eq!(
                Vec::from_iter(report.replicas.iter().map(|own| own.partition)),
                [CATALOG, groups[0], groups[1]]
            );
            for (own, digest) in report.replicas.into_iter().zip(other.digests().unwrap()) {
                let status = other.places().group(own.partition).unwrap().status().unwrap();
                let (is_written, leads) = (own.partition == written.id, leaders.contains(&(own.partition, NodeId(id))));
                assert_eq!((own.leads, own.term, Some(own.last_index)), (leads, status.leadership.term, status.last));
                assert_eq!((own.items, own.bytes > 1), (is_written.into(), is_written));
                assert_eq!(own.lags_ms, BTreeMap::from_iter((is_written && leads).then(|| ("index".to_owned(), 70))));
                assert_eq!((digest.partition, digest.replica), (own.partition, own.replica));
                assert_eq!(digest.digest.position.unwrap().index, own.applied_index);
                digests.insert(digest.digest.hash);
            }
        }
        assert_eq!(digests.len(), 3, "one for each group");
        assert_eq!(node.report_of(NodeId(9)).await, None);
    });
}

#[test]
fn a_transaction_is_unfinished_from_its_intent_to_its_end() {
    play(async |bench| {
        bench.add(&[1]).await;
        let (table, node) = (bench.table(spec("t"), 1).await, bench.node(1));
        let transaction = TransactionId { birth: node.door().birth(), number: 1 };
        let writes = vec![TransactionWrite::Check(Check { key: key("a"), options: Default::default() })];
        let prepare = Prepare { transaction, home: Place { table, token: Token(0) }, writes, request: None };
        submit(&node, table, prepare.into()).await.unwrap();
        assert_eq!(node.unfinished_transactions(), bench.partitions(table));
        submit(&node, table, Finish { transaction, committed: None }.into()).await.unwrap();
        assert_eq!(node.unfinished_transactions(), []);
    });
}
