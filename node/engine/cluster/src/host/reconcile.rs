//! Opens, initializes and removes the replicas on this node to match the catalog.
//!
//! A replica without state opens only while no other replica on this node claims its item rows. So a node that has
//! missed a split first applies it or removes the source, and only then opens the successors.

use super::Host;
use crate::partition_client::Deadline;
use stator_catalog::{
    Catalog, Change, Member, PartitionDescription, ResizePlan, Resizes, changed_partitions, partitions_on,
    placement::configurations, voters,
};
use stator_consensus::ConsensusError;
use stator_environment::{DiskError, ReplicaLogState};
use stator_item::{NodeId, PartitionId, ReplicaId};
use stator_mutants::Mutant;
use stator_replica::{Claim, ItemRange, Replica, build_successors};
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// Timeout of one attempt to initialize a Raft group or to report a lost replica.
pub(super) const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the node that led a resize's source tries to lead its successors. Later, any member may campaign.
const FIRST_CAMPAIGN_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The progress of reconciliation, which lets each pass look only at the partitions that may need work.
#[derive(Default)]
pub(crate) struct Reconciled {
    /// The catalog of the previous pass.
    catalog: Option<Arc<Catalog>>,
    /// The partitions that have changed, or whose replica could not be opened yet.
    pending: BTreeSet<PartitionId>,
    /// Whether the node has fetched the leader's catalog since it started. Until then, its copy may be too old to list
    /// a stored replica, so only open replicas are removed.
    pub has_fresh_catalog: bool,
}

/// The result of an attempt to open a replica.
enum Opening {
    /// The replica is open, or this node should have none.
    Done,
    /// The replica must wait for a newer catalog, or for another replica to release its claim.
    Blocked,
    /// The replica's Raft log is missing.
    Lost(ReplicaId),
}

/// Returns the partition and its replica on `node`, also for the successor in a pending plan.
fn assignment(catalog: &Catalog, id: PartitionId, node: NodeId) -> Option<(&PartitionDescription, Member)> {
    match catalog.partition(id) {
        Some(partition) => Some((partition, catalog.member_on(id, node)?)),
        None => {
            let planned = Resizes(catalog).planned(id)?;
            Some((planned, *planned.members.iter().find(|member| member.node == node)?))
        }
    }
}

