//! Tests on three real nodes.

use crate::{
    Settings, Usage,
    periods::{DAY_MS, HOUR_MS},
    store,
};
use prometheus_client::registry::Registry;
use stator_catalog::{BillingSpec, Catalog, Change, SystemTable, TableSpec, TableStatus};
use stator_cluster::Consistency;
use stator_commands::items::{Delete, WriteOptions};
use stator_item::{Key, KeyPart, NodeId, Token};
use stator_proto::usage::{GetUsageRequest, Period, Prices};
use stator_testkit::simulate;
use stator_testkit_nodes::{TIMEOUT, TestNodes, wait_until};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const INTERVAL: Duration = Duration::from_secs(5);

struct Cluster {
    nodes: TestNodes<()>,
    usage: BTreeMap<u64, Arc<Usage>>,
}

impl Cluster {
    /// Starts three nodes, and creates the table `orders`.
    async fn start() -> Cluster {
        let nodes = TestNodes::start(3, |_, _| ()).await;
        let mut cluster = Cluster { nodes, usage: BTreeMap::new() };
        (1..=3).for_each(|id| cluster.start_usage(id));
        let table = Box::new(TableSpec::plain("orders", "id", BillingSpec::OnDemand { throughput: None }));
        cluster.change(Change::CreateTable { table, partitions: Some(4), tables_max: None, avoid: Vec::new() }).await;
        let is_active = |catalog: &Catalog| catalog.table("orders").is_some_and(|t| t.status == TableStatus::Active);
        wait_until("the table", async || is_active(&cluster.nodes.node(1).catalog())).await;
        cluster
    }

    fn start_usage(&mut self, id: u64) {
        let settings = Settings { interval: Some(INTERVAL), prices: Prices::default() };
        let network = self.nodes.network.port(NodeId(id));
        self.usage.insert(id, Usage::start(self.nodes.node(id), network, settings, &mut Registry::default()));
    }

    async fn restart(&mut self, id: u64) {
        self.nodes.restart(id).await;
        self.start_usage(id);
    }

    async fn change(&self, change: Change) {
        let node = self.nodes.node(1);
        node.change(change, node.deadline(TIMEOUT)).await.expect("the change should be applied");
    }

    /// Makes `count` writes of one unit each through node 1.
    async fn write(&self, count: u64) {
        let node = self.nodes.node(1);
        let table = node.catalog().table("orders").expect("the table should exist").id;
        for number in 0..count {
            let hash = KeyPart::String(number.to_string());
            let at = (table, Token::of(&hash).start());
            let delete = Delete { key: Key { hash, range: None }, options: WriteOptions::default() };
            let client = node.partition_client();
            client.ask(at, delete, Consistency::Strong, node.deadline(TIMEOUT)).await.expect("the write should work");
        }
    }

    /// Returns the name and the requests of each row.
    async fn requests(&self, request: GetUsageRequest) -> Vec<(String, u64)> {
        let reply = self.usage[&1].report(&request).await.expect("the report should succeed");
        reply.rows.into_iter().map(|row| (row.name, row.requests)).collect()
    }

    async fn totals(&self) -> Vec<(String, u64)> {
        self.requests(GetUsageRequest::default()).await
    }

    async fn wait_until_stored(&self) {
        let is_stored = |id: &u64| {
            self.usage[id].sample();
            self.usage[id].records.lock().pending().is_empty()
        };
        wait_until("the stored usage", async || self.nodes.running().iter().all(is_stored)).await;
    }

    fn has_usage_table(&self) -> bool {
        self.nodes.node(1).catalog().system_table(store::TABLE).is_some()
    }
}

fn rows<const N: usize>(rows: [(&str, u64); N]) -> Vec<(String, u64)> {
    rows.map(|(name, requests)| (name.to_owned(), requests)).into()
}

