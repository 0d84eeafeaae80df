//! `stator regions`: manages links to the clusters of other regions.

use super::{
    anti_entropy,
    connection::{call_failed, change_failed, connect},
};
use crate::{
    args::{Target, regions::RegionsCommand},
    output,
};
use serde_json::json;
use stator_cluster::admin::text;
use stator_proto::admin::{
    AddRegionReply, AddRegionRequest, Conflict, DetachTableRequest, LinkedRegion, ListConflictsRequest,
    ListKeysRequest, ListRegionsReply, ListRegionsRequest, RegionSecretRequest, RemoveRegionRequest, StatusRequest,
    WrittenVersion,
};
use stator_server::{error::ServerError, settings::secret};
use std::{process::ExitCode, time::Duration};

pub async fn run(command: RegionsCommand, target: Target) -> Result<ExitCode, ServerError> {
    match command {
        RegionsCommand::Secret { expires, with_keys } => {
            let lifetime_ms = u64::try_from(expires.as_millis()).unwrap_or(u64::MAX);
            let response = connect(&target).await?.region_secret(RegionSecretRequest { lifetime_ms, with_keys }).await;
            // Print only the secret on stdout, so that it can be redirected to a file.
            output::line(&response.map_err(change_failed)?.into_inner().secret);
        }
        RegionsCommand::Add { address, secret_file, with_keys } => {
            let secret = secret::read(secret_file.as_deref(), "STATOR_REGION_SECRET")?.ok_or_else(|| {
                let how = "the other cluster's region secret is missing: run `stator regions secret` on that cluster, \
                     and pass the output with --secret-file or STATOR_REGION_SECRET";
                ServerError::Usage(how.to_owned())
            })?;
            let response = connect(&target).await?.add_region(AddRegionRequest { address, secret, with_keys }).await;
            let AddRegionReply { regions, different_keys } = response.map_err(change_failed)?.into_inner();
            output::line(&format!("linked with {}", regions.join(", ")));
            if with_keys {
                report_shared_keys(&target).await?;
            }
            if !different_keys.is_empty() {
                let ids = different_keys.join(", ");
                output::line(&format!(
                    "WARNING: these access keys were not copied, because their secrets differ between the clusters: \
                     {ids}"
                ));
            }
        }
        RegionsCommand::List { json } => {
            let reply =
                connect(&target).await?.list_regions(ListRegionsRequest {}).await.map_err(call_failed)?.into_inner();
            if json { output::line(&as_json(&reply)) } else { print(&reply) }
        }
        RegionsCommand::Conflicts { table, follow, values, json } => {
            let request = ListConflictsRequest { table, with_items: values, ..ListConflictsRequest::default() };
            return conflicts(target, request, follow, json).await;
        }
        RegionsCommand::Verify(options) => return anti_entropy::verify(options, &target).await,
        RegionsCommand::Differences { table, json } => anti_entropy::differences(table, json, &target).await?,
        RegionsCommand::Resolve(options) => anti_entropy::resolve(options, &target).await?,
        RegionsCommand::Detach { table } => {
            let request = DetachTableRequest { table: table.clone() };
            connect(&target).await?.detach_table(request).await.map_err(change_failed)?;
            output::line(&format!(
                "{table} is now an ordinary table. It lacks the writes that had not reached its replica in this region"
            ));
        }
        RegionsCommand::Remove { name } => remove(name, &target).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn remove(name: String, target: &Target) -> Result<(), ServerError> {
    let response = connect(target).await?.remove_region(RemoveRegionRequest { name: name.clone() }).await;
    let reply = response.map_err(change_failed)?.into_inner();
    output::line(&match reply.notified {
        true => format!("{name} and this region are now unlinked"),
        false => {
            format!("{name} was unlinked here, but it does not answer: if it comes back, remove this region there too")
        }
    });
    if !reply.regions.is_empty() {
        let others = reply.regions.join(", ");
        output::line(&format!("still linked: {others}; if {name} is permanently gone, remove it in those regions too"));
    }
    let keys = connect(target).await?.list_keys(ListKeysRequest {}).await.map_err(call_failed)?.into_inner().keys;
    let copied = keys.into_iter().filter(|key| key.description.ends_with(&format!("copied from {name}")));
    let copied: Vec<String> = copied.map(|key| key.access_key_id).collect();
    if !copied.is_empty() {
        let ids = copied.join(", ");
        output::line(&format!(
            "access keys copied from {name} are still valid here (remove them with `stator keys delete ID`): \
                     {ids}"
        ));
    }
    Ok(())
}

/// Confirms the copy, and prints the warnings of `stator status` about IAM entities that conflict between the regions.
async fn report_shared_keys(target: &Target) -> Result<(), ServerError> {
    output::line("the access keys of each cluster were copied to the other");
    let Ok(reply) = connect(target).await?.status(StatusRequest { without_partitions: true }).await else {
        output::line("WARNING: could not check for conflicting IAM entities: run `stator status`");
        return Ok(());
    };
    let page = "docs/services/iam.md#linked-regions";
    for warning in reply.into_inner().warnings.iter().filter(|warning| warning.contains(page)) {
        output::line(&format!("WARNING: {warning}"));
        output::line(
            "Check the permissions of each user, group and role, then delete its inline policy \
             StatorReplicationConflict. For a managed policy, set the default version.",
        );
    }
    Ok(())
}

/// Exit status of `stator regions conflicts` if a node did not respond, so that the list is incomplete.
const INCOMPLETE: u8 = 3;
/// Interval between polls for new conflicts with `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

async fn conflicts(
    target: Target,
    mut request: ListConflictsRequest,
    follow: bool,
    is_json: bool,
) -> Result<ExitCode, ServerError> {
    let mut admin = connect(&target).await?;
    let mut unresponsive = Vec::new();
    loop {
        let reply = admin.list_conflicts(request.clone()).await.map_err(call_failed)?.into_inner();
        for conflict in &reply.conflicts {
            output::line(&conflict_line(conflict, is_json));
        }
        output::check_output()?;
        for node in reply.unresponsive_nodes.iter().filter(|node| !unresponsive.contains(*node)) {
            eprintln!("WARNING: node {node} does not answer, so the conflicts that it recorded are missing");
        }
        (request.position, unresponsive) = (reply.position, reply.unresponsive_nodes);
        if reply.has_more {
            continue;
        }
        if !follow {
            return Ok(if unresponsive.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn conflict_line(conflict: &Conflict, is_json: bool) -> String {
    let (lost, winner) = (conflict.lost.clone().unwrap_or_default(), conflict.winner.clone().unwrap_or_default());
    if is_json {
        let parsed = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| json!(text));
        let version = |version: &WrittenVersion| json!({"region": version.region, "written_ms": version.written_ms});
        let mut line = json!({"key": parsed(&conflict.key), "lost": version(&lost), "winner": version(&winner)});
        if let Some(item) = &conflict.lost_item {
            line["lost"]["item"] = parsed(item);
        }
        return line.to_string();
    }
    let later = text::duration(winner.written_ms.saturating_sub(lost.written_ms));
    let item = conflict.lost_item.as_ref().map(|item| format!("; lost: {item}")).unwrap_or_default();
    let at = text::timestamp(winner.written_ms);
    format!(
        "{at} {}: the write in {} lost to a write in {} made {later} later{item}",
        conflict.key, lost.region, winner.region
    )
}

fn print(reply: &ListRegionsReply) {
    output::line(&format!("this region: {} ({})", reply.name, reply.id));
    if reply.regions.is_empty() {
        return;
    }
    output::line("");
    let rows = reply.regions.iter().map(|region| {
        let (state, clock) = match region.round_trip_us {
            Some(us) => (format!("answers in {}", milliseconds(us)), format_clock_offset(region.clock_ahead_ms)),
            None => ("DOWN".to_owned(), "-".to_owned()),
        };
        let mut waiting = region.waiting_changes.to_string();
        if region.unknown_partitions > 0 {
            waiting += " or more";
        }
        // Hide replication lags of up to two seconds, because the progress of replication to a region is saved only
        // once a second.
        let lag = if region.lag_ms > 2_000 { text::duration(region.lag_ms) } else { "-".to_owned() };
        let (name, id, tables) = (region.name.clone(), region.id.clone(), region.tables.to_string());
        vec![name, id, state, clock, tables, waiting, lag, region.addresses.join(", ")]
    });
    output::table(&["NAME", "ID", "STATE", "CLOCK", "TABLES", "WAITING", "LAG", "CONTACTS"], rows.collect());
    for LinkedRegion { name, problem, .. } in reply.regions.iter().filter(|region| !region.problem.is_empty()) {
        output::line(&format!("WARNING: {name}: {problem}"));
    }
}

fn milliseconds(us: u64) -> String {
    format!("{:.1} ms", Duration::from_micros(us).as_secs_f64() * 1_000.0)
}

fn format_clock_offset(ms: i64) -> String {
    let side = if ms < 0 { "behind" } else { "ahead" };
    format!("{} {side}", text::duration(ms.unsigned_abs()))
}

fn as_json(reply: &ListRegionsReply) -> String {
    let regions = reply.regions.iter().map(|region| {
        json!({
            "name": region.name,
            "id": region.id,
            "addresses": region.addresses,
            "linked_ms": region.linked_ms,
            "reachable": region.round_trip_us.is_some(),
            "round_trip_us": region.round_trip_us,
            "clock_ahead_ms": region.round_trip_us.map(|_| region.clock_ahead_ms),
            "problem": region.problem,
            "tables": region.tables,
            "waiting_changes": region.waiting_changes,
            "lag_ms": region.lag_ms,
            "unknown_partitions": region.unknown_partitions,
        })
    });
    let regions: Vec<_> = regions.collect();
    json!({ "name": reply.name, "id": reply.id, "regions": regions }).to_string()
}
