//! Restores a whole cluster. Each step is skipped if the catalog already has its result, so the same call continues an
//! interrupted restore. IAM comes after all resources with policies: until then only the new cluster's root key
//! can make requests.

mod events;
mod items;
mod summary;

use crate::{
    CODE_TIMEOUT,
    files::{self, with_location},
    plan::{Plan, TableSource},
    state::{
        ClusterBackup, ClusterBackupChange, FunctionSettings, RestoreOrigin, Snapshot, TableSettings, check_empty,
        check_keys_are_not_shared, code_of, layout::code_key, replay,
    },
    stored_code,
};
use futures::{StreamExt, stream};
use stator_backup_service::{Archive, ArchiveError, Store};
use stator_catalog::{
    Catalog, Change, Outcome, TableStatus,
    archive::{Restore, RestoreChange, RestoreProgress, RestoreSource},
    loading::NewTable,
    section::Step,
};
use stator_cluster::{
    ChangeError, Node,
    admin::{CATALOG_TIMEOUT, newest_catalog, text},
};
use stator_iam::IamChange;
use stator_lambda_model::state::{FunctionCode, LambdaCatalog, LayerVersion};
use stator_proto::backups::{RestoreClusterEvent, RestoreClusterRequest};
use stator_s3_store::ObjectStore;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use summary::{has_table, summary};
use tokio::sync::mpsc::Sender;
use tonic::Status;

/// Maximum number of tables that are restored at once. The catalog accepts 50, and works on four of them.
const CONCURRENT_TABLES_MAX: usize = 16;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a table may take to apply one setting, or to be deleted after a failed restore.
const TABLE_CHANGE_TIMEOUT: Duration = Duration::from_secs(600);
const REPAIR_ADVICE: &str = "If a file is damaged or missing, put it back from an intact copy of the archive, and run \
                             the same command again";

/// Sends lines to the operator's command.
pub(crate) struct Output(pub Sender<Result<RestoreClusterEvent, Status>>);

impl Output {
    pub async fn send(&self, event: Result<RestoreClusterEvent, Status>) {
        // The receiver is only dropped together with the restore's future.
        let _ = self.0.send(event).await;
    }

    async fn line(&self, text: String) {
        self.send(Ok(RestoreClusterEvent { text, ..Default::default() })).await;
    }

    async fn progress(&self, text: String) {
        self.send(Ok(RestoreClusterEvent { text, is_progress: true, ..Default::default() })).await;
    }
}

fn failure<T>(message: String) -> Result<T, ArchiveError> {
    Err(ArchiveError::Lost(message))
}

