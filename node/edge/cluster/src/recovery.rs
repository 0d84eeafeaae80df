//! `stator recover`: groups whose majority is lost for good begin anew, each from the surviving replica with the newest log.
//!
//! It needs no leader: the node asks all others what they have. Every step may be done again, so a recovery that broke off is repeated.

use crate::{
    catalog::{Answer, Message, OPERATIONS_FORMAT},
    error::ChangeError,
    host::Host,
    node::Node,
    questions::ask_all,
};
use serde::{Deserialize, Serialize};
use stator_catalog::{
    Accelerated, Catalog, Change, Member, PartitionDescription, Recover, Recovery,
    cluster::name_nodes,
    placement::{configurations, has_majority},
    recovery::Survivor,
};
use stator_consensus::LogPosition;
use stator_environment::DiskError;
use stator_item::{NodeId, PartitionId, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How long one group, or the catalog, may take for a step.
const STEP_MAX: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Why a cluster is not recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("no node that answers has a replica of the catalog: start all nodes that have survived")]
    NoCatalog,
    #[error(
        "every group has a majority, so there is nothing to recover: `stator nodes remove` takes out a node that is gone"
    )]
    NotNeeded,
    #[error("there is no answer from {}: name exactly what is lost, and start all other nodes", name_nodes(.0))]
    OthersSilent(BTreeSet<NodeId>),
    #[error("node {0} runs an older program: start this one on all nodes that have survived")]
    OldProgram(NodeId),
    #[error("node {node} could not do its part: {reason}. Try again")]
    Failed { node: NodeId, reason: String },
    #[error("{0}. Try again")]
    Change(#[from] ChangeError),
}

/// What a node has of the cluster's data.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Survey {
    /// Its replica of the catalog, and the catalog that all entries of that would make.
    catalog: Option<(ReplicaId, Vec<u8>)>,
    known_revision: u64,
    replicas: BTreeMap<ReplicaId, Remains>,
}

/// What a replica has. The greatest is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Remains {
    /// A group in the midst of a change of members may still work. Then no replica has more than its leader, whichever was asked later.
    has_lease: bool,
    log_end: LogPosition,
    written_ms: u64,
}

pub(crate) fn survey(host: &Host) -> Result<Survey, DiskError> {
    let groups = &host.parts.groups;
    let mut replicas = BTreeMap::new();
    for id in host.log.replicas() {
        let Some(log_end) = groups.log_end(id)? else { continue };
        let group = groups.group(id);
        let replica = group.as_ref().and_then(|group| host.replica(group.partition()));
        let written_ms =
            replica.and_then(|replica| replica.applied(|state| state.last_timestamp().wall_ms)).unwrap_or(0);
        replicas
            .insert(id, Remains { has_lease: group.is_some_and(|group| group.lease().is_some()), log_end, written_ms });
    }
    let catalog = match host.client.replica() {
        Some(own) => Some((own.group.replica(), own.machine.with_whole_log(&own.group)?.encode())),
        None => None,
    };
    Ok(Survey { catalog, known_revision: host.client.copy.revision().max(host.last_removal.revision()), replicas })
}

/// What a recovery would do now, if all nodes that do not answer were lost.
pub struct Plan {
    change: Recover,
    pub record: Recovery,
    /// The tables of which some partition, or a partition of an index, has no surviving replica, or would restart
    /// from one that a membership plan was adding and that may not have been filled yet.
    pub(crate) incomplete_tables: BTreeSet<String>,
}

impl Plan {
    /// Changes nothing.
    pub async fn make(node: &Node) -> Result<Plan, RecoveryError> {
        // The copy of a node that has just started may lack nodes that the catalog's log has.
        let catalog = newest_catalog(&surveys(node, &node.catalog()).await?)?;
        let surveys = surveys(node, &catalog).await?;
        let catalog = newest_catalog(&surveys)?;
        let alive: BTreeSet<NodeId> = surveys.keys().copied().collect();
        let is_stuck = |partition: &PartitionDescription| {
            !configurations(&catalog, partition).all(|members| has_majority(&catalog, members, &alive))
        };
        let stuck = || catalog.partitions().filter(|partition| is_stuck(partition));
        // Members, too, as a group may still wait for a node that was removed.
        let members =
            stuck().flat_map(|partition| configurations(&catalog, partition).flatten()).map(|member| member.node);
        let silent = catalog.joined_nodes().map(|other| other.id).chain(members).filter(|other| !alive.contains(other));
        let change = Recover {
            lost: silent.filter(|other| Accelerated(&catalog).stores(*other)).collect(),
            groups: stuck().map(|partition| (partition.id, survivor(&catalog, partition, &surveys))).collect(),
            known_revision: surveys.values().map(|survey| survey.known_revision).max().unwrap_or(0),
        };
        match change.groups.get(&PartitionId::CATALOG) {
            Some(None) => Err(RecoveryError::NoCatalog),
            _ if change.groups.is_empty() => Err(RecoveryError::NotNeeded),
            _ => {
                let incomplete = stuck().filter(|partition| {
                    let survivor = change.groups.get(&partition.id).copied().flatten();
                    let replica = survivor.map(|survivor| survivor.member.replica);
                    !partition.members.iter().any(|member| Some(member.replica) == replica)
                });
                let tables = incomplete.filter_map(|partition| catalog.owning_table(partition.table));
                let incomplete_tables = tables.map(|table| table.name.clone()).collect();
                let record = change.record(&catalog, node.environment().clock.wall_ms());
                Ok(Plan { change, record, incomplete_tables })
            }
        }
    }

