//! The links of this cluster with others, each a region.
//!
//! Every node meets every region every few seconds, and tells it of all that are linked here. So all become linked with each other,
//! whichever nodes die in between; and each node knows for itself whether it reaches them.

use crate::{
    conflicts::{self, ConflictQuery, SeenConflicts},
    meeting,
    messages::{Answer, Message},
    metrics::Metrics,
    replica_health::ReplicaFailures,
    requests::{ClientEdge, FORWARDED_MAX},
    service::RegionService,
    split_tables::SplitTables,
};
use futures::future::join_all;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_catalog::{Authorities, AuthorityChange, Catalog, Change, LinkedRegion, REGION_CONTACTS_MAX, RegionChange};
use stator_cluster::{Deadline, Node};
use stator_environment::{Network, RegionAddress, RegionError, Service};
use stator_item::RegionId;
use stator_partition::regions::CLOCKS_APART_MS_MAX;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

const MEET_EVERY: Duration = Duration::from_secs(5);
const MEET_MAX: Duration = Duration::from_secs(3);
/// Meetings in a row that have to fail before anybody is told: a region that has just been linked may not know this one yet.
const FAILURES_TOLD: u32 = 2;
/// The first format of a cluster whose partitions keep a floor for versions, which they do as soon as other regions' clocks are known.
const FLOOR_FORMAT: u32 = 3;

/// What one meeting showed of a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Met {
    /// From the question to the answer.
    pub took: Duration,
    /// By how much its clock is ahead of this node's, in milliseconds; less than zero: it is behind.
    pub clock_ahead_ms: i64,
}

impl Met {
    /// What an operator has to mend, although the region answers.
    pub fn problem(&self) -> Option<String> {
        let apart = Duration::from_millis(self.clock_ahead_ms.unsigned_abs());
        // When its clock was read is known to half the time that the answer took.
        (apart > Duration::from_millis(CLOCKS_APART_MS_MAX) + self.took / 2).then(|| {
            let side = if self.clock_ahead_ms < 0 { "behind" } else { "ahead of" };
            let seconds = apart.as_secs_f64();
            format!("its clock is {seconds:.1} s {side} this node's: an older write can win over a newer one; set both clocks")
        })
    }
}

/// A node's part in the links of its cluster.
pub struct Links {
    node: Arc<Node>,
    network: Arc<dyn Network>,
    service: RegionService,
    pub(crate) metrics: Metrics,
    /// Places of clients' requests on their way to other regions.
    pub(crate) forwarded: Semaphore,
    pub(crate) split_tables: Mutex<SplitTables>,
    pub(crate) replica_failures: Mutex<ReplicaFailures>,
    /// The names of the regions that did not answer this node's last meetings, each with the latest error.
    pub(crate) unreachable: Mutex<BTreeMap<String, String>>,
}

impl Links {
    /// Answers linked regions from now on, and meets them for as long as the node runs.
    pub fn start(node: &Arc<Node>, network: Arc<dyn Network>, registry: &mut Registry) -> Arc<Links> {
        let service = RegionService::new(node.clone(), registry);
        node.regions().serve(Arc::new(service.clone()));
        network.serve(Service::Conflicts, service.conflicts.clone());
        let (metrics, forwarded) = (Metrics::new(registry), Semaphore::new(FORWARDED_MAX));
        let (split_tables, replica_failures, unreachable) = (Mutex::default(), Mutex::default(), Mutex::default());
        let links = Arc::new(Links {
            node: node.clone(),
            network,
            service,
            metrics,
            forwarded,
            split_tables,
            replica_failures,
            unreachable,
        });
        node.run("split tables", links.clone().watch_split_tables());
        node.run("links", links.clone().follow());
        node.run("meetings", links.clone().meet_all());
        links
    }

    /// The writes that were lost to others, as far as the nodes of this cluster remember them.
    pub async fn conflicts(&self, query: &ConflictQuery) -> SeenConflicts {
        conflicts::gather(&self.node, &*self.network, query).await
    }

    /// From now on clients' requests that came to other regions are answered, too, by `edge`.
    pub fn serve_clients(&self, edge: Arc<dyn ClientEdge>) {
        // Called once; a second edge of one node would be our mistake and changes nothing.
        let _ = self.service.edge.set(edge);
    }

