//! Invokes an event source mapping's function and its on-failure destination, within the node's concurrency limit and
//! only while the replica is the leader.

use super::{
    Triggers,
    destination::{DiscardReporter, ReportError},
    function_name,
};
use crate::{CALL_TIMEOUT, InvokeError, InvokeOutcome};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_catalog::MappingId;
use stator_cluster::Deadline;
use stator_environment::Holder;
use stator_faults_service::Kind;
use stator_item::Lineage;
use stator_lambda_model::{
    state::{MappingSettings, ProcessingResult},
    trigger::{Action, Batches, CallResult, Discard, Now},
};
use stator_replica::Replica;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// How often the partition leader checks its Raft lease while a function invocation is running.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How long a leader without a lease waits for a quorum before it cancels its invocations.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// Invokes functions for one event source mapping on one partition. Dropping an invocation's future cancels the
/// invocation.
pub(super) struct Caller {
    triggers: Arc<Triggers>,
    replica: Arc<Replica>,
    id: MappingId,
    settings: Arc<MappingSettings>,
    /// The function version that ran last, by lane.
    executed_versions: Mutex<BTreeMap<usize, String>>,
}

/// The result of an [`Action`].
pub(super) enum Completion {
    Called { lane: usize, answer: CallResult },
    Reported { lane: usize, discard: Discard, outcome: Result<(), ReportError> },
}

impl Caller {
    pub fn new(
        triggers: Arc<Triggers>,
        replica: Arc<Replica>,
        id: MappingId,
        settings: Arc<MappingSettings>,
    ) -> Caller {
        Caller { triggers, replica, id, settings, executed_versions: Mutex::default() }
    }

    /// Calls the function or reports a discard. Returns `None` if the replica cannot confirm its leadership.
    pub async fn perform(&self, action: Action) -> Option<Completion> {
        let work = async {
            match action {
                Action::Call { lane, event, lineage, .. } => {
                    Completion::Called { lane, answer: self.call(lane, event, lineage).await }
                }
                Action::Report { lane, discard } => {
                    let outcome = self.report_discard(lane, &discard).await;
                    Completion::Reported { lane, discard, outcome }
                }
            }
        };
        self.while_leading(work).await
    }

    /// Counts a completed action and passes it to `batches`. After a call, returns the `LastProcessingResult`.
    pub fn complete(&self, completion: Completion, batches: &mut Batches, now: &Now) -> Option<ProcessingResult> {
        let metrics = &self.triggers.metrics;
        match completion {
            Completion::Called { lane, answer } => {
                let is_answered = matches!(answer, CallResult::Returned(_));
                metrics.calls.inc();
                metrics.failures.inc_by((!is_answered).into());
                batches.call_finished(lane, answer, now);
                Some(if is_answered { ProcessingResult::Ok } else { ProcessingResult::Problem })
            }
            Completion::Reported { lane, discard, outcome } => {
                // Do not retry after a recursive loop was detected, because every retry would fail the same way.
                let is_final = matches!(outcome, Ok(()) | Err(ReportError::Invoke(InvokeError::RecursiveLoop)));
                let is_lost = batches.report_finished(lane, is_final, now);
                if is_final || is_lost {
                    metrics.record_discard(
                        self.triggers.node.environment(),
                        self.id,
                        &self.settings,
                        &discard,
                        outcome.as_ref().err(),
                    );
                } else if let Err(error) = outcome {
                    tracing::debug!(mapping = %self.id, %error, "could not report to the on-failure destination");
                }
                None
            }
        }
    }

