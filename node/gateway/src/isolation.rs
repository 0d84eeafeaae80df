//! Stops a node from accepting credentials once it has been cut off from its cluster for too long, because it cannot
//! learn that a key or a policy was revoked.

use stator_aws::Error;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Names no node, because unauthenticated callers get it too.
const ISOLATED: &str = "This node has lost contact with the majority of its cluster, or has lacked catalog changes, \
                        for longer than its --isolation-timeout, so it cannot tell whether credentials were revoked. \
                        Retry the request on another node, or restore the missing nodes or the network to them.";

/// The time on the monotonic clock from which the gateway rejects all requests. The server postpones it while the node
/// is in contact with its cluster. Unlike a flag, a deadline also takes effect in a process that was paused.
#[derive(Debug)]
pub struct IsolationDeadline {
    elapsed_ms: AtomicU64,
}

/// A deadline that never passes.
impl Default for IsolationDeadline {
    fn default() -> IsolationDeadline {
        IsolationDeadline { elapsed_ms: AtomicU64::new(u64::MAX) }
    }
}

impl IsolationDeadline {
    /// Replaces the deadline. `Duration::MAX` never passes.
    pub fn set(&self, deadline: Duration) {
        self.elapsed_ms.store(u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns whether the deadline has passed at the monotonic time `now`.
    pub fn has_passed(&self, now: Duration) -> bool {
        now.as_millis() >= u128::from(self.elapsed_ms.load(Ordering::Relaxed))
    }

    /// Fails with a retryable error if the deadline has passed.
    pub(crate) fn check(&self, now: Duration) -> Result<(), Error> {
        if self.has_passed(now) { Err(Error::Unavailable(ISOLATED.to_owned())) } else { Ok(()) }
    }
}
