//! Partitions that a restore or an import builds from files (`docs/design/archive.md`). Such a partition starts with
//! one voter, which ingests its rows without the Raft log. It gets its other replicas only afterwards, so their
//! snapshots are complete.

use super::layout::{SharedFiles, builders};
use crate::{
    AcceleratorView, Catalog, Member, Outcome, PartitionDescription, Role,
    archive::{RestoreProgress, finish_restore},
    placement::{REPLICAS_MAX, ReplicaPlacer},
    voters,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, PartitionId, TableId};
use stator_mutants::{Mutant, is};
use std::{collections::BTreeMap, sync::Arc};

/// The progress of building one partition. A later report compares greater than an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Build {
    /// Whether the rows and their counts are durable on the partition's only voter.
    pub is_complete: bool,
    /// The number of items written.
    pub items: u64,
    /// The stored size of those items, in bytes.
    pub bytes: u64,
    /// The bytes of changes that a restore has read from the archive. They are sorted before the first item is written.
    pub changes_bytes: u64,
    /// How often the partition's tokens have had to be built again. The catalog counts this, and ignores it in reports.
    pub replacements: u32,
}

/// The builds of all partitions of one table.
pub type Builds = BTreeMap<PartitionId, Build>;

/// A step of a restore or import that builds its partitions. Each is ignored once the table has no builds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BuildChange {
    /// Saves a partition's progress, if it is ahead of the saved one.
    Report {
        /// The partition that is being built.
        partition: PartitionId,
        /// Its progress.
        build: Build,
        /// See [`RestoreProgress::bytes_expected`].
        bytes_expected: u64,
    },
    /// Replaces a partition that cannot get its voters by an empty one with a new id. If too few nodes respond to
    /// replicate any partition, the whole restore continues through the Raft log instead.
    Replace {
        /// The partition to replace.
        partition: PartitionId,
        /// The unresponsive nodes.
        avoid: Vec<NodeId>,
    },
    /// Completes the restore, if every partition is built and has its voters.
    Finish,
}

/// Returns the builds of a table's partitions, or `None` unless a running restore or import builds them.
pub fn builds(catalog: &Catalog, table: TableId) -> Option<&Builds> {
    catalog.per_table.builds.get(&table).map(|builds| &**builds)
}

/// Returns whether the partition's only voter is still ingesting its rows. Its members must not change meanwhile.
pub fn is_building(catalog: &Catalog, partition: PartitionId) -> bool {
    let build = catalog.partition(partition).and_then(|known| builds(catalog, known.table)?.get(&partition));
    build.is_some_and(|build| !build.is_complete)
}

/// Returns the partitions of a table with builds that are still being built or lack voters.
pub fn unfinished_partitions(catalog: &Catalog, table: TableId) -> impl Iterator<Item = &Arc<PartitionDescription>> {
    // In a smaller cluster, every new partition starts with one voter.
    let needs_voters = storage_nodes(catalog, &[]).len() >= REPLICAS_MAX && !is(Mutant::FinishRestoreWithOneVoter);
    builds(catalog, table).into_iter().flatten().filter_map(move |(id, build)| {
        let partition = catalog.partition(*id)?;
        (!build.is_complete || needs_voters && voters(&partition.members).count() < REPLICAS_MAX).then_some(partition)
    })
}

/// Returns whether a partition with one voter can get all its voters without the nodes in `avoid`.
pub fn can_replicate(catalog: &Catalog, avoid: &[NodeId]) -> bool {
    storage_nodes(catalog, avoid).len() >= REPLICAS_MAX || storage_nodes(catalog, &[]).len() < REPLICAS_MAX
}

fn storage_nodes(catalog: &Catalog, avoid: &[NodeId]) -> Vec<NodeId> {
    AcceleratorView(catalog).storage_nodes().map(|node| node.id).filter(|node| !avoid.contains(node)).collect()
}

/// Gives each partition of a table that was just created a single voter and a build, if the cluster can complete them.
pub(super) fn start_builds(catalog: &mut Catalog, table: TableId, shared: &[SharedFiles], avoid: &[NodeId]) {
    if can_replicate(catalog, avoid) {
        let partitions: Vec<_> = catalog.routing().partitions(table).cloned().collect();
        let (builders, first) = (builders(&partitions, shared, storage_nodes(catalog, avoid).len()), table.0);
        let start = |(former, builder): (&Arc<PartitionDescription>, usize)| {
            (start_build(catalog, former, first + builder as u64, avoid), Build::default())
        };
        let builds = partitions.iter().zip(builders).map(start).collect();
        catalog.per_table.builds.insert(table, Arc::new(builds));
    }
}

