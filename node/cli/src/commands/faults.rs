//! `stator faults`: adds, lists and removes the rules that inject faults into an application's requests.

mod presets;
mod run;

use super::connection::{any_channel, call_failed, change_failed};
use crate::{args::AnyTarget, output};
use clap::{
    Args, Subcommand,
    builder::{NonEmptyStringValueParser, PossibleValue, PossibleValuesParser},
};
use serde_json::{Value, json};
use stator_admin::client::Channel;
use stator_cluster::admin::text;
use stator_faults_service::Kind;
use stator_proto::faults::{
    AddFaultsRequest, ClearFaultsRequest, FaultsReply, Hit, ListFaultsRequest, Rule, RuleStatus,
    faults_client::FaultsClient,
};
use stator_server::{error::ServerError, settings::time::duration};
use std::{process::ExitCode, time::Duration};

const EXAMPLES: &str = "\
Examples:
  stator faults run --preset all -- pytest
  stator faults add lost-reply --table orders --operation UpdateItem --nth 3
  stator faults add throttling --probability 0.2 --for 1m
  stator faults clear";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct FaultsArgs {
    #[command(subcommand)]
    command: FaultsCommand,
    #[command(flatten)]
    target: AnyTarget,
}

#[derive(Subcommand, Debug)]
enum FaultsCommand {
    /// Run a command, such as a test suite, under faults; print what was injected and exit with its status
    Run(run::RunArgs),
    /// Add a rule, which applies on all nodes until it expires
    Add(AddArgs),
    /// Show the rules and how often each has hit
    List {
        /// Also show each rule's latest hits
        #[arg(long)]
        hits: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Remove rules, and show how often each has hit
    Clear {
        /// IDs of the rules [default: all rules]
        #[arg(value_name = "ID")]
        ids: Vec<u64>,
    },
}

#[derive(Args, Debug)]
struct AddArgs {
    /// The fault to inject
    #[arg(value_parser = kinds())]
    kind: String,
    /// Hit only this table; NAME* selects all tables whose names start with NAME [default: all tables]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    table: Option<String>,
    /// Hit only these operations, such as PutItem,UpdateItem [default: all that can have the fault]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    operation: Vec<String>,
    /// Hit this share of the matching requests, such as 0.1 [default: 1]
    #[arg(long, value_name = "NUMBER", conflicts_with = "nth")]
    probability: Option<f64>,
    /// Hit only the matching request with this number; each node counts its own
    #[arg(long, value_name = "NUMBER")]
    nth: Option<u64>,
    /// For latency, stale-read and index-lag: how long, such as 200ms or 2s [default: 500ms for latency, otherwise 1s]
    #[arg(long, value_name = "TIME", value_parser = delay_ms)]
    delay: Option<u64>,
    /// For paused-replication: pause only the writes to this region [default: all regions]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    region: Option<String>,
    /// Repeat the choices of an earlier rule with this seed [default: random]
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,
    /// Time until the rule expires; at most 1d [default: 10m]
    #[arg(long = "for", value_name = "TIME", value_parser = duration)]
    lifetime: Option<Duration>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn kinds() -> PossibleValuesParser {
    PossibleValuesParser::new(Kind::ALL.map(|kind| PossibleValue::new(kind.name()).help(kind.summary())))
}

fn delay_ms(text: &str) -> Result<u64, String> {
    let whole_seconds = || duration(text).ok().map(milliseconds);
    let ms = text.strip_suffix("ms").and_then(|ms| ms.parse().ok()).or_else(whole_seconds);
    ms.ok_or_else(|| "expected a duration such as 200ms or 2s".to_owned())
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub async fn run(FaultsArgs { command, target }: FaultsArgs) -> Result<ExitCode, ServerError> {
    match command {
        FaultsCommand::Run(arguments) => return run::run(arguments, &target).await,
        FaultsCommand::Add(arguments) => add_rule(arguments, &target).await?,
        FaultsCommand::List { hits, json } => {
            let reply = connect(&target).await?.list_faults(ListFaultsRequest {}).await.map_err(call_failed)?;
            let reply = with_warnings(reply.into_inner());
            if json {
                output::line(&as_json(&reply).to_string());
            } else {
                print_rules(&reply, hits);
            }
        }
        FaultsCommand::Clear { ids } => {
            let reply = clear(&target, ClearFaultsRequest { all: ids.is_empty(), ids: ids.clone() }).await?;
            if !reply.rules.is_empty() {
                print_rules(&reply, false);
            }
            output::line(&format!("removed {}", text::counted(reply.rules.len() as u64, "rules")));
            if let Some(id) = ids.iter().find(|id| reply.rules.iter().all(|rule| rule.id != **id)) {
                let message = format!("there is no rule {id}: `stator faults list` shows the IDs");
                return Err(ServerError::Administration(message));
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn add_rule(arguments: AddArgs, target: &AnyTarget) -> Result<(), ServerError> {
    let AddArgs { kind, table, operation, probability, nth, delay, region, seed, lifetime, json } = arguments;
    let (table, region) = (table.unwrap_or_default(), region.unwrap_or_default());
    let (delay_ms, lifetime_ms) = (delay, lifetime.map(milliseconds));
    let rule = Rule { kind, table, operations: operation, probability, nth, delay_ms, region, seed, lifetime_ms };
    let reply = add(target, vec![rule]).await?;
    if reply.rules.iter().any(|status| !status.has_tables) {
        output::warning("the rule selects no table yet; it applies to tables that are created later");
    }
    if json {
        output::line(&as_json(&reply).to_string());
    } else {
        print_rules(&reply, false);
    }
    Ok(())
}

async fn connect(target: &AnyTarget) -> Result<FaultsClient<Channel>, ServerError> {
    any_channel(target).await.map(FaultsClient::new)
}

async fn add(target: &AnyTarget, rules: Vec<Rule>) -> Result<FaultsReply, ServerError> {
    let request = AddFaultsRequest { rules, renewed_ids: Vec::new() };
    let reply = connect(target).await?.add_faults(request).await.map_err(change_failed)?;
    Ok(with_warnings(reply.into_inner()))
}

async fn renew(target: &AnyTarget, renewed_ids: Vec<u64>) -> Result<(), ServerError> {
    let request = AddFaultsRequest { rules: Vec::new(), renewed_ids };
    connect(target).await?.add_faults(request).await.map(drop).map_err(call_failed)
}

async fn clear(target: &AnyTarget, request: ClearFaultsRequest) -> Result<FaultsReply, ServerError> {
    Ok(with_warnings(connect(target).await?.clear_faults(request).await.map_err(change_failed)?.into_inner()))
}

fn with_warnings(reply: FaultsReply) -> FaultsReply {
    for node in &reply.unresponsive_nodes {
        output::warning(&format!("node {node} does not answer: its hits are missing, and its rules may be outdated"));
    }
    for node in reply.disabled_nodes.iter().filter(|_| !reply.rules.is_empty()) {
        output::warning(&format!("node {node} ignores the rules, because it was started without --allow-faults"));
    }
    reply
}

fn print_rules(reply: &FaultsReply, with_hits: bool) {
    if reply.rules.is_empty() {
        return output::line("there are no fault rules: `stator faults add` adds one");
    }
    let row = |status: &RuleStatus| {
        let (rule, counts) = (status.rule.clone().unwrap_or_default(), status.counts.clone().unwrap_or_default());
        vec![
            status.id.to_string(),
            rule.kind.clone(),
            status.description.clone(),
            text::count(counts.matched),
            text::count(counts.injected),
            rule.seed().to_string(),
            if status.remaining_ms == 0 { "expired".to_owned() } else { text::duration(status.remaining_ms) },
        ]
    };
    let heads = ["ID", "FAULT", "SELECTS", "MATCHED", "INJECTED", "SEED", "EXPIRES IN"];
    output::table(&heads, reply.rules.iter().map(row).collect());
    if with_hits {
        print_hits(reply, usize::MAX);
    }
}

/// Prints the latest `count_max` hits of all rules, oldest first.
fn print_hits(reply: &FaultsReply, count_max: usize) {
    let mut rows = Vec::new();
    for status in &reply.rules {
        let kind = status.rule.as_ref().map_or("", |rule| &rule.kind);
        for Hit { at_ms, node, number, table, target, .. } in status.counts.iter().flat_map(|counts| &counts.hits) {
            let (time, number, node) = (text::timestamp(*at_ms), number.to_string(), node.to_string());
            rows.push(vec![time, kind.to_owned(), table.clone(), target.clone(), number, node]);
        }
    }
    if !rows.is_empty() {
        rows.sort_by(|one, other| one[0].cmp(&other[0]));
        output::line("\nLatest hits:");
        let latest = rows.split_off(rows.len().saturating_sub(count_max));
        output::table(&["TIME", "FAULT", "TABLE", "TARGET", "MATCH", "NODE"], latest);
        output::line("MATCH is the request's number among all that matched its rule on that node, including retries.");
    }
}

fn as_json(reply: &FaultsReply) -> Value {
    let hit = |hit: &Hit| {
        json!({
            "time": text::timestamp(hit.at_ms), "node": hit.node, "match": hit.number, "table": hit.table,
            "target": hit.target, "request_id": Some(&hit.request_id).filter(|id| !id.is_empty()),
        })
    };
    let rule = |status: &RuleStatus| {
        let (rule, counts) = (status.rule.clone().unwrap_or_default(), status.counts.clone().unwrap_or_default());
        json!({
            "id": status.id, "kind": rule.kind, "table": rule.table, "operations": rule.operations,
            "probability": rule.probability, "nth": rule.nth, "delay_ms": rule.delay_ms, "seed": rule.seed,
            "region": Some(&rule.region).filter(|region| !region.is_empty()), "remaining_ms": status.remaining_ms,
            "matched": counts.matched, "injected": counts.injected, "hits": Vec::from_iter(counts.hits.iter().map(hit)),
        })
    };
    reply.rules.iter().map(rule).collect()
}
