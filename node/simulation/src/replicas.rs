//! Replicas of a partition must be the same, row by row, once they have applied the same.
//!
//! Rows are taken straight from the nodes' stores, all of them, and the beginning of its key says whose a row is. Nothing here asks the
//! product where a partition's rows lie: a range that its snapshots forget would be forgotten here, too.

use crate::cluster::Cluster;
use bytes::Bytes;
use stator_catalog::{Catalog, Member, PartitionDescription, learners, voters};
use stator_cluster::ReplicaDigest;
use stator_environment::{Direction, DiskError, Family, KeyRange, Rows};
use stator_item::{NodeId, PartitionId};
use stator_replica::{check_stored, check_stored_indexes, stored_partitions};
use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

/// In the family `State` a tag follows the partition. This one is of the applied position.
const APPLIED_TAG: u8 = 0;
/// Rows with lower tags a replica keeps for itself.
const FIRST_SHARED_TAG: u8 = 16;

/// What a node has stored of a partition.
#[derive(Default)]
struct Stored {
    /// `None`: nothing yet, or a snapshot is being installed.
    applied: Option<Bytes>,
    rows: BTreeMap<(Family, Bytes), Bytes>,
}

/// Where the replicas of partitions differ, as the newest catalog that a node knows has them.
#[derive(Default)]
pub struct Comparison {
    /// Between replicas that have applied the same entries: no waiting excuses these.
    pub diverged: Vec<String>,
    /// Between replicas of which one is behind.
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
        // A node whose joining was broken off has no machine.
        let take = |node| Some((node, stores.get_mut(&node)?.remove(&partition.id).unwrap_or_default()));
        let replicas: Vec<(NodeId, Stored)> =
            partition.members.iter().map(|member| member.node).filter_map(take).collect();
        for (at, (one, ours)) in replicas.iter().enumerate() {
            for (other, theirs) in &replicas[..at] {
                let Some((family, key)) = first_difference(ours, theirs) else { continue };
                let is_level = ours.applied.is_some() && ours.applied == theirs.applied;
                let (id, key) = (partition.id, &key[..]);
                let said = format!("of partition {id} nodes {other} and {one} differ in {family:?} at row {key:02x?}");
                if is_level { found.diverged.push(said) } else { found.lagging.push(said) }
            }
        }
    }
    found
}

/// All differences: those of rows, of the digests that nodes show operators, which cover the catalog as well, and of members.
pub fn differences(cluster: &Cluster) -> Vec<String> {
    let Comparison { diverged, lagging } = compare(cluster);
    [diverged, lagging, differing_states(cluster), differing_members(cluster)].concat()
}

/// What `stator check` would find in the rows of each node. Replicas may be equal and all wrong: in their counters, local indexes, order of
/// expiry or change log, or in the entries of a global index.
pub fn damage(cluster: &Cluster) -> Vec<String> {
    let of_node = |rows: &Arc<dyn Rows>| {
        let mut found = Vec::new();
        for partition in stored_partitions(&**rows)? {
            if let stator_replica::Stored::Whole { checked, .. } = check_stored(rows, partition)? {
                found.extend(checked.findings.iter().map(|finding| format!("partition {partition}: {finding}")));
            }
        }
        found.extend(check_stored_indexes(rows)?.into_iter().flat_map(|index| index.compared.checked.findings));
        Ok(found)
    };
    let sound = cluster.nodes().into_iter().filter(|id| !cluster.has_failed_disk(*id));
    let found = sound.filter_map(|id| Some((id, of_node(&cluster.rows(id)?))));
    let told = |(id, found): (NodeId, Result<Vec<String>, DiskError>)| {
        let findings = found.unwrap_or_else(|error| vec![error.to_string()]);
        findings.into_iter().map(move |finding| format!("node {id}: {finding}"))
    };
    found.flat_map(told).collect()
}

/// Where two replicas differ though they have applied the same entries.
fn differing_states(cluster: &Cluster) -> Vec<String> {
    let mut known: BTreeMap<(PartitionId, u64), (NodeId, u128)> = BTreeMap::new();
    let mut found = Vec::new();
    for (id, node) in cluster.nodes().into_iter().filter_map(|id| Some((id, cluster.node(id)?))) {
        // A disk that fails has stopped its node, or is about to.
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

/// Groups that have other members than the catalog says, which has no plan for them. Nothing would ever mend that.
pub fn differing_members(cluster: &Cluster) -> Vec<String> {
    let catalog = cluster.newest_catalog().unwrap_or_default();
    let unplanned = catalog.partitions().filter(|partition| catalog.plan(partition.id).is_none());
    unplanned.filter_map(|partition| other_members(cluster, partition.id, &partition.members)).collect()
}

/// What is broken, if the newest leader of the partition has other members than these. Without a leader nothing is known.
pub(crate) fn other_members(cluster: &Cluster, partition: PartitionId, members: &[Member]) -> Option<String> {
    let groups = cluster.nodes().into_iter().filter_map(|id| cluster.node(id)?.places().group(partition));
    let leaders = groups.filter(|group| group.leadership().borrow().leads);
    let found = leaders.max_by_key(|group| group.leadership().borrow().term)?.members();
    let is_same =
        !found.changing && found.voters == voters(members).collect() && found.learners == learners(members).collect();
    (!is_same).then(|| format!("the group of partition {partition} has {found:?}, not {members:?}"))
}

/// Those of tables and indexes.
pub(crate) fn partitions(catalog: &Catalog) -> impl Iterator<Item = &Arc<PartitionDescription>> {
    catalog.partitions().filter(|partition| partition.id != PartitionId::CATALOG)
}

fn first_difference<'a>(ours: &'a Stored, theirs: &'a Stored) -> Option<&'a (Family, Bytes)> {
    let changed = ours.rows.iter().find(|(row, value)| theirs.rows.get(row) != Some(value)).map(|(row, _)| row);
    changed.or_else(|| theirs.rows.keys().find(|row| !ours.rows.contains_key(row)))
}

/// All that a node has stored, by partition. Nothing if its disk has failed.
fn stored(cluster: &Cluster, node: NodeId, catalog: &Catalog) -> BTreeMap<PartitionId, Stored> {
    let mut all: BTreeMap<PartitionId, Stored> = BTreeMap::new();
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

/// The rows of these tables or partitions, on a disk that is sound.
pub(crate) fn rows_of(rows: &dyn Rows, family: Family, numbers: &[u64]) -> Vec<(Family, Bytes, Bytes)> {
    let (whole, mut found) = (KeyRange { start: Bytes::new(), end: None }, Vec::new());
    let view = rows.view().expect("the disk is sound");
    let scanned = view.scan(family, &whole, Direction::Forward, &mut |key, value| {
        if numbers.iter().any(|number| key.starts_with(&number.to_be_bytes())) {
            found.push((family, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        }
        ControlFlow::Continue(())
    });
    scanned.expect("the disk is sound");
    found
}

/// Keys of items begin with table (8 bytes), index number (2) and token (8); all others with their partition (8).
fn owner(catalog: &Catalog, family: Family, key: &[u8]) -> Option<PartitionId> {
    let number = |at: usize| Some(u64::from_be_bytes(*key.get(at..)?.first_chunk()?));
    if family != Family::Items {
        return number(0).map(PartitionId);
    }
    let (table, token) = (number(0)?, number(10)?);
    let mut of_table = partitions(catalog).filter(|partition| partition.table.0 == table);
    of_table
        .find(|partition| (partition.tokens.first.0..=partition.tokens.last.0).contains(&token))
        .map(|found| found.id)
}
