//! Tracks the saved state of an event source mapping: its stream position, stored in the partition, and its
//! `LastProcessingResult`, stored in the catalog.

use stator_commands::triggers::TriggerPosition;
use stator_lambda_model::{
    state::{MappingSettings, ProcessingResult},
    trigger::Batches,
};
use std::time::Duration;

/// Minimum time between two saves of an event source mapping's stream position, because each save is a Raft entry in
/// the partition.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between saves of the read position while no records are pending. It is short because such a save is cheap,
/// and so that a crash repeats few records.
const CAUGHT_UP_SAVE_INTERVAL: Duration = Duration::from_millis(50);
/// Minimum time between two updates of an event source mapping's `LastProcessingResult` in the catalog.
pub(super) const RESULT_INTERVAL: Duration = Duration::from_secs(10);

/// The event source mapping's stream position as saved in the partition, and the timing of its saves on the monotonic
/// clock.
pub(super) struct Checkpoint {
    pub saved: TriggerPosition,
    pub saved_at: Duration,
    /// The earliest time at which a failed save is retried.
    pub save_after: Duration,
    pub is_saving: bool,
}

impl Checkpoint {
    pub fn new(saved: TriggerPosition, saved_at: Duration) -> Checkpoint {
        Checkpoint { saved, saved_at, save_after: Duration::ZERO, is_saving: false }
    }

    /// Returns the time of the next periodic save.
    pub fn due(&self, batches: &Batches, settings: &MappingSettings) -> Duration {
        // Save less often with a tumbling window, because its state is saved with the read position and can reach 1 MB.
        let is_caught_up = batches.pending_count() == 0 && settings.tumbling_window_s == 0;
        self.saved_at + if is_caught_up && batches.has_moved() { CAUGHT_UP_SAVE_INTERVAL } else { SAVE_INTERVAL }
    }
}

/// The mapping's `LastProcessingResult`.
#[derive(Default)]
pub(super) struct LastResult {
    /// The result of the latest invocation, kept until the catalog has recorded it.
    pub unsaved: Option<ProcessingResult>,
    pub is_saving: bool,
    pub saved_at: Option<Duration>,
}

impl LastResult {
    /// Returns when the latest invocation result should be saved in the catalog, or `None` if there is none to save.
    pub fn due(&self) -> Option<Duration> {
        self.unsaved
            .filter(|_| !self.is_saving)
            .map(|_| self.saved_at.map_or(Duration::ZERO, |at| at + RESULT_INTERVAL))
    }
}
