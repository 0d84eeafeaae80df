//! Finds, in an archive's files, everything that the restore of a cluster needs, and lists the parts that are missing.

use crate::{
    copy::{copied_ms, is_of_table, lost_files},
    files,
    state::{
        Snapshot, TableSettings, code_of,
        layout::{self, CODE, NoSnapshot, SnapshotName, code_key},
        resolved::ResolvedTimes,
        scans::Scanned,
    },
};
use stator_backup_service::{ArchiveError, Restorable, Store, restored_layout};
use stator_catalog::{TableDescription, archive::ChainId, loading::Layout};
use stator_cluster::admin::text;
use stator_environment::Environment;
use stator_lambda_model::state::FunctionCode;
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
    /// Describes a damaged or lost file that may have had a later state of the table.
    pub damage: Option<String>,
}

impl TableSource {
    /// Returns why the table may lack changes up to `at_ms`, or `None` if it has all. `times` is `None` for the archive
    /// of an early build, where a table counts as idle if its changes were being archived.
    pub fn outdated_reason(&self, settings: &TableSettings, at_ms: u64, times: Option<&ResolvedTimes>) -> Option<&str> {
        let needed_ms = times.and_then(|times| times.needed_ms(settings.description.id, at_ms));
        if self.at_ms >= needed_ms.unwrap_or(at_ms) {
            return None;
        }
        // A chain that is replaced in the normal way reaches the start of the next one.
        let has_gap = self.is_backup || self.has_later_chain || settings.stopped_chains.contains(&self.chain);
        match &self.damage {
            Some(damage) => Some(damage),
            None if settings.recovery_days.is_none() => Some("it had no point-in-time recovery"),
            None if has_gap => Some("its point-in-time recovery does not cover that time"),
            None if needed_ms.is_some() => Some("the archive has lost its newest files"),
            None => times.map(|_| "they may not have been archived yet"),
        }
    }
}

/// The files that a plan reads once, whichever times it tries.
struct Sources<'a> {
    store: &'a Store,
    environment: &'a Environment,
    /// The keys of the files that a copy has lost.
    lost: Vec<String>,
    times: ResolvedTimes,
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
    /// The object keys of the scanned files that the snapshot needs and the archive has.
    scanned_files: Vec<String>,
    /// A line for each part of the cluster that cannot be restored.
    pub missing: Vec<String>,
    /// The latest time in the archive, if the plan has an earlier one because not all tables reach it.
    pub latest_ms: Option<u64>,
    /// Whether the files of a table with point-in-time recovery end too early.
    has_late_table: bool,
}

