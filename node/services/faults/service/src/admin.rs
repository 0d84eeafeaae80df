//! The admin calls that add, list and remove fault rules, and the rules' lines in the status.

use crate::{
    Faults, HITS_MAX, Kind,
    rule::Rule,
    state::{FaultRules, RULES_MAX, RuleChange, StoredRule},
};
use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use stator_catalog::{Catalog, Change, cluster::format_nodes};
use stator_cluster::{
    Node,
    admin::{CATALOG_TIMEOUT, RpcResult, change_catalog, change_error_status, newest_catalog, text},
};
use stator_environment::{BoxFuture, Handler, Network, Service};
use stator_item::NodeId;
use stator_proto::faults::{
    self as proto, AddFaultsRequest, ClearFaultsRequest, Counts, FaultsReply, ListFaultsRequest, Report, ReportRequest,
    RuleStatus, faults_server,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tonic::{Request, Response, Status};

/// How long a node waits for another node's report, and that node for the catalog's revision.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of rules that the status names.
const NOTICES_MAX: usize = 10;

/// Serves the admin calls. Listing and removing rules also work on a node that does not allow faults.
#[derive(Clone)]
pub struct FaultCalls {
    /// `None` if this node does not allow faults.
    pub faults: Option<Arc<Faults>>,
    node: Arc<Node>,
    network: Arc<dyn Network>,
}

/// The report of each node of the cluster, or `None` if it did not respond.
type Reports = BTreeMap<NodeId, Option<Report>>;

impl FaultCalls {
    /// Begins serving other nodes.
    pub fn start(node: &Arc<Node>, network: Arc<dyn Network>, faults: Option<Arc<Faults>>) -> FaultCalls {
        let calls = FaultCalls { faults, node: node.clone(), network };
        calls.network.serve(Service::Faults, Arc::new(calls.clone()));
        calls
    }

    async fn own_report(&self, revision: u64) -> Option<Report> {
        let Some(faults) = &self.faults else { return Some(Report::default()) };
        let deadline = self.node.deadline(REPORT_TIMEOUT);
        if !self.node.wait_for_catalog(|catalog| catalog.revision() >= revision, deadline).await {
            return None;
        }
        faults.update(&self.node);
        Some(faults.report())
    }

    /// Returns once each responding node applies the rules of `catalog`.
    async fn reports(&self, catalog: &Catalog) -> Reports {
        let (request, alive) = (ReportRequest { revision: catalog.revision() }, &self.node.alive());
        let report = |node: NodeId| async move {
            if node == self.node.id() {
                return self.own_report(request.revision).await;
            }
            let node = *alive.get(&node)?;
            let body = self.network.call(node, Service::Faults, request.encode_to_vec().into(), REPORT_TIMEOUT).await;
            Report::decode(body.ok()?).ok()
        };
        let nodes: Vec<NodeId> = catalog.joined_nodes().map(|node| node.id).collect();
        let reports = join_all(nodes.iter().copied().map(report)).await;
        nodes.into_iter().zip(reports).collect()
    }

    /// Describes the rules of `catalog` whose ids are selected.
    async fn describe(&self, catalog: &Catalog, is_selected: impl Fn(u64) -> bool) -> FaultsReply {
        let (reports, now_ms) = (self.reports(catalog).await, self.node.environment().clock.wall_ms());
        let status = |(&id, StoredRule { rule, expires_ms }): (&u64, &StoredRule)| RuleStatus {
            id,
            rule: Some(rule.to_proto()),
            description: rule.describe(),
            remaining_ms: expires_ms.saturating_sub(now_ms),
            counts: Some(sum(reports.values().flatten().filter_map(|report| report.counts.get(&id)))),
            has_tables: catalog.tables().any(|table| rule.selects_table(&table.name)),
        };
        let rules = catalog.section::<FaultRules>().by_id.iter().filter(|(id, _)| is_selected(**id));
        FaultsReply {
            rules: rules.map(status).collect(),
            unresponsive_nodes: reports.iter().filter(|(_, report)| report.is_none()).map(|(node, _)| node.0).collect(),
            disabled_nodes: disabled(&reports).map(|node| node.0).collect(),
            kinds: Kind::ALL.map(describe_kind).into(),
        }
    }
}

fn disabled(reports: &Reports) -> impl Iterator<Item = NodeId> {
    reports.iter().filter(|(_, report)| report.as_ref().is_some_and(|it| !it.is_enabled)).map(|(node, _)| *node)
}

fn sum<'a>(all: impl Iterator<Item = &'a Counts>) -> Counts {
    let mut sum = Counts::default();
    for counts in all {
        sum.matched += counts.matched;
        sum.injected += counts.injected;
        sum.hits.extend_from_slice(&counts.hits);
    }
    sum.hits.sort_by_key(|hit| hit.at_ms);
    sum.hits.drain(..sum.hits.len().saturating_sub(HITS_MAX));
    sum
}

fn describe_kind(kind: Kind) -> proto::Kind {
    proto::Kind {
        name: kind.name().to_owned(),
        summary: kind.summary().to_owned(),
        operations: kind.operations().iter().map(ToString::to_string).collect(),
        default_delay_ms: kind.delays_ms().map_or(0, |(default, _)| default),
    }
}

