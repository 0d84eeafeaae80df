//! The records of strongly consistent global tables, in the catalog of their shared cluster. All three regions see one
//! order of these changes, so they agree on whether a table was activated, and on which region keeps it at its end.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use stator_aws::arn::Owner;
use stator_catalog::{
    Catalog, CatalogRefusal, Change, GlobalTable, Outcome, ReplicaStatus, Stamp, TableReplica, TableSpec,
    global_table::settings::SharedSettings,
    section::{self, Backup, ListedResource, Section, Unused},
    section_vtable,
};
use stator_format::first_version;
use stator_item::{RegionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The records of a shared cluster's tables, by the id of the global table.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Records(pub BTreeMap<u128, Arc<Record>>);

first_version!(1, Records => "strongly consistent tables");

/// What the three regions agree on about one table. It is removed when all of them have left.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Record {
    pub group: u128,
    /// The definition of a new replica table, with the ARNs of the region `home`.
    pub spec: TableSpec,
    /// The number of partitions with which the shared table and a new replica table start.
    pub partitions: u64,
    /// The region that got the request to create the table.
    pub home: RegionId,
    pub regions: BTreeMap<RegionId, Region>,
    pub settings: SharedSettings,
    pub stage: Stage,
}

/// One of a table's three regions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Region {
    pub name: String,
    pub is_witness: bool,
    pub progress: Progress,
    /// Whether the replica table has deletion protection.
    pub is_protected: bool,
}

/// How far a region has followed the table's [`Stage`]. It only moves forward.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Progress {
    Creating,
    /// The replica table exists and takes changes only from the shared table.
    Ready,
    /// The region serves clients.
    Active,
    /// The region has deleted its replica table, or made it an ordinary table.
    Left,
}

/// The life of a table. It only moves forward.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Stage {
    Creating,
    /// The shared table has this id, has voters in all regions, and keeps its changes for the replica tables.
    Prepared(TableId),
    Active(TableId),
    /// The shared table is closed to writes, delivers its last changes, and is deleted.
    Removing(Removal),
    /// The shared table no longer exists, so it answers no read any more.
    Removed(Removal),
}

/// How a table ends.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Removal {
    /// The region whose replica table becomes an ordinary table. The others delete theirs.
    pub remaining: RegionId,
    /// Why the table never became active, if it did not.
    pub failure: Option<String>,
}

/// A change to the record of the table with the given id. Each may be repeated.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum RecordChange {
    Create(Box<Record>),
    Prepare(u128, TableId),
    Activate(u128),
    /// Gives up a table that is not active yet, for this reason.
    Abort(u128, String),
    /// Starts to remove an active table from all regions but this one. Refused if that is not possible now.
    Remove(u128, RegionId),
    FinishRemoval(u128),
    /// A region's progress, deletion protection and settings.
    Report {
        group: u128,
        region: RegionId,
        progress: Progress,
        is_protected: bool,
        settings: SharedSettings,
    },
    /// Takes a region out of the table. If that is not active yet, its creation fails for the given reason.
    Leave(u128, RegionId, String),
}

impl From<RecordChange> for Change {
    fn from(change: RecordChange) -> Change {
        Change::of::<Records>(change)
    }
}

/// Registers the section's decoder.
pub fn register() {
    section::register::<Records>();
}

/// Returns the record of the global table `group` from a shared cluster's catalog.
pub fn record(shared: &Catalog, group: u128) -> Option<&Arc<Record>> {
    shared.section::<Records>().0.get(&group)
}

impl Record {
    /// Returns the shared table's name. A table that is created again gets another, so no late change can affect it.
    pub fn shared_name(&self) -> String {
        format!("{}.{:032x}", self.spec.name, self.group)
    }

    /// Returns whether the table has not been activated or given up yet.
    pub fn is_creating(&self) -> bool {
        matches!(self.stage, Stage::Creating | Stage::Prepared(_))
    }

    pub fn has(&self, region: RegionId) -> bool {
        self.regions.get(&region).is_some_and(|region| region.progress != Progress::Left)
    }

    /// Returns the regions that have a replica table, or are creating one.
    pub fn replicas(&self) -> BTreeSet<RegionId> {
        self.regions.iter().filter(|(id, region)| !region.is_witness && self.has(**id)).map(|(id, _)| *id).collect()
    }

    /// Returns the names of the regions that are not ready for the activation, apart from `home`, which activates.
    pub fn awaited_regions(&self) -> Vec<&str> {
        let awaited = self.regions.iter().filter(|(id, region)| **id != self.home && region.progress < Progress::Ready);
        awaited.map(|(_, region)| region.name.as_str()).collect()
    }

