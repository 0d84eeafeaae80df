//! Advances the catalog's retention clock, which determines when backups and backup chains expire.

use super::Shared;
use crate::ArchiveError;
use stator_catalog::{
    Catalog,
    archive::{ArchiveChange, ClockChange, JUMP_TOLERANCE_MS, RetentionClock},
};
use stator_jobs::Job;
use std::{sync::Arc, time::Duration};

/// Interval at which the backup retention clock is saved. It is well below the threshold for detecting clock jumps, so
/// that a restart or leader change does not look like a jump.
const SAVE_INTERVAL_MS: u64 = JUMP_TOLERANCE_MS / 3;

impl Shared {
    /// Returns the current value of the clock that decides when backups expire. That clock is also saved in the
    /// catalog. The second result is the time in milliseconds since this node first saw the currently saved value.
    fn retention_clock(&self, catalog: &Catalog) -> (RetentionClock, u64) {
        let (saved, clock) = (catalog.archive_clocks.retention, &self.node.environment().clock);
        let mut seen = self.retention_seen.lock();
        let now = clock.elapsed();
        if seen.0 != saved {
            *seen = (saved, now);
        }
        let uptime_ms = now.saturating_sub(seen.1).as_millis() as u64;
        let wait_max_ms = self.archive.settings.clock_jump_wait_max.as_millis() as u64;
        (saved.advanced(clock.wall_ms(), uptime_ms, wait_max_ms), uptime_ms)
    }

    /// Returns the current time for retention decisions, in milliseconds since 1970.
    pub(super) fn retention_ms(&self, catalog: &Catalog) -> u64 {
        match catalog.archive_clocks.retention.now_ms {
            0 => self.age.now_ms(),
            _ => self.retention_clock(catalog).0.now_ms.min(self.node.environment().clock.wall_ms()),
        }
    }
}

pub(super) struct Retention(pub Arc<Shared>);

impl Retention {
    /// If the backup expiry clock is due to be saved in the catalog, returns its new value and the uptime in
    /// milliseconds since the last save.
    fn next(&self, catalog: &Catalog) -> Option<(RetentionClock, u64)> {
        if catalog.archive.chains.is_empty() {
            return None;
        }
        let (saved, (next, uptime_ms)) = (catalog.archive_clocks.retention, self.0.retention_clock(catalog));
        let is_due = saved.now_ms == 0
            || saved.jump_ms.signum() != next.jump_ms.signum()
            || saved.wall_jump_ms(next.wall_ms, uptime_ms).is_some()
            || uptime_ms >= SAVE_INTERVAL_MS;
        (is_due && next != saved).then_some((next, uptime_ms))
    }
}

impl Job for Retention {
    const NAME: &'static str = "retention";
    const CONCURRENCY: usize = 1;
    type Id = ();
    type Error = ArchiveError;

    fn due(&self, catalog: &Catalog) -> Vec<()> {
        let is_scale_outdated = catalog.archive.time_scale != self.0.archive.settings.time_scale;
        Vec::from_iter((is_scale_outdated || self.next(catalog).is_some()).then_some(()))
    }

    async fn work(&self, (): &()) -> Result<(), ArchiveError> {
        let (catalog, scale) = (self.0.node.catalog(), self.0.archive.settings.time_scale);
        if catalog.archive.time_scale != scale {
            self.0.archive.change(ArchiveChange::TimeScale(scale)).await?;
        }
        let (from, Some((to, uptime_ms))) = (catalog.archive_clocks.retention, self.next(&catalog)) else {
            return Ok(());
        };
        self.0.archive.change(ArchiveChange::Clock(ClockChange::Advance { from, to, uptime_ms })).await?;
        if from.jump_ms == 0 && to.jump_ms > 0 {
            tracing::warn!(
                jump_seconds = to.jump_ms / 1_000,
                "the clock jumped forward or the cluster was down; for now, the skipped time does not count toward \
                 the retention period of backups"
            );
        }
        Ok(())
    }

    async fn failed(&self, (): &(), error: ArchiveError, _stalled: Duration) {
        self.0.record_failure(&Self::NAME, &error);
    }
}
