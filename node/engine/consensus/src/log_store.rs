//! Implements openraft's log storage on one replica's part of the node's shared Raft log.

use crate::{
    LogPosition,
    encoding::{PurgeMark, VoteRecord, decode_entry, encode, encode_entry, entry_term},
    raft_types::{Entry, RaftLogId, RaftVote, Types, log_id, position},
    unsynced::UnsyncedWrites,
};
use futures::{Stream, StreamExt, stream};
use openraft::{
    OptionalSend, RaftLogReader,
    storage::{IOFlushed, LogState, RaftLogStorage},
};
use stator_environment::{DiskError, DoneCallback, RaftLog};
use stator_format::{FormatError, decode};
use stator_item::ReplicaId;
use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
};
use tokio::sync::oneshot;

#[derive(Clone)]
pub(crate) struct LogStore {
    pub(crate) log: Arc<dyn RaftLog>,
    pub(crate) unsynced: Arc<UnsyncedWrites>,
    pub(crate) replica: ReplicaId,
    /// Approximate maximum size of one read of log entries, in bytes.
    pub(crate) read_bytes_max: usize,
}

/// A summary of a replica's stored log, available without starting openraft.
pub(crate) struct LogSummary {
    pub(crate) vote: Option<VoteRecord>,
    pub(crate) purged: Option<(u64, PurgeMark)>,
    pub(crate) last: Option<u64>,
}

impl LogSummary {
    pub(crate) fn is_installing(&self) -> bool {
        matches!(self.purged, Some((_, PurgeMark::Installing(_) | PurgeMark::InstallingWithoutPosition)))
    }
}

pub(crate) fn io_error(error: DiskError) -> io::Error {
    io::Error::other(error)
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

    /// Returns the position of the last log entry.
    pub(crate) fn last(&self) -> Result<Option<LogPosition>, DiskError> {
        Ok(self.last_log_id(&self.summary()?)?.as_ref().map(position))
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

    /// Saves the vote. On return, the vote and all earlier log writes are durable.
    pub(crate) async fn save_vote_record(&self, vote: VoteRecord) -> Result<(), DiskError> {
        durably(|done| self.log.save_vote(self.replica, encode(&vote), self.unsynced.track(0, done))).await
    }

    /// Appends entries and waits until they are durable. Only for use while no Raft core is running.
    pub(crate) async fn append_durably(&self, entries: Vec<Entry>) -> Result<(), DiskError> {
        durably(|done| self.write(entries, done)).await
    }

    fn write(&self, entries: impl IntoIterator<Item = Entry>, done: DoneCallback) {
        let entries: Vec<_> = entries.into_iter().map(|entry| (entry.log_id.index, encode_entry(&entry))).collect();
        let bytes = entries.iter().map(|(_, entry)| entry.len()).sum();
        self.log.append(self.replica, entries, self.unsynced.track(bytes, done));
    }

    /// Reads the entries in `start..end`, up to the size limit of one append message.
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

    /// As [`read`](Self::read), but fails if the entry at `start` is missing.
    fn read_committed(&self, start: u64, end: u64) -> Result<Vec<Entry>, DiskError> {
        let entries = self.read(start, end)?;
        if entries.is_empty() {
            let reason = format!("committed entry {start} is missing; check whether the disk is full or has failed");
            return Err(DiskError::Failed { action: "apply the Raft log", reason });
        }
        Ok(entries)
    }

    fn last_log_id(&self, summary: &LogSummary) -> Result<Option<RaftLogId>, DiskError> {
        let purged = match summary.purged {
            Some((_, PurgeMark::Applied(position))) => Some(log_id(position)),
            _ => None,
        };
        match summary.last {
            Some(index) if purged.is_none_or(|purged| index > purged.index) => match self.term_at(index)? {
                Some(term) => Ok(Some(log_id(LogPosition { term, index }))),
                None => Err(DiskError::Damaged(format!("raft log: entry {index} is missing"))),
            },
            _ => Ok(purged),
        }
    }
}

/// Runs a log operation that takes a completion callback, and waits until the operation is durable.
pub(crate) async fn durably(call: impl FnOnce(DoneCallback)) -> Result<(), DiskError> {
    let (sender, receiver) = oneshot::channel();
    call(Box::new(move |result| drop(sender.send(result))));
    let stopped = || DiskError::Failed { action: "write the raft log", reason: "the log has stopped".to_owned() };
    receiver.await.unwrap_or_else(|_| Err(stopped()))
}

fn bounds(range: impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<Types> for LogStore {
    /// Streams the entries in batches, because there may be gigabytes to apply after a restart.
    ///
    /// A missing entry is an error. openraft uses this stream only to apply entries, and would count the whole range as
    /// applied if the stream ended early. It asks for them as soon as they are appended, before it learns that a failed
    /// log has refused them.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(range);
        let store = self.clone();
        let batches = stream::unfold(Some(start), move |next| {
            let batch = next.filter(|start| *start < end).map(|start| {
                let read = store.read_committed(start, end).map_err(io_error);
                let next = match read.as_deref() {
                    Ok([.., last]) => Some(last.log_id.index + 1),
                    _ => None,
                };
                (read, next)
            });
            std::future::ready(batch)
        });
        batches.flat_map(|batch| match batch {
            Ok(entries) => stream::iter(entries.into_iter().map(Ok).collect::<Vec<_>>()),
            Err(error) => stream::iter(vec![Err(error)]),
        })
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = bounds(range);
        self.read_all(start, end).map_err(io_error)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end).map_err(io_error)
    }

    async fn read_vote(&mut self) -> Result<Option<RaftVote>, io::Error> {
        Ok(self.summary().map_err(io_error)?.vote.map(|vote| vote.vote()))
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let summary = self.summary().map_err(io_error)?;
        let last_purged_log_id = match summary.purged {
            Some((_, PurgeMark::Applied(position))) => Some(log_id(position)),
            _ => None,
        };
        Ok(LogState { last_purged_log_id, last_log_id: self.last_log_id(&summary).map_err(io_error)? })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> Result<(), io::Error> {
        self.save_vote_record(VoteRecord::of(vote)).await.map_err(io_error)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        if stator_mutants::is(stator_mutants::Mutant::AcknowledgeBeforeSync) {
            callback.io_completed(Ok(()));
            self.write(entries, Box::new(drop));
            return Ok(());
        }
        let done = Box::new(move |result: Result<(), DiskError>| callback.io_completed(result.map_err(io_error)));
        self.write(entries, done);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> Result<(), io::Error> {
        // No leader can truncate the whole log, because a group's first entry is identical on all its members.
        let Some(last) = last else {
            return Err(io_error(DiskError::Damaged(
                "raft log: the first entry conflicts with the leader's, so it belongs to another group".to_owned(),
            )));
        };
        self.log.truncate_after(self.replica, last.index);
        Ok(())
    }

    async fn purge(&mut self, upto: RaftLogId) -> Result<(), io::Error> {
        self.purge_applied(position(&upto));
        Ok(())
    }
}
