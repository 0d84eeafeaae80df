//! The links between this cluster and other clusters. Each cluster is one region.
//!
//! Every few seconds, each node performs a handshake with each linked region and sends it the list of all linked
//! regions. As a result, all regions become linked with each other even if nodes crash, and each node knows which
//! regions it can reach.

use crate::{
    conflicts::{self, ClusterConflicts, ConflictQuery},
    handshake,
    iam::Progress,
    messages::{Answer, HandshakeResult, Message},
    metrics::Metrics,
    replica_health::ReplicaFailures,
    requests::{FORWARDED_MAX, ForwardedRequestHandler},
    service::RegionService,
    split_tables::SplitTables,
    strong::{self, MemberHost, StrongTables},
};
use futures::future::join_all;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use stator_catalog::{CaChange, Catalog, Change, LinkedRegion, REGION_CONTACTS_MAX, RegionChange, TrustedAuthorities};
use stator_cluster::{Deadline, Node, PartitionClient};
use stator_environment::{Network, RegionAddress, RegionError, RegionHandler, Service};
use stator_item::RegionId;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

const HANDSHAKE_INTERVAL: Duration = Duration::from_secs(5);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Consecutive failed handshakes before a region is reported as unreachable. One failure is normal, because a newly
/// linked region may not know this one yet.
const REPORT_AFTER_FAILURES: u32 = 2;

/// Maintains one node's links to other regions.
pub struct Links {
    node: Arc<Node>,
    network: Arc<dyn Network>,
    pub(crate) service: RegionService,
    pub(crate) metrics: Metrics,
    /// Limits the number of client requests that are being forwarded to other regions.
    pub(crate) forward_permits: Semaphore,
    pub(crate) split_tables: Mutex<SplitTables>,
    pub(crate) replica_failures: Mutex<ReplicaFailures>,
    pub(crate) iam_progress: Mutex<Progress>,
    /// The latest error of each region whose recent handshakes with this node failed, by region name.
    pub(crate) unreachable: Mutex<BTreeMap<String, String>>,
}

/// Makes the node take part in its region's strongly consistent global tables. A second call has no effect.
pub fn start_strong_tables(
    links: &Links,
    host: Arc<dyn MemberHost>,
    settings: strong::Settings,
    registry: &mut Registry,
) {
    let start = || StrongTables::start((&links.node, &links.network), host, settings, registry);
    links.service.strong_tables.get_or_init(start);
}

/// Returns a client that serves strongly consistent global tables too, and leaves everything else to `local`.
pub fn with_strong_tables(links: &Links, local: Arc<dyn PartitionClient>) -> Arc<dyn PartitionClient> {
    links.strong_tables().map_or(local.clone(), |tables| tables.client(local))
}

impl Links {
    /// Starts serving linked regions, and performs periodic handshakes with them for as long as the node runs.
    pub fn start(node: &Arc<Node>, network: Arc<dyn Network>, registry: &mut Registry) -> Arc<Links> {
        let service = RegionService::new(node.clone(), registry);
        node.regions().serve(Arc::new(service.clone()));
        network.serve(Service::Conflicts, service.conflicts.clone());
        let (metrics, forward_permits) = (Metrics::new(registry), Semaphore::new(FORWARDED_MAX));
        let (split_tables, replica_failures, unreachable) = (Mutex::default(), Mutex::default(), Mutex::default());
        let links = Arc::new(Links {
            node: node.clone(),
            network,
            service,
            metrics,
            forward_permits,
            split_tables,
            replica_failures,
            iam_progress: Mutex::default(),
            unreachable,
        });
        node.run("split tables", links.clone().watch_split_tables());
        node.run("links", links.clone().sync_linked_regions());
        node.run("region handshakes", links.clone().run_handshakes());
        node.run("IAM replication", links.clone().run_iam_replication());
        links
    }

    /// Returns the recent write conflicts that the nodes of this cluster still hold in memory.
    pub async fn conflicts(&self, query: &ConflictQuery) -> ClusterConflicts {
        conflicts::gather(&self.node, &*self.network, query).await
    }

    /// Sets the handler for client requests that other regions forward to this one.
    pub fn serve_clients(&self, handler: Arc<dyn ForwardedRequestHandler>) {
        // The handler is set only once. A second call would be a bug, and has no effect.
        let _ = self.service.client_handler.set(handler);
    }

    /// Sets the handler for the requests of [`call_archive`](crate::call_archive). A second call has no effect.
    pub fn serve_archive(&self, handler: Arc<dyn RegionHandler>) {
        let _ = self.service.archive_handler.set(handler);
    }

