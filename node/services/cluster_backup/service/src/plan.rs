//! Finds, in an archive's files, everything that the restore of a cluster needs, and lists the parts that are missing.

use crate::{
    copy::{copied_ms, is_of_table, lost_files},
    files,
};
use stator_admin_common::text;
use stator_backup_service::{ArchiveError, Restorable, Store, restored_layout};
use stator_catalog::{TableDescription, archive::ChainId, loading::Layout};
use stator_cluster_backup_state::{
    Snapshot, TableSettings, code_of,
    layout::{self, CODE, NoSnapshot, SCHEDULES, SnapshotName, code_key},
};
use stator_environment::Environment;
use stator_lambda_state::FunctionCode;
use std::collections::{BTreeMap, BTreeSet};

/// The files from which one table is restored.
pub(crate) struct TableSource {
    pub manifest: String,
    /// The table's point in time. It is before the cluster's if the archive has no later state of the table.
    pub at_ms: u64,
    pub layout: Layout,
    pub is_backup: bool,
    pub chain: ChainId,
    /// Whether a chain of point-in-time recovery starts after the requested time.
    pub has_later_chain: bool,
}

impl TableSource {
    /// Returns why the table may lack changes up to `at_ms`. Returns `None` if its files reach that time, or if its
    /// changes were being archived and it had none.
    pub fn outdated_reason(&self, settings: &TableSettings, at_ms: u64) -> Option<&'static str> {
        if self.at_ms >= at_ms {
            return None;
        }
        if settings.recovery_days.is_none() {
            return Some("it had no point-in-time recovery");
        }
        // A chain that is replaced in the normal way reaches the start of the next one.
        let has_gap = self.is_backup || self.has_later_chain || settings.stopped_chains.contains(&self.chain);
        has_gap.then_some("its point-in-time recovery does not cover that time")
    }
}

pub(crate) struct Plan {
    /// The point in time, in milliseconds since 1970.
    pub at_ms: u64,
    pub snapshot: Snapshot,
    /// The fingerprint of the snapshot's key. Without one, the archive has no secrets and no code.
    pub key_id: Option<String>,
    pub tables: BTreeMap<String, TableSource>,
    /// The SHA-256 of each zip file that the snapshot needs and the archive lacks.
    lost_code: BTreeSet<[u8; 32]>,
    /// The object keys of the schedule files that the snapshot needs and the archive has.
    pub schedule_files: Vec<String>,
    /// A line for each part of the cluster that cannot be restored.
    pub missing: Vec<String>,
}

impl Plan {
    /// Plans the restore to `requested_ms`, or to the latest time in the archive.
    pub async fn new(
        store: &Store,
        environment: &Environment,
        requested_ms: Option<u64>,
    ) -> Result<Plan, ArchiveError> {
        let location = store.objects.location();
        let until_ms = match (copied_ms(store).await?, requested_ms) {
            (Some(0), _) => return Err(ArchiveError::Lost(format!("the copy {location} was never completed"))),
            (Some(copied_ms), Some(requested_ms)) if requested_ms > copied_ms => {
                let copied = text::timestamp(copied_ms);
                return Err(ArchiveError::Lost(format!("the copy {location} ends at {copied}: omit --time")));
            }
            (copied_ms, requested_ms) => requested_ms.or(copied_ms).unwrap_or(u64::MAX),
        };
        let lost = lost_files(store).await?;
        // Include a lost snapshot, so that its times fail instead of getting older metadata.
        let mut names = files::snapshot_names(store).await?;
        names.extend(lost.iter().filter_map(|key| SnapshotName::parse(key)));
        names.sort();
        let name = layout::select(&names, until_ms).map_err(|reason| no_snapshot(&location, reason))?;
        let (snapshot, key_id) = files::read_snapshot(store, environment, name).await?;
        let (mut tables, mut missing) = (BTreeMap::new(), Vec::new());
        for settings in &snapshot.tables {
            let table = &settings.description;
            match find_table(store, table, until_ms).await {
                Ok(source) => {
                    if source.at_ms < until_ms
                        && let Some(key) = lost.iter().find(|key| is_of_table(key, &table.name))
                    {
                        let (name, time) = (&table.name, text::timestamp(source.at_ms));
                        missing
                            .push(format!("any changes to table {name} after {time}, because the copy has lost {key}"));
                    }
                    tables.insert(table.name.clone(), source);
                }
                Err(error) if error.is_permanent() || matches!(error, ArchiveError::ClockSkew { .. }) => {
                    missing.push(format!("table {}: {error}", table.name));
                }
                Err(error) => return Err(error),
            }
        }
        let latest_ms = tables.values().map(|source| source.at_ms).fold(name.at_ms, u64::max);
        let at_ms = requested_ms.unwrap_or(latest_ms);
        let mut plan =
            Plan { at_ms, snapshot, key_id, tables, lost_code: BTreeSet::new(), schedule_files: Vec::new(), missing };
        plan.add_missing_changes();
        plan.add_missing_secrets(store).await?;
        plan.find_schedule_files(store).await?;
        Ok(plan)
    }

    /// Returns whether the archive lacks this zip file, so that the restore skips its functions and layer versions.
    pub fn lacks(&self, code: &FunctionCode) -> bool {
        self.lost_code.contains(&code.sha256)
    }

