//! Tracks the saved state of an event source mapping: its stream position, stored in the partition, and its
//! `LastProcessingResult`, stored in the catalog.

use stator_commands::triggers::TriggerPosition;
use stator_lambda_state::ProcessingResult;
use std::time::Duration;

/// Minimum time between two updates of an event source mapping's `LastProcessingResult` in the catalog.
const RESULT_INTERVAL: Duration = Duration::from_secs(10);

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
