//! `stator regions`: links with other clusters.

use super::{
    anti_entropy,
    connection::{change_failed, connect, told},
};
use crate::{
    error::ServerError,
    settings::{Target, regions::RegionsCommand, secret},
    show,
};
use serde_json::json;
use stator_proto::admin::{
    AddRegionReply, AddRegionRequest, Conflict, LinkedRegion, ListConflictsRequest, ListKeysRequest, ListRegionsReply,
    ListRegionsRequest, RegionSecretRequest, RemoveRegionRequest, WrittenVersion,
};
use std::{process::ExitCode, time::Duration};

pub async fn run(command: RegionsCommand, target: Target) -> Result<ExitCode, ServerError> {
    match command {
        RegionsCommand::Secret { expires, with_keys } => {
            let lifetime_ms = u64::try_from(expires.as_millis()).unwrap_or(u64::MAX);
            let asked = connect(&target).await?.region_secret(RegionSecretRequest { lifetime_ms, with_keys }).await;
            // Alone on the standard output: it can be sent straight into a file.
            show::line(&asked.map_err(change_failed)?.into_inner().secret);
        }
        RegionsCommand::Add { address, secret_file, with_keys } => {
            let secret = secret::read(secret_file.as_deref(), "STATOR_REGION_SECRET")?.ok_or_else(|| {
                let how = "the other cluster's secret is missing: `stator regions secret` prints it there; give it with --secret-file or \
                           STATOR_REGION_SECRET";
                ServerError::Usage(how.to_owned())
            })?;
            let asked = connect(&target).await?.add_region(AddRegionRequest { address, secret, with_keys }).await;
            let AddRegionReply { regions, different_keys } = asked.map_err(change_failed)?.into_inner();
            show::line(&format!("linked with {}", regions.join(", ")));
            if with_keys {
                show::line("each cluster knows the other's access keys now");
            }
            if !different_keys.is_empty() {
                let ids = different_keys.join(", ");
                show::line(&format!("WARNING: not copied, as their secrets differ between the clusters: {ids}"));
            }
        }
        RegionsCommand::List { json } => {
            let reply = connect(&target).await?.list_regions(ListRegionsRequest {}).await.map_err(told)?.into_inner();
            if json { show::line(&as_json(&reply)) } else { print(&reply) }
        }
        RegionsCommand::Conflicts { table, follow, values, json } => {
            let request = ListConflictsRequest { table, with_items: values, ..ListConflictsRequest::default() };
            return conflicts(target, request, follow, json).await;
        }
        RegionsCommand::Verify(wanted) => return anti_entropy::verify(wanted, &target).await,
        RegionsCommand::Differences { table, json } => anti_entropy::differences(table, json, &target).await?,
        RegionsCommand::Resolve(wanted) => anti_entropy::resolve(wanted, &target).await?,
        RegionsCommand::Remove { name } => {
            let asked = connect(&target).await?.remove_region(RemoveRegionRequest { name: name.clone() }).await;
            let reply = asked.map_err(change_failed)?.into_inner();
            show::line(&match reply.told {
                true => format!("{name} and this region have forgotten each other"),
                false => format!(
                    "{name} is forgotten here; it does not answer: have it forget this region, too, if it comes back"
                ),
            });
            if !reply.regions.is_empty() {
                let others = reply.regions.join(", ");
                show::line(&format!("linked still: {others}; if {name} is gone for good, remove it there, too"));
            }
            let keys = connect(&target).await?.list_keys(ListKeysRequest {}).await.map_err(told)?.into_inner().keys;
            let copied = keys.into_iter().filter(|key| key.description.ends_with(&format!("copied from {name}")));
            let copied: Vec<String> = copied.map(|key| key.access_key_id).collect();
            if !copied.is_empty() {
                let ids = copied.join(", ");
                show::line(&format!(
                    "access keys of {name} are still good here (`stator keys delete ID` ends one): {ids}"
                ));
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The exit status of `conflicts` if those of a node are missing.
const INCOMPLETE: u8 = 3;
/// How often a node is asked for new conflicts.
const LOOK_EVERY: Duration = Duration::from_secs(1);

async fn conflicts(
    target: Target,
    mut request: ListConflictsRequest,
    follow: bool,
    is_json: bool,
) -> Result<ExitCode, ServerError> {
    let mut admin = connect(&target).await?;
    let mut silent = Vec::new();
    loop {
        let reply = admin.list_conflicts(request.clone()).await.map_err(told)?.into_inner();
        for conflict in &reply.conflicts {
            show::line(&conflict_line(conflict, is_json));
        }
        show::check_output()?;
        for node in reply.silent_nodes.iter().filter(|node| !silent.contains(*node)) {
            eprintln!("WARNING: node {node} does not answer: the conflicts that it has seen are missing");
        }
        (request.position, silent) = (reply.position, reply.silent_nodes);
        if reply.has_more {
            continue;
        }
        if !follow {
            return Ok(if silent.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) });
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn conflict_line(conflict: &Conflict, is_json: bool) -> String {
    let (lost, standing) = (conflict.lost.clone().unwrap_or_default(), conflict.standing.clone().unwrap_or_default());
    if is_json {
        let parsed = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| json!(text));
        let version = |version: &WrittenVersion| json!({"region": version.region, "written_ms": version.written_ms});
        let mut line = json!({"key": parsed(&conflict.key), "lost": version(&lost), "standing": version(&standing)});
        if let Some(item) = &conflict.lost_item {
            line["lost"]["item"] = parsed(item);
        }
        return line.to_string();
    }
    let later = show::duration(standing.written_ms.saturating_sub(lost.written_ms));
    let item = conflict.lost_item.as_ref().map(|item| format!("; lost: {item}")).unwrap_or_default();
    let at = show::moment(standing.written_ms);
    format!(
        "{at} {}: what {} wrote is lost to {}, which wrote {later} later{item}",
        conflict.key, lost.region, standing.region
    )
}

fn print(reply: &ListRegionsReply) {
    show::line(&format!("this region: {} ({})", reply.name, reply.id));
    if reply.regions.is_empty() {
        return;
    }
    show::line("");
    let rows = reply.regions.iter().map(|region| {
        let (state, clock) = match region.answered_us {
            Some(us) => (format!("answers in {}", milliseconds(us)), ahead(region.clock_ahead_ms)),
            None => ("DOWN".to_owned(), "-".to_owned()),
        };
        let mut waiting = region.waiting_changes.to_string();
        if region.unknown_partitions > 0 {
            waiting += " or more";
        }
        // How far a region has come is saved once a second.
        let lag = if region.lag_ms > 2_000 { show::duration(region.lag_ms) } else { "-".to_owned() };
        let (name, id, tables) = (region.name.clone(), region.id.clone(), region.tables.to_string());
        vec![name, id, state, clock, tables, waiting, lag, region.contacts.join(", ")]
    });
    show::table(&["NAME", "ID", "STATE", "CLOCK", "TABLES", "WAITING", "LAG", "CONTACTS"], rows.collect());
    for LinkedRegion { name, problem, .. } in reply.regions.iter().filter(|region| !region.problem.is_empty()) {
        show::line(&format!("WARNING: {name}: {problem}"));
    }
}

fn milliseconds(us: u64) -> String {
    format!("{:.1} ms", Duration::from_micros(us).as_secs_f64() * 1_000.0)
}

fn ahead(ms: i64) -> String {
    let side = if ms < 0 { "behind" } else { "ahead" };
    format!("{} {side}", show::duration(ms.unsigned_abs()))
}

fn as_json(reply: &ListRegionsReply) -> String {
    let regions = reply.regions.iter().map(|region| {
        json!({
            "name": region.name,
            "id": region.id,
            "contacts": region.contacts,
            "linked_ms": region.linked_ms,
            "answers": region.answered_us.is_some(),
            "answered_us": region.answered_us,
            "clock_ahead_ms": region.answered_us.map(|_| region.clock_ahead_ms),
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