    fn add_missing_changes(&mut self) {
        for settings in &self.snapshot.tables {
            let name = &settings.description.name;
            if let Some(source) = self.tables.get(name)
                && let Some(reason) = source.outdated_reason(settings, self.at_ms)
            {
                let time = text::timestamp(source.at_ms);
                self.missing.push(format!("any changes to table {name} after {time}, because {reason}"));
            }
        }
    }

    async fn find_schedule_files(&mut self, store: &Store) -> Result<(), ArchiveError> {
        let schedules = &self.snapshot.schedules;
        if schedules.is_pending {
            self.missing.push("any schedules, because their first backup was not complete at that time".to_owned());
        }
        if schedules.keys.is_empty() {
            return Ok(());
        }
        let stored = files::keys(store, SCHEDULES).await?;
        let (found, lost): (Vec<_>, Vec<_>) = schedules.keys.iter().cloned().partition(|key| stored.contains(key));
        self.missing.extend(lost.iter().map(|key| format!("some schedules: {key} is missing")));
        self.schedule_files = found;
        Ok(())
    }

    async fn add_missing_secrets(&mut self, store: &Store) -> Result<(), ArchiveError> {
        let snapshot = &self.snapshot;
        let Some(key_id) = &self.key_id else {
            let keys = snapshot.entities.iter().flat_map(|entity| entity.keys());
            let keys = keys.map(|key| format!("access key {}", key.id));
            let functions = snapshot.functions.iter().map(|settings| format!("function {}", settings.function.name));
            let layers = snapshot.layers.names().map(|name| format!("layer {name}"));
            let webhooks = snapshot.events.webhooks(self.at_ms);
            let webhooks = webhooks.map(|(topic, one)| format!("HTTP subscription {} of topic {}", one.id, topic.name));
            let parts =
                keys.chain(functions).chain(layers).chain(webhooks).chain(snapshot.apis.omitted.iter().cloned());
            self.missing.extend(parts.map(|part| format!("{part}: it was left out, because the archive has no key")));
            return Ok(());
        };
        let stored = files::keys(store, CODE).await?;
        let is_lost = |code: &FunctionCode| !stored.contains(&code_key(code, key_id));
        self.lost_code = snapshot.code().into_iter().filter(is_lost).map(|code| code.sha256).collect();
        let lost_file = |code: &FunctionCode| format!("{} is missing", code_key(code, key_id));
        for settings in &snapshot.functions {
            if let Some(code) = code_of(&settings.function).into_iter().find(is_lost) {
                self.missing.push(format!("function {}: {}", settings.function.name, lost_file(&code)));
            }
        }
        for name in snapshot.layers.names() {
            for version in snapshot.layers.versions(name).filter(|version| is_lost(&version.code)) {
                self.missing.push(format!("layer {name}:{}: {}", version.number, lost_file(&version.code)));
            }
        }
        Ok(())
    }
}

fn no_snapshot(location: &str, reason: NoSnapshot) -> ArchiveError {
    ArchiveError::Lost(match reason {
        NoSnapshot::Empty => format!(
            "{location} has no metadata of a cluster. `stator archive list` shows the tables that `stator archive \
             restore` can restore"
        ),
        NoSnapshot::Gap { next_ms } => format!(
            "{location} does not have the cluster's metadata as of that time. The next time for which it does is {}",
            text::timestamp(next_ms)
        ),
    })
}

/// Finds the latest state of `table` at or before `until_ms`. Never falls back to an older state because files are
/// damaged, and never to an earlier table of the same name.
async fn find_table(store: &Store, table: &TableDescription, until_ms: u64) -> Result<TableSource, ArchiveError> {
    let name = table.name.as_str();
    let mut histories = store.histories(Some(name)).await?.remove(name).unwrap_or_default();
    let (mut best, mut damage) = (None::<Restorable>, None::<ArchiveError>);
    let mut has_later_chain = false;
    for key in store.manifests(Some(name)).await? {
        let found = match store.restorable(&key).await {
            Err(error) if error.is_permanent() => {
                damage = Some(error);
                continue;
            }
            found => found?,
        };
        let Some(found) = found.filter(|found| found.manifest.table.id == table.id) else { continue };
        histories.add(&found);
        if found.from_ms > until_ms {
            has_later_chain |= found.manifest.backup.is_none();
            continue;
        }
        damage = found.gap.clone().or(damage);
        if found.from_ms <= found.until_ms && best.as_ref().is_none_or(|best| best.until_ms <= found.until_ms) {
            best = Some(found);
        }
    }
    if histories.is_ambiguous() {
        let advice = "the archive has more than one history of it. See docs/operations/backups.md#choose-a-history";
        return Err(ArchiveError::Lost(advice.to_owned()));
    }
    let found = match (best, damage) {
        (Some(found), damage) if damage.is_none() || found.until_ms >= until_ms => found,
        (_, Some(damage)) => return Err(damage),
        (_, None) => return Err(ArchiveError::Lost("it had no backup at that time".to_owned())),
    };
    store.chain_key(found.manifest.key.as_ref(), &found.key)?;
    if until_ms < found.until_ms {
        store.check_time(&found.manifest.folder(), until_ms).await?;
    }
    Ok(TableSource {
        at_ms: found.until_ms.min(until_ms),
        layout: restored_layout(&found.manifest),
        is_backup: found.manifest.backup.is_some(),
        chain: found.manifest.chain,
        has_later_chain,
        manifest: found.key,
    })
}
