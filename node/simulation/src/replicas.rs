//! Checks that the replicas of a partition have identical rows once they have applied the same log entries.
//!
//! All rows are read directly from the nodes' stores, and are assigned to partitions by their key prefix. The check
//! does not use the production code's key ranges, because it would then miss any range that snapshots wrongly omit.

use crate::cluster::Cluster;
use bytes::Bytes;
use stator_catalog::{Catalog, Member, PartitionDescription, learners, recovery::history_hash, voters};
use stator_cluster::ReplicaDigest;
use stator_consensus::check_log;
use stator_environment::{Direction, DiskError, Family, KeyRange, RaftLog, Rows};
use stator_item::{NodeId, PartitionId, key::row_key_position};
use stator_replica::{check_stored, check_stored_indexes, stored_partitions};
use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

/// The tag byte in the key of the row that stores a replica's applied Raft log position. In the column family `State`,
/// a key starts with the partition ID, followed by a tag byte for the kind of row.
const APPLIED_TAG: u8 = 0;
/// The lowest row kind (the tag byte in a key) that is compared between replicas. Rows of lower kinds are local to one
/// replica.
const FIRST_SHARED_TAG: u8 = 16;

/// The data that one node has stored for a partition.
#[derive(Default)]
struct ReplicaData {
    /// The encoded applied log position. `None` if nothing is applied yet, or a snapshot is being installed.
    applied: Option<Bytes>,
    rows: BTreeMap<(Family, Bytes), Bytes>,
}

/// The differences between the replicas of all partitions in the newest catalog.
#[derive(Default)]
pub struct Comparison {
    /// Differences between replicas that have applied the same entries. These are always bugs.
    pub diverged: Vec<String>,
    /// Differences between replicas of which one lags behind. These may disappear with time.
    pub lagging: Vec<String>,
}

pub fn compare(cluster: &Cluster) -> Comparison {
    let Some(catalog) = cluster.newest_catalog() else {
        return Comparison { diverged: Vec::new(), lagging: vec!["no node is up".to_owned()] };
    };
    let mut stores: BTreeMap<_, _> =
        cluster.nodes().into_iter().map(|id| (id, stored(cluster, id, &catalog))).collect();
    let mut found = Comparison::default();
    for partition in partitions(&catalog) {
        // Skip nodes that the catalog lists but that have no simulated machine. An interrupted join leaves such nodes
        // behind.
        let take = |node| Some((node, stores.get_mut(&node)?.remove(&partition.id).unwrap_or_default()));
        let replicas: Vec<(NodeId, ReplicaData)> =
            partition.members.iter().map(|member| member.node).filter_map(take).collect();
        for (at, (one, ours)) in replicas.iter().enumerate() {
            for (other, theirs) in &replicas[..at] {
                let Some((family, key)) = first_difference(ours, theirs) else { continue };
                let is_same_position = ours.applied.is_some() && ours.applied == theirs.applied;
                let (id, key) = (partition.id, &key[..]);
                let message = format!("partition {id}: nodes {other} and {one} differ in {family:?} at row {key:02x?}");
                if is_same_position { found.diverged.push(message) } else { found.lagging.push(message) }
            }
        }
    }
    found
}

/// Returns all differences between replicas: in their rows, in Raft group membership, and in the state hashes shown to
/// operators. The hashes also cover the catalog's replicas.
pub fn differences(cluster: &Cluster) -> Vec<String> {
    let Comparison { diverged, lagging } = compare(cluster);
    [diverged, lagging, differing_states(cluster), differing_members(cluster), differing_catalogs(cluster)].concat()
}

/// Describes the nodes whose copies of the catalog differ from the newest one although they have its version. Nodes
/// without a catalog replica compute their copies from the changes that they receive.
fn differing_catalogs(cluster: &Cluster) -> Vec<String> {
    let newest = cluster.newest_catalog().unwrap_or_default();
    let version = |catalog: &Catalog| (catalog.revision(), history_hash(catalog));
    let copies = cluster.nodes().into_iter().filter_map(|id| Some((id, cluster.node(id)?.catalog())));
    copies
        .filter(|(_, copy)| version(copy) == version(&newest) && copy.encode() != newest.encode())
        .map(|(id, _)| format!("node {id} has a different catalog at revision {}", newest.revision()))
        .collect()
}

