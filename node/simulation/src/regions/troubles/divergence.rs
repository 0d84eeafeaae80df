//! Scenarios that once lost items of a global table, or left its regions different for good.

use super::{A_WHILE, FIRST};
use crate::{
    faults::heal,
    regions::{BEFORE, NAMES, Regions, play_with, play_with_settings},
    schedules::{
        Played,
        asking::number,
        consumers::{backlog, with_partitions},
    },
};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::{Change, RegionChange, ResourcePolicyChange};
use stator_item::RegionId;
use stator_regions::Message;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

fn id(regions: &Regions, region: usize) -> RegionId {
    regions.clusters[region].place.region_id()
}

fn now_s(regions: &Regions) -> Result<u64, String> {
    Ok(regions.clusters[0].environment(FIRST).ok_or("the first node is down")?.clock.wall_ms() / 1_000)
}

/// Enables or disables time to live in the first region.
async fn set_time_to_live(regions: &Regions, enabled: bool) -> Result<(), String> {
    let time_to_live = json!({"TimeToLiveSpecification": {"Enabled": enabled, "AttributeName": "v"}});
    regions.done(0, Operation::UpdateTimeToLive, time_to_live).await
}

async fn await_time_to_live(regions: &Regions, status: &str) -> Result<(), String> {
    for region in 0..3 {
        let has_status = |_, said: &Json| (said["TimeToLiveDescription"]["TimeToLiveStatus"] == status).then_some(());
        regions.until(region, (Operation::DescribeTimeToLive, json!({"TableName": "table"})), has_status).await?;
    }
    Ok(())
}

/// Waits until `region` knows of `count` replicas in other regions.
async fn await_replicas(regions: &Regions, region: usize, count: usize) -> Result<(), String> {
    let has_count = |status, said: &Json| {
        (status == 200 && said["Table"]["Replicas"].as_array().map_or(0, Vec::len) == count).then_some(())
    };
    regions.until(region, (Operation::DescribeTable, json!({"TableName": "table"})), has_count).await
}

pub(crate) fn ttl_disabled(seed: u64) -> Played {
    let mut settings = with_partitions(2);
    settings.cluster.time_to_live_at_any_time = true;
    play_with_settings(seed, &settings, async |regions| {
        regions.make_global_table().await?;
        set_time_to_live(regions, true).await?;
        await_time_to_live(regions, "ENABLED").await?;
        let (soon, past) = (number(now_s(regions)? + 2 * A_WHILE.as_secs()), number(now_s(regions)? - 3_600));
        regions.put(0, "replicated", soon.clone()).await?;
        regions.have(0..3, "replicated", soon.clone()).await?;
        regions.cut(1, 0);
        regions.cut(1, 2);
        set_time_to_live(regions, false).await?;
        regions.put(1, "unsent", soon.clone()).await?;
        // By now the region's last lease has ended.
        sleep(A_WHILE).await;
        regions.put(1, "written late", past.clone()).await?;
        if seed.is_multiple_of(2) {
            regions.clusters[1].kill(FIRST);
            sleep(3 * A_WHILE).await;
            heal(&regions.clusters[1]);
        }
        sleep(5 * A_WHILE).await;
        let paused = backlog(&regions.clusters[1], "expiry");
        if paused.count != 3 {
            return Err(format!("three items are due in the region that is cut off, and it reports {paused:?}"));
        }
        regions.lines.mend_all();
        await_time_to_live(regions, "DISABLED").await?;
        sleep(A_WHILE).await;
        regions.have(0..3, "replicated", soon.clone()).await?;
        regions.have(0..3, "unsent", soon).await?;
        regions.have(0..3, "written late", past).await
    })
}

pub(crate) fn expiry_unsent(seed: u64) -> Played {
    play_with_settings(seed, &with_partitions(1), async |regions| {
        regions.make_global_table().await?;
        regions.put(0, "expiring", number(now_s(regions)?)).await?;
        // Later writes raise all watermarks above the item's version.
        for _ in 0..3 {
            sleep(A_WHILE).await;
            for region in 0..3 {
                regions.put(region, "before-0", number(0)).await?;
            }
        }
        sleep(2 * A_WHILE).await;
        regions.lines.filter(Box::new(|_, _, body| !matches!(stator_format::decode(body), Ok(Message::Merge { .. }))));
        set_time_to_live(regions, true).await?;
        regions.have([0], "expiring", Json::Null).await?;
        sleep(A_WHILE).await;
        if regions.rows(0)? != BEFORE + 1 {
            return Err("the tombstone of an expiry was dropped before any region had it".to_owned());
        }
        regions.lines.filter(Box::new(|_, _, _| true));
        sleep(4 * A_WHILE).await;
        if regions.rows(0)? == BEFORE { Ok(()) } else { Err("the tombstone of an expiry is never dropped".to_owned()) }
    })
}

