//! Reads and writes one replica's part of the node's shared Raft log.

use crate::{
    LogPosition,
    adapter::Entry,
    encoding::{PurgeMark, VoteRecord, decode_entry, encode, encode_entry, entry_term},
    unsynced::UnsyncedWrites,
};
use stator_environment::{DiskError, DoneCallback, RaftLog};
use stator_format::{FormatError, decode};
use stator_item::ReplicaId;
use std::sync::Arc;
use tokio::sync::oneshot;

#[derive(Clone)]
pub(crate) struct LogStore {
    pub(crate) log: Arc<dyn RaftLog>,
    pub(crate) unsynced: Arc<UnsyncedWrites>,
    pub(crate) replica: ReplicaId,
    /// Approximate maximum size of one read of log entries, in bytes.
    pub(crate) read_bytes_max: usize,
}

/// A summary of a replica's stored log.
pub(crate) struct LogSummary {
    pub(crate) vote: Option<VoteRecord>,
    pub(crate) purged: Option<(u64, PurgeMark)>,
    pub(crate) last: Option<u64>,
}

impl LogSummary {
    pub(crate) fn is_installing(&self) -> bool {
        matches!(self.purged, Some((_, PurgeMark::Installing(_))))
    }

    /// Returns the position of the last purged entry, unless a snapshot is being installed.
    pub(crate) fn applied_mark(&self) -> Option<LogPosition> {
        if let Some((_, PurgeMark::Applied(position))) = self.purged { Some(position) } else { None }
    }
}

fn damaged(error: FormatError) -> DiskError {
    DiskError::Damaged(format!("raft log: {error}"))
}

impl LogStore {
    pub(crate) fn summary(&self) -> Result<LogSummary, DiskError> {
        let state = self.log.state(self.replica);
        let vote = state.vote.map(|vote| decode(&vote)).transpose().map_err(damaged)?;
        let purged = match state.purged {
            Some((index, mark)) => Some((index, decode(&mark).map_err(damaged)?)),
            None => None,
        };
        Ok(LogSummary { vote, purged, last: state.last })
    }

    /// Returns the term of the entry at `index`, or `None` if the log has no such entry.
    pub(crate) fn term_at(&self, index: u64) -> Result<Option<u64>, DiskError> {
        let entries = self.log.read(self.replica, index, index.saturating_add(1), 1)?;
        match entries.first() {
            Some((found, bytes)) if *found == index => entry_term(bytes).map(Some).map_err(damaged),
            _ => Ok(None),
        }
    }

    /// Returns the position of the entry at `index`, if the log has that entry or starts directly after it.
    pub(crate) fn position_at(&self, index: u64) -> Result<Option<LogPosition>, DiskError> {
        match self.term_at(index)? {
            Some(term) => Ok(Some(LogPosition { term, index })),
            None => Ok(self.summary()?.applied_mark().filter(|purged| purged.index == index)),
        }
    }

    /// Returns the position of the last log entry.
    pub(crate) fn last(&self) -> Result<Option<LogPosition>, DiskError> {
        let summary = self.summary()?;
        let purged = summary.applied_mark();
        match summary.last {
            Some(index) if purged.is_none_or(|purged| index > purged.index) => {
                let missing = || DiskError::Damaged(format!("raft log: entry {index} is missing"));
                self.position_at(index)?.map(Some).ok_or_else(missing)
            }
            _ => Ok(purged),
        }
    }

    /// Discards all entries, so that the log continues directly after `applied`.
    pub(crate) fn reset_to(&self, applied: LogPosition) {
        self.log.truncate_after(self.replica, applied.index);
        self.purge_applied(applied);
    }

    /// Purges the entries up to `applied`, which the state machine already contains. This also clears the marker that
    /// flags a snapshot installation as incomplete.
    pub(crate) fn purge_applied(&self, applied: LogPosition) {
        self.log.purge(self.replica, applied.index, encode(&PurgeMark::Applied(applied)));
    }

    /// Marks the log and the state as unusable until a snapshot is complete, and discards all entries.
    pub(crate) fn begin_install(&self, snapshot: LogPosition) -> Result<(), DiskError> {
        let purged = self.summary()?.purged;
        let acknowledged = match purged {
            Some((_, PurgeMark::Installing(position))) => Some(position),
            _ => self.last()?,
        };
        let (index, end) = (purged.map_or(0, |(index, _)| index), snapshot.max(acknowledged.unwrap_or_default()));
        // Write the "installing a snapshot" marker before truncating, so that a crash cannot leave a truncated log
        // without that marker.
        self.log.purge(self.replica, index, encode(&PurgeMark::Installing(end)));
        self.log.truncate_after(self.replica, index);
        Ok(())
    }

    /// Saves the vote, and calls `done` once it and all earlier log writes are durable.
    pub(crate) fn save_vote(&self, vote: VoteRecord, done: DoneCallback) {
        self.log.save_vote(self.replica, encode(&vote), self.unsynced.track(self.replica, 0, done));
    }

    /// Saves the vote. On return, the vote and all earlier log writes are durable.
    pub(crate) async fn save_vote_durably(&self, vote: VoteRecord) -> Result<(), DiskError> {
        durably(|done| self.save_vote(vote, done)).await
    }

    /// Appends entries and waits until they are durable. Only for use while no Raft instance is running.
    pub(crate) async fn append_durably(&self, entries: &[Entry]) -> Result<(), DiskError> {
        let append = |done| {
            self.append_deferred(entries.iter().cloned(), done);
            self.log.start_sync();
        };
        durably(append).await
    }

    /// Appends entries. See [`RaftLog::append_deferred`].
    pub(crate) fn append_deferred(&self, entries: impl IntoIterator<Item = Entry>, done: DoneCallback) {
        let entries: Vec<_> = entries.into_iter().map(|entry| (entry.log_id.index, encode_entry(&entry))).collect();
        assert!(entries.is_sorted_by(|(a, _), (b, _)| a + 1 == *b), "the entries of an append have a gap");
        let bytes = entries.iter().map(|(_, entry)| entry.len()).sum();
        self.log.append_deferred(self.replica, entries, self.unsynced.track(self.replica, bytes, done));
    }

    /// Reads the first entries in `start..end`, up to the size limit of one append message.
    pub(crate) fn read(&self, start: u64, end: u64) -> Result<Vec<Entry>, DiskError> {
        let entries = self.log.read(self.replica, start, end, self.read_bytes_max)?;
        entries.iter().map(|(index, bytes)| decode_entry(*index, bytes).map_err(damaged)).collect()
    }

    pub(crate) fn read_all(&self, mut start: u64, end: u64) -> Result<Vec<Entry>, DiskError> {
        let mut all = Vec::new();
        while start < end {
            let entries = self.read(start, end)?;
            let Some(last) = entries.last() else { break };
            start = last.log_id.index + 1;
            all.extend(entries);
        }
        Ok(all)
    }
}

/// Starts a log operation that takes a completion callback. The future completes when the operation is durable.
pub(crate) fn durably(call: impl FnOnce(DoneCallback)) -> impl Future<Output = Result<(), DiskError>> {
    let (sender, receiver) = oneshot::channel();
    call(Box::new(move |result| drop(sender.send(result))));
    let stopped = || DiskError::Failed { action: "write the raft log", reason: "the log has stopped".to_owned() };
    async move { receiver.await.unwrap_or_else(|_| Err(stopped())) }
}
