//! Requests to other nodes about the replicas that run on them.

use crate::{
    RESPONSE_TIMEOUT,
    catalog::{Answer, Message, Report, decode, encode},
    members::change_members,
    node::Node,
    reporting::report,
};
use stator_capacity::insights::Contributor;
use stator_catalog::Member;
use stator_environment::Service;
use stator_item::{NodeId, PartitionId, TableId};
use stator_replica::ConsumedHalfUnits;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Sends a request to all `nodes` concurrently, and returns the responses of the nodes that respond in time.
pub(crate) async fn ask_all(node: &Node, nodes: BTreeSet<NodeId>, request: &Message) -> BTreeMap<NodeId, Answer> {
    let responses =
        nodes.into_iter().map(|other| async move { Some((other, node.ask(other, request, RESPONSE_TIMEOUT).await?)) });
    futures::future::join_all(responses).await.into_iter().flatten().collect()
}

impl Node {
    pub(crate) async fn ask(&self, node: NodeId, request: &Message, within: Duration) -> Option<Answer> {
        let within = within + 2 * self.client.distance.get();
        let reply = self.client.network.call(node, Service::Catalog, encode(request), within).await;
        decode(&reply.ok()?)
    }

    /// Fetches a node's report about itself and its replicas. Returns `None` if the node does not respond.
    pub async fn report_of(&self, node: NodeId) -> Option<Report> {
        if node == self.client.node {
            return Some(report(&self.client, &self.host));
        }
        match self.ask(node, &Message::Report, RESPONSE_TIMEOUT).await? {
            Answer::Report(report) => Some(report),
            _ => None,
        }
    }

    /// Fetches the most accessed keys of a table or global index from a node. Returns `None` if the node does not
    /// respond.
    pub async fn insights_of(&self, node: NodeId, table_id: TableId) -> Option<Vec<Contributor>> {
        if node == self.client.node {
            return Some(self.host.insights(table_id));
        }
        match self.ask(node, &Message::Insights { table_id }, RESPONSE_TIMEOUT).await? {
            Answer::Insights(contributors) => Some(contributors),
            _ => None,
        }
    }

    /// Fetches the capacity that each table and index has consumed on a node since it started. Returns `None` if the
    /// node does not respond.
    pub async fn consumed_on(&self, node: NodeId) -> Option<BTreeMap<TableId, ConsumedHalfUnits>> {
        if node == self.client.node {
            return Some(self.meters().consumed());
        }
        match self.ask(node, &Message::Consumed, RESPONSE_TIMEOUT).await? {
            Answer::Consumed(consumed) => Some(consumed),
            _ => None,
        }
    }

    /// Asks a partition's leader to change the members of its Raft group. After an error, the change may be incomplete
    /// or may still be applied later.
    pub async fn change_members(&self, partition: PartitionId, members: &[Member]) -> Result<(), String> {
        let within = self.host.settings.membership_change_timeout;
        let answer = if partition == PartitionId::CATALOG {
            match self.client.replica() {
                Some(replica) => change_members(&self.host, &replica.group, members).await,
                None => Answer::NotLeader { leader: None },
            }
        } else {
            self.ask_leader(partition, &Message::ChangeMembers { partition, members: members.to_vec() }, within).await
        };
        match answer {
            Answer::Done => Ok(()),
            Answer::Failed(reason) => Err(reason),
            Answer::NotLeader { .. } => Err("the partition's leader is changing".to_owned()),
            other => Err(format!("{other:?}")),
        }
    }

    /// Sends the message to each member of a partition in turn, until one handles it successfully. Planned members are
    /// included, because the membership change may be complete before the catalog records it, and one of them may be
    /// the leader.
    async fn ask_leader(&self, partition: PartitionId, message: &Message, within: Duration) -> Answer {
        let catalog = self.catalog();
        let Some(description) = catalog.partition(partition) else {
            return Answer::Failed("the partition no longer exists".to_owned());
        };
        let mut last = Answer::NotLeader { leader: None };
        let planned = catalog.plan(partition).map(|plan| plan.members.as_slice()).unwrap_or_default();
        let nodes: BTreeSet<NodeId> = description.members.iter().chain(planned).map(|member| member.node).collect();
        for node in nodes {
            // Stop waiting once the node is considered dead. An isolated node never responds, and the next member may
            // be the leader by now.
            let answer = tokio::select! {
                biased;
                () = self.heartbeats.wait_until_dead(node) => None,
                answer = self.ask(node, message, within) => answer,
            };
            match answer {
                Some(Answer::NotLeader { .. }) | None => {}
                Some(answer @ Answer::Done) => return answer,
                Some(answer) => last = answer,
            }
        }
        last
    }

    /// Asks the leader `from` to transfer a partition's leadership to the node `to`. Returns whether the transfer was
    /// confirmed.
    pub async fn transfer_leadership(&self, partition: PartitionId, from: NodeId, to: NodeId) -> bool {
        let answer = self.ask(from, &Message::TransferLeadership { partition, to }, RESPONSE_TIMEOUT).await;
        matches!(answer, Some(Answer::Done))
    }
}
