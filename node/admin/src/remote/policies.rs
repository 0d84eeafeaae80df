//! Authorizes admin calls, and removes the tables that the caller may not describe from their replies.

use super::{operations::Operation, read};
use stator_aws::{Error, arn::Owner};
use stator_catalog::Catalog;
use stator_dynamodb_model::api::ApiError;
use stator_dynamodb_service::handler::Rights;
use stator_gateway::{ANY_RESOURCE, Action, Allowed, Call, Resource, find_tag};
use stator_proto::{
    admin::{
        AccelerateTableRequest, InsightsRequest, ListConflictsRequest, MergeTableRequest, SplitTableRequest,
        StatusReply, Table, TailRequest,
    },
    console::{DescribeTableBackupsRequest, DescribeTableRestoreRequest, GetHeatMapRequest},
};
use std::collections::BTreeSet;

/// The table of an admin call. Its resource-based policy does not apply, because that covers only DynamoDB's actions.
pub(super) struct NamedTable<'a>(pub &'a str);

impl Resource for NamedTable<'_> {
    fn arn(&self, owner: &Owner) -> String {
        owner.table_arn(self.0)
    }

    fn tag<'a>(&'a self, catalog: &'a Catalog, key: &str) -> Option<&'a str> {
        find_tag(&catalog.table(self.0)?.tags, key)
    }
}

/// Authorizes the `stator:` action of a call, on its table or on `*`.
pub(super) fn authorize(action: Action<'_>, operation: Operation, call: &Call<'_>) -> Result<Allowed, Error> {
    match table_of(operation, &call.admitted()?.body.bytes).map_err(|_| Error::Serialization(None))? {
        Some(table) => call.authorize(action, &NamedTable(&table)),
        None => call.authorize(action, &ANY_RESOURCE),
    }
}

/// Returns the table that a call names, or `None` for a call on the whole cluster.
fn table_of(operation: Operation, body: &[u8]) -> Result<Option<String>, ApiError> {
    Ok(Some(match operation {
        Operation::AccelerateTable => read::<AccelerateTableRequest>(body)?.table,
        Operation::DescribeTableBackups => read::<DescribeTableBackupsRequest>(body)?.table,
        Operation::DescribeTableRestore => read::<DescribeTableRestoreRequest>(body)?.table,
        Operation::GetHeatMap => read::<GetHeatMapRequest>(body)?.table,
        Operation::Insights => read::<InsightsRequest>(body)?.table,
        Operation::ListConflicts => read::<ListConflictsRequest>(body)?.table,
        Operation::MergeTable => read::<MergeTableRequest>(body)?.table,
        Operation::SplitTable => read::<SplitTableRequest>(body)?.table,
        Operation::Tail => read::<TailRequest>(body)?.table,
        Operation::AddFaults
        | Operation::ClearFaults
        | Operation::DescribeCluster
        | Operation::FindLogs
        | Operation::GetMetrics
        | Operation::GetUsage
        | Operation::HoldNodes
        | Operation::ListFaults
        | Operation::ListMappingLags
        | Operation::ListNodes
        | Operation::ListRegions
        | Operation::ListTables
        | Operation::RemoveNode
        | Operation::Status => return Ok(None),
    }))
}

/// Runs `read` if `check` passes, and checks again afterwards, because the read may have refreshed this node's copy of
/// the catalog and thus loaded the resource policy of a new table.
pub(super) async fn checked<T>(
    check: impl Fn() -> Result<(), ApiError>,
    read: impl Future<Output = T>,
) -> Result<T, ApiError> {
    check()?;
    let outcome = read.await;
    check()?;
    Ok(outcome)
}

pub(super) fn may_describe(rights: Rights<'_>, table: &str) -> bool {
    rights.allows_table("DescribeTable", table)
}

/// Returns the names of the tables on which the caller may not call `DescribeTable`.
pub(super) fn denied_tables(tables: &[Table], rights: Rights<'_>) -> BTreeSet<String> {
    tables.iter().filter(|table| !may_describe(rights, &table.name)).map(|table| table.name.clone()).collect()
}

/// Removes the tables in `denied` from the cluster status. Their partitions stay, with zeroed sizes, because the
/// cluster's health depends on them.
pub(super) fn hide_tables(status: &mut StatusReply, denied: &BTreeSet<String>) {
    status.tables.retain(|table| !denied.contains(&table.name));
    status.verifications.retain(|verification| !denied.contains(&verification.table));
    let is_denied = |name: &str| denied.contains(base_table(name));
    for partition in status.partitions.iter_mut().filter(|partition| is_denied(&partition.table)) {
        (partition.items, partition.bytes) = (0, 0);
    }
    let changes = status.balance.iter_mut().flat_map(|balance| &mut balance.changes);
    for change in changes.filter(|change| is_denied(&change.table)) {
        (change.bytes_done, change.bytes_total) = (0, 0);
    }
}

/// Returns `TABLE` for a name of the form `TABLE` or `TABLE/INDEX`.
pub(super) fn base_table(name: &str) -> &str {
    name.split_once('/').map_or(name, |(table, _)| table)
}