    /// The linked regions that this node cannot reach, by name, each with the latest error.
    pub fn unreachable(&self) -> BTreeMap<String, String> {
        self.unreachable.lock().clone()
    }

    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// This cluster as others link with it; then those that it is linked with.
    pub fn known(catalog: &Catalog) -> Vec<LinkedRegion> {
        let authorities = Authorities::of(catalog);
        let own = catalog.identity().map(|cluster| {
            let addresses = catalog.joined_nodes().map(|node| node.info.peer_address.clone());
            LinkedRegion {
                id: RegionId::of_cluster(cluster.cluster_id),
                cluster_id: cluster.cluster_id,
                name: cluster.region.clone(),
                authority_pem: authorities.certificates(),
                authority_version: authorities.version(),
                contacts: addresses.filter(|address| !address.is_empty()).take(REGION_CONTACTS_MAX).collect(),
                linked_ms: 0,
            }
        });
        own.into_iter().chain(catalog.regions().linked().cloned()).collect()
    }

    /// Asks some node of a region, and tells it what is linked here.
    pub async fn meet(&self, region: RegionId) -> Result<Met, String> {
        let clock = &self.node.environment().clock;
        let (begun, begun_ms) = (clock.elapsed(), clock.wall_ms());
        let catalog = self.node.catalog();
        let now_ms = match self.tell(region, Links::known(&catalog)).await? {
            Answer::Met { now_ms } => now_ms,
            Answer::Refused(reason) => return Err(reason),
            other => return Err(format!("it answers {other:?}")),
        };
        let took = clock.elapsed() - begun;
        if self.node.catalog().format() >= FLOOR_FORMAT {
            self.node.region_clocks.note(region, now_ms, begun);
        }
        // Its clock was read about half way.
        let here_ms = begun_ms + took.as_millis() as u64 / 2;
        self.note_authorities(region, &catalog).await;
        Ok(Met { took, clock_ahead_ms: now_ms.cast_signed().saturating_sub(here_ms.cast_signed()) })
    }

    /// The region has heard of the authorities in that catalog. A renewal may wait for it.
    async fn note_authorities(&self, region: RegionId, told: &Catalog) {
        let authorities = Authorities::of(told);
        if authorities.awaited_regions().any(|awaited| awaited == region) {
            let change = AuthorityChange::TakenByRegion { region, version: authorities.version() };
            // What fails is said again after the next meeting.
            let _ = self.node.change(Change::Authority(change), self.node.deadline(MEET_MAX)).await;
        }
    }

    /// Unlinks a region; `false`: it does not answer, and still counts this one among its regions. It may refuse, as it may have tables
    /// with replicas here.
    pub async fn unlink(&self, region: &LinkedRegion) -> Result<bool, String> {
        let change = RegionChange::Unlink { id: region.id };
        meeting::foresee(&self.node, &change)?;
        let known = Links::known(&self.node.catalog());
        // Before this side forgets it: later there is no way to it.
        let told = self.tell(region.id, known.into_iter().filter(|other| other.id != region.id).collect()).await;
        if let Ok(Answer::Refused(reason)) = told {
            return Err(format!("region {} refuses: {reason}", region.name));
        }
        meeting::make(&self.node, change).await?;
        Ok(told.is_ok())
    }

    async fn tell(&self, region: RegionId, regions: Vec<LinkedRegion>) -> Result<Answer, String> {
        self.ask(region, &Message::Meet(regions), MEET_MAX).await.map_err(|error| match error {
            RegionError::Unreachable(_, reason) | RegionError::Refused(_, reason) => reason,
            RegionError::TimedOut(_) => "no answer in time".to_owned(),
        })
    }

    /// Asks some node of a region, for at most `wait_max`.
    pub(crate) async fn ask(
        &self,
        region: RegionId,
        message: &Message,
        wait_max: Duration,
    ) -> Result<Answer, RegionError> {
        let message = stator_format::encode(message, 1 << 10);
        let answer = self.node.regions().call(region, message.into(), wait_max).await?;
        stator_format::decode(&answer).map_err(|error| RegionError::Refused(region, error.to_string()))
    }

