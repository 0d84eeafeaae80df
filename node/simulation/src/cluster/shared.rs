//! The disks and networks of simulated nodes in the shared clusters of strongly consistent global tables.

use super::Site;
use crate::{
    disk::{CrashKind, Disk},
    links::RegionLinks,
    network::{NetworkConditions, SimulatedNetwork},
    tasks::Incarnation,
    world::World,
};
use parking_lot::Mutex;
use stator_environment::{BoxFuture, Network, RaftLog, Rows};
use stator_global_tables_service::strong::{MemberError, MemberHost, MemberRecord, MemberStore, OpenMember};
use stator_item::{NodeId, RegionId};
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

/// The time that a message between two regions takes longer than one within a region.
pub const REGION_DELAY: Duration = Duration::from_millis(40);
const FLUSH_MAX: Duration = Duration::from_secs(5);

/// Where a node of a shared cluster runs: its region, that region's network, and its id there.
type Location = (RegionId, Weak<SimulatedNetwork>, NodeId);

/// The network of one shared cluster. It has the cuts of its regions and of the links between them.
pub struct SharedNetwork {
    network: Arc<SimulatedNetwork>,
    locations: Arc<Mutex<BTreeMap<NodeId, Location>>>,
}

impl SharedNetwork {
    pub fn new(world: Arc<World>, links: Weak<RegionLinks>) -> SharedNetwork {
        // Each lost message closes a connection, and a shared cluster sends far more of them than the links do.
        let network = SimulatedNetwork::new(world, NetworkConditions { loss_per_mille: 1, ..Default::default() });
        let locations = Arc::<Mutex<BTreeMap<NodeId, Location>>>::default();
        let known = locations.clone();
        network.set_routes(Arc::new(move |from, to| {
            let known = known.lock();
            // A node that has never started refuses the connection.
            let Some(((here, network, from), (there, _, to))) = known.get(&from).zip(known.get(&to)) else {
                return Some(Duration::ZERO);
            };
            match here == there {
                true => (!network.upgrade()?.is_cut(*from, *to)).then_some(Duration::ZERO),
                false => (!links.upgrade()?.is_cut(*here, *there)).then_some(REGION_DELAY),
            }
        }));
        SharedNetwork { network, locations }
    }
}

/// What one machine stores for its shared clusters.
#[derive(Default)]
pub struct SharedDisks(Mutex<BTreeMap<u128, Stored>>);

struct Stored {
    record: MemberRecord,
    /// The storage that `record` has named most recently, and its disk.
    disk: Option<(u32, Disk)>,
    /// The network and the node's id in it, while the storage is open.
    connection: Option<(Arc<SimulatedNetwork>, NodeId)>,
}

impl Stored {
    fn close(&mut self, kind: CrashKind) {
        if let Some((network, node)) = self.connection.take() {
            network.disconnect(node);
            self.disk.iter().for_each(|(_, disk)| disk.crash(kind));
        }
    }
}

impl SharedDisks {
    /// Ends the machine's process in all shared clusters.
    pub fn crash(&self, kind: CrashKind) {
        self.0.lock().values_mut().for_each(|stored| stored.close(kind));
    }

    /// Deletes everything, as an operator might. The process must not run.
    pub fn wipe(&self) {
        self.0.lock().clear();
    }
}

/// One process's access to its machine's [`SharedDisks`].
pub struct Host {
    pub disks: Arc<SharedDisks>,
    pub world: Arc<World>,
    pub life: Arc<Incarnation>,
    pub site: Site,
    /// The network of the node's own cluster, and its id there.
    pub local: (Weak<SimulatedNetwork>, NodeId),
}

impl MemberHost for Host {
    fn clusters(&self) -> Vec<u128> {
        self.disks.0.lock().keys().copied().collect()
    }

    fn load(&self, cluster: u128) -> Result<Option<MemberRecord>, String> {
        Ok(self.disks.0.lock().get(&cluster).map(|stored| stored.record.clone()))
    }

    fn save(&self, cluster: u128, record: &MemberRecord) -> Result<(), String> {
        let (mut disks, new) = (self.disks.0.lock(), Stored { record: record.clone(), disk: None, connection: None });
        disks.entry(cluster).or_insert(new).record = record.clone();
        Ok(())
    }

    fn delete(&self, cluster: u128) -> Result<(), String> {
        self.disks.0.lock().remove(&cluster);
        Ok(())
    }

    fn open(&self, member: OpenMember) -> BoxFuture<'_, Result<Arc<dyn MemberStore>, MemberError>> {
        Box::pin(async move {
            let mut disks = self.disks.0.lock();
            let stored = disks.get_mut(&member.cluster).ok_or(MemberError::Failed("it has no record".to_owned()))?;
            stored.disk.take_if(|(storage, _)| *storage != member.record.storage);
            let new = || (member.record.storage, Disk::new(self.world.clone(), FLUSH_MAX));
            let (_, disk) = stored.disk.get_or_insert_with(new);
            disk.attach(member.environment.clone());
            let (rows, log) = (disk.rows.clone(), disk.log_of(self.life.clone()));
            let shared = self.site.links.shared_network(member.cluster);
            shared.locations.lock().insert(member.node, (self.site.region_id(), self.local.0.clone(), self.local.1));
            let network = shared.network.connect(member.node, member.environment);
            stored.connection = Some((shared.network.clone(), member.node));
            let disks = (self.disks.clone(), member.cluster);
            Ok(Arc::new(Store { disks, parts: (network, rows, log) }) as Arc<dyn MemberStore>)
        })
    }
}

struct Store {
    disks: (Arc<SharedDisks>, u128),
    parts: (Arc<dyn Network>, Arc<dyn Rows>, Arc<dyn RaftLog>),
}

impl MemberStore for Store {
    fn parts(&self) -> (Arc<dyn Network>, Arc<dyn Rows>, Arc<dyn RaftLog>) {
        self.parts.clone()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        let (disks, cluster) = &self.disks;
        Box::pin(async move { disks.0.lock().get_mut(cluster).into_iter().for_each(|it| it.close(CrashKind::Process)) })
    }
}