/// Replaces `former` by a partition with one voter, and returns its id. Consecutive values of `turn` choose different
/// nodes.
fn start_build(catalog: &mut Catalog, former: &PartitionDescription, turn: u64, avoid: &[NodeId]) -> PartitionId {
    let nodes = storage_nodes(catalog, avoid);
    if nodes.len() < REPLICAS_MAX {
        return replace(catalog, former, avoid);
    }
    catalog.placement.remove_partition(former.id);
    catalog.last_ids.partition.0 += 1;
    catalog.last_ids.replica.0 += 1;
    let id = catalog.last_ids.partition;
    // Take the nodes in turn, because choosing the emptiest would give all builds to a node that has just joined.
    let node = nodes[(turn % nodes.len() as u64) as usize];
    let members = vec![Member { replica: catalog.last_ids.replica, node, role: Role::Voter }];
    let partition = Arc::new(PartitionDescription { id, epoch: 1, members, ..*former });
    catalog.derived.routing.put(&partition);
    catalog.placement.insert_partition(partition);
    id
}

/// Replaces `former` by a partition that is placed like that of any new table, and returns its id.
fn replace(catalog: &mut Catalog, former: &PartitionDescription, avoid: &[NodeId]) -> PartitionId {
    catalog.placement.remove_partition(former.id);
    ReplicaPlacer::of(catalog, avoid).add_partition(catalog, former.table, former.span, former.id.0);
    catalog.last_ids.partition
}

/// Makes the restore start again through the Raft log, which needs only a majority of each partition's voters. The
/// finished partitions are kept: they are sealed, so they ignore the items that they are sent.
fn end_builds(catalog: &mut Catalog, table: TableId, avoid: &[NodeId]) {
    replace_unfinished(catalog, table, avoid);
    set_progress(catalog, table, RestoreProgress::default());
}

/// Drops the table's builds, and replaces its unfinished partitions by empty ones that have all their voters.
pub(super) fn replace_unfinished(catalog: &mut Catalog, table: TableId, avoid: &[NodeId]) {
    for former in unfinished_partitions(catalog, table).cloned().collect::<Vec<_>>() {
        replace(catalog, &former, avoid);
    }
    catalog.per_table.builds.remove(&table);
}

/// Makes all restores continue through the Raft log, because a recovered catalog may have missed steps of their builds.
pub(crate) fn end_all_builds(catalog: &mut Catalog) {
    for table in catalog.per_table.builds.keys().copied().collect::<Vec<_>>() {
        end_builds(catalog, table, &[]);
    }
}

fn set_progress(catalog: &mut Catalog, table: TableId, progress: RestoreProgress) {
    if let Some(restore) = Arc::make_mut(&mut catalog.archive).restores.get_mut(&table) {
        Arc::make_mut(restore).progress = progress;
    }
}

impl BuildChange {
    /// Applies the step to the builds of `table`. Call this only while a catalog change is being applied.
    pub fn apply(self, catalog: &mut Catalog, table: TableId) -> Outcome {
        let Some(mut builds) = builds(catalog, table).cloned() else { return Outcome::Unchanged };
        let mut progress = catalog.archive.restore(table).map(|restore| restore.progress.clone()).unwrap_or_default();
        match self {
            BuildChange::Report { partition, build, bytes_expected } => {
                let Some(saved) = builds.get_mut(&partition) else { return Outcome::Unchanged };
                let build = Build { replacements: saved.replacements, ..build };
                if saved.is_complete || *saved >= build {
                    return Outcome::Unchanged;
                }
                (*saved, progress.bytes_expected) = (build, bytes_expected);
            }
            BuildChange::Replace { partition, avoid } => {
                let former = unfinished_partitions(catalog, table).find(|former| former.id == partition).cloned();
                let Some(former) = former else { return Outcome::Unchanged };
                if !can_replicate(catalog, &avoid) {
                    end_builds(catalog, table, &avoid);
                    return Outcome::Done;
                }
                let replacements = builds.remove(&partition).map_or(0, |build| build.replacements.saturating_add(1));
                let turn = catalog.last_ids.partition.0;
                builds.insert(start_build(catalog, &former, turn, &avoid), Build { replacements, ..Build::default() });
            }
            BuildChange::Finish if unfinished_partitions(catalog, table).next().is_some() => return Outcome::Unchanged,
            BuildChange::Finish => return finish_restore(catalog, table),
        }
        progress.items = builds.values().map(|build| build.items).fold(0, u64::saturating_add);
        progress.bytes = builds.values().map(|build| build.bytes).fold(0, u64::saturating_add);
        set_progress(catalog, table, progress);
        catalog.per_table.builds.insert(table, Arc::new(builds));
        Outcome::Done
    }
}
