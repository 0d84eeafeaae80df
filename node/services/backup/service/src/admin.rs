//! Admin calls behind `stator backup`, `stator restore`, `stator archive` and `stator export`.

mod clocks;
pub mod export;
pub mod health;
mod restores;
pub mod tables;

use crate::{Archive, ArchiveError, resizes::ask_routed};
use futures::{StreamExt, stream};
use stator_backup_model::api::BackupError;
use stator_catalog::{
    Catalog, JobId, TableDescription,
    archive::{ArchiveChange, ArchiveRefusal, BACKUPS_MAX, Backup, BackupChange, BackupKind, BackupState, DAY_MS},
};
use stator_cluster::{
    Node,
    admin::{RpcResult, change_catalog, change_error_status, newest_catalog, text},
};
use stator_commands::archive::{BaseSnapshotProgress, DescribeArchive};
use stator_environment::BoxFuture;
use stator_proto::backups::{
    self as calls, BackupRequest, CancelRestoreRequest, CompareTestRestoreRequest, Comparison, CreateBackupRequest,
    DescribeRestoreRequest, Empty, EndTestRestoreRequest, ListBackupsReply, ListBackupsRequest, Progress, Restore,
    RestoreTableRequest, Schedule, ScheduleBackupsRequest, Skew, StartTestRestoreRequest, Window, backup,
    backups_server,
};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Maximum number of tables whose recovery windows are fetched concurrently.
const CONCURRENT_WINDOWS_MAX: usize = 16;
/// Maximum number of backups that one schedule may keep, so that it cannot use up the cluster's limit.
const SCHEDULED_MAX: u64 = BACKUPS_MAX as u64 / 5;

/// Default interval and retention of a new backup schedule, in milliseconds.
const DEFAULT_SCHEDULE_MS: (u64, u64) = (DAY_MS, 30 * DAY_MS);

/// The failure reason of a cancelled restore. The catalog stores this text and it is compared later, so never edit it.
const CANCELLED: &str = "an operator has cancelled it";

/// The `Backups` gRPC service of a node.
pub struct Backups {
    pub node: Arc<Node>,
    pub archive: Arc<Archive>,
    /// Collects the recent archive errors of all live nodes.
    pub archive_failures: Box<dyn Fn() -> BoxFuture<'static, Vec<String>> + Send + Sync>,
}

#[tonic::async_trait]
impl backups_server::Backups for Backups {
    async fn create_backup(&self, request: Request<CreateBackupRequest>) -> RpcResult<calls::Backup> {
        let CreateBackupRequest { table, name } = request.into_inner();
        let backup = self
            .archive
            .create_backup(validate_name(&table)?, validate_name(&name)?)
            .await
            .map_err(archive_error_status)?;
        Ok(Response::new(backup_to_proto(&self.node.catalog(), &backup)))
    }

    async fn describe_backup(&self, request: Request<BackupRequest>) -> RpcResult<calls::Backup> {
        let catalog = self.catalog().await;
        let backup = backup_named(&catalog, &request.into_inner().id)?;
        let mut reply = backup_to_proto(&catalog, backup);
        if backup.state == BackupState::Creating {
            (reply.progress, reply.last_error) =
                tokio::join!(self.snapshot_progress(backup), health::backup_blockers(self));
        }
        Ok(Response::new(reply))
    }

    async fn delete_backup(&self, request: Request<BackupRequest>) -> RpcResult<calls::Backup> {
        let catalog = self.catalog().await;
        let backup = backup_named(&catalog, &request.into_inner().id)?;
        // DynamoDB clients cannot delete the backup that was made automatically when a table was deleted. An operator
        // must be able to, because a lost archive cannot be replaced while that backup exists.
        let is_guarded = backup.kind == BackupKind::System && backup.state == BackupState::Available;
        let change = if is_guarded { BackupChange::Expire { now_ms: u64::MAX } } else { BackupChange::Delete };
        change_catalog(&self.node, ArchiveChange::Backup(backup.id, change).into()).await?;
        if self.node.catalog().archive.backup(backup.id).is_some() {
            return Err(Status::failed_precondition(ArchiveRefusal::BackupInUse.to_string()));
        }
        Ok(Response::new(backup_to_proto(&catalog, backup)))
    }

