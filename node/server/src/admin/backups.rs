//! `stator backup`, `stator restore` and `stator archive`, as the node answers them.

mod clocks;
pub(super) mod health;
mod restores;

use super::{Administration, CHANGE_MAX, refused};
use crate::show;
use futures::{StreamExt, stream};
use stator_api::error_table::BackupError;
use stator_backups::ArchiveError;
use stator_catalog::{
    Catalog, JobId, TableDescription,
    archive::{ArchiveChange, ArchiveRefusal, BACKUPS_MAX, Backup, BackupChange, BackupKind, BackupState, DAY_MS},
};
use stator_partition::archive::{CopyProgress, ShowArchive};
use stator_proto::backups::{
    self as calls, BackupRequest, BeginDrillRequest, CancelRestoreRequest, CompareDrillRequest, Comparison,
    CreateBackupRequest, DescribeRestoreRequest, Empty, EndDrillRequest, ListBackupsReply, ListBackupsRequest,
    Progress, Restore, RestoreTableRequest, Schedule, ScheduleBackupsRequest, Skew, Window, backup, backups_server,
};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Tables whose windows are asked for at once.
const WINDOWS_AT_ONCE: usize = 16;
/// One schedule leaves room for the backups of others.
const SCHEDULED_MAX: u64 = BACKUPS_MAX as u64 / 5;

/// Of a new schedule that says nothing else.
const EVERY_AND_KEEP_MS: (u64, u64) = (DAY_MS, 30 * DAY_MS);

/// Why a restore was given up that has not failed.
const CANCELLED: &str = "an operator has cancelled it";