impl Host {
    /// Reconciles the local replicas after each change of the catalog or of a claim, until the node stops.
    pub async fn run(self: Arc<Host>) {
        let mut changes = self.client.copy.subscribe();
        loop {
            let mut state = self.reconcile_lock.lock().await;
            let catalog = self.client.copy.catalog();
            let reconciled = self.reconcile(&mut state, &catalog).await;
            drop(state);
            match reconciled {
                Ok(lost) => {
                    if self.reconciled_revision.swap(catalog.revision(), Ordering::Release) == 0 {
                        self.replica_changes.send_replace(catalog.revision());
                    }
                    if !self.report_lost(&lost).await {
                        self.deps.environment.sleep(RETRY_DELAY).await;
                        continue;
                    }
                    tokio::select! {
                        biased;
                        changed = changes.changed() => if changed.is_err() { return },
                        () = self.deps.claims.changed() => {}
                    }
                }
                // Stop the node, because a disk that has failed once cannot be trusted again. A damaged file is
                // repaired, but that needs its replicas to be open.
                Err(ConsensusError::Disk(error))
                    if !matches!(error, DiskError::DamagedFile(_))
                        || self.reconciled_revision.load(Ordering::Acquire) == 0 =>
                {
                    let reason = format!("cannot reconcile this node's replicas with the catalog: {error}");
                    self.deps.failure.send_replace(Some(reason));
                    return;
                }
                Err(error) => {
                    tracing::error!(
                        %error,
                        "cannot open or close the replicas on this node to match the cluster's assignments; will \
                         retry"
                    );
                    self.deps.environment.sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Opens and closes local replicas to match the catalog. Returns the replicas whose Raft log is missing.
    async fn reconcile(
        self: &Arc<Host>,
        state: &mut Reconciled,
        catalog: &Arc<Catalog>,
    ) -> Result<Vec<ReplicaId>, ConsensusError> {
        let mut lost = Vec::new();
        if catalog.identity().is_none() {
            return Ok(lost);
        }
        match state.catalog.replace(catalog.clone()) {
            Some(previous) => state.pending.extend(changed_partitions(&previous, catalog)),
            None => state.pending.extend(partitions_on(catalog, self.node)),
        }
        state.pending.extend(Resizes(catalog).plans().flat_map(|plan| &plan.successors).map(|successor| successor.id));
        if stator_mutants::is(Mutant::RemoveByStaleCatalog) {
            state.pending.extend(self.deps.claims.partitions(|_| true));
        }
        state.pending.remove(&PartitionId::CATALOG);
        // Start successors first, because clients are waiting for them.
        for plan in self.build_successors().await? {
            state.pending.extend(plan.successors.iter().map(|successor| successor.id));
            self.start_successors(&plan, catalog).await?;
        }
        self.remove_unassigned(state.pending.iter().copied().collect(), catalog, state.has_fresh_catalog).await?;
        for id in state.pending.clone() {
            match self.open_assigned(id, catalog).await? {
                Opening::Done => drop(state.pending.remove(&id)),
                Opening::Blocked => {}
                Opening::Lost(replica) => lost.push(replica),
            }
        }
        self.deps.meters.retain(|table_id| catalog.owning_table(table_id).is_some());
        self.deps.metrics.retain_tables(|name| catalog.table(name).is_some());
        self.contributors.reconcile(catalog, self.deps.environment.clock.elapsed());
        Ok(lost)
    }

    async fn build_successors(&self) -> Result<Vec<ResizePlan>, ConsensusError> {
        let (rows, claims, node) = (self.deps.rows.clone(), self.deps.claims.clone(), self.node);
        if claims.partitions(|claim| matches!(claim, Claim::Final(_))).is_empty() {
            return Ok(Vec::new());
        }
        let build = move || build_successors(&*rows, &claims, node);
        Ok(self.deps.environment.on_disk("split or merge a replica", build).await?)
    }

    /// Opens a plan's successors. The leader of its first source campaigns for them at once, because it is alive and
    /// usually the first to apply the retirement.
    async fn start_successors(self: &Arc<Host>, plan: &ResizePlan, catalog: &Catalog) -> Result<(), ConsensusError> {
        let source = plan.sources.first().and_then(|source| self.replica(*source));
        let leads = source.is_some_and(|source| source.leadership().leads);
        for successor in &plan.successors {
            self.open_assigned(successor.id, catalog).await?;
            if let Some(replica) = self.replica(successor.id).filter(|_| leads) {
                let campaign = async move { replica.group().campaign_first(FIRST_CAMPAIGN_TIMEOUT).await };
                self.deps.environment.tasks.spawn("first campaign", Box::pin(campaign));
            }
        }
        Ok(())
    }

    /// Durably removes the replicas of these partitions that the catalog no longer assigns to this node, with one flush
    /// for all. Replicas that are stored but not open are removed only if `is_fresh`, or if they have a replacement.
    pub async fn remove_unassigned(
        &self,
        mut partitions: Vec<PartitionId>,
        catalog: &Catalog,
        is_fresh: bool,
    ) -> Result<(), ConsensusError> {
        partitions.retain(|id| self.is_unassigned(*id, catalog, is_fresh));
        if partitions.is_empty() {
            return Ok(());
        }
        let logs: Vec<ReplicaId> = partitions.iter().filter_map(|id| self.deps.claims.get(*id)?.id).collect();
        for partition in &partitions {
            let open = self.replicas.write().remove(partition);
            match open {
                Some(replica) => replica.close().await,
                None => tracing::info!(%partition, "removing the rows of a partition that was deleted or moved away"),
            }
        }
        self.replica_changes.send_replace(catalog.revision());
        self.last_removal.record(catalog)?;
        let (rows, claims) = (self.deps.rows.clone(), self.deps.claims.clone());
        let remove = move || claims.remove(&*rows, &partitions);
        stator_replica::compact_removed(&self.deps, self.deps.environment.on_disk("remove replicas", remove).await?);
        for replica in logs {
            self.deps.groups.remove(replica).await?;
        }
        Ok(())
    }

    fn is_unassigned(&self, id: PartitionId, catalog: &Catalog, is_fresh: bool) -> bool {
        let Some(stored) = self.deps.claims.get(id) else { return false };
        let (is_open, is_fresh) =
            (self.replica(id).is_some(), is_fresh || stator_mutants::is(Mutant::RemoveByStaleCatalog));
        match assignment(catalog, id, self.node) {
            // An earlier replica's rows were kept until now, because they might have been the last copy.
            Some((_, member)) => {
                stored.id.is_some_and(|own| own < member.replica) && (is_open || !self.last_removal.is_after(catalog))
            }
            // A replica that has lost its log stays a member until it is replaced, and keeps its rows.
            None => {
                let members =
                    catalog.partition(id).into_iter().flat_map(|partition| configurations(catalog, partition));
                // A successor may have been built from a plan that is newer than this pass's catalog.
                let is_known =
                    id <= Resizes(catalog).last_partition_id() || stator_mutants::is(Mutant::RemoveByStaleCatalog);
                is_open || is_fresh && is_known && members.flatten().all(|member| member.node != self.node)
            }
        }
    }

    /// Opens the replica that the catalog assigns to this node, and tells it of changes in the catalog.
    async fn open_assigned(self: &Arc<Host>, id: PartitionId, catalog: &Catalog) -> Result<Opening, ConsensusError> {
        let Some((partition, member)) = assignment(catalog, id, self.node) else { return Ok(Opening::Done) };
        let is_retired = Resizes(catalog).is_retired(id);
        let replica = match (self.replica(id), self.deps.claims.get(id)) {
            (_, Some(stored)) if stored.id.is_some_and(|own| own != member.replica) => return Ok(Opening::Blocked),
            (Some(replica), _) => replica,
            // A replica with state but no Raft log may have forgotten a vote, so it must never run again under the same
            // id.
            (None, Some(_)) if self.log.state(member.replica) == ReplicaLogState::default() => {
                return Ok(Opening::Lost(member.replica));
            }
            (None, None) if !self.may_create(partition, catalog) => return Ok(Opening::Blocked),
            (None, stored) => self.open(partition, member, is_retired && stored.is_none()).await?,
        };
        if is_retired {
            replica.release_log();
        }
        // `stator recover` named this replica as a successor's only member before the successor existed.
        let group = replica.group();
        if partition.members == [member] && group.has_first_members() && group.members().voters.len() > 1 {
            group.restart_alone().await?;
        }
        Ok(Opening::Done)
    }

    /// Returns whether a replica without state may be opened.
    fn may_create(&self, partition: &PartitionDescription, catalog: &Catalog) -> bool {
        let resizes = Resizes(catalog);
        // A retired partition claims nothing. But an ancestor that has yet to retire would overwrite its state.
        let is_retired = resizes.is_retired(partition.id);
        let overlapping = self.deps.claims.overlapping(ItemRange::of(partition));
        let is_claimed = overlapping.into_iter().any(|other| !is_retired || other < partition.id)
            && !stator_mutants::is(if is_retired { Mutant::OpenRetiredEarly } else { Mutant::OpenOverClaim });
        // A successor exists once its sources have retired, even if the catalog has not recorded that yet.
        let plan = resizes.plans().find(|plan| plan.successors.iter().any(|successor| successor.id == partition.id));
        let has_retired = |source: &PartitionId| self.replica(*source).is_some_and(|source| source.is_retired());
        !is_claimed
            && plan.is_none_or(|plan| plan.sources.iter().all(has_retired))
            && !self.last_removal.is_after(catalog)
    }

    /// Reports these replicas to the catalog as lost, so that they are replaced. Returns `false` if a report failed.
    async fn report_lost(&self, lost: &[ReplicaId]) -> bool {
        for replica in lost {
            tracing::error!(
                %replica,
                "the replica's Raft log is missing; reporting the replica as lost so that it is replaced"
            );
            let deadline = Deadline(self.deps.environment.clock.elapsed() + BOOTSTRAP_TIMEOUT);
            if let Err(error) = self.client.change(Change::ReplicaLost { replica: *replica }, deadline).await {
                tracing::warn!(%replica, %error, "could not report the lost replica to the catalog; will retry");
                return false;
            }
        }
        true
    }

    async fn open(
        self: &Arc<Host>,
        partition: &PartitionDescription,
        member: Member,
        is_new_and_retired: bool,
    ) -> Result<Arc<Replica>, ConsensusError> {
        let replica = Arc::new(match is_new_and_retired {
            true => Replica::open_retired(&self.deps, partition.clone(), member.replica).await?,
            false => Replica::open(&self.deps, partition.clone(), member.replica).await?,
        });
        self.replicas.write().insert(partition.id, replica.clone());
        self.replica_changes.send_replace(self.client.copy.revision());
        let is_initial_member =
            partition.epoch == 1 && partition.members.iter().any(|initial| initial.replica == member.replica);
        if is_initial_member && !is_new_and_retired {
            self.bootstrap_group(partition.clone(), replica.clone());
        }
        Ok(replica)
    }

    /// Initializes a new Raft group in the background. Every initial member tries this, and the first attempt succeeds.
    fn bootstrap_group(&self, partition: PartitionDescription, replica: Arc<Replica>) {
        let environment = self.deps.environment.clone();
        let bootstrap = async move {
            let voters: Vec<(ReplicaId, NodeId)> = voters(&partition.members).collect();
            loop {
                match replica.group().initialize(&voters, BOOTSTRAP_TIMEOUT).await {
                    Ok(()) | Err(ConsensusError::Stopped) => return,
                    Err(error) => {
                        tracing::debug!(partition = %partition.id, %error, "the Raft group is not initialized yet")
                    }
                }
                environment.sleep(RETRY_DELAY).await;
            }
        };
        self.deps.environment.tasks.spawn("bootstrap group", Box::pin(bootstrap));
    }
}
