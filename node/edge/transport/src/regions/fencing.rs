//! Refuses the calls of a copy of a linked region that runs beside the original.
//!
//! A copy of a data directory has the original's certificates and node id, but each process has a random id. When a
//! process calls for the first time, this node asks all of the region's linked addresses which process answers there,
//! and caches the verdict. `docs/design/global-tables.md` gives the reasons for the rules.

use super::Region;
use crate::{lane::CONNECT_MAX, network::Local};
use futures::{
    FutureExt,
    future::{Shared, join_all},
};
use parking_lot::Mutex;
use stator_proto::region::{IdentifyRequest, NodeProcess, region_client::RegionClient};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// Processes that are remembered for each region. The one that has been silent longest is forgotten first.
const PROCESSES_MAX: usize = 1_024;
/// How long a temporary rejection is cached.
const RECHECK_AFTER: Duration = Duration::from_secs(2);
/// A process that has called within this time counts as running. Every node calls every region every five seconds.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const ADVICE: &str = "If this cluster is a copy, stop it and use `stator clone` instead. If it is to replace the \
    other one, stop that and restart this one";
const TEMPORARY: &str = "After a restart or move, this ends by itself within about 20 seconds";

/// Why a caller is refused. The texts appear in the caller's log and status, after the name of this region.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Rejection {
    /// Final, so that the copy does not take over while the original restarts.
    #[error("it refuses this node as a copy, because another process runs as node {node} at {address}. {}", ADVICE)]
    Duplicate { node: u64, address: String },
    /// Temporary, because the other nodes may not have heard of a restart yet.
    #[error(
        "it refuses this node, because the cluster at {address} does not know this process. {}. {}",
        TEMPORARY,
        ADVICE
    )]
    NotAMember { address: String },
    /// Temporary, because the other process may have just stopped.
    #[error(
        "it refuses this node, because another process has just called it as node {node}. {}. {}",
        TEMPORARY,
        ADVICE
    )]
    InUse { node: u64 },
    #[error("its node is stopping")]
    Stopping,
}

type Verdict = Result<(), Rejection>;
/// A node id and a process id.
type ProcessKey = (u64, u64);

/// The answer from one linked address.
struct Probe {
    address: String,
    process: ProcessKey,
    /// The other processes of its cluster.
    peers: Vec<ProcessKey>,
}

/// Times are on the elapsed clock.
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
        let is_valid = self.is_accepted() || self.is_duplicate() || now < self.decided_at + RECHECK_AFTER;
        self.verdict.clone().filter(|_| is_valid)
    }
}

#[derive(Default)]
struct Verdicts(BTreeMap<ProcessKey, Entry>);

impl Verdicts {
    /// Records a call, and returns the caller's entry.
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

    /// `probes` were sent after the call arrived, and are in the order of the linked addresses.
    fn judge(&self, caller: ProcessKey, mut probes: Vec<Probe>, now: Duration) -> Verdict {
        let node = caller.0;
        probes.retain(|probe| !self.is_duplicate(probe.process));
        // If both clusters answer at linked addresses, the one that is already accepted stays.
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
        let is_in_use = of_node.any(|(_, entry)| entry.is_accepted() && now < entry.called_at + SILENCE_MAX);
        if is_in_use { Err(Rejection::InUse { node }) } else { Ok(()) }
    }

    /// Judges the caller and caches the verdict. Also returns whether the verdict has changed.
    fn decide(&mut self, caller: ProcessKey, probes: Vec<Probe>, now: Duration) -> (Verdict, bool) {
        let verdict = self.judge(caller, probes, now);
        if verdict.is_ok() {
            // The node's previous process is checked again if it ever calls.
            self.0.retain(|process, entry| process.0 != caller.0 || !entry.is_accepted());
        }
        let entry = self.record_call(caller, now);
        (entry.decided_at, entry.running_check) = (now, None);
        let has_changed = entry.verdict.replace(verdict.clone()).as_ref() != Some(&verdict);
        (verdict, has_changed)
    }
}

/// This node's verdicts on the processes of one linked region.
#[derive(Default)]
pub(super) struct Fence(Mutex<Verdicts>);

impl Fence {
    /// Whether the process is known to be a copy of a running node.
    pub fn is_duplicate(&self, process: &NodeProcess) -> bool {
        self.0.lock().is_duplicate(key(process))
    }
}

