//! A second region beside the cluster of a run. A workload's table gets a replica there while the cluster is broken, and is written there, too.
//!
//! The workload's judge needs to know nothing of regions. A write of the other region takes effect here at some later moment, or never if
//! it loses: exactly what a history says of a write whose outcome is unknown.

use super::{NAMES, Regions, anti_entropy, place};
use crate::{
    client::{Client, LOOK_EVERY, LOOKS_MAX, scan},
    cluster::Cluster,
    faults::heal,
    network::{Weather, Wires},
    replicas::damage,
    world::World,
};
use stator_item::NodeId;
use stator_jobs::AllSettings;
use stator_workloads::{BoxFuture, Failure, Operation, Outcome, Session, Workload};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::sleep;

const HERE: usize = 0;
const THERE: usize = 1;
/// Between two things that happen there, at most. Each write makes the search for an order harder, so there are few.
const PAUSE_MOST: Duration = Duration::from_millis(1_500);

pub struct Neighbour {
    regions: Regions,
    table: String,
}

/// A client of the other region, as this one sees it.
struct Remote(Client);

impl stator_workloads::Client for Remote {
    fn call(&self, operation: Operation) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            match self.0.call(operation).await {
                Err(absurd @ Failure::Absurd(_)) => Err(absurd),
                _ => Err(Failure::remote()),
            }
        })
    }
}

impl Neighbour {
    /// Starts a cluster of one node, and links the two.
    pub async fn beside(cluster: &Arc<Cluster>, table: String, settings: AllSettings) -> Result<Neighbour, String> {
        let (world, lines) = (World::new(cluster.world.throw(|dice| dice.throw()), false), cluster.place.lines.clone());
        let wires = Wires::new(world.clone(), Weather::default());
        let other = Cluster::at(place(THERE, &lines), world, wires, settings, Duration::from_secs(5));
        let neighbour = Neighbour { regions: Regions { clusters: vec![cluster.clone(), other], lines }, table };
        neighbour.there().add(1.0).await?;
        neighbour.regions.link().await?;
        Ok(neighbour)
    }

    fn there(&self) -> &Arc<Cluster> {
        &self.regions.clusters[THERE]
    }

    /// Asks for the replica, and writes to it until the run is `over`. Meanwhile the line is cut, and the node there loses its power.
    pub async fn work(&self, workload: &dyn Workload, session: Session, over: &AtomicBool) -> Result<(), String> {
        let (there, lines) = (self.there(), &self.regions.lines);
        let pause = || sleep(there.world.throw(|dice| dice.between(Duration::ZERO, PAUSE_MOST)));
        let client = Remote(Client { cluster: there.clone(), number: session.number, node: None });
        let session = Session { client: Arc::new(client), ..session };
        pause().await;
        self.regions.begin_replica(&self.table, NAMES[THERE]).await?;
        loop {
            let write = workload.remote_write(&session).ok_or("the workload knows no other region")?;
            // Its outcome is in the history.
            let _ = session.call(write).await;
            match session.below(10) {
                0 => lines.cut(self.regions.clusters[HERE].place.region_id(), there.place.region_id()),
                1 => there.crash(NodeId(1)),
                2..=4 => lines.mend_all(),
                _ => {}
            }
            pause().await;
            heal(there);
            if over.load(Ordering::Relaxed) {
                break;
            }
        }
        lines.mend_all();
        Ok(())
    }

    /// Waits until both regions have the same items.
    pub async fn compare(&self) -> Result<(), String> {
        self.regions.await_replica(&self.table, NAMES[THERE]).await?;
        let mut lone = None;
        for _ in 0..LOOKS_MAX {
            // A node whose disk failed last may have stopped only now.
            heal(&self.regions.clusters[HERE]);
            let (here, there) =
                (scan(&self.regions.clusters[HERE], &self.table).await?, scan(self.there(), &self.table).await?);
            let Some(item) = here.symmetric_difference(&there).next() else { return Ok(()) };
            lone = Some(format!("only {} has {item:.300}", NAMES[usize::from(there.contains(item))]));
            sleep(LOOK_EVERY).await;
        }
        Err(format!("the regions never become equal: {}", lone.unwrap_or_default()))
    }

    /// Checks that anti-entropy finds nothing, and waits until the rows there are sound: its global indexes follow a
    /// little later.
    pub async fn check(&self) -> Result<(), String> {
        anti_entropy::await_passes(&self.regions, &self.table).await?;
        anti_entropy::check_no_differences(&self.regions)?;
        for _ in 0..LOOKS_MAX {
            if damage(self.there()).is_empty() {
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
        Err(format!("rows of the other region are damaged: {}", damage(self.there()).join("; ")))
    }

    /// Ends the other region, and gives the panics of its node.
    pub fn dissolve(&self) -> Vec<String> {
        self.there().dissolve();
        self.there().world.panics().into_iter().map(|panic| format!("in {}: {panic}", NAMES[THERE])).collect()
    }
}
