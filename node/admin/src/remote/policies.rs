//! Applies the resource policies of tables to admin calls.

use stator_dynamodb_api::ApiError;
use stator_dynamodb_service::handler::Rights;
use stator_proto::admin::{StatusReply, Table};
use std::collections::BTreeSet;

/// Requires permission for every DynamoDB read action. Policies cannot name admin calls, so a caller who is denied any
/// read action is also denied the admin calls that reveal items.
pub(super) fn check_read_access(rights: Rights<'_>, table: &str, index: Option<&str>) -> Result<(), ApiError> {
    let actions = ["GetItem", "BatchGetItem", "Query", "Scan", "PartiQLSelect"];
    actions.into_iter().try_for_each(|action| rights.check_table(action, table, index))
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
    rights.check_table("DescribeTable", table, None).is_ok()
}

/// Returns the names of the tables for which the caller is denied `DescribeTable`.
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
