//! One replica's view of its log: the bounds, the terms of recent entries, and which writes are durable.

use super::end_of;
use crate::{
    LogPosition,
    driver::{Event, Events},
    encoding::{Entry, VoteRecord},
    log_store::LogStore,
    node::Node,
};
use stator_environment::{DiskError, DoneCallback};
use stator_item::ReplicaId;
use stator_mutants::Mutant;
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// Above this number of waiters, those that have given up are removed. They would pile up while the disk hangs.
const WAITERS_KEPT: usize = 16;

/// Writes are numbered from 1, and become durable in that order.
pub(super) struct Log {
    store: LogStore,
    events: Events,
    instance: u64,
    purged: Option<LogPosition>,
    last: Option<LogPosition>,
    /// The first known position of each term, ascending. These cover at least the applied entry and all later ones.
    term_starts: Vec<LogPosition>,
    last_write: u64,
    last_vote_write: u64,
    synced_write: u64,
    /// The entries below this index are durable.
    durable_end: u64,
    /// The writes that are not durable yet, each with the `durable_end` that it will establish.
    unsynced: VecDeque<(u64, u64)>,
    /// Responses that wait for a write, by ascending write number.
    waiters: VecDeque<(u64, oneshot::Sender<()>)>,
}

impl Log {
    /// Opens a stored log, and returns it with its vote. Calls `visit` with each entry after `applied`.
    pub(super) fn open(
        node: &Node,
        replica: ReplicaId,
        applied: Option<LogPosition>,
        mut visit: impl FnMut(&Entry),
    ) -> Result<(Log, VoteRecord), DiskError> {
        let store = node.log_of(replica);
        let (summary, end) = (store.summary()?, end_of(store.last()?));
        let mut log = Log {
            store,
            events: node.events.clone(),
            instance: node.next_instance(),
            purged: summary.applied_mark(),
            last: applied,
            term_starts: applied.into_iter().collect(),
            last_write: 0,
            last_vote_write: 0,
            synced_write: 0,
            durable_end: end,
            unsynced: VecDeque::new(),
            waiters: VecDeque::new(),
        };
        while log.end() < end {
            let entries = log.store.read(log.end(), end)?;
            if entries.is_empty() {
                return Err(DiskError::Damaged(format!("raft log: entry {} is missing", log.end())));
            }
            for entry in &entries {
                log.advance_to(entry.position);
                visit(entry);
            }
        }
        Ok((log, summary.vote.unwrap_or_default()))
    }

    /// Counts nothing as durable until `vote` has been saved again, which happens after all earlier writes.
    pub(super) fn await_earlier_writes(&mut self, vote: VoteRecord) {
        self.durable_end = 0;
        self.save_vote(vote);
    }

    pub(super) fn instance(&self) -> u64 {
        self.instance
    }

    pub(super) fn purged(&self) -> Option<LogPosition> {
        self.purged
    }

    pub(super) fn last(&self) -> Option<LogPosition> {
        self.last
    }

    pub(super) fn end(&self) -> u64 {
        end_of(self.last)
    }

    pub(super) fn durable_end(&self) -> u64 {
        self.durable_end
    }

    /// Returns the position of the entry at `index`, without reading the disk. Returns `None` beyond the log's end, and
    /// possibly below the applied entry.
    pub(super) fn position_at(&self, index: u64) -> Option<LogPosition> {
        let start = self.term_starts.iter().rfind(|start| start.index <= index)?;
        (index < self.end()).then_some(LogPosition { term: start.term, index })
    }

    /// Returns the index after the last entry of `term`.
    pub(super) fn end_of_term(&self, term: u64) -> u64 {
        self.term_starts.iter().find(|start| start.term > term).map_or(self.end(), |next| next.index)
    }

    pub(super) fn contains(&self, position: LogPosition) -> bool {
        self.position_at(position.index) == Some(position)
    }

    fn advance_to(&mut self, position: LogPosition) {
        if self.last.is_none_or(|last| last.term != position.term) {
            self.term_starts.push(position);
        }
        self.last = Some(position);
    }

    pub(super) fn append(&mut self, entries: &[Entry]) {
        entries.iter().for_each(|entry| self.advance_to(entry.position));
        let mut done = self.start_write();
        if stator_mutants::is(Mutant::AcknowledgeBeforeSync) {
            std::mem::replace(&mut done, Box::new(drop))(Ok(()));
        }
        self.store.append_deferred(entries, done);
    }

    pub(super) fn save_vote(&mut self, vote: VoteRecord) {
        let done = self.start_write();
        self.last_vote_write = self.last_write;
        self.store.save_vote(vote, done);
    }

    /// Numbers a new write, and returns its callback. The callback only notifies the driver, because it may run on the
    /// log's thread, or at once while the caller holds the replica's lock.
    fn start_write(&mut self) -> DoneCallback {
        self.last_write += 1;
        self.unsynced.push_back((self.last_write, self.end()));
        let (events, replica, instance, write) =
            (self.events.clone(), self.store.replica, self.instance, self.last_write);
        // A send fails only if the node has stopped.
        Box::new(move |result| _ = events.send(Event::Synced { replica, instance, write, result }))
    }

    /// Removes the entries after `last`. The caller must append an entry next, which makes the removal durable.
    pub(super) fn truncate_after(&mut self, last: LogPosition) {
        self.store.log.truncate_after(self.store.replica, last.index);
        self.last = Some(last);
        self.term_starts.retain(|start| start.index <= last.index);
        let end = self.end();
        self.durable_end = self.durable_end.min(end);
        self.unsynced.iter_mut().for_each(|(_, written_end)| *written_end = end.min(*written_end));
    }

    pub(super) fn purge(&mut self, position: LogPosition) {
        self.store.purge_applied(position);
        self.purged = Some(position);
        let outdated = self.term_starts.partition_point(|start| start.term < position.term);
        self.term_starts.drain(..outdated);
    }

    pub(super) fn is_vote_durable(&self) -> bool {
        self.last_vote_write <= self.synced_write
    }

    /// Returns a channel that completes once the vote and the entries below `end` are durable, or `None` if they
    /// already are.
    pub(super) fn when_durable(&mut self, end: u64) -> Option<oneshot::Receiver<()>> {
        if self.is_vote_durable() && end <= self.durable_end || self.unsynced.is_empty() {
            return None;
        }
        if self.waiters.len() > WAITERS_KEPT {
            self.waiters.retain(|(_, waiter)| !waiter.is_closed());
        }
        let (sender, receiver) = oneshot::channel();
        self.waiters.push_back((self.last_write, sender));
        Some(receiver)
    }

    pub(super) fn on_synced(&mut self, write: u64) {
        self.synced_write = self.synced_write.max(write);
        while let Some((_, end)) = self.unsynced.pop_front_if(|(number, _)| *number <= write) {
            self.durable_end = end;
        }
        while let Some((_, waiter)) = self.waiters.pop_front_if(|(number, _)| *number <= write) {
            // A send fails only if the request has timed out.
            _ = waiter.send(());
        }
    }
}
