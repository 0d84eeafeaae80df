//! Refuses calls from a copy of a linked region that runs at the same time as the original.
//!
//! A copy of a data directory has the original's certificates and node id, but each process has a random id. When a
//! process calls for the first time, this node asks all of the region's linked addresses which process answers there,
//! and caches the verdict. `docs/design/global-tables.md` gives the reasons for the rules.

use super::Region;
use crate::{lane::CONNECT_TIMEOUT, network::LocalNode};
use futures::{
    FutureExt,
    future::{Shared, join_all},
};
use parking_lot::Mutex;
use stator_proto::region::{IdentifyRequest, NodeProcess, region_client::RegionClient};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// Maximum number of cached processes per region. The process that called least recently is evicted first.
const PROCESSES_MAX: usize = 1_024;
/// How long a temporary rejection of a calling process is cached.
const RECHECK_DELAY: Duration = Duration::from_secs(2);
/// A process that has called within this time counts as running. Every node calls every region every five seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const ADVICE: &str = "If this cluster is a copy, stop it and use `stator clone` instead. If it should replace the \
    other cluster, stop the other cluster and restart this one";
const TEMPORARY: &str = "After a restart or move, this error clears within about 20 seconds";

/// The reason why a call from another region is refused. The messages appear in the caller's log and status, after the
/// name of this region.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Rejection {
    /// Another process runs as the same node. This rejection is permanent, so that the copy cannot take over while the
    /// original restarts.
    #[error(
        "the region refuses this node as a copy, because a process with the same node id, {node}, is already running \
         at {address}. {}",
        ADVICE
    )]
    Duplicate { node: u64, address: String },
    /// The caller's cluster does not know the calling process. This rejection is temporary, because the other nodes may
    /// not have learned of a restart yet.
    #[error(
        "the region refuses this node, because the linked cluster at {address} does not list this process as one of \
         its members. {}. {}",
        TEMPORARY,
        ADVICE
    )]
    NotAMember { address: String },
    /// Another process recently called as the same node. This rejection is temporary, because that process may have
    /// just stopped.
    #[error(
        "the region refuses this node, because another process recently sent it requests with the same node id, \
         {node}. {}. {}",
        TEMPORARY,
        ADVICE
    )]
    InUse { node: u64 },
    #[error("the node in the remote region is shutting down")]
    Stopping,
}

type Verdict = Result<(), Rejection>;
/// A node id and a process id.
type ProcessKey = (u64, u64);

/// The response to a probe of one of the region's addresses.
struct Probe {
    address: String,
    process: ProcessKey,
    /// The processes of the other nodes in the responding node's cluster.
    peers: Vec<ProcessKey>,
}

/// The cached decision on whether to accept one calling process. Times are on the monotonic clock.
#[derive(Default)]
struct Entry {
    verdict: Option<Verdict>,
    decided_at: Duration,
    called_at: Duration,
    running_check: Option<Shared<oneshot::Receiver<Verdict>>>,
}

impl Entry {
    fn is_accepted(&self) -> bool {
        matches!(self.verdict, Some(Ok(())))
    }

    fn is_duplicate(&self) -> bool {
        matches!(self.verdict, Some(Err(Rejection::Duplicate { .. })))
    }

    fn cached(&self, now: Duration) -> Option<Verdict> {
        let is_valid = self.is_accepted() || self.is_duplicate() || now < self.decided_at + RECHECK_DELAY;
        self.verdict.clone().filter(|_| is_valid)
    }
}

#[derive(Default)]
struct Verdicts(BTreeMap<ProcessKey, Entry>);

impl Verdicts {
    /// Records a call from a process of the region, and returns the cache entry for that process.
    fn record_call(&mut self, caller: ProcessKey, now: Duration) -> &mut Entry {
        if self.0.len() >= PROCESSES_MAX && !self.0.contains_key(&caller) {
            let oldest = self.0.iter().min_by_key(|(_, entry)| entry.called_at).map(|(process, _)| *process);
            if let Some(oldest) = oldest {
                self.0.remove(&oldest);
            }
        }
        let entry = self.0.entry(caller).or_default();
        entry.called_at = now;
        entry
    }