impl Plan {
    /// Plans the restore to `requested_ms`, or to the latest time up to which the archive has all tables.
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
        let (lost, times) = (lost_files(store).await?, files::read_resolved_times(store, environment).await?);
        let sources = Sources { store, environment, lost, times };
        let latest = Plan::until(&sources, until_ms, requested_ms).await?;
        let common_ms = sources.times.common_ms(latest.at_ms).filter(|common_ms| *common_ms < latest.at_ms);
        let Some(common_ms) = common_ms.filter(|_| requested_ms.is_none() && latest.has_late_table) else {
            return Ok(latest);
        };
        // The earlier time is of no use if it is in a clock skew, or has no snapshot.
        match Plan::until(&sources, common_ms, Some(common_ms)).await {
            Ok(common) if common.missing.len() < latest.missing.len() => {
                Ok(Plan { latest_ms: Some(latest.at_ms), ..common })
            }
            Err(error) if !error.is_permanent() => Err(error),
            _ => Ok(latest),
        }
    }

    /// Plans the restore to `at_ms`, or else to the latest time of any file up to `until_ms`.
    async fn until(sources: &Sources<'_>, until_ms: u64, at_ms: Option<u64>) -> Result<Plan, ArchiveError> {
        let Sources { store, environment, lost, times } = sources;
        // Include a lost snapshot, so that its times fail instead of getting older metadata.
        let mut names = files::snapshot_names(store).await?;
        names.extend(lost.iter().filter_map(|key| SnapshotName::parse(key)));
        names.sort();
        let name = layout::select(&names, until_ms).map_err(|reason| no_snapshot(&store.objects.location(), reason))?;
        let (snapshot, key_id) = files::read_snapshot(store, environment, name).await?;
        let (mut tables, mut missing, mut latest_ms) = (BTreeMap::new(), Vec::new(), name.at_ms);
        for settings in &snapshot.tables {
            let table = &settings.description;
            // An idle table had no barrier, so a later transaction can have an earlier time if a clock was behind.
            let needed_ms = at_ms.and_then(|at_ms| times.needed_ms(table.id, at_ms));
            match find_table(store, table, (needed_ms.unwrap_or(until_ms), until_ms), lost).await {
                Ok(source) => {
                    let known_ms = times.tables.get(&table.id).map_or(0, |time| time.files_ms.min(until_ms));
                    latest_ms = latest_ms.max(source.at_ms).max(known_ms);
                    tables.insert(table.name.clone(), source);
                }
                Err(error) if error.is_permanent() || matches!(error, ArchiveError::ClockSkew { .. }) => {
                    missing.push(format!("table {}: {error}", table.name));
                }
                Err(error) => return Err(error),
            }
        }
        let mut plan = Plan {
            at_ms: at_ms.unwrap_or(latest_ms),
            snapshot,
            key_id,
            tables,
            lost_code: BTreeSet::new(),
            scanned_files: Vec::new(),
            missing,
            latest_ms: None,
            has_late_table: false,
        };
        plan.add_missing_changes(times, at_ms.is_none());
        plan.add_missing_secrets(store).await?;
        for kind in Scanned::ALL {
            plan.find_scanned_files(store, kind).await?;
        }
        Ok(plan)
    }

    /// Returns whether the archive lacks this zip file, so that the restore skips its functions and layer versions.
    pub fn lacks(&self, code: &FunctionCode) -> bool {
        self.lost_code.contains(&code.sha256)
    }

    /// If `wants_latest`, damage counts even in a table that reaches the plan's time, because it may hide a later one.
    fn add_missing_changes(&mut self, times: &ResolvedTimes, wants_latest: bool) {
        let times = self.snapshot.has_resolved_times.then_some(times);
        for settings in &self.snapshot.tables {
            let name = &settings.description.name;
            let Some(source) = self.tables.get(name) else { continue };
            let damage = source.damage.as_deref().filter(|_| wants_latest);
            if let Some(reason) = source.outdated_reason(settings, self.at_ms, times).or(damage) {
                let time = text::timestamp(source.at_ms);
                self.missing.push(format!("any changes to table {name} after {time}, because {reason}"));
                self.has_late_table |= settings.recovery_days.is_some() && source.damage.is_none();
            }
        }
    }

    /// Returns the object keys of the files of one kind that the snapshot needs and the archive has.
    pub fn files(&self, kind: Scanned) -> impl Iterator<Item = &String> {
        self.scanned_files.iter().filter(move |key| key.starts_with(kind.prefix()))
    }

    async fn find_scanned_files(&mut self, store: &Store, kind: Scanned) -> Result<(), ArchiveError> {
        let (scanned, name) = (self.snapshot.scanned(kind), kind.name());
        if scanned.is_pending && kind.has_secrets() && self.key_id.is_none() {
            self.missing.push(format!("any {name}: they were left out, because the archive has no key"));
        } else if scanned.is_pending {
            self.missing.push(format!("any {name}, because their first backup was not complete at that time"));
        }
        if scanned.keys.is_empty() {
            return Ok(());
        }
        let stored = files::keys(store, kind.prefix()).await?;
        let (found, lost): (Vec<_>, Vec<_>) = scanned.keys.iter().cloned().partition(|key| stored.contains(key));
        self.missing.extend(lost.iter().map(|key| format!("some {name}: {key} is missing")));
        self.scanned_files.extend(found);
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
            let parts = keys
                .chain(functions)
                .chain(layers)
                .chain(webhooks)
                .chain(snapshot.apis.omitted.iter().chain(&snapshot.user_pools.omitted).cloned());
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

/// Finds the latest intact state of `table` at or before `until_ms`. Never falls back to an earlier table of the same
/// name. The table has no change after `needed_ms`. `lost` has the keys of the files that a copy has lost.
async fn find_table(
    store: &Store,
    table: &TableDescription,
    (needed_ms, until_ms): (u64, u64),
    lost: &[String],
) -> Result<TableSource, ArchiveError> {
    let name = table.name.as_str();
    let mut histories = store.histories(Some(name)).await?.remove(name).unwrap_or_default();
    let (mut best, mut has_later_chain) = (None::<Restorable>, false);
    let lost = lost.iter().filter(|key| is_of_table(key, name));
    let mut damage: Vec<(String, String)> = lost.map(|key| (key.clone(), format!("the copy has lost {key}"))).collect();
    for key in store.manifests(Some(name)).await? {
        let found = match store.restorable(&key).await {
            Err(error) if error.is_permanent() => {
                damage.push((key, error.to_string()));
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
        damage.extend(found.gap.as_ref().map(|gap| (key, gap.to_string())));
        if found.from_ms <= found.until_ms && best.as_ref().is_none_or(|best| best.until_ms <= found.until_ms) {
            best = Some(found);
        }
    }
    if histories.is_ambiguous() {
        let advice = "the archive has more than one history of it. See docs/operations/backups.md#choose-a-history";
        return Err(ArchiveError::Lost(advice.to_owned()));
    }
    damage.retain(|(key, _)| best.as_ref().is_none_or(|best| best.until_ms < needed_ms && !best.supersedes(key)));
    let damage = damage.pop().map(|(_, reason)| reason);
    let Some(found) = best else {
        return Err(ArchiveError::Lost(damage.unwrap_or_else(|| "it had no backup at that time".to_owned())));
    };
    store.chain_key(found.manifest.key.as_ref(), &found.key)?;
    let at_ms = found.until_ms.min(needed_ms.max(found.from_ms));
    if at_ms < found.until_ms {
        store.check_time(&found.manifest.folder(), at_ms).await?;
    }
    Ok(TableSource {
        at_ms,
        layout: restored_layout(&found.manifest),
        is_backup: found.manifest.backup.is_some(),
        chain: found.manifest.chain,
        has_later_chain,
        damage,
        manifest: found.key,
    })
}
