//! Scenarios in which the partitions of a global table split.

use super::{FIRST, SYNC_TIME};
use crate::{
    faults::heal,
    regions::{INITIAL_ITEMS, NAMES, Regions, anti_entropy::await_passes, run_with_settings},
    scenarios::{
        ScenarioResult,
        api_client::number,
        consumers::with_partitions,
        sweep::{abandon_intent, location_of},
    },
};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use stator_catalog::{Catalog, Resizes};
use stator_dynamodb_model::api::Operation;
use stator_global_tables_service::{Answer, Message, backlogs};
use stator_item::{KeyPart, Token};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// The key of the item whose change the link drops.
const UNSENT: &str = "unsent";

async fn split(regions: &Regions, region: usize, token: Token) -> Result<(), String> {
    let is_split = crate::resize::split(&regions.clusters[region], regions.table(region)?, token).await;
    if is_split { Ok(()) } else { Err(format!("the partition in {} did not split", NAMES[region])) }
}

/// Drops the messages from the second region to the third that carry the item [`UNSENT`]. Returns the version time of
/// that item and the highest watermark on the link, in milliseconds.
fn drop_unsent(regions: &Regions) -> Arc<Mutex<(u64, u64)>> {
    let link = (regions.clusters[1].site.region_id(), regions.clusters[2].site.region_id());
    let seen = Arc::new(Mutex::new((0, 0)));
    let observed = seen.clone();
    regions.links.filter(Box::new(move |from, to, body| {
        let (unsent_ms, watermark_ms) = &mut *observed.lock();
        match stator_format::decode(body).ok().filter(|_| (from, to) == link) {
            Some(Message::Watermark { up_to_ms, .. }) => *watermark_ms = up_to_ms.max(*watermark_ms),
            Some(Message::Merge { items, .. }) => {
                if let Some(item) = items.iter().find(|item| item.key.hash == KeyPart::String(UNSENT.to_owned())) {
                    *unsent_ms = item.version.wall_ms;
                    return false;
                }
            }
            _ => {}
        }
        true
    }));
    seen
}

pub(crate) fn locked_item(seed: u64) -> ScenarioResult {
    const MIDDLE: Token = Token(u64::MAX / 2);
    run_with_settings(seed, &with_partitions(1), async |regions| {
        regions.create_global_table().await?;
        split(regions, 1, MIDDLE).await?;
        let is_low = |pk: &String| Token::of(&KeyPart::String(pk.clone())) < MIDDLE;
        let (low, high): (Vec<_>, Vec<_>) = (0..20).map(|pk| pk.to_string()).partition(is_low);
        let (table, receiver, pks) = (regions.table(1)?, &regions.clusters[1], [&low[0], &high[0]]);
        // The locked item is the second of the message, but the first for its partition.
        abandon_intent(receiver, location_of(table, pks[1]), (table, pks[1])).await;
        let puts = pks.map(|pk| json!({"Put": {"TableName": "table", "Item": {"pk": {"S": pk}, "v": number(1)}}}));
        let transaction = (Operation::TransactWriteItems, json!({"TransactItems": puts}));
        regions.retry_until(0, transaction, |status, _| (status == 200).then_some(())).await?;
        regions.await_value([1], pks[0], number(1)).await?;
        regions.await_value([1], pks[1], number(1)).await
    })
}

pub(crate) fn unsent_change(seed: u64) -> ScenarioResult {
    run_with_settings(seed, &with_partitions(1), async |regions| {
        regions.create_global_table().await?;
        let seen = drop_unsent(regions);
        regions.put(1, UNSENT, number(1)).await?;
        split(regions, 1, Token::MIN).await?;
        for round in 0..10 {
            regions.put(1, "later", number(round)).await?;
            sleep(Duration::from_secs(3)).await;
        }
        regions.await_value([2], "later", number(9)).await?;
        let (unsent_ms, watermark_ms) = *seen.lock();
        if watermark_ms > unsent_ms {
            return Err(format!("the watermark {watermark_ms} was announced before a write at {unsent_ms} was sent"));
        }
        // The backlog includes the later changes until their partition has saved its progress, once a second.
        sleep(Duration::from_secs(2)).await;
        let node = regions.clusters[1].node(FIRST).ok_or("the first node is down")?;
        let behind = backlogs(&node, node.deadline(SYNC_TIME)).await.remove(&regions.clusters[2].site.region_id());
        if behind.is_none_or(|behind| behind.changes != 1) {
            return Err(format!("the retired partition has one unsent change, but the backlog is {behind:?}"));
        }
        let table = regions.table(1)?;
        regions.send_until_ok(1, Operation::DeleteTable, json!({})).await?;
        sleep(2 * SYNC_TIME).await;
        if node.catalog().table_by_id(table).is_none() {
            return Err("a replica was deleted although its retired partition had an unsent change".to_owned());
        }
        regions.links.filter(Box::new(|_, _, _| true));
        regions.await_value([2], UNSENT, number(1)).await?;
        let is_deleted = node.wait_for_catalog(|now| now.table_by_id(table).is_none(), node.deadline(8 * SYNC_TIME));
        if is_deleted.await { Ok(()) } else { Err("the replica was never deleted".to_owned()) }
    })
}