    /// Runs `work` while the replica can confirm its leadership, and otherwise returns `None`. Without this check, an
    /// isolated leader and its successor would deliver the same records concurrently.
    async fn while_leading<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        if !self.is_leader().await {
            return None;
        }
        tokio::select! {
            biased;
            outcome = work => Some(outcome),
            () = self.leadership_lost() => None,
        }
    }

    async fn is_leader(&self) -> bool {
        let group = self.replica.group();
        // A quiescent Raft group has no lease, so fall back to a quorum check.
        group.lease().is_some() || group.read_index(QUORUM_TIMEOUT).await.is_ok()
    }

    async fn leadership_lost(&self) {
        loop {
            self.triggers.node.environment().sleep(LEASE_CHECK_INTERVAL).await;
            if !self.is_leader().await {
                return;
            }
        }
    }

    /// Calls the mapping's function.
    async fn call(&self, lane: usize, event: Bytes, lineage: Lineage) -> CallResult {
        let function = self.settings.function.as_str();
        let mut outcome = self.invoke(function, event.clone(), lineage).await;
        if matches!(outcome, Ok(InvokeOutcome::Succeeded { .. })) && self.repeats_batch() {
            outcome = self.invoke(function, event, lineage).await;
        }
        if let Ok(InvokeOutcome::Succeeded { version, .. } | InvokeOutcome::Failed { version, .. }) = &outcome {
            self.executed_versions.lock().insert(lane, version.clone());
        }
        match outcome {
            Ok(InvokeOutcome::Succeeded { payload, .. }) => CallResult::Returned(payload),
            Ok(InvokeOutcome::Failed { .. }) => CallResult::Failed,
            Err(InvokeError::Throttled) => CallResult::NotCalled,
            Err(InvokeError::RecursiveLoop) => CallResult::Recursive,
            // The node is shutting down. Wait until this task is cancelled instead of returning an error, so that
            // neither the log nor the mapping's status blames the function. The partition's next leader repeats the
            // invocation.
            Err(InvokeError::Stopping) => {
                self.triggers.node.environment().sleep(CALL_TIMEOUT).await;
                CallResult::NotCalled
            }
            Err(error @ (InvokeError::NoSuchFunction | InvokeError::Unavailable(_) | InvokeError::DeadlinePassed)) => {
                tracing::warn!(function, %error, "could not invoke a trigger's function");
                CallResult::NotCalled
            }
        }
    }

    /// Returns whether a fault rule has a processed batch delivered again, as after a change of leader. No rule selects
    /// the system table of a Kinesis stream.
    fn repeats_batch(&self) -> bool {
        let Some(faults) = self.triggers.faults.as_ref().filter(|faults| faults.has_rules()) else { return false };
        let (catalog, function) = (self.triggers.node.catalog(), function_name(&self.settings.function));
        let table = catalog.table_by_id(self.replica.table_id());
        let choice = table.and_then(|table| faults.choose(Kind::RepeatedBatch, &[&table.name], function));
        choice.inspect(|choice| faults.record(choice, "")).is_some()
    }

    /// Reports discarded records to the mapping's on-failure destination, if it has one.
    async fn report_discard(&self, lane: usize, discard: &Discard) -> Result<(), ReportError> {
        let reporter = DiscardReporter { triggers: &self.triggers, id: self.id, settings: &self.settings };
        let version = self.executed_versions.lock().get(&lane).cloned();
        reporter
            .report(discard, version.as_deref(), |function, event, lineage| self.invoke(function, event, lineage))
            .await
    }

    /// Invokes a function once a concurrency slot is free. Times out after [`CALL_TIMEOUT`], even if the invoker
    /// ignores the deadline.
    async fn invoke(&self, function: &str, event: Bytes, lineage: Lineage) -> Result<InvokeOutcome, InvokeError> {
        let _slot = self.triggers.calls.take(Holder::of(function_name(function)), 1).await;
        let environment = self.triggers.node.environment();
        let deadline = Deadline(environment.clock.elapsed() + CALL_TIMEOUT);
        let called = self.triggers.invoker.invoke(function, event, lineage, deadline);
        environment.timeout(CALL_TIMEOUT, called).await.unwrap_or(Err(InvokeError::DeadlinePassed))
    }
}
