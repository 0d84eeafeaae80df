//! Decides when the replicas that need a damaged file may be discarded, and has their leaders rebuild them.

use super::{Damage, Disk};
use crate::{impairments::Impairment, members::transfer_leadership_to_any};
use futures::{StreamExt, future::join_all, stream};
use stator_catalog::{Resizes, placement::has_majority, rebuild::recent_rebuilds};
use stator_consensus::{ConsensusError, Group};
use stator_environment::{DamagedFile, DiskError};
use stator_item::{NodeId, PartitionId, ReplicaId};
use stator_replica::Replica;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Delay after a failed attempt to remove a file. Each attempt may rewrite many rows.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// While a file cannot be removed, its affected partitions are determined again at this interval.
const ASSESSMENT_INTERVAL: Duration = Duration::from_secs(3_600);
/// Interval at which replicas without state ask for a snapshot.
const REQUEST_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of concurrent leadership transfers or requests for snapshots.
const CONCURRENCY_MAX: usize = 32;

/// The repair of one file. Times are on the monotonic clock.
#[derive(Default)]
struct Repair {
    found_at: Duration,
    retry_at: Duration,
    /// The result of [`Disk::find_affected`], and the time until which it is used.
    affected: BTreeSet<PartitionId>,
    assess_at: Duration,
    without_copy: BTreeSet<PartitionId>,
    error: Option<String>,
}

/// The next step for a replica that needs a damaged file.
enum Step {
    /// It may be discarded. It follows this leader, or has no state anyway.
    Discard(Arc<Replica>, Option<ReplicaId>),
    /// It must first transfer its leadership to one of these nodes.
    Transfer(Group, BTreeSet<NodeId>),
    Wait,
    /// It is not open, perhaps because that needs the file.
    Closed,
    /// No live node has an intact replica.
    NoCopy,
}