pub(super) struct Backups(pub Arc<Administration>);

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl backups_server::Backups for Backups {
    async fn create_backup(&self, request: Request<CreateBackupRequest>) -> Answer<calls::Backup> {
        let CreateBackupRequest { table, name } = request.into_inner();
        let backup = self.0.archive.create_backup(checked(&table)?, checked(&name)?).await.map_err(failed)?;
        Ok(Response::new(shown(&self.0.node.catalog(), &backup)))
    }

    async fn describe_backup(&self, request: Request<BackupRequest>) -> Answer<calls::Backup> {
        let catalog = self.catalog().await;
        let backup = backup_named(&catalog, &request.into_inner().id)?;
        let mut shown = shown(&catalog, backup);
        if backup.state == BackupState::Creating {
            (shown.progress, shown.trouble) =
                tokio::join!(self.copied(&catalog, backup), health::backup_trouble(&self.0));
        }
        Ok(Response::new(shown))
    }

    async fn delete_backup(&self, request: Request<BackupRequest>) -> Answer<calls::Backup> {
        let catalog = self.catalog().await;
        let backup = backup_named(&catalog, &request.into_inner().id)?;
        // Clients cannot delete that of a deleted table. An operator has to: while it is there, a lost archive cannot be replaced.
        let is_guarded = backup.kind == BackupKind::System && backup.state == BackupState::Available;
        let change = if is_guarded { BackupChange::Expire { now_ms: u64::MAX } } else { BackupChange::Delete };
        self.0.change(ArchiveChange::Backup(backup.id, change).into()).await?;
        if self.0.node.catalog().archive.backup(backup.id).is_some() {
            return Err(Status::failed_precondition(ArchiveRefusal::BackupInUse.to_string()));
        }
        Ok(Response::new(shown(&catalog, backup)))
    }

    async fn list_backups(&self, request: Request<ListBackupsRequest>) -> Answer<ListBackupsReply> {
        let (catalog, wanted) = (self.catalog().await, request.into_inner().table);
        let (inventory, now_ms) = (&catalog.archive, self.0.environment.clock.wall_ms());
        let is_wanted = |table: &str| wanted.as_ref().is_none_or(|wanted| wanted == table);
        let backups = inventory.backups.values().filter(|one| one.state != BackupState::Deleted);
        let backups = backups.filter(|one| is_wanted(&one.table.name)).map(|one| shown(&catalog, one)).collect();
        let schedules = inventory.schedules.iter().filter(|(table, _)| is_wanted(table)).map(|(table, one)| Schedule {
            table: table.clone(),
            every_ms: one.every_ms,
            keep_ms: one.keep_ms,
            late_ms: inventory.late_ms(table, now_ms),
        });
        let schedules = schedules.collect();
        let tables = inventory.recovery_days.keys().filter_map(|table| catalog.table_by_id(*table));
        let windows: Vec<_> = tables.filter(|table| is_wanted(&table.name)).map(|table| self.window(table)).collect();
        let windows: Vec<_> = stream::iter(windows).buffered(WINDOWS_AT_ONCE).collect().await;
        Ok(Response::new(ListBackupsReply { backups, windows: windows.into_iter().flatten().collect(), schedules }))
    }

    async fn schedule_backups(&self, request: Request<ScheduleBackupsRequest>) -> Answer<Schedule> {
        let ScheduleBackupsRequest { table, every_ms, keep_ms } = request.into_inner();
        checked(&table)?;
        let before = self.catalog().await.archive.schedules.get(&table).map(|one| (one.every_ms, one.keep_ms));
        let kept = before.unwrap_or(EVERY_AND_KEEP_MS);
        let (every_ms, keep_ms) = (every_ms.unwrap_or(kept.0), keep_ms.unwrap_or(kept.1));
        match keep_ms.checked_div(every_ms) {
            None if before.is_some() => {}
            None => return Err(Status::not_found(format!("the table {table} has no schedule"))),
            Some(1..=SCHEDULED_MAX) => self.0.archive.check().await.map_err(failed)?,
            Some(count) => return Err(Status::invalid_argument(schedule_advice(every_ms, keep_ms, count))),
        }
        let every_and_keep_ms = (every_ms > 0).then_some((every_ms, keep_ms));
        self.0.change(ArchiveChange::Schedule { table: table.clone(), every_and_keep_ms }.into()).await?;
        Ok(Response::new(Schedule { table, every_ms, keep_ms, late_ms: 0 }))
    }

    async fn restore_table(&self, request: Request<RestoreTableRequest>) -> Answer<Restore> {
        self.restore(request.into_inner()).await.map(Response::new)
    }

    async fn describe_restore(&self, request: Request<DescribeRestoreRequest>) -> Answer<Restore> {
        Ok(Response::new(self.restore_of(request.into_inner().table_id).await))
    }

    async fn cancel_restore(&self, request: Request<CancelRestoreRequest>) -> Answer<Empty> {
        self.cancel(&request.into_inner().target).await.map(|()| Response::new(Empty {}))
    }

    async fn begin_drill(&self, request: Request<BeginDrillRequest>) -> Answer<Restore> {
        self.drill(request.into_inner()).await.map(Response::new)
    }

    async fn compare_drill(&self, request: Request<CompareDrillRequest>) -> Answer<Comparison> {
        self.compare(request.into_inner()).await.map(Response::new)
    }

    async fn end_drill(&self, request: Request<EndDrillRequest>) -> Answer<Empty> {
        self.delete_drilled(&request.into_inner().table).await.map(|()| Response::new(Empty {}))
    }
}

impl Backups {
    async fn catalog(&self) -> Arc<Catalog> {
        self.0.node.newest_catalog(self.0.node.deadline(CHANGE_MAX)).await
    }

    async fn window(&self, table: &TableDescription) -> Option<Window> {
        let window = self.0.archive.window(table.id).await?;
        let (earliest_ms, latest_ms) = (window.earliest_ms, window.latest_ms);
        let catalog = self.0.node.catalog();
        let skews = catalog.archive_clocks.skews_of(table.id).iter().filter(|skew| skew.until_ms > earliest_ms);
        let skews = skews.map(|skew| Skew { from_ms: skew.from_ms, until_ms: skew.until_ms }).collect();
        Some(Window { table: table.name.clone(), days: window.days.into(), earliest_ms, latest_ms, skews })
    }

