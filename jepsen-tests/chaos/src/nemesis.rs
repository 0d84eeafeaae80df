//! The nemesis: injects and heals one fault at a time until the run ends. If time allows, every requested fault is
//! injected at least once.

use crate::{cluster::Cluster, fault::FaultName, record::FaultRecord, rng::SharedRng};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Minimum fault-free time before the first fault and between two faults.
const QUIET_MIN: Duration = Duration::from_millis(1_500);
const QUIET_MAX: Duration = Duration::from_millis(4_000);
/// No fault is started within this time before the end of the run.
const END_MARGIN: Duration = Duration::from_secs(4);
/// Timeout for injecting or healing a fault. It is generous, because clusters of this size need only seconds.
const STEP_TIMEOUT: Duration = Duration::from_secs(240);

pub struct Nemesis<'a> {
    pub rng: &'a SharedRng,
    pub started: Instant,
    pub ends: Instant,
    /// Set when the run must end early.
    pub stop: watch::Receiver<bool>,
}

impl Nemesis<'_> {
    /// Injects faults until the run ends, each into a randomly chosen cluster. Calls `on_healed` after each fault has
    /// been healed.
    pub async fn run(
        &mut self,
        clusters: &mut [Cluster],
        names: &[FaultName],
        on_healed: impl Fn(&FaultRecord),
    ) -> Vec<FaultRecord> {
        let mut records = Vec::new();
        let mut left: Vec<FaultName> = Vec::new();
        loop {
            self.sleep_unless_stopped(self.rng.between(QUIET_MIN, QUIET_MAX)).await;
            if left.is_empty() {
                left = self.rng.pick_some(names, names.len());
            }
            if *self.stop.borrow() || Instant::now() + END_MARGIN >= self.ends {
                break;
            }
            let index = usize::try_from(self.rng.below(clusters.len() as u64)).unwrap_or(0);
            let (Some(name), Some(cluster)) = (left.pop(), clusters.get_mut(index)) else { break };
            let record = self.run_fault(cluster, name).await;
            on_healed(&record);
            let has_failed = record.error.is_some();
            records.push(record);
            if has_failed {
                // Inject no further faults, because the problem that made this fault fail would also make the next one
                // fail.
                break;
            }
        }
        self.sleep_unless_stopped(self.ends.saturating_duration_since(Instant::now())).await;
        records
    }

    async fn run_fault(&mut self, cluster: &mut Cluster, name: FaultName) -> FaultRecord {
        let mut fault = name.build();
        let mut record = FaultRecord { name: name.to_string(), started_us: self.now_us(), ..FaultRecord::default() };
        let injected = tokio::time::timeout(STEP_TIMEOUT, fault.inject(cluster, self.rng)).await;
        record.active_us = self.now_us();
        match injected {
            Ok(Ok(())) => self.sleep_unless_stopped(fault.active_duration(self.rng)).await,
            Ok(Err(error)) => record.error = Some(format!("failed to inject the fault: {error}")),
            Err(_) => record.error = Some(format!("the fault was not injected within {} s", STEP_TIMEOUT.as_secs())),
        }
        record.healing_us = self.now_us();
        let healed = tokio::time::timeout(STEP_TIMEOUT, fault.heal(cluster)).await;
        record.healed_us = self.now_us();
        let error = match healed {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(format!("failed to heal the fault: {error}")),
            Err(_) => Some(format!("the fault was not healed within {} s", STEP_TIMEOUT.as_secs())),
        };
        record.error = record.error.take().or(error);
        record.description = cluster.with_region(fault.describe());
        record.evidence = fault.evidence();
        record.findings = fault.findings();
        record
    }

    /// Sleeps for `time`, or until the run is interrupted.
    async fn sleep_unless_stopped(&mut self, time: Duration) {
        let stop = self.stop.wait_for(|stop| *stop);
        tokio::select! {
            () = tokio::time::sleep(time) => {}
            _ = stop => {}
        }
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}
