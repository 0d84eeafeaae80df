//! Anti-entropy as a checker. Passes run all the time in every simulated cluster, and a difference that they find fails
//! the run, even if they repair it: otherwise repairs would hide bugs in replication.

use super::Regions;
use crate::{
    client::{LOOK_EVERY, LOOKS_MAX},
    cluster::Cluster,
    faults::heal,
};
use stator_catalog::anti_entropy::TablePasses;
use stator_jobs::AllSettings;
use std::{sync::Arc, time::Duration};

/// Frequent passes, with pages so small that even a small table has several. A scenario may set its own interval.
pub(crate) fn with_frequent_passes(mut settings: AllSettings) -> AllSettings {
    if settings.controllers.anti_entropy.interval == AllSettings::default().controllers.anti_entropy.interval {
        settings.controllers.anti_entropy.interval = Duration::from_secs(5);
    }
    settings.controllers.anti_entropy.page_bytes = 1_000;
    settings
}

pub(super) fn passes(cluster: &Cluster, table: &str) -> Option<Arc<TablePasses>> {
    let catalog = cluster.newest_catalog()?;
    catalog.anti_entropy.tables.get(&catalog.table(table)?.id).cloned()
}

/// Waits until every region has completed a pass that began after this call.
pub(crate) async fn await_passes(regions: &Regions, table: &str) -> Result<(), String> {
    let mut wanted = vec![None; regions.clusters.len()];
    let mut waiting = String::new();
    for _ in 0..LOOKS_MAX {
        waiting.clear();
        for (cluster, wanted) in regions.clusters.iter().zip(&mut wanted) {
            heal(cluster);
            let passes = passes(cluster, table);
            let is_complete = passes.as_ref().is_some_and(|passes| {
                let number = *wanted.get_or_insert(passes.next_number());
                passes.finished.as_ref().is_some_and(|pass| pass.number >= number)
            });
            if !is_complete {
                waiting = format!("{} never completes an anti-entropy pass: {passes:?}", cluster.place.region);
            }
        }
        if waiting.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Err(waiting)
}

/// Fails if a pass has ever found a difference.
pub(crate) fn check_no_differences(regions: &Regions) -> Result<(), String> {
    for cluster in &regions.clusters {
        let found = &cluster.newest_catalog().unwrap_or_default().anti_entropy;
        if found.differences_total > 0 {
            return Err(format!(
                "anti-entropy in {} found differences: {:.2000}",
                cluster.place.region,
                format!("{found:?}")
            ));
        }
    }
    Ok(())
}
