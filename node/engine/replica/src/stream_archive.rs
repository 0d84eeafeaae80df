//! Connects a replica to the stream records that have moved to the archive. The engine does not know the archive, so a
//! service registers the reader.

use crate::{Replica, request::Request, rows, waiting_read};
use bytes::Bytes;
use stator_changelog::SequenceNumber;
use stator_commands::{Command, Refusal, Reply, streams::ArchivedRead};
use stator_environment::{BoxFuture, Family};
use stator_item::PartitionId;
use stator_rows::changes::{change_key, change_sequence};
use std::{
    ops::{ControlFlow, RangeInclusive},
    time::Duration,
};

/// Reads archived stream records.
pub trait StreamArchive: Send + Sync {
    /// Returns the reply that the partition would have given if the records were still in its change log.
    fn read(&self, partition: PartitionId, read: ArchivedRead) -> BoxFuture<'_, Result<Reply, Refusal>>;
}

/// Serves a `ReadShard` or `FindRecord`, from the change log or else from the archive.
pub(crate) async fn read_stream(replica: &Replica, request: Request) -> Result<Reply, Refusal> {
    let (shared, deadline) = (&replica.shared, request.deadline);
    let reply = match &*request.command {
        Command::ReadShard(read) if read.wait_ms > 0 => {
            let wait = Duration::from_millis(read.wait_ms);
            waiting_read::read(shared, replica.group(), &request, wait, || replica.leadership()).await?
        }
        _ => replica.read(request, replica.leadership()).await?,
    };
    let Reply::InArchive(read) = reply else { return Ok(reply) };
    let archive =
        replica.stream_archive.get().ok_or_else(|| Refusal::Unavailable("the node is starting".to_owned()))?;
    let left = deadline.saturating_sub(shared.environment.clock.elapsed());
    shared
        .environment
        .timeout(left, archive.read(shared.partition, *read))
        .await
        .unwrap_or(Err(Refusal::DeadlinePassed))
}

impl Replica {
    /// Returns the first change records in `range` as they are stored, up to the one with which they reach `bytes_max`.
    /// Returns `None` if the replica does not have them. Blocks on disk I/O.
    pub fn stored_changes(&self, range: RangeInclusive<SequenceNumber>, bytes_max: u64) -> Option<Vec<Bytes>> {
        let (shared, first) = (&self.shared, *range.start());
        let key = |record| change_key(shared.partition, record).to_vec();
        let keys = rows::range(&(key(first), Some(key(range.end().next()))));
        let view = shared.rows.view().inspect_err(|error| shared.fail(error)).ok()?;
        if shared.unusable().is_some() {
            return None;
        }
        let (mut records, mut bytes) = (Vec::new(), 0);
        let scanned = view.scan_uncached(Family::Changes, &keys, &mut |key, stored| {
            if change_sequence(key) != Some(SequenceNumber(first.0 + records.len() as u64)) {
                return ControlFlow::Break(());
            }
            records.push(Bytes::copy_from_slice(stored));
            bytes += stored.len() as u64;
            if bytes < bytes_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        scanned.inspect_err(|error| shared.fail(error)).ok()?;
        (!records.is_empty()).then_some(records)
    }
}