/// Decides whether a call of `sender` is served. The first call of a process waits for up to [`CONNECT_MAX`].
pub(super) async fn admit(region: &Arc<Region>, local: &Arc<Local>, sender: &NodeProcess) -> Result<(), Rejection> {
    let (caller, now) = (key(sender), local.environment.clock.elapsed());
    let running = {
        let mut verdicts = region.fence.0.lock();
        let entry = verdicts.record_call(caller, now);
        if let Some(verdict) = entry.cached(now) {
            return verdict;
        }
        let start = || {
            // A task of its own, because the call may time out before the check ends.
            let (done, verdict) = oneshot::channel();
            local.environment.tasks.spawn("check region", Box::pin(check(region.clone(), local.clone(), caller, done)));
            verdict.shared()
        };
        entry.running_check.get_or_insert_with(start).clone()
    };
    running.await.unwrap_or(Err(Rejection::Stopping))
}

async fn check(region: Arc<Region>, local: Arc<Local>, caller: ProcessKey, done: oneshot::Sender<Verdict>) {
    let mut probing = Vec::new();
    for address in region.linked_addresses() {
        probing.push(local.environment.timeout(CONNECT_MAX, probe(&region, address)));
    }
    let probes = join_all(probing).await.into_iter().flatten().flatten().collect();
    let (verdict, has_changed) = region.fence.0.lock().decide(caller, probes, local.environment.clock.elapsed());
    if has_changed && let Err(rejection) = &verdict {
        let (id, node) = (region.id, caller.0);
        tracing::warn!(region = %id, node, told = %rejection, "refused a node that may be a copy of a linked region");
    }
    drop(done.send(verdict));
}

/// `None`: no node of the region answers at the address, or it runs an older release.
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
    fn copy_stays_refused_while_the_original_restarts() {
        let (mut verdicts, later) = (with_original(), NOW + 10 * SILENCE_MAX);
        let duplicate = Err(Rejection::Duplicate { node: 1, address: "a:1".to_owned() });
        assert_eq!(verdicts.decide(COPY, vec![answer(ORIGINAL, &[])], NOW).0, duplicate);
        assert_eq!(verdicts.record_call(COPY, later).cached(later), Some(duplicate));
        let both = vec![answer(COPY, &[]), answer(RESTARTED, &[])];
        assert_eq!(verdicts.decide(RESTARTED, both, later).0, Ok(()));
        assert_eq!(verdicts.record_call(ORIGINAL, later).cached(later), None);
    }

    #[test]
    fn accepted_process_wins_if_both_answer_at_linked_addresses() {
        let both = || vec![answer(COPY, &[]), answer(ORIGINAL, &[])];
        assert!(matches!(with_original().judge(COPY, both(), NOW), Err(Rejection::Duplicate { .. })));
        assert_eq!(Verdicts::default().judge(COPY, both(), NOW), Ok(()), "otherwise the first address decides");
    }

    #[test]
    fn restart_is_accepted_at_once_and_a_move_once_the_old_process_is_silent() {
        let mut verdicts = with_original();
        assert_eq!(verdicts.judge(RESTARTED, vec![answer(RESTARTED, &[])], NOW), Ok(()));
        assert_eq!(verdicts.decide(RESTARTED, Vec::new(), NOW).0, Err(Rejection::InUse { node: 1 }));
        assert_eq!(verdicts.record_call(RESTARTED, NOW).cached(NOW + RECHECK_AFTER), None);
        assert_eq!(verdicts.decide(RESTARTED, Vec::new(), NOW + SILENCE_MAX), (Ok(()), true));
    }

    #[test]
    fn node_without_a_linked_address_is_accepted_only_if_an_answering_node_knows_its_process() {
        let judge = |caller| Verdicts::default().judge(caller, vec![answer((2, 20), &[ORIGINAL])], NOW);
        assert_eq!(judge(ORIGINAL), Ok(()));
        assert!(matches!(judge(COPY), Err(Rejection::NotAMember { .. })));
    }

    #[test]
    fn full_cache_forgets_the_process_that_was_silent_longest() {
        let mut verdicts = with_original();
        for process in 0..PROCESSES_MAX as u64 {
            verdicts.record_call((2, process), NOW + SILENCE_MAX);
        }
        assert!(verdicts.0.len() == PROCESSES_MAX && !verdicts.0.contains_key(&ORIGINAL));
    }
}