#[test]
fn requests_are_counted_once_while_pending_and_stored_and_after_a_crash() {
    simulate(1, async {
        let mut cluster = Cluster::start().await;
        cluster.write(20).await;
        cluster.usage[&3].record_invocation("resize", false, 128);
        assert_eq!(cluster.totals().await, rows([("orders", 20), ("resize", 1)]));
        cluster.wait_until_stored().await;
        cluster.write(20).await;
        assert_eq!(cluster.totals().await, rows([("orders", 40), ("resize", 1)]));
        cluster.wait_until_stored().await;

        cluster.usage[&3].record_invocation("lost", false, 128);
        cluster.nodes.kill(3);
        cluster.write(20).await;
        let reply = cluster.usage[&1].report(&GetUsageRequest::default()).await.expect("the report should succeed");
        assert_eq!((reply.unresponsive_nodes, reply.rows[0].write_units), (vec![3], 60.0));
        cluster.restart(3).await;
        cluster.usage[&3].record_invocation("resize", false, 128);
        cluster.usage[&3].close().await;
        cluster.restart(3).await;
        assert_eq!(cluster.totals().await, rows([("orders", 60), ("resize", 2)]));
    });
}

#[test]
fn idle_cluster_writes_nothing() {
    simulate(2, async {
        let cluster = Cluster::start().await;
        tokio::time::sleep(2 * INTERVAL).await;
        assert!(cluster.totals().await.is_empty() && !cluster.has_usage_table());
        cluster.write(8).await;
        cluster.wait_until_stored().await;
        let written = || cluster.usage.values().map(|usage| usage.metrics.written_records.get()).sum::<u64>();
        let before = written();
        assert_eq!(cluster.totals().await, rows([("orders", 8)]));
        tokio::time::sleep(3 * INTERVAL).await;
        assert_eq!(written(), before);
    });
}

#[test]
fn deleted_table_keeps_its_usage() {
    simulate(3, async {
        let cluster = Cluster::start().await;
        cluster.write(8).await;
        cluster.change(Change::DeleteTable { name: "orders".to_owned() }).await;
        wait_until("the deletion", async || cluster.nodes.node(1).catalog().table("orders").is_none()).await;
        cluster.wait_until_stored().await;
        assert_eq!(cluster.totals().await, rows([("orders", 8)]));
    });
}

#[test]
fn report_selects_stored_hours_and_days_which_have_a_time_to_live() {
    simulate(5, async {
        let cluster = Cluster::start().await;
        let (node, usage) = (cluster.nodes.node(1), &cluster.usage[&1]);
        let today_ms = node.environment().clock.wall_ms() / DAY_MS * DAY_MS;
        let (resource, hours_ago) = ((Default::default(), "t".to_owned()), |hours: u64| today_ms - hours * HOUR_MS);
        for (hours, requests) in [(1, 1), (24, 2), (25, 4), (26, 8), (24 * 300, 16)] {
            let counts = stator_proto::usage::Counts { requests, ..Default::default() };
            usage.records.lock().add(hours_ago(hours), &resource, &counts);
        }
        cluster.wait_until_stored().await;
        let requests = async |since: u64, until: u64, by: Period| {
            let (since_ms, until_ms) = (Some(hours_ago(since)), Some(hours_ago(until)));
            let rows = cluster.requests(GetUsageRequest { since_ms, until_ms, by: by.into(), name: "t".into() }).await;
            rows.into_iter().map(|(_, requests)| requests).collect::<Vec<_>>()
        };
        assert_eq!(requests(25, 0, Period::Total).await, [7]);
        assert_eq!(requests(26, 1, Period::Hour).await, [8, 4, 2]);
        assert_eq!(requests(48, 0, Period::Day).await, [12, 3]);
        assert_eq!(requests(24 * 500, 0, Period::Total).await, [31]);

        // The DynamoDB service deletes expired items, and these nodes do not run it.
        let table = node.catalog().system_table(store::TABLE).expect("the table should exist").clone();
        assert!(table.time_to_live.is_some());
        let items = store::items(node);
        let page = items.query(table.id, "DAY", (None, None), 1, Consistency::Strong, node.deadline(TIMEOUT)).await;
        let expires =
            stator_cluster::system_tables::number(&page.expect("the read should work").items[0], SystemTable::EXPIRES);
        assert_eq!(expires, Some((today_ms + 101 * DAY_MS) / 1_000));
    });
}
