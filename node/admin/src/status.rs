//! Builds the cluster status from the catalog and from the status that each live node reports.

use super::{Administration, balance, disk, health::failed_replicas, work};
use crate::{
    encryption::plain_backups_notice, function_roles::unusable_roles_notice, readiness, table_name, unrestricted_notice,
};
use futures::future::join_all;
use stator_api_gateway_model::state::Apis;
use stator_backup_service::admin::health as archive_health;
use stator_catalog::{
    AcceleratorView, Catalog, PartitionDescription, Role, TableDescription, TrustedAuthorities,
    decommission::{groups_count, is_leaving},
    resize::Resizes,
};
use stator_cloudfront_model::state::Distributions;
use stator_cluster::{Impairments, ReplicaReport, Report, admin::text};
use stator_cluster_backup_service::status as cluster_backup;
use stator_dax_service::AcceleratorStats;
use stator_global_tables_service::admin::anti_entropy;
use stator_item::{NodeId, PartitionId, TableId};
use stator_lambda_model::state::LambdaCatalog;
use stator_proto::admin::{CacheStats, Node, Partition, Replica, StatusReply, StatusRequest, Storage, Table, replica};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How long a node may be unresponsive before operators see it as down. A node that has just started or joined may need
/// a few seconds to reach its peers.
pub const NODE_DOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The liveness and reports of all nodes at one point in time.
struct ClusterSnapshot {
    alive: BTreeSet<NodeId>,
    last_seen_ago: BTreeMap<NodeId, Duration>,
    reports: BTreeMap<NodeId, Report>,
    /// For each partition, the node and the reported status of each replica.
    replicas: BTreeMap<PartitionId, Vec<(NodeId, ReplicaReport)>>,
}

fn cache_stats_to_proto(AcceleratorStats { hits, misses, entries, bytes, age_ms }: AcceleratorStats) -> CacheStats {
    CacheStats { hits, misses, entries, bytes, age_ms }
}

fn notices(admin: &Administration, catalog: &Catalog) -> Vec<String> {
    let now_ms = admin.environment.clock.wall_ms();
    let iam = unrestricted_notice(catalog).into_iter().chain(unusable_roles_notice(catalog, now_ms));
    let backups = cluster_backup::notices(catalog, &admin.archive, now_ms);
    let notices =
        iam.filter(|_| admin.notices.policies_are_enforced).chain(plain_backups_notice(catalog)).chain(backups);
    let listener = missing_listener_notice(catalog).filter(|_| !admin.notices.has_public_listener);
    let notices = notices.chain(crate::streams::notice(&admin.archive, catalog)).chain(crate::zones::notice(catalog));
    let notices = notices.chain(stator_faults_service::admin::notices(catalog, now_ms));
    notices.chain(stator_acm_service::status::notices(catalog, now_ms)).chain(listener).collect()
}

fn missing_listener_notice(catalog: &Catalog) -> Option<String> {
    let has_endpoints = catalog.section::<Apis>().apis().next().is_some()
        || catalog.function_urls().ids().next().is_some()
        || catalog.section::<Distributions>().iter().next().is_some();
    let notice = "this node does not serve the cluster's APIs, function URLs and distributions: start it with \
                  --web-listen, or send their clients to another node. docs/services/http-apis.md#in-production";
    has_endpoints.then(|| notice.to_owned())
}

