//! `stator recover`: restarts each Raft group that has permanently lost its majority from the surviving replica with
//! the newest log.
//!
//! Recovery needs no leader, because this node collects an inventory from every other node. Every step is idempotent,
//! so an interrupted recovery can be run again.

use crate::{
    catalog::{Answer, Message, updates},
    error::ChangeError,
    host::Host,
    node::Node,
    peer_requests::ask_all,
};
use serde::{Deserialize, Serialize};
use stator_catalog::{
    AcceleratorView, Catalog, Change, Member, PartitionDescription, Recover, Recovery, Resizes,
    cluster::format_nodes,
    placement::{configurations, has_majority},
    recovery::Survivor,
    sync::{Download, Piece, Snapshot, SyncError},
};
use stator_consensus::LogPosition;
use stator_environment::DiskError;
use stator_item::{NodeId, PartitionId, ReplicaId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Timeout of one recovery step on one Raft group or on the catalog.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The reason why `stator recover` failed or was not needed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("no responding node has a replica of the catalog: start all surviving nodes")]
    NoCatalog,
    #[error(
        "every Raft group has a majority, so there is nothing to recover: use `stator nodes remove` to remove a lost \
         node"
    )]
    NotNeeded,
    #[error("there is no answer from {}: list exactly the nodes that are lost, and start all other \
        nodes", format_nodes(.0))]
    LostNodesMismatch(BTreeSet<NodeId>),
    #[error(
        "every surviving replica of the catalog has missed a split or merge of table {table} that node {node} has \
         received, so a recovery would lose the items of partition {partition}. Nothing was changed. Start another \
         node that had a replica of the catalog, and try again. If there is none, keep the data directories, start a \
         new cluster and fill it with `stator archive restore`, or copy the tables that this cluster still serves"
    )]
    CatalogBehind { node: NodeId, table: String, partition: PartitionId },
    #[error("recovery failed on node {node}: {reason}. Try again")]
    Failed { node: NodeId, reason: String },
    #[error("{0}. Try again")]
    Change(#[from] ChangeError),
}

/// The replicas and the catalog that one node holds, as reported for a recovery.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Inventory {
    /// The id of the node's catalog replica, and the encoded catalog that results from applying that replica's whole
    /// log.
    catalog: Option<(ReplicaId, Vec<u8>)>,
    known_revision: u64,
    replicas: BTreeMap<ReplicaId, SurvivingState>,
}

/// The replicas that one node stores, as reported for a recovery during a split or merge.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct StoredReplicas {
    /// Each partition that owns item rows, with its table or global index.
    claims: BTreeMap<PartitionId, TableId>,
    /// The partitions that have a state, and no partly installed snapshot.
    complete: BTreeSet<PartitionId>,
    /// The partitions whose state is retired.
    retired: BTreeSet<PartitionId>,
    /// The partitions whose log has a retirement that a recovery would apply.
    retiring: BTreeSet<PartitionId>,
    /// The replicas that have a Raft log, even if it holds only a vote.
    logs: BTreeSet<ReplicaId>,
}

/// How up to date a surviving replica is. The replica with the greatest value is the best one to recover from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct SurvivingState {
    /// Whether the replica holds a leader lease, which ranks it first. A Raft group that is changing its membership may
    /// still be running. Its leader then has the newest log, even if a follower reports a longer log because it was
    /// queried later.
    has_lease: bool,
    log_end: LogPosition,
    written_ms: u64,
}

/// Answers with this node's inventory. A large catalog is sent in pieces, because it may not fit in a message.
pub(crate) fn answer_with_inventory(host: &Host) -> Result<Answer, DiskError> {
    let inventory = inventory(host)?;
    let Some(own) = host.client.replica() else { return Ok(Answer::Inventory(inventory)) };
    let (replica, catalog) = (own.group.replica(), own.state_machine.with_whole_log(&own.group)?);
    let snapshot = Snapshot::of(&catalog);
    Ok(match snapshot.piece(0).filter(|_| snapshot.has_several_pieces()) {
        Some(first) => {
            updates::offer_for_recovery(&host.client, snapshot);
            Answer::InventoryWithPiece(Inventory { catalog: Some((replica, Vec::new())), ..inventory }, first)
        }
        None => Answer::Inventory(Inventory { catalog: Some((replica, snapshot.bytes.to_vec())), ..inventory }),
    })
}

