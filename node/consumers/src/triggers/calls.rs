//! Calls a mapping's function and its destination, within the node's limit and only while the replica leads.

use super::{
    Triggers,
    telling::{TellError, Telling},
};
use bytes::Bytes;
use parking_lot::Mutex;
use stator_catalog::{Mapping, MappingId};
use stator_cluster::Deadline;
use stator_invocation::{InvokeError, Invoked};
use stator_replica::Replica;
use stator_trigger::{Answer, Discard, Source};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::sync::Semaphore;

/// Concurrent calls that all mappings of a node share.
const SHARED_CALLS_MAX: usize = 256;
/// How long a call may take. A function has 900 seconds at most.
const CALL_MAX: Duration = Duration::from_secs(960);
/// How often the leader's lease is checked during a call.
const LEASE_CHECK_EVERY: Duration = Duration::from_millis(200);
/// How long a leader without a lease waits for a quorum before it ends its calls.
const QUORUM_MAX: Duration = Duration::from_secs(1);

/// Limits a node's concurrent calls. Each mapping has one reserved call, so slow functions cannot block it.
pub(super) struct CallLimit {
    shared: Semaphore,
    reserved: Mutex<BTreeMap<MappingId, Weak<Semaphore>>>,
}

impl Default for CallLimit {
    fn default() -> CallLimit {
        CallLimit { shared: Semaphore::new(SHARED_CALLS_MAX), reserved: Mutex::default() }
    }
}

impl CallLimit {
    /// The mapping's reserved call, which its sessions on this node share.
    fn reserved(&self, mapping: MappingId) -> Arc<Semaphore> {
        let mut all = self.reserved.lock();
        if let Some(known) = all.get(&mapping).and_then(Weak::upgrade) {
            return known;
        }
        all.retain(|_, reserved| reserved.strong_count() > 0);
        let reserved = Arc::new(Semaphore::new(1));
        all.insert(mapping, Arc::downgrade(&reserved));
        reserved
    }
}

/// Makes the calls of one session. Dropping a call's future ends the call.
pub(super) struct Caller {
    triggers: Arc<Triggers>,
    replica: Arc<Replica>,
    mapping: Arc<Mapping>,
    source: Arc<Source>,
    reserved: Arc<Semaphore>,
}

impl Caller {
    pub fn new(triggers: Arc<Triggers>, replica: Arc<Replica>, mapping: Arc<Mapping>, source: Arc<Source>) -> Caller {
        let reserved = triggers.calls.reserved(mapping.id);
        Caller { triggers, replica, mapping, source, reserved }
    }

    /// Runs `work` while the replica can confirm that it leads; `None` if it cannot. A leader that is cut off does not
    /// learn of its successor, and would otherwise deliver its buffered records beside it.
    pub async fn while_leading<T>(&self, work: impl Future<Output = T>) -> Option<T> {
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
        // A quiescent group has no lease.
        group.lease().is_some() || group.read_index(QUORUM_MAX).await.is_ok()
    }

    async fn leadership_lost(&self) {
        loop {
            self.triggers.node.environment().sleep(LEASE_CHECK_EVERY).await;
            if !self.is_leader().await {
                return;
            }
        }
    }

    /// Calls the mapping's function.
    pub async fn call(&self, event: Bytes, hops: u8) -> Answer {
        let function = self.mapping.settings.function.as_str();
        match self.invoke(function, event, hops).await {
            Ok(Invoked::Answered(answer)) => Answer::Answered(answer),
            Ok(Invoked::Failed { .. }) => Answer::Failed,
            Err(InvokeError::Throttled) => Answer::NotCalled,
            Err(InvokeError::Looped) => Answer::Looped,
            // Neither the log nor the mapping's result shall blame the function: the session ends meanwhile, and the
            // next leader calls.
            Err(InvokeError::Stopping) => {
                self.triggers.node.environment().sleep(CALL_MAX).await;
                Answer::NotCalled
            }
            Err(error @ (InvokeError::NoSuchFunction | InvokeError::Unavailable(_) | InvokeError::DeadlinePassed)) => {
                tracing::warn!(function, %error, "a trigger's function could not be called");
                Answer::NotCalled
            }
        }
    }

    /// Reports a discard to the mapping's destination, if it has one.
    pub async fn tell(&self, discard: &Discard) -> Result<(), TellError> {
        let telling = Telling { triggers: &self.triggers, mapping: &self.mapping, source: &self.source };
        telling.tell(discard, |function, event, hops| self.invoke(function, event, hops)).await
    }

    /// Calls a function once the limit allows it. Gives up after [`CALL_MAX`], even if the invoker does not.
    async fn invoke(&self, function: &str, event: Bytes, hops: u8) -> Result<Invoked, InvokeError> {
        let permit = tokio::select! {
            biased;
            permit = self.reserved.acquire() => permit,
            permit = self.triggers.calls.shared.acquire() => permit,
        };
        let _permit = permit.map_err(|_| InvokeError::Stopping)?;
        let environment = self.triggers.node.environment();
        let deadline = Deadline(environment.clock.elapsed() + CALL_MAX);
        let called = self.triggers.invoker.invoke(function, event, hops, deadline);
        environment.timeout(CALL_MAX, called).await.unwrap_or(Err(InvokeError::DeadlinePassed))
    }
}
