//! Finds a partition's new leader for a node that has no replica of it, and so learns nothing from the election. A
//! frozen or isolated leader refuses nothing, so each command would otherwise wait for its attempt's timeout.

use super::Router;
use crate::forward::Forwarded;
use parking_lot::Mutex;
use stator_catalog::PartitionDescription;
use stator_commands::{GetLatestStartTs, Refusal};
use stator_item::{NodeId, PartitionId};
use stator_replica::{Consistency, Request};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The time without a reply before the first probe, and between two probes of one partition. A probe also makes a
/// quiescent follower check its leader, so the first one must not wait for an election.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// The monotonic times of the probes that started within the last interval.
#[derive(Default)]
pub(super) struct RecentProbes(Mutex<BTreeMap<PartitionId, Duration>>);

impl RecentProbes {
    /// Records a probe, unless another command has just started one for the partition.
    fn start(&self, partition: PartitionId, now: Duration) -> bool {
        let mut recent = self.0.lock();
        if recent.get(&partition).is_some_and(|at| now < *at + PROBE_INTERVAL) {
            return false;
        }
        recent.retain(|_, at| now < *at + PROBE_INTERVAL);
        recent.insert(partition, now);
        true
    }
}

impl Router {
    /// Asks the other members in turn, while `request` waits for the node `silent`. Returns once another node leads.
    pub(super) async fn probe_for_leader(&self, partition: &PartitionDescription, silent: NodeId, request: &Request) {
        let (environment, known) = (&self.client.environment, self.cached_leader(partition, true));
        for member in partition.members.iter().filter(|member| member.node != silent).cycle() {
            environment.sleep(PROBE_INTERVAL).await;
            let mut asked = Some(member.node).filter(|_| self.probes.start(partition.id, self.elapsed()));
            // Ask the member, and then the leader that it names. That may be an old one, so only its own reply counts.
            for _ in 0..2 {
                let Some(node) = asked.take() else { break };
                let (command, consistency) = (Arc::new(GetLatestStartTs.into()), Consistency::Strong);
                let probe =
                    Forwarded { partition: partition.id, request: Request { command, consistency, ..*request } };
                match self.forwarder.forward(node, &probe, 2 * PROBE_INTERVAL, 2 * PROBE_INTERVAL).await {
                    Ok(_) => self.set_cached_leader(partition.id, Some(node)),
                    Err(Refusal::NotLeader { leader }) => asked = leader.filter(|leader| *leader != silent),
                    Err(_) => {}
                }
            }
            let leader = self.cached_leader(partition, true);
            if leader != known && leader.is_some_and(|leader| leader != silent) {
                return;
            }
        }
        std::future::pending().await
    }
}
