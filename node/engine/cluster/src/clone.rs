//! `stator clone`: turns a node that runs on a copy of a data directory, and reaches no other node, into a new cluster.
//!
//! A clone is made from one node because copies of several nodes are never taken at the same instant, and Raft is
//! not safe when its members go back to different times.

use crate::{
    error::ChangeError,
    node::Node,
    recovery::{Plan, RecoveryError},
};
use stator_catalog::{Catalog, Change, Resizes, clone::NewIdentity};
use stator_commands::{
    Refusal,
    archive::{MoveChain, RetainChains},
};
use stator_item::TableId;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Timeout of one step of cloning. It is long because partitions must replay their logs first.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// Why a clone cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum CloneError {
    #[error("this node has no replica of the catalog: clone the data directory of another node")]
    NoCatalog,
    #[error(
        "this node is missing partitions of these tables: {}. A clone needs a node with a replica of every partition. \
         If there is none, start an empty cluster and fill it with `stator archive restore`",
        .0.join(", ")
    )]
    Incomplete(Vec<String>),
    #[error("table {table} cannot be detached from the original cluster's archive: {refusal}")]
    Archive { table: String, refusal: Refusal },
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error(transparent)]
    Change(#[from] ChangeError),
}

/// Makes this node the only voter of every Raft group. Call it while [`Node::start`] waits for a majority.
pub async fn take_over_groups(node: &Node) -> Result<(), CloneError> {
    let plan = match Plan::compute(node).await {
        Err(RecoveryError::NotNeeded) => return Ok(()),
        Err(RecoveryError::NoCatalog) => return Err(CloneError::NoCatalog),
        plan => plan?,
    };
    if !plan.incomplete_tables.is_empty() {
        return Err(CloneError::Incomplete(plan.incomplete_tables.into_iter().collect()));
    }
    let others = plan.record.lost.clone();
    plan.execute(node, &others).await?;
    Ok(())
}

/// Removes all other nodes and gives the cluster its new identity. Call it after the node has started, and before any
/// background job runs. Returns the catalog as it was before the change of identity.
pub async fn reset_identity(node: &Node, identity: NewIdentity) -> Result<Arc<Catalog>, CloneError> {
    let others: Vec<_> = node.catalog().joined_nodes().map(|other| other.id).filter(|id| *id != node.id()).collect();
    for id in others {
        node.change(Change::RemoveNode { id }, node.deadline(STEP_TIMEOUT)).await?;
    }
    let original = node.catalog();
    // Stop archiving for the original cluster's backups. The clone forgets those backups, so its partitions would
    // otherwise retain change records for them forever.
    for table in original.tables().filter(|table| original.archive.chains_of(table.id).next().is_some()) {
        let released = release_chains(node, &original, table.id).await;
        released.map_err(|refusal| CloneError::Archive { table: table.name.clone(), refusal })?;
    }
    node.change(Change::ResetIdentity(identity), node.deadline(STEP_TIMEOUT)).await?;
    Ok(original)
}

/// Ends all backup chains in the table's partitions, including retired ones and the successors of a pending plan.
async fn release_chains(node: &Node, catalog: &Catalog, table: TableId) -> Result<(), Refusal> {
    let (client, deadline) = (node.partition_client(), || node.deadline(STEP_TIMEOUT));
    let release = RetainChains { last: catalog.archive.last_chain, chains: BTreeSet::new() };
    let partitions = catalog.routing().partitions(table).chain(Resizes(catalog).retired(table));
    let mut pending: BTreeSet<_> = partitions.map(|partition| partition.id).collect();
    while let Some(partition) = pending.pop_first() {
        match client.ask_partition(partition, release.clone(), deadline()).await {
            Ok(_) | Err(Refusal::NoSuchTable) => continue,
            Err(Refusal::Retired { successors }) => pending.extend(successors.iter().map(|successor| successor.id)),
            Err(refusal) => return Err(refusal),
        }
        for chain in catalog.archive.chains_of(table) {
            match client.ask_partition(partition, MoveChain::End { chain: chain.id }, deadline()).await {
                Ok(_) | Err(Refusal::NoSuchTable | Refusal::Retired { .. }) => {}
                Err(refusal) => return Err(refusal),
            }
        }
    }
    Ok(())
}
