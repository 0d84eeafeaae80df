//! Notices a partition's new leader while a command waits for the old one.

use super::Router;
use crate::{forward::Forwarded, leader_probes::probe_timeout, partition_client::Consistency};
use stator_catalog::PartitionDescription;
use stator_commands::{GetLatestStartTs, Refusal};
use stator_consensus::{Activity, Leadership};
use stator_item::{NodeId, PartitionId};
use stator_mutants::Mutant;
use stator_replica::Request;
use std::{sync::Arc, time::Duration};

/// Time without a reply from the leader of a quiescent group after which the local replica checks that leader.
const CHECK_LEADER_AFTER: Duration = Duration::from_millis(50);

impl Router {
    /// Returns once another node than `silent` leads. A node without a replica learns nothing from the election.
    pub(super) async fn probe_for_leader(&self, partition: &PartitionDescription, silent: NodeId, request: &Request) {
        let (command, consistency) = (Arc::new(GetLatestStartTs.into()), Consistency::Strong);
        let read = &Forwarded { partition: partition.id, request: Request { command, consistency, ..*request } };
        let distance = self.client.distance.get();
        let probe = |node| async move {
            match self.forwarder.forward(node, read, probe_timeout(distance), probe_timeout(distance)).await {
                Ok(_) => Ok(()),
                Err(Refusal::NotLeader { leader }) => Err(leader),
                Err(_) => Err(None),
            }
        };
        let members = || partition.members.iter().map(|member| member.node).collect();
        let leader =
            self.probes.find_other_leader(&self.client.environment, distance, (partition.id, silent), members, probe);
        self.set_cached_leader(partition.id, Some(leader.await));
    }

    /// Waits until the local replica, if there is one, learns of a new leader other than `node`, and returns it. The
    /// caller can then abandon its attempt on `node`, which may be isolated and never respond.
    pub(super) async fn wait_for_other_leader(&self, partition: PartitionId, node: Option<NodeId>) -> NodeId {
        let own = self.host.replica(partition).filter(|_| !stator_mutants::is(Mutant::WaitForFormerLeader));
        if let Some(own) = own {
            let mut leadership = own.group().leadership();
            let before = leadership.borrow_and_update().leader;
            // A quiescent follower has no timer that would notice a silent leader.
            if node.is_some() && own.group().activity() == Activity::Quiescent {
                Box::pin(self.client.environment.sleep(CHECK_LEADER_AFTER)).await;
                own.group().search_for_leader();
            }
            let is_new = |now: &Leadership| now.leader != before && now.leader.is_some_and(|(_, at)| Some(at) != node);
            if let Ok(Some((_, leader))) = leadership.wait_for(is_new).await.map(|now| now.leader) {
                return leader;
            }
        }
        std::future::pending().await
    }
}