pub(crate) fn leaves_under_load(seed: u64) -> Played {
    play_with_settings(seed, &with_partitions(1), async |regions| {
        regions.make_global_table().await?;
        regions.done(1, Operation::UpdateTable, json!({"DisassociationProtectionEnabled": false})).await?;
        regions.lines.limit(id(regions, 1), id(regions, 2), 1_500);
        let write = async {
            for key in 0.. {
                regions.put(1, &format!("load-{key}"), number(key)).await?;
                sleep(Duration::from_millis(40)).await;
            }
            Ok(())
        };
        let leave = async {
            let leave = json!({"RegionName": NAMES[1], "DisassociationMode": "WAIT_FOR_REPLICATION"});
            regions.done(1, Operation::UpdateTable, json!({"ReplicaUpdates": [{"Disassociate": leave}]})).await?;
            await_replicas(regions, 1, 0).await
        };
        tokio::select! {
            biased;
            written = write => written,
            left = leave => left,
        }?;
        await_replicas(regions, 0, 1).await?;
        await_replicas(regions, 2, 1).await?;
        sleep(4 * A_WHILE).await;
        let (first, third) = (regions.items(0).await?, regions.items(2).await?);
        if first == third { Ok(()) } else { Err(format!("the regions keep {} and {} items", first.len(), third.len())) }
    })
}

pub(crate) fn misses_replica(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_table().await?;
        regions.begin_replica("table", NAMES[1]).await?;
        regions.await_replica("table", NAMES[1]).await?;
        sleep(A_WHILE).await;
        regions.cut(1, 0);
        regions.cut(1, 2);
        regions.put(1, "acknowledged", number(1)).await?;
        regions.done(1, Operation::DeleteTable, json!({})).await?;
        regions.begin_replica("table", NAMES[2]).await?;
        regions.await_replica("table", NAMES[2]).await?;
        // The only region that the second one knows may want to leave, too.
        if seed.is_multiple_of(2) {
            regions.done(0, Operation::DeleteTable, json!({})).await?;
        }
        sleep(3 * A_WHILE).await;
        // The new replica cannot introduce itself before the second region has had time to leave.
        regions.lines.mend_all();
        regions.cut(1, 2);
        sleep(3 * A_WHILE).await;
        regions.lines.mend_all();
        regions.have([2], "acknowledged", number(1)).await?;
        await_replicas(regions, 2, usize::from(!seed.is_multiple_of(2))).await
    })
}

pub(crate) fn leaves_after_loss(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        regions.cut(2, 1);
        regions.put(2, "last", number(1)).await?;
        regions.have([0], "last", number(1)).await?;
        regions.cut(2, 0);
        let delete = json!({"ReplicaUpdates": [{"Delete": {"RegionName": NAMES[2]}}]});
        regions.done(0, Operation::UpdateTable, delete).await?;
        regions.done(0, Operation::DeleteTable, json!({})).await?;
        sleep(3 * A_WHILE).await;
        for cluster in &regions.clusters[..2] {
            let node = cluster.node(FIRST).ok_or("the first node is down")?;
            let unlink = Change::Region(Box::new(RegionChange::Unlink { id: id(regions, 2) }));
            node.change(unlink, node.deadline(A_WHILE)).await.map_err(|error| error.to_string())?;
        }
        regions.have([1], "last", number(1)).await?;
        await_replicas(regions, 1, 0).await
    })
}

pub(crate) fn disassociates_during_deletion(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_table().await?;
        regions.begin_replica("table", NAMES[1]).await?;
        regions.await_replica("table", NAMES[1]).await?;
        regions.lines.filter(Box::new(|_, _, body| !matches!(stator_format::decode(body), Ok(Message::Merge { .. }))));
        regions.put(1, "unsent", number(1)).await?;
        regions.done(1, Operation::DeleteTable, json!({})).await?;
        sleep(A_WHILE).await;
        regions.done(0, Operation::UpdateTable, json!({"DisassociationProtectionEnabled": false})).await?;
        let leave = json!({"RegionName": NAMES[0], "DisassociationMode": "WAIT_FOR_REPLICATION"});
        regions.done(0, Operation::UpdateTable, json!({"ReplicaUpdates": [{"Disassociate": leave}]})).await?;
        sleep(A_WHILE).await;
        regions.lines.filter(Box::new(|_, _, _| true));
        regions.have([0], "unsent", number(1)).await?;
        await_replicas(regions, 0, 0).await?;
        let is_active = |_, said: &Json| (said["Table"]["TableStatus"] == "ACTIVE").then_some(());
        regions.until(0, (Operation::DescribeTable, json!({"TableName": "table"})), is_active).await
    })
}

pub(crate) fn empty_replica(seed: u64) -> Played {
    play_with(seed, async |regions| {
        let key = json!([{"AttributeName": "pk", "KeyType": "HASH"}]);
        let types = json!([{"AttributeName": "pk", "AttributeType": "S"}]);
        let create = json!({"BillingMode": "PAY_PER_REQUEST", "KeySchema": key, "AttributeDefinitions": types});
        regions.done(0, Operation::CreateTable, create).await?;
        regions.cut(0, 1);
        regions.begin_replica("table", NAMES[1]).await?;
        sleep(A_WHILE).await;
        regions.lines.mend_all();
        regions.await_replica("table", NAMES[1]).await
    })
}

