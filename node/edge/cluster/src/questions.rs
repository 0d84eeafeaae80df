//! Requests to other nodes about the replicas that run on them.

use crate::{
    catalog::{Answer, Message, Report, decode, encode},
    members::change_members,
    node::Node,
    reporting::report,
};
use stator_catalog::Member;
use stator_environment::Service;
use stator_item::{NodeId, PartitionId, TableId};
use stator_partition::insights::Contributor;
use stator_replica::ConsumedHalves;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How long a node may take for an answer from memory.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The answers of those nodes that give one.
pub(crate) async fn ask_all(node: &Node, nodes: BTreeSet<NodeId>, question: &Message) -> BTreeMap<NodeId, Answer> {
    let asked =
        nodes.into_iter().map(|other| async move { Some((other, node.ask(other, question, ANSWER_MAX).await?)) });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}

impl Node {
    pub(crate) async fn ask(&self, node: NodeId, question: &Message, within: Duration) -> Option<Answer> {
        let reply = self.client.network.call(node, Service::Catalog, encode(question), within).await;
        decode(&reply.ok()?)
    }

    /// A node's report about itself; `None` if it does not answer.
    pub async fn report_of(&self, node: NodeId) -> Option<Report> {
        if node == self.client.node {
            return Some(report(&self.client, &self.host));
        }
        match self.ask(node, &Message::Report, ANSWER_MAX).await? {
            Answer::Report(report) => Some(report),
            _ => None,
        }
    }

    /// The keys of a table or global index that have had the most requests on a node; `None` if it does not answer.
    pub async fn insights_of(&self, node: NodeId, table_id: TableId) -> Option<Vec<Contributor>> {
        if node == self.client.node {
            return Some(self.host.insights(table_id));
        }
        match self.ask(node, &Message::Insights { table_id }, ANSWER_MAX).await? {
            Answer::Insights(contributors) => Some(contributors),
            _ => None,
        }
    }

    /// The capacity of tables and indexes that was consumed on a node since its start; `None` if it does not answer.
    pub async fn consumed_on(&self, node: NodeId) -> Option<BTreeMap<TableId, ConsumedHalves>> {
        if node == self.client.node {
            return Some(self.meters().consumed());
        }
        match self.ask(node, &Message::Consumed, ANSWER_MAX).await? {
            Answer::Consumed(consumed) => Some(consumed),
            _ => None,
        }
    }

    /// Which of these nodes leads each partition. A partition whose leader does not answer is left out.
    pub async fn leaders_on(&self, nodes: &BTreeSet<NodeId>) -> BTreeMap<PartitionId, NodeId> {
        let mut leaders = BTreeMap::new();
        for node in nodes {
            if let Some(Answer::Leading(led)) = self.ask(*node, &Message::Leading, ANSWER_MAX).await {
                leaders.extend(led.into_iter().map(|partition| (partition, *node)));
            }
        }
        leaders
    }

    /// Has a partition's leader change the members of its group. After an error the change may be incomplete, or made later.
    pub async fn change_members(&self, partition: PartitionId, members: &[Member]) -> Result<(), String> {
        let within = self.host.settings.move_max;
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
            Answer::NotLeader { .. } => Err("its leader is changing".to_owned()),
            other => Err(format!("{other:?}")),
        }
    }

    /// Asks the members of a partition, one after the other, until its leader has answered. Also asks the planned members: the plan may be
    /// carried out already without the catalog knowing it, and one of them may lead.
    async fn ask_leader(&self, partition: PartitionId, message: &Message, within: Duration) -> Answer {
        let catalog = self.catalog();
        let Some(description) = catalog.partition(partition) else {
            return Answer::Failed("the partition is gone".to_owned());
        };
        let mut last = Answer::NotLeader { leader: None };
        let planned = catalog.plan(partition).map(|plan| plan.members.as_slice()).unwrap_or_default();
        let nodes: BTreeSet<NodeId> = description.members.iter().chain(planned).map(|member| member.node).collect();
        for node in nodes {
            // A node that is cut off never answers, and the next one may lead by now.
            let answer = tokio::select! {
                biased;
                () = self.heartbeats.death_of(node) => None,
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

    /// Has the node that leads a partition transfer its leadership to the member on another node. `false`: it did not.
    pub async fn hand_over(&self, partition: PartitionId, from: NodeId, to: NodeId) -> bool {
        let answer = self.ask(from, &Message::HandOver { partition, to }, ANSWER_MAX).await;
        matches!(answer, Some(Answer::Done))
    }
}
