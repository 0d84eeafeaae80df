//! Sums the waiting deliveries of a resource, which may have several entities.

use stator_messages::Stats;

/// The waiting deliveries of a topic, bus or bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    /// The number of deliveries that are ready, in flight or delayed.
    pub count: u64,
    /// The age of the oldest delivery in whole seconds, or `None` if no delivery is waiting.
    pub oldest_age_seconds: Option<u64>,
}

impl Backlog {
    /// Adds the deliveries of one entity. `now_ms` is in milliseconds since the Unix epoch.
    pub fn add(&mut self, stats: &Stats, now_ms: u64) {
        self.count += stats.ready + stats.in_flight + stats.delayed;
        let age = stats.oldest.as_ref().map(|(_, oldest)| now_ms.saturating_sub(oldest.created_ms) / 1_000);
        self.oldest_age_seconds = self.oldest_age_seconds.max(age);
    }
}
