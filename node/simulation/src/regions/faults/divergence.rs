//! Regression scenarios for bugs that lost items of a global table, or left its regions permanently different.

use super::{FIRST, SYNC_TIME};
use crate::{
    faults::heal,
    regions::{INITIAL_ITEMS, NAMES, Regions, run_with, run_with_settings},
    scenarios::{
        ScenarioResult,
        api_client::number,
        consumers::{backlog, with_partitions},
    },
};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use stator_catalog::{Change, RegionChange, ResourcePolicyChange};
use stator_dynamodb_model::api::Operation;
use stator_global_tables_service::Message;
use stator_item::{KeyPart, RegionId, Token};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

fn id(regions: &Regions, region: usize) -> RegionId {
    regions.clusters[region].site.region_id()
}

fn now_s(regions: &Regions) -> Result<u64, String> {
    Ok(regions.clusters[0].environment(FIRST).ok_or("the first node is down")?.clock.wall_ms() / 1_000)
}

/// Enables or disables time to live in the first region.
async fn set_time_to_live(regions: &Regions, enabled: bool) -> Result<(), String> {
    let time_to_live = json!({"TimeToLiveSpecification": {"Enabled": enabled, "AttributeName": "v"}});
    regions.send_until_ok(0, Operation::UpdateTimeToLive, time_to_live).await
}

async fn await_time_to_live(regions: &Regions, status: &str) -> Result<(), String> {
    for region in 0..3 {
        let has_status =
            |_, response: &Json| (response["TimeToLiveDescription"]["TimeToLiveStatus"] == status).then_some(());
        regions.retry_until(region, (Operation::DescribeTimeToLive, json!({"TableName": "table"})), has_status).await?;
    }
    Ok(())
}

/// Waits until `region` knows of `count` replicas in other regions.
async fn await_replicas(regions: &Regions, region: usize, count: usize) -> Result<(), String> {
    let has_count = |status, response: &Json| {
        (status == 200 && response["Table"]["Replicas"].as_array().map_or(0, Vec::len) == count).then_some(())
    };
    regions.retry_until(region, (Operation::DescribeTable, json!({"TableName": "table"})), has_count).await
}

pub(crate) fn ttl_disabled(seed: u64) -> ScenarioResult {
    let mut settings = with_partitions(2);
    settings.cluster.time_to_live_at_any_time = true;
    run_with_settings(seed, &settings, async |regions| {
        regions.create_global_table().await?;
        set_time_to_live(regions, true).await?;
        await_time_to_live(regions, "ENABLED").await?;
        let (soon, past) = (number(now_s(regions)? + 2 * SYNC_TIME.as_secs()), number(now_s(regions)? - 3_600));
        regions.put(0, "replicated", soon.clone()).await?;
        regions.await_value(0..3, "replicated", soon.clone()).await?;
        regions.cut(1, 0);
        regions.cut(1, 2);
        set_time_to_live(regions, false).await?;
        regions.put(1, "unsent", soon.clone()).await?;
        // Wait until the isolated region's lease, which allows it to delete expired items, has ended.
        sleep(SYNC_TIME).await;
        regions.put(1, "written late", past.clone()).await?;
        if seed.is_multiple_of(2) {
            regions.clusters[1].kill(FIRST);
            sleep(3 * SYNC_TIME).await;
            heal(&regions.clusters[1]);
        }
        sleep(5 * SYNC_TIME).await;
        let paused = backlog(&regions.clusters[1], "expiry");
        if paused.count != 3 {
            return Err(format!("three items are due to expire in the isolated region, but it reports {paused:?}"));
        }
        regions.links.heal_all();
        await_time_to_live(regions, "DISABLED").await?;
        sleep(SYNC_TIME).await;
        regions.await_value(0..3, "replicated", soon.clone()).await?;
        regions.await_value(0..3, "unsent", soon).await?;
        regions.await_value(0..3, "written late", past).await
    })
}