    async fn list_backups(&self, request: Request<ListBackupsRequest>) -> RpcResult<ListBackupsReply> {
        let (catalog, table_filter) = (self.catalog().await, request.into_inner().table);
        let (inventory, now_ms) = (&catalog.archive, self.node.environment().clock.wall_ms());
        let matches_filter = |table: &str| table_filter.as_ref().is_none_or(|table_filter| table_filter == table);
        let backups = inventory.backups.values().filter(|one| one.state != BackupState::Deleted);
        let backups =
            backups.filter(|one| matches_filter(&one.table.name)).map(|one| backup_to_proto(&catalog, one)).collect();
        let scheduled = inventory.schedules.keys().filter(|table| matches_filter(table));
        let schedules = scheduled.filter_map(|table| schedule_to_proto(&catalog, table, now_ms)).collect();
        let tables = inventory.recovery_days.keys().filter_map(|table| catalog.table_by_id(*table));
        let windows: Vec<_> =
            tables.filter(|table| matches_filter(&table.name)).map(|table| self.window(table)).collect();
        let windows: Vec<_> = stream::iter(windows).buffered(CONCURRENT_WINDOWS_MAX).collect().await;
        Ok(Response::new(ListBackupsReply { backups, windows: windows.into_iter().flatten().collect(), schedules }))
    }

    async fn schedule_backups(&self, request: Request<ScheduleBackupsRequest>) -> RpcResult<Schedule> {
        let ScheduleBackupsRequest { table, interval_ms, keep_ms } = request.into_inner();
        validate_name(&table)?;
        let before = self.catalog().await.archive.schedules.get(&table).map(|one| (one.interval_ms, one.retention_ms));
        let kept = before.unwrap_or(DEFAULT_SCHEDULE_MS);
        let (interval_ms, keep_ms) = (interval_ms.unwrap_or(kept.0), keep_ms.unwrap_or(kept.1));
        match keep_ms.checked_div(interval_ms) {
            None if before.is_some() => {}
            None => return Err(Status::not_found(format!("table {table} has no backup schedule"))),
            Some(1..=SCHEDULED_MAX) => self.archive.check().await.map_err(archive_error_status)?,
            Some(count) => return Err(Status::invalid_argument(schedule_advice(interval_ms, keep_ms, count))),
        }
        let interval_and_retention_ms = (interval_ms > 0).then_some((interval_ms, keep_ms));
        change_catalog(&self.node, ArchiveChange::Schedule { table: table.clone(), interval_and_retention_ms }.into())
            .await?;
        Ok(Response::new(Schedule { table, interval_ms, keep_ms, overdue_ms: 0 }))
    }

    async fn restore_table(&self, request: Request<RestoreTableRequest>) -> RpcResult<Restore> {
        self.restore(request.into_inner()).await.map(Response::new)
    }

    async fn describe_restore(&self, request: Request<DescribeRestoreRequest>) -> RpcResult<Restore> {
        Ok(Response::new(self.restore_status(request.into_inner().table_id).await))
    }

    async fn cancel_restore(&self, request: Request<CancelRestoreRequest>) -> RpcResult<Empty> {
        self.cancel(&request.into_inner().target).await.map(|()| Response::new(Empty {}))
    }

    async fn start_test_restore(&self, request: Request<StartTestRestoreRequest>) -> RpcResult<Restore> {
        self.create_test_restore_table(request.into_inner()).await.map(Response::new)
    }

