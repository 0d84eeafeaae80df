//! `stator archive restore-cluster` and `stator archive copy`.

use super::{CALL_TIMEOUT, location_text};
use crate::{
    args::{Target, backups::RestoreClusterSettings},
    commands::{
        connection::{call_failed, change_failed, socket_channel},
        meter::Meter,
    },
    output,
};
use stator_cluster::admin::text;
use stator_proto::backups::{
    Empty, RestoreClusterRequest, ScheduleCopyRequest, cluster_backups_client::ClusterBackupsClient,
};
use stator_server::{error::ServerError, settings::archive::ArchiveLocation};
use std::time::Duration;
use tonic::Code;

pub async fn restore(settings: RestoreClusterSettings) -> Result<(), ServerError> {
    let RestoreClusterSettings { location, time, allow_missing, cancel, target } = settings;
    let mut node = ClusterBackupsClient::new(socket_channel(&target, CALL_TIMEOUT).await?);
    if cancel {
        node.cancel_cluster_restore(Empty {}).await.map_err(change_failed)?;
        output::line("ended the restore; the cluster keeps the parts that were restored, and is incomplete");
        return Ok(());
    }
    let request = RestoreClusterRequest { archive: location_text(location), at_ms: time, allow_missing };
    let mut events = node.restore_cluster(request).await.map_err(call_failed)?.into_inner();
    let mut meter = Meter::default();
    loop {
        match events.message().await {
            Ok(Some(event)) if event.is_complete => break,
            Ok(Some(event)) if event.is_progress => meter.set_status(&output::escape_controls(&event.text)),
            Ok(Some(event)) => {
                // Replacing the meter clears its line on the terminal.
                meter = Meter::default();
                output::line(&event.text);
            }
            Err(status) if status.code() == Code::FailedPrecondition => return Err(call_failed(status)),
            Ok(None) | Err(_) => {
                let text = "the connection to the node ended during the restore: run the same command to continue";
                return Err(ServerError::Administration(text.to_owned()));
            }
        }
    }
    drop(meter);
    output::line("the cluster is restored");
    Ok(())
}

/// Schedules the copy to `location`, or stops copying if there is none.
pub async fn copy(location: Option<ArchiveLocation>, every: Duration, target: &Target) -> Result<(), ServerError> {
    let mut node = ClusterBackupsClient::new(socket_channel(target, CALL_TIMEOUT).await?);
    let (location, interval_ms) = (location.map(location_text), every.as_millis() as u64);
    node.schedule_copy(ScheduleCopyRequest { location: location.clone(), interval_ms }).await.map_err(change_failed)?;
    output::line(&match location {
        Some(location) => format!(
            "the archive is copied to {location} every {}, starting now; `stator status` shows how far the copy is",
            text::duration(interval_ms)
        ),
        None => "the archive is no longer copied".to_owned(),
    });
    Ok(())
}
