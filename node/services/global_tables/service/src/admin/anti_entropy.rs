//! Server side of `stator regions verify`, `differences` and `resolve`, and the anti-entropy section of the status.

use super::conflicts::key_json;
use stator_catalog::{
    Catalog, Outcome, TableDescription,
    anti_entropy::{Pass, PassChange, Resolution, TablePasses, is_replicated},
};
use stator_cluster::{
    Node,
    admin::{CATALOG_TIMEOUT, RpcResult, change_error_status, text, unavailable},
};
use stator_item::RegionId;
use stator_proto::admin::{
    self as calls, Difference, ListDifferencesReply, ResolveDifferencesReply, ResolveDifferencesRequest,
    StartVerificationReply, StartVerificationRequest, TableRequest, Verification, anti_entropy_server,
};
use std::{path::Path, sync::Arc};
use tonic::{Request, Response, Status};

/// Maximum attempts to start an anti-entropy run (pass) manually. Runs are numbered, and an attempt fails if a
/// scheduled run takes the next number first.
const START_ATTEMPTS_MAX: usize = 5;

/// The `AntiEntropy` gRPC service of a node.
pub struct AntiEntropy(pub Arc<Node>);

/// A global table and its anti-entropy passes, read from an up-to-date catalog.
struct GlobalTableView {
    catalog: Arc<Catalog>,
    table: Arc<TableDescription>,
    passes: Arc<TablePasses>,
}

impl AntiEntropy {
    async fn find(&self, name: &str) -> Result<GlobalTableView, Status> {
        let node = &self.0;
        let catalog = node.fresh_catalog(node.deadline(CATALOG_TIMEOUT)).await;
        let catalog = catalog.ok_or_else(|| unavailable(node, "the catalog currently has no leader".to_owned()))?;
        let table =
            catalog.table(name).ok_or_else(|| Status::not_found(format!("table {name} does not exist")))?.clone();
        if !is_replicated(&catalog, table.id) {
            return Err(super::not_eventual(&catalog, &table));
        }
        let passes = catalog.anti_entropy.tables.get(&table.id).cloned().unwrap_or_default();
        Ok(GlobalTableView { catalog, table, passes })
    }
}

#[tonic::async_trait]
impl anti_entropy_server::AntiEntropy for AntiEntropy {
    async fn start_verification(
        &self,
        request: Request<StartVerificationRequest>,
    ) -> RpcResult<StartVerificationReply> {
        let (request, node) = (request.into_inner(), &self.0);
        for _ in 0..START_ATTEMPTS_MAX {
            let GlobalTableView { table, passes, .. } = self.find(&request.table).await?;
            let number = passes.next_number();
            let start = PassChange::Start { number, resolution: resolution(request.resolution()) };
            let outcome = node.change(start.of(table.id), node.deadline(CATALOG_TIMEOUT)).await;
            if outcome.map_err(|error| change_error_status(&error))? != Outcome::Unchanged {
                return Ok(Response::new(StartVerificationReply { pass: number }));
            }
        }
        Err(Status::aborted(
            "cannot start comparing the table across regions, because other comparisons keep starting at the same \
             time: try again",
        ))
    }

    async fn describe_verification(&self, request: Request<TableRequest>) -> RpcResult<Verification> {
        let GlobalTableView { table, passes, .. } = self.find(&request.into_inner().table).await?;
        Ok(Response::new(verification(&table.name, &passes, self.0.environment().clock.wall_ms())))
    }

    async fn list_differences(&self, request: Request<TableRequest>) -> RpcResult<ListDifferencesReply> {
        let GlobalTableView { catalog, table, passes } = self.find(&request.into_inner().table).await?;
        let name = |region: &RegionId| {
            let replica = catalog.regions().table(table.id).and_then(|global| global.replicas.get(region));
            replica.map_or_else(|| region.to_string(), |replica| replica.region.clone())
        };
        let differences = passes.undecided().into_values().map(|item| Difference {
            id: id_text(item.id),
            key: key_json(&table.key, &item.key),
            written_ms: item.version.wall_ms,
            regions: item.holders.iter().map(name).collect(),
            contents_differ: item.contents_differ,
        });
        let mut differences: Vec<Difference> = differences.collect();
        differences.sort_by(|one, other| one.key.cmp(&other.key));
        let unlisted = passes.undecided_count().saturating_sub(differences.len() as u64);
        Ok(Response::new(ListDifferencesReply { differences, unlisted }))
    }

