//! Restores and drills.

use super::{Backups, CANCELLED, backup_named, checked, failed, health};
use crate::{admin::CHANGE_MAX, show};
use stator_backups::{ClockSkews, Wanted};
use stator_catalog::{
    Catalog, Change, TableDescription, TableSpec, TableStatus,
    archive::{ArchiveChange, Backup, BackupState, ChainId, Restore, RestoreChange, RestoreSource, restored_spec},
};
use stator_item::TableId;
use stator_partition::archive::ShowArchive;
use stator_proto::backups::{
    self as calls, BeginDrillRequest, CompareDrillRequest, Comparison, Progress, RestoreTableRequest,
    restore_table_request::Moment,
};
use std::{sync::Arc, time::Duration};
use tonic::Status;

const DRILL_SUFFIX: &str = ".stator-drill";
/// The policy of a drill's table. Clients have no use for it, and must not read there what the source denies them.
const DRILL_POLICY: &str =
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Principal":"*","Action":"dynamodb:*","Resource":"*"}]}"#;
const COMPARE_FOR: Duration = Duration::from_secs(1);

/// What the cluster restores a table from.
enum Source {
    Backup(Arc<Backup>),
    /// Point-in-time recovery; without a time, now.
    Window(Arc<TableDescription>, Option<u64>),
}

impl Source {
    fn table(&self) -> &TableDescription {
        match self {
            Source::Backup(backup) => &backup.table,
            Source::Window(table, _) => table,
        }
    }
}

impl Backups {
    pub(super) async fn restore(&self, request: RestoreTableRequest) -> Result<calls::Restore, Status> {
        let (table, target) = (checked(&request.table)?, checked(&request.target)?);
        let wanted = match request.moment {
            None => Wanted::Latest,
            Some(Moment::Backup(id)) => Wanted::Backup(id),
            Some(Moment::AtMs(at_ms)) => Wanted::At(at_ms),
        };
        let (catalog, chain) = (self.catalog().await, request.chain.map(ChainId));
        if let Some(taken) = catalog.table(target) {
            let wanted = match self.source(&catalog, table, &wanted) {
                Ok(Source::Backup(backup)) if request.archive.is_none() => Wanted::Backup(backup.id.to_string()),
                _ => wanted,
            };
            return match catalog.archive.restore(taken.id) {
                Some(running) if does(running, table, (&wanted, chain), request.archive.as_deref()) => {
                    Ok(shown(taken.id, running))
                }
                Some(running) => Err(Status::already_exists(format!(
                    "{target} is being restored from {}: to follow that restore, use --time {}. Otherwise name a new \
                     table with --to, or add --cancel",
                    running.source_table_name,
                    show::moment(running.at_ms)
                ))),
                None => Err(Status::already_exists(format!(
                    "there is a table {target}: name a new one with --to. To replace it: docs/backups.md#back-under-the-old-name"
                ))),
            };
        }
        let Some(location) = request.archive else {
            let source = self.source(&catalog, table, &wanted)?;
            if let (Source::Window(table, Some(at_ms)), false) = (&source, request.ignore_clock_skew) {
                ClockSkews(&self.0.archive).check_time(table.id, *at_ms).await.map_err(failed)?;
            }
            let is_of_earlier = |backup: &Backup| backup.is_kept() && backup.table.id < source.table().id;
            let earlier = catalog.archive.latest_backup(table, is_of_earlier).filter(|_| wanted == Wanted::Latest);
            let deleted_table_backup = earlier.map(|backup| backup.id.to_string());
            let spec = restored_spec(source.table(), target);
            return Ok(calls::Restore { deleted_table_backup, ..self.begin(source, spec).await? });
        };
        let store = self.0.archive.store_at(Some(&location)).map_err(failed)?;
        let (found, at_ms) = store.find(table, &wanted, chain).await.map_err(failed)?;
        store.chain_key(found.manifest.key.as_ref(), &found.key).map_err(failed)?;
        if matches!(wanted, Wanted::At(_)) && !request.ignore_clock_skew {
            store.check_time(&found.manifest.folder(), at_ms).await.map_err(failed)?;
        }
        let new = (restored_spec(&found.manifest.table, target), found.manifest.parts.len());
        let source = RestoreSource::Manifest { location: Some(location), key: found.key };
        let (made, restore) = self.0.archive.restore((source, table), at_ms, new).await.map_err(failed)?;
        Ok(shown(made.id, &restore))
    }

