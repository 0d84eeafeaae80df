//! The requests of clients and operators that start or end a strongly consistent global table.

use super::{
    REQUEST_TIMEOUT, StrongTables,
    member::STARTING,
    messages::Inspection,
    region_controller::NOT_EMPTY,
    shared_controller::Backlog,
    state::{self, RecordChange, Records, Stage},
};
use futures::future::join_all;
use stator_catalog::{
    AcceleratorView, Catalog, CatalogRefusal, Change, KeySpan, ReplicaStatus, Stamp, TableDescription,
    global_table::no_replica_message,
    strong_table::{NewRegions, Phase, StrongTable, StrongTableChange, only_one_replica},
};
use stator_cluster::{ChangeError, Deadline, NoMajority};
use stator_commands::{Refusal, strong_tables::ListKeys};
use stator_item::{NodeId, RegionId, TableId};
use stator_jobs::{broadcast, change_catalog};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Interval at which a request checks whether the replica table has caught up, or the node has joined.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the reply to a removal waits for the local catalog to show it.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(2);

fn invalid<T>(text: String) -> Result<T, ChangeError> {
    Err(CatalogRefusal::Invalid(text).into())
}

impl StrongTables {
    /// Returns the catalog change that makes `table` strongly consistent. First checks all that is known to make the
    /// creation fail, so that the client gets an error and not a failed replica.
    pub async fn plan_creation(&self, table: &TableDescription, regions: NewRegions) -> Result<Change, ChangeError> {
        let (node, random) = (&self.node, &self.node.environment().random);
        let catalog = node.fresh_catalog(node.deadline(REQUEST_TIMEOUT)).await.ok_or(ChangeError::DeadlinePassed)?;
        let names = regions.replicas.iter().map(|(name, _)| name).chain(&regions.witness);
        let others: BTreeMap<RegionId, &String> =
            names.filter_map(|name| Some((catalog.regions().named(name)?.id, name))).collect();
        let clusters = catalog.regions().strong().clusters.iter();
        let mut clusters: Vec<u128> = clusters
            .filter(|(_, it)| others.keys().all(|other| it.regions.contains_key(other)))
            .map(|(id, _)| *id)
            .collect();
        let (group, new_cluster) = (random.next_u128(), random.next_u128());
        // The first node of a shared cluster stores data, which an accelerator must not.
        let (alive, stores) = (node.alive(), |id: &NodeId| AcceleratorView(&catalog).is_storage_node(*id));
        let first_node = [node.id()].into_iter().chain(alive.iter().copied()).find(stores);
        let first_node = first_node.ok_or(ChangeError::DeadlinePassed)?;
        let change = |clusters: &[u128]| {
            let (table, cluster) = (table.name.clone(), clusters.first().copied().unwrap_or(new_cluster));
            Change::from(StrongTableChange::Create { table, regions: regions.clone(), group, cluster, first_node })
        };
        Catalog::clone(&catalog).step(change(&clusters), &Stamp { now_ms: node.environment().clock.wall_ms() })?;
        if !self.is_empty(table.id).await.map_err(|_| ChangeError::DeadlinePassed)? {
            return invalid(NOT_EMPTY.to_owned());
        }
        let inspections =
            join_all(others.keys().map(|region| self.inspect(*region, &table.name)).collect::<Vec<_>>()).await;
        for ((region, name), inspection) in others.iter().zip(inspections) {
            let found = match inspection {
                Ok(found) => found,
                Err(reason) => {
                    return invalid(format!("Region {name} does not answer, and all three regions must: {reason}"));
                }
            };
            if let Some((_, third)) = others.iter().find(|(other, _)| *other != region && !found.linked.contains(other))
            {
                return invalid(format!("Regions {name} and {third} are not linked: see `stator regions list` there"));
            }
            if found.has_table && regions.witness.as_ref() != Some(*name) {
                return invalid(format!(
                    "Failed to create a the new replica of table with name: \u{2018}{}\u{2019} because one or more \
                     replicas already existed as tables.",
                    table.name
                ));
            }
            // A cluster that a region has left has no majority. One that a table is just starting has no other region.
            let is_starting = |id: &u128| {
                catalog.regions().strong().tables.values().any(|it| it.cluster == *id && it.phase == Phase::Creating)
            };
            clusters.retain(|id| found.clusters.contains(id) || is_starting(id));
        }
        Ok(change(&clusters))
    }

    pub(super) async fn is_empty(&self, table: TableId) -> Result<bool, Refusal> {
        let keys = broadcast(&self.node, table, &ListKeys { span: KeySpan::ALL, range: Default::default() }).await?;
        Ok(keys.iter().flatten().all(Vec::is_empty))
    }

