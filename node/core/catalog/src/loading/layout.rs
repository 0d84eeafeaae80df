//! Chooses the partitions of a restored or imported table, and the nodes that build them.

use crate::{Catalog, PartitionDescription, Throughput, placement::ReplicaPlacer};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, TableId};
use std::{collections::BTreeMap, sync::Arc};

/// The share of a restore's files that may be read by more than one builder, in thousandths.
const REREAD_PERMILLE_MAX: u64 = 150;

/// What the items of a new table need. The numbers are minimums, so a table that was backed up on a single node gets
/// more partitions in a cluster if its capacity asks for them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Layout {
    /// The least number of the table's own partitions.
    pub partitions_min: u64,
    /// The least number of partitions of each global index, by name.
    pub index_partitions_min: BTreeMap<String, u64>,
    /// The files that cannot be read in parts.
    pub shared_files: Vec<SharedFiles>,
}

/// Archive files that every builder of some of their tokens must read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SharedFiles {
    /// The lowest token.
    pub first_token: u64,
    /// The highest token.
    pub last_token: u64,
    /// Their share of the restore's files, in thousandths.
    pub permille: u32,
}

/// Gives a table or index that has no items yet `count` new partitions, if it has fewer. Returns whether it had.
pub(super) fn grow(catalog: &mut Catalog, table: TableId, count: u64, avoid: &[NodeId]) -> bool {
    let is_too_small = (catalog.routing().partitions(table).count() as u64) < count;
    if is_too_small {
        catalog.remove_partitions(table);
        let mut placer = ReplicaPlacer::of(catalog, avoid);
        catalog.place_partitions(table, Throughput::default(), Some(count), &mut placer);
    }
    is_too_small
}

/// Returns the number of each partition's builder. A builder gets adjacent partitions, and reads their files once.
/// There are fewer than `nodes` builders if that many would read too much twice.
pub(super) fn builders(partitions: &[Arc<PartitionDescription>], shared: &[SharedFiles], nodes: usize) -> Vec<usize> {
    let builder = |position: usize, builders: usize| position * builders / partitions.len();
    let reread_permille = |builders: usize| -> u64 {
        let starts = (1..partitions.len()).filter(|next| builder(*next, builders) != builder(next - 1, builders));
        let cut = |token: u64| shared.iter().filter(move |one| one.first_token < token && token <= one.last_token);
        starts.flat_map(|start| cut(partitions[start].span.first.token().0)).map(|one| u64::from(one.permille)).sum()
    };
    let most = nodes.min(partitions.len());
    let builders = (2..=most).rfind(|builders| reread_permille(*builders) <= REREAD_PERMILLE_MAX).unwrap_or(1);
    (0..partitions.len()).map(|position| builder(position, builders)).collect()
}
