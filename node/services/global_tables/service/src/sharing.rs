//! Exchanges a global table's metadata between two regions. Contains both the sending and the receiving side.

use crate::messages::{Answer, Message, SharedTable};
use futures::future::try_join_all;
use stator_catalog::{Catalog, Change, GlobalTable, GlobalTableChange, TableDescription, TableStatus, global_table};
use stator_cluster::Node;
use stator_item::{RegionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Timeout for another region's response. The region may have to create a table first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a catalog change. Two such timeouts plus [`REFRESH_TIMEOUT`] and [`READY_TIMEOUT`] fit in
/// [`RESPONSE_TIMEOUT`], so that the sender receives a refusal instead of timing out.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for bringing this node's copy of the catalog up to date.
pub(crate) const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for a table to become `ACTIVE` again, so that the rest of another region's update can be applied.
const READY_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why sharing a table's metadata with another region failed. The caller should retry.
#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    #[error(transparent)]
    Region(#[from] stator_environment::RegionError),
    #[error("the remote region refused the request: {0}")]
    Refused(String),
    #[error("cannot decode the region's response: {0}")]
    Answer(#[from] stator_format::FormatError),
    #[error("cannot save the remote region's response in this cluster's metadata: {0}")]
    Change(#[from] stator_cluster::ChangeError),
}

/// Sends the local view of a global table to a region, and merges that region's view into the catalog.
pub async fn share(
    node: &Node,
    to: RegionId,
    description: &TableDescription,
    global: GlobalTable,
) -> Result<(), ShareError> {
    let partitions = partition_counts(&node.catalog(), description);
    let own = SharedTable { description: description.clone(), global, partitions };
    match call(node, to, &Message::Share(Box::new(own.clone()))).await? {
        Answer::Shared(Some(global)) => Ok(merge_remote_view(node, SharedTable { global, ..own }).await?),
        Answer::Shared(None) => Err(ShareError::Refused("the table does not exist in the remote region".to_owned())),
        other => Err(unexpected(other)),
    }
}

fn partition_counts(catalog: &Catalog, table: &TableDescription) -> BTreeMap<TableId, u64> {
    let ids = table.global_indexes.iter().map(|index| index.id).chain([table.id]);
    ids.map(|id| (id, catalog.routing().partitions(id).count() as u64)).collect()
}

/// Exchanges a table's metadata with every region that receives its writes, including regions that this node discovers
/// only through the responses.
///
/// After `Ok`, this node's catalog has every change of the table's replicas and settings that any of these regions
/// acknowledged before the call. Fails as soon as one region fails.
pub async fn share_with_all(node: &Node, table: TableId) -> Result<(), ShareError> {
    let mut contacted = BTreeSet::new();
    loop {
        let catalog = node.catalog();
        let regions = catalog.regions();
        let (Some(own), Some(global), Some(description)) =
            (regions.own(), regions.table(table), catalog.table_by_id(table))
        else {
            return Ok(());
        };
        let remaining: Vec<RegionId> = global.receivers(own).filter(|region| contacted.insert(*region)).collect();
        if remaining.is_empty() {
            return Ok(());
        }
        try_join_all(remaining.into_iter().map(|to| share(node, to, description, GlobalTable::clone(global)))).await?;
    }
}

pub(crate) async fn call(node: &Node, to: RegionId, message: &Message) -> Result<Answer, ShareError> {
    let body = stator_format::encode(message, 1_024).into();
    Ok(stator_format::decode(&node.regions().call(to, body, RESPONSE_TIMEOUT).await?)?)
}

/// Converts a refusal, or a response that does not match the request, into an error.
pub(crate) fn unexpected(answer: Answer) -> ShareError {
    match answer {
        Answer::Refused(reason) => ShareError::Refused(reason),
        other => ShareError::Refused(format!("unexpected response: {other:?}")),
    }
}

pub(crate) fn catalog_unavailable() -> Answer {
    Answer::Refused("the remote region's catalog is unavailable".to_owned())
}

/// Merges another region's view of a global table into the catalog, and responds with the resulting local view.
pub(crate) async fn answer(node: &Node, shared: SharedTable) -> Answer {
    // Refresh the catalog first. The response must be up to date, because the sender deletes data based on it.
    if node.fresh_catalog(node.deadline(REFRESH_TIMEOUT)).await.is_none() {
        return catalog_unavailable();
    }
    let group = shared.global.group;
    if let Err(error) = merge_remote_view(node, shared.clone()).await {
        return Answer::Refused(error.to_string());
    }
    // A fully backfilled replica becomes ACTIVE only after it has enabled its stream. Wait until it is ACTIVE, and then
    // apply the other region's metadata update again, so that the region does not have to resend it.
    if global_table::needs_merge(&node.catalog(), &shared.global) {
        let is_ready = |catalog: &Catalog| {
            let table = global_table::table_of(catalog, group).and_then(|(table, _)| catalog.table_by_id(table));
            table.is_none_or(|table| table.status == TableStatus::Active)
        };
        if node.wait_for_catalog(is_ready, node.deadline(READY_TIMEOUT)).await
            && let Err(error) = merge_remote_view(node, shared).await
        {
            return Answer::Refused(error.to_string());
        }
    }
    Answer::Shared(global_table::known_group(&node.catalog(), group))
}

/// Merges another region's view of a global table into the catalog. Regions repeat their messages, so a change is
/// proposed only if the view contains new information.
async fn merge_remote_view(node: &Node, shared: SharedTable) -> Result<(), stator_cluster::ChangeError> {
    let SharedTable { description, global: known, partitions: source_partitions } = shared;
    if !global_table::needs_merge(&node.catalog(), &known) {
        return Ok(());
    }
    let description = Box::new(description);
    let change =
        GlobalTableChange::MergeReplicas { known, description, source_partitions, partitions: None, avoid: Vec::new() };
    node.change(Change::GlobalTable(Box::new(change)), node.deadline(CHANGE_TIMEOUT)).await.map(|_| ())
}