    async fn compare_test_restore(&self, request: Request<CompareTestRestoreRequest>) -> RpcResult<Comparison> {
        self.compare(request.into_inner()).await.map(Response::new)
    }

    async fn end_test_restore(&self, request: Request<EndTestRestoreRequest>) -> RpcResult<Empty> {
        self.delete_test_restore_table(&request.into_inner().table).await.map(|()| Response::new(Empty {}))
    }
}

impl Backups {
    async fn catalog(&self) -> Arc<Catalog> {
        newest_catalog(&self.node).await
    }

    async fn window(&self, table: &TableDescription) -> Option<Window> {
        let window = self.archive.window(table.id).await?;
        let (earliest_ms, latest_ms) = (window.earliest_ms, window.latest_ms);
        let catalog = self.node.catalog();
        let skews = catalog.archive_clocks.skews_of(table.id).iter().filter(|skew| skew.until_ms > earliest_ms);
        let skews = skews.map(|skew| Skew { from_ms: skew.from_ms, until_ms: skew.until_ms }).collect();
        Some(Window { table: table.name.clone(), days: window.days.into(), earliest_ms, latest_ms, skews })
    }

    /// Estimates the progress of a backup's base snapshot. Items are copied in order of key hash and hashes are evenly
    /// distributed, so the last key copied from a partition gives the fraction that is done.
    async fn snapshot_progress(&self, backup: &Backup) -> Option<Progress> {
        let (_, statuses) = ask_routed(&self.archive, backup.table.id, &DescribeArchive, None).await.ok()?;
        let (mut copied, mut all, mut bytes) = (0.0, 0.0, 0);
        for (partition, status) in statuses {
            let (cursor, first, last) =
                (status.chains.get(&backup.chain)?, partition.span.first.token().0, partition.span.last.token().0);
            let token = match &cursor.base_snapshot {
                BaseSnapshotProgress::UpTo(key) => key.first_chunk().map_or(first, |token| u64::from_be_bytes(*token)),
                BaseSnapshotProgress::Done { .. } => last,
            };
            copied += status.items as f64 * token.saturating_sub(first) as f64 / (last - first).max(1) as f64;
            all += status.items as f64;
            bytes += cursor.files.iter().map(|file| file.bytes).sum::<u64>();
        }
        let bytes_expected = if copied >= 1.0 { (bytes as f64 * all / copied) as u64 } else { 0 };
        Some(Progress { items: copied as u64, bytes, bytes_expected })
    }
}

/// Returns the error message for a backup schedule that would keep an invalid number of backups, `count`: zero or too
/// many.
fn schedule_advice(interval_ms: u64, keep_ms: u64, count: u64) -> String {
    let (every, keep) = (text::duration(interval_ms), text::duration(keep_ms));
    if count == 0 {
        return format!("--keep ({keep}) must be at least as long as --every ({every})");
    }
    format!(
        "a backup every {every}, each kept for {keep}, adds up to {} backups, but a schedule may keep at most {}. \
         Raise --every or lower --keep. To restore to any point in time, enable point-in-time recovery instead",
        text::count(count),
        text::count(SCHEDULED_MAX)
    )
}

fn schedule_to_proto(catalog: &Catalog, table: &str, now_ms: u64) -> Option<Schedule> {
    catalog.archive.schedules.get(table).map(|schedule| Schedule {
        table: table.to_owned(),
        interval_ms: schedule.interval_ms,
        keep_ms: schedule.retention_ms,
        overdue_ms: catalog.archive.overdue_ms(table, now_ms),
    })
}

