//! `stator status`: the cluster at a glance, or as JSON.

use super::connection::{connect, told};
use crate::{
    error::ServerError,
    settings::{Target, size::Size},
    show,
};
use serde_json::{Value, json};
use stator_proto::admin::{Partition, Replica, StatusReply, StatusRequest, Table, replica::Role};
use std::collections::BTreeSet;

pub async fn run(target: Target, is_json: bool) -> Result<(), ServerError> {
    let request = StatusRequest { without_partitions: false };
    let status = connect(&target).await?.status(request).await.map_err(told)?.into_inner();
    if is_json {
        show::line(&as_json(&status).to_string());
    } else {
        print(&status);
    }
    Ok(())
}

fn print(status: &StatusReply) {
    show::line(&format!(
        "cluster {} in {}, account {}; asked node {}, version {}, up {}",
        status.cluster_id,
        status.region,
        status.account_id,
        status.node_id,
        status.version,
        show::duration(status.uptime_seconds * 1_000)
    ));
    show::line(&match status.catalog_leader {
        0 => "the catalog has no leader now".to_owned(),
        leader => format!("node {leader} leads the catalog, which is on nodes {}", nodes(&status.catalog_replicas)),
    });
    if let Some(storage) = &status.storage {
        show::line(&format!(
            "this node: log {}, rows {}, free on disk {}; cache {}, of which {} wait to be written, memory at most {}",
            Size(storage.log_bytes),
            Size(storage.rows_bytes),
            Size(storage.free_bytes),
            Size(storage.cache_bytes),
            Size(storage.write_buffers_bytes),
            Size(storage.memory_max_bytes)
        ));
    }
    let from_memory = status.from_memory.unwrap_or_default();
    let reads = from_memory.hits + from_memory.misses;
    if let Some(percent) = (from_memory.hits * 100).checked_div(reads) {
        show::line(&format!(
            "accelerator: {percent} % of {} reads from memory; {} entries with {}, vouched for {} ms ago",
            show::count(reads),
            show::count(from_memory.entries),
            Size(from_memory.bytes),
            from_memory.age_ms
        ));
    }
    for warning in &status.warnings {
        show::line(&format!("WARNING: {warning}"));
    }
    show::line("");
    show::nodes(&status.nodes);
    tables(&status.tables);
    let heads = ["PARTITION", "TABLE", "EPOCH", "LEADER", "REPLICAS ON NODES", "LAG", "ITEMS", "SIZE"];
    section(&heads, status.partitions.iter().map(partition).collect());
}

/// With a column for each consumer that is at work for one of them.
fn tables(tables: &[Table]) {
    let consumers: BTreeSet<&String> = tables.iter().flat_map(|table| table.lags_ms.keys()).collect();
    let rows = tables.iter().map(|table| {
        let counts = [table.partitions.to_string(), show::count(table.items), Size(table.bytes).to_string()];
        let lags = consumers.iter().map(|consumer| match table.lags_ms.get(*consumer) {
            Some(lag_ms) => show::duration(*lag_ms),
            None => "-".to_owned(),
        });
        [table.name.clone(), table.status.clone()].into_iter().chain(counts).chain(lags).collect()
    });
    let lags: Vec<String> = consumers.iter().map(|consumer| format!("{} LAG", consumer.to_uppercase())).collect();
    let heads = ["TABLE", "STATUS", "PARTITIONS", "ITEMS", "SIZE"].into_iter().chain(lags.iter().map(String::as_str));
    section(&heads.collect::<Vec<_>>(), rows.collect());
}

/// A table below others, if there is something in it.
fn section(heads: &[&str], rows: Vec<Vec<String>>) {
    if !rows.is_empty() {
        show::line("");
        show::table(heads, rows);
    }
}

fn nodes(replicas: &[Replica]) -> String {
    let nodes = replicas.iter().map(|replica| match replica.role() {
        Role::Learner => format!("{} (learns)", replica.node),
        _ => replica.node.to_string(),
    });
    nodes.collect::<Vec<_>>().join(", ")
}

