//! Detects and records periods in which a table's timestamps were ahead of the clock, and rejects restores into them.
//!
//! A partition's timestamps never decrease. After a clock was ahead, every write gets a future timestamp until the
//! clock catches up, so a restore to a time in between would miss those writes.
//!
//! The timestamps do not show when the clock first ran ahead. If the catalog observed the jump, it extends the period
//! back to it: see [`ClockChange::Advance`].

use crate::{Archive, ArchiveError, Store, resizes::ask_routed};
use stator_backup_model::archive::Folder;
use stator_catalog::{
    archive::{ArchiveChange, Chain, ClockChange, SKEW_TOLERANCE_MS, Skew, chain_started_by, is_new_skew},
    resize::Resizes,
};
use stator_commands::archive::ArchiveBarrier;
use stator_item::{PartitionId, TableId};
use stator_mutants::{Mutant, is};
use std::{collections::BTreeSet, time::Duration};

const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// Detects and checks the periods in which a table's timestamps were ahead of the clock.
#[derive(Clone, Copy)]
pub struct ClockSkews<'a>(pub &'a Archive);

impl ClockSkews<'_> {
    /// Records a clock skew period in the catalog if the partition's latest timestamp, in milliseconds since 1970,
    /// reveals a new one.
    pub async fn record(self, table: TableId, partition: PartitionId, timestamp_ms: u64) -> Result<(), ArchiveError> {
        let (catalog, now_ms) = (self.0.tables.catalog(), self.0.environment.clock.wall_ms());
        if !is_new_skew(&catalog, table, timestamp_ms, now_ms) || is(Mutant::IgnoreClockSkew) {
            return Ok(());
        }
        let from_ms = match chain_started_by(&catalog, table, now_ms) {
            Some(chain) => self.last_resolved_ms(chain, partition, now_ms).await,
            None => timestamp_ms - 1,
        };
        let until_ms = timestamp_ms.saturating_add(SKEW_TOLERANCE_MS);
        self.0.change(ArchiveChange::Clock(ClockChange::AddSkew { table, from_ms, until_ms })).await?;
        tracing::warn!(
            table = catalog.table_by_id(table).map(|table| table.name.as_str()),
            from_ms,
            until_ms,
            "some writes to a table have timestamps ahead of the clock, so point-in-time recovery cannot restore the \
             table to the affected period"
        );
        Ok(())
    }

    /// Returns the latest resolved timestamp in the partition's archived segments, ignoring those that are in the
    /// future. Changes after the returned time may have future timestamps. If the object store does not respond,
    /// returns the backup chain's start time, which is a safe fallback.
    async fn last_resolved_ms(self, chain: &Chain, partition: PartitionId, now_ms: u64) -> u64 {
        let listed = self.0.environment.timeout(LIST_TIMEOUT, self.list_resolved_ms(chain, partition, now_ms)).await;
        listed.and_then(Result::ok).unwrap_or(0).max(chain.from_ms)
    }

    /// Lists the segments for [`ClockSkews::last_resolved_ms`]. A partition that has no resolved timestamp of its own
    /// yet gets the earliest one of its predecessors.
    async fn list_resolved_ms(self, chain: &Chain, partition: PartitionId, now_ms: u64) -> Result<u64, ArchiveError> {
        let (store, folder, catalog) = (&self.0.store, Folder::from(chain), self.0.tables.catalog());
        let (mut pending, mut earliest_ms) = (BTreeSet::from([partition]), u64::MAX);
        while let Some(id) = pending.pop_last() {
            let segments = store.segments(&folder, id.0, None).await?;
            if let Some(ms) = segments.iter().map(|segment| segment.resolved_ms).filter(|ms| *ms <= now_ms).max() {
                earliest_ms = earliest_ms.min(ms);
                continue;
            }
            // A predecessor leaves the catalog only after it has written its marker.
            let (ends, resizes) = (store.log_ends(&folder).await?, Resizes(&catalog));
            let ended = ends.iter().filter(|end| end.successors.iter().any(|range| range.partition == id.0));
            let retired = resizes.retired(chain.table).filter(|one| resizes.successors(one.id).contains(&id));
            let planned = resizes.plans().filter(|plan| plan.successors.iter().any(|one| one.id == id));
            let predecessors: Vec<PartitionId> = ended
                .map(|end| PartitionId(end.partition))
                .chain(retired.map(|one| one.id))
                .chain(planned.flat_map(|plan| plan.sources.clone()))
                .collect();
            if predecessors.is_empty() {
                return Ok(0);
            }
            pending.extend(predecessors);
        }
        Ok(earliest_ms)
    }

    /// Queries the table's partitions and records any clock skew that their leaders have not reported yet.
    pub async fn detect(self, table: TableId) -> Result<(), ArchiveError> {
        // Get each partition's latest write timestamp from its reply to a backup barrier command. With timestamp 0,
        // that command changes nothing.
        let (_, barriers) = ask_routed(self.0, table, &ArchiveBarrier { at_ms: 0 }, None).await?;
        let latest = barriers.iter().map(|(partition, barrier)| (barrier.at_ms, partition.id)).max();
        match latest {
            Some((timestamp_ms, partition)) => self.record(table, partition, timestamp_ms).await,
            None => Ok(()),
        }
    }

    /// Fails with [`ArchiveError::ClockSkew`] if clock skew may make a restore to the given time (milliseconds
    /// since 1970) inexact.
    pub async fn check_time(self, table: TableId, at_ms: u64) -> Result<(), ArchiveError> {
        let now_ms = self.0.environment.clock.wall_ms();
        let until_ms = self.0.tables.catalog().archive.chain_at(table, at_ms).map(|chain| chain.until_ms());
        // Ask the partitions about clock skew only if the backup chain is still being written, so that a finished chain
        // can be restored while the table is unavailable.
        if until_ms.is_some_and(|until_ms| until_ms.is_none_or(|until_ms| until_ms > now_ms)) {
            self.detect(table).await?;
        }
        match self.0.tables.catalog().archive_clocks.skew_at(table, at_ms) {
            Some(Skew { from_ms, until_ms, .. }) => Err(ArchiveError::ClockSkew { from_ms, until_ms }),
            None => Ok(()),
        }
    }
}

impl Store {
    /// Writes a marker file for a clock skew period to a backup chain's folder.
    pub async fn mark_skew(&self, folder: &Folder, skew: &Skew) -> Result<(), ArchiveError> {
        let key = format!("{}{:014}-{:014}", folder.skew_marker_prefix(), skew.from_ms, skew.until_ms);
        self.objects.put(&key, Default::default()).await?;
        Ok(())
    }

    /// Like [`ClockSkews::check_time`], but uses only the backup chain's marker files and needs no cluster.
    pub async fn check_time(&self, folder: &Folder, at_ms: u64) -> Result<(), ArchiveError> {
        let prefix = folder.skew_marker_prefix();
        let parse = |key: &str| -> Option<(u64, u64)> {
            let (from, until) = key.strip_prefix(&prefix)?.split_once('-')?;
            from.parse().ok().zip(until.parse().ok())
        };
        let markers = self.list(&prefix).await?;
        let mut skews = markers.iter().filter_map(|marker| parse(&marker.key));
        match skews.find(|(from_ms, until_ms)| *from_ms < at_ms && at_ms < *until_ms) {
            Some((from_ms, until_ms)) => Err(ArchiveError::ClockSkew { from_ms, until_ms }),
            None => Ok(()),
        }
    }
}