    fn source(&self, catalog: &Catalog, table: &str, wanted: &Wanted) -> Result<Source, Status> {
        let now_ms = self.0.environment.clock.wall_ms();
        let window =
            catalog.table(table).and_then(|one| Some((one.clone(), catalog.archive.earliest_ms(one.id, now_ms)?)));
        let is_starting = catalog.table(table).is_some_and(|one| catalog.archive.is_recovery_starting(one.id));
        match (wanted, window) {
            (Wanted::Backup(id), _) => match backup_named(catalog, id)? {
                backup if backup.table.name == table => Ok(Source::Backup(backup.clone())),
                backup => Err(Status::invalid_argument(format!("{id} is a backup of the table {}", backup.table.name))),
            },
            (Wanted::At(at_ms), Some((source, from_ms))) if (from_ms..=now_ms).contains(at_ms) => {
                Ok(Source::Window(source, Some(*at_ms)))
            }
            (Wanted::At(_), Some((_, from_ms))) => Err(Status::out_of_range(format!(
                "that time is out of range: {table} can be restored to any time from {} until now, which is {}",
                show::moment(from_ms),
                show::moment(now_ms)
            ))),
            // The latest backup may be weeks old, so it is no substitute for the latest state.
            (Wanted::At(_) | Wanted::Latest, None) if is_starting => Err(Status::unavailable(format!(
                "point-in-time recovery of {table} is starting, and has no time to restore yet: try again shortly, or \
                 name a backup with --backup. `stator status` says if the archive is failing"
            ))),
            (Wanted::At(_), None) => Err(Status::failed_precondition(format!(
                "there is no table {table} with point-in-time recovery: `stator backup list {table}` shows its backups. For \
                 an hour after a deletion, `stator archive restore` still finds earlier times in the files"
            ))),
            (Wanted::Latest, Some((source, _))) => Ok(Source::Window(source, None)),
            (Wanted::Latest, None) => {
                let none = format!("{table} has neither point-in-time recovery nor a backup");
                // Who has just deleted a table does not mean the backup before its last one.
                match catalog.archive.latest_backup(table, Backup::is_kept).ok_or_else(|| Status::not_found(none))? {
                    latest if catalog.table(table).is_some_and(|current| current.id != latest.table.id) => {
                        Err(Status::failed_precondition(format!(
                            "{table} has neither point-in-time recovery nor a backup. An earlier table of that name \
                             was deleted: to restore that one, add --backup {}. `stator backup list {table}` shows \
                             all backups",
                            latest.id
                        )))
                    }
                    latest if latest.state == BackupState::Available => Ok(Source::Backup(latest.clone())),
                    _ => Err(Status::unavailable(format!(
                        "the latest backup of {table} is being made: wait for it, or name another with --backup"
                    ))),
                }
            }
        }
    }

    async fn begin(&self, source: Source, spec: TableSpec) -> Result<calls::Restore, Status> {
        let archive = &self.0.archive;
        let begun = match source {
            Source::Backup(backup) => archive.restore_backup(&backup, spec).await,
            Source::Window(table, at_ms) => archive.restore_to(&table, at_ms, spec).await,
        };
        begun.map(|(made, restore)| shown(made.id, &restore)).map_err(failed)
    }

    pub(super) async fn restore_of(&self, table_id: u64) -> calls::Restore {
        let (catalog, id) = (self.catalog().await, TableId(table_id));
        let ended = calls::Restore { table_id, ..Default::default() };
        match (catalog.archive.restores.get(&id), catalog.table_by_id(id).map(|table| table.status)) {
            (Some(restore), _) => {
                calls::Restore { trouble: health::restore_trouble(&self.0).await, ..shown(id, restore) }
            }
            (None, None | Some(TableStatus::Deleting)) => {
                calls::Restore { failure: "its table was deleted".to_owned(), ..ended }
            }
            (None, Some(TableStatus::Creating)) => ended,
            (None, Some(_)) => {
                let statuses = self.0.archive.ask_all(id, &ShowArchive).await.ok();
                let items = statuses.map(|statuses| statuses.iter().map(|status| status.items).sum());
                let progress = items.map(|items| Progress { items, ..Progress::default() });
                calls::Restore { is_done: true, progress, ..ended }
            }
        }
    }

    pub(super) async fn cancel(&self, target: &str) -> Result<(), Status> {
        let none = || Status::not_found(format!("no table {target} is being restored"));
        let table = self.catalog().await.table(target).map(|table| table.id).ok_or_else(none)?;
        self.0
            .change(ArchiveChange::Restore(RestoreChange::Fail { table, reason: CANCELLED.to_owned() }).into())
            .await?;
        // It may have ended just before, with all items.
        self.0.node.catalog().archive.restores.contains_key(&table).then_some(()).ok_or_else(none)
    }

