//! openraft's log traits, on one replica's part of the node's shared log.

use super::{
    Context, Entry, Payload, Proposal, Types,
    types::{LogId, Vote},
};
use crate::{
    driver::Event,
    encoding::VoteRecord,
    leader_search,
    log_store::{LogStore, durably},
};
use futures::{Stream, stream};
use openraft::{
    LogState, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use stator_environment::{DiskError, DoneCallback};
use stator_mutants::Mutant;
use std::{
    io,
    ops::{Bound, Range, RangeBounds},
    sync::{Arc, atomic::Ordering},
};

#[derive(Clone)]
pub(crate) struct Log {
    pub(super) context: Arc<Context>,
    store: LogStore,
}

pub(super) fn stopped() -> io::Error {
    io::Error::other("the replica has stopped")
}

pub(super) fn missing(index: u64) -> io::Error {
    io::Error::other(format!("committed entry {index} is missing; check whether the disk is full or has failed"))
}

fn indexes(range: impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    start..match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    }
}

impl Log {
    pub(crate) fn new(context: Arc<Context>, store: LogStore) -> Log {
        Log { context, store }
    }

    fn record_entry(&self, index: u64) {
        self.context.log_end.fetch_max(index + 1, Ordering::SeqCst);
    }

    fn write<T>(&self, write: impl FnOnce() -> T) -> io::Result<T> {
        let is_stopped = self.context.is_stopped.lock();
        if *is_stopped { Err(stopped()) } else { Ok(write()) }
    }

    /// Reads the first of these entries, up to the size limit of one append.
    pub(super) async fn read(&self, Range { start, end }: Range<u64>) -> io::Result<Vec<Entry>> {
        if self.store.log.is_cached(self.store.replica, start) {
            return self.store.read(start, end).map_err(io::Error::other);
        }
        let (store, environment) = (self.store.clone(), &self.context.node.environment);
        let read = environment.on_disk("read the Raft log", move || store.read(start, end));
        Box::pin(read).await.map_err(io::Error::other)
    }

    /// Reads entries up to the first missing one, without the bytes of their proposals. openraft keeps a whole backlog
    /// in memory before it applies it, and that can have gigabytes.
    async fn read_headers(&self, mut indexes: Range<u64>) -> io::Result<Vec<Entry>> {
        let mut headers = Vec::new();
        while !indexes.is_empty() {
            let entries = self.read(indexes.clone()).await?;
            let Some(last) = entries.last() else { break };
            indexes.start = last.log_id.index + 1;
            headers.extend(entries.into_iter().map(|entry| match entry.payload {
                Payload::Normal(_) => Entry { log_id: entry.log_id, payload: Payload::Normal(Proposal(None)) },
                _ => entry,
            }));
        }
        Ok(headers)
    }
}

impl RaftLogReader<Types> for Log {
    /// openraft calls this only when it starts, to find the terms and the memberships.
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(&mut self, range: R) -> io::Result<Vec<Entry>> {
        let Range { start, end } = indexes(range);
        let first = match self.store.log.state(self.store.replica).purged {
            Some((index, _)) => index + 1,
            // A log that was never purged starts at index 0 or 1.
            None => u64::from(self.store.term_at(0).map_err(io::Error::other)?.is_none()),
        };
        self.read_headers(start.max(first)..end).await
    }

    /// Reads entries to apply. Fails if one is missing, because openraft would count it as applied.
    async fn entries_stream<R>(&mut self, range: R) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        R: RangeBounds<u64> + Send,
    {
        let indexes = indexes(range);
        let (headers, error) = match self.read_headers(indexes.clone()).await {
            Ok(headers) => {
                let next = indexes.start + headers.len() as u64;
                (headers, (next < indexes.end.min(self.context.log_end.load(Ordering::SeqCst))).then(|| missing(next)))
            }
            Err(error) => (Vec::new(), Some(error)),
        };
        stream::iter(headers.into_iter().map(Ok).chain(error.map(Err)))
    }

    /// Reads entries to replicate.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote = self.store.summary().map_err(io::Error::other)?.vote;
        // openraft has a no-vote period of its own after it starts with the vote of a leader.
        let knows_leader = !stator_mutants::is(Mutant::VoteAfterRestart);
        Ok(vote.map(|vote| VoteRecord { elected: vote.elected && knows_leader, ..vote }.into()))
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let purged = self.store.summary().map_err(io::Error::other)?.applied_mark();
        let last = self.store.last().map_err(io::Error::other)?;
        last.inspect(|last| self.record_entry(last.index));
        Ok(LogState { last_purged_log_id: purged.map(Into::into), last_log_id: last.map(Into::into) })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (context, vote) = (&self.context, VoteRecord::from(*vote));
        let before = std::mem::replace(&mut *context.vote.lock(), vote);
        assert!(vote.term >= before.term, "the vote went back from {before:?} to {vote:?}");
        // If only the result of the election is new, all that Raft relies on is durable already.
        let is_durable = before == VoteRecord { elected: false, ..vote };
        // A leader never resumes its term, so it does not store its election.
        if is_durable && vote.candidate == self.store.replica.0 {
            return Ok(());
        }
        let saved = self.write(|| durably(|done| self.store.save_vote(vote, done)))?;
        // Clients must leave a deposed leader even if its disk hangs.
        if let Some(replica) = context.replica() {
            replica.publish_leadership();
            leader_search::on_vote_changed(&replica);
        }
        if !is_durable {
            saved.await.map_err(io::Error::other)?;
        }
        *context.voted_at.lock() = (!vote.elected).then(|| context.node.now());
        Ok(())
    }

    /// On a busy node, the driver's next round starts the sync.
    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
    {
        let mut done: DoneCallback = Box::new(|result| flushed.io_completed(result.map_err(io::Error::other)));
        if stator_mutants::is(Mutant::AcknowledgeBeforeSync) {
            std::mem::replace(&mut done, Box::new(drop))(Ok(()));
        }
        let entries = entries.into_iter().inspect(|entry| self.record_entry(entry.log_id.index));
        self.write(|| self.store.append_deferred(entries, done))?;
        match self.store.unsynced.is_busy() {
            true => self.context.node.notify_driver(Event::Written),
            false => self.store.log.start_sync(),
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let LogStore { log, replica, .. } = &self.store;
        let Some(last) = last else {
            let reason = "raft log: the first entry conflicts with the leader's, so it belongs to another group";
            return Err(io::Error::other(DiskError::Damaged(reason.to_owned())));
        };
        self.write(|| log.truncate_after(*replica, last.index))?;
        // A log that has failed ignores truncations, and openraft would apply the old entries in place of the new ones.
        if log.state(*replica).last > Some(last.index) {
            return Err(io::Error::other(
                "the Raft log was not truncated; check whether the disk is full or has failed",
            ));
        }
        Ok(())
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        if last.index == 0 && self.context.keeps_first_entry.load(Ordering::SeqCst) {
            return Ok(());
        }
        self.write(|| self.store.purge_applied(last.into()))
    }
}