    /// Starts to delete the table in its other regions, which `replicas` and `witness` must name completely. The table
    /// becomes an ordinary one here. Also removes the replicas of a creation that has failed.
    pub async fn remove(
        &self,
        table: TableId,
        (replicas, witness): (&[String], Option<&String>),
        deadline: Deadline,
    ) -> Result<(), ChangeError> {
        let (own, catalog) = (self.region(), self.node.catalog());
        let strong = catalog.regions().strong().tables.get(&table).ok_or(CatalogRefusal::ReplicasBusy)?;
        let group = strong.global.group;
        match strong.phase {
            Phase::Active(_) => {}
            Phase::Ended(_) => {
                return self.node.change(StrongTableChange::Forget(group).into(), deadline).await.map(drop);
            }
            _ => return Err(CatalogRefusal::ReplicasBusy.into()),
        }
        // A region that has left may be named, but need not be.
        let others = strong.global.replicas.iter().filter(|(region, _)| **region != own).map(|(_, replica)| replica);
        let (others, named): (Vec<_>, BTreeSet<_>) =
            (others.chain(&strong.witness).collect(), replicas.iter().chain(witness).collect());
        if let Some(unknown) = named.iter().find(|name| others.iter().all(|other| other.region != ***name)) {
            return invalid(no_replica_message(unknown));
        }
        if others.iter().any(|other| other.status != ReplicaStatus::Gone && !named.contains(&other.region)) {
            return Err(only_one_replica().into());
        }
        // The table takes no writes until this region has all of them, so do not start while it cannot catch up.
        if !self.catch_up(table, deadline).await {
            return Err(CatalogRefusal::ReplicasBusy.into());
        }
        let member = self.member(strong.cluster).ok_or(ChangeError::DeadlinePassed)?;
        member.change(RecordChange::Remove(group, own).into(), deadline).await?;
        let is_visible = |catalog: &Catalog| {
            catalog.regions().strong().get(table).is_none_or(|strong| strong.table_status(own).is_some())
        };
        self.node.wait_for_catalog(is_visible, self.node.deadline(VISIBLE_TIMEOUT)).await;
        Ok(())
    }

    /// Makes this region's replica table an ordinary table without the consent of the other regions. Refused while the
    /// table still works, because the regions would then serve different data.
    pub async fn detach(&self, table: TableId) -> Result<(), String> {
        let catalog = self.node.fresh_catalog(self.node.deadline(REQUEST_TIMEOUT)).await;
        let catalog = catalog.ok_or("the region's catalog has no leader")?;
        let strong = catalog.regions().strong().get(table).ok_or("it is not a strongly consistent global table")?;
        if self.has_majority(strong).await {
            return Err(
                "a second region answers, so no write need be lost: delete the table's other replicas and its \
                witness in one UpdateTable request instead"
                    .to_owned(),
            );
        }
        let (group, from) = (strong.global.group, strong.phase.clone());
        let end = StrongTableChange::Advance { group, from, to: Phase::Ending(None) };
        change_catalog(&self.node, end.into()).await.map_err(|refusal| refusal.to_string())?;
        let has_ended = |catalog: &Catalog| catalog.regions().strong().get(table).is_none();
        match self.node.wait_for_catalog(has_ended, self.node.deadline(6 * REQUEST_TIMEOUT)).await {
            true => Ok(()),
            false => Err("the table takes no writes yet: see `stator status`, and repeat the command".to_owned()),
        }
    }

    /// Returns whether two regions can still commit the table's writes.
    async fn has_majority(&self, strong: &StrongTable) -> bool {
        let environment = self.node.environment();
        // The node may just have started.
        let started = async {
            loop {
                match self.member(strong.cluster) {
                    Some(member) => break member,
                    None => environment.sleep(POLL_INTERVAL).await,
                }
            }
        };
        let Some(member) = environment.timeout(REQUEST_TIMEOUT, started).await else {
            let clusters = self.node.catalog().regions().strong().clusters.clone();
            let regions = clusters.get(&strong.cluster).into_iter().flat_map(|cluster| cluster.regions.keys());
            let others: Vec<_> = regions.filter(|id| **id != self.region()).map(|id| self.inspect(*id, "")).collect();
            let is_member =
                |found: &Result<Inspection, _>| found.as_ref().is_ok_and(|it| it.clusters.contains(&strong.cluster));
            // A node that is only slow to start has a vote, so one other region would be enough.
            let is_starting = self.problems.lock().get(&strong.cluster).is_some_and(|it| it == STARTING);
            return join_all(others).await.iter().filter(|found| is_member(found)).count() + usize::from(is_starting)
                >= 2;
        };
        let Some(shared) = member.fresh_catalog(member.deadline(REQUEST_TIMEOUT)).await else { return false };
        match state::record(&shared, strong.global.group).map(|record| &record.stage) {
            Some(Stage::Active(table)) => Backlog::of(&member, *table).await.is_ok(),
            _ => false,
        }
    }

    /// Returns a working table whose writes this region and `other` both vote on. A witness has no table of its own, so
    /// its catalog cannot tell.
    pub(crate) fn table_shared_with(&self, other: RegionId) -> Option<String> {
        let members: Vec<_> = self.members.read().values().cloned().collect();
        members.iter().filter(|member| NoMajority::seen_by(member).is_none()).find_map(|member| {
            let catalog = member.catalog();
            let mut active = catalog.section::<Records>().0.values().filter(|it| matches!(it.stage, Stage::Active(_)));
            active.find(|record| record.has(other) && record.has(self.region())).map(|record| record.spec.name.clone())
        })
    }

    /// Waits until the local table has every write that was acknowledged in any region before the call, so that a
    /// backup has them too. Returns `false` if that is not known by the deadline. Other kinds of table never wait.
    pub async fn catch_up(&self, table: TableId, deadline: Deadline) -> bool {
        let (environment, catalog) = (self.node.environment(), self.node.catalog());
        let Some(strong) = catalog.regions().strong().get(table) else { return true };
        let Phase::Active(shared) = strong.phase else { return true };
        let Some(member) = self.member(strong.cluster) else { return false };
        let wait = async {
            let earlier = Backlog::of(&member, shared).await?;
            while !Backlog::of(&member, shared).await?.has_delivered(&earlier, self.region())
                || !earlier.is_confirmed(self, &member, (self.region(), strong.global.group)).await
            {
                environment.sleep(POLL_INTERVAL).await;
            }
            Ok::<(), Refusal>(())
        };
        environment.timeout(deadline.0.saturating_sub(environment.clock.elapsed()), wait).await == Some(Ok(()))
    }
}
