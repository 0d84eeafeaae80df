//! A second region next to a run's main cluster. While faults are injected, a workload's table gets a replica in that
//! region and is written there too.
//!
//! The workload's checker needs no knowledge of regions. A remote write takes effect in the main cluster at some later
//! time, or never if it loses a conflict. In a history, that is the same as a write with an unknown outcome.

use super::{NAMES, Regions, anti_entropy, region_site};
use crate::{
    client::{Client, POLL_INTERVAL, POLLS_MAX, scan},
    cluster::Cluster,
    faults::heal,
    network::{NetworkConditions, SimulatedNetwork},
    replicas::integrity_errors,
    world::World,
};
use stator_assembly::AllSettings;
use stator_item::NodeId;
use stator_workloads::{BoxFuture, Failure, Operation, Outcome, Session, Workload};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

const LOCAL: usize = 0;
const REMOTE: usize = 1;
/// Maximum pause between two actions in the remote region. Writes are infrequent, because each one makes the checker's
/// search for a valid order harder.
const PAUSE_MAX: Duration = Duration::from_millis(1_500);

pub struct RemoteRegion {
    regions: Regions,
    table: String,
}

/// A client in the remote region. It reports the outcome of its writes as unknown, because the main cluster may receive
/// them at any later time, or never.
struct RemoteClient(Client);

impl stator_workloads::Client for RemoteClient {
    fn call(&self, operation: Operation) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            match self.0.call(operation).await {
                Err(invalid @ Failure::InvalidResponse(_)) => Err(invalid),
                _ => Err(Failure::remote()),
            }
        })
    }
}

impl RemoteRegion {
    /// Starts a one-node cluster as the remote region, and links it with `cluster`.
    pub async fn start(cluster: &Arc<Cluster>, table: String, settings: AllSettings) -> Result<RemoteRegion, String> {
        let (world, links) =
            (World::new(cluster.world.with_rng(|rng| rng.next_u64()), false), cluster.site.links.clone());
        let network = SimulatedNetwork::new(world.clone(), NetworkConditions::default());
        let other = Cluster::at_site(region_site(REMOTE, &links), world, network, settings, Duration::from_secs(5));
        let region = RemoteRegion { regions: Regions { clusters: vec![cluster.clone(), other], links }, table };
        region.remote().add(1.0).await?;
        region.regions.link().await?;
        Ok(region)
    }

    fn remote(&self) -> &Arc<Cluster> {
        &self.regions.clusters[REMOTE]
    }

    /// Requests a replica of the table in the remote region, and writes to that replica until `over` is set. Meanwhile
    /// cuts the link between the regions and crashes the remote node at random.
    pub async fn run_writer(&self, workload: &dyn Workload, session: Session, over: &AtomicBool) -> Result<(), String> {
        let (remote, links) = (self.remote(), &self.regions.links);
        let pause = || sleep(remote.world.with_rng(|rng| rng.between(Duration::ZERO, PAUSE_MAX)));
        let client = RemoteClient(Client { cluster: remote.clone(), number: session.number, node: None });
        let session = Session { client: Arc::new(client), ..session };
        pause().await;
        self.regions.request_replica(&self.table, NAMES[REMOTE]).await?;
        loop {
            let write = workload.remote_write(&session).ok_or("the workload does not support remote writes")?;
            // The result can be ignored, because the workload client records it in the operation history that is
            // checked later.
            let _ = session.call(write).await;
            match session.below(10) {
                0 => links.cut(self.regions.clusters[LOCAL].site.region_id(), remote.site.region_id()),
                1 => remote.crash(NodeId(1)),
                2..=4 => links.heal_all(),
                _ => {}
            }
            pause().await;
            heal(remote);
            if over.load(Ordering::Relaxed) {
                break;
            }
        }
        links.heal_all();
        Ok(())
    }

    /// Waits until both regions have the same items.
    pub async fn await_equal_items(&self) -> Result<(), String> {
        self.regions.await_replica(&self.table, NAMES[REMOTE]).await?;
        let mut difference = None;
        for _ in 0..POLLS_MAX {
            // Heal the cluster again, because a node whose disk failed in the last fault may have stopped only now and
            // need a restart.
            heal(&self.regions.clusters[LOCAL]);
            let (local, remote) =
                (scan(&self.regions.clusters[LOCAL], &self.table).await?, scan(self.remote(), &self.table).await?);
            let Some(item) = local.symmetric_difference(&remote).next() else { return Ok(()) };
            difference = Some(format!("only {} has {item:.300}", NAMES[usize::from(remote.contains(item))]));
            sleep(POLL_INTERVAL).await;
        }
        Err(format!("the regions' items did not converge: {}", difference.unwrap_or_default()))
    }

    /// Checks that anti-entropy finds no differences, and waits until the remote region's rows pass the integrity
    /// check. Its global indexes may lag briefly.
    pub async fn check(&self) -> Result<(), String> {
        anti_entropy::await_passes(&self.regions, &self.table).await?;
        anti_entropy::check_no_differences(&self.regions)?;
        for _ in 0..POLLS_MAX {
            if integrity_errors(self.remote()).is_empty() {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(format!("rows in the remote region are corrupt: {}", integrity_errors(self.remote()).join("; ")))
    }

    /// Shuts down the remote region, and returns the panics of its node.
    pub fn shut_down(&self) -> Vec<String> {
        self.remote().shut_down();
        self.remote().world.panics().into_iter().map(|panic| format!("in {}: {panic}", NAMES[REMOTE])).collect()
    }
}