pub(crate) fn expiry_unsent(seed: u64) -> ScenarioResult {
    run_with_settings(seed, &with_partitions(1), async |regions| {
        regions.create_global_table().await?;
        regions.put(0, "expiring", number(now_s(regions)?)).await?;
        // Later writes advance every region's replication watermark (the time up to which it has sent all writes) past
        // the item's timestamp.
        for _ in 0..3 {
            sleep(SYNC_TIME).await;
            for region in 0..3 {
                regions.put(region, "before-0", number(0)).await?;
            }
        }
        sleep(2 * SYNC_TIME).await;
        // Block replication, and also the other regions' requests for an expiry lease. If they expired the item too, an
        // anti-entropy pass could find all regions equal and correctly drop the tombstone.
        let first = id(regions, 0);
        regions.links.filter(Box::new(move |from, _, body| match stator_format::decode(body) {
            Ok(Message::Merge { .. }) => false,
            Ok(Message::Share(_)) => from == first,
            _ => true,
        }));
        set_time_to_live(regions, true).await?;
        regions.await_value([0], "expiring", Json::Null).await?;
        sleep(SYNC_TIME).await;
        if regions.rows(0)? != INITIAL_ITEMS + 1 {
            return Err("the tombstone of an expired item was dropped before any other region had it".to_owned());
        }
        regions.links.filter(Box::new(|_, _, _| true));
        sleep(4 * SYNC_TIME).await;
        if regions.rows(0)? == INITIAL_ITEMS {
            Ok(())
        } else {
            Err("an expiry's tombstone was never dropped".to_owned())
        }
    })
}

pub(crate) fn leaves_with_partition_behind(seed: u64) -> ScenarioResult {
    run_with_settings(seed, &with_partitions(2), async |regions| {
        regions.create_global_table().await?;
        let is_in_second_partition = |pk: &String| Token::of(&KeyPart::String(pk.clone())).0 > u64::MAX / 4 * 3;
        let pk = (0..).map(|number| format!("unsent-{number}")).find(is_in_second_partition).ok_or("no key found")?;
        let link = (id(regions, 1), id(regions, 2));
        regions.links.filter(Box::new(move |from, to, body| {
            (from, to) != link || !matches!(stator_format::decode(body), Ok(Message::Merge { .. }))
        }));
        regions.put(1, &pk, number(1)).await?;
        let table = regions.table(1)?;
        regions.send_until_ok(1, Operation::DeleteTable, json!({})).await?;
        sleep(2 * SYNC_TIME).await;
        let catalog = regions.clusters[1].newest_catalog().unwrap_or_default();
        if catalog.table_by_id(table).is_none() {
            return Err("a replica was deleted although its second partition had an unsent change".to_owned());
        }
        regions.links.filter(Box::new(|_, _, _| true));
        regions.await_value([2], &pk, number(1)).await
    })
}

pub(crate) fn leaves_under_load(seed: u64) -> ScenarioResult {
    run_with_settings(seed, &with_partitions(1), async |regions| {
        regions.create_global_table().await?;
        regions.send_until_ok(1, Operation::UpdateTable, json!({"DisassociationProtectionEnabled": false})).await?;
        regions.links.limit(id(regions, 1), id(regions, 2), 1_500);
        let write = async {
            for key in 0.. {
                regions.put(1, &format!("load-{key}"), number(key)).await?;
                sleep(Duration::from_millis(40)).await;
            }
            Ok(())
        };
        let leave = async {
            let leave = json!({"RegionName": NAMES[1], "DisassociationMode": "WAIT_FOR_REPLICATION"});
            regions
                .send_until_ok(1, Operation::UpdateTable, json!({"ReplicaUpdates": [{"Disassociate": leave}]}))
                .await?;
            await_replicas(regions, 1, 0).await
        };
        tokio::select! {
            biased;
            written = write => written,
            left = leave => left,
        }?;
        await_replicas(regions, 0, 1).await?;
        await_replicas(regions, 2, 1).await?;
        sleep(4 * SYNC_TIME).await;
        let (first, third) = (regions.items(0).await?, regions.items(2).await?);
        if first == third {
            Ok(())
        } else {
            Err(format!("the regions differ: {} and {} items", first.len(), third.len()))
        }
    })
}

pub(crate) fn misses_replica(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_table().await?;
        regions.request_replica("table", NAMES[1]).await?;
        regions.await_replica("table", NAMES[1]).await?;
        sleep(SYNC_TIME).await;
        regions.cut(1, 0);
        regions.cut(1, 2);
        regions.put(1, "acknowledged", number(1)).await?;
        regions.send_until_ok(1, Operation::DeleteTable, json!({})).await?;
        regions.request_replica("table", NAMES[2]).await?;
        regions.await_replica("table", NAMES[2]).await?;
        // With even seeds, also delete the table in the first region. That replica and its own are the only ones that
        // the second region knows of.
        if seed.is_multiple_of(2) {
            regions.send_until_ok(0, Operation::DeleteTable, json!({})).await?;
        }
        sleep(3 * SYNC_TIME).await;
        // Keep the new replica from contacting the second region until that region has had time to leave the global
        // table.
        regions.links.heal_all();
        regions.cut(1, 2);
        sleep(3 * SYNC_TIME).await;
        regions.links.heal_all();
        regions.await_value([2], "acknowledged", number(1)).await?;
        await_replicas(regions, 2, usize::from(!seed.is_multiple_of(2))).await
    })
}