impl Administration {
    /// Collects the status. The nodes test the archive, unless it has passed a test within `archive_test_interval`.
    pub(super) async fn report(&self, request: StatusRequest, archive_test_interval: Duration) -> StatusReply {
        let catalog = self.node.catalog();
        let (snapshot, node_health, balancer) = tokio::join!(
            self.collect_snapshot(&catalog),
            self.remote.archive_tests.cluster_health(self, archive_test_interval),
            stator_cluster::balance::status(&self.node)
        );
        let now_ms = self.environment.clock.wall_ms();
        let (streams, unfinished) = (node_health.streams(&catalog), node_health.work());
        let answering = snapshot.reports.keys().copied().collect();
        let cluster = catalog.identity();
        let own = snapshot.reports.get(&self.node.id());
        let catalog_group = snapshot.reports_of(PartitionId::CATALOG).find(|(_, report)| report.leads);
        let partitions: Vec<Partition> = catalog
            .partitions()
            .filter(|partition| partition.id != PartitionId::CATALOG)
            .map(|partition| snapshot.partition(&catalog, partition))
            .collect();
        let totals = totals_by_table(&partitions);
        let table = |description: &TableDescription| Table {
            stream_bytes: streams.by_table.get(&description.id).copied().unwrap_or(0),
            ..snapshot.table(&catalog, description, totals.get(&description.id).copied().unwrap_or_default())
        };
        let verifications = anti_entropy::verifications(&catalog, now_ms);
        let space = balancer.as_ref().map(|status| status.space.clone()).unwrap_or_default();
        StatusReply {
            cluster_id: cluster.map(|cluster| crate::cluster_name(cluster.cluster_id)).unwrap_or_default(),
            region: cluster.map(|cluster| cluster.region.clone()).unwrap_or_default(),
            account_id: cluster.map(|cluster| cluster.account_id.clone()).unwrap_or_default(),
            node_id: self.node.id().0,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            format: catalog.format(),
            catalog_leader: catalog_group.map_or(0, |(node, _)| node.0),
            catalog_applied_index: catalog_group.map_or(0, |(_, report)| report.applied_index),
            catalog_replicas: catalog
                .partition(PartitionId::CATALOG)
                .map_or_else(Vec::new, |group| snapshot.replicas(group)),
            uptime_seconds: self.environment.clock.elapsed().saturating_sub(self.process.started).as_secs(),
            nodes: catalog.joined_nodes().map(|node| snapshot.node(&catalog, node, &self.node.impairments)).collect(),
            tables: catalog.tables().map(|description| table(description)).collect(),
            warnings: [
                disk::space_warnings(&space),
                balance::oversized_warnings(&catalog, balancer.as_ref()),
                anti_entropy::warnings(&verifications, &self.data),
                archive_health::warnings(&catalog, &node_health.archive_failures(), now_ms, &self.data),
                node_health.warnings(&answering),
                self.warnings(&catalog),
                work::warnings(&unfinished),
            ]
            .concat(),
            notices: [notices(self, &catalog), node_health.notices(), balance::full_disk_notices(balancer.as_ref())]
                .concat(),
            encryption: node_health.encryption().collect(),
            disks: node_health.disks().collect(),
            repair_space: Some(disk::describe_space(&space)),
            streams: Some(streams.all),
            work: work::encode(&unfinished),
            verifications,
            balance: Some(balance::describe(&catalog, balancer.as_ref())),
            archive: archive_health::archive_location(&self.archive, &catalog),
            failing_functions: readiness::failing_functions(&catalog),
            queued_invocations: node_health.queued_invocations().collect(),
            without_majority: node_health.without_majority(self.node.id()).into_iter().collect(),
            storage: Some(self.storage(own)),
            cache: Some(cache_stats_to_proto(self.accelerator.stats())),
            partitions: if request.without_partitions { Vec::new() } else { partitions },
        }
    }

    async fn collect_snapshot(&self, catalog: &Catalog) -> ClusterSnapshot {
        let alive = self.node.alive();
        let requests = catalog.joined_nodes().filter(|node| alive.contains(&node.id)).map(|node| async {
            let id = node.id;
            self.node.report_of(id).await.map(|report| (id, report))
        });
        let reports: BTreeMap<NodeId, Report> = join_all(requests).await.into_iter().flatten().collect();
        let mut replicas: BTreeMap<PartitionId, Vec<(NodeId, ReplicaReport)>> = BTreeMap::new();
        for (node, report) in &reports {
            for replica in &report.replicas {
                replicas.entry(replica.partition).or_default().push((*node, replica.clone()));
            }
        }
        ClusterSnapshot { alive, last_seen_ago: self.node.last_seen_ago(), reports, replicas }
    }