/// Delivers all messages. Returns, for each message from the second region to the third, the keys of the items that it
/// writes. Deletions are left out.
fn observe_puts(regions: &Regions) -> Arc<Mutex<Vec<BTreeSet<String>>>> {
    let link = (regions.clusters[1].site.region_id(), regions.clusters[2].site.region_id());
    let seen = Arc::new(Mutex::new(Vec::<BTreeSet<String>>::new()));
    let observed = seen.clone();
    regions.links.filter(Box::new(move |from, to, body| {
        if let Some(Message::Merge { items, .. }) = stator_format::decode(body).ok().filter(|_| (from, to) == link) {
            let keys = items.into_iter().filter_map(|item| match item.key.hash {
                KeyPart::String(pk) if item.item.is_some() => Some(pk),
                _ => None,
            });
            observed.lock().push(keys.collect());
        }
        true
    }));
    seen
}

pub(crate) fn outdated_forward(seed: u64) -> ScenarioResult {
    let mut settings = with_partitions(1);
    (settings.dynamodb.streams_poll_interval, settings.dynamodb.shard_retention) = (Duration::from_secs(1), SYNC_TIME);
    run_with_settings(seed, &settings, async |regions| {
        regions.create_global_table().await?;
        // Stall the second region's sender, so that it has not passed the first region's writes when that one leaves.
        drop_unsent(regions);
        regions.put(1, UNSENT, number(1)).await?;
        for pk in ["kept", "deleted"] {
            regions.put(0, pk, number(1)).await?;
            regions.await_value(1..3, pk, number(1)).await?;
        }
        split(regions, 1, Token::MIN).await?;
        regions.delete(2, "deleted").await?;
        regions.await_value([1], "deleted", Json::Null).await?;

        let (node, table) = (regions.clusters[1].node(FIRST).ok_or("the first node is down")?, regions.table(1)?);
        let own = regions.clusters[1].site.region_id();
        regions.send_until_ok(0, Operation::DeleteTable, json!({})).await?;
        let has_left = |now: &Catalog| now.regions().table(table).is_some_and(|all| all.partners(own).count() == 1);
        if !node.wait_for_catalog(has_left, node.deadline(8 * SYNC_TIME)).await {
            return Err("the first region never left".to_owned());
        }
        // Let the retired partition learn of the departure, and the sender give up the batch that it read before.
        sleep(2 * SYNC_TIME).await;
        let seen = observe_puts(regions);
        let is_drained = |now: &Catalog| Resizes(now).retired(table).next().is_none();
        if !node.wait_for_catalog(is_drained, node.deadline(8 * SYNC_TIME)).await {
            return Err("the retired partition was never deleted".to_owned());
        }
        let messages = seen.lock().clone();
        if messages.iter().any(|keys| keys.contains("deleted")) {
            return Err("a departed region's write was forwarded after its item had been deleted".to_owned());
        }
        // The successors' copies have these items too, but together with others.
        if !messages.contains(&BTreeSet::from(["kept", UNSENT].map(str::to_owned))) {
            return Err(format!("the retired partition did not forward the current write: {messages:?}"));
        }
        Ok(())
    })
}

