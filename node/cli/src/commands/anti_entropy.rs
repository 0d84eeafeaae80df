//! The `stator regions verify`, `differences` and `resolve` commands, and the anti-entropy lines of `stator status`.

use super::{
    connection::{call_failed, change_failed, socket_channel},
    meter::Meter,
};
use crate::{
    args::{
        Target,
        anti_entropy::{Choice, Resolve, Verify},
    },
    output,
};
use serde_json::{Value, json};
use stator_admin::client::Channel;
use stator_cluster::admin::{Size, text};
use stator_proto::admin::{
    Difference, Pass, Resolution, ResolveDifferencesRequest, StartVerificationRequest, TableRequest, Verification,
    anti_entropy_client::AntiEntropyClient,
};
use stator_server::error::ServerError;
use std::{
    process::ExitCode,
    time::{Duration, Instant},
};
use tonic::Code;

/// Timeout of an anti-entropy call. It is long because resolving differences takes several round trips to other
/// regions.
const CALL_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Exit codes of `stator regions verify` when the regions differed.
const ALL_REPAIRED: u8 = 3;
const SOME_UNDECIDED: u8 = 4;

type Client = AntiEntropyClient<Channel>;

async fn connect(target: &Target) -> Result<Client, ServerError> {
    socket_channel(target, CALL_TIMEOUT).await.map(AntiEntropyClient::new)
}

fn resolution(choice: Choice) -> i32 {
    match choice {
        Choice::Keep => Resolution::Keep.into(),
        Choice::Delete => Resolution::Delete.into(),
    }
}

pub async fn verify(args: Verify, target: &Target) -> Result<ExitCode, ServerError> {
    let mut node = connect(target).await?;
    let start = StartVerificationRequest { table: args.table.clone(), resolution: args.resolve.map_or(0, resolution) };
    let number = node.start_verification(start).await.map_err(change_failed)?.into_inner().pass;
    let pass = follow(&mut node, &args, number).await?;
    let (result, status) = match (pass.undecided, pass.repaired + pass.resolved) {
        (0, 0) => ("equal", 0),
        (0, _) => ("repaired", ALL_REPAIRED),
        _ => ("undecided", SOME_UNDECIDED),
    };
    if args.json {
        let mut all = pass_json(&pass);
        (all["table"], all["result"]) = (json!(args.table), json!(result));
        output::line(&all.to_string());
        return Ok(ExitCode::from(status));
    }
    output::line(&format!("{}: {}", args.table, findings(&pass)));
    output::line(&format!(
        "compared {} items written before {}; {} newer ones are left for the next pass",
        text::count(pass.compared),
        text::timestamp(pass.watermark_ms.unwrap_or(0)),
        text::count(pass.too_new)
    ));
    let (bytes, dropped) = (Size(pass.exchanged_bytes), text::count(pass.tombstones_dropped));
    output::line(&format!("exchanged {bytes} with other regions, and dropped {dropped} tombstones"));
    if pass.undecided > 0 {
        output::line(&format!("`stator regions differences {}` lists the undecided items", args.table));
    }
    Ok(ExitCode::from(status))
}

