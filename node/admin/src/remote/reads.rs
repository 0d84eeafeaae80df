//! The reads that need further permissions, or share their results between callers.

use super::{
    cache::reuse_time,
    policies::{NamedTable, checked, denied_tables, hide_tables, may_describe},
    status_to_api_error,
};
use crate::{
    Administration,
    health::{ClusterHealth, cluster_health},
    socket,
};
use futures::FutureExt;
use stator_backup_service::admin::{Backups, tables as backups};
use stator_cluster::NoMajority;
use stator_dynamodb_model::api::ApiError;
use stator_dynamodb_service::{admin::insights::top_keys, handler::Rights};
use stator_gateway::{ANY_RESOURCE, Action, Call};
use stator_global_tables_service::admin::{conflicts, list_regions};
use stator_logs_service::authorization::authorize_search;
use stator_proto::{
    admin::{
        FindLogsReply, FindLogsRequest, InsightsReply, InsightsRequest, ListConflictsReply, ListConflictsRequest,
        ListRegionsReply, ListTablesReply, StatusReply, StatusRequest, TailReply, TailRequest,
    },
    console::{
        DescribeTableBackupsReply, DescribeTableBackupsRequest, DescribeTableRestoreReply, DescribeTableRestoreRequest,
        GetHeatMapReply, GetHeatMapRequest, ListMappingLagsReply, ListMappingLagsRequest,
    },
    usage::{GetUsageReply, GetUsageRequest, ResourceType},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The health reports read each replica's state in memory.
const HEALTH_REUSE_PER_PARTITION: Duration = Duration::from_millis(1);
/// The replication backlog takes one request to each partition of a global table, so it is reused for longer.
const BACKLOG_REUSE_PER_PARTITION: Duration = Duration::from_millis(10);

pub(super) async fn status(admin: &Administration, request: StatusRequest, rights: Rights<'_>) -> StatusReply {
    let mut status = admin.report(request, Duration::ZERO).await;
    let denied = denied_tables(&status.tables, rights);
    hide_tables(&mut status, &denied);
    status
}

pub(super) async fn insights(
    admin: &Administration,
    request: InsightsRequest,
    rights: Rights<'_>,
) -> Result<InsightsReply, ApiError> {
    let index = Some(&*request.index).filter(|index| !index.is_empty());
    let check = || {
        rights.check_table("DescribeContributorInsights", &request.table, index)?;
        rights.check_all_items(&request.table)?;
        index.map_or(Ok(()), |index| rights.check_all_index_items(&request.table, index))
    };
    checked(check, top_keys(&admin.node, request.clone())).await?.map_err(status_to_api_error)
}

pub(super) async fn tail(
    admin: &Administration,
    request: TailRequest,
    rights: Rights<'_>,
) -> Result<Vec<TailReply>, ApiError> {
    let session = crate::open_tail(admin, request).await.map_err(status_to_api_error)?;
    let (catalog, position) = (admin.node.catalog(), session.tail.position());
    let (table, _) = catalog.stream_of(position.table, position.stream, 0).ok_or_else(ApiError::no_such_table)?;
    // Authorize the call again, because a resume token identifies its table by id and not by the name in the request.
    rights.0.authorize(Action { service: stator_audit::STATOR, name: "Tail" }, &NamedTable(&table.name))?;
    rights.check_all_records(table, position.stream)?;
    let replies = session.long_poll().await.map_err(status_to_api_error)?;
    // If the long poll returned no stream records, fail if a partition of the table has no Raft majority. The poll
    // returns before its reads time out, so an unavailable table would otherwise look idle.
    match NoMajority::of(&admin.node, |group| group.table == table.id) {
        Some(missing) if replies.iter().all(|reply| reply.records.is_empty()) => {
            Err(ApiError::Unavailable(missing.to_string()))
        }
        _ => Ok(replies),
    }
}

pub(super) async fn list_conflicts(
    admin: &Administration,
    request: ListConflictsRequest,
    rights: Rights<'_>,
) -> Result<ListConflictsReply, ApiError> {
    let check = || rights.check_all_items(&request.table);
    checked(check, conflicts::list(&admin.links, request.clone())).await?.map_err(status_to_api_error)
}

pub(super) async fn find_logs(
    admin: &Administration,
    request: FindLogsRequest,
    call: &Call<'_>,
) -> Result<FindLogsReply, ApiError> {
    let group = || stator_lambda_service::admin::current_log_group(&admin.node.catalog(), &request.function);
    authorize_search(&admin.logs, call, &group()).await?;
    let found = stator_lambda_service::admin::find_logs(&admin.node, &admin.logs, request.clone()).await;
    // Authorize again, because the search refreshes the catalog, in which the function may have another log group.
    authorize_search(&admin.logs, call, &group()).await?;
    found.map_err(status_to_api_error)
}

pub(super) async fn heat_map(
    admin: &Administration,
    request: GetHeatMapRequest,
    rights: Rights<'_>,
) -> Result<GetHeatMapReply, ApiError> {
    let check = || rights.check_table("DescribeTable", &request.table, None);
    checked(check, crate::history::heat_map(admin, request.clone())).await?.map_err(status_to_api_error)
}

pub(super) async fn table_backups(
    admin: &Arc<Administration>,
    request: DescribeTableBackupsRequest,
    rights: Rights<'_>,
) -> Result<DescribeTableBackupsReply, ApiError> {
    let service = socket::backups(admin.clone());
    let check = || rights.check_table("DescribeContinuousBackups", &request.table, None);
    checked(check, backups::describe_backups(&service, &request.table)).await?.map_err(status_to_api_error)
}

pub(super) async fn table_restore(
    admin: &Arc<Administration>,
    request: DescribeTableRestoreRequest,
    rights: Rights<'_>,
) -> Result<DescribeTableRestoreReply, ApiError> {
    let shared = admin.clone();
    let archive_failures = move || {
        let admin = shared.clone();
        async move { shared_health(&admin).await.archive_failures() }.boxed()
    };
    let service = Backups { archive_failures: Box::new(archive_failures), ..socket::backups(admin.clone()) };
    let check = || rights.check_table("DescribeTable", &request.table, None);
    checked(check, backups::describe_restore(&service, &request.table)).await?.map_err(status_to_api_error)
}

/// Lists the accelerator settings of the tables that the caller may describe.
pub(super) fn list_tables(admin: &Administration, rights: Rights<'_>) -> ListTablesReply {
    let mut tables = stator_dax_service::admin::list(&admin.node.catalog());
    tables.retain(|table| may_describe(rights, &table.name));
    ListTablesReply { tables }
}

/// Reports the usage of the tables that the caller may describe, and of all functions if the caller may list them.
pub(super) async fn usage(
    admin: &Administration,
    request: GetUsageRequest,
    rights: Rights<'_>,
) -> Result<GetUsageReply, ApiError> {
    let mut reply = admin.usage.report(&request).await.map_err(status_to_api_error)?;
    let may_list = rights.0.is_allowed(Action { service: "lambda", name: "ListFunctions" }, &ANY_RESOURCE, &());
    // Decide once for each table, which may have a row for each hour.
    let mut decisions = BTreeMap::new();
    reply.rows.retain(|row| match row.r#type() {
        ResourceType::Table => *decisions.entry(row.name.clone()).or_insert_with(|| may_describe(rights, &row.name)),
        ResourceType::Function => may_list,
    });
    Ok(reply)
}