fn parse(given: &[proto::Rule], catalog: &Catalog, seed: u64) -> Result<Vec<Rule>, String> {
    let rules = given.iter().map(|rule| Rule::parse(rule, seed)).collect::<Result<Vec<_>, _>>()?;
    rules.iter().filter(|rule| rule.kind == Kind::PausedReplication).try_for_each(|rule| check_pause(rule, catalog))?;
    Ok(rules)
}

/// Refuses a pause of replication to an unknown region, or one whose only global tables are strongly consistent.
fn check_pause(rule: &Rule, catalog: &Catalog) -> Result<(), String> {
    let regions = catalog.regions();
    if let Some(region) = rule.region.as_ref().filter(|region| regions.named(region).is_none()) {
        return Err(format!("region {region} is not linked: `stator regions list` shows the regions"));
    }
    let selected = || catalog.tables().filter(|table| rule.selects_table(&table.name));
    match selected().find(|table| regions.strong().get(table.id).is_some()) {
        Some(strong) if selected().all(|table| regions.table(table.id).is_none()) => Err(format!(
            "paused-replication cannot hit table {}, because it is strongly consistent: \
             choose an eventually consistent global table, or the fault `latency`",
            strong.name
        )),
        _ => Ok(()),
    }
}

#[tonic::async_trait]
impl faults_server::Faults for FaultCalls {
    async fn add_faults(&self, request: Request<AddFaultsRequest>) -> RpcResult<FaultsReply> {
        let AddFaultsRequest { rules, renewed_ids } = request.into_inner();
        if !(1..=RULES_MAX).contains(&(rules.len() + renewed_ids.len())) || rules.len().min(renewed_ids.len()) > 0 {
            return Err(Status::invalid_argument(format!("a request must either add or renew 1 to {RULES_MAX} rules")));
        }
        if rules.is_empty() {
            change_catalog(&self.node, Change::of::<FaultRules>(RuleChange::Renew(renewed_ids))).await?;
            return Ok(Response::new(FaultsReply::default()));
        }
        // The seed is short, because users type it to repeat a run.
        let (catalog, seed) = (self.node.catalog(), self.node.environment().random.next_u64() % 1_000_000);
        let rules = parse(&rules, &catalog, seed).map_err(Status::invalid_argument)?;
        let disabled: BTreeSet<NodeId> = disabled(&self.reports(&catalog).await).collect();
        if !disabled.is_empty() {
            return Err(Status::failed_precondition(format!(
                "faults are not allowed on {}: start every node with --allow-faults, or use `stator dev`",
                format_nodes(&disabled)
            )));
        }
        let change = Change::of::<FaultRules>(RuleChange::Add(rules));
        let outcome = self.node.change(change, self.node.deadline(CATALOG_TIMEOUT)).await;
        let ids = outcome.map_err(|error| change_error_status(&error))?.get::<FaultRules>().cloned();
        let ids = ids.ok_or_else(|| Status::internal("the catalog has returned no ids"))?;
        Ok(Response::new(self.describe(&self.node.catalog(), |id| ids.contains(&id)).await))
    }

    async fn list_faults(&self, _: Request<ListFaultsRequest>) -> RpcResult<FaultsReply> {
        Ok(Response::new(self.describe(&self.node.catalog(), |_| true).await))
    }

    async fn clear_faults(&self, request: Request<ClearFaultsRequest>) -> RpcResult<FaultsReply> {
        let ClearFaultsRequest { ids, all } = request.into_inner();
        // Collect the counts first, because a node forgets them with the rule.
        let catalog = newest_catalog(&self.node).await;
        let reply = self.describe(&catalog, |id| all || ids.contains(&id)).await;
        let removed = reply.rules.iter().map(|rule| rule.id).collect();
        change_catalog(&self.node, Change::of::<FaultRules>(RuleChange::Remove(removed))).await?;
        self.reports(&self.node.catalog()).await;
        Ok(Response::new(reply))
    }
}

impl Handler for FaultCalls {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let calls = self.clone();
        Box::pin(async move {
            let ReportRequest { revision } = ReportRequest::decode(body).map_err(|error| error.to_string())?;
            let report = calls.own_report(revision).await.ok_or("this node's copy of the catalog is behind")?;
            Ok(report.encode_to_vec().into())
        })
    }
}

/// Returns the lines of `stator status` about the active rules.
pub fn notices(catalog: &Catalog, now_ms: u64) -> Vec<String> {
    let notice = |(id, StoredRule { rule, expires_ms }): (&u64, &StoredRule)| {
        let (kind, until) = (rule.kind.name(), text::date(*expires_ms));
        format!("fault rule {id} injects {kind} ({}) until {until}: `stator faults clear` ends it", rule.describe())
    };
    let mut active = catalog.section::<FaultRules>().unexpired(now_ms);
    let mut notices: Vec<String> = active.by_ref().take(NOTICES_MAX).map(notice).collect();
    notices.extend(active.next().map(|_| "`stator faults list` shows more fault rules".to_owned()));
    notices
}
