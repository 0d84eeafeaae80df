//! Exchanges IAM entities and access keys with the regions that were linked with `--with-keys`.
//!
//! Every node compares its version with each such region, so that it can report the lag. The catalog leader also
//! records local changes and fetches the changes that it lacks. `stator_iam::replication` merges them.

use crate::{
    links::Links,
    messages::{Answer, Message},
    sharing::{REFRESH_TIMEOUT, catalog_unavailable},
};
use futures::future::{join, join_all, pending, select};
use serde::{Deserialize, Serialize};
use stator_catalog::{Catalog, LinkedRegion, Outcome, Stamp, recovery::recovery_epoch};
use stator_cluster::{Deadline, Node};
use stator_environment::RegionError;
use stator_iam::{
    Iam,
    replication::{self, Operation, Page, Replication, ReplicationChange, Subject, VersionVector},
};
use stator_item::RegionId;
use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

const LEADER_INTERVAL: Duration = Duration::from_millis(500);
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// A page has about 512 KiB at most, unless it holds conflicts. This allows for a link of 150 kbit/s.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const FIRST_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The lag above which `stator status` and the log warn.
const LAG_MAX: Duration = Duration::from_secs(30);
const PAGE_BYTES: usize = 256 << 10;
/// Maximum number of pages of a transfer. This is several times the size that IAM's quotas allow.
const PAGES_MAX: usize = 1_024;

/// A request about IAM replication.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Starts the replication. The sender must have been linked with a secret that allows it and is still valid.
    Start,
    /// Asks for the receiver's version.
    Version,
    /// Asks for the page of changes that `since` lacks and that follows the subject `after`.
    Page { since: VersionVector, after: Option<Subject> },
}

/// This node's knowledge of the replication with one region.
struct PeerProgress {
    /// When both regions last had the same version, on this node's monotonic clock.
    synced_at: Duration,
    error: Option<String>,
}

/// This node's knowledge of the replication with all peers.
#[derive(Default)]
pub(crate) struct Progress {
    peers: BTreeMap<String, PeerProgress>,
    /// The reason why local changes are not recorded. Until they are, equal versions do not mean equal state.
    record_error: Option<String>,
}

fn version(catalog: &Catalog) -> VersionVector {
    catalog.section::<Replication>().version().clone()
}

/// Proposes changes under a writer id that is random for each process and changes with each recovery. So no write id is
/// used twice, even if the catalog has lost changes.
#[derive(Default)]
pub(crate) struct Writer(OnceLock<u64>);

impl Writer {
    fn change(&self, node: &Node, catalog: &Catalog, operation: Operation) -> ReplicationChange {
        let random = *self.0.get_or_init(|| node.environment().random.next_u64());
        let writer = random ^ recovery_epoch(catalog);
        ReplicationChange { writer, operation }
    }

    async fn propose(&self, node: &Node, operation: Operation) -> Result<(), String> {
        let change = self.change(node, &node.catalog(), operation);
        node.change(change.into(), node.deadline(CHANGE_TIMEOUT)).await.map(|_| ()).map_err(|error| error.to_string())
    }

    /// Records the local changes, unless a dry run shows that there are none. Fails on a follower if there are any.
    async fn record(&self, node: &Node, catalog: &Catalog) -> Result<(), String> {
        let at = Stamp { now_ms: node.environment().clock.wall_ms() };
        let outcome = catalog.clone().step(self.change(node, catalog, Operation::Record).into(), &at);
        match outcome.map_err(|refusal| refusal.to_string())? {
            Outcome::Unchanged => Ok(()),
            _ if node.leads_catalog() => self.propose(node, Operation::Record).await,
            _ => Err("waiting for the catalog leader".to_owned()),
        }
    }
}

/// Handles [`Message::Iam`].
pub(crate) async fn answer(node: &Node, writer: &Writer, from: RegionId, request: Request) -> Answer {
    // The pages of a transfer may come from different nodes, and must not go back in time.
    let catalog = match request {
        Request::Version => Some(node.catalog()),
        Request::Start | Request::Page { .. } => node.fresh_catalog(node.deadline(REFRESH_TIMEOUT)).await,
    };
    let Some(catalog) = catalog else { return catalog_unavailable() };
    let is_peer = Replication::peers(&catalog).any(|region| region.id == from);
    match request {
        Request::Start => {
            let now_ms = node.environment().clock.wall_ms();
            let region = catalog.regions().with_id(from).filter(|region| region.may_copy_keys(&catalog, now_ms));
            let Some(region) = region else {
                return Answer::Refused("the region secret does not allow it, or is no longer valid".to_owned());
            };
            match add_peer(node, writer, region).await {
                Ok(()) => Answer::IamVersion(version(&node.catalog())),
                Err(reason) => Answer::Refused(reason),
            }
        }
        _ if !is_peer => Answer::Refused("the regions are not linked with --with-keys".to_owned()),
        Request::Version => Answer::IamVersion(version(&catalog)),
        Request::Page { since, after } => {
            Answer::IamPage(Box::new(catalog.section::<Replication>().page(&since, after.as_ref(), PAGE_BYTES)))
        }
    }
}

