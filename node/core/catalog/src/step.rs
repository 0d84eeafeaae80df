//! The catalog's state machine, which applies one change at a time.

mod access_keys;
mod authority;
mod capacity;
mod date;
mod global_indexes;
pub(crate) mod global_tables;
mod nodes;
mod partitions;
mod regions;
mod resource_policies;
pub(crate) mod scaling;
mod streams;
pub(crate) mod strong_tables;
mod table_update;
pub(crate) mod tables;
#[cfg(test)]
pub(crate) mod tests;
mod time_to_live;
mod vector_indexes;

use crate::{
    AccessKey, Catalog, CatalogRefusal, Change, ChangeId, JoinToken, Outcome, Stamp, deleted_secrets::SecretHolders,
    done_if, section::has_access_key,
};
pub use capacity::table_units_max;
pub(crate) use tables::begin_deletion;

/// Maximum number of `Change::Once` outcomes kept to deduplicate retries. The limit exceeds the number of catalog
/// changes expected in the few seconds during which a change is retried.
const RECENT_OUTCOMES_MAX: usize = 256;

impl Catalog {
    /// Applies a change, or refuses it and leaves the catalog unchanged. Deterministic: the outcome depends only on
    /// `self` and the arguments.
    pub fn step(&mut self, change: Change, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        if self.identity.is_none() && !matches!(change, Change::InitCluster { .. }) {
            return Err(CatalogRefusal::NotInitialised);
        }
        let holders = SecretHolders::of(self);
        let outcome = match change {
            Change::Once { id, change } => return self.once(id, *change, at),
            Change::InitCluster { identity, node } => self.init_cluster(identity, node, at),
            Change::AddNode { node, token } => self.add_node(node, token.as_ref(), at),
            Change::UpdateNode { id, node } => self.update_node(id, node),
            Change::RemoveNode { id } => self.remove_node(id),
            Change::Decommission(change) => change.apply(self),
            Change::Rebuild(change) => change.apply(self, at),
            Change::Hold { until_ms } => Ok(crate::hold::set(self, until_ms)),
            Change::SetReplicaCount { table, count } => crate::replica_count::set(self, &table, count),
            Change::Recover(change) => change.apply(self, at),
            Change::ResetIdentity(identity) => identity.apply(self, at),
            Change::AddJoinToken { token, expires_ms, nodes_max } => {
                let join_token = JoinToken { created_ms: at.now_ms, expires_ms, nodes_max, nodes: Vec::new() };
                self.add_join_token(token, join_token)
            }
            Change::RemoveJoinToken { token } => Ok(done_if(self.membership.join_tokens.remove(&token).is_some())),
            Change::CreateTable { table, partitions, tables_max, avoid } => {
                self.create_table(*table, partitions, tables_max, &avoid, at).map(Outcome::Table)
            }
            Change::UpdateTable { name, update, partitions, avoid } => {
                let change = |catalog: &mut Catalog| catalog.update_table(&name, &update, partitions, &avoid, at);
                global_tables::apply_client_change(self, &name, at, change)
            }
            Change::DeleteTable { name } => self.delete_table(&name),
            Change::TableReady { id, version } => Ok(self.table_ready(id, version, at)),
            Change::TableDeleted { id } => Ok(self.table_deleted(id, at)),
            Change::ChangeTags { table, stream, set, remove } => self.change_tags(&table, stream, set, &remove, at),
            Change::ChangeInsights { table, index, mode } => self.change_insights(&table, index.as_deref(), mode, at),
            Change::ChangeTimeToLive { table, attribute, enabled, at_any_time } => {
                let change = |it: &mut Catalog| time_to_live::change(it, &table, (attribute, enabled), at_any_time, at);
                global_tables::apply_client_change(self, &table, at, change)
            }
            Change::TimeToLiveReady { table, changed_ms } => Ok(time_to_live::ready(self, table, changed_ms)),
            Change::PlanMembers(plan) => partitions::plan_members(self, &plan),
            Change::ReversePlan { partition, epoch } => Ok(partitions::reverse_plan(self, partition, epoch)),
            Change::MembersChanged { partition, epoch, members } => {
                partitions::members_changed(self, partition, epoch, members)
            }
            Change::ReplicaLost { replica } => Ok(partitions::replica_lost(self, replica)),
            Change::CreateAccessKey { id, .. } if has_access_key(self, &id) => Err(CatalogRefusal::AccessKeyExists(id)),
            Change::CreateAccessKey { id, secret, description, is_root } => {
                let created_ms = at.now_ms;
                self.access_keys.create(AccessKey { id, secret, created_ms, disabled: false, description, is_root })
            }
            Change::SetAccessKeyDisabled { id, disabled } => self.access_keys.set_disabled(id, disabled),
            Change::DeleteAccessKey { id } => self.access_keys.delete(id),
            Change::IndexBackfilled { table, index } => Ok(global_indexes::backfilled(self, table, index)),
            Change::ResourcePolicy(change) => resource_policies::change(self, *change, at),
            Change::Region(change) => change.apply(self, at).map_err(CatalogRefusal::from),
            Change::Authority(change) => change.apply(self).map_err(CatalogRefusal::from),
            Change::Scaling(change) => scaling::change(self, change, at),
            Change::CreateSystemTable { table, avoid } => self.create_system_table(table, &avoid, at),
            Change::Section(change) => (change.section.apply)(&change, self, at),
            Change::IndexDeleted { table, index } => Ok(global_indexes::deleted(self, table, index)),
            Change::ForgetStreams { table, now_ms } => Ok(self.forget_streams(table, now_ms)),
            Change::Accelerator(change) => change.apply(self, at),
            Change::Archive(change) => change.apply(self, at),
            Change::GlobalTable(change) => global_tables::change(self, *change, at),
            Change::Resize(change) => change.apply(self),
            Change::StrongTable(change) => strong_tables::change(self, *change, at),
        };
        self.remove_empty_sections();
        outcome.inspect(|outcome| reconcile(self, outcome, holders, at))
    }

    /// Applies a change unless an attempt with the same id was already applied. Refusals are not recorded, because they
    /// had no effect and a retry is safe.
    fn once(&mut self, id: ChangeId, change: Change, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        if let Some((_, outcome)) = self.recent_outcomes.iter().find(|(applied_id, _)| *applied_id == id) {
            return Ok(outcome.clone());
        }
        let outcome = self.step(change, at)?;
        if outcome != Outcome::Unchanged {
            if self.recent_outcomes.len() >= RECENT_OUTCOMES_MAX {
                self.recent_outcomes.pop_front();
            }
            self.recent_outcomes.push_back((id, outcome.clone()));
        }
        Ok(outcome)
    }
}

/// If a change had an effect, advances the revision and applies the automatic updates that any change may trigger.
fn reconcile(catalog: &mut Catalog, outcome: &Outcome, holders: SecretHolders, at: &Stamp) {
    if *outcome == Outcome::Unchanged {
        return;
    }
    catalog.revision += 1;
    crate::recovery::extend_history(catalog, at);
    crate::decommission::reconcile(catalog);
    crate::anti_entropy::reconcile(catalog);
    authority::reconcile(catalog, at);
    crate::archive::reconcile(catalog, at);
    holders.record_deletions(catalog);
}

fn invalid<T>(text: String) -> Result<T, CatalogRefusal> {
    Err(CatalogRefusal::Invalid(format!("One or more parameter values were invalid: {text}")))
}
