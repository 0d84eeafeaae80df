//! `stator restore`, `stator archive restore` and `stator archive drill`.

use super::{Client, connect, lost};
use crate::commands::meter::Meter;
use crate::{
    commands::connection::{change_failed, told},
    error::ServerError,
    settings::{Target, archive::ArchivePlace, backups::RestoreSettings},
    show,
};
use stator_proto::backups::{
    BeginDrillRequest, CancelRestoreRequest, CompareDrillRequest, DescribeRestoreRequest, EndDrillRequest, Restore,
    RestoreTableRequest, restore_table_request::Moment,
};

/// `place`: an archive whose files alone are read; else it is what the cluster knows of its own.
pub async fn run(
    place: Option<ArchivePlace>,
    table: String,
    chain: Option<u64>,
    settings: RestoreSettings,
) -> Result<(), ServerError> {
    let RestoreSettings { to, backup, time, ignore_clock_skew, no_wait, cancel, target } = settings;
    let mut node = connect(&target).await?;
    let target = to.unwrap_or_else(|| table.clone());
    if cancel {
        node.cancel_restore(CancelRestoreRequest { target: target.clone() }).await.map_err(change_failed)?;
        show::line(&format!("the restore is cancelled, and {target} is deleted"));
        return Ok(());
    }
    let is_from_files = place.is_some();
    let request = RestoreTableRequest {
        table: table.clone(),
        target,
        moment: backup.map(Moment::Backup).or(time.map(Moment::AtMs)),
        archive: place.map(|place| match place {
            ArchivePlace::Folder(folder) => show::path(&folder),
            ArchivePlace::S3(place) => place.to_string(),
        }),
        ignore_clock_skew,
        chain,
    };
    let restore = node.restore_table(request).await.map_err(change_failed)?.into_inner();
    announce(&table, &restore);
    if !no_wait {
        let then = "`stator status` shows the table, and the same command with the --time above follows it again";
        let items = follow(&mut node, &restore, then).await?;
        let with = items.map(|items| format!(" with {}", show::counted(items, "items"))).unwrap_or_default();
        show::line(&format!(
            "{} is restored{with}. It has no stream, time to live, tags, policy or point-in-time recovery yet",
            restore.target
        ));
        if is_from_files && items == Some(0) {
            show::line(&format!(
                "If {table} was deleted and created again, `stator archive list` shows earlier backups"
            ));
        }
    }
    if let Some(backup) = &restore.deleted_table_backup {
        show::line(&format!(
            "An earlier table named {table} was deleted. To restore that one instead, add --backup {backup}. \
             `stator backup list {table}` shows the backups of all tables of that name"
        ));
    }
    Ok(())
}

fn announce(table: &str, restore: &Restore) {
    show::line(&format!("restoring {table} as it was at {} into {}", show::moment(restore.at_ms), restore.target));
}

/// Returns the number of items in the restored table, if it is known. `then`: what to do if the node is lost.
async fn follow(node: &mut Client, restore: &Restore, then: &str) -> Result<Option<u64>, ServerError> {
    let mut meter = Meter::default();
    loop {
        let now = node.describe_restore(DescribeRestoreRequest { table_id: restore.table_id }).await;
        let now = now.map_err(|status| lost(&status, then))?.into_inner();
        if !now.failure.is_empty() {
            return Err(ServerError::Administration(format!("the restore has failed: {}", now.failure)));
        }
        if now.is_done {
            return Ok(now.progress.map(|progress| progress.items));
        }
        meter.show_and_wait("items", now.progress, &now.trouble).await;
    }
}

pub async fn drill(table: String, backup: Option<String>, target: &Target) -> Result<(), ServerError> {
    let mut node = connect(target).await?;
    let restore =
        node.begin_drill(BeginDrillRequest { table: table.clone(), backup }).await.map_err(change_failed)?.into_inner();
    announce(&table, &restore);
    follow(&mut node, &restore, "the next drill deletes its table").await?;
    let compared = compare(&mut node, &table, &restore).await;
    let ended = node.end_drill(EndDrillRequest { table }).await.map_err(told);
    let [equal, written, deleted, wrong] = compared?;
    let (equal, written, deleted) = (show::counted(equal, "items"), show::count(written), show::count(deleted));
    show::line(&format!("{equal} equal; {written} written and {deleted} deleted since"));
    if wrong > 0 {
        return Err(ServerError::Administration(format!(
            "the restored table lacks or differs in {} that nobody has written since. Make a new backup, keep this \
             archive, and report it. For a global table, see docs/backups.md#know-that-it-works first",
            show::counted(wrong, "items")
        )));
    }
    ended?;
    show::line(&format!("the drill has passed, and {} is deleted", restore.target));
    Ok(())
}

/// Items that are equal, written since, deleted since, and wrong.
async fn compare(node: &mut Client, table: &str, restore: &Restore) -> Result<[u64; 4], ServerError> {
    let (mut counts, mut after, mut meter) = ([0; 4], Some(Default::default()), Meter::default());
    while let Some(key) = after {
        let (table, table_id, at_ms) = (table.to_owned(), restore.table_id, restore.at_ms);
        let more = node.compare_drill(CompareDrillRequest { table, table_id, at_ms, after: key }).await;
        let more = more.map_err(told)?.into_inner();
        let added = [more.equal, more.written_since, more.deleted_since, more.wrong];
        counts.iter_mut().zip(added).for_each(|(count, added)| *count += added);
        meter.tell(&format!("{} compared", show::counted(counts.iter().sum(), "items")));
        after = more.after;
    }
    Ok(counts)
}