    /// Returns the warnings that are derived from the catalog and are therefore the same on every node. Node-local
    /// problems come from the health reports.
    fn warnings(&self, catalog: &Catalog) -> Vec<String> {
        let mut warnings = Vec::new();
        if TrustedAuthorities::of(catalog).rotation().is_some() {
            let ca_command = text::command("ca", &self.data);
            warnings.push(format!(
                "the certificate authority is being rotated: {ca_command} shows which nodes and regions are pending"
            ));
        }
        warnings.extend(self.links.warnings(catalog));
        warnings.extend(failed_replicas(catalog));
        warnings.extend(crate::replica_counts::warnings(catalog));
        warnings.extend(crate::zones::warnings(catalog));
        warnings.extend(stator_acm_service::status::warnings(catalog, self.environment.clock.wall_ms()));
        warnings.extend(cluster_backup::warnings(catalog, self.environment.clock.wall_ms()));
        warnings
    }

    fn storage(&self, own: Option<&Report>) -> Storage {
        let memory = self.process.rows.memory();
        Storage {
            log_bytes: own.map_or(0, |report| report.log_bytes),
            rows_bytes: own.map_or(0, |report| report.rows_bytes),
            free_bytes: readiness::free_bytes(&self.data),
            memory_max_bytes: self.process.memory_bytes_max,
            cache_bytes: memory.cache_bytes,
            write_buffers_bytes: memory.write_buffer_bytes,
        }
    }
}

impl ClusterSnapshot {
    fn reports_of(&self, partition: PartitionId) -> impl Iterator<Item = &(NodeId, ReplicaReport)> {
        self.replicas.get(&partition).into_iter().flatten()
    }

    fn node(&self, catalog: &Catalog, node: &stator_catalog::NodeDescription, impairments: &Impairments) -> Node {
        let report = self.reports.get(&node.id);
        let replicas = report.map(|report| report.replicas.as_slice()).unwrap_or_default();
        Node {
            id: node.id.0,
            address: node.info.peer_address.clone(),
            client_address: node.info.client_address.clone(),
            zone: node.info.zone.clone(),
            version: node.info.version.clone(),
            alive: self.alive.contains(&node.id) && report.is_some(),
            last_seen_ms_ago: self.last_seen_ago.get(&node.id).map_or(0, |ago| ago.as_millis() as u64),
            // A node that does not respond still has the replicas that the catalog assigns to it.
            replicas: if report.is_some() { replicas.len() } else { groups_count(catalog, node.id) } as u64,
            leaders: replicas.iter().filter(|replica| replica.leads).count() as u64,
            start_counter: node.info.start_counter,
            accelerator: !AcceleratorView(catalog).is_storage_node(node.id),
            impairments: impairments.of(node.id).into_iter().map(|impairment| impairment.name().to_owned()).collect(),
            leaving: is_leaving(catalog, node.id),
        }
    }

    fn partition(&self, catalog: &Catalog, partition: &PartitionDescription) -> Partition {
        let reports: Vec<_> = self.reports_of(partition.id).collect();
        let leader = leader(&reports);
        let (items, bytes) = self.counts(catalog, partition.id);
        Partition {
            id: partition.id.0,
            table_id: partition.table.0,
            table: table_name(catalog, partition.table),
            first_token: partition.span.first.token().0,
            last_token: partition.span.last.token().0,
            epoch: partition.epoch,
            leader: leader.map_or(0, |(node, _)| node.0),
            items,
            bytes,
            quiescent: self.best_report(partition.id).is_some_and(|report| report.quiescent),
            replicas: self.replicas(partition),
            retired: Resizes(catalog).is_retired(partition.id),
        }
    }

    /// Returns the report of the partition's leader, or else of any replica.
    fn best_report(&self, partition: PartitionId) -> Option<&ReplicaReport> {
        let reports: Vec<_> = self.reports_of(partition).collect();
        leader(&reports).or(reports.first().copied()).map(|(_, report)| report)
    }

