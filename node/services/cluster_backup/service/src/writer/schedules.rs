//! Scans the schedules of EventBridge Scheduler and writes their files. Snapshots never wait for a scan: each names
//! the files of the last complete one.

use super::{POLL_INTERVAL, Writer};
use crate::{
    files, messages,
    state::schedules::{Lines, ScheduleFiles},
};
use stator_backup_service::ArchiveError;
use stator_catalog::{Catalog, SystemTable};
use stator_environment::ObjectError;
use stator_scheduler_service::{StoreError, list_schedules};
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a scan is at least this multiple of its duration, which bounds the load on the partitions.
const PAUSE_FACTOR: u32 = 10;
/// The pause also grows by a millisecond for each this many bytes that the scan has caused. At 10 kB/s, schedules that
/// change constantly take about 31 GB in the 36 days for which their files are kept.
const BYTES_PER_MS: u64 = 10;

enum ScanError {
    Read(StoreError),
    Write(ArchiveError),
}

/// Returns whether the cluster has the system table in which schedules are stored.
pub(super) fn may_exist(catalog: &Catalog) -> bool {
    catalog.system_table(SystemTable::MESSAGES).is_some()
}

impl Writer {
    pub(super) async fn scan_schedules_periodically(&self) {
        let (environment, mut due) = (self.node.environment(), Duration::ZERO);
        loop {
            environment.sleep(POLL_INTERVAL).await;
            let started = environment.clock.elapsed();
            if !self.is_active() {
                due = Duration::ZERO;
            }
            if started < due || !self.is_active() || !may_exist(&self.node.catalog()) {
                continue;
            }
            let (_scanning, mut bytes) = (self.scan_lock.lock().await, 0);
            match self.scan_schedules(&mut bytes).await {
                Ok(scanned) => {
                    let previous = self.scanned.send_replace(Some(Arc::new(scanned.clone())));
                    if previous.is_some_and(|previous| previous.keys != scanned.keys) {
                        bytes += self.snapshot_bytes.load(Ordering::Relaxed);
                    }
                    tracing::debug!(files = scanned.keys.len(), bytes, "scanned the schedules for the archive");
                }
                // This node is waiting for the lease, or no longer leads the catalog.
                Err(ScanError::Write(ArchiveError::NotYet(_))) => continue,
                Err(ScanError::Write(error)) => {
                    self.metrics.schedule_scan_failures.inc();
                    self.archive.record_failure(&error);
                }
                Err(ScanError::Read(error)) => {
                    self.metrics.schedule_scan_failures.inc();
                    tracing::warn!(%error, "cannot read the schedules, so the archive has older ones; will retry");
                }
            }
            let now = environment.clock.elapsed();
            let pause = (now.saturating_sub(started) * PAUSE_FACTOR).max(Duration::from_millis(bytes / BYTES_PER_MS));
            due = now + pause.max(self.archive.settings.interval);
        }
    }

    /// Reads all schedules, with one file in memory at a time. Adds the size of the files that it writes to `bytes`.
    async fn scan_schedules(&self, bytes: &mut u64) -> Result<ScheduleFiles, ScanError> {
        let (messages, scanned_ms) = (messages(&self.node), self.node.environment().clock.wall_ms());
        let (mut keys, mut lines, mut from) = (Vec::new(), Lines::default(), None);
        loop {
            self.check_active().map_err(ScanError::Write)?;
            let page = list_schedules(&messages, from, messages.deadline(PAGE_TIMEOUT)).await;
            let page = page.map_err(ScanError::Read)?;
            for (_, schedule) in &page.schedules {
                if lines.push(schedule) {
                    keys.push(self.write_lines(std::mem::take(&mut lines), bytes).await.map_err(ScanError::Write)?);
                }
            }
            from = page.next;
            if from.is_none() {
                break;
            }
        }
        if !lines.is_empty() {
            keys.push(self.write_lines(lines, bytes).await.map_err(ScanError::Write)?);
        }
        Ok(ScheduleFiles { keys, scanned_ms, is_pending: false })
    }

    /// Writes a file unless the archive has it, and returns its object key.
    async fn write_lines(&self, lines: Lines, bytes: &mut u64) -> Result<String, ArchiveError> {
        let (environment, store) = (self.node.environment(), &self.archive.store);
        self.archive.check_encryption()?;
        let keys = store.keys.clone();
        let hash = move || Ok((lines.key(keys.key_id()), lines));
        let (key, lines) = files::blocking(environment, "the schedules", hash).await?;
        match store.objects.get(&key, 0..1, None).await {
            Ok(_) => return Ok(key),
            Err(ObjectError::NotFound(_)) => {}
            Err(error) => return Err(error.into()),
        }
        self.archive.check_writable().await?;
        let content = files::blocking(environment, &key, move || Ok(lines.compress())).await?;
        *bytes += content.len() as u64;
        self.put(&key, content.into(), BTreeSet::new()).await?;
        Ok(key)
    }
}