/// Returns this node's inventory without its catalog.
fn inventory(host: &Host) -> Result<Inventory, DiskError> {
    let groups = &host.deps.groups;
    let mut replicas = BTreeMap::new();
    for id in host.log.replicas() {
        let Some(log_end) = groups.log_end(id)? else { continue };
        let group = groups.group(id);
        let replica = group.as_ref().and_then(|group| host.replica(group.partition()));
        let written_ms =
            replica.and_then(|replica| replica.applied(|state| state.last_timestamp().wall_ms)).unwrap_or(0);
        replicas.insert(
            id,
            SurvivingState { has_lease: group.is_some_and(|group| group.lease().is_some()), log_end, written_ms },
        );
    }
    let known_revision = host.client.copy.revision().max(host.last_removal.revision());
    Ok(Inventory { catalog: None, known_revision, replicas })
}

/// The actions that a recovery would take now, assuming that all unresponsive nodes are lost.
pub struct Plan {
    change: Recover,
    pub record: Recovery,
    /// The tables that may be missing data: a partition of the table or of an index has no surviving replica, or would
    /// restart from a replica that was still being added and may not have received all data yet.
    pub(crate) incomplete_tables: BTreeSet<String>,
    /// The surviving replicas that have a log. The other survivors are successors that their nodes have yet to build.
    with_log: BTreeSet<ReplicaId>,
}

impl Plan {
    /// Computes the recovery plan from the replicas that all live nodes report, without changing anything.
    pub async fn compute(node: &Node) -> Result<Plan, RecoveryError> {
        // Ask the nodes for their replicas twice. If this node has just started, its catalog copy may omit some nodes,
        // which only the first round of responses reveals.
        let catalog = newest_catalog(&inventories(node, &node.catalog()).await?)?;
        let inventories = inventories(node, &catalog).await?;
        let catalog = newest_catalog(&inventories)?;
        let alive: BTreeSet<NodeId> = inventories.keys().copied().collect();
        let stored = ask_for_stored_replicas(node, &alive).await?;
        check_knows_successors(&catalog, &stored)?;
        check_plans_are_pending(&catalog, &inventories)?;
        let is_stuck = |partition: &PartitionDescription| {
            !configurations(&catalog, partition).all(|members| has_majority(&catalog, members, &alive))
        };
        let planned = || Resizes(&catalog).plans().flat_map(|plan| &plan.successors);
        let stuck = || {
            catalog.partitions().map(|partition| &**partition).chain(planned()).filter(|partition| is_stuck(partition))
        };
        // Include the members of Raft groups that have lost their majority, because such a group may still wait for a
        // node that was removed from the cluster.
        let members =
            stuck().flat_map(|partition| configurations(&catalog, partition).flatten()).map(|member| member.node);
        let unresponsive =
            catalog.joined_nodes().map(|other| other.id).chain(members).filter(|other| !alive.contains(other));
        let mut change = Recover {
            lost: unresponsive.filter(|other| AcceleratorView(&catalog).is_storage_node(*other)).collect(),
            groups: stuck()
                .map(|partition| (partition.id, survivor(&catalog, partition, &inventories, &stored)))
                .collect(),
            known_revision: inventories.values().map(|inventory| inventory.known_revision).max().unwrap_or(0),
        };
        mark_lost_sources(&catalog, &stored, &mut change.groups)?;
        match change.groups.get(&PartitionId::CATALOG) {
            Some(None) => Err(RecoveryError::NoCatalog),
            _ if change.groups.is_empty() => Err(RecoveryError::NotNeeded),
            _ => {
                let incomplete =
                    stuck().filter(|partition| !Resizes(&catalog).is_retired(partition.id)).filter(|partition| {
                        let survivor = change.groups.get(&partition.id).copied().flatten();
                        let replica = survivor.map(|survivor| survivor.member.replica);
                        !partition.members.iter().any(|member| Some(member.replica) == replica)
                    });
                let tables = incomplete.filter_map(|partition| catalog.owning_table(partition.table));
                // The recovery fails the restore of such a table, which deletes the table.
                let tables = tables.filter(|table| stator_catalog::loading::builds(&catalog, table.id).is_none());
                let incomplete_tables = tables.map(|table| table.name.clone()).collect();
                let record = change.record(&catalog, node.environment().clock.wall_ms());
                let with_log = inventories.values().flat_map(|inventory| inventory.replicas.keys().copied()).collect();
                Ok(Plan { change, record, incomplete_tables, with_log })
            }
        }
    }