impl Disk {
    pub(super) async fn repair(self: &Arc<Self>) {
        let (deps, mut repairs) = (&self.host.deps, BTreeMap::new());
        loop {
            deps.environment.sleep(CHECK_INTERVAL).await;
            let (catalog, now_ms) = (self.host.client.copy.catalog(), deps.environment.clock.wall_ms());
            self.metrics.recent_rebuilds.set(recent_rebuilds(&catalog, self.host.node, now_ms).len() as i64);
            if (deps.rows.files().may_have_damage() || !repairs.is_empty())
                && let Err(error) = self.repair_all(&mut repairs).await
            {
                tracing::warn!(%error, "cannot check for damaged files; will retry");
                deps.environment.sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Disk) -> Result<T, DiskError> + Send + 'static,
    ) -> Result<T, DiskError> {
        let disk = self.clone();
        self.host.deps.environment.on_disk("repair a damaged file", move || work(&disk)).await
    }

    async fn repair_all(self: &Arc<Self>, repairs: &mut BTreeMap<u64, Repair>) -> Result<(), DiskError> {
        let clock = &self.host.deps.environment.clock;
        let files = self.on_disk(|disk| disk.host.deps.rows.files().damaged()).await?;
        self.record_damaged_files(files.iter().map(|file| file.number).collect())?;
        repairs.retain(|number, _| files.iter().any(|file| file.number == *number));
        for file in files {
            let now = clock.elapsed();
            let repair = repairs.entry(file.number).or_insert(Repair { found_at: now, ..Repair::default() });
            if now < repair.retry_at {
                continue;
            }
            if now >= repair.assess_at {
                let assessed = file.clone();
                repair.affected = self.on_disk(move |disk| disk.find_affected(&assessed)).await?;
                repair.assess_at = now + ASSESSMENT_INTERVAL;
            }
            self.publish(repairs);
            let Some(repair) = repairs.get_mut(&file.number) else { continue };
            match self.try_to_remove(&file, repair).await {
                Ok(true) => drop(repairs.remove(&file.number)),
                Ok(false) => self.on_disk(move |disk| disk.host.deps.rows.files().compact_around(&file)).await?,
                Err(error) => {
                    tracing::warn!(file = file.number, %error, "cannot remove a damaged file; will retry");
                    (repair.retry_at, repair.assess_at) = (clock.elapsed() + RETRY_DELAY, Duration::ZERO);
                    repair.error = Some(error.to_string());
                }
            }
        }
        self.publish(repairs);
        Ok(())
    }

    fn publish(&self, repairs: &BTreeMap<u64, Repair>) {
        let damage = repairs.iter().map(|(file, repair)| {
            let mut partitions = repair.affected.clone();
            partitions.remove(&PartitionId::CATALOG);
            Damage { file: *file, partitions, without_copy: repair.without_copy.clone(), error: repair.error.clone() }
        });
        let damage: Vec<Damage> = damage.collect();
        self.metrics.damaged_files.set(damage.len() as i64);
        self.host.impairments.update_disk(self.host.node, |disk| {
            disk.has_damaged_file = !damage.is_empty();
            disk.damaged = damage.iter().flat_map(|file| &file.partitions).copied().collect();
        });
        self.status.lock().damage = damage;
    }

    /// Removes the file, unless a replica that needs it may not be discarded yet. Returns whether it did.
    async fn try_to_remove(self: &Arc<Self>, file: &DamagedFile, repair: &mut Repair) -> Result<bool, ConsensusError> {
        if self.prepare(repair).await.is_none() {
            return Ok(false);
        }
        let _no_other_replicas = self.host.reconcile_lock.lock().await;
        let (rewritten, affected) = (file.clone(), repair.affected.clone());
        let kept = self.on_disk(move |disk| disk.rewrite_intact(&rewritten, &affected)).await?;
        let changed = || ConsensusError::Refused("a replica that needs the file has become indispensable".to_owned());
        let replicas = self.prepare(repair).await.ok_or_else(changed)?;
        let discarded = join_all(replicas.iter().map(|(replica, leader)| replica.discard(*leader))).await;
        self.report_installing();
        let discarded = discarded.into_iter().collect::<Result<Vec<_>, _>>()?;
        self.metrics.damaged_replicas_discarded.inc_by(discarded.len() as u64);
        let removed = file.clone();
        self.on_disk(move |disk| disk.remove(&removed, &kept, &discarded)).await?;
        self.metrics.damaged_files_removed.inc();
        let partitions: Vec<u64> = replicas.iter().map(|(replica, _)| replica.description().id.0).collect();
        tracing::warn!(file = file.number, ?partitions, "removed a damaged file; these replicas are being rebuilt");
        Ok(true)
    }

    /// Transfers the leaderships of the affected replicas. Returns them with their leaders if all may be discarded.
    async fn prepare(&self, repair: &mut Repair) -> Option<Vec<(Arc<Replica>, Option<ReplicaId>)>> {
        let deps = &self.host.deps;
        // While its compactions fail, the node takes ever fewer writes, and so is no longer of use to a majority.
        let is_late = deps.environment.clock.elapsed() >= repair.found_at + self.host.settings.rebuild_wait;
        let is_urgent = is_late || !deps.rows.write_delay().is_zero();
        let (mut ready, mut transfers, mut is_blocked) = (Vec::new(), Vec::new(), false);
        repair.affected.retain(|partition| *partition == PartitionId::CATALOG || deps.claims.get(*partition).is_some());
        repair.without_copy.clear();
        let alive = self.heartbeats.alive();
        for partition in repair.affected.iter().filter(|partition| **partition != PartitionId::CATALOG) {
            let step = self.next_step(*partition, &alive, is_urgent);
            is_blocked |= !matches!(step, Step::Discard(..));
            match step {
                Step::Discard(replica, leader) => ready.push((replica, leader)),
                Step::Transfer(group, nodes) => transfers.push((group, nodes)),
                Step::Closed if is_late => self.stop_for_rebuild(*partition, &alive),
                Step::Wait | Step::Closed => {}
                Step::NoCopy => _ = repair.without_copy.insert(*partition),
            }
        }
        let transfer = |(group, nodes)| async move { transfer_leadership_to_any(group, &nodes).await };
        stream::iter(transfers).for_each_concurrent(CONCURRENCY_MAX, transfer).await;
        (!is_blocked).then_some(ready)
    }

    /// Unless `is_urgent`, a replica stays while its group needs it for a majority. It can still store and apply
    /// entries, which reads no rows, whereas a discarded replica only votes.
    fn next_step(&self, partition: PartitionId, alive: &BTreeSet<NodeId>, is_urgent: bool) -> Step {
        let (host, catalog) = (&self.host, self.host.client.copy.catalog());
        let Some(replica) = host.replica(partition) else { return Step::Closed };
        let (group, leadership) = (replica.group().clone(), replica.leadership());
        if group.is_installing() {
            return Step::Discard(replica, None);
        }
        let members = group.members();
        let is_intact = |(id, node): (&ReplicaId, &NodeId)| {
            let is_usable = *node != host.node && alive.contains(node) && !catalog.is_lost(*id);
            (is_usable && host.impairments.has_intact_replica(*node, partition)).then_some(*node)
        };
        let mut intact: BTreeSet<NodeId> = members.voters.iter().filter_map(is_intact).collect();
        if intact.is_empty() {
            return Step::NoCopy;
        }
        if leadership.leads {
            // A stalled node would transfer the leadership back.
            intact.retain(|node| !host.impairments.of(*node).contains(&Impairment::DiskStalled));
            return Step::Transfer(group, intact);
        }
        group.search_for_leader();
        let is_needed = 2 * intact.len() <= members.voters.len() && members.voters.contains_key(&group.replica());
        let is_changing = members.changing || Resizes(&catalog).plan_of(partition).is_some();
        match leadership.leader.filter(|(_, node)| intact.contains(node) && group.knows_leader()) {
            Some((leader, _)) if !is_changing && (is_urgent || !is_needed) => Step::Discard(replica, Some(leader)),
            _ => Step::Wait,
        }
    }

    /// Stops the node so that it is [rebuilt](super::rebuild), because only an open replica can be discarded. Does
    /// nothing while the cluster may need the node.
    fn stop_for_rebuild(&self, partition: PartitionId, alive: &BTreeSet<NodeId>) {
        let (host, catalog) = (&self.host, self.host.client.copy.catalog());
        let is_intact = |node: &NodeId| *node != host.node && host.impairments.has_intact_replica(*node, partition);
        let intact = alive.iter().copied().filter(is_intact).collect();
        if catalog.joined_nodes().all(|node| alive.contains(&node.id))
            && catalog.partition(partition).is_some_and(|it| has_majority(&catalog, &it.members, &intact))
        {
            let error = DiskError::DamagedFile(format!("the replica of partition {partition} cannot be opened"));
            host.deps.failure.send_replace(Some(error.to_string()));
        }
    }

    /// Returns the replicas that have no state, and reports them to the other nodes.
    fn report_installing(&self) -> Vec<Group> {
        let mut groups = self.host.deps.groups.groups();
        groups.retain(Group::is_installing);
        let partitions = groups.iter().map(Group::partition).collect();
        self.host.impairments.update_disk(self.host.node, |disk| disk.installing = partitions);
        groups
    }

    pub(super) async fn request_snapshots(&self) {
        loop {
            self.host.deps.environment.sleep(REQUEST_INTERVAL).await;
            let request = |group: Group| async move {
                let catalog = self.host.client.copy.catalog();
                let members = catalog.partition(group.partition()).into_iter().flat_map(|it| &it.members);
                let members: Vec<_> = members.map(|member| (member.replica, member.node)).collect();
                group.request_snapshot(&members).await;
            };
            stream::iter(self.report_installing()).for_each_concurrent(CONCURRENCY_MAX, request).await;
        }
    }
}