/// Returns the problems that `stator check` would find in each node's rows. This catches replicas that are identical
/// but all wrong, in their counters, local indexes, expiry order, change log or global index entries.
pub fn integrity_errors(cluster: &Cluster) -> Vec<String> {
    let of_node = |rows: &Arc<dyn Rows>| {
        let mut found = Vec::new();
        for partition in stored_partitions(&**rows)? {
            if let stator_replica::PartitionCheck::Complete { checked, .. } = check_stored(rows, partition)? {
                found.extend(checked.findings.iter().map(|finding| format!("partition {partition}: {finding}")));
            }
        }
        found.extend(check_stored_indexes(rows)?.into_iter().flat_map(|index| index.compared.report.findings));
        Ok(found)
    };
    let healthy = cluster.nodes().into_iter().filter(|id| !cluster.has_failed_disk(*id));
    let found = healthy.filter_map(|id| Some((id, of_node(&cluster.rows(id)?))));
    let describe = |(id, found): (NodeId, Result<Vec<String>, DiskError>)| {
        let findings = found.unwrap_or_else(|error| vec![error.to_string()]);
        findings.into_iter().map(move |finding| format!("node {id}: {finding}"))
    };
    found.flat_map(describe).collect()
}

/// Returns the gaps, undecodable entries and wrong terms that `stator check` would find in the Raft logs of a node. The
/// node must be down.
pub(crate) fn log_errors(cluster: &Cluster, id: NodeId) -> Vec<String> {
    let Some(log) = cluster.disk(id, |disk| disk.log.clone()) else { return Vec::new() };
    let of_replica = |replica| {
        let checked = check_log(&*log, replica, None, &|_| None);
        let findings = checked.map_or_else(|error| vec![error.to_string()], |checked| checked.findings);
        findings.into_iter().map(move |finding| format!("node {id}, log of replica {replica}: {finding}"))
    };
    log.replicas().into_iter().flat_map(of_replica).collect()
}

/// Describes the replicas whose state digests differ although they have applied the same entries.
fn differing_states(cluster: &Cluster) -> Vec<String> {
    let mut known: BTreeMap<(PartitionId, u64), (NodeId, u128)> = BTreeMap::new();
    let mut found = Vec::new();
    for (id, node) in cluster.nodes().into_iter().filter_map(|id| Some((id, cluster.node(id)?))) {
        // Ignore disk errors, because a node with a failed disk has stopped or is about to.
        for ReplicaDigest { partition, digest, .. } in node.digests().unwrap_or_default() {
            let Some(position) = digest.position else { continue };
            let (other, hash) = *known.entry((partition, position.index)).or_insert((id, digest.hash));
            if hash != digest.hash {
                let index = position.index;
                found.push(format!(
                    "the states of partition {partition} at entry {index} differ on nodes {other} and {id}"
                ));
            }
        }
    }
    found
}

/// Describes the Raft groups whose members differ from the catalog's, although no membership change is planned. Nothing
/// would ever repair such a group.
pub fn differing_members(cluster: &Cluster) -> Vec<String> {
    let catalog = cluster.newest_catalog().unwrap_or_default();
    let unplanned = catalog.partitions().filter(|partition| catalog.plan(partition.id).is_none());
    unplanned.filter_map(|partition| member_mismatch(cluster, partition.id, &partition.members)).collect()
}

/// Returns a violation if the partition's newest leader has members other than `members`. Returns `None` if they match
/// or there is no leader.
pub(crate) fn member_mismatch(cluster: &Cluster, partition: PartitionId, members: &[Member]) -> Option<String> {
    let groups = cluster.nodes().into_iter().filter_map(|id| cluster.node(id)?.locator().group(partition));
    let leaders = groups.filter(|group| group.leadership().borrow().leads);
    let found = leaders.max_by_key(|group| group.leadership().borrow().term)?.members();
    let is_same =
        !found.changing && found.voters == voters(members).collect() && found.learners == learners(members).collect();
    (!is_same).then(|| format!("the Raft group of partition {partition} has {found:?}, expected {members:?}"))
}

