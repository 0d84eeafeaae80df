//! `stator check`: reads all data of a stopped node and checks its invariants. With `--digests`, prints the digests of
//! a running node's replicas instead, for comparison with other nodes.

use super::connection::{call_failed, connect};
use crate::{args::Target, output};
use clap::Args;
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use stator_catalog::Catalog;
use stator_cluster::admin::{Size, text};
use stator_consensus::{Digest, LogPosition, check_log};
use stator_environment::{DiskError, RaftLog, Rows};
use stator_item::{PartitionId, ReplicaId};
use stator_partition::{check::IndexComparison, codec};
use stator_proto::admin::DigestsRequest;
use stator_replica::{PartitionCheck, StoredIndex, check_stored, check_stored_indexes, stored_partitions};
use stator_server::{
    encryption::unlock,
    error::ServerError,
    settings::{data_directory, encryption::MasterKeyArgs},
    shared_clusters::{LOG_FOLDER, ROWS_FOLDER, store_folders},
};
use stator_storage::{DataDirectory, DirectoryError, FileLog, LogMetrics, RocksRows, Settings};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};

#[derive(Args, Debug)]
pub struct CheckArgs {
    /// Data directory of the node [default: the directory of `stator dev`]
    #[arg(env = "STATOR_DATA", value_name = "DIR")]
    data: Option<PathBuf>,
    /// Print the replica digests of the running node. Replicas of a partition have equal digests at the same applied
    /// index
    #[arg(long)]
    digests: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    key: MasterKeyArgs,
}

/// The results of checking a node's data.
#[derive(Default)]
struct Report {
    partitions: Vec<Value>,
    findings: Vec<String>,
    notes: Vec<String>,
}

/// Runs `stator check`. The exit code is 0 if the data is valid, and 3 if problems were found and printed.
pub fn run(arguments: &CheckArgs) -> Result<ExitCode, ServerError> {
    if arguments.digests {
        return super::run_client(digests(arguments)).map(|()| ExitCode::SUCCESS);
    }
    let data = data_directory(arguments.data.clone())?;
    if !data.join("rows").exists() {
        return Err(ServerError::Usage(format!("{} is not a node's data directory", data.display())));
    }
    let mut report = Report::default();
    // Report unreadable data as a problem that the check found, rather than as a failure of the command.
    if let Err(error) = check_directory(&data, &arguments.key, &mut report)? {
        report.findings.push(error.to_string());
    }
    if arguments.json {
        let (partitions, findings) = (&report.partitions, &report.findings);
        output::line(&json!({ "partitions": partitions, "findings": findings, "notes": report.notes }).to_string());
    } else {
        print(&report);
    }
    Ok(if report.findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(3) })
}

/// Opens and checks the data directory. As at node startup, opening truncates a torn tail of the Raft log.
fn check_directory(
    data: &Path,
    key: &MasterKeyArgs,
    report: &mut Report,
) -> Result<Result<(), DiskError>, ServerError> {
    let encryption = unlock(data, key)?;
    let directory = DataDirectory::open(data).map_err(|error| match error {
        DirectoryError::InUse { path, by } => ServerError::Administration(format!(
            "{path} is in use by a node{by}: stop the node first, or use `--digests` to get its replica digests while \
             it runs"
        )),
        error => error.into(),
    })?;
    let settings = Settings { encryption, ..Settings::default() }.for_disk(directory.path());
    for folder in store_folders(data).map_err(ServerError::io("cannot list the shared clusters"))? {
        let (name, mut shared) = (folder.strip_prefix(data).unwrap_or(&folder).display(), Report::default());
        let checked = check_store((&folder.join(LOG_FOLDER), &folder.join(ROWS_FOLDER)), &settings, &mut shared);
        let findings = shared.findings.into_iter().chain(checked.err().map(|error| error.to_string()));
        report.findings.extend(findings.map(|finding| format!("{name}: {finding}")));
        let partitions = text::counted(shared.partitions.len() as u64, "partitions");
        report.notes.push(format!("{name}: {partitions} of strongly consistent global tables"));
    }
    Ok(check_store((&directory.log_path(), &directory.rows_path()), &settings, report))
}

fn check_store((log, rows): (&Path, &Path), settings: &Settings, report: &mut Report) -> Result<(), DiskError> {
    let log = FileLog::open(log, settings, LogMetrics::new(&mut Registry::default()))?;
    let rows: Arc<dyn Rows> = Arc::new(RocksRows::open(rows, settings)?);
    check_rows_and_log(&rows, &log, report)
}