pub(crate) fn during_copy(seed: u64) -> ScenarioResult {
    let mut settings = with_partitions(1);
    // Copy one item per message.
    settings.global_tables.region_batch_bytes = 1;
    (settings.dynamodb.streams_poll_interval, settings.dynamodb.shard_retention) = (Duration::from_secs(1), SYNC_TIME);
    run_with_settings(seed, &settings, async |regions| {
        regions.create_table().await?;
        regions.links.limit(regions.clusters[0].site.region_id(), regions.clusters[1].site.region_id(), 500);
        regions.request_replica("table", NAMES[1]).await?;
        let has_begun = async {
            while regions.rows(1).unwrap_or(0) < 2 + seed as usize % 3 * 8 {
                sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(8 * SYNC_TIME, has_begun).await.map_err(|_| "the copy never began")?;
        split(regions, 0, Token::MIN).await?;
        regions.await_replica("table", NAMES[1]).await?;
        if regions.rows(1)? != INITIAL_ITEMS {
            return Err(format!("the replica became active with {} of {INITIAL_ITEMS} items", regions.rows(1)?));
        }
        regions.links.heal_all();
        regions.create_replicas().await?;
        let write = async {
            for at in 0..INITIAL_ITEMS {
                regions.delete(at % 3, &format!("before-{at}")).await?;
                regions.put(at % 3, &format!("later-{at}"), number(at)).await?;
                sleep(Duration::from_millis(100)).await;
            }
            Ok::<(), String>(())
        };
        let splits = async {
            for (region, token) in [(1, Token::MIN), (0, Token::MAX), (1, Token::MIN), (2, Token::MIN)] {
                split(regions, region, token).await?;
            }
            Ok::<(), String>(())
        };
        tokio::try_join!(write, splits)?;
        regions.await_value(0..3, "before-0", Json::Null).await?;
        await_cleanup(regions).await?;
        let items = regions.await_equal_items().await?;
        if items.len() != INITIAL_ITEMS {
            return Err(format!("the regions agree on the wrong items: {items:?}"));
        }
        await_passes(regions, "table").await
    })
}

pub(crate) fn replayed_writes(seed: u64) -> ScenarioResult {
    run_with_settings(seed, &with_partitions(1), async |regions| {
        // Record the initial copies, and the first region's later writes.
        let (first, sent) = (regions.clusters[0].site.region_id(), Arc::new(Mutex::new(Vec::new())));
        let recorded = sent.clone();
        regions.links.filter(Box::new(move |from, to, body| {
            if let Ok(Message::Merge { group, items }) = stator_format::decode(body)
                && from == first
                && !items.is_empty()
            {
                recorded.lock().push((to, Message::Merge { group, items }));
            }
            true
        }));
        regions.create_global_table().await?;
        regions.put(0, "erased", number(1)).await?;
        regions.await_value(1..3, "erased", number(1)).await?;
        regions.links.filter(Box::new(|_, _, _| true));
        for pk in (0..INITIAL_ITEMS).map(|at| format!("before-{at}")).chain(["erased".to_owned()]) {
            regions.delete(1, &pk).await?;
        }
        await_cleanup(regions).await?;
        split(regions, 1, Token::MIN).await?;
        regions.clusters[2].nodes().into_iter().for_each(|node| regions.clusters[2].crash(node));
        heal(&regions.clusters[2]);

        let node = regions.clusters[0].node(FIRST).ok_or("the first node is down")?;
        let messages = std::mem::take(&mut *sent.lock());
        for (to, message) in messages {
            let deliver = async {
                loop {
                    let answer = node.regions().call(to, stator_format::encode(&message, 0).into(), SYNC_TIME).await;
                    match answer.ok().and_then(|answer| stator_format::decode(&answer).ok()) {
                        Some(Answer::Merged { busy, .. }) if busy.is_empty() => break,
                        _ => sleep(Duration::from_millis(500)).await,
                    }
                }
            };
            timeout(8 * SYNC_TIME, deliver).await.map_err(|_| "an old message was never accepted")?;
        }
        for (region, name) in NAMES.iter().enumerate().skip(1) {
            let items = regions.items(region).await?;
            if items.keys().any(|pk| !pk.starts_with("later-")) {
                return Err(format!("deleted items are back in {name}: {items:?}"));
            }
        }
        await_passes(regions, "table").await
    })
}

/// Waits until no region has tombstones or retired partitions. Keeps writing, because that advances the watermarks.
async fn await_cleanup(regions: &Regions) -> Result<(), String> {
    let left = |region: usize| {
        let catalog = regions.clusters[region].newest_catalog().unwrap_or_default();
        Ok((regions.rows(region)?, Resizes(&catalog).retired(regions.table(region)?).count()))
    };
    let all_left = || (0..3).map(left).collect::<Result<Vec<_>, String>>();
    for _ in 0..20 {
        for (region, at) in (0..3).flat_map(|region| (0..INITIAL_ITEMS).map(move |at| (region, at))) {
            regions.put(region, &format!("later-{at}"), number(at)).await?;
        }
        sleep(SYNC_TIME).await;
        if all_left()? == [(INITIAL_ITEMS, 0); 3] {
            return Ok(());
        }
    }
    Err(format!("(rows, retired partitions) by region: {:?}", all_left()?))
}