/// Returns the partitions of all tables and indexes, without the catalog's own partition.
pub(crate) fn partitions(catalog: &Catalog) -> impl Iterator<Item = &Arc<PartitionDescription>> {
    catalog.partitions().filter(|partition| partition.id != PartitionId::CATALOG)
}

fn first_difference<'a>(ours: &'a ReplicaData, theirs: &'a ReplicaData) -> Option<&'a (Family, Bytes)> {
    let changed = ours.rows.iter().find(|(row, value)| theirs.rows.get(row) != Some(value)).map(|(row, _)| row);
    changed.or_else(|| theirs.rows.keys().find(|row| !ours.rows.contains_key(row)))
}

/// Returns all data that a node has stored, by partition. The result is empty if its disk has failed.
fn stored(cluster: &Cluster, node: NodeId, catalog: &Catalog) -> BTreeMap<PartitionId, ReplicaData> {
    let mut all: BTreeMap<PartitionId, ReplicaData> = BTreeMap::new();
    let Some(Ok(view)) = cluster.rows(node).map(|rows| rows.view()) else { return all };
    for family in [Family::Items, Family::Changes, Family::State] {
        let whole = KeyRange { start: Bytes::new(), end: None };
        let scanned = view.scan(family, &whole, Direction::Forward, &mut |key, value| {
            if let Some(partition) = owner(catalog, family, key) {
                let (stored, value) = (all.entry(partition).or_default(), Bytes::copy_from_slice(value));
                match (family, key.get(8)) {
                    (Family::State, Some(&APPLIED_TAG)) => stored.applied = Some(value),
                    (Family::State, Some(..FIRST_SHARED_TAG)) => {}
                    _ => drop(stored.rows.insert((family, Bytes::copy_from_slice(key)), value)),
                }
            }
            ControlFlow::Continue(())
        });
        if scanned.is_err() {
            return BTreeMap::new();
        }
    }
    all
}

/// Returns the rows of the tables or partitions with the given IDs. Panics if the disk has failed.
pub(crate) fn rows_of(rows: &dyn Rows, family: Family, numbers: &[u64]) -> Vec<(Family, Bytes, Bytes)> {
    let (whole, mut found) = (KeyRange { start: Bytes::new(), end: None }, Vec::new());
    let view = rows.view().expect("the disk should not have failed");
    let scanned = view.scan(family, &whole, Direction::Forward, &mut |key, value| {
        if numbers.iter().any(|number| key.starts_with(&number.to_be_bytes())) {
            found.push((family, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        }
        ControlFlow::Continue(())
    });
    scanned.expect("the disk should not have failed");
    found
}

/// Returns the partition that owns a row. All keys but those of items start with the partition ID (8 bytes).
fn owner(catalog: &Catalog, family: Family, key: &[u8]) -> Option<PartitionId> {
    if family != Family::Items {
        return Some(PartitionId(u64::from_be_bytes(*key.first_chunk()?)));
    }
    let (table, position) = row_key_position(key).ok()?;
    catalog.routing().partition(table, position).map(|found| found.id)
}

/// Describes the state of every node and replica, to help debug a cluster that does not recover.
pub(crate) async fn dump_state(cluster: &Cluster) -> String {
    let mut lines = Vec::new();
    for id in cluster.nodes() {
        let Some(node) = cluster.node(id) else {
            lines.push(format!("  node {id} is not running"));
            continue;
        };
        lines.push(format!(
            "  node {id} has catalog revision {}, ready: {}",
            node.catalog().revision(),
            node.is_ready()
        ));
        for replica in node.report_of(id).await.unwrap_or_default().replicas {
            lines.push(format!("  node {id} {replica:?}"));
        }
    }
    lines.join("\n")
}
