//! The links to one other node at one address, and the backoff for reconnecting.

use crate::{lane::Lane, link::Link, network::LocalNode};
use parking_lot::Mutex;
use stator_environment::Backoff;
use stator_item::NodeId;
use std::{sync::Arc, time::Duration};

/// A link that stayed open this long counts as stable. When a stable link closes, the next one is opened without
/// backoff.
const STABLE_UPTIME: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::from_millis(25, 500);

pub(crate) struct Peer {
    node: NodeId,
    pub address: String,
    lanes: [Mutex<Slot>; Lane::ALL.len()],
}

/// The stream (link) to the peer for one traffic class. If there is none, the first call at or after `retry_at` opens
/// one.
#[derive(Default)]
struct Slot {
    link: Option<Arc<Link>>,
    failures: u32,
    retry_at: Duration,
    reason: String,
}

impl Peer {
    pub fn new(node: NodeId, address: &str) -> Peer {
        Peer { node, address: address.to_owned(), lanes: Default::default() }
    }

    /// Returns the stream (link) for a traffic class, and opens one if necessary. During the reconnect backoff, returns
    /// the reason why the last stream closed.
    pub fn link(&self, local: &Arc<LocalNode>, lane: Lane) -> Result<Arc<Link>, String> {
        let mut slot = self.lanes[lane.index()].lock();
        if let Some(link) = &slot.link {
            let Some(end) = link.ended() else { return Ok(link.clone()) };
            slot.failures =
                if end.uptime.is_some_and(|uptime| uptime >= STABLE_UPTIME) { 0 } else { slot.failures + 1 };
            slot.retry_at = end.at + retry_delay(slot.failures, local.environment.random.next_u64());
            slot.reason = end.reason;
            slot.link = None;
        }
        if local.environment.clock.elapsed() < slot.retry_at {
            return Err(slot.reason.clone());
        }
        let link = Arc::new(Link::start(local, self.node, &self.address, lane));
        slot.link = Some(link.clone());
        Ok(link)
    }

    /// Makes later calls open new links. Each old link closes after its last pending call completes.
    pub fn renew(&self) {
        for lane in &self.lanes {
            lane.lock().link = None;
        }
    }

    /// Closes all links to this peer.
    pub fn stop(&self) {
        for lane in &self.lanes {
            if let Some(link) = &lane.lock().link {
                link.stop();
            }
        }
    }
}

/// Returns the delay before reconnecting. It doubles with each failure, up to a limit that is low enough to find a
/// restarted node quickly. Jitter keeps the nodes from all reconnecting at once.
pub(crate) fn retry_delay(failures: u32, random: u64) -> Duration {
    failures.checked_sub(1).map_or(Duration::ZERO, |retries| BACKOFF.delay_with_jitter(retries, random))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_delay_doubles_up_to_the_limit() {
        assert_eq!(retry_delay(0, 7), Duration::ZERO);
        for (failures, full) in [(1, BACKOFF.min), (2, BACKOFF.min * 2), (u32::MAX, BACKOFF.max)] {
            assert!((0..100).all(|random| (full / 2..=full).contains(&retry_delay(failures, random))), "{failures}");
        }
    }
}