    fn is_duplicate(&self, process: ProcessKey) -> bool {
        self.0.get(&process).is_some_and(Entry::is_duplicate)
    }

    /// Decides whether to accept the calling process. `probes` must have been sent after the call arrived, and be in
    /// the order of the region's addresses.
    fn evaluate(&self, caller: ProcessKey, mut probes: Vec<Probe>, now: Duration) -> Verdict {
        let node = caller.0;
        probes.retain(|probe| !self.is_duplicate(probe.process));
        // If both a node and a copy of it respond at the region's addresses, prefer the process that is already
        // accepted.
        probes.sort_by_key(|probe| !self.0.get(&probe.process).is_some_and(Entry::is_accepted));
        if let Some(same_node) = probes.iter().find(|probe| probe.process.0 == node) {
            let address = same_node.address.clone();
            return if same_node.process == caller { Ok(()) } else { Err(Rejection::Duplicate { node, address }) };
        }
        if let Some(first) = probes.first() {
            let is_member = probes.iter().any(|probe| probe.peers.contains(&caller));
            return if is_member { Ok(()) } else { Err(Rejection::NotAMember { address: first.address.clone() }) };
        }
        let mut of_node = self.0.range((node, 0)..=(node, u64::MAX));
        let is_in_use = of_node.any(|(_, entry)| entry.is_accepted() && now < entry.called_at + IDLE_TIMEOUT);
        if is_in_use { Err(Rejection::InUse { node }) } else { Ok(()) }
    }

    /// Decides whether to accept the caller, and caches the verdict. Also returns whether the verdict has changed.
    fn decide(&mut self, caller: ProcessKey, probes: Vec<Probe>, now: Duration) -> (Verdict, bool) {
        let verdict = self.evaluate(caller, probes, now);
        if verdict.is_ok() {
            // Drop the cached acceptance of the node's previous process, so that the previous process is checked again
            // if it ever calls.
            self.0.retain(|process, entry| process.0 != caller.0 || !entry.is_accepted());
        }
        let entry = self.record_call(caller, now);
        (entry.decided_at, entry.running_check) = (now, None);
        let has_changed = entry.verdict.replace(verdict.clone()).as_ref() != Some(&verdict);
        (verdict, has_changed)
    }
}

/// This node's cached decisions on which processes of one linked region may call it.
#[derive(Default)]
pub(super) struct Fence(Mutex<Verdicts>);

impl Fence {
    /// Returns whether the process is known to be a copy of a running node.
    pub fn is_duplicate(&self, process: &NodeProcess) -> bool {
        self.0.lock().is_duplicate(key(process))
    }
}

/// Decides whether to serve a call from the process `sender`. For a process's first call, the decision can take up to
/// [`CONNECT_TIMEOUT`].
pub(super) async fn admit(region: &Arc<Region>, local: &Arc<LocalNode>, sender: &NodeProcess) -> Result<(), Rejection> {
    let (caller, now) = (key(sender), local.environment.clock.elapsed());
    let running = {
        let mut verdicts = region.fence.0.lock();
        let entry = verdicts.record_call(caller, now);
        if let Some(verdict) = entry.cached(now) {
            return verdict;
        }
        let start = || {
            // Check the calling process in a separate task, because the call may time out before the check finishes.
            let (done, verdict) = oneshot::channel();
            local.environment.tasks.spawn("check region", Box::pin(check(region.clone(), local.clone(), caller, done)));
            verdict.shared()
        };
        entry.running_check.get_or_insert_with(start).clone()
    };
    running.await.unwrap_or(Err(Rejection::Stopping))
}

async fn check(region: Arc<Region>, local: Arc<LocalNode>, caller: ProcessKey, done: oneshot::Sender<Verdict>) {
    let mut probing = Vec::new();
    for address in region.linked_addresses() {
        probing.push(local.environment.timeout(CONNECT_TIMEOUT, probe(&region, address)));
    }
    let probes = join_all(probing).await.into_iter().flatten().flatten().collect();
    let (verdict, has_changed) = region.fence.0.lock().decide(caller, probes, local.environment.clock.elapsed());
    if has_changed && let Err(rejection) = &verdict {
        let (id, node) = (region.id, caller.0);
        tracing::warn!(
            region = %id,
            node,
            response = %rejection,
            "refused a request from a process that may be a copy of a node in a linked region"
        );
    }
    drop(done.send(verdict));
}