/// Gives the table in the first region a policy that denies `action` to everybody.
async fn deny(regions: &Regions, action: &str) -> Result<(), String> {
    let table = format!("arn:aws:dynamodb:{}:000000000000:table/table", NAMES[0]);
    let statement = json!({"Effect": "Deny", "Principal": "*", "Action": action, "Resource": table});
    let document = Some(json!({"Version": "2012-10-17", "Statement": [statement]}).to_string().into());
    let put = ResourcePolicyChange { table: "table".to_owned(), stream: None, expected: None, document };
    let node = regions.clusters[0].node(FIRST).ok_or("the first node is down")?;
    let changed = node.change(Change::ResourcePolicy(Box::new(put)), node.deadline(A_WHILE)).await;
    changed.map(|_| ()).map_err(|error| error.to_string())
}

fn check_denies(regions: &Regions, region: usize, action: &str) -> Result<(), String> {
    let catalog = regions.clusters[region].newest_catalog().ok_or("the region is down")?;
    match catalog.resource_policies().get(regions.table(region)?, None) {
        Some(policy) if policy.document.contains(action) => Ok(()),
        other => Err(format!("the replica should deny {action}, but its policy is {other:?}")),
    }
}

pub(crate) fn policy_first(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_table().await?;
        deny(regions, "dynamodb:BatchGetItem").await?;
        regions.lines.filter(Box::new(|_, _, body| !matches!(stator_format::decode(body), Ok(Message::Merge { .. }))));
        regions.begin_replica("table", NAMES[1]).await?;
        sleep(2 * A_WHILE).await;
        check_denies(regions, 1, "dynamodb:BatchGetItem")?;
        deny(regions, "dynamodb:DescribeTimeToLive").await?;
        regions.lines.filter(Box::new(|_, _, _| true));
        regions.await_replica("table", NAMES[1]).await?;
        check_denies(regions, 1, "dynamodb:DescribeTimeToLive")
    })
}

/// The messages from one region to another, as far as the watermark concerns them.
#[derive(Default)]
struct Promises {
    watermark_ms: u64,
    /// The next message with items is lost, which ends its session.
    loses_items: bool,
    /// Whether a watermark sets `loses_items`.
    is_armed: bool,
    broken: Option<String>,
}

impl Promises {
    /// Returns whether the message arrives.
    fn observe(&mut self, message: Message) -> bool {
        match message {
            Message::Watermark { up_to_ms, .. } => (self.watermark_ms, self.loses_items) = (up_to_ms, self.is_armed),
            Message::Merge { items, .. } => {
                if let Some(item) = items.iter().find(|item| item.version.wall_ms < self.watermark_ms) {
                    self.broken = Some(format!("{:?} is sent after the watermark {}", item.version, self.watermark_ms));
                }
                return !std::mem::take(&mut self.loses_items);
            }
            _ => {}
        }
        true
    }
}

pub(crate) fn watermark(seed: u64) -> Played {
    play_with_settings(seed, &with_partitions(1), async |regions| {
        regions.make_global_table().await?;
        let (promises, line) = (Arc::new(Mutex::new(Promises::default())), (id(regions, 1), id(regions, 2)));
        let observed = promises.clone();
        regions.lines.filter(Box::new(move |from, to, body| {
            (from, to) != line || stator_format::decode(body).is_ok_and(|message| observed.lock().observe(message))
        }));
        for round in 0..3 {
            // This write is followed by a watermark. The next one is due ten seconds later, between two saves.
            regions.put(1, "first", number(round)).await?;
            sleep(Duration::from_millis(9_500)).await;
            promises.lock().is_armed = true;
            for key in 0..50 {
                regions.put(1, &key.to_string(), number(round)).await?;
                sleep(Duration::from_millis(15)).await;
            }
            promises.lock().is_armed = false;
            sleep(3 * A_WHILE).await;
            promises.lock().loses_items = false;
        }
        let Promises { watermark_ms, broken, .. } = std::mem::take(&mut *promises.lock());
        if watermark_ms == 0 { Err("no watermark was announced".to_owned()) } else { broken.map_or(Ok(()), Err) }
    })
}

pub(crate) fn slow_link(seed: u64) -> Played {
    const ITEMS: usize = 30;
    play_with_settings(seed, &with_partitions(3), async |regions| {
        regions.make_global_table().await?;
        regions.cut(1, 2);
        // At the rate below, all of them take 30 seconds.
        let value = |key| json!({"S": "x".repeat(if key == 0 { 390_000 } else { 45_000 })});
        for key in 0..ITEMS {
            regions.put(1, &key.to_string(), value(key)).await?;
        }
        regions.lines.mend_all();
        regions.lines.limit(id(regions, 1), id(regions, 2), 60_000);
        sleep(8 * A_WHILE).await;
        match regions.rows(2)? - BEFORE {
            ITEMS => Ok(()),
            arrived => Err(format!("{arrived} of {ITEMS} items have arrived")),
        }
    })
}