async fn add_peer(node: &Node, writer: &Writer, region: &LinkedRegion) -> Result<(), String> {
    writer.propose(node, Operation::AddPeer(region.cluster_id)).await?;
    tracing::info!(region = region.name, "IAM and access keys are now replicated with a linked region");
    Ok(())
}

async fn wait_for_next_round(node: &Node) {
    node.environment().sleep(if node.leads_catalog() { LEADER_INTERVAL } else { FOLLOWER_INTERVAL }).await;
}

fn failure(answer: Answer) -> String {
    if let Answer::Refused(reason) = answer { reason } else { "unexpected response from the region".to_owned() }
}

impl Links {
    /// Starts to replicate IAM and access keys with a region, and waits until each has the other's. Both must have had
    /// their first adoption. Returns the ids of the keys that have a different secret in another region.
    pub async fn replicate_iam(&self, region: RegionId) -> Result<Vec<String>, String> {
        let exchange = self.node().environment().timeout(FIRST_EXCHANGE_TIMEOUT, self.first_exchange(region)).await;
        exchange.ok_or("the first exchange did not finish in time")??;
        Ok(replication::conflicting_key_ids(&self.node().catalog()))
    }

    async fn first_exchange(&self, id: RegionId) -> Result<(), String> {
        let node = self.node();
        let region = node.catalog().regions().with_id(id).cloned().ok_or("the region was unlinked")?;
        let theirs = loop {
            match self.ask(id, &Message::Iam(Box::new(Request::Start)), CHANGE_TIMEOUT).await {
                Ok(Answer::IamVersion(theirs)) => break theirs,
                Ok(other) => return Err(format!("the region refused: {}", failure(other))),
                Err(RegionError::Refused(_, reason)) => {
                    return Err(format!("the region refused: {reason}"));
                }
                // The nodes of both clusters need a moment to learn that the regions are linked.
                Err(_) => node.environment().sleep(RETRY_DELAY).await,
            }
        };
        add_peer(node, &self.service.iam_writer, &region).await?;
        let own = version(&node.catalog());
        while !(version(&node.catalog()).includes(&theirs)
            && self.iam_version(id).await.is_ok_and(|theirs| theirs.includes(&own)))
        {
            node.environment().sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    async fn call_iam(&self, region: RegionId, request: Request) -> Result<Answer, String> {
        let timeout = if matches!(request, Request::Page { .. }) { PAGE_TIMEOUT } else { CALL_TIMEOUT };
        self.ask(region, &Message::Iam(Box::new(request)), timeout).await.map_err(|error| error.to_string())
    }

    async fn iam_version(&self, region: RegionId) -> Result<VersionVector, String> {
        match self.call_iam(region, Request::Version).await? {
            Answer::IamVersion(theirs) => Ok(theirs),
            other => Err(failure(other)),
        }
    }

    /// Replicates IAM with the peers for as long as the node runs. Recording and each peer have their own loop, so that
    /// an unreachable region delays nothing else.
    pub(crate) async fn run_iam_replication(self: Arc<Links>) {
        join(self.record_iam_changes(), self.follow_iam_peers()).await;
    }

    /// Records local changes, removes unlinked peers and logs conflicts.
    async fn record_iam_changes(&self) {
        let node = self.node();
        let (mut recorded, mut logged) = (None, BTreeSet::<String>::new());
        loop {
            let is_started = |now: &Catalog| now.section::<Replication>().is_started();
            node.wait_for_catalog(is_started, Deadline(Duration::MAX)).await;
            let catalog = node.catalog();
            let current = Some((catalog.section::<Iam>().revision(), catalog.access_keys().clone()));
            if recorded != current || Replication::has_unlinked_peer(&catalog) {
                let error = self.service.iam_writer.record(node, &catalog).await.err();
                recorded = current.filter(|_| error.is_none());
                self.iam_progress.lock().record_error = error;
                let mut lines: BTreeSet<String> =
                    replication::warnings(&catalog).into_iter().chain(replication::differences(&catalog)).collect();
                lines.extend(replication::tombstone_warning(&catalog));
                for line in lines.difference(&logged) {
                    tracing::warn!("{line}");
                }
                logged = lines;
            }
            wait_for_next_round(self.node()).await;
        }
    }

    /// Runs a loop for each peer, and restarts the loops when the peers change.
    async fn follow_iam_peers(&self) {
        let node = self.node();
        loop {
            let peers: Vec<LinkedRegion> = Replication::peers(&node.catalog()).cloned().collect();
            self.set_iam_peers(&peers);
            let has_changed = |now: &Catalog| {
                !Replication::peers(now).map(|region| region.cluster_id).eq(peers.iter().map(|peer| peer.cluster_id))
            };
            // Without peers, `join_all` would end the wait at once.
            let loops = join(join_all(peers.iter().map(|region| self.follow_iam_peer(region))), pending::<()>());
            select(pin!(loops), pin!(node.wait_for_catalog(has_changed, Deadline(Duration::MAX)))).await;
            node.environment().sleep(RETRY_DELAY).await;
        }
    }

    async fn follow_iam_peer(&self, region: &LinkedRegion) {
        loop {
            // The transport's errors name a region by its id, which operators do not know.
            let with_name = |error: String| error.replace(&region.id.to_string(), &region.name);
            let result = self.synchronize_iam(region).await.map_err(with_name);
            self.record_iam_progress(&region.name, result);
            wait_for_next_round(self.node()).await;
        }
    }

    /// Returns whether both regions have the same version. The leader first fetches the changes that it lacks.
    async fn synchronize_iam(&self, region: &LinkedRegion) -> Result<bool, String> {
        let theirs = self.iam_version(region.id).await?;
        if self.node().leads_catalog() && !version(&self.node().catalog()).includes(&theirs) {
            self.fetch_iam_changes(region).await?;
            tracing::info!(region = region.name, "applied the IAM changes of a linked region");
        }
        Ok(version(&self.node().catalog()) == theirs)
    }

    /// Fetches and applies a region's changes. If the region changes during a pass over its registers, another pass
    /// fetches those changes, so that the transfer as a whole is the region's state at one moment.
    async fn fetch_iam_changes(&self, region: &LinkedRegion) -> Result<(), String> {
        let node = self.node();
        let (peer, transfer) = (region.cluster_id, node.environment().random.next_u64());
        let (mut since, mut after) = (version(&node.catalog()), None);
        let (mut base, mut pass_start, mut latest) = (Some(since.clone()), None, VersionVector::default());
        for _ in 0..PAGES_MAX {
            let request = Request::Page { since: since.clone(), after: after.take() };
            let mut page: Page = match self.call_iam(region.id, request).await? {
                Answer::IamPage(page) => *page,
                other => return Err(failure(other)),
            };
            if !page.version.includes(&latest) {
                return Err("the region lost changes during the transfer".to_owned());
            }
            latest.clone_from(&page.version);
            let start: VersionVector = pass_start.take().unwrap_or_else(|| latest.clone());
            if !page.is_last {
                after = page.registers.last().map(|(subject, _)| subject.clone());
                pass_start = Some(start);
            } else if start != latest {
                (since, page.is_last) = (start, false);
            }
            let is_last = page.is_last;
            let receive = Operation::Receive { peer, transfer, base: base.take(), page };
            self.service.iam_writer.propose(node, receive).await?;
            if is_last {
                return Ok(());
            }
        }
        Err("the region's IAM changes are too large".to_owned())
    }

    fn set_iam_peers(&self, peers: &[LinkedRegion]) {
        let now = self.node().environment().clock.elapsed();
        let mut progress = self.iam_progress.lock();
        let mut before = std::mem::take(&mut progress.peers);
        for region in peers {
            let known = before.remove(&region.name).unwrap_or(PeerProgress { synced_at: now, error: None });
            progress.peers.insert(region.name.clone(), known);
        }
        before.keys().for_each(|region| self.metrics.record_iam_lag(region, None));
    }

    fn record_iam_progress(&self, region: &str, result: Result<bool, String>) {
        let now = self.node().environment().clock.elapsed();
        let mut progress = self.iam_progress.lock();
        let result = match &progress.record_error {
            Some(reason) => Err(format!("local changes are not recorded: {reason}")),
            None => result,
        };
        let Some(known) = progress.peers.get_mut(region) else { return };
        if result == Ok(true) {
            known.synced_at = now;
        }
        let lag = now.saturating_sub(known.synced_at);
        let error = result.err().filter(|_| lag > LAG_MAX);
        if let (None, Some(reason)) = (&known.error, &error) {
            tracing::warn!(region, "IAM changes are not being replicated: {reason}");
        }
        known.error = error;
        self.metrics.record_iam_lag(region, Some(lag));
    }

    /// Returns one `problem: advice` line for each region that lags, and for conflicts.
    pub(crate) fn iam_warnings(&self, catalog: &Catalog) -> Vec<String> {
        let now = self.node().environment().clock.elapsed();
        let mut warnings = replication::warnings(catalog);
        for (region, progress) in &self.iam_progress.lock().peers {
            let lag = now.saturating_sub(progress.synced_at);
            if lag > LAG_MAX {
                let reason = progress.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
                warnings.push(format!(
                    "IAM has not been synchronized with region {region} for {} s{reason}: make urgent revocations in \
                     both regions",
                    lag.as_secs()
                ));
            }
        }
        warnings
    }
}