    /// Executes the recovery and removes the `lost` nodes. Fails unless `lost` is exactly the set of unresponsive
    /// nodes.
    pub async fn execute(self, node: &Node, lost: &BTreeSet<NodeId>) -> Result<Recovery, RecoveryError> {
        if self.change.lost != *lost {
            return Err(RecoveryError::LostNodesMismatch(self.change.lost));
        }
        let (lost, groups) = (format_nodes(lost), self.change.groups.len());
        tracing::warn!(
            lost,
            groups,
            "restarting Raft groups that have no majority; writes stored only on the lost nodes are lost"
        );
        // Restart the catalog's Raft group first, because nodes open the replicas listed in the catalog only after that
        // group has applied its log.
        for survivor in
            self.change.groups.values().flatten().filter(|survivor| self.with_log.contains(&survivor.member.replica))
        {
            restart(node, survivor.member).await?;
        }
        node.change(Change::Recover(Box::new(self.change)), node.deadline(STEP_TIMEOUT)).await?;
        Ok(self.record)
    }
}

/// Asks all live nodes which replicas and catalog they hold. Fails if a live node does not report them, because that
/// node must not be treated as lost.
async fn inventories(node: &Node, catalog: &Catalog) -> Result<BTreeMap<NodeId, Inventory>, RecoveryError> {
    let known = node.catalog();
    for other in catalog.joined_nodes().filter(|other| other.id != node.id() && known.node(other.id).is_none()) {
        node.client.network.register_peer(other.id, &other.info.peer_address);
    }
    let contacts = node.client.contacts.iter().copied().filter(|contact| catalog.node(*contact).is_none());
    let nodes = catalog.joined_nodes().map(|other| other.id).chain(contacts).chain([node.id()]).collect();
    let mut inventories = BTreeMap::new();
    for other in ask_all(node, nodes, &Message::Heartbeat).await.into_keys() {
        match node.ask(other, &Message::Inventory, STEP_TIMEOUT).await {
            Some(Answer::Inventory(inventory)) => inventories.insert(other, inventory),
            Some(Answer::InventoryWithPiece(inventory, first)) => {
                let bytes = download_catalog(node, other, &first).await?.encode();
                let catalog = inventory.catalog.map(|(replica, _)| (replica, bytes));
                inventories.insert(other, Inventory { catalog, ..inventory })
            }
            answer => return Err(failed(other, answer)),
        };
    }
    Ok(inventories)
}

/// Fetches the pieces of the catalog that follow `first` from the node `other`.
async fn download_catalog(node: &Node, other: NodeId, first: &Piece) -> Result<Catalog, RecoveryError> {
    let invalid = |error: SyncError| RecoveryError::Failed { node: other, reason: error.to_string() };
    let mut download = Download::start(first).map_err(invalid)?;
    while let Some((digest, offset)) = download.missing() {
        match node.ask(other, &Message::CatalogPiece { digest, offset }, STEP_TIMEOUT).await {
            Some(Answer::CatalogPiece(piece)) => download.add(&piece).map_err(invalid)?,
            answer => return Err(failed(other, answer)),
        }
    }
    download.finish().map_err(invalid)
}

/// Reads the claims and states of this node's replicas, including those that are not open.
pub(crate) fn stored_replicas(host: &Host) -> Result<StoredReplicas, DiskError> {
    let claims = &host.deps.claims;
    let claimed = claims.partitions(|_| true).into_iter().filter_map(|id| Some((id, claims.of(id).range()?.table)));
    let mut stored = StoredReplicas { claims: claimed.collect(), ..StoredReplicas::default() };
    // List the partitions again, so that the successors are included if a source has just passed its claim to them.
    for id in claims.partitions(|_| true) {
        // Read the log before the state, so that a retirement that is applied meanwhile is found in one of them.
        if host.replica(id).map(|replica| replica.has_unapplied_retirement()).transpose()? == Some(true) {
            stored.retiring.insert(id);
        }
        let Some(is_retired) = stator_replica::is_stored_as_retired(&*host.deps.rows, id)? else { continue };
        stored.complete.insert(id);
        if is_retired {
            stored.retired.insert(id);
        }
    }
    stored.logs.extend(host.log.replicas());
    Ok(stored)
}

