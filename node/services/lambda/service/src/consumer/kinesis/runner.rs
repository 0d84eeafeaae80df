//! Runs one mapping on one partition: decides whether it may read, starts the sessions of its shards, and reports its
//! backlog and its `LastProcessingResult`.

use super::{KinesisTriggers, session, unread};
use crate::{
    consumer::saves::RESULT_INTERVAL,
    permissions::{RoleSession, versions_of},
};
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use stator_catalog::{Catalog, MappingId};
use stator_cluster::Node;
use stator_jobs::{Consumer, change_catalog};
use stator_kinesis_model::state::Stream;
use stator_lambda_model::{
    api::FunctionReference,
    state::{FunctionId, KinesisMapping, LambdaCatalog, MappingChange, MappingSettings, ProcessingResult},
    trigger::{Filter, kinesis::Source},
};
use stator_replica::Replica;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// The interval at which a runner with shards publishes its backlog and its result.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time for which a decision about a role holds, because a policy may test the time.
const DECISION_AGE_MAX: Duration = Duration::from_secs(10);
/// The pause before a failed session starts again.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// Everything that a session takes from the catalog. A session ends when this changes.
#[derive(PartialEq)]
pub(super) struct Config {
    pub settings: Arc<MappingSettings>,
    pub source: Source,
    pub function: FunctionId,
    pub retention_ms: u64,
}