pub(super) async fn regions(admin: &Administration) -> Result<ListRegionsReply, ApiError> {
    let catalog = admin.node.catalog();
    let partitions: usize = catalog.regions().tables().map(|(id, _)| catalog.routing().partitions(id).count()).sum();
    let age_max = reuse_time(partitions, BACKLOG_REUSE_PER_PARTITION);
    let listed = admin.remote.regions.get(&*admin.environment.clock, age_max, list_regions(&admin.links)).await;
    listed.map_err(status_to_api_error)
}

pub(super) async fn mapping_lags(
    admin: &Administration,
    request: ListMappingLagsRequest,
    rights: Rights<'_>,
) -> Result<ListMappingLagsReply, ApiError> {
    rights.0.authorize(Action { service: "lambda", name: "ListEventSourceMappings" }, &ANY_RESOURCE)?;
    let (health, catalog) = (shared_health(admin).await, admin.node.catalog());
    Ok(stator_lambda_service::admin::list_mapping_lags(&catalog, &request.function, &health.mapping_lags()))
}

/// Returns the nodes' health reports, which may have been collected for another caller.
async fn shared_health(admin: &Administration) -> Arc<ClusterHealth> {
    let age_max = reuse_time(admin.node.catalog().partitions().count(), HEALTH_REUSE_PER_PARTITION);
    let collect = async { Arc::new(cluster_health(admin, false).await) };
    admin.remote.health.get(&*admin.environment.clock, age_max, collect).await
}