fn backup_to_proto(catalog: &Catalog, backup: &Backup) -> calls::Backup {
    let (status, failure) = match &backup.state {
        BackupState::Creating => (backup::Status::Creating, String::new()),
        BackupState::Available => (backup::Status::Available, String::new()),
        BackupState::Failed(reason) => (backup::Status::Failed, reason.clone()),
        BackupState::Deleted => (backup::Status::Failed, "the backup was deleted".to_owned()),
    };
    let key = catalog.archive.chain(backup.table.id, backup.chain).and_then(|chain| chain.key.as_ref());
    let point_in_time = backup.point_in_time.unwrap_or_default();
    calls::Backup {
        id: backup.id.to_string(),
        table: backup.table.name.clone(),
        name: backup.name.clone(),
        kind: kind_name(backup.kind).to_owned(),
        status: status.into(),
        failure,
        at_ms: backup.point_in_time.map(|point_in_time| point_in_time.at_ms),
        items: point_in_time.items,
        bytes: point_in_time.bytes,
        expires_ms: backup.expires_ms,
        key_id: key.map(|key| key.key_id.clone()).unwrap_or_default(),
        progress: None,
        last_error: String::new(),
    }
}

/// Returns the name of a backup kind, as the CLI prints it.
pub fn kind_name(kind: BackupKind) -> &'static str {
    match kind {
        BackupKind::User => "user",
        BackupKind::System => "system",
        BackupKind::Scheduled => "scheduled",
    }
}

fn backup_named<'a>(catalog: &'a Catalog, id: &str) -> Result<&'a Arc<Backup>, Status> {
    let missing =
        || Status::not_found(format!("backup {id} does not exist: `stator backup list` shows the backup ids"));
    id.parse::<JobId>().ok().and_then(|id| catalog.archive.backup(id)).ok_or_else(missing)
}

/// Checks that `name` is a valid DynamoDB table or backup name, and returns it.
fn validate_name(name: &str) -> Result<&str, Status> {
    if (3..=255).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
    {
        return Ok(name);
    }
    Err(Status::invalid_argument(format!("{name:?} is not a valid name: use 3 to 255 letters, digits, _, . or -")))
}

fn archive_error_status(error: ArchiveError) -> Status {
    match &error {
        ArchiveError::Catalog(error) => change_error_status(error),
        ArchiveError::NotYet(_) | ArchiveError::Partition(_) => Status::unavailable(error.to_string()),
        ArchiveError::ClockSkew { from_ms, until_ms } => Status::out_of_range(format!(
            "{}. --ignore-clock-skew restores it anyway, possibly without some writes",
            BackupError::skew_text(*from_ms, *until_ms)
        )),
        ArchiveError::Ambiguous { table, candidates } => {
            Status::failed_precondition(ambiguous_history_message(table, candidates))
        }
        _ => Status::failed_precondition(error.to_string()),
    }
}

/// Returns the error message for an archive that holds diverged histories of a table. The message lists the CLI options
/// that select one of the backup chains in `chains`.
pub fn ambiguous_history_message(table: &str, chains: &[crate::ChainSpan]) -> String {
    // List only some of the backup chains, because the error message must fit into a gRPC header.
    const LISTED_MAX: usize = 5;
    let mut lines = vec![format!(
        "the archive has more than one history of the table {table}: a cluster has run on older data, or a clock was \
         wrong. Choose one by adding its option to `stator archive restore`:"
    )];
    for (is_diverged, note) in
        [(true, ", diverged: the cluster that ran on older data lacked part of this chain"), (false, "")]
    {
        let mut group: Vec<_> = chains.iter().filter(|span| span.is_diverged == is_diverged).collect();
        group.sort_by_key(|span| std::cmp::Reverse(span.until_ms));
        lines.extend(group.iter().take(LISTED_MAX).map(|span| {
            format!(
                "  --chain {}  from {} until {}{note}",
                span.chain,
                text::timestamp(span.from_ms),
                text::timestamp(span.until_ms)
            )
        }));
        if group.len() > LISTED_MAX {
            lines.push(format!("  and {} earlier ones, which `stator archive list` shows", group.len() - LISTED_MAX));
        }
    }
    lines.push("See docs/operations/backups.md#choose-a-history".to_owned());
    lines.join("\n")
}
