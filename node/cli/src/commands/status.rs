//! `stator status`: prints the cluster's health, advice on any problems, and an overview of the cluster, as text or
//! JSON.

mod balance;
mod disk;
mod encryption;
mod frame;
mod work;

use super::connection::{call_failed, connect_any};
use crate::{
    args::{AnyTarget, status::StatusSettings},
    output,
};
use serde_json::{Value, json};
use stator_admin::HealthStatus;
use stator_cluster::admin::{Size, text};
use stator_environment::Environment;
use stator_proto::admin::{
    ArchiveLocation, Partition, Replica, StatusReply, StatusRequest, Streams, Table, replica::Role,
};
use stator_server::error::ServerError;
use std::{
    collections::BTreeSet,
    io::{self, IsTerminal, Write},
    process::ExitCode,
    time::Duration,
};
use tonic::Code;

const WATCH_INTERVAL: Duration = Duration::from_secs(2);

pub async fn run(settings: StatusSettings) -> Result<ExitCode, ServerError> {
    let (mut previous_head, clock) = (String::new(), Environment::system().clock);
    loop {
        let (health_status, status) = match fetch_status(&settings.target).await {
            // With `--watch`, keep polling an unreachable node so that the user sees it come back.
            Err(error) if settings.watch && error.exit_code() == 1 => (HealthStatus::unknown(error.to_string()), None),
            result => result?,
        };
        let (head, now) = (health_status.to_string(), text::date(clock.wall_ms()));
        let is_log = settings.watch && !io::stdout().is_terminal();
        let written = match (settings.json, settings.watch) {
            (true, _) => {
                writeln!(io::stdout(), "{}", with_health(&health_status, status.as_ref(), settings.partitions))
            }
            _ if is_log && head == previous_head => Ok(()),
            _ if is_log => writeln!(io::stdout(), "{now} {head}"),
            (_, true) => frame::draw(&output::capture(|| {
                output::line(&format!("{now} {head}"));
                if let Some(status) = &status {
                    print(status, settings.partitions);
                }
            })),
            (_, false) => writeln!(io::stdout(), "{}", output::escape_controls(&head)),
        };
        if let Some(status) = status.filter(|_| !settings.json && !settings.watch) {
            print(&status, settings.partitions);
        }
        // The write can fail if the reader of a pipe has exited.
        output::record(written);
        if !settings.watch || output::check_output().is_err() {
            return Ok(ExitCode::from(health_status.health as u8));
        }
        previous_head = head;
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Fetches the status and evaluates the cluster's health. A node that is still waiting for its cluster returns only the
/// reason, and no status.
async fn fetch_status(target: &AnyTarget) -> Result<(HealthStatus, Option<StatusReply>), ServerError> {
    let command = |words: &str| match (target.endpoint(), &target.local.data) {
        (Some(url), _) => format!("`stator {words} --endpoint {url}`"),
        (None, Some(data)) => text::command(words, data),
        (None, None) => format!("`stator {words}`"),
    };
    match connect_any(target).await?.status(StatusRequest { without_partitions: false }).await {
        Ok(status) => Ok((HealthStatus::of(status.get_ref(), &command), Some(status.into_inner()))),
        Err(refusal) if refusal.code() == Code::Unavailable => Ok((HealthStatus::starting(refusal.message()), None)),
        Err(refusal) => Err(call_failed(refusal)),
    }
}

fn with_health(health_status: &HealthStatus, status: Option<&StatusReply>, with_partitions: bool) -> Value {
    let mut all = status.map_or_else(|| json!({}), as_json);
    all["health"] = json!(health_status.health.name());
    all["summary"] = json!(health_status.summary);
    all["warnings"] = json!(health_status.warnings);
    if let Some(all) = all.as_object_mut().filter(|_| !with_partitions) {
        all.shift_remove("partitions");
    }
    all
}

fn print(status: &StatusReply, with_partitions: bool) {
    output::line("");
    output::line(&format!(
        "cluster {} in {}, account {}; reported by node {}, version {}, up {}",
        status.cluster_id,
        status.region,
        status.account_id,
        status.node_id,
        status.version,
        text::duration(status.uptime_seconds * 1_000)
    ));
    output::line(&match status.catalog_leader {
        0 => "the catalog currently has no leader".to_owned(),
        leader => format!(
            "node {leader} leads the catalog of tables and nodes; catalog replicas on nodes: {}",
            nodes(&status.catalog_replicas)
        ),
    });
    if let Some(storage) = &status.storage {
        output::line(&format!(
            "this node: log {}, rows {}, free on disk {}; cache {}, memory limit {}",
            Size(storage.log_bytes),
            Size(storage.rows_bytes),
            Size(storage.free_bytes),
            Size(storage.cache_bytes),
            Size(storage.memory_max_bytes)
        ));
    }
    let lines = [disk::lines(status), vec![archive(status.archive.as_ref())], encryption::lines(status)];
    lines.iter().flatten().for_each(|line| output::line(line));
    status.notices.iter().for_each(|notice| output::line(&format!("note: {notice}")));
    status.verifications.iter().for_each(|table| output::line(&super::anti_entropy::status_line(table)));
    if let Some(all) = status.streams.filter(|all| all.bytes > 0) {
        output::line(&streams(all));
    }
    for node in status.nodes.iter().map(|node| node.id) {
        let Some(count) = status.queued_invocations.get(&node) else { continue };
        output::line(&format!(
            "functions: {} waiting for an instance on node {node}; if this persists, raise --functions-memory or add \
             nodes",
            text::counted(*count, "invocations")
        ));
    }
    let cache = status.cache.unwrap_or_default();
    let reads = cache.hits + cache.misses;
    if let Some(percent) = (cache.hits * 100).checked_div(reads) {
        output::line(&format!(
            "accelerator: {percent} % of {} served from the cache; {} using {}, confirmed current {} ms ago",
            text::counted(reads, "reads"),
            text::counted(cache.entries, "entries"),
            Size(cache.bytes),
            cache.age_ms
        ));
    }
    output::line("");
    output::nodes(&status.nodes);
    tables(&status.tables);
    status.balance.iter().for_each(balance::print);
    work::print(&status.work);
    if with_partitions {
        let heads = ["PARTITION", "TABLE", "EPOCH", "LEADER", "REPLICAS ON NODES", "LAG", "ITEMS", "SIZE"];
        section(&heads, status.partitions.iter().map(partition).collect());
    }
}

fn archive(archive_info: Option<&ArchiveLocation>) -> String {
    let Some(ArchiveLocation { location, is_default, key_id }) = archive_info else {
        return "archive: none, so backups are unavailable; start all nodes with the same --archive".to_owned();
    };
    let note =
        if *is_default { ", inside the data directory (losing the directory also loses the backups)" } else { "" };
    match key_id.as_str() {
        "" => format!("archive: {location}{note}; not encrypted"),
        key_id => format!("archive: {location}{note}; encrypted with the key {key_id}"),
    }
}

fn streams(Streams { bytes, deleted_tables_bytes, max_node_bytes, quota_bytes }: Streams) -> String {
    let deleted = match deleted_tables_bytes {
        0 => String::new(),
        deleted => format!(", {} of it for deleted tables", Size(deleted)),
    };
    let (bytes, largest, quota) = (Size(bytes), Size(max_node_bytes), Size(quota_bytes));
    format!("streams: {bytes} on disk{deleted}; the fullest node has {largest} of its quota of {quota}")
}

/// Prints the list of tables. It has a lag column for each background task that reads the change log of any table, and
/// a column with the stream's size if any table has stream records.
fn tables(tables: &[Table]) {
    let consumers: BTreeSet<&String> = tables.iter().flat_map(|table| table.lags_ms.keys()).collect();
    let has_streams = tables.iter().any(|table| table.stream_bytes > 0);
    let rows = tables.iter().map(|table| {
        let stream = has_streams.then(|| Size(table.stream_bytes).to_string());
        let counts = [table.partitions.to_string(), text::count(table.items), Size(table.bytes).to_string()];
        let lags = consumers.iter().map(|consumer| match table.lags_ms.get(*consumer) {
            Some(lag_ms) => text::duration(*lag_ms),
            None => "-".to_owned(),
        });
        [table.name.clone(), table.status.clone()].into_iter().chain(counts).chain(stream).chain(lags).collect()
    });
    let lags: Vec<String> = consumers.iter().map(|consumer| format!("{} LAG", consumer.to_uppercase())).collect();
    let heads = ["TABLE", "STATUS", "PARTITIONS", "ITEMS", "SIZE"].into_iter().chain(has_streams.then_some("STREAM"));
    let heads = heads.chain(lags.iter().map(String::as_str));
    section(&heads.collect::<Vec<_>>(), rows.collect());
    let searches = tables.iter().flat_map(|table| table.vector_searches.iter().map(|search| (&table.name, search)));
    let searches = searches.map(|(table, (index, search))| vec![format!("{table}/{index}"), search.clone()]);
    section(&["VECTOR INDEX", "SEARCH"], searches.collect::<BTreeSet<_>>().into_iter().collect());
}

/// Prints a blank line and a table, unless there are no rows.
fn section(heads: &[&str], rows: Vec<Vec<String>>) {
    if !rows.is_empty() {
        output::line("");
        output::table(heads, rows);
    }
}

fn nodes(replicas: &[Replica]) -> String {
    let nodes = replicas.iter().map(|replica| match replica.role() {
        Role::Learner => format!("{} (learner)", replica.node),
        _ => replica.node.to_string(),
    });
    nodes.collect::<Vec<_>>().join(", ")
}

fn partition(partition: &Partition) -> Vec<String> {
    // The lag is unknown if any replica does not respond, because that replica could be arbitrarily far behind.
    let lags: Option<Vec<u64>> = partition.replicas.iter().map(|replica| replica.lag).collect();
    let lag = lags.and_then(|lags| lags.into_iter().max());
    vec![
        if partition.retired { format!("{} (retired)", partition.id) } else { partition.id.to_string() },
        if partition.table.is_empty() { "(deleted)".to_owned() } else { partition.table.clone() },
        partition.epoch.to_string(),
        if partition.leader == 0 { "none".to_owned() } else { partition.leader.to_string() },
        nodes(&partition.replicas),
        lag.map_or_else(|| "unknown".to_owned(), |lag| lag.to_string()),
        text::count(partition.items),
        Size(partition.bytes).to_string(),
    ]
}

fn as_json(status: &StatusReply) -> Value {
    let nodes = status.nodes.iter().map(|node| {
        json!({
            "id": node.id, "peer_address": node.address, "client_address": node.client_address, "zone": node.zone,
            "version": node.version, "alive": node.alive, "replicas": node.replicas, "leaders": node.leaders,
            "start_count": node.start_counter, "last_seen_ms_ago": node.last_seen_ms_ago,
            "accelerator": node.accelerator, "impairments": node.impairments,
            "encryption": status.encryption.get(&node.id).map(encryption::as_json),
            "disk": status.disks.get(&node.id).map(disk::as_json),
            "queued_invocations": status.queued_invocations.get(&node.id).copied().unwrap_or(0),
        })
    });
    let tables = status.tables.iter().map(|table| {
        json!({
            "id": table.id, "name": table.name, "status": table.status, "partitions": table.partitions,
            "items": table.items, "bytes": table.bytes, "stream_bytes": table.stream_bytes, "lags_ms": table.lags_ms,
            "vector_searches": table.vector_searches,
        })
    });
    let partitions = status.partitions.iter().map(|partition| {
        json!({
            "id": partition.id, "table": partition.table, "epoch": partition.epoch, "retired": partition.retired,
            "leader": non_zero(partition.leader),
            // Partition tokens (key hashes) are encoded as strings, because not every JSON parser supports 64-bit
            // integers.
            "first_token": format!("{:016x}", partition.first_token),
            "last_token": format!("{:016x}", partition.last_token),
            "items": partition.items, "bytes": partition.bytes, "quiescent": partition.quiescent,
            "replicas": replicas_as_json(&partition.replicas),
        })
    });
    let failing = status.failing_functions.iter().map(|failing| {
        json!({
            "function": failing.function, "table": failing.table, "mapping": failing.mapping,
            "reason": failing.reason().as_str_name().to_lowercase(),
        })
    });
    let archive = status.archive.as_ref().map(|ArchiveLocation { location, is_default, key_id }| {
        json!({ "location": location, "is_default": is_default, "key_id": Some(key_id).filter(|id| !id.is_empty()) })
    });
    let (storage, cache) = (status.storage.unwrap_or_default(), status.cache.unwrap_or_default());
    json!({
        "cluster_id": status.cluster_id, "region": status.region, "account_id": status.account_id,
        "node_id": status.node_id, "version": status.version, "format": status.format,
        "uptime_seconds": status.uptime_seconds, "notices": status.notices,
        "catalog_leader": non_zero(status.catalog_leader), "catalog_applied_index": status.catalog_applied_index,
        "catalog_replicas": replicas_as_json(&status.catalog_replicas),
        "nodes": nodes.collect::<Vec<_>>(), "tables": tables.collect::<Vec<_>>(),
        "partitions": partitions.collect::<Vec<_>>(), "failing_functions": failing.collect::<Vec<_>>(),
        "archive": archive, "streams": status.streams.map(streams_as_json),
        "anti_entropy": status.verifications.iter().map(super::anti_entropy::status_json).collect::<Vec<_>>(),
        "balance": status.balance.as_ref().map(balance::as_json),
        "repair_space": status.repair_space.map(disk::space_as_json),
        "work": status.work.iter().map(work::as_json).collect::<Vec<_>>(),
        "storage": {
            "log_bytes": storage.log_bytes, "rows_bytes": storage.rows_bytes, "free_bytes": storage.free_bytes,
            "cache_bytes": storage.cache_bytes, "write_buffers_bytes": storage.write_buffers_bytes,
            "memory_max_bytes": storage.memory_max_bytes,
        },
        "accelerator": {
            "hits": cache.hits, "misses": cache.misses, "entries": cache.entries,
            "bytes": cache.bytes, "age_ms": cache.age_ms,
        },
    })
}

fn streams_as_json(Streams { bytes, deleted_tables_bytes, max_node_bytes, quota_bytes }: Streams) -> Value {
    json!({
        "bytes": bytes, "deleted_tables_bytes": deleted_tables_bytes, "max_node_bytes": max_node_bytes,
        "quota_bytes": quota_bytes,
    })
}

fn replicas_as_json(replicas: &[Replica]) -> Value {
    let replicas = replicas.iter().map(|replica| {
        json!({
            "id": replica.id, "node": replica.node, "role": replica.role().as_str_name().to_lowercase(),
            "applied_index": replica.applied_index, "last_log_index": replica.last_log_index, "lag": replica.lag,
            "catching_up": replica.catching_up,
        })
    });
    replicas.collect()
}

/// Converts an ID to an `Option`, because the admin protocol encodes "none" as 0.
fn non_zero(id: u64) -> Option<u64> {
    (id != 0).then_some(id)
}