/// Asks the live nodes for their stored replicas.
async fn ask_for_stored_replicas(
    node: &Node,
    alive: &BTreeSet<NodeId>,
) -> Result<BTreeMap<NodeId, StoredReplicas>, RecoveryError> {
    let mut stored = BTreeMap::new();
    for &other in alive {
        match node.ask(other, &Message::Claims, STEP_TIMEOUT).await {
            Some(Answer::Claims(replicas)) => stored.insert(other, replicas),
            answer => return Err(failed(other, answer)),
        };
    }
    Ok(stored)
}

/// Fails if the surviving catalog has missed a split or merge. Nodes would remove the successors as unknown, although
/// they hold all items of their range, and requests would be routed to a retired partition.
fn check_knows_successors(catalog: &Catalog, stored: &BTreeMap<NodeId, StoredReplicas>) -> Result<(), RecoveryError> {
    let resizes = Resizes(catalog);
    for (&node, replicas) in stored {
        for (&id, &table) in &replicas.claims {
            if id > resizes.last_partition_id() && catalog.routing().partitions(table).next().is_some() {
                return Err(catalog_behind(catalog, node, table, id));
            }
        }
        for source in replicas.retired.union(&replicas.retiring).filter_map(|id| catalog.partition(*id)) {
            if !resizes.is_retired(source.id) && resizes.plan_of(source.id).is_none() {
                return Err(catalog_behind(catalog, node, source.table, source.id));
            }
        }
    }
    Ok(())
}

fn catalog_behind(catalog: &Catalog, node: NodeId, table: TableId, partition: PartitionId) -> RecoveryError {
    let table = catalog.owning_table(table).map(|table| table.name.clone()).unwrap_or_default();
    RecoveryError::CatalogBehind { node, table, partition }
}

/// Marks the sources of a pending plan as lost if one of them has retired and no successor has survived. Such a plan
/// can neither finish nor be cancelled. Fails if only one successor of a split has survived, because nodes would remove
/// it together with the plan.
fn mark_lost_sources(
    catalog: &Catalog,
    stored: &BTreeMap<NodeId, StoredReplicas>,
    groups: &mut BTreeMap<PartitionId, Option<Survivor>>,
) -> Result<(), RecoveryError> {
    for plan in Resizes(catalog).plans() {
        let (lost, kept): (Vec<&PartitionDescription>, Vec<&PartitionDescription>) =
            plan.successors.iter().partition(|successor| matches!(groups.get(&successor.id), Some(None)));
        let retired = stored.iter().find(|(_, replicas)| plan.sources.iter().any(|id| replicas.retired.contains(id)));
        let Some((&node, _)) = retired.filter(|_| !lost.is_empty()) else { continue };
        if let Some(successor) = kept.first() {
            return Err(catalog_behind(catalog, node, successor.table, successor.id));
        }
        groups.extend(plan.sources.iter().map(|source| (*source, None)));
    }
    Ok(())
}

/// Fails if the surviving catalog has missed the end of a split or merge, and a node has already removed a source. The
/// plan could then only be dropped, and nodes would remove its successors.
fn check_plans_are_pending(catalog: &Catalog, inventories: &BTreeMap<NodeId, Inventory>) -> Result<(), RecoveryError> {
    for plan in Resizes(catalog).plans() {
        for (&node, inventory) in inventories {
            let is_stored = |partition: &PartitionDescription| {
                partition.members.iter().any(|member| inventory.replicas.contains_key(&member.replica))
            };
            let mut sources = plan.sources.iter().filter_map(|source| catalog.partition(*source));
            if let Some(successor) = plan.successors.iter().find(|successor| is_stored(successor))
                && !sources.all(|source| is_stored(source))
            {
                return Err(catalog_behind(catalog, node, successor.table, successor.id));
            }
        }
    }
    Ok(())
}

