//! Scenarios with two regions of one node each, which need their own cluster format or anti-entropy interval.

use super::{A_WHILE, BEFORE, FIRST, NAMES, Regions};
use crate::{
    client::{LOOK_EVERY, LOOKS_MAX},
    cluster::Cluster,
    lines::Lines,
    network::{Weather, Wires},
    regions::{anti_entropy::passes, place},
    run::runtime,
    schedules::{Played, asking::number, consumers::with_partitions},
    world::World,
};
use serde_json::Value as Json;
use stator_catalog::anti_entropy::{ANTI_ENTROPY_FORMAT, Pass};
use stator_format::CLUSTER_FORMAT;
use stator_jobs::AllSettings;
use std::time::Duration;
use tokio::time::sleep;

/// Starts and links the regions, and creates a global table with `BEFORE` items.
async fn set_up(regions: &Regions) -> Result<(), String> {
    for cluster in &regions.clusters {
        cluster.add(1.0).await?;
    }
    regions.link().await?;
    regions.make_table().await?;
    regions.begin_replica("table", NAMES[1]).await?;
    regions.await_replica("table", NAMES[1]).await?;
    sleep(A_WHILE).await;
    Ok(())
}

fn play(
    seed: u64,
    format: u32,
    settings: &AllSettings,
    scenario: impl AsyncFnOnce(&Regions) -> Result<(), String>,
) -> Played {
    let outcome = runtime(seed).block_on(async {
        let lines = Lines::new(World::new(seed, false));
        let mut clusters = Vec::new();
        for region in 0..2_usize {
            let world = World::new(seed + ((region as u64 + 1) << 32), false);
            let wires = Wires::new(world.clone(), Weather::default());
            let cluster = Cluster::at(place(region, &lines), world, wires, settings.clone(), Duration::from_secs(5));
            cluster.set_format(format);
            clusters.push(cluster);
        }
        let regions = Regions { clusters, lines };
        let outcome = match set_up(&regions).await {
            Ok(()) => scenario(&regions).await,
            Err(error) => Err(error),
        };
        let panic = regions.clusters.iter().flat_map(|cluster| cluster.world.panics()).next();
        regions.clusters.iter().for_each(|cluster| cluster.dissolve());
        panic.map_or(outcome, Err)
    });
    Played { moments: 1, broken: outcome.err().into_iter().collect() }
}

/// Waits until no pass runs and the last one has at least this number, and returns that pass.
async fn await_pass(cluster: &Cluster, number_min: u64) -> Result<Pass, String> {
    for _ in 0..LOOKS_MAX {
        let idle = passes(cluster, "table").filter(|passes| passes.running.is_none());
        if let Some(pass) = idle.and_then(|passes| passes.finished.clone()).filter(|pass| pass.number >= number_min) {
            return Ok(pass);
        }
        sleep(LOOK_EVERY).await;
    }
    Err(format!("anti-entropy pass {number_min} never completes: {:?}", passes(cluster, "table")))
}

fn check_metrics(cluster: &Cluster, pass: &Pass) -> Result<(), String> {
    let verified_seconds = pass.watermark_ms.unwrap_or(0) as f64 / 1_000.0;
    for (name, expected) in [
        ("differences_total", 0.0),
        (r#"undecided_items{table="table"}"#, 0.0),
        (r#"repaired_items{table="table"}"#, 0.0),
        (r#"stalled_seconds{table="table"}"#, 0.0),
        (r#"verified_timestamp_seconds{table="table"}"#, verified_seconds),
    ] {
        let found = cluster.metric(FIRST, &format!("stator_anti_entropy_{name}"));
        if found.is_none_or(|found| (found - expected).abs() > 0.01) {
            return Err(format!("the anti-entropy metric {name} is {found:?}, not {expected}"));
        }
    }
    Ok(())
}

pub(crate) fn startup_pass(seed: u64) -> Played {
    let mut settings = with_partitions(1);
    settings.controllers.anti_entropy.interval = Duration::from_secs(3_600);
    settings.controllers.anti_entropy.pass_at_startup = true;
    play(seed, CLUSTER_FORMAT, &settings, async |regions| {
        let cluster = &regions.clusters[0];
        let before = await_pass(cluster, 1).await?.number;
        sleep(A_WHILE).await;
        if await_pass(cluster, before).await?.number != before {
            return Err("a pass has run before its interval was over, without a restart".to_owned());
        }
        cluster.kill(FIRST);
        cluster.start(FIRST).await?;
        let pass = await_pass(cluster, before + 1).await?;
        check_metrics(cluster, &pass)
    })
}

pub(crate) fn tombstones_in_old_format(seed: u64) -> Played {
    let mut settings = with_partitions(1);
    settings.consumers.tombstones_look_every = Duration::from_secs(1);
    play(seed, ANTI_ENTROPY_FORMAT - 1, &settings, async |regions| {
        regions.cut(0, 1);
        regions.put(1, "before-1", number(1)).await?;
        // Longer than the regions' clocks are apart, so that the delete wins.
        sleep(A_WHILE).await;
        regions.delete(0, "before-1").await?;
        sleep(A_WHILE).await;
        if regions.rows(0)? != BEFORE {
            return Err("a tombstone was dropped before the other region had it".to_owned());
        }
        regions.lines.mend_all();
        // Writes advance the watermarks, and make each region wait for their delivery before it drops the tombstone.
        for value in 0..LOOKS_MAX {
            regions.put(0, "before-0", number(value)).await?;
            regions.put(1, "before-2", number(value)).await?;
            if [regions.rows(0)?, regions.rows(1)?] == [BEFORE - 1; 2] {
                return regions.have(0..2, "before-1", Json::Null).await;
            }
            sleep(LOOK_EVERY).await;
        }
        Err(format!("the tombstone stays: of {BEFORE} rows, {} and {} are left", regions.rows(0)?, regions.rows(1)?))
    })
}
