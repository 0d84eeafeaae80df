//! Scenarios for anti-entropy.

use super::{A_WHILE, BEFORE, FIRST, Regions};
use crate::{
    regions::{
        anti_entropy::{await_passes, passes},
        play_with, unfold,
    },
    run::runtime,
    schedules::{
        Played,
        asking::number,
        sweep::{abandon, place},
    },
};
use serde_json::{Value as Json, json};
use stator_api::Operation;
use stator_catalog::anti_entropy::{PassChange, Resolution, UndecidedItem};
use stator_cluster::Consistency;
use stator_item::KeyPart;
use stator_jobs::AllSettings;
use stator_partition::{
    global_indexes::Backfill,
    regions::{MoveRegionFeed, ShowRegionFeeds},
};
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// Moves the first region's cursors for the second past all its changes, as a bug in the sender might.
async fn skip_changes(regions: &Regions) -> Result<(), String> {
    let node = regions.clusters[0].node(FIRST).ok_or("the first node is down")?;
    let (table, region, catalog) = (regions.table(0)?, regions.clusters[1].place.region_id(), node.catalog());
    for partition in catalog.routing().partitions(table) {
        let (door, place, deadline) = (node.door(), (table, partition.tokens.first), node.deadline(A_WHILE));
        let feeds = door.ask(place, ShowRegionFeeds, Consistency::Strong, deadline).await;
        let to = feeds.map_err(|refusal| refusal.to_string())?[0].last_change;
        let skip = MoveRegionFeed { region, to, watermark_ms: None, copy: 0, copied: Backfill::Done };
        door.ask(place, skip, Consistency::Strong, deadline).await.map_err(|refusal| refusal.to_string())?;
    }
    Ok(())
}

/// The items that a region lists for the operator, by key.
fn undecided(regions: &Regions, region: usize) -> Vec<(String, UndecidedItem)> {
    let passes = passes(&regions.clusters[region], "table").unwrap_or_default();
    let named = passes.undecided().into_values().map(|item| match &item.key.hash {
        KeyPart::String(pk) => (pk.clone(), item.clone()),
        other => (format!("{other:?}"), item.clone()),
    });
    let mut named: Vec<_> = named.collect();
    named.sort_by(|one, other| one.0.cmp(&other.0));
    named
}

fn expect_undecided(regions: &Regions, expected: &[&str]) -> Result<(), String> {
    for region in 0..regions.clusters.len() {
        let listed: Vec<String> = undecided(regions, region).into_iter().map(|(pk, _)| pk).collect();
        if listed != expected {
            return Err(format!("region {region} lists {listed:?} as undecided, not {expected:?}"));
        }
    }
    Ok(())
}

/// The second region misses two inserts, an update and a delete. No pass can run until long afterwards.
async fn lose_writes(regions: &Regions) -> Result<(), String> {
    regions.cut(1, 2);
    regions.cut(0, 1);
    regions.put(0, "to delete", number(1)).await?;
    regions.put(0, "to keep", number(1)).await?;
    regions.put(0, "before-0", number(1)).await?;
    regions.delete(0, "before-1").await?;
    regions.have([2], "before-1", Json::Null).await?;
    skip_changes(regions).await?;
    sleep(A_WHILE).await;
    regions.lines.mend_all();
    regions.cut(1, 2);
    // The watermarks of the first region pass the delete. Its tombstone must stay all the same.
    for _ in 0..4 {
        for (region, at) in (0..3).flat_map(|region| (2..BEFORE).step_by(2).map(move |at| (region, at))) {
            regions.put(region, &format!("before-{at}"), number(region)).await?;
        }
        sleep(A_WHILE).await;
    }
    await_problem(regions).await?;
    regions.have([1], "before-1", number(0)).await
}

/// Waits until the first region's pass reports a problem. A pass retries its calls for half a minute, and then waits a
/// minute for deliveries.
async fn await_problem(regions: &Regions) -> Result<(), String> {
    let running = || passes(&regions.clusters[0], "table").and_then(|passes| passes.running.clone());
    for _ in 0..100 {
        if running().is_some_and(|pass| pass.problem.is_some()) {
            return Ok(());
        }
        sleep(SECOND).await;
    }
    Err(format!("a pass does not report that two regions cannot reach each other: {:?}", running()))
}

