//! Writes of the log that wait for the disk.
//!
//! A leader commits by its followers' disks, without waiting for its own. So nothing in Raft notices a disk that hangs, or bounds what
//! waits for it.

use crate::Settings;
use parking_lot::Mutex;
use stator_environment::{Clock, Done};
use stator_mutants::Mutant;
use std::{collections::VecDeque, sync::Arc, time::Duration};

pub(crate) struct Unsynced {
    clock: Arc<dyn Clock>,
    stalled_after: Duration,
    bytes_max: usize,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// When each write began, the oldest first: the log completes them in their order.
    begun: VecDeque<Duration>,
    bytes: usize,
    /// When the last write began, also if it is complete.
    last: Option<Duration>,
}

impl Unsynced {
    pub(crate) fn new(clock: Arc<dyn Clock>, settings: &Settings) -> Arc<Unsynced> {
        let stalled_after = Duration::from_millis(settings.stalled_after_ms);
        Arc::new(Unsynced { clock, stalled_after, bytes_max: settings.unsynced_bytes_max, waiting: Mutex::default() })
    }

    /// Counts a write until the log calls what this returns.
    pub(crate) fn count(self: &Arc<Self>, bytes: usize, done: Done) -> Done {
        if stator_mutants::is(Mutant::IgnoreStall) {
            return done;
        }
        let mut waiting = self.waiting.lock();
        let now = self.clock.elapsed();
        waiting.begun.push_back(now);
        waiting.last = Some(now);
        waiting.bytes += bytes;
        let unsynced = self.clone();
        Box::new(move |result| {
            let mut waiting = unsynced.waiting.lock();
            waiting.begun.pop_front();
            waiting.bytes -= bytes;
            drop(waiting);
            done(result);
        })
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.has_waited(self.stalled_after)
    }

    pub(crate) fn has_waited(&self, time: Duration) -> bool {
        self.waiting.lock().begun.front().is_some_and(|oldest| self.clock.elapsed() >= *oldest + time)
    }

    pub(crate) fn was_written_within(&self, time: Duration) -> bool {
        self.waiting.lock().last.is_some_and(|last| self.clock.elapsed() < last + time)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.waiting.lock().bytes >= self.bytes_max
    }
}
