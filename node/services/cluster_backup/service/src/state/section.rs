//! The catalog section with the unfinished restore of the cluster and the schedule of the archive's copy.

use crate::state::{apis, events, pools::PoolResources};
use serde::{Deserialize, Serialize};
use stator_acm_service::state::Certificates;
use stator_aws::arn::Owner;
use stator_catalog::{
    Catalog, CatalogRefusal, Change, Outcome, Stamp,
    archive::RestoreChange,
    loading::NewTable,
    section::{Backup, Event, ListedResource, Section, StoredResources, Unused},
};
use stator_cloudfront_model::state::Distributions;
use stator_iam::{Entity, Iam, replication::Replication, restore_entity};
use stator_item::TableId;
use stator_lambda_model::state::{Function, LambdaCatalog, LayerVersion, restore_function, restore_layer};
use stator_object_events_service::state::{BucketChange as RulesChange, NotifyingBuckets};
use stator_s3_model::state::{Bucket, BucketChange, Buckets};
use std::{collections::BTreeSet, sync::Arc};

/// The state of cluster backups in the catalog.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterBackup {
    /// The restore of this cluster, while it is unfinished.
    pub restore: Option<ClusterRestore>,
    /// The schedule by which the archive is copied.
    pub copy: Option<CopySchedule>,
}

/// The archive and the time from which a cluster is restored.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestoreOrigin {
    /// The archive's location.
    pub location: String,
    /// The point in time, in milliseconds since 1970.
    pub at_ms: u64,
}

/// An unfinished restore of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterRestore {
    /// The archive and the time.
    pub origin: RestoreOrigin,
    /// The tables that the restore has created. Any other table of the same name is a client's.
    pub tables: BTreeSet<TableId>,
}

/// The schedule and the state of the archive's copy.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CopySchedule {
    /// The location of the copy.
    pub location: String,
    /// The time between the starts of two passes, in milliseconds.
    pub interval_ms: u64,
    /// The time at which the schedule was created, in milliseconds since 1970.
    pub since_ms: u64,
    /// The start of the last successful pass, in milliseconds since 1970. The copy has all files of that time.
    pub copied_ms: Option<u64>,
    /// The error of the last pass, if it failed.
    pub failure: Option<String>,
}

impl CopySchedule {
    /// Returns how far the copy is behind the archive at most, in milliseconds.
    pub fn lag_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.copied_ms.unwrap_or(self.since_ms))
    }

    /// Returns whether a pass should start. That includes a last pass in the future, because a clock was ahead then.
    pub fn is_due(&self, now_ms: u64) -> bool {
        self.copied_ms.is_none_or(|copied_ms| now_ms.abs_diff(copied_ms) >= self.interval_ms)
    }
}

/// A change of the [`ClusterBackup`] section.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ClusterBackupChange {
    /// Starts a restore if the cluster is empty. Has no effect if the same restore is unfinished.
    StartRestore(RestoreOrigin),
    /// Applies a [`RestoreChange::Start`], and records the new table as part of the restore.
    RestoreTable(RestoreChange),
    /// Adds a function with all its versions.
    RestoreFunction {
        /// The function. It gets a new id.
        function: Arc<Function>,
        /// The start of the first upload of its code, in milliseconds since 1970.
        uploaded_ms: u64,
    },
    /// Adds a layer, or one of its versions.
    RestoreLayer {
        /// The layer's name.
        name: String,
        /// The highest version number that the layer has used.
        last_version: u64,
        /// The version, and the start of the upload of its code in milliseconds since 1970.
        version: Option<(Arc<LayerVersion>, u64)>,
    },
    /// Adds an IAM entity, even if it exceeds a quota or refers to a deleted entity.
    RestoreEntity(Entity),
    /// Ends the restore, so that it cannot be continued.
    EndRestore,
    /// Sets the location of the copy and its interval in milliseconds, or stops copying.
    ScheduleCopy(Option<(String, u64)>),
    /// Records the result of a pass: its start in milliseconds since 1970, or its error.
    Copied {
        /// The location that the pass copied to. The report is ignored if the schedule now has another.
        location: String,
        /// The result.
        result: Result<u64, String>,
    },
    /// Adds a bucket and its notification rules, or neither, so that no write to the bucket lacks its event.
    RestoreBucket {
        /// The bucket, whose name and id must be new.
        bucket: Arc<Bucket>,
        /// The change that sets its rules.
        rules: RulesChange,
    },
}

stator_format::first_version!(1, ClusterBackup => "catalog's cluster backup state");
stator_catalog::section_from!(ClusterBackup: ClusterBackupChange => Change);

impl Section for ClusterBackup {
    const NUMBER: u8 = 120;
    const BACKUP: Backup = Backup::Excluded("it describes this cluster's own restore and archive");
    type Change = ClusterBackupChange;
    type Outcome = Unused;
    type Refusal = Unused;