/// Shows progress until the comparison of the regions (anti-entropy pass) with this `number` has finished. A later
/// comparison also counts, because it covers at least the same writes.
async fn follow(node: &mut Client, args: &Verify, number: u64) -> Result<Pass, ServerError> {
    let (mut meter, mut progress) = (Meter::default(), (Instant::now(), (number, 0)));
    loop {
        let (running, finished) = match node.describe_verification(TableRequest { table: args.table.clone() }).await {
            Ok(reply) => (reply.get_ref().running.clone().unwrap_or_default(), reply.into_inner().finished),
            // The catalog's Raft group is electing a leader. Keep waiting, because the new leader will continue
            // comparing the regions.
            Err(status) if status.code() == Code::Unavailable => {
                let (number, step) = progress.1;
                (Pass { number, step, problem: status.message().to_owned(), ..Pass::default() }, None)
            }
            Err(status) => return Err(call_failed(status)),
        };
        let finished = finished.filter(|pass| pass.number >= number);
        if args.resolve.is_some() && finished.as_ref().unwrap_or(&running).number != number {
            return Err(ServerError::Administration(
                "another pass replaced this one and does not apply --resolve: run the command again".to_owned(),
            ));
        }
        if let Some(pass) = finished {
            return Ok(pass);
        }
        if progress.1 != (running.number, running.step) {
            progress = (Instant::now(), (running.number, running.step));
        }
        if progress.0.elapsed() >= args.timeout {
            let state = running_text(&running);
            return Err(ServerError::Administration(format!(
                "the pass is making no progress ({state}). It continues in the background: see `stator status`"
            )));
        }
        meter.set_status(&running_text(&running));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub async fn differences(table: String, is_json: bool, target: &Target) -> Result<(), ServerError> {
    let request = TableRequest { table: table.clone() };
    let reply = connect(target).await?.list_differences(request).await.map_err(call_failed)?.into_inner();
    if is_json {
        let listed = reply.differences.iter().map(|Difference { id, key, written_ms, regions, contents_differ }| {
            let key = serde_json::from_str(key).unwrap_or_else(|_| json!(key));
            json!({
                "id": id, "key": key, "written_ms": written_ms, "regions": regions, "contents_differ": contents_differ,
            })
        });
        output::line(&json!({ "differences": listed.collect::<Vec<_>>(), "unlisted": reply.unlisted }).to_string());
        return Ok(());
    }
    if reply.differences.is_empty() && reply.unlisted == 0 {
        output::line(&format!(
            "no undecided differences are known; run `stator regions verify {table}` to compare the regions now"
        ));
        return Ok(());
    }
    let rows = reply.differences.into_iter().map(|one| {
        let kind = if one.contents_differ { "contents differ in" } else { "only in" };
        vec![one.id, text::timestamp(one.written_ms), format!("{kind} {}", one.regions.join(", ")), one.key]
    });
    output::table(&["ID", "WRITTEN", "DIFFERENCE", "KEY"], rows.collect());
    output::line(&format!("\nresolve them with `stator regions resolve {table} keep|delete ID...`"));
    if reply.unlisted > 0 {
        output::line(&format!(
            "{} more are not listed: resolve these and verify again, or resolve all of them with `stator regions \
             verify {table} --resolve keep|delete`",
            text::count(reply.unlisted)
        ));
    }
    Ok(())
}

pub async fn resolve(args: Resolve, target: &Target) -> Result<(), ServerError> {
    let Resolve { table, choice, ids, all, json } = args;
    let request = ResolveDifferencesRequest { table, resolution: resolution(choice), ids, all };
    let reply = connect(target).await?.resolve_differences(request).await.map_err(change_failed)?.into_inner();
    if json {
        let all = json!({ "resolved": reply.resolved, "changed": reply.changed_ids, "undecided": reply.undecided });
        output::line(&all.to_string());
        return Ok(());
    }
    for id in &reply.changed_ids {
        output::line(&format!(
            "{id} was skipped: since the last pass it was written again, or the regions now agree on it"
        ));
    }
    let done = if choice == Choice::Keep { "kept" } else { "deleted" };
    output::line(&format!("{} {done}, {} still undecided", text::count(reply.resolved), text::count(reply.undecided)));
    Ok(())
}

fn findings(pass: &Pass) -> String {
    let counts = [(pass.repaired, "repaired"), (pass.resolved, "resolved by --resolve"), (pass.undecided, "undecided")];
    let found = counts.iter().filter(|(count, _)| *count > 0);
    let found: Vec<String> = found.map(|(count, name)| format!("{} {name}", text::count(*count))).collect();
    if found.is_empty() { "no differences".to_owned() } else { format!("differences: {}", found.join(", ")) }
}

fn running_text(pass: &Pass) -> String {
    let state = match pass.watermark_ms {
        Some(_) => {
            format!(
                "{:.0} % done, {} items, {}",
                pass.fraction_done * 100.0,
                text::count(pass.compared),
                findings(pass)
            )
        }
        None => "waiting for the regions".to_owned(),
    };
    if pass.problem.is_empty() { state } else { format!("{state}; {}", pass.problem) }
}

/// Returns the anti-entropy line of `stator status` for one global table.
pub fn status_line(verification: &Verification) -> String {
    let finished = match &verification.finished {
        Some(pass) => format!("verified up to {}, {}", text::date(pass.watermark_ms.unwrap_or(0)), findings(pass)),
        None => "not verified yet".to_owned(),
    };
    let running = verification.running.as_ref().map(|pass| format!("; a pass is running: {}", running_text(pass)));
    format!("global table {}: {finished}{}", verification.table, running.unwrap_or_default())
}

pub fn status_json(verification: &Verification) -> Value {
    json!({
        "table": verification.table, "undecided": verification.undecided, "stalled_ms": verification.stalled_ms,
        "running": verification.running.as_ref().map(pass_json),
        "finished": verification.finished.as_ref().map(pass_json),
    })
}

fn pass_json(pass: &Pass) -> Value {
    json!({
        "pass": pass.number, "started_ms": pass.started_ms, "watermark_ms": pass.watermark_ms,
        "fraction_done": pass.fraction_done, "compared": pass.compared, "too_new": pass.too_new,
        "repaired": pass.repaired, "undecided": pass.undecided, "resolved": pass.resolved,
        "tombstones_dropped": pass.tombstones_dropped,
        "exchanged_bytes": pass.exchanged_bytes, "problem": Some(&pass.problem).filter(|problem| !problem.is_empty()),
    })
}