    /// Returns a partition's number of items and their size. The successors of a split or merge take over the items
    /// before the catalog lists them. Until then, their counts are shown with the first source.
    fn counts(&self, catalog: &Catalog, partition: PartitionId) -> (u64, u64) {
        let own = |id| self.best_report(id).map(|report| (report.items, report.bytes));
        let inherited = Resizes(catalog).plan_of(partition).and_then(|plan| {
            let counts: Vec<_> = plan.successors.iter().map(|successor| own(successor.id)).collect::<Option<_>>()?;
            let counted = counts.iter().filter(|_| plan.sources.first() == Some(&partition));
            Some(counted.fold((0, 0), |sum, counts| (sum.0 + counts.0, sum.1 + counts.1)))
        });
        inherited.or_else(|| own(partition)).unwrap_or_default()
    }

    fn table(&self, catalog: &Catalog, description: &TableDescription, totals: TableTotals) -> Table {
        // The consumers of a retired partition keep running until they have processed its last change.
        let sources = catalog.routing().partitions(description.id).chain(Resizes(catalog).retired(description.id));
        let mut summary = table(description, totals);
        for partition in sources {
            let reports: Vec<_> = self.reports_of(partition.id).collect();
            let Some((_, report)) = leader(&reports) else { continue };
            for (consumer, lag_ms) in &report.lags_ms {
                let longest_ms = summary.lags_ms.entry(consumer.clone()).or_default();
                *longest_ms = (*longest_ms).max(*lag_ms);
            }
        }
        for index in description.global_indexes.iter().filter(|index| index.vector.is_some()) {
            let reports = catalog.routing().partitions(index.id).flat_map(|partition| self.reports_of(partition.id));
            let mode = reports.filter_map(|(_, report)| report.search_mode).max();
            summary.vector_searches.extend(mode.map(|mode| (index.name.clone(), mode.name().to_owned())));
        }
        summary
    }

    fn replicas(&self, partition: &PartitionDescription) -> Vec<Replica> {
        let reports: Vec<_> = self.reports_of(partition.id).collect();
        let leader = leader(&reports);
        let replicas = partition.members.iter().map(|member| {
            let report = reports.iter().find(|(_, report)| report.replica == member.replica).map(|(_, report)| report);
            let is_leader = leader.is_some_and(|(_, leader)| leader.replica == member.replica);
            let role = match member.role {
                _ if is_leader => replica::Role::Leader,
                Role::Voter => replica::Role::Voter,
                Role::Learner => replica::Role::Learner,
            };
            let lag = report.zip(leader).map(|(own, (_, leader))| leader.last_index.saturating_sub(own.applied_index));
            Replica {
                id: member.replica.0,
                node: member.node.0,
                role: role.into(),
                applied_index: report.map(|report| report.applied_index),
                last_log_index: report.map(|report| report.last_index),
                lag,
                catching_up: lag > Some(0) && report.is_some_and(|report| report.is_catching_up),
            }
        });
        replicas.collect()
    }
}

/// Returns the reported status of a partition's leader. If two replicas briefly both claim leadership, the one with the
/// higher Raft term wins.
fn leader<'a>(reports: &[&'a (NodeId, ReplicaReport)]) -> Option<&'a (NodeId, ReplicaReport)> {
    reports.iter().copied().filter(|(_, report)| report.leads).max_by_key(|(_, report)| report.term)
}

/// The sums over a table's partitions, without the retired ones.
#[derive(Clone, Copy, Default)]
struct TableTotals {
    partitions: u64,
    items: u64,
    bytes: u64,
}

fn totals_by_table(partitions: &[Partition]) -> BTreeMap<TableId, TableTotals> {
    let mut tables: BTreeMap<TableId, TableTotals> = BTreeMap::new();
    for partition in partitions.iter().filter(|partition| !partition.retired) {
        let totals = tables.entry(TableId(partition.table_id)).or_default();
        totals.partitions += 1;
        totals.items += partition.items;
        totals.bytes += partition.bytes;
    }
    tables
}

fn table(table: &TableDescription, TableTotals { partitions, items, bytes }: TableTotals) -> Table {
    Table {
        id: table.id.0,
        name: table.name.clone(),
        status: table.status.name().to_owned(),
        partitions,
        items,
        bytes,
        lags_ms: Default::default(),
        vector_searches: Default::default(),
        stream_bytes: 0,
    }
}