fn check_rows_and_log(rows: &Arc<dyn Rows>, log: &FileLog, report: &mut Report) -> Result<(), DiskError> {
    let mut applied: BTreeMap<PartitionId, LogPosition> = BTreeMap::new();
    let catalog = stator_cluster::stored_catalog(&**rows)?;
    if let Some((catalog, digest)) = &catalog {
        applied.extend(digest.position.map(|position| (PartitionId::CATALOG, position)));
        report.partitions.push(partition_json(PartitionId::CATALOG, Some("the catalog"), digest));
        report.notes.push(format!("catalog: {}", text::counted(catalog.tables().count() as u64, "tables")));
    }
    for partition in stored_partitions(&**rows)? {
        match check_stored(rows, partition)? {
            PartitionCheck::Nothing => {
                report.notes.push(format!("partition {partition}: has rows but no stored state"))
            }
            PartitionCheck::Installing => {
                report.notes.push(format!("partition {partition}: a snapshot is only partially installed"))
            }
            PartitionCheck::Complete { table, digest, checked } => {
                applied.extend(digest.position.map(|position| (partition, position)));
                let mut value = partition_json(partition, table.as_deref(), &digest);
                value["items"] = checked.items.into();
                value["index_entries"] = checked.index_entries.into();
                value["expiries"] = checked.expiries.into();
                value["changes"] = checked.changes.into();
                report.partitions.push(value);
                let listed = checked.findings.len() as u64;
                report
                    .findings
                    .extend(checked.findings.iter().map(|finding| format!("partition {partition}: {finding}")));
                if checked.findings_count > listed {
                    report
                        .findings
                        .push(format!("partition {partition}: and {} more", checked.findings_count - listed));
                }
            }
        }
    }
    check_global_indexes(rows, report)?;
    for replica in log.replicas() {
        let partition = catalog.as_ref().and_then(|(catalog, _)| partition_of(catalog, replica));
        let is_catalog = partition == Some(PartitionId::CATALOG);
        let payload = |proposed: &bytes::Bytes| match (partition, is_catalog) {
            (None, _) => None,
            (Some(_), true) => stator_catalog::decode_change(proposed).err().map(|error| error.to_string()),
            (Some(_), false) => codec::decode_entry(proposed).err().map(|error| error.to_string()),
        };
        let applied = partition.and_then(|partition| applied.get(&partition).copied());
        let checked = check_log(log, replica, applied, &payload)?;
        report.findings.extend(checked.findings.iter().map(|finding| format!("log of replica {replica}: {finding}")));
    }
    Ok(())
}

/// Checks every global index against its table, for the partitions that are stored on this node.
fn check_global_indexes(rows: &Arc<dyn Rows>, report: &mut Report) -> Result<(), DiskError> {
    for StoredIndex { table, index, compared } in check_stored_indexes(rows)? {
        let IndexComparison { report: checked, skipped_pairs } = compared;
        let mut note = format!(
            "index {index} of table {table}: {} and {} compared",
            text::counted(checked.items, "items"),
            text::counted(checked.index_entries, "entries")
        );
        if skipped_pairs > 0 {
            note += &format!("; {skipped_pairs} pairs of partitions skipped because one lags behind the other");
        }
        report.notes.push(note);
        report.findings.extend(checked.findings.iter().map(|finding| format!("table {table}: {finding}")));
        let listed = checked.findings.len() as u64;
        if checked.findings_count > listed {
            report.findings.push(format!("table {table}: and {} more", checked.findings_count - listed));
        }
    }
    Ok(())
}

/// Looks up a replica's partition in this node's copy of the catalog. Returns `None` if the copy, which may be stale,
/// does not list the replica. The replica's Raft log is then checked without knowing its partition.
fn partition_of(catalog: &Catalog, replica: ReplicaId) -> Option<PartitionId> {
    let mut partitions = catalog.partitions();
    let partition = partitions.find(|partition| partition.members.iter().any(|member| member.replica == replica));
    partition.map(|partition| partition.id)
}

fn partition_json(partition: PartitionId, table: Option<&str>, digest: &Digest) -> Value {
    json!({
        "partition": partition.0, "table": table, "applied_index": digest.position.map(|position| position.index),
        "bytes": digest.bytes, "hash": format!("{:032x}", digest.hash),
    })
}

fn print(report: &Report) {
    let headers = ["PARTITION", "TABLE", "APPLIED", "ITEMS", "INDEX ENTRIES", "EXPIRIES", "CHANGES", "SIZE", "HASH"];
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    };
    let rows = report.partitions.iter().map(|partition| {
        let columns = ["partition", "table", "applied_index", "items", "index_entries", "expiries", "changes"];
        let mut row: Vec<String> = columns.iter().map(|column| text(&partition[*column])).collect();
        row.push(Size(partition["bytes"].as_u64().unwrap_or(0)).to_string());
        row.push(text(&partition["hash"]));
        row
    });
    output::table(&headers, rows.collect());
    report.notes.iter().for_each(|note| output::line(note));
    report.findings.iter().for_each(|finding| output::line(&format!("PROBLEM: {finding}")));
    if report.findings.is_empty() {
        output::line("no problems found");
    }
}

async fn digests(arguments: &CheckArgs) -> Result<(), ServerError> {
    let target = Target { data: arguments.data.clone() };
    let replicas = connect(&target).await?.digests(DigestsRequest {}).await.map_err(call_failed)?.into_inner().replicas;
    if arguments.json {
        let replicas: Vec<Value> = replicas
            .iter()
            .map(|replica| {
                json!({
                    "partition": replica.partition, "replica": replica.replica,
                    "applied_index": replica.applied_index, "bytes": replica.bytes, "hash": replica.hash,
                })
            })
            .collect();
        output::line(&json!({ "replicas": replicas }).to_string());
        return Ok(());
    }
    let rows = replicas.iter().map(|replica| {
        let numbers = [replica.partition, replica.replica, replica.applied_index].map(|number| number.to_string());
        numbers.into_iter().chain([Size(replica.bytes).to_string(), replica.hash.clone()]).collect()
    });
    output::table(&["PARTITION", "REPLICA", "APPLIED", "SIZE", "HASH"], rows.collect());
    Ok(())
}