    fn apply(change: ClusterBackupChange, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let mut state = catalog.section::<ClusterBackup>().clone();
        match change {
            ClusterBackupChange::StartRestore(origin) => match &state.restore {
                Some(restore) if restore.origin == origin => {}
                Some(_) => return Err(invalid("another restore of this cluster is unfinished")),
                None => {
                    check_empty(catalog).map_err(CatalogRefusal::Invalid)?;
                    state.restore = Some(ClusterRestore { origin, tables: BTreeSet::new() });
                }
            },
            ClusterBackupChange::RestoreTable(change) => {
                let restore = state.restore.as_mut().ok_or_else(not_restoring)?;
                let outcome = change.apply(catalog, at)?;
                if let Outcome::Table(table) = &outcome {
                    restore.tables.insert(table.id);
                    *catalog.section_mut::<ClusterBackup>() = state;
                }
                return Ok(outcome);
            }
            ClusterBackupChange::RestoreFunction { .. }
            | ClusterBackupChange::RestoreLayer { .. }
            | ClusterBackupChange::RestoreEntity(_)
            | ClusterBackupChange::RestoreBucket { .. }
                if state.restore.is_none() =>
            {
                return Err(not_restoring());
            }
            ClusterBackupChange::RestoreFunction { function, uploaded_ms } => {
                return restore_function(catalog, Arc::unwrap_or_clone(function), uploaded_ms, at);
            }
            ClusterBackupChange::RestoreLayer { name, last_version, version } => {
                return restore_layer(catalog, name, last_version, version, at);
            }
            ClusterBackupChange::RestoreEntity(entity) => return restore_entity(catalog, entity, at),
            ClusterBackupChange::RestoreBucket { bucket, rules } => {
                let mut changed = catalog.clone();
                Buckets::apply(BucketChange::Create(Box::new(Arc::unwrap_or_clone(bucket))), &mut changed, at)?;
                NotifyingBuckets::apply(rules, &mut changed, at)?;
                *catalog = changed;
                return Ok(Outcome::Done);
            }
            ClusterBackupChange::EndRestore => state.restore = None,
            ClusterBackupChange::ScheduleCopy(None) => state.copy = None,
            ClusterBackupChange::ScheduleCopy(Some((location, interval_ms))) => {
                // Forget the last pass even if the location is the same, because it may have been emptied since.
                let new = CopySchedule { location, interval_ms, since_ms: at.now_ms, copied_ms: None, failure: None };
                state.copy = Some(new);
            }
            ClusterBackupChange::Copied { location, result } => {
                if let Some(copy) = state.copy.as_mut().filter(|copy| copy.location == location) {
                    copy.copied_ms = result.as_ref().ok().copied().or(copy.copied_ms);
                    copy.failure = result.err();
                }
            }
        }
        if state == *catalog.section::<ClusterBackup>() {
            return Ok(Outcome::Unchanged);
        }
        *catalog.section_mut::<ClusterBackup>() = state;
        Ok(Outcome::Done)
    }

    fn resources(&self, _: &Owner) -> Vec<ListedResource> {
        Vec::new()
    }

    stator_catalog::section_vtable!();

    fn new_table(change: &mut ClusterBackupChange) -> Option<&mut NewTable> {
        match change {
            ClusterBackupChange::RestoreTable(RestoreChange::Start { table, .. }) => Some(&mut **table),
            _ => None,
        }
    }

    fn on_event(catalog: &mut Catalog, event: Event<'_>) {
        if let Event::Cloned(_) = event {
            *catalog.section_mut::<ClusterBackup>() = ClusterBackup::default();
        }
    }
}

fn invalid(message: &str) -> CatalogRefusal {
    CatalogRefusal::Invalid(message.to_owned())
}

fn not_restoring() -> CatalogRefusal {
    invalid("the restore of this cluster has ended or was cancelled")
}

/// Checks that the restore may create an IAM entity. In a cluster that shares keys, a missing entity may have been
/// deleted by another region, and creating it would undo that deletion in all regions.
pub fn check_keys_are_not_shared(catalog: &Catalog) -> Result<(), String> {
    if catalog.section::<Replication>().is_started() {
        return Err("this cluster was linked with --with-keys during the restore, so restoring IAM could undo the \
                    other region's revocations, and only --cancel can end the restore"
            .to_owned());
    }
    Ok(())
}

/// Checks that the cluster has nothing but nodes and root keys. The error is a message for the operator.
pub fn check_empty(catalog: &Catalog) -> Result<(), String> {
    let contents = [
        (catalog.table_names(None).next().is_some(), "tables"),
        (catalog.access_keys().iter().any(|key| !key.is_root), "access keys other than the root key"),
        (catalog.section::<Iam>().entities().next().is_some(), "IAM users, groups, roles, policies or providers"),
        (catalog.functions().iter().next().is_some(), "functions"),
        (catalog.layers().names().next().is_some(), "layers"),
        (events::has_resources(catalog), "queues, their mappings, topics, event buses, rules or schedule groups"),
        (apis::has_resources(catalog), "APIs, API keys or usage plans"),
        (catalog.section::<Certificates>().iter().next().is_some(), "certificates"),
        (catalog.section::<Distributions>().iter().next().is_some(), "distributions"),
        (catalog.section::<Distributions>().functions().next().is_some(), "CloudFront functions"),
        (!PoolResources::capture(catalog).is_empty(), "user pools"),
        (catalog.regions().linked().next().is_some(), "linked regions"),
        (catalog.section::<Replication>().is_started(), "shared its keys with another region"),
    ];
    let kind = contents.into_iter().find_map(|(exists, kind)| exists.then_some(kind));
    match kind.or_else(|| StoredResources::kinds_in(catalog)) {
        None => Ok(()),
        Some(kind) => Err(format!(
            "this cluster is not empty: it has {kind}. Start a new cluster, or restore single tables with `stator \
             archive restore`"
        )),
    }
}