pub(super) struct Runner {
    pub shared: Arc<KinesisTriggers>,
    pub replica: Arc<Replica>,
    pub id: MappingId,
    /// Lets one session read while the node has no memory for small reads, so that no other mapping starves this one.
    pub reserved_buffer: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` while the mapping must not read.
    config: Option<Arc<Config>>,
    /// The reason why an enabled mapping must not read.
    blocked: Option<ProcessingResult>,
    /// The catalog revision and the time from which `config` and `blocked` were derived.
    decided: Option<(u64, Duration)>,
    /// The result of the latest call, until the catalog has it. Saving it again could overwrite a newer one.
    unsaved: Option<ProcessingResult>,
}

impl Runner {
    pub fn new(shared: Arc<KinesisTriggers>, replica: Arc<Replica>, id: MappingId) -> Runner {
        Runner { shared, replica, id, reserved_buffer: Semaphore::new(1), state: Mutex::default() }
    }

    pub fn node(&self) -> &Arc<Node> {
        &self.shared.triggers.node
    }

    /// Returns the mapping and its stream from this node's catalog, if both exist.
    pub fn source(&self) -> Option<(KinesisMapping, Arc<Stream>)> {
        let catalog = self.node().catalog();
        let mapping = catalog.kinesis_mappings().get(self.id)?;
        Some((mapping.clone(), mapping.source.find(&catalog)?.clone()))
    }

    /// Keeps a session running for each unfinished shard of the partition. Never returns.
    pub async fn run(&self) {
        let (environment, mut changes) = (self.node().environment(), self.node().catalog_changes());
        let (mut sessions, mut started) = (FuturesUnordered::new(), BTreeSet::new());
        let mut previous = None;
        loop {
            changes.borrow_and_update();
            let (source, span) = (self.source(), self.replica.description().span);
            let local: BTreeSet<u32> = source
                .iter()
                .flat_map(|(_, stream)| {
                    stream.shards.iter().filter(|shard| span.has_whole_token(stream.entity(shard).token))
                })
                .map(|shard| shard.index)
                .collect();
            if let Some((old, shards)) = previous.take() {
                unread::report(self, old, shards, &local);
            }
            previous = source.clone().map(|source| (source, local.clone()));
            started.retain(|shard| local.contains(shard));
            if local.is_empty() {
                sessions.clear();
            } else {
                if let Some(config) = self.config() {
                    let new = local.iter().filter(|shard| started.insert(**shard));
                    sessions.extend(new.map(|shard| self.run_session(config.clone(), *shard)));
                }
                self.save_result();
            }
            let backlog = self.shared.progress.backlog(self.id, local.iter().copied());
            self.replica.backlogs.update(KinesisTriggers::NAME, self.id.0, backlog);
            let is_active = !sessions.is_empty() || !local.is_empty() && source.is_some_and(|(it, _)| it.enabled);
            tokio::select! {
                biased;
                Some((shard, is_finished)) = sessions.next() => {
                    if !is_finished {
                        started.remove(&shard);
                    }
                }
                Ok(()) = changes.changed() => {}
                () = environment.sleep(REPORT_INTERVAL), if is_active => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Returns the shard's index, and whether the shard is finished.
    async fn run_session(&self, config: Arc<Config>, shard: u32) -> (u32, bool) {
        let outcome = Box::pin(session::run(self, config, shard)).await;
        if let Err(error) = &outcome {
            tracing::info!(mapping = %self.id, shard, %error,
                "an event source mapping starts again from its saved position");
            self.node().environment().sleep(RESTART_DELAY).await;
        }
        (shard, outcome.unwrap_or(false))
    }

    /// Returns whether `config` still matches this node's catalog.
    pub fn is_current(&self, config: &Arc<Config>) -> bool {
        self.config().is_some_and(|current| Arc::ptr_eq(&current, config))
    }

    fn config(&self) -> Option<Arc<Config>> {
        let (catalog, now) = (self.node().catalog(), self.node().environment().clock.elapsed());
        let mut state = self.state.lock();
        if state.decided.is_none_or(|(revision, at)| revision != catalog.revision() || now >= at + DECISION_AGE_MAX) {
            let (config, blocked) = match self.decide(&catalog) {
                Ok(config) => (config, None),
                Err((result, reason)) => {
                    if state.blocked != Some(result) {
                        tracing::warn!(mapping = %self.id, reason, "an event source mapping cannot read its stream");
                    }
                    (None, Some(result))
                }
            };
            if state.config.as_deref() != config.as_ref() {
                state.config = config.map(Arc::new);
            }
            (state.blocked, state.decided) = (blocked, Some((catalog.revision(), now)));
        }
        state.config.clone()
    }

    /// Returns `None` if the mapping is disabled or has no stream, and its result with the reason if it is blocked.
    fn decide(&self, catalog: &Catalog) -> Result<Option<Config>, (ProcessingResult, String)> {
        let mapping = catalog.kinesis_mappings().get(self.id).filter(|mapping| mapping.enabled);
        let Some((mapping, stream)) = mapping.as_ref().and_then(|one| Some((one, one.source.find(catalog)?))) else {
            return Ok(None);
        };
        let (settings, problem) = (&mapping.settings, |reason: String| (ProcessingResult::Problem, reason));
        let find = |reference: FunctionReference| {
            let role = versions_of(catalog, &reference)?.first()?.configuration.role.clone();
            Some((catalog.functions().get(&reference.name)?.id, role))
        };
        let found = FunctionReference::parse(&settings.function).and_then(find);
        let (function, role_arn) = found.ok_or_else(|| problem("the function does not exist".to_owned()))?;
        if self.shared.triggers.policies_are_enforced {
            let now_ms = self.node().environment().clock.wall_ms();
            let authorize = |role: &RoleSession<'_>| role.authorize_kinesis(stream, &mapping.source.arn);
            RoleSession::for_each(catalog, &settings.function, now_ms, authorize)
                .map_err(|denial| (ProcessingResult::Denied, denial))?;
        }
        let filter = Filter::parse(settings.filters.iter().map(String::as_str));
        let filter = filter.map_err(|error| problem(error.to_string()))?;
        let source = Source { arn: mapping.source.arn.clone(), role_arn, filter };
        Ok(Some(Config { settings: Arc::new(settings.clone()), source, function, retention_ms: stream.retention_ms() }))
    }

    /// Remembers the result of a call for the catalog.
    pub fn record_result(&self, result: ProcessingResult) {
        self.state.lock().unsaved = Some(result);
    }

    fn save_result(&self) {
        let Some((mapping, _)) = self.source() else { return };
        let mut state = self.state.lock();
        // Clear a denial without waiting for a call, because the stream may be idle.
        let is_allowed_again = mapping.result == ProcessingResult::Denied && state.config.is_some();
        let result = state.blocked.or(state.unsaved).or(is_allowed_again.then_some(ProcessingResult::NoRecords));
        let Some(result) = result.filter(|result| *result != mapping.result) else {
            state.unsaved = None;
            return;
        };
        let (node, change) = (self.node().clone(), MappingChange::Result { id: self.id, result }.into());
        self.shared.results.spawn(&*self.node().environment().tasks, "mapping result", self.id, async move {
            if let Err(refusal) = change_catalog(&node, change).await {
                tracing::debug!(%refusal, "cannot record the result of an event source mapping; will retry");
            }
            node.environment().sleep(RESULT_INTERVAL).await;
        });
    }
}
