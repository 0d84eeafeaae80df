//! Describes the backup settings and the restore of one table, for the web console.

use super::{Backups, health::archive_location, schedule_to_proto};
use stator_proto::console::{DescribeTableBackupsReply, DescribeTableRestoreReply};
use tonic::Status;

/// Returns a table's point-in-time recovery window and backup schedule.
///
/// # Errors
/// `NOT_FOUND` if the table does not exist.
pub async fn describe_backups(backups: &Backups, name: &str) -> Result<DescribeTableBackupsReply, Status> {
    let catalog = backups.catalog().await;
    let table = catalog.table(name).ok_or_else(|| no_such_table(name))?;
    let window = backups.window(table).await;
    let now_ms = backups.node.environment().clock.wall_ms();
    Ok(DescribeTableBackupsReply {
        has_archive: archive_location(&backups.archive, &catalog).is_some(),
        window,
        schedule: schedule_to_proto(&catalog, name, now_ms),
        now_ms,
    })
}

/// Returns the running or failed restore into the table `name`. The catalog keeps no record of a finished restore.
///
/// # Errors
/// `NOT_FOUND` if there is neither such a table nor a failed restore into it.
pub async fn describe_restore(backups: &Backups, name: &str) -> Result<DescribeTableRestoreReply, Status> {
    let catalog = backups.catalog().await;
    let restores = &catalog.archive.restores;
    // A failed restore deletes its table, so it can be found only by name.
    let failed = || restores.iter().find(|(_, restore)| restore.table_name == name).map(|(id, _)| *id);
    let id = catalog.table(name).map(|table| table.id).or_else(failed).ok_or_else(|| no_such_table(name))?;
    let restore = if restores.contains_key(&id) { Some(backups.restore_status(id.0).await) } else { None };
    Ok(DescribeTableRestoreReply { restore })
}

fn no_such_table(name: &str) -> Status {
    Status::not_found(format!("table {name} does not exist"))
}