fn newest_catalog(inventories: &BTreeMap<NodeId, Inventory>) -> Result<Catalog, RecoveryError> {
    let catalogs = inventories.iter().filter_map(|(node, inventory)| {
        let (replica, catalog) = inventory.catalog.as_ref()?;
        Some((inventory.replicas.get(replica)?, *node, catalog))
    });
    let (_, node, catalog) = catalogs.max().ok_or(RecoveryError::NoCatalog)?;
    Catalog::decode(catalog).map_err(|error| RecoveryError::Failed { node, reason: error.to_string() })
}

fn survivor(
    catalog: &Catalog,
    partition: &PartitionDescription,
    inventories: &BTreeMap<NodeId, Inventory>,
    stored: &BTreeMap<NodeId, StoredReplicas>,
) -> Option<Survivor> {
    let members = configurations(catalog, partition).flatten();
    let left =
        members.filter_map(|member| Some((inventories.get(&member.node)?.replicas.get(&member.replica)?, *member)));
    let best = left.max_by_key(|(state, _)| **state);
    let own = best.map(|(state, member)| Survivor { member, written_ms: state.written_ms });
    own.or_else(|| survivor_from_sources(catalog, partition, inventories, stored))
}

/// Returns the replica that a node will build from its surviving replicas of a resize's sources, once it has applied
/// their retirement. Returns `None` if the node can no longer build it.
fn survivor_from_sources(
    catalog: &Catalog,
    successor: &PartitionDescription,
    inventories: &BTreeMap<NodeId, Inventory>,
    stored: &BTreeMap<NodeId, StoredReplicas>,
) -> Option<Survivor> {
    let resizes = Resizes(catalog);
    let is_source = |id: &PartitionId| {
        let planned = resizes.plan_of(*id).into_iter().flat_map(|plan| &plan.successors).map(|planned| planned.id);
        planned.chain(resizes.successors(*id).iter().copied()).any(|other| other == successor.id)
    };
    let ids = resizes.ancestors(successor).into_iter().filter(is_source);
    let sources: Vec<&PartitionDescription> =
        ids.filter_map(|id| catalog.partition(id)).map(|source| &**source).collect();
    let survivors: Vec<Survivor> =
        sources.iter().map(|source| survivor(catalog, source, inventories, stored)).collect::<Option<_>>()?;
    let is_on_their_node = |member: &&Member| survivors.iter().all(|source| source.member.node == member.node);
    let written_ms = survivors.iter().map(|source| source.written_ms).min()?;
    let member = *successor.members.iter().find(is_on_their_node)?;
    let replicas = stored.get(&member.node)?;
    // A node creates the successor's log when it gets ready. If the plan is still pending, it can do that later.
    let has_log = replicas.logs.contains(&member.replica);
    let will_build = (has_log || resizes.planned(successor.id).is_some()) && has_rows(replicas, successor, &sources);
    let has_built = has_log && replicas.complete.contains(&successor.id);
    (will_build || has_built).then_some(Survivor { member, written_ms })
}

/// Returns whether a node's replicas of the sources still own all item rows of the successor. A replica that a snapshot
/// has retired owns none, and the catalog may already have deleted one source of a merge.
fn has_rows(replicas: &StoredReplicas, successor: &PartitionDescription, sources: &[&PartitionDescription]) -> bool {
    sources.iter().all(|source| replicas.claims.contains_key(&source.id) || !replicas.retired.contains(&source.id))
        && sources.iter().any(|source| source.span.first <= successor.span.first)
        && sources.iter().any(|source| source.span.last >= successor.span.last)
}

/// Restarts a replica as the only member of its Raft group. Retries until the replica is open or the step times out.
async fn restart(node: &Node, member: Member) -> Result<(), RecoveryError> {
    let deadline = node.deadline(STEP_TIMEOUT);
    loop {
        match node.ask(member.node, &Message::RestartAsSoleMember { replica: member.replica }, STEP_TIMEOUT).await {
            Some(Answer::Done) => return Ok(()),
            answer if node.deadline(RETRY_DELAY) > deadline => return Err(failed(member.node, answer)),
            _ => node.environment().sleep(RETRY_DELAY).await,
        }
    }
}

fn failed(node: NodeId, answer: Option<Answer>) -> RecoveryError {
    let reason = if let Some(Answer::Failed(reason)) = answer { reason } else { "the node did not respond".to_owned() };
    RecoveryError::Failed { node, reason }
}

#[cfg(test)]
mod tests;