    /// Returns the node's strongly consistent global tables, once it has started them.
    pub fn strong_tables(&self) -> Option<&Arc<StrongTables>> {
        self.service.strong_tables.get()
    }

    /// Returns the latest error of each linked region that this node cannot reach, by region name.
    pub fn unreachable(&self) -> BTreeMap<String, String> {
        self.unreachable.lock().clone()
    }

    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Returns the description of this cluster as a region, followed by all linked regions.
    pub fn known_regions(catalog: &Catalog) -> Vec<LinkedRegion> {
        let authorities = TrustedAuthorities::of(catalog);
        let own = catalog.identity().map(|cluster| {
            let addresses = catalog.joined_nodes().map(|node| node.info.peer_address.clone());
            LinkedRegion {
                id: RegionId::of_cluster(cluster.cluster_id),
                cluster_id: cluster.cluster_id,
                name: cluster.region.clone(),
                ca_pem: authorities.certificates(),
                ca_version: authorities.version(),
                contacts: addresses.filter(|address| !address.is_empty()).take(REGION_CONTACTS_MAX).collect(),
                linked_ms: 0,
            }
        });
        own.into_iter().chain(catalog.regions().linked().cloned()).collect()
    }

    /// Performs a handshake with any node of a region, and sends it the list of linked regions.
    pub async fn handshake(&self, region: RegionId) -> Result<HandshakeResult, String> {
        let clock = &self.node.environment().clock;
        let (started_at, started_ms) = (clock.elapsed(), clock.wall_ms());
        let catalog = self.node.catalog();
        let now_ms = match self.send_handshake(region, Links::known_regions(&catalog)).await? {
            Answer::Handshake { now_ms } => now_ms,
            Answer::Refused(reason) => return Err(reason),
            other => return Err(format!("unexpected response from the region: {other:?}")),
        };
        let round_trip = clock.elapsed() - started_at;
        self.node.region_clocks.record(region, now_ms, started_at);
        // Assume that the region read its clock halfway through the round trip.
        let local_ms = started_ms + round_trip.as_millis() as u64 / 2;
        self.record_ca_ack(region, &catalog).await;
        Ok(HandshakeResult { round_trip, clock_ahead_ms: now_ms.cast_signed().saturating_sub(local_ms.cast_signed()) })
    }

    /// Records that the region has received the CA certificates in the catalog `sent`. A CA rotation may be waiting for
    /// this acknowledgement.
    async fn record_ca_ack(&self, region: RegionId, sent: &Catalog) {
        let authorities = TrustedAuthorities::of(sent);
        if authorities.awaited_regions().any(|awaited| awaited == region) {
            let change = CaChange::AckedByRegion { region, version: authorities.version() };
            // Ignore a failure to record the acknowledgement, because it is recorded again after the next handshake
            // with the region.
            let _ = self.node.change(Change::Authority(change), self.node.deadline(HANDSHAKE_TIMEOUT)).await;
        }
    }

    /// Unlinks a region. Returns `false` if the region did not respond and so still considers itself linked. The region
    /// may refuse, for example if it has tables with replicas in this region.
    pub async fn unlink(&self, region: &LinkedRegion) -> Result<bool, String> {
        let change = RegionChange::Unlink { id: region.id };
        handshake::dry_run(&self.node, &change)?;
        if let Some(table) = self.strong_tables().and_then(|tables| tables.table_shared_with(region.id)) {
            return Err(stator_catalog::RegionRefusal::HasStrongTable(table).to_string());
        }
        let known = Links::known_regions(&self.node.catalog());
        // Notify the region first, because it cannot be reached once it is unlinked locally.
        let response =
            self.send_handshake(region.id, known.into_iter().filter(|other| other.id != region.id).collect()).await;
        if let Ok(Answer::Refused(reason)) = response {
            return Err(format!("region {} refused to unlink: {reason}", region.name));
        }
        handshake::propose_change(&self.node, change).await?;
        Ok(response.is_ok())
    }

    async fn send_handshake(&self, region: RegionId, regions: Vec<LinkedRegion>) -> Result<Answer, String> {
        self.ask(region, &Message::Handshake(regions), HANDSHAKE_TIMEOUT).await.map_err(|error| match error {
            RegionError::Unreachable(_, reason) | RegionError::Refused(_, reason) => reason,
            RegionError::TimedOut(_) => "the request timed out".to_owned(),
        })
    }