pub(crate) fn leaves_after_loss(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_global_table().await?;
        regions.cut(2, 1);
        regions.put(2, "last", number(1)).await?;
        regions.await_value([0], "last", number(1)).await?;
        regions.cut(2, 0);
        let delete = json!({"ReplicaUpdates": [{"Delete": {"RegionName": NAMES[2]}}]});
        regions.send_until_ok(0, Operation::UpdateTable, delete).await?;
        regions.send_until_ok(0, Operation::DeleteTable, json!({})).await?;
        sleep(3 * SYNC_TIME).await;
        for cluster in &regions.clusters[..2] {
            let node = cluster.node(FIRST).ok_or("the first node is down")?;
            let unlink = Change::Region(Box::new(RegionChange::Unlink { id: id(regions, 2) }));
            node.change(unlink, node.deadline(SYNC_TIME)).await.map_err(|error| error.to_string())?;
        }
        regions.await_value([1], "last", number(1)).await?;
        await_replicas(regions, 1, 0).await
    })
}

pub(crate) fn disassociates_during_deletion(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_table().await?;
        regions.request_replica("table", NAMES[1]).await?;
        regions.await_replica("table", NAMES[1]).await?;
        regions.links.filter(Box::new(|_, _, body| !matches!(stator_format::decode(body), Ok(Message::Merge { .. }))));
        regions.put(1, "unsent", number(1)).await?;
        regions.send_until_ok(1, Operation::DeleteTable, json!({})).await?;
        sleep(SYNC_TIME).await;
        regions.send_until_ok(0, Operation::UpdateTable, json!({"DisassociationProtectionEnabled": false})).await?;
        let leave = json!({"RegionName": NAMES[0], "DisassociationMode": "WAIT_FOR_REPLICATION"});
        regions.send_until_ok(0, Operation::UpdateTable, json!({"ReplicaUpdates": [{"Disassociate": leave}]})).await?;
        sleep(SYNC_TIME).await;
        regions.links.filter(Box::new(|_, _, _| true));
        regions.await_value([0], "unsent", number(1)).await?;
        await_replicas(regions, 0, 0).await?;
        let is_active = |_, response: &Json| (response["Table"]["TableStatus"] == "ACTIVE").then_some(());
        regions.retry_until(0, (Operation::DescribeTable, json!({"TableName": "table"})), is_active).await
    })
}

pub(crate) fn empty_replica(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        let key = json!([{"AttributeName": "pk", "KeyType": "HASH"}]);
        let types = json!([{"AttributeName": "pk", "AttributeType": "S"}]);
        let create = json!({"BillingMode": "PAY_PER_REQUEST", "KeySchema": key, "AttributeDefinitions": types});
        regions.send_until_ok(0, Operation::CreateTable, create).await?;
        regions.cut(0, 1);
        regions.request_replica("table", NAMES[1]).await?;
        sleep(SYNC_TIME).await;
        regions.links.heal_all();
        regions.await_replica("table", NAMES[1]).await
    })
}

/// Sets a resource policy on the table in the first region that denies `action` to all principals.
async fn deny(regions: &Regions, action: &str) -> Result<(), String> {
    let table = format!("arn:aws:dynamodb:{}:000000000000:table/table", NAMES[0]);
    let statement = json!({"Effect": "Deny", "Principal": "*", "Action": action, "Resource": table});
    let document = Some(json!({"Version": "2012-10-17", "Statement": [statement]}).to_string().into());
    let put = ResourcePolicyChange { table: "table".to_owned(), stream: None, expected: None, document };
    let node = regions.clusters[0].node(FIRST).ok_or("the first node is down")?;
    let changed = node.change(Change::ResourcePolicy(Box::new(put)), node.deadline(SYNC_TIME)).await;
    changed.map(|_| ()).map_err(|error| error.to_string())
}

