//! `stator restore`, `stator archive restore` and `stator archive test-restore`.

use super::{Client, connect, location_text, poll_failed};
use crate::{
    args::{Target, backups::RestoreSettings},
    commands::{
        connection::{call_failed, change_failed},
        meter::Meter,
    },
    output,
};
use stator_cluster::admin::text;
use stator_proto::backups::{
    CancelRestoreRequest, CompareTestRestoreRequest, DescribeRestoreRequest, EndTestRestoreRequest, Restore,
    RestoreTableRequest, StartTestRestoreRequest, restore_table_request::RestorePoint,
};
use stator_server::{error::ServerError, settings::archive::ArchiveLocation};

/// Restores a table. With `location`, uses only the files of that archive. Otherwise uses the cluster's own backups and
/// point-in-time recovery.
pub async fn run(
    location: Option<ArchiveLocation>,
    table: String,
    chain: Option<u64>,
    settings: RestoreSettings,
) -> Result<(), ServerError> {
    let RestoreSettings { to, backup, time, ignore_clock_skew, no_wait, cancel, target } = settings;
    let mut node = connect(&target).await?;
    let target = to.unwrap_or_else(|| table.clone());
    if cancel {
        node.cancel_restore(CancelRestoreRequest { target: target.clone() }).await.map_err(change_failed)?;
        output::line(&format!("cancelled the restore; {target} is being deleted"));
        return Ok(());
    }
    let is_from_files = location.is_some();
    let request = RestoreTableRequest {
        table: table.clone(),
        target,
        restore_point: backup.map(RestorePoint::Backup).or(time.map(RestorePoint::AtMs)),
        archive: location.map(location_text),
        ignore_clock_skew,
        chain,
    };
    let restore = node.restore_table(request).await.map_err(change_failed)?.into_inner();
    announce(&table, &restore);
    if !no_wait {
        let advice = "check the table with `stator status`, or rerun this command with --time set to the time above to \
             watch it again";
        let items = follow(&mut node, &restore, advice).await?;
        let with = items.map(|items| format!(" with {}", text::counted(items, "items"))).unwrap_or_default();
        output::line(&format!(
            "{} is restored{with}. It has no stream, time to live, tags, policy or point-in-time recovery yet",
            restore.target
        ));
        if is_from_files && items == Some(0) {
            output::line(&format!(
                "If {table} was deleted and created again, `stator archive list` shows earlier backups"
            ));
        }
    }
    if let Some(backup) = &restore.deleted_table_backup {
        output::line(&format!(
            "An earlier table named {table} was deleted. To restore that one instead, add --backup {backup}. \
             `stator backup list {table}` shows the backups of all tables of that name"
        ));
    }
    Ok(())
}

fn announce(table: &str, restore: &Restore) {
    output::line(&format!("restoring {table} as it was at {} into {}", text::timestamp(restore.at_ms), restore.target));
}

/// Shows progress until the restore finishes, and returns the number of restored items if known. `advice` is the advice
/// to print if the connection to the node is lost.
async fn follow(node: &mut Client, restore: &Restore, advice: &str) -> Result<Option<u64>, ServerError> {
    let mut meter = Meter::default();
    loop {
        let now = node.describe_restore(DescribeRestoreRequest { table_id: restore.table_id }).await;
        let now = now.map_err(|status| poll_failed(&status, advice))?.into_inner();
        if !now.failure.is_empty() {
            return Err(ServerError::Administration(format!("the restore failed: {}", now.failure)));
        }
        if now.is_done {
            return Ok(now.progress.map(|progress| progress.items));
        }
        meter.update_and_wait("items", now.progress, &now.last_error).await;
    }
}

pub async fn test_restore(table: String, backup: Option<String>, target: &Target) -> Result<(), ServerError> {
    let mut node = connect(target).await?;
    let restore = node
        .start_test_restore(StartTestRestoreRequest { table: table.clone(), backup })
        .await
        .map_err(change_failed)?
        .into_inner();
    announce(&table, &restore);
    follow(&mut node, &restore, "the next test restore will delete the temporary table").await?;
    let compared = compare(&mut node, &table, &restore).await;
    let ended = node.end_test_restore(EndTestRestoreRequest { table }).await.map_err(call_failed);
    let [equal, written, deleted, wrong] = compared?;
    let (equal, written, deleted) = (text::counted(equal, "items"), text::count(written), text::count(deleted));
    output::line(&format!("{equal} equal; {written} written and {deleted} deleted since the restore point"));
    if wrong > 0 {
        return Err(ServerError::Administration(format!(
            "the restored table is missing or has different contents for {} not written since the restore point. \
             Create a new backup, keep this archive, and report a bug. For a global table, see \
             docs/operations/backups.md#know-that-it-works first",
            text::counted(wrong, "items")
        )));
    }
    ended?;
    output::line(&format!("the test restore passed, and the temporary table {} was deleted", restore.target));
    Ok(())
}

/// Compares the restored table with the live one. Returns four item counts: equal, written since the point in time that
/// was restored, deleted since then, and mismatched.
async fn compare(node: &mut Client, table: &str, restore: &Restore) -> Result<[u64; 4], ServerError> {
    let (mut counts, mut after, mut meter) = ([0; 4], Some(Default::default()), Meter::default());
    while let Some(key) = after {
        let (table, table_id, at_ms) = (table.to_owned(), restore.table_id, restore.at_ms);
        let more = node.compare_test_restore(CompareTestRestoreRequest { table, table_id, at_ms, after: key }).await;
        let more = more.map_err(call_failed)?.into_inner();
        let added = [more.equal, more.written_since, more.deleted_since, more.mismatched];
        counts.iter_mut().zip(added).for_each(|(count, added)| *count += added);
        meter.set_status(&format!("{} compared", text::counted(counts.iter().sum(), "items")));
        after = more.after;
    }
    Ok(counts)
}