    /// Sends a message to any node of a region, and waits up to `timeout` for the response.
    pub(crate) async fn ask(
        &self,
        region: RegionId,
        message: &Message,
        timeout: Duration,
    ) -> Result<Answer, RegionError> {
        let message = stator_format::encode(message, 1 << 10);
        let answer = self.node.regions().call(region, message.into(), timeout).await?;
        stator_format::decode(&answer).map_err(|error| RegionError::Refused(region, error.to_string()))
    }

    /// Passes the list of linked regions to the network layer whenever the list changes in the catalog.
    async fn sync_linked_regions(self: Arc<Links>) {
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
                    before.iter().any(|other| other.id == region.id && other.ca_pem != region.ca_pem)
                };
                for region in now.iter().filter(is_renewing) {
                    tracing::info!(region = region.name, "the region is rotating its certificate authority");
                }
                for region in before.iter().filter(|region| !is_in(&now, region)) {
                    tracing::info!(region = region.name, id = %region.id, "a region was unlinked");
                }
            }
            self.node.wait_for_catalog(|catalog| !catalog.regions().linked().eq(&now), Deadline(Duration::MAX)).await;
        }
    }

    async fn run_handshakes(self: Arc<Links>) {
        let mut health: BTreeMap<RegionId, LoggedHealth> = BTreeMap::new();
        loop {
            let catalog = self.node.catalog();
            let handshake = join_all(catalog.regions().linked().map(|region| self.handshake(region.id))).await;
            health.retain(|id, _| catalog.regions().with_id(*id).is_some());
            self.node.region_clocks.retain(|id| catalog.regions().with_id(id).is_some());
            self.metrics.remove_unlinked(&catalog);
            let mut unreachable = BTreeMap::new();
            for (region, handshake) in catalog.regions().linked().zip(handshake) {
                self.metrics.record_handshake(&region.name, handshake.as_ref().ok());
                let (health, error) = (health.entry(region.id).or_default(), handshake.clone().err());
                health.record(&region.name, handshake);
                let error = error.filter(|_| health.failures >= REPORT_AFTER_FAILURES);
                unreachable.extend(error.map(|error| (region.name.clone(), error)));
            }
            *self.unreachable.lock() = unreachable;
            let has_changed = |now: &Catalog| {
                !now.regions().linked().eq(catalog.regions().linked())
                    || TrustedAuthorities::of(now).version() != TrustedAuthorities::of(&catalog).version()
            };
            self.node.wait_for_catalog(has_changed, self.node.deadline(HANDSHAKE_INTERVAL)).await;
        }
    }
}

/// The health of a region as last logged, so that each change is logged only once.
#[derive(Default)]
struct LoggedHealth {
    failures: u32,
    clock_is_wrong: bool,
}

impl LoggedHealth {
    fn record(&mut self, region: &str, handshake: Result<HandshakeResult, String>) {
        match handshake {
            Ok(handshake) => {
                if std::mem::take(&mut self.failures) >= REPORT_AFTER_FAILURES {
                    tracing::info!(region, "the region is reachable again");
                }
                let problem = handshake.problem();
                if let Some(problem) = problem.as_ref().filter(|_| !self.clock_is_wrong) {
                    tracing::warn!(region, "{problem}");
                }
                self.clock_is_wrong = problem.is_some();
            }
            Err(reason) => {
                self.failures += 1;
                if self.failures == REPORT_AFTER_FAILURES {
                    tracing::warn!(region, "the region cannot be reached: {reason}");
                }
            }
        }
    }
}

fn address(region: &LinkedRegion) -> RegionAddress {
    let (ca_pem, contacts) = (region.ca_pem.clone(), region.contacts.clone());
    RegionAddress { id: region.id, ca_pem, contacts }
}

#[cfg(test)]
mod tests {
    use super::HandshakeResult;
    use std::time::Duration;

    #[test]
    fn clock_skew_is_reported_unless_explained_by_round_trip_time() {
        let problem = |round_trip_ms, clock_ahead_ms| {
            HandshakeResult { round_trip: Duration::from_millis(round_trip_ms), clock_ahead_ms }.problem()
        };
        assert_eq!(problem(2, 1_000), None);
        assert_eq!(problem(2_000, -2_000), None);
        assert!(
            problem(2, 3_200).is_some_and(|text| text.starts_with("the region's clock is 3.2 s ahead of this node's"))
        );
        assert!(
            problem(2, -60_000).is_some_and(|text| text.starts_with("the region's clock is 60.0 s behind this node's"))
        );
        assert!(problem(2, i64::MIN).is_some());
    }
}
