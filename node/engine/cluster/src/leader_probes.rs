//! Finds a Raft group's new leader for a request that waits for the old one. A frozen or isolated leader refuses
//! nothing, so the request would otherwise wait for its whole timeout.

use parking_lot::Mutex;
use stator_environment::Environment;
use stator_item::{NodeId, PartitionId};
use std::{collections::BTreeMap, time::Duration};

/// The time without a reply before the first probe, and between two probes of one group. A probe also makes a
/// quiescent follower check its leader, so the first one must not wait for an election.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which a probe waits for each reply.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// A search without a probe for this long has no requests left that wait for its result.
const SEARCH_RETENTION: Duration = Duration::from_secs(1);

/// Returns the timeout of a probe at this node's distance. A leader may have to ask a quorum before it replies.
pub(crate) fn probe_timeout(distance: Duration) -> Duration {
    PROBE_TIMEOUT + 3 * distance
}

/// `Ok` if the asked node leads. Otherwise the leader that it names, if any.
pub(crate) type ProbeResult = Result<(), Option<NodeId>>;

/// The searches for new leaders. All waiting requests of a group share one.
#[derive(Default)]
pub(crate) struct LeaderProbes(Mutex<BTreeMap<PartitionId, Search>>);

/// Times are on the monotonic clock.
#[derive(Default)]
struct Search {
    probes: usize,
    next_at: Duration,
    /// The last node that answered as the leader, and when it was asked.
    leader: Option<(NodeId, Duration)>,
}

impl LeaderProbes {
    /// Asks the group's `members` in turn, and returns another node than `silent` once it leads.
    pub async fn find_other_leader<Probe: Future<Output = ProbeResult>>(
        &self,
        environment: &Environment,
        distance: Duration,
        (group, silent): (PartitionId, NodeId),
        members: impl Fn() -> Vec<NodeId>,
        probe: impl Fn(NodeId) -> Probe,
    ) -> NodeId {
        let since = environment.clock.elapsed();
        // A write takes a round trip to the leader, and another to its followers.
        let mut wait = PROBE_INTERVAL + 2 * distance;
        loop {
            environment.sleep(std::mem::replace(&mut wait, PROBE_INTERVAL)).await;
            let now = environment.clock.elapsed();
            let mut asked = self.start(group, now).and_then(|turn| {
                let others = Vec::from_iter(members().into_iter().filter(|node| *node != silent));
                others.get(turn.checked_rem(others.len())?).copied()
            });
            // Ask a member, and then the leader that it names. That may be an old one, so only its own reply counts.
            for _ in 0..2 {
                let Some(node) = asked.take() else { break };
                match probe(node).await {
                    Ok(()) => self.0.lock().entry(group).or_default().leader = Some((node, now)),
                    Err(named) => asked = named.filter(|leader| *leader != silent),
                }
            }
            let found = self.0.lock().get(&group).and_then(|search| search.leader);
            if let Some((leader, _)) = found.filter(|(leader, at)| *leader != silent && *at >= since) {
                return leader;
            }
        }
    }

    /// Returns the number of a new probe, unless another request has just started one for the group.
    fn start(&self, group: PartitionId, now: Duration) -> Option<usize> {
        let mut searches = self.0.lock();
        let search = searches.entry(group).or_default();
        if now < search.next_at {
            return None;
        }
        (search.probes, search.next_at) = (search.probes + 1, now + PROBE_INTERVAL);
        let number = search.probes;
        searches.retain(|_, search| now < search.next_at + SEARCH_RETENTION);
        Some(number)
    }
}
