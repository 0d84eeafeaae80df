//! The `stator backup` command, and the entry point of `stator restore` and `stator archive`.

mod cluster;
mod files;
mod restore;

use super::{
    connection::{call_failed, change_failed, failure_message, socket_channel},
    meter::Meter,
};
use crate::{
    args::{
        Target,
        backups::{ArchiveCommand, BackupCommand, BackupsCommand},
    },
    output,
};
use serde_json::json;
use stator_admin::client::Channel;
use stator_cluster::admin::{Size, text};
use stator_proto::backups::{
    Backup, BackupRequest, CreateBackupRequest, ListBackupsReply, ListBackupsRequest, Schedule, ScheduleBackupsRequest,
    Window, backup::Status, backups_client::BackupsClient,
};
use stator_server::{error::ServerError, settings::archive::ArchiveLocation};
use std::time::Duration;

/// Timeout of an admin call about backups. It is long because the node may have to read thousands of backup manifests.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);
const REPLY_BYTES_MAX: usize = 64 << 20;

type Client = BackupsClient<Channel>;

pub async fn run(command: BackupsCommand) -> Result<(), ServerError> {
    match command {
        BackupsCommand::Backup { command, target } => backup(command, connect(&target).await?).await,
        BackupsCommand::Restore { table, restore } => restore::run(None, table, None, restore).await,
        BackupsCommand::Archive(command) => match command {
            ArchiveCommand::List { files, json } => files::list(&files, json).await,
            ArchiveCommand::Verify { files, archive_key_file } => files::verify(&files, archive_key_file).await,
            ArchiveCommand::Restore { location, table, chain, restore } => {
                restore::run(Some(location), table, chain, restore).await
            }
            ArchiveCommand::RestoreCluster(settings) => cluster::restore(settings).await,
            ArchiveCommand::Copy { location, every, off, target } => {
                cluster::copy(location.filter(|_| !off), every, &target).await
            }
            ArchiveCommand::TestRestore { table, backup, target } => {
                restore::test_restore(table, backup, &target).await
            }
        },
    }
}

async fn connect(target: &Target) -> Result<Client, ServerError> {
    Ok(BackupsClient::new(socket_channel(target, CALL_TIMEOUT).await?).max_decoding_message_size(REPLY_BYTES_MAX))
}

async fn backup(command: BackupCommand, mut node: Client) -> Result<(), ServerError> {
    match command {
        BackupCommand::Create { table, name, no_wait } => {
            let request = CreateBackupRequest { name: name.unwrap_or_else(|| table.clone()), table };
            let backup = node.create_backup(request).await.map_err(change_failed)?.into_inner();
            output::line(&backup.id);
            if !no_wait {
                follow(&mut node, backup.id).await?;
            }
        }
        BackupCommand::List { table, json } => {
            let listed = node.list_backups(ListBackupsRequest { table }).await.map_err(call_failed)?.into_inner();
            if json { output::line(&as_json(&listed).to_string()) } else { list(&listed) }
        }
        BackupCommand::Delete { backup } => {
            let backup = node.delete_backup(BackupRequest { id: backup }).await.map_err(change_failed)?.into_inner();
            output::line(&format!("deleted backup {} of table {}", backup.id, backup.table));
        }
        BackupCommand::Schedule { table, every, keep, off } => {
            let ms = |given: Option<Duration>| given.map(|given| given.as_millis() as u64);
            let interval_ms = if off { Some(0) } else { ms(every) };
            let request = ScheduleBackupsRequest { table: table.clone(), interval_ms, keep_ms: ms(keep) };
            let Schedule { interval_ms, keep_ms, .. } =
                node.schedule_backups(request).await.map_err(change_failed)?.into_inner();
            let (every, keep) = (text::duration(interval_ms), text::duration(keep_ms));
            output::line(&match off {
                true => format!("removed the backup schedule of {table}"),
                false => format!("{table} is backed up every {every}, and each backup is kept for {keep}"),
            });
        }
    }
    Ok(())
}

async fn follow(node: &mut Client, id: String) -> Result<(), ServerError> {
    let mut meter = Meter::default();
    loop {
        let backup = node.describe_backup(BackupRequest { id: id.clone() }).await;
        let backup = backup
            .map_err(|status| poll_failed(&status, "`stator backup list` shows the backup's outcome"))?
            .into_inner();
        match backup.status() {
            Status::Creating => meter.update_and_wait("items", backup.progress, &backup.last_error).await,
            Status::Failed => {
                return Err(ServerError::Administration(format!("the backup failed: {}", backup.failure)));
            }
            Status::Available => {
                let (items, at) = (text::counted(backup.items, "items"), text::timestamp(backup.at_ms()));
                meter.line(&format!("the backup is available: {items} of {}, as of {at}", backup.table));
                if backup.key_id.is_empty() {
                    meter.line(
                        "the archive has no key, so it leaves out secret access keys, functions, APIs, user pools, \
                         objects and HTTP subscriptions",
                    );
                }
                return Ok(());
            }
        }
    }
}

