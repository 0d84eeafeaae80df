//! Looks after this node's disk: verifies its files, repairs damage, and predicts when it will be full. See
//! `docs/design/disks.md`.

mod forecast;
pub mod rebuild;
mod removal;
mod repair;
mod scrubber;

use crate::{heartbeat::Heartbeats, host::Host, node::Node};
use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};
use stator_environment::DiskError;
use stator_item::PartitionId;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

stator_environment::metrics! {
    struct Metrics in "stator_disk" {
        full_in_seconds: Gauge =>
            "Time until the free space reaches --disk-reserve at the present rate, or -1 if it is not falling",
        scrubbed_bytes: Counter => "Bytes of files whose checksums the scrubber has verified",
        scrub_age_seconds: Gauge => "Time since the scrubber began the pass that it has not finished, or 0",
        damaged_files: Gauge => "Damaged files of rows that have not been removed yet",
        damaged_files_removed: Counter => "Damaged files of rows that were removed",
        damaged_replicas_discarded: Counter => "Replicas that were discarded to be rebuilt from their leaders",
        recent_rebuilds: Gauge => "Times in the last day that this node gave up all its data, because it was damaged",
    }
}

/// The state of a node's disk, for operators.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskStatus {
    /// Whether the free space was watched long enough for a forecast.
    pub has_forecast: bool,
    /// The time until the free space reaches the reserve. `None` if it is not falling, or there is no forecast.
    pub full_in: Option<Duration>,
    /// Whether that time is so short that an operator should act.
    pub is_filling_fast: bool,
    /// When the scrubber last finished a pass over all files, in milliseconds since 1970.
    pub scrubbed_ms: Option<u64>,
    /// The bytes that the current pass has yet to verify. `None` between two passes.
    pub scrub_bytes_left: Option<u64>,
    /// Whether the current pass should have finished by now.
    pub is_scrub_late: bool,
    pub damage: Vec<Damage>,
    /// Whether a damaged segment of the Raft log is waiting for its entries to be purged.
    pub is_log_damaged: bool,
}

/// A damaged file of rows that has not been removed yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The number in the file's name.
    pub file: u64,
    /// The partitions whose replicas on this node must be rebuilt.
    pub partitions: BTreeSet<PartitionId>,
    /// Those of them that have no intact replica on a live node.
    pub without_copy: BTreeSet<PartitionId>,
    /// The error of the last attempt to remove the file.
    pub error: Option<String>,
}

/// The state that the tasks of this module share.
pub(crate) struct Disk {
    host: Arc<Host>,
    heartbeats: Arc<Heartbeats>,
    metrics: Metrics,
    scrub: Mutex<scrubber::ScrubRecord>,
    status: Mutex<DiskStatus>,
}

/// Returns the state of this node's disk.
pub fn status(node: &Node) -> DiskStatus {
    let is_log_damaged = node.host.log.files().is_some_and(|files| files.may_have_damage());
    DiskStatus { is_log_damaged, ..node.disk.status.lock().clone() }
}

impl Disk {
    pub fn new(host: Arc<Host>, heartbeats: Arc<Heartbeats>, registry: &mut Registry) -> Result<Arc<Disk>, DiskError> {
        let (scrub, metrics) = (Mutex::new(scrubber::ScrubRecord::load(&host)?), Metrics::new(registry));
        Ok(Arc::new(Disk { host, heartbeats, metrics, scrub, status: Mutex::default() }))
    }

    /// Runs until the node stops.
    pub async fn run(self: Arc<Disk>) {
        futures::join!(self.forecast(), self.scrub(), self.repair(), self.request_snapshots());
    }
}

#[cfg(test)]
mod tests;