/// Asks which process runs at `address`. Returns `None` if no node of the region responds there.
async fn probe(region: &Region, address: String) -> Option<Probe> {
    let channel = region.dial(&address).await.ok()?;
    let reply = RegionClient::new(channel).identify(IdentifyRequest {}).await.ok()?.into_inner();
    Some(Probe { address, process: key(reply.process.as_ref()?), peers: reply.peers.iter().map(key).collect() })
}

fn key(process: &NodeProcess) -> ProcessKey {
    (process.node_id, process.process_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGINAL: ProcessKey = (1, 10);
    const COPY: ProcessKey = (1, 11);
    const RESTARTED: ProcessKey = (1, 12);
    const NOW: Duration = Duration::from_secs(100);

    fn answer(process: ProcessKey, peers: &[ProcessKey]) -> Probe {
        Probe { address: "a:1".to_owned(), process, peers: peers.to_vec() }
    }

    fn with_original() -> Verdicts {
        let mut verdicts = Verdicts::default();
        assert_eq!(verdicts.decide(ORIGINAL, vec![answer(ORIGINAL, &[])], NOW), (Ok(()), true));
        verdicts
    }

    #[test]
    fn copy_of_a_remote_node_stays_refused_while_the_original_restarts() {
        let (mut verdicts, later) = (with_original(), NOW + 10 * IDLE_TIMEOUT);
        let duplicate = Err(Rejection::Duplicate { node: 1, address: "a:1".to_owned() });
        assert_eq!(verdicts.decide(COPY, vec![answer(ORIGINAL, &[])], NOW).0, duplicate);
        assert_eq!(verdicts.record_call(COPY, later).cached(later), Some(duplicate));
        let both = vec![answer(COPY, &[]), answer(RESTARTED, &[])];
        assert_eq!(verdicts.decide(RESTARTED, both, later).0, Ok(()));
        assert_eq!(verdicts.record_call(ORIGINAL, later).cached(later), None);
    }

    #[test]
    fn remote_node_stays_accepted_when_a_clone_with_the_same_node_id_connects() {
        let both = || vec![answer(COPY, &[]), answer(ORIGINAL, &[])];
        assert!(matches!(with_original().evaluate(COPY, both(), NOW), Err(Rejection::Duplicate { .. })));
        assert_eq!(
            Verdicts::default().evaluate(COPY, both(), NOW),
            Ok(()),
            "with no accepted process, the process at the first address should win"
        );
    }

    #[test]
    fn restarted_remote_node_is_accepted_once_it_answers_a_probe_or_its_old_process_is_idle() {
        let mut verdicts = with_original();
        assert_eq!(verdicts.evaluate(RESTARTED, vec![answer(RESTARTED, &[])], NOW), Ok(()));
        assert_eq!(verdicts.decide(RESTARTED, Vec::new(), NOW).0, Err(Rejection::InUse { node: 1 }));
        assert_eq!(verdicts.record_call(RESTARTED, NOW).cached(NOW + RECHECK_DELAY), None);
        assert_eq!(verdicts.decide(RESTARTED, Vec::new(), NOW + IDLE_TIMEOUT), (Ok(()), true));
    }

    #[test]
    fn remote_node_at_an_unknown_address_is_accepted_only_if_its_own_cluster_confirms_it() {
        let evaluate = |caller| Verdicts::default().evaluate(caller, vec![answer((2, 20), &[ORIGINAL])], NOW);
        assert_eq!(evaluate(ORIGINAL), Ok(()));
        assert!(matches!(evaluate(COPY), Err(Rejection::NotAMember { .. })));
    }

    #[test]
    fn full_cache_of_remote_processes_evicts_the_one_that_called_least_recently() {
        let mut verdicts = with_original();
        for process in 0..PROCESSES_MAX as u64 {
            verdicts.record_call((2, process), NOW + IDLE_TIMEOUT);
        }
        assert!(verdicts.0.len() == PROCESSES_MAX && !verdicts.0.contains_key(&ORIGINAL));
    }
}