fn check_denies(regions: &Regions, region: usize, action: &str) -> Result<(), String> {
    let catalog = regions.clusters[region].newest_catalog().ok_or("the region is down")?;
    match catalog.resource_policies().get(regions.table(region)?, None) {
        Some(policy) if policy.document.contains(action) => Ok(()),
        other => Err(format!("the replica should deny {action}, but its policy is {other:?}")),
    }
}

pub(crate) fn policy_first(seed: u64) -> ScenarioResult {
    run_with(seed, async |regions| {
        regions.create_table().await?;
        deny(regions, "dynamodb:BatchGetItem").await?;
        regions.links.filter(Box::new(|_, _, body| !matches!(stator_format::decode(body), Ok(Message::Merge { .. }))));
        regions.request_replica("table", NAMES[1]).await?;
        sleep(2 * SYNC_TIME).await;
        check_denies(regions, 1, "dynamodb:BatchGetItem")?;
        deny(regions, "dynamodb:DescribeTimeToLive").await?;
        regions.links.filter(Box::new(|_, _, _| true));
        regions.await_replica("table", NAMES[1]).await?;
        check_denies(regions, 1, "dynamodb:DescribeTimeToLive")
    })
}

/// Watches the replication messages from one region to another. Once the sender has announced a watermark (a time up to
/// which it has sent all writes), it must send no older item.
#[derive(Default)]
struct WatermarkChecker {
    watermark_ms: u64,
    /// Whether to drop the next message that carries items, which forces the sender to restart replication.
    drops_items: bool,
    /// Whether to set `drops_items` when the sender next announces its replication watermark.
    is_armed: bool,
    violation: Option<String>,
}

impl WatermarkChecker {
    /// Checks that a message has no item older than the sender's last announced replication watermark. Returns `false`
    /// if the message should be dropped.
    fn observe(&mut self, message: Message) -> bool {
        match message {
            Message::Watermark { up_to_ms, .. } => (self.watermark_ms, self.drops_items) = (up_to_ms, self.is_armed),
            Message::Merge { items, .. } => {
                if let Some(item) = items.iter().find(|item| item.version.wall_ms < self.watermark_ms) {
                    self.violation =
                        Some(format!("{:?} was sent after the watermark {}", item.version, self.watermark_ms));
                }
                return !std::mem::take(&mut self.drops_items);
            }
            _ => {}
        }
        true
    }
}

pub(crate) fn watermark(seed: u64) -> ScenarioResult {
    run_with_settings(seed, &with_partitions(1), async |regions| {
        regions.create_global_table().await?;
        let (checker, link) = (Arc::new(Mutex::new(WatermarkChecker::default())), (id(regions, 1), id(regions, 2)));
        let observed = checker.clone();
        regions.links.filter(Box::new(move |from, to, body| {
            (from, to) != link || stator_format::decode(body).is_ok_and(|message| observed.lock().observe(message))
        }));
        for round in 0..3 {
            // This write makes the sending region announce its replication watermark. The next announcement is due ten
            // seconds later, between two checkpoints of the sender's progress.
            regions.put(1, "first", number(round)).await?;
            sleep(Duration::from_millis(9_500)).await;
            checker.lock().is_armed = true;
            for key in 0..50 {
                regions.put(1, &key.to_string(), number(round)).await?;
                sleep(Duration::from_millis(15)).await;
            }
            checker.lock().is_armed = false;
            sleep(3 * SYNC_TIME).await;
            checker.lock().drops_items = false;
        }
        let WatermarkChecker { watermark_ms, violation, .. } = std::mem::take(&mut *checker.lock());
        if watermark_ms == 0 { Err("no watermark was announced".to_owned()) } else { violation.map_or(Ok(()), Err) }
    })
}

pub(crate) fn slow_link(seed: u64) -> ScenarioResult {
    const ITEMS: usize = 30;
    run_with_settings(seed, &with_partitions(3), async |regions| {
        regions.create_global_table().await?;
        regions.cut(1, 2);
        // At the bandwidth limit set below, sending all these items takes 30 seconds.
        let value = |key| json!({"S": "x".repeat(if key == 0 { 390_000 } else { 45_000 })});
        for key in 0..ITEMS {
            regions.put(1, &key.to_string(), value(key)).await?;
        }
        regions.links.heal_all();
        regions.links.limit(id(regions, 1), id(regions, 2), 60_000);
        sleep(8 * SYNC_TIME).await;
        match regions.rows(2)? - INITIAL_ITEMS {
            ITEMS => Ok(()),
            arrived => Err(format!("{arrived} of {ITEMS} items have arrived")),
        }
    })
}