    pub(super) async fn drill(&self, request: BeginDrillRequest) -> Result<calls::Restore, Status> {
        let (catalog, table) = (self.catalog().await, checked(&request.table)?);
        let source = self.source(&catalog, table, &request.backup.map_or(Wanted::Latest, Wanted::Backup))?;
        if let Source::Backup(backup) = &source
            && catalog.table_by_id(backup.table.id).is_none()
        {
            let text = format!(
                "backup {} is of a table that was deleted: there is nothing to compare it with. Make a new one",
                backup.id
            );
            return Err(Status::failed_precondition(text));
        }
        self.delete_drilled(table).await?;
        let spec = restored_spec(source.table(), &drilled(table));
        self.begin(source, TableSpec { resource_policy: Some(DRILL_POLICY.into()), ..spec }).await
    }

    pub(super) async fn compare(&self, request: CompareDrillRequest) -> Result<Comparison, Status> {
        let CompareDrillRequest { table, table_id, at_ms, after } = request;
        let source = self.0.node.catalog().table(&table).map(|source| source.id);
        let source = source.ok_or_else(|| Status::not_found(format!("there is no table {table}")))?;
        let (clock, tables) = (&self.0.environment.clock, (source, TableId(table_id)));
        let (until, mut after, mut counts) = (clock.elapsed() + COMPARE_FOR, Some(after), Default::default());
        while let Some(key) = after.take_if(|_| clock.elapsed() < until) {
            after = self.0.archive.compare(tables, at_ms, key, &mut counts).await.map_err(failed)?;
        }
        self.0.archive.excuse_late_arrivals(source, at_ms, &mut counts).await.map_err(failed)?;
        let stator_backups::Comparison { equal, written_since, deleted_since, .. } = counts;
        Ok(Comparison { equal, written_since, deleted_since, wrong: counts.wrong(), after })
    }

    /// Returns when the table of a drill is gone.
    pub(super) async fn delete_drilled(&self, table: &str) -> Result<(), Status> {
        let (node, name) = (&self.0.node, drilled(checked(table)?));
        match self.catalog().await.table(&name).map(|table| table.status) {
            None => return Ok(()),
            Some(TableStatus::Creating) => {
                return Err(Status::failed_precondition(format!("{name} is being restored for another drill")));
            }
            Some(TableStatus::Deleting) => {}
            Some(_) => self.0.change(Change::DeleteTable { name: name.clone() }).await?,
        }
        let is_gone = node.catalog_becomes(|catalog| catalog.table(&name).is_none(), node.deadline(CHANGE_MAX)).await;
        if is_gone { Ok(()) } else { Err(Status::unavailable(format!("{name} is still being deleted"))) }
    }
}

/// The name of the table that a drill restores. `table` is ASCII.
fn drilled(table: &str) -> String {
    format!("{}{DRILL_SUFFIX}", &table[..table.len().min(255 - DRILL_SUFFIX.len())])
}

/// Whether a restore that is under way is one that this request could have begun.
fn does(restore: &Restore, table: &str, (wanted, chain): (&Wanted, Option<ChainId>), archive: Option<&str>) -> bool {
    let (location, source) = match &restore.source {
        RestoreSource::Backup(id) => (None, id.to_string()),
        RestoreSource::Chain(..) => (None, String::new()),
        RestoreSource::Manifest { location, key } => (location.as_deref(), key.clone()),
    };
    let has_moment = match wanted {
        // The running restore may be of an older moment than the latest.
        Wanted::Latest => false,
        Wanted::Backup(id) => source.contains(id),
        Wanted::At(at_ms) => restore.at_ms == *at_ms,
    };
    let has_chain = chain.is_none_or(|chain| source.contains(&format!("/{chain}/")));
    restore.source_table_name == table && location == archive && has_moment && has_chain
}

fn shown(table: TableId, restore: &Restore) -> calls::Restore {
    let progress = &restore.progress;
    calls::Restore {
        table_id: table.0,
        target: restore.table_name.clone(),
        at_ms: restore.at_ms,
        progress: Some(Progress {
            items: progress.items,
            bytes: progress.bytes,
            bytes_expected: progress.bytes_expected,
        }),
        failure: restore.failure.clone().unwrap_or_default(),
        ..Default::default()
    }
}