/// Kills the catalog's leader of the first region whenever it has saved a checkpoint, a few times.
async fn interrupt_passes(regions: &Regions) -> Result<(), String> {
    let cluster = &regions.clusters[0];
    let step = || passes(cluster, "table").and_then(|passes| passes.running.as_ref().map(|pass| pass.step));
    for round in 0..3 {
        for _ in 0..600 {
            if step() > Some(0) {
                break;
            }
            sleep(SECOND / 20).await;
        }
        sleep(SECOND / 3 * round).await;
        let leads = |id: &_| cluster.node(*id).is_some_and(|node| node.leads_catalog());
        let leader = cluster.nodes().into_iter().find(leads).unwrap_or(FIRST);
        cluster.kill(leader);
        cluster.start(leader).await?;
    }
    Ok(())
}

async fn repairs_and_reports(regions: &Regions) -> Result<(), String> {
    regions.make_global_table().await?;
    lose_writes(regions).await?;
    regions.lines.mend_all();
    interrupt_passes(regions).await?;
    await_passes(regions, "table").await?;
    regions.have(0..3, "before-0", number(1)).await?;
    regions.have(0..3, "before-1", Json::Null).await?;
    expect_undecided(regions, &["to delete", "to keep"])?;
    for pk in ["to delete", "to keep"] {
        regions.have([0, 2], pk, number(1)).await?;
        regions.have([1], pk, Json::Null).await?;
    }

    // The operator chooses in the region that lacks the items: one by one, then for a whole pass.
    let (node, table) = (regions.clusters[1].node(FIRST).ok_or("the node is down")?, regions.table(1)?);
    let kept = undecided(regions, 1).pop().map(|(_, item)| item).into_iter().collect();
    let resolved = stator_regions::anti_entropy::resolve(&node, table, kept, Resolution::Keep).await;
    resolved.map_err(|error| error.to_string())?;
    regions.have(0..3, "to keep", number(1)).await?;
    loop {
        let number = passes(&regions.clusters[1], "table").unwrap_or_default().next_number();
        let start = PassChange::Start { number, resolution: Some(Resolution::Delete) }.of(table);
        match node.change(start, node.deadline(A_WHILE)).await.map_err(|error| error.to_string())? {
            stator_catalog::Outcome::Unchanged => {}
            _ => break,
        }
    }
    regions.have(0..3, "to delete", Json::Null).await?;
    await_passes(regions, "table").await?;
    expect_undecided(regions, &[])?;
    match regions.equal_items().await?.len() {
        BEFORE => Ok(()),
        count => Err(format!("{count} items are left, not {BEFORE}")),
    }
}

/// The only scenario in which passes may find differences.
pub(crate) fn loses_writes(seed: u64) -> Played {
    let played = runtime(seed).block_on(unfold(seed, &AllSettings::default(), repairs_and_reports));
    Played { moments: 1, broken: played.err().into_iter().collect() }
}

pub(crate) fn expiries_in_flight(seed: u64) -> Played {
    const ITEMS: u64 = 24;
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        let time_to_live = json!({"TimeToLiveSpecification": {"Enabled": true, "AttributeName": "t"}});
        regions.done(0, Operation::UpdateTimeToLive, time_to_live).await?;
        let clock = regions.clusters[0].environment(FIRST).ok_or("the first node is down")?.clock;
        let first_second = clock.wall_ms() / 1_000 + 2 * A_WHILE.as_secs();
        for at in 0..ITEMS {
            let item = json!({"pk": {"S": format!("expiring-{at}")}, "v": number(1), "t": number(first_second + at)});
            regions.done(0, Operation::PutItem, json!({"Item": item})).await?;
        }
        // A transaction holds each item in the second region, which for a while can neither expire it nor merge the
        // delete. Meanwhile it differs below the watermark.
        let table = regions.table(1)?;
        for at in 0..ITEMS {
            let pk = format!("expiring-{at}");
            sleep(Duration::from_millis(((first_second + at - 1) * 1_000).saturating_sub(clock.wall_ms()))).await;
            regions.put(2, &format!("before-{at}"), number(1)).await?;
            if at % 6 == seed % 6 {
                abandon(&regions.clusters[1], place(table, &pk), (table, &pk)).await;
            }
        }
        regions.have(0..3, &format!("expiring-{}", ITEMS - 1), Json::Null).await?;
        await_passes(regions, "table").await
    })
}

pub(crate) fn older_release(seed: u64) -> Played {
    play_with(seed, async |regions| {
        regions.make_global_table().await?;
        regions.lines.upgrade(regions.clusters[0].place.region_id());
        sleep(2 * A_WHILE).await;
        let running = passes(&regions.clusters[0], "table").and_then(|passes| passes.running.clone());
        if !running.as_ref().and_then(|pass| pass.problem.as_ref()).is_some_and(|text| text.contains("older release")) {
            return Err(format!("a pass does not report that a region cannot read its requests: {running:?}"));
        }
        regions.lines.mend_all();
        await_passes(regions, "table").await
    })
}