/// Restores the cluster, and returns `Ok` only if nothing is missing.
pub(crate) async fn run(
    node: &Arc<Node>,
    (archive, objects): (&Archive, &ObjectStore),
    request: RestoreClusterRequest,
    output: &Output,
) -> Result<(), ArchiveError> {
    let RestoreClusterRequest { archive: location, at_ms, allow_missing } = request;
    let location = normalize(&location);
    let catalog = newest_catalog(node).await;
    let at_ms = requested_time(&catalog, &location, at_ms, node.environment().clock.wall_ms())?;
    let store = archive.store_at(Some(&location)).map_err(|error| with_location(&location, error))?;
    output.progress(format!("reading {location}")).await;
    let plan = Plan::new(&store, node.environment(), at_ms).await.map_err(|error| with_location(&location, error))?;
    check_cluster(&catalog, archive, &plan).await?;
    let (time, missing) = (text::timestamp(plan.at_ms), text::counted(plan.missing.len() as u64, "parts"));
    if plan.key_id.is_none() && store.keys.key_id().is_some() {
        let warning = "warning: the metadata of that time is not encrypted. If the old cluster had an archive key, \
                       somebody else has written it: do not trust the restored roles and policies";
        output.line(warning.to_owned()).await;
    }
    if let Some(latest) = plan.latest_ms.map(text::timestamp) {
        let note = format!(
            "note: some files reach {latest}, but not those of all tables. `--time {latest} --allow-missing` would \
             restore them, possibly with parts of transactions"
        );
        output.line(note).await;
    }
    for part in &plan.missing {
        output.line(format!("missing: {part}")).await;
    }
    if !plan.missing.is_empty() && !allow_missing {
        return failure(format!(
            "{location} lacks {missing} of the cluster as of {time}, so nothing was changed. Choose another --time, \
             or add --allow-missing to restore the rest"
        ));
    }
    // The first attempt skips nothing, so that the operator can repair the files.
    let may_skip = allow_missing && catalog.section::<ClusterBackup>().restore.is_some();
    let skipped = AtomicU64::new(0);
    let restorer = Restorer { node, store, objects, location: &location, plan: &plan, output, may_skip, skipped };
    let origin = RestoreOrigin { location: location.clone(), at_ms: plan.at_ms };
    restorer.change(ClusterBackupChange::StartRestore(origin).into()).await?;
    tracing::info!(archive = %location, %time, "restoring the cluster");
    output.line(format!("restoring the cluster as it was at {time}")).await;
    let advice = format!(
        "Run the same command to continue. {REPAIR_ADVICE}. With --allow-missing, tables, files and objects that fail \
         again are skipped. --cancel keeps the cluster as it is"
    );
    let result = restorer.restore().await;
    // Also after a failure, because the access keys that were restored until then already work.
    restorer.print_summary().await;
    match result {
        Ok(0) => {}
        Ok(failed) => {
            return failure(format!(
                "{} of the restore from {location} failed. {advice}",
                text::counted(failed, "steps")
            ));
        }
        Err(error) => return failure(format!("{}. {advice}", with_location(&location, error))),
    }
    restorer.change(ClusterBackupChange::EndRestore.into()).await?;
    let missing = plan.missing.len() as u64 + restorer.skipped.load(Ordering::Relaxed);
    tracing::info!(archive = %location, %time, missing, "the restore of the cluster has ended");
    if missing == 0 {
        return Ok(());
    }
    let missing = text::counted(missing, "parts");
    failure(format!("the restore has ended, but is incomplete: see the {missing} listed as missing above"))
}

/// Removes trailing slashes, and also repeated slashes and `.` segments from a folder's path.
fn normalize(location: &str) -> String {
    if location.starts_with("s3://") {
        return location.trim_end_matches('/').to_owned();
    }
    Path::new(location).components().collect::<PathBuf>().to_string_lossy().into_owned()
}

/// Returns the time of the unfinished restore, or else the requested time if the cluster is empty.
fn requested_time(
    catalog: &Catalog,
    location: &str,
    at_ms: Option<u64>,
    now_ms: u64,
) -> Result<Option<u64>, ArchiveError> {
    let Some(origin) = catalog.section::<ClusterBackup>().restore.as_ref().map(|restore| &restore.origin) else {
        if at_ms.is_some_and(|at_ms| at_ms > now_ms) {
            return failure("that time is in the future: omit --time to restore the latest state".to_owned());
        }
        return check_empty(catalog).map(|()| at_ms).map_err(ArchiveError::Lost);
    };
    let advice = match (origin.location == location, at_ms.is_none_or(|at_ms| at_ms == origin.at_ms)) {
        (true, true) => return Ok(Some(origin.at_ms)),
        (true, false) => "omit --time".to_owned(),
        (false, true) => format!("pass that location. {REPAIR_ADVICE}"),
        (false, false) => format!("pass that location without --time. {REPAIR_ADVICE}"),
    };
    let time = text::timestamp(origin.at_ms);
    failure(format!("this cluster is being restored from {} as of {time}: to continue, {advice}", origin.location))
}

async fn check_cluster(catalog: &Catalog, archive: &Archive, plan: &Plan) -> Result<(), ArchiveError> {
    let (region, account_id) = (&plan.snapshot.region, &plan.snapshot.account_id);
    if catalog.identity().is_none_or(|own| own.region != *region || own.account_id != *account_id) {
        return failure(format!(
            "the backup is of another region or account, so the ARNs in its policies would not match, not even in Deny \
             statements. Start a new cluster with --region {region} --account-id {account_id}"
        ));
    }
    independent_steps(&plan.snapshot, catalog)?;
    if plan.snapshot.tables.iter().any(|table| table.recovery_days.is_some() || table.schedule.is_some()) {
        archive.check().await?;
    }
    Ok(())
}