    async fn resolve_differences(
        &self,
        request: Request<ResolveDifferencesRequest>,
    ) -> RpcResult<ResolveDifferencesReply> {
        let request = request.into_inner();
        let chosen = resolution(request.resolution()).ok_or_else(|| {
            Status::invalid_argument(
                "the request does not say whether to keep or delete the items that differ between regions: pass \
                 `keep` or `delete` to `stator regions resolve`",
            )
        })?;
        let GlobalTableView { table, passes, .. } = self.find(&request.table).await?;
        let mut items: Vec<_> = passes.undecided().into_values().cloned().collect();
        if let Some(id) = request.ids.iter().find(|id| !items.iter().any(|item| id_text(item.id) == **id)) {
            let name = &table.name;
            return Err(Status::not_found(format!(
                "no item with id {id} is listed as differing between regions: see `stator regions differences {name}`"
            )));
        }
        items.retain(|item| request.all || request.ids.contains(&id_text(item.id)));
        let count = items.len();
        let changed = crate::anti_entropy::resolve(&self.0, table.id, items, chosen).await;
        let changed = changed.map_err(|error| {
            Status::unavailable(format!(
                "{error}. Some differences between regions may be resolved already: check with `stator regions \
                 differences`, then retry"
            ))
        })?;
        let catalog = self.0.catalog();
        Ok(Response::new(ResolveDifferencesReply {
            resolved: (count - changed.len()) as u64,
            changed_ids: changed.into_iter().map(id_text).collect(),
            undecided: catalog.anti_entropy.tables.get(&table.id).map_or(0, |passes| passes.undecided_count()),
        }))
    }
}

fn resolution(chosen: calls::Resolution) -> Option<Resolution> {
    match chosen {
        calls::Resolution::Unspecified => None,
        calls::Resolution::Keep => Some(Resolution::Keep),
        calls::Resolution::Delete => Some(Resolution::Delete),
    }
}

fn id_text(id: u64) -> String {
    format!("{id:016x}")
}

fn verification(table: &str, passes: &TablePasses, now_ms: u64) -> Verification {
    let pass_to_proto = |pass: &Pass, fraction_done| calls::Pass {
        number: pass.number,
        started_ms: pass.started_ms,
        watermark_ms: pass.watermark_ms,
        fraction_done,
        compared: pass.counts.compared,
        too_new: pass.counts.too_new,
        repaired: pass.counts.repaired,
        undecided: pass.counts.undecided,
        resolved: pass.counts.resolved,
        tombstones_dropped: pass.counts.tombstones_dropped,
        exchanged_bytes: pass.counts.exchanged_bytes,
        problem: pass.problem.clone().unwrap_or_default(),
        step: pass.step,
    };
    Verification {
        table: table.to_owned(),
        running: passes.running.as_ref().map(|pass| pass_to_proto(pass, pass.fraction_done())),
        finished: passes.finished.as_ref().map(|pass| pass_to_proto(pass, 1.0)),
        undecided: passes.undecided_count(),
        stalled_ms: passes.stalled_ms(now_ms),
    }
}

/// Returns the state of the anti-entropy passes of every global table.
pub fn verifications(catalog: &Catalog, now_ms: u64) -> Vec<Verification> {
    let tables = catalog.anti_entropy.tables.iter();
    tables
        .filter_map(|(table, passes)| Some(verification(&catalog.table_by_id(*table)?.name, passes, now_ms)))
        .collect()
}

/// Returns a `stator status` warning for each table with differences that an operator must resolve.
pub fn warnings(verifications: &[Verification], data: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    for Verification { table, undecided, .. } in verifications {
        if *undecided > 0 {
            let (count, list_command) =
                (text::count(*undecided), text::command(&format!("regions differences {table}"), data));
            warnings.push(format!(
                "table {table} differs between regions in {count} of its items: list them with {list_command}, then \
                 keep or delete each one"
            ));
        }
    }
    warnings
}
