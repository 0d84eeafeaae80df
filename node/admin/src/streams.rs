//! The stream records in the status, and the call behind `stator tables drop-streams`.

use stator_backup_service::Archive;
use stator_catalog::{Catalog, Change, archive::ArchiveChange};
use stator_cluster::{
    Node,
    admin::{CATALOG_TIMEOUT, Size, change_catalog},
    stream_quota::StreamUsage,
};
use stator_item::{NodeId, PartitionId, TableId};
use stator_proto::admin::{DropStreamsReply, DropStreamsRequest, NodeHealth, Streams};
use std::collections::BTreeMap;
use tonic::Status;

/// The number of throttled tables that a warning names.
const NAMED_TABLES_MAX: usize = 3;

/// The sizes of all streams, counting one replica of each partition.
#[derive(Default)]
pub(super) struct StreamSizes {
    pub all: Streams,
    pub by_table: BTreeMap<TableId, u64>,
}

impl StreamSizes {
    pub fn of(reports: &BTreeMap<NodeId, NodeHealth>, catalog: &Catalog) -> StreamSizes {
        let mut partitions: BTreeMap<u64, u64> = BTreeMap::new();
        for (partition, bytes) in reports.values().flat_map(|report| &report.stream_bytes) {
            let largest = partitions.entry(*partition).or_default();
            *largest = (*largest).max(*bytes);
        }
        let nodes = reports.values().map(|report| (report.stream_bytes.values().sum(), report.stream_quota_bytes));
        let used_share = |(bytes, quota_bytes): &(u64, u64)| *bytes as f64 / (*quota_bytes).max(1) as f64;
        let (max_node_bytes, quota_bytes) =
            nodes.max_by(|a, b| used_share(a).total_cmp(&used_share(b))).unwrap_or_default();
        let all = Streams { max_node_bytes, quota_bytes, ..Streams::default() };
        let mut sizes = StreamSizes { all, by_table: BTreeMap::new() };
        for (partition, bytes) in partitions {
            sizes.all.bytes += bytes;
            match catalog.partition(PartitionId(partition)).and_then(|one| catalog.table_by_id(one.table)) {
                Some(table) => *sizes.by_table.entry(table.id).or_default() += bytes,
                None => sizes.all.deleted_tables_bytes += bytes,
            }
        }
        sizes
    }
}

/// Returns a warning if the node has reached its stream quota, or will within hours.
pub(super) fn quota_warning(node: NodeId, usage: &StreamUsage, catalog: &Catalog) -> Option<String> {
    let name = |id: &TableId| match catalog.deleted_tables.get(id) {
        Some(deleted) => Some(format!("deleted table {}", deleted.description.name)),
        None => catalog.table_by_id(*id).map(|table| format!("table {}", table.name)),
    };
    let (largest, _) = usage.by_table.iter().max_by_key(|(_, bytes)| **bytes)?;
    let (quota, throttled) = (Size(usage.quota_bytes), usage.full_streams.len());
    let problem = if throttled > 0 {
        let mut names: Vec<String> = usage.full_streams.iter().filter_map(name).take(NAMED_TABLES_MAX).collect();
        names.extend((throttled > NAMED_TABLES_MAX).then(|| format!("{} more", throttled - NAMED_TABLES_MAX)));
        format!("node {node} has reached its stream quota of {quota}, and throttles writes to {}", names.join(", "))
    } else {
        let when = match usage.forecast.full_in?.as_secs().div_ceil(60) {
            0 => "has reached".to_owned(),
            minutes @ ..120 => format!("will in about {minutes} min reach"),
            minutes => format!("will in about {} hours reach", minutes / 60),
        };
        format!("node {node} {when} its stream quota of {quota}; {} has the most records", name(largest)?)
    };
    let advice = match catalog.deleted_tables.get(largest) {
        Some(deleted) => format!("run `stator tables drop-streams {}`", deleted.description.name),
        None => "raise --stream-quota, add nodes, or use an --archive".to_owned(),
    };
    Some(format!("{problem}: {advice}. docs/operations/runbook.md#statorstreamnearquota"))
}

/// Returns a notice if stream records could move to the archive, but must not.
pub(super) fn notice(archive: &Archive, catalog: &Catalog) -> Option<String> {
    let is_kept = stator_stream_archive_service::lacks_key(archive, catalog)
        && catalog.tables().any(|table| table.stream().is_some());
    is_kept.then(|| {
        "stream records stay on the nodes, because the cluster is encrypted and the archive is not: start all nodes \
         with --archive-key-file"
            .to_owned()
    })
}

/// Drops the streams of all deleted tables that had a name, or gives up the records in a lost archive.
pub(super) async fn drop_streams(node: &Node, request: DropStreamsRequest) -> Result<DropStreamsReply, Status> {
    let catalog = node.fresh_catalog(node.deadline(CATALOG_TIMEOUT)).await;
    let catalog = catalog.ok_or_else(|| Status::unavailable("the catalog has no leader: see `stator status`"))?;
    if request.is_archive_lost {
        if let Some(until_ms) = catalog.archive.stream_files_until_ms {
            change_catalog(node, ArchiveChange::ForgetStreamFiles { until_ms }.into()).await?;
        }
        return Ok(DropStreamsReply::default());
    }
    let name = request.table;
    let deleted = catalog.deleted_tables.values().map(|deleted| &deleted.description);
    let tables: Vec<TableId> = deleted.filter(|table| table.name == name).map(|table| table.id).collect();
    if tables.is_empty() {
        return Err(Status::not_found(format!(
            "no deleted table named {name} has a stream: delete the table first, and wait until that has finished"
        )));
    }
    if catalog.streams_in_use().any(|table| tables.contains(&table)) {
        return Err(Status::failed_precondition(format!(
            "an event source mapping uses a stream of the deleted table {name}: delete the mapping first"
        )));
    }
    for table in &tables {
        change_catalog(node, Change::ForgetStreams { table: *table, now_ms: u64::MAX }).await?;
    }
    Ok(DropStreamsReply { tables: tables.len() as u64 })
}