/// Returns the error for a failed progress poll. It explains that the cluster continues the operation without this
/// command.
fn poll_failed(status: &tonic::Status, advice: &str) -> ServerError {
    ServerError::Administration(format!(
        "{}. The operation continues in the background: {advice}",
        failure_message(status)
    ))
}

/// Returns a location in the form in which it is sent to a node.
fn location_text(location: ArchiveLocation) -> String {
    match location {
        ArchiveLocation::Folder(folder) => text::path(&folder),
        ArchiveLocation::S3(location) => location.to_string(),
    }
}

fn key_label(key_id: &str) -> String {
    if key_id.is_empty() { "none" } else { key_id }.to_owned()
}

fn list(ListBackupsReply { backups, windows, schedules }: &ListBackupsReply) {
    let date = |ms: Option<u64>| ms.map_or("-".to_owned(), text::date);
    let row = |one: &Backup| {
        let names = [&one.id, &one.table, &one.name, &one.kind, one.status().as_str_name()].map(str::to_owned);
        let details = [date(one.at_ms), text::count(one.items), Size(one.bytes).to_string(), date(one.expires_ms)];
        names.into_iter().chain(details).chain([key_label(&one.key_id)]).collect()
    };
    let headers = ["BACKUP", "TABLE", "NAME", "KIND", "STATUS", "AS OF", "ITEMS", "SIZE", "EXPIRES", "KEY"];
    output::table(&headers, backups.iter().map(row).collect());
    let failed = backups.iter().filter(|one| one.status() == Status::Failed);
    let failed = failed.map(|one| format!("backup {} failed: {}", one.id, one.failure));
    let schedules = schedules.iter().map(|one| {
        let (every, keep) = (text::duration(one.interval_ms), text::duration(one.keep_ms));
        let due = if one.overdue_ms > 0 {
            format!("; the next backup is {} overdue", text::duration(one.overdue_ms))
        } else {
            String::new()
        };
        format!("{} is backed up every {every}, and each backup is kept for {keep}{due}", one.table)
    });
    let lines: Vec<String> = failed.chain(windows.iter().map(window)).chain(schedules).collect();
    if !lines.is_empty() {
        output::line(&format!("\n{}", lines.join("\n")));
    }
}

fn window(one: &Window) -> String {
    // Round up to a whole second, so that the printed time is inside the point-in-time recovery window.
    let from_ms = one.earliest_ms.next_multiple_of(1_000);
    let archived = match one.latest_ms < from_ms {
        true => "none of this period is archived yet".to_owned(),
        false => format!("archived until {}", text::date(one.latest_ms)),
    };
    let (table, from, days) = (&one.table, text::date(from_ms), text::counted(one.days.into(), "days"));
    let skews = one.skews.iter().map(|skew| {
        format!(
            "\n  except between {} and {}, when a clock was wrong",
            text::timestamp(skew.from_ms),
            text::timestamp(skew.until_ms)
        )
    });
    format!(
        "{table} can be restored to any time since {from} (retention: {days}); {archived}{}",
        String::from_iter(skews)
    )
}

fn as_json(ListBackupsReply { backups, windows, schedules }: &ListBackupsReply) -> serde_json::Value {
    let some = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let backups = backups.iter().map(|one| {
        json!({
            "id": one.id, "table": one.table, "name": one.name, "kind": one.kind, "status": one.status().as_str_name(),
            "failure": some(&one.failure), "at_ms": one.at_ms, "items": one.items, "bytes": one.bytes,
            "expires_ms": one.expires_ms, "key_id": some(&one.key_id),
        })
    });
    let windows = windows.iter().map(|one| {
        let skews = one.skews.iter().map(|skew| json!({ "from_ms": skew.from_ms, "until_ms": skew.until_ms }));
        json!({
            "table": one.table, "days": one.days, "earliest_ms": one.earliest_ms, "latest_ms": one.latest_ms,
            "skews": Vec::from_iter(skews),
        })
    });
    let schedules = schedules.iter().map(|one| {
        json!({
            "table": one.table, "interval_ms": one.interval_ms, "keep_ms": one.keep_ms, "overdue_ms": one.overdue_ms,
        })
    });
    json!({
        "backups": Vec::from_iter(backups),
        "windows": Vec::from_iter(windows),
        "schedules": Vec::from_iter(schedules),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_point_in_time_recovery_window_does_not_claim_that_unarchived_changes_are_archived() {
        let text_for = |latest_ms| {
            window(&Window { table: "orders".to_owned(), days: 35, earliest_ms: 1_001, latest_ms, skews: Vec::new() })
        };
        assert!(text_for(1_999).ends_with("none of this period is archived yet"));
        assert!(text_for(2_000).ends_with(&format!("archived until {}", text::date(2_000))));
    }
}