    /// Carries it out, if exactly these nodes do not answer. They are removed.
    pub async fn carry_out(self, node: &Node, lost: &BTreeSet<NodeId>) -> Result<Recovery, RecoveryError> {
        if self.change.lost != *lost {
            return Err(RecoveryError::OthersSilent(self.change.lost));
        }
        let (lost, groups) = (name_nodes(lost), self.change.groups.len());
        tracing::warn!(lost, groups, "groups without a majority begin anew; writes that only lost nodes had are lost");
        // The catalog comes first: nodes open the replicas that it names when it has applied its log.
        for survivor in self.change.groups.values().flatten() {
            restart(node, survivor.member).await?;
        }
        node.change(Change::Recover(Box::new(self.change)), node.deadline(STEP_MAX)).await?;
        Ok(self.record)
    }
}

/// The surveys of all nodes that are alive. A living node that gives none must not be taken for lost.
async fn surveys(node: &Node, catalog: &Catalog) -> Result<BTreeMap<NodeId, Survey>, RecoveryError> {
    let known = node.catalog();
    for other in catalog.joined_nodes().filter(|other| other.id != node.id() && known.node(other.id).is_none()) {
        node.client.network.introduce(other.id, &other.info.peer_address);
    }
    let contacts = node.client.contacts.iter().copied().filter(|contact| catalog.node(*contact).is_none());
    let nodes = catalog.joined_nodes().map(|other| other.id).chain(contacts).chain([node.id()]).collect();
    let mut surveys = BTreeMap::new();
    for other in ask_all(node, nodes, &Message::Heartbeat).await.into_keys() {
        match node.ask(other, &Message::Survey, STEP_MAX).await {
            Some(Answer::Survey(survey)) => surveys.insert(other, survey),
            None if catalog.format() < OPERATIONS_FORMAT => return Err(RecoveryError::OldProgram(other)),
            answer => return Err(failed(other, answer)),
        };
    }
    Ok(surveys)
}

fn newest_catalog(surveys: &BTreeMap<NodeId, Survey>) -> Result<Catalog, RecoveryError> {
    let catalogs = surveys.iter().filter_map(|(node, survey)| {
        let (replica, catalog) = survey.catalog.as_ref()?;
        Some((survey.replicas.get(replica)?, *node, catalog))
    });
    let (_, node, catalog) = catalogs.max().ok_or(RecoveryError::NoCatalog)?;
    Catalog::decode(catalog).map_err(|error| RecoveryError::Failed { node, reason: error.to_string() })
}

fn survivor(
    catalog: &Catalog,
    partition: &PartitionDescription,
    surveys: &BTreeMap<NodeId, Survey>,
) -> Option<Survivor> {
    let members = configurations(catalog, partition).flatten();
    let left = members.filter_map(|member| Some((surveys.get(&member.node)?.replicas.get(&member.replica)?, *member)));
    left.max_by_key(|(remains, _)| **remains)
        .map(|(remains, member)| Survivor { member, written_ms: remains.written_ms })
}

/// Tries until the replica is open.
async fn restart(node: &Node, member: Member) -> Result<(), RecoveryError> {
    let deadline = node.deadline(STEP_MAX);
    loop {
        match node.ask(member.node, &Message::RestartAlone { replica: member.replica }, STEP_MAX).await {
            Some(Answer::Done) => return Ok(()),
            answer if node.deadline(RETRY_AFTER) > deadline => return Err(failed(member.node, answer)),
            _ => node.environment().sleep(RETRY_AFTER).await,
        }
    }
}

fn failed(node: NodeId, answer: Option<Answer>) -> RecoveryError {
    let reason = if let Some(Answer::Failed(reason)) = answer { reason } else { "it does not answer".to_owned() };
    RecoveryError::Failed { node, reason }
}

#[cfg(test)]
mod tests;
