//! Removes the contents of deleted log groups and streams. Runs on the node that leads the partition with their
//! tombstones.
//!
//! Other nodes may keep writing to a deleted group or stream until they notice the deletion. The tombstone is therefore
//! kept for longer than that, and each sweep removes the contents again.

use crate::{
    Logs,
    api::LogsError,
    store::{DELETED, Tombstone},
};
use stator_cluster::{Deadline, system_tables::SystemItems};
use stator_commands::Refusal;
use std::{sync::Arc, time::Duration};

const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
const SWEEP_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which a tombstone is kept. It far exceeds the time in which nodes can still write to a deleted group:
/// they cache a group for 30 s, and a write attempt takes at most 5 s.
const TOMBSTONE_RETENTION_MS: u64 = 10 * 60 * 1_000;
/// Number of streams or batches that are listed and removed per step.
const SWEEP_PAGE: usize = 100;

impl Logs {
    /// Periodically removes the contents of deleted log groups and streams, for as long as the node runs.
    pub(crate) async fn sweep(self: Arc<Logs>) {
        loop {
            self.environment.sleep(SWEEP_INTERVAL).await;
            if let Err(error) = self.sweep_once().await {
                tracing::debug!(%error, "cannot remove deleted function logs; will retry");
            }
        }
    }

    async fn sweep_once(&self) -> Result<(), LogsError> {
        let Some(table) = self.store.table() else { return Ok(()) };
        if !self.tables.leads(table, SystemItems::token(DELETED)) {
            return Ok(());
        }
        let deadline = self.deadline(SWEEP_TIMEOUT);
        for (deleted, at_ms) in self.store.deleted(deadline).await? {
            // Check whether the log group or stream still exists. Its tombstone is written first, so the deletion that
            // follows may have failed.
            let still_exists = match &deleted {
                Tombstone::Group { id, name } => {
                    self.store.group(name, deadline).await?.is_some_and(|group| group.id == *id)
                }
                Tombstone::Stream { id, group_id, name } => {
                    self.store.stream(group_id, name, deadline).await?.is_some_and(|stream| stream.id == *id)
                }
            };
            let is_old = at_ms.saturating_add(TOMBSTONE_RETENTION_MS) < self.environment.clock.wall_ms();
            if !still_exists {
                match &deleted {
                    Tombstone::Group { id, .. } => self.clear_group(id, deadline).await?,
                    Tombstone::Stream { id, .. } => self.clear_events(id, deadline).await?,
                }
            }
            if is_old {
                self.store.remove_tombstone(&deleted, deadline).await?;
            }
        }
        Ok(())
    }

    async fn clear_group(&self, id: &str, deadline: Deadline) -> Result<(), Refusal> {
        loop {
            let streams = self.store.first_streams(id, SWEEP_PAGE, deadline).await?;
            if streams.is_empty() {
                return Ok(());
            }
            for stream in streams {
                self.clear_events(&stream.id, deadline).await?;
                self.store.clear_stream(id, &stream.name, deadline).await?;
            }
        }
    }

    async fn clear_events(&self, stream_id: &str, deadline: Deadline) -> Result<(), Refusal> {
        while self.store.clear_events(stream_id, SWEEP_PAGE, deadline).await? {}
        Ok(())
    }
}