    /// How far a backup's copy is. Items are spread evenly over the tokens, so the last key of each partition tells its share.
    async fn copied(&self, catalog: &Catalog, backup: &Backup) -> Option<Progress> {
        let statuses = self.0.archive.ask_all(backup.table.id, &ShowArchive).await.ok()?;
        let (mut copied, mut all, mut bytes) = (0.0, 0.0, 0);
        for (partition, status) in catalog.routing().partitions(backup.table.id).zip(statuses) {
            let (cursor, first, last) =
                (status.chains.get(&backup.chain)?, partition.tokens.first.0, partition.tokens.last.0);
            let token = match &cursor.copy {
                CopyProgress::UpTo(key) => key.first_chunk().map_or(first, |token| u64::from_be_bytes(*token)),
                CopyProgress::Done { .. } => last,
            };
            copied += status.items as f64 * token.saturating_sub(first) as f64 / (last - first).max(1) as f64;
            all += status.items as f64;
            bytes += cursor.files.iter().map(|file| file.bytes).sum::<u64>();
        }
        let bytes_expected = if copied >= 1.0 { (bytes as f64 * all / copied) as u64 } else { 0 };
        Some(Progress { items: copied as u64, bytes, bytes_expected })
    }
}

/// Why a schedule that would keep `count` backups is refused.
fn schedule_advice(every_ms: u64, keep_ms: u64, count: u64) -> String {
    let (every, keep) = (show::duration(every_ms), show::duration(keep_ms));
    if count == 0 {
        return format!("--keep ({keep}) must be at least as long as --every ({every})");
    }
    format!(
        "a backup every {every}, each kept for {keep}, makes {} backups, and a schedule may keep at most {}. Raise \
         --every or lower --keep. To restore any second, enable point-in-time recovery instead",
        show::count(count),
        show::count(SCHEDULED_MAX)
    )
}

fn shown(catalog: &Catalog, backup: &Backup) -> calls::Backup {
    let (status, failure) = match &backup.state {
        BackupState::Creating => (backup::Status::Creating, String::new()),
        BackupState::Available => (backup::Status::Available, String::new()),
        BackupState::Failed(reason) => (backup::Status::Failed, reason.clone()),
        BackupState::Deleted => (backup::Status::Failed, "it was deleted".to_owned()),
    };
    let key = catalog.archive.chain(backup.table.id, backup.chain).and_then(|chain| chain.key.as_ref());
    let moment = backup.moment.unwrap_or_default();
    calls::Backup {
        id: backup.id.to_string(),
        table: backup.table.name.clone(),
        name: backup.name.clone(),
        kind: kind_name(backup.kind).to_owned(),
        status: status.into(),
        failure,
        at_ms: backup.moment.map(|moment| moment.at_ms),
        items: moment.items,
        bytes: moment.bytes,
        expires_ms: backup.expires_ms,
        key_id: key.map(|key| key.key_id.clone()).unwrap_or_default(),
        progress: None,
        trouble: String::new(),
    }
}

pub fn kind_name(kind: BackupKind) -> &'static str {
    match kind {
        BackupKind::User => "user",
        BackupKind::System => "system",
        BackupKind::Scheduled => "scheduled",
    }
}

fn backup_named<'a>(catalog: &'a Catalog, id: &str) -> Result<&'a Arc<Backup>, Status> {
    let missing = || Status::not_found(format!("there is no backup {id}: `stator backup list` shows their ids"));
    id.parse::<JobId>().ok().and_then(|id| catalog.archive.backup(id)).ok_or_else(missing)
}

/// The name of a table or a backup, as DynamoDB takes them.
fn checked(name: &str) -> Result<&str, Status> {
    if (3..=255).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
    {
        return Ok(name);
    }
    Err(Status::invalid_argument(format!("{name:?} is not a valid name: use 3 to 255 letters, digits, _, . or -")))
}

fn failed(error: ArchiveError) -> Status {
    match &error {
        ArchiveError::Catalog(error) => refused(error),
        ArchiveError::NotYet(_) | ArchiveError::Partition(_) => Status::unavailable(error.to_string()),
        ArchiveError::ClockSkew { from_ms, until_ms } => Status::out_of_range(format!(
            "{}. --ignore-clock-skew restores it anyway, possibly without some writes",
            BackupError::skew_text(*from_ms, *until_ms)
        )),
        ArchiveError::Ambiguous { table, candidates } => {
            Status::failed_precondition(crate::show::histories(table, candidates))
        }
        _ => Status::failed_precondition(error.to_string()),
    }
}