    /// Returns the replicas and the witness as DescribeTable shows them.
    pub fn describe(&self) -> (GlobalTable, Option<TableReplica>) {
        let (mut replicas, mut witness) = (BTreeMap::new(), None);
        for (id, region) in &self.regions {
            let status = match (&self.stage, region.progress) {
                (_, Progress::Left) => ReplicaStatus::Gone,
                (Stage::Removing(removal) | Stage::Removed(removal), _) if removal.remaining != *id => {
                    ReplicaStatus::Deleting { is_local_request: false }
                }
                (_, Progress::Creating | Progress::Ready) if *id != self.home => ReplicaStatus::Creating,
                _ => ReplicaStatus::Active,
            };
            let replica = TableReplica::new(region.name.clone(), status);
            if region.is_witness {
                witness = Some(replica);
            } else {
                replicas.insert(*id, replica);
            }
        }
        (GlobalTable { group: self.group, replicas, settings: self.settings.clone(), lost: BTreeSet::new() }, witness)
    }

    fn abort(&mut self, reason: String) {
        if self.is_creating() {
            self.stage = Stage::Removing(Removal { remaining: self.home, failure: Some(reason) });
        }
    }

    fn remove(&mut self, remaining: RegionId) -> Result<(), CatalogRefusal> {
        let protected =
            self.regions.iter().find(|(id, region)| **id != remaining && self.has(**id) && region.is_protected);
        match (&self.stage, protected) {
            (Stage::Removing(removal) | Stage::Removed(removal), _) if removal.remaining == remaining => {}
            (Stage::Active(_), Some((_, region))) => {
                return Err(CatalogRefusal::Invalid(format!(
                    "The replica in region {} cannot be deleted, because it has deletion protection. Disable that \
                     there first.",
                    region.name
                )));
            }
            (Stage::Active(_), None) if self.has(remaining) => {
                self.stage = Stage::Removing(Removal { remaining, failure: None })
            }
            _ => return Err(CatalogRefusal::ReplicasBusy),
        }
        Ok(())
    }

    fn apply(&mut self, change: RecordChange) -> Result<(), CatalogRefusal> {
        match (change, self.stage.clone()) {
            (RecordChange::Prepare(_, table), Stage::Creating) => self.stage = Stage::Prepared(table),
            (RecordChange::Activate(_), Stage::Prepared(table)) if self.awaited_regions().is_empty() => {
                self.stage = Stage::Active(table);
            }
            (RecordChange::Abort(_, reason), _) => self.abort(reason),
            (RecordChange::Remove(_, remaining), _) => self.remove(remaining)?,
            (RecordChange::FinishRemoval(_), Stage::Removing(removal)) => self.stage = Stage::Removed(removal),
            (RecordChange::Report { region, progress, is_protected, settings, .. }, _) => {
                if let Some(region) = self.regions.get_mut(&region).filter(|it| it.progress != Progress::Left) {
                    (region.progress, region.is_protected) = (progress.max(region.progress), is_protected);
                    self.settings.adopt_newer(&settings);
                }
            }
            (RecordChange::Leave(_, region, reason), stage) => {
                self.abort(reason);
                self.regions.entry(region).and_modify(|region| region.progress = Progress::Left);
                let remaining = self.replicas().first().copied();
                let has_ended = match stage {
                    Stage::Active(_) => {
                        remaining.is_none() || self.regions.keys().filter(|id| self.has(**id)).count() == 1
                    }
                    // The region that was to keep the table may lack writes, so another one must keep it too.
                    Stage::Removing(removal) => removal == Removal { remaining: region, failure: None },
                    _ => false,
                };
                if has_ended {
                    self.stage = Stage::Removing(Removal { remaining: remaining.unwrap_or(region), failure: None });
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Section for Records {
    const NUMBER: u8 = 190;
    const BACKUP: Backup = Backup::Excluded("only the catalog of a shared cluster has it");
    type Change = RecordChange;
    type Outcome = Unused;
    type Refusal = Unused;

    section_vtable!();

    fn apply(change: RecordChange, catalog: &mut Catalog, _at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let group = match &change {
            RecordChange::Create(record) => record.group,
            RecordChange::Prepare(group, _)
            | RecordChange::Activate(group)
            | RecordChange::Abort(group, _)
            | RecordChange::Remove(group, _)
            | RecordChange::FinishRemoval(group)
            | RecordChange::Report { group, .. }
            | RecordChange::Leave(group, ..) => *group,
        };
        let before = record(catalog, group).cloned();
        let after = match (&before, change) {
            (None, RecordChange::Create(record)) => *record,
            (None, RecordChange::Remove(..)) => return Err(CatalogRefusal::ReplicasBusy),
            (None, _) => return Ok(Outcome::Unchanged),
            (Some(before), change) => {
                let mut after = Record::clone(before);
                after.apply(change)?;
                after
            }
        };
        if before.as_deref() == Some(&after) {
            return Ok(Outcome::Unchanged);
        }
        let records = &mut catalog.section_mut::<Records>().0;
        if matches!(after.stage, Stage::Removed(_)) && !after.regions.keys().any(|region| after.has(*region)) {
            records.remove(&group);
        } else {
            records.insert(group, Arc::new(after));
        }
        Ok(Outcome::Done)
    }

    fn resources(&self, _owner: &Owner) -> Vec<ListedResource> {
        Vec::new()
    }

    fn needs_once(_change: &RecordChange) -> bool {
        false
    }
}
