//! `DescribeCluster`: the health verdict and one page of the cluster status.

#[cfg(test)]
mod tests;

use super::{
    cache::reuse_time,
    policies::{base_table, denied_tables, hide_tables},
};
use crate::{Administration, Health, HealthStatus};
use stator_cluster::admin::text;
use stator_dynamodb_service::handler::Rights;
use stator_item::PartitionId;
use stator_proto::{
    admin::{Partition, StatusReply, StatusRequest, Table, Verification},
    console::{self, DescribeClusterReply, DescribeClusterRequest, health::State},
};
use std::{collections::BTreeSet, mem, path::Path, sync::Arc, time::Duration};

/// Maximum number of partitions in a reply.
const PAGE_MAX: usize = 200;
/// Maximum number of verifications, of partition changes and of failing functions in a reply.
const ENTRIES_MAX: usize = 100;
const WARNINGS_MAX: usize = 30;
/// The status of a cluster with 2,000 partitions is reused for four seconds.
const REUSE_PER_PARTITION: Duration = Duration::from_millis(2);
/// A test is one request to the object store from each node, which may be billed.
const ARCHIVE_TEST_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn describe(
    admin: &Administration,
    request: DescribeClusterRequest,
    rights: Rights<'_>,
) -> DescribeClusterReply {
    let collect = async {
        let status = admin.report(StatusRequest { without_partitions: false }, ARCHIVE_TEST_INTERVAL).await;
        Arc::new(Overview::new(status, &admin.data))
    };
    let age_max = reuse_time(admin.node.catalog().partitions().count(), REUSE_PER_PARTITION);
    let overview = admin.remote.overview.get(&*admin.environment.clock, age_max, collect).await;
    DescribeClusterReply {
        tls: admin.process.is_tls,
        ..overview.page(&request, &denied_tables(&overview.tables, rights))
    }
}

/// The cluster status, prepared once for all callers.
pub(super) struct Overview {
    health: console::Health,
    /// The status without the lists below.
    status: StatusReply,
    tables: Vec<Table>,
    /// The partitions that are not retired, in the order of the pages.
    partitions: Vec<Partition>,
    verifications: Vec<Verification>,
    without_majority: BTreeSet<u64>,
}

impl Overview {
    /// `data` is the data directory that the commands in the status's warnings name.
    fn new(mut status: StatusReply, data: &Path) -> Overview {
        remove_data_option(&mut status.warnings, data);
        let health = health_to_proto(HealthStatus::of(&status, &|words| format!("`stator {words}`")));
        let mut partitions = mem::take(&mut status.partitions);
        partitions.retain(|partition| !partition.retired);
        partitions.sort_unstable_by(|left, right| page_order(left).cmp(&page_order(right)));
        status.warnings.truncate(WARNINGS_MAX);
        status.failing_functions.truncate(ENTRIES_MAX);
        if let Some(balance) = &mut status.balance {
            balance.changes.truncate(ENTRIES_MAX);
        }
        Overview {
            health,
            partitions,
            tables: mem::take(&mut status.tables),
            verifications: mem::take(&mut status.verifications),
            without_majority: mem::take(&mut status.without_majority).into_iter().collect(),
            status,
        }
    }

    /// Builds the reply for a caller who may not describe the tables in `denied`.
    fn page(&self, request: &DescribeClusterRequest, denied: &BTreeSet<String>) -> DescribeClusterReply {
        let has_table = |name: &str| request.table.is_empty() || base_table(name) == request.table;
        let has_node =
            |partition: &Partition| request.node == 0 || partition.replicas.iter().any(|one| one.node == request.node);
        let selected = self.partitions.iter().filter(|partition| has_table(&partition.table) && has_node(partition));
        let page = selected.clone().skip(request.offset as usize).take(PAGE_MAX.min(request.limit as usize));
        let names: BTreeSet<&str> =
            page.clone().map(|partition| base_table(&partition.table)).chain([request.table.as_str()]).collect();
        let groups = [PartitionId::CATALOG.0].into_iter().chain(page.clone().map(|partition| partition.id));
        let verifications = self.verifications.iter().filter(|verification| has_table(&verification.table));
        let mut status = StatusReply {
            partitions: page.cloned().collect(),
            tables: self.tables.iter().filter(|table| names.contains(table.name.as_str())).cloned().collect(),
            verifications: verifications.take(ENTRIES_MAX).cloned().collect(),
            without_majority: groups.filter(|id| self.without_majority.contains(id)).collect(),
            ..self.status.clone()
        };
        hide_tables(&mut status, denied);
        // Only the name of a system table can contain a colon.
        let allowed = self.tables.iter().filter(|table| !table.name.contains(':') && !denied.contains(&table.name));
        DescribeClusterReply {
            health: Some(self.health.clone()),
            status: Some(status),
            selected_partitions: selected.count() as u64,
            partitions: self.partitions.len() as u64,
            tables: allowed.clone().count() as u64,
            items: allowed.clone().map(|table| table.items).sum(),
            bytes: allowed.map(|table| table.bytes).sum(),
            ..DescribeClusterReply::default()
        }
    }
}

/// Orders partitions by table name and token. Those of deleted tables have no name, and come last.
fn page_order(partition: &Partition) -> (bool, &str, u64, u64) {
    (partition.table.is_empty(), partition.table.as_str(), partition.table_id, partition.first_token)
}

/// Removes `--data DIRECTORY` from suggested commands, because the caller is usually not on this node's machine.
fn remove_data_option(warnings: &mut [String], data: &Path) {
    let command = text::command("", data);
    let Some(option) = command.strip_prefix("`stator ") else { return };
    for warning in warnings {
        *warning = warning.replace(option, "`");
    }
}

fn health_to_proto(HealthStatus { health, summary, mut warnings }: HealthStatus) -> console::Health {
    let state = match health {
        Health::Healthy => State::Healthy,
        Health::Unknown => State::Unknown,
        Health::Degraded => State::Degraded,
        Health::Unavailable => State::Unavailable,
    };
    if warnings.len() > WARNINGS_MAX {
        let omitted = warnings.split_off(WARNINGS_MAX - 1).len();
        warnings.push(format!("there are {omitted} more warnings: `stator status` lists them all"));
    }
    console::Health { state: state.into(), summary, warnings }
}