fn partition(partition: &Partition) -> Vec<String> {
    // One that does not answer may be any number of entries behind.
    let lags: Option<Vec<u64>> = partition.replicas.iter().map(|replica| replica.lag).collect();
    let lag = lags.and_then(|lags| lags.into_iter().max());
    vec![
        partition.id.to_string(),
        if partition.table.is_empty() { "(deleted)".to_owned() } else { partition.table.clone() },
        partition.epoch.to_string(),
        if partition.leader == 0 { "none".to_owned() } else { partition.leader.to_string() },
        nodes(&partition.replicas),
        lag.map_or_else(|| "unknown".to_owned(), |lag| lag.to_string()),
        show::count(partition.items),
        Size(partition.bytes).to_string(),
    ]
}

fn as_json(status: &StatusReply) -> Value {
    let nodes = status.nodes.iter().map(|node| {
        json!({
            "id": node.id, "peer_address": node.address, "client_address": node.client_address, "zone": node.zone,
            "version": node.version, "alive": node.alive, "replicas": node.replicas, "leaders": node.leaders,
            "starts": node.start_counter, "heard_ms_ago": node.heard_ms_ago,
            "accelerator": node.accelerator,
        })
    });
    let tables = status.tables.iter().map(|table| {
        json!({
            "id": table.id, "name": table.name, "status": table.status, "partitions": table.partitions,
            "items": table.items, "bytes": table.bytes, "lags_ms": table.lags_ms,
        })
    });
    let partitions = status.partitions.iter().map(|partition| {
        json!({
            "id": partition.id, "table": partition.table, "epoch": partition.epoch, "leader": some(partition.leader),
            // As texts: not every reader of JSON has whole numbers of 64 bits.
            "first_token": format!("{:016x}", partition.first_token),
            "last_token": format!("{:016x}", partition.last_token),
            "items": partition.items, "bytes": partition.bytes, "asleep": partition.asleep,
            "replicas": replicas_as_json(&partition.replicas),
        })
    });
    let (storage, from_memory) = (status.storage.unwrap_or_default(), status.from_memory.unwrap_or_default());
    json!({
        "cluster_id": status.cluster_id, "region": status.region, "account_id": status.account_id,
        "node_id": status.node_id, "version": status.version, "format": status.format, "uptime_seconds": status.uptime_seconds,
        "catalog_leader": some(status.catalog_leader), "catalog_applied_index": status.catalog_applied_index,
        "catalog_replicas": replicas_as_json(&status.catalog_replicas),
        "nodes": nodes.collect::<Vec<_>>(), "tables": tables.collect::<Vec<_>>(),
        "partitions": partitions.collect::<Vec<_>>(), "warnings": status.warnings,
        "storage": {
            "log_bytes": storage.log_bytes, "rows_bytes": storage.rows_bytes, "free_bytes": storage.free_bytes,
            "cache_bytes": storage.cache_bytes, "write_buffers_bytes": storage.write_buffers_bytes,
            "memory_max_bytes": storage.memory_max_bytes,
        },
        "accelerator": {
            "hits": from_memory.hits, "misses": from_memory.misses, "entries": from_memory.entries,
            "bytes": from_memory.bytes, "age_ms": from_memory.age_ms,
        },
    })
}

fn replicas_as_json(replicas: &[Replica]) -> Value {
    let replicas = replicas.iter().map(|replica| {
        json!({
            "id": replica.id, "node": replica.node, "role": replica.role().as_str_name().to_lowercase(),
            "applied_index": replica.applied_index, "last_log_index": replica.last_log_index, "lag": replica.lag,
        })
    });
    replicas.collect()
}

/// 0 stands for "none" between nodes.
fn some(id: u64) -> Option<u64> {
    (id != 0).then_some(id)
}
