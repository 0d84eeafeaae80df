//! Verifies the checksums of all files once in each `Settings::scrub_interval`, so that damage is found while the other
//! replicas are still there.

use super::Disk;
use crate::{catalog::scrub_key, host::Host};
use serde::{Deserialize, Serialize};
use stator_environment::{DiskError, Family, Files, Priority, StoredFile, WriteBatch};
use stator_format::first_version;
use std::{collections::BTreeSet, ops::Range, time::Duration};

/// A new node starts its first pass after this fraction of the interval.
const FIRST_PASS_DIVISOR: u32 = 1_000;
/// A pass takes half of the interval, or less if it would read fewer bytes a second than this.
const RATE_MIN: u64 = 1 << 20;
/// A file is charged to the background budget in pieces of this size.
const CHARGE_BYTES: u64 = 1 << 20;
/// The longest sleep, so that the scrubber notices when the wall clock jumps.
const SLEEP_MAX: Duration = Duration::from_secs(3_600);
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// The scrubber's progress, which is stored with the rows.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ScrubRecord {
    /// When the latest pass started and when one last finished, in milliseconds since 1970.
    started_ms: u64,
    finished_ms: Option<u64>,
    /// During a pass, the numbers of the files that it has yet to verify, for each [`Store`].
    remaining: Option<[Range<u64>; 2]>,
    /// The damaged files of rows, which are verified again after a restart.
    damaged: BTreeSet<u64>,
}

first_version!(1, ScrubRecord => "scrubber's progress");

impl ScrubRecord {
    pub fn load(host: &Host) -> Result<ScrubRecord, DiskError> {
        let Some(stored) = host.deps.rows.get(Family::State, &scrub_key())? else { return Ok(ScrubRecord::default()) };
        stator_format::decode(&stored).map_err(|error| DiskError::Damaged(error.to_string()))
    }
}

#[derive(Clone, Copy)]
enum Store {
    Log,
    Rows,
}

impl Disk {
    /// Changes the scrubber's record, and writes it. It is durable after the next flush.
    fn update_record(&self, change: impl FnOnce(&mut ScrubRecord)) -> Result<(), DiskError> {
        let (mut record, mut batch) = (self.scrub.lock(), WriteBatch::default());
        change(&mut record);
        batch.put(Family::State, scrub_key(), stator_format::encode(&*record, 64));
        self.host.deps.rows.write(batch)
    }

    pub(super) fn rewrite_record(&self) -> Result<(), DiskError> {
        self.update_record(|_| ())
    }

    pub(super) fn record_damaged_files(&self, numbers: BTreeSet<u64>) -> Result<(), DiskError> {
        let is_known = self.scrub.lock().damaged == numbers;
        if is_known { Ok(()) } else { self.update_record(|record| record.damaged = numbers) }
    }

    /// Runs `work` on a blocking thread. A store without files gives the default.
    async fn with_files<T: Default + Send + 'static>(
        &self,
        store: Store,
        work: impl FnOnce(&dyn Files) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let (rows, log) = (self.host.deps.rows.clone(), self.host.log.clone());
        let work = move || match store {
            Store::Log => log.files().map_or_else(|| Ok(T::default()), work),
            Store::Rows => work(rows.files()),
        };
        self.host.deps.environment.on_disk("verify the files", work).await
    }

    pub(super) async fn scrub(&self) {
        let (environment, interval) = (&self.host.deps.environment, self.host.settings.scrub_interval);
        let ScrubRecord { started_ms, finished_ms, damaged, .. } = self.scrub.lock().clone();
        self.status.lock().scrubbed_ms = finished_ms;
        for number in damaged {
            if let Err(error) = self.with_files(Store::Rows, move |files| files.verify(number)).await {
                tracing::warn!(%error, file = number, "cannot verify a file that was damaged before the restart");
            }
        }
        if started_ms == 0 {
            environment.sleep(interval / FIRST_PASS_DIVISOR).await;
        }
        loop {
            let record = self.scrub.lock().clone();
            let wait = interval.saturating_sub(self.pass_age());
            if record.remaining.is_none() && !wait.is_zero() {
                environment.sleep(wait.min(SLEEP_MAX)).await;
            } else if let Err(error) = self.run_pass(record.remaining).await {
                tracing::warn!(%error, "the scrubber cannot verify a file; will retry");
                environment.sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Returns the time since the latest pass started. A start in the future counts alike, as the clock was wrong then.
    fn pass_age(&self) -> Duration {
        Duration::from_millis(self.host.deps.environment.clock.wall_ms().abs_diff(self.scrub.lock().started_ms))
    }

    /// Finishes the current pass, or runs a new one. Files that are created meanwhile are left to the next.
    async fn run_pass(&self, remaining: Option<[Range<u64>; 2]>) -> Result<(), DiskError> {
        let (environment, interval) = (&self.host.deps.environment, self.host.settings.scrub_interval);
        let mut files: Vec<(Store, StoredFile)> = Vec::new();
        let mut ranges = remaining.clone().unwrap_or_default();
        for store in [Store::Log, Store::Rows] {
            let (mut listed, range) =
                (self.with_files(store, |files| files.list()).await?, &mut ranges[store as usize]);
            listed.sort_unstable();
            if remaining.is_none() {
                range.end = listed.last().map_or(0, |last| last.number + 1);
            }
            files.extend(listed.into_iter().filter(|file| range.contains(&file.number)).map(|file| (store, file)));
        }
        if remaining.is_none() {
            let now_ms = environment.clock.wall_ms();
            self.update_record(|record| (record.started_ms, record.remaining) = (now_ms, Some(ranges.clone())))?;
        }
        let mut bytes_left: u64 = files.iter().map(|(_, file)| file.bytes).sum();
        for (store, StoredFile { number, bytes }) in files {
            self.report_pass(Some(bytes_left));
            self.with_files(store, move |files| files.verify(number)).await?;
            self.metrics.scrubbed_bytes.inc_by(bytes);
            ranges[store as usize].start = number + 1;
            self.update_record(|record| record.remaining = Some(ranges.clone()))?;
            // A verification cannot be paused, so it is charged afterwards and delays the next one.
            for _ in 0..bytes / CHARGE_BYTES {
                environment.throttle(CHARGE_BYTES as usize, Priority::Normal).await;
            }
            let share = (interval / 2).saturating_sub(self.pass_age()).mul_f64(bytes as f64 / bytes_left.max(1) as f64);
            environment.sleep(share.min(Duration::from_secs_f64(bytes as f64 / RATE_MIN as f64))).await;
            bytes_left -= bytes;
        }
        let now_ms = environment.clock.wall_ms();
        self.update_record(|record| (record.finished_ms, record.remaining) = (Some(now_ms), None))?;
        self.status.lock().scrubbed_ms = Some(now_ms);
        self.report_pass(None);
        tracing::debug!("the scrubber has verified all files");
        Ok(())
    }

    fn report_pass(&self, bytes_left: Option<u64>) {
        let age = bytes_left.map_or(Duration::ZERO, |_| self.pass_age());
        self.metrics.scrub_age_seconds.set(age.as_secs().cast_signed());
        let mut status = self.status.lock();
        (status.scrub_bytes_left, status.is_scrub_late) = (bytes_left, age > self.host.settings.scrub_interval);
    }
}