    /// Tells the network who is linked, whenever that changes.
    async fn follow(self: Arc<Links>) {
        let mut linked: Option<Vec<LinkedRegion>> = None;
        loop {
            let now: Vec<LinkedRegion> = self.node.catalog().regions().linked().cloned().collect();
            self.node.regions().link(now.iter().map(address).collect());
            if let Some(before) = linked.replace(now.clone()) {
                let is_in = |all: &[LinkedRegion], one: &LinkedRegion| all.iter().any(|other| other.id == one.id);
                for region in now.iter().filter(|region| !is_in(&before, region)) {
                    tracing::info!(region = region.name, id = %region.id, "linked with a region");
                }
                let is_renewing = |region: &&LinkedRegion| {
                    before.iter().any(|other| other.id == region.id && other.authority_pem != region.authority_pem)
                };
                for region in now.iter().filter(is_renewing) {
                    tracing::info!(region = region.name, "the region replaces its certificate authority");
                }
                for region in before.iter().filter(|region| !is_in(&now, region)) {
                    tracing::info!(region = region.name, id = %region.id, "a region was unlinked");
                }
            }
            self.node.catalog_becomes(|catalog| !catalog.regions().linked().eq(&now), Deadline(Duration::MAX)).await;
        }
    }

    async fn meet_all(self: Arc<Links>) {
        let mut seen: BTreeMap<RegionId, Seen> = BTreeMap::new();
        loop {
            let catalog = self.node.catalog();
            let met = join_all(catalog.regions().linked().map(|region| self.meet(region.id))).await;
            seen.retain(|id, _| catalog.regions().with_id(*id).is_some());
            self.node.region_clocks.retain(|id| catalog.regions().with_id(id).is_some());
            self.metrics.keep(&catalog);
            let mut unreachable = BTreeMap::new();
            for (region, met) in catalog.regions().linked().zip(met) {
                self.metrics.note(&region.name, met.as_ref().ok());
                let (seen, error) = (seen.entry(region.id).or_default(), met.clone().err());
                seen.note(&region.name, met);
                let error = error.filter(|_| seen.failures >= FAILURES_TOLD);
                unreachable.extend(error.map(|error| (region.name.clone(), error)));
            }
            *self.unreachable.lock() = unreachable;
            let has_news = |now: &Catalog| {
                !now.regions().linked().eq(catalog.regions().linked())
                    || Authorities::of(now).version() != Authorities::of(&catalog).version()
            };
            self.node.catalog_becomes(has_news, self.node.deadline(MEET_EVERY)).await;
        }
    }
}

/// What the log was told of a region.
#[derive(Default)]
struct Seen {
    failures: u32,
    clock_is_wrong: bool,
}

impl Seen {
    fn note(&mut self, region: &str, met: Result<Met, String>) {
        match met {
            Ok(met) => {
                if std::mem::take(&mut self.failures) >= FAILURES_TOLD {
                    tracing::info!(region, "the region is back");
                }
                let problem = met.problem();
                if let Some(problem) = problem.as_ref().filter(|_| !self.clock_is_wrong) {
                    tracing::warn!(region, "{problem}");
                }
                self.clock_is_wrong = problem.is_some();
            }
            Err(reason) => {
                self.failures += 1;
                if self.failures == FAILURES_TOLD {
                    tracing::warn!(region, "the region cannot be reached: {reason}");
                }
            }
        }
    }
}

fn address(region: &LinkedRegion) -> RegionAddress {
    let (authority_pem, contacts) = (region.authority_pem.clone(), region.contacts.clone());
    RegionAddress { id: region.id, authority_pem, contacts }
}

#[cfg(test)]
mod tests {
    use super::Met;
    use std::time::Duration;

    #[test]
    fn a_clock_is_wrong_when_the_way_does_not_explain_it() {
        let problem = |took_ms, clock_ahead_ms| Met { took: Duration::from_millis(took_ms), clock_ahead_ms }.problem();
        assert_eq!(problem(2, 1_000), None);
        assert_eq!(problem(2_000, -2_000), None);
        assert!(problem(2, 3_200).is_some_and(|text| text.starts_with("its clock is 3.2 s ahead of this node's")));
        assert!(problem(2, -60_000).is_some_and(|text| text.starts_with("its clock is 60.0 s behind this node's")));
        assert!(problem(2, i64::MIN).is_some());
    }
}
