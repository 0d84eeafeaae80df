//! Uses anti-entropy (the comparison of a global table between regions) as a checker. It runs continuously in every
//! simulated cluster. Any difference that it finds fails the run, even if repaired, because repairs would otherwise
//! hide replication bugs.

use super::Regions;
use crate::{
    client::{POLL_INTERVAL, POLLS_MAX},
    cluster::Cluster,
    faults::heal,
};
use stator_assembly::AllSettings;
use stator_catalog::anti_entropy::TablePasses;
use std::{sync::Arc, time::Duration};

/// Configures anti-entropy to compare the regions frequently, in pages so small that even a small table has several. If
/// a scenario has set its own interval between comparisons, that interval is kept.
pub(crate) fn with_frequent_passes(mut settings: AllSettings) -> AllSettings {
    if settings.global_tables.anti_entropy.interval == AllSettings::default().global_tables.anti_entropy.interval {
        settings.global_tables.anti_entropy.interval = Duration::from_secs(5);
    }
    settings.global_tables.anti_entropy.page_bytes = 1_000;
    settings
}

pub(super) fn passes(cluster: &Cluster, table: &str) -> Option<Arc<TablePasses>> {
    let catalog = cluster.newest_catalog()?;
    catalog.anti_entropy.tables.get(&catalog.table(table)?.id).cloned()
}

/// Waits until every region has completed an anti-entropy pass that started after this call.
pub(crate) async fn await_passes(regions: &Regions, table: &str) -> Result<(), String> {
    let mut awaited_passes = vec![None; regions.clusters.len()];
    let mut waiting = String::new();
    for _ in 0..POLLS_MAX {
        waiting.clear();
        for (cluster, awaited_pass) in regions.clusters.iter().zip(&mut awaited_passes) {
            heal(cluster);
            let passes = passes(cluster, table);
            let is_complete = passes.as_ref().is_some_and(|passes| {
                let number = *awaited_pass.get_or_insert(passes.next_number());
                passes.finished.as_ref().is_some_and(|pass| pass.number >= number)
            });
            if !is_complete {
                waiting = format!("{} never completed an anti-entropy pass: {passes:?}", cluster.site.region);
            }
        }
        if waiting.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(waiting)
}

/// Fails if any anti-entropy pass has ever found a difference.
pub(crate) fn check_no_differences(regions: &Regions) -> Result<(), String> {
    for cluster in &regions.clusters {
        let found = &cluster.newest_catalog().unwrap_or_default().anti_entropy;
        if found.differences_total > 0 {
            return Err(format!(
                "anti-entropy in {} found differences: {:.2000}",
                cluster.site.region,
                format!("{found:?}")
            ));
        }
    }
    Ok(())
}