fn independent_steps(snapshot: &Snapshot, catalog: &Catalog) -> Result<Vec<Step>, ArchiveError> {
    snapshot.independent.steps(catalog).or_else(|key| {
        failure(format!("this version cannot read the {key} in the backup. Restore with the version that wrote it"))
    })
}

struct Restorer<'a> {
    node: &'a Arc<Node>,
    store: Store,
    objects: &'a ObjectStore,
    location: &'a str,
    plan: &'a Plan,
    output: &'a Output,
    /// Whether a table, scanned file or object that cannot be read counts as missing instead of failing the restore.
    may_skip: bool,
    skipped: AtomicU64,
}

impl Restorer<'_> {
    async fn change(&self, change: Change) -> Result<Outcome, ArchiveError> {
        Ok(self.node.change(change, self.node.deadline(CATALOG_TIMEOUT)).await?)
    }

    /// Reports a step that has failed for its own reasons, and returns the number of failures: 0 or 1. Returns any
    /// other error, because it would also fail the remaining steps.
    async fn count_failure(&self, part: String, result: Result<(), ArchiveError>) -> Result<u64, ArchiveError> {
        match result {
            Ok(()) => Ok(0),
            Err(error) if error.is_permanent() || matches!(error, ArchiveError::Catalog(ChangeError::Refused(_))) => {
                tracing::warn!(%part, %error, "cannot restore a part of the cluster");
                self.output.line(format!("failed: {part}: {error}")).await;
                Ok(1)
            }
            Err(error) => Err(error),
        }
    }

    /// Like [`count_failure`](Self::count_failure), for a part that counts as missing if the restore may skip it.
    async fn skip_or_count_failure(&self, part: String, error: ArchiveError) -> Result<u64, ArchiveError> {
        if !(error.is_permanent() && self.may_skip) {
            return self.count_failure(part, Err(error)).await;
        }
        self.skipped.fetch_add(1, Ordering::Relaxed);
        self.output.line(format!("missing: {part}: {error}")).await;
        Ok(0)
    }

    fn check_not_cancelled(&self) -> Result<Arc<Catalog>, ArchiveError> {
        let catalog = self.node.catalog();
        match catalog.section::<ClusterBackup>().restore {
            Some(_) => Ok(catalog),
            None => failure("the restore was cancelled".to_owned()),
        }
    }

    /// Runs all steps, and returns how many have failed.
    async fn restore(&self) -> Result<u64, ArchiveError> {
        // Until the first adoption, a function whose role is missing has unrestricted access.
        self.change(IamChange::Adopt { function_roles: Vec::new(), random: 0 }.into()).await?;
        let (snapshot, mut failed) = (&self.plan.snapshot, 0);
        let mut tables = Vec::new();
        for settings in &snapshot.tables {
            if let Some(source) = self.plan.tables.get(&settings.description.name) {
                tables.push(self.restore_table(settings, source));
            }
        }
        let mut tables = stream::iter(tables).buffer_unordered(CONCURRENT_TABLES_MAX);
        while let Some(failures) = tables.next().await {
            failed += failures?;
        }
        // Policies name the new ARNs of streams, and a stream needs its policy before anybody gets a key.
        if failed > 0 {
            return Ok(failed);
        }
        for (name, change) in replay::missing_dax_resources(&self.node.catalog(), snapshot) {
            failed += self.count_failure(format!("DAX resource {name}"), self.change(change).await.map(drop)).await?;
        }
        if let Some(key_id) = &self.plan.key_id {
            failed += self.restore_layers(key_id).await?;
            for settings in &snapshot.functions {
                if code_of(&settings.function).iter().any(|code| self.plan.lacks(code)) {
                    continue;
                }
                let part = format!("function {}", settings.function.name);
                self.output.progress(part.clone()).await;
                failed += self.count_failure(part, self.restore_function(settings, key_id).await).await?;
            }
        }
        failed += self.restore_event_resources().await?;
        let entities = replay::missing_entities(&self.node.catalog(), snapshot, self.plan.key_id.is_some())
            .map_err(|_| ArchiveError::Lost("cannot put the new stream ARNs into the policies".to_owned()))?;
        for entity in entities {
            check_keys_are_not_shared(&self.node.catalog()).map_err(ArchiveError::Lost)?;
            let part = entity.meta().arn.clone();
            self.output.progress(part.clone()).await;
            let result = self.change(ClusterBackupChange::RestoreEntity(entity).into()).await.map(drop);
            // Stop at the first failure, because a user would otherwise escape the Deny statements of a missing group.
            if self.count_failure(part, result).await? > 0 {
                return Ok(failed + 1);
            }
        }
        // Users and objects come before their pools and buckets, so that no client takes a name or a key first.
        let failed_items = self.restore_items().await?;
        if failed_items > 0 {
            return Ok(failed + failed_items);
        }
        // State machines and APIs come after IAM, because they serve requests at once and need their roles.
        let mut steps = independent_steps(snapshot, &self.node.catalog())?;
        steps.extend(snapshot.user_pools.steps(&self.node.catalog()));
        steps.extend(snapshot.apis.steps(&self.node.catalog()));
        // A bucket with notification rules comes after everything that its events can reach.
        let with_rules = self.own_bucket_steps().await?;
        steps.retain(|step| with_rules.iter().all(|bucket| bucket.resource != step.resource));
        steps.extend(with_rules);
        failed += self.apply_steps(steps).await?;
        // Schedules come after IAM, so that clients do not wait for a million of them.
        Ok(failed + self.restore_schedules().await?)
    }

    async fn restore_table(&self, settings: &TableSettings, source: &TableSource) -> Result<u64, ArchiveError> {
        let (name, result) = (&settings.description.name, self.complete_table(settings, source).await);
        if result.is_ok() {
            let origin = match source.is_backup {
                true => "from its backup",
                false if source.at_ms < self.plan.at_ms => "with its last archived change",
                false => "exactly",
            };
            self.output
                .line(format!("table {name} is restored {origin}, as of {}", text::timestamp(source.at_ms)))
                .await;
        }
        // A table that exists is never skipped, because it may lack a setting such as its stream's policy.
        if let Err(ArchiveError::Lost(reason)) = &result
            && self.may_skip
            && !has_table(&self.node.catalog(), name)
        {
            self.skipped.fetch_add(1, Ordering::Relaxed);
            self.output.line(format!("missing: table {name}: {reason}")).await;
            return Ok(0);
        }
        self.count_failure(format!("table {name}"), result).await
    }

    /// Starts the table's restore unless that has happened, waits for it, and applies the table's settings.
    async fn complete_table(&self, settings: &TableSettings, source: &TableSource) -> Result<(), ArchiveError> {
        let name = settings.description.name.as_str();
        self.wait_while(name, TableStatus::Deleting).await?;
        if self.node.catalog().table(name).is_none() {
            self.change(self.start_table(settings, source)).await?;
        }
        let catalog = self.node.catalog();
        let own = catalog.section::<ClusterBackup>().restore.as_ref().map(|restore| &restore.tables);
        let id = catalog.table(name).map(|table| table.id).filter(|id| own.is_some_and(|own| own.contains(id)));
        let Some(id) = id else { return failure("a client has created a table of that name: delete it".to_owned()) };
        // This wait needs no deadline, because the cluster fails a restore that makes no progress.
        loop {
            let restore = self.node.catalog().archive.restores.get(&id).cloned();
            let Some(restore) = restore else { break };
            if let Some(reason) = &restore.failure {
                return failure(reason.clone());
            }
            self.output.progress(format!("table {name}: {}", text::counted(restore.progress.items, "items"))).await;
            let has_ended = |catalog: &Catalog| catalog.archive.restore(id).is_none();
            self.node.wait_for_catalog(has_ended, self.node.deadline(PROGRESS_INTERVAL)).await;
        }
        let mut previous = None;
        loop {
            self.wait_while(name, TableStatus::Creating).await?;
            self.wait_while(name, TableStatus::Updating).await?;
            let catalog = self.node.catalog();
            let table = catalog.table_by_id(id).filter(|table| table.status != TableStatus::Deleting);
            let Some(table) = table else { return failure("the new table was deleted".to_owned()) };
            let Some(change) = replay::next_table_change(&catalog, table, settings) else { return Ok(()) };
            if previous.replace(change.clone()).as_ref() == Some(&change) {
                return failure("one of its settings was changed again during the restore".to_owned());
            }
            self.change(change).await?;
        }
    }

    fn start_table(&self, settings: &TableSettings, source: &TableSource) -> Change {
        let name = &settings.description.name;
        let restore = Restore {
            table_name: name.clone(),
            source: RestoreSource::Manifest { location: Some(self.location.to_owned()), key: source.manifest.clone() },
            source_table_name: name.clone(),
            at_ms: source.at_ms,
            changed_ms: self.node.environment().clock.wall_ms(),
            progress: RestoreProgress::default(),
            failure: None,
        };
        let table = NewTable { layout: source.layout.clone(), ..NewTable::from(replay::table_spec(settings)) };
        let start = RestoreChange::Start { table: Box::new(table), restore: Box::new(restore) };
        ClusterBackupChange::RestoreTable(start).into()
    }

    async fn wait_while(&self, table: &str, status: TableStatus) -> Result<(), ArchiveError> {
        let has_left = |catalog: &Catalog| catalog.table(table).is_none_or(|table| table.status != status);
        if self.node.wait_for_catalog(has_left, self.node.deadline(TABLE_CHANGE_TIMEOUT)).await {
            return Ok(());
        }
        failure(format!("it is still {}: `stator status` shows the reason", status.name()))
    }

    /// Copies a zip file from the archive into the cluster, and returns the start of the upload.
    async fn upload(&self, code: FunctionCode, key_id: &str) -> Result<u64, ArchiveError> {
        let key = code_key(&code, key_id);
        let (_, zip) = files::read(&self.store, self.node.environment(), &key).await?;
        if zip.len() as u64 != code.bytes {
            return failure(format!("{key} has the wrong length"));
        }
        match stored_code(self.node).write(zip, self.node.deadline(CODE_TIMEOUT)).await {
            Ok(uploaded) if uploaded.code == code => Ok(uploaded.uploaded_ms),
            Ok(_) => failure(format!("{key} has the wrong SHA-256")),
            Err(error) => failure(format!("cannot store its code: {error}")),
        }
    }

    async fn restore_layers(&self, key_id: &str) -> Result<u64, ArchiveError> {
        let (layers, mut failed) = (&self.plan.snapshot.layers, 0);
        let names: Vec<String> = layers.names().map(str::to_owned).collect();
        for name in &names {
            let part = format!("layer {name}");
            self.output.progress(part.clone()).await;
            failed += self.count_failure(part, self.restore_layer(name, key_id).await).await?;
        }
        Ok(failed)
    }

    async fn restore_layer(&self, name: &str, key_id: &str) -> Result<(), ArchiveError> {
        let layers = &self.plan.snapshot.layers;
        let last_version = layers.last_version(name);
        let change =
            |version| Change::from(ClusterBackupChange::RestoreLayer { name: name.to_owned(), last_version, version });
        self.change(change(None)).await?;
        let versions: Vec<Arc<LayerVersion>> = layers.versions(name).cloned().collect();
        for version in versions {
            if self.node.catalog().layers().get(name, version.number).is_none() && !self.plan.lacks(&version.code) {
                let uploaded_ms = self.upload(version.code, key_id).await?;
                self.change(change(Some((version, uploaded_ms)))).await?;
            }
        }
        Ok(())
    }

    async fn restore_function(&self, settings: &FunctionSettings, key_id: &str) -> Result<(), ArchiveError> {
        let function = settings.function.clone();
        let known = self.node.catalog().functions().get(&function.name).map(|known| known.latest.revision);
        match known {
            Some(revision) if revision == function.latest.revision => {}
            Some(_) => return failure("a client has created or changed a function of that name: delete it".to_owned()),
            None => {
                let mut uploaded_ms = u64::MAX;
                for code in code_of(&function) {
                    uploaded_ms = uploaded_ms.min(self.upload(code, key_id).await?);
                }
                self.change(ClusterBackupChange::RestoreFunction { function, uploaded_ms }.into()).await?;
            }
        }
        for change in replay::function_changes(settings) {
            self.change(change).await?;
        }
        Ok(())
    }

    async fn print_summary(&self) {
        for line in summary(&self.node.catalog(), self.plan) {
            self.output.line(line).await;
        }
    }
}
