//! Delivers a table partition's changes to the partitions of a global index. A `Session` decides which changes go to
//! which index partition, and when the saved change log position (cursor) may advance. Its caller only sends the
//! deliveries and passes back the replies.
//!
//! Guarantees:
//! - Each delivery to an index partition continues from the previous one.
//! - The cursor advances only to a position that every index partition has reached, including those without recent
//!   changes.
//! - A backfill page counts as delivered only if every index partition that gets one of its rows accepted it.
//! - The backfill is done only when all changes made before its last page was read are delivered too.
//!
//! One batch is in flight at a time. When the table partition's leader changes, the new leader starts a new `Session`
//! at the saved cursor.

use crate::global_indexes::{Backfill, Delivery, Feed, FeedStatus, MoveFeed, ReadFeed};
use stator_catalog::TokenRange;
use stator_changelog::SequenceNumber;
use stator_item::{PartitionId, TableId, key};
use stator_mutants::{Mutant, is};
use std::collections::BTreeMap;

/// A partition of a global index, to which a table partition sends changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Receiver {
    /// The index partition's id.
    pub partition: PartitionId,
    /// The range of index key hashes that the index partition owns.
    pub tokens: TokenRange,
}

/// An error that stops the delivery of changes to a global index. Delivery must restart from the saved change log
/// position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SessionError {
    /// An index partition lacks changes that precede the batch that it was sent.
    #[error("an index partition is missing changes that precede the batch being sent to it")]
    Gap,
    /// An index row could not be routed to any index partition.
    #[error("an index row has an invalid key, or no index partition covers the hash of its partition key")]
    NoReceiver,
}

/// A batch of changes that was sent to the index partitions and awaits their replies.
#[derive(Clone, Debug)]
struct Batch {
    up_to: SequenceNumber,
    /// Set if this batch has a page of backfilled items. Holds the backfill's progress after that page, and the end of
    /// the table partition's change log at the time the page was read.
    page: Option<(Backfill, SequenceNumber)>,
    /// The index partitions that have not replied yet, with a summary of the delivery sent to each.
    waiting: BTreeMap<PartitionId, SentDelivery>,
}

#[derive(Clone, Copy, Debug)]
struct SentDelivery {
    after: SequenceNumber,
    has_page: bool,
}

/// The state of delivering one table partition's changes to one global index.
#[derive(Clone, Debug)]
pub struct Session {
    index: TableId,
    source: TokenRange,
    start_sequence: SequenceNumber,
    /// The change log position and the backfill progress that are saved in the table partition's state.
    saved: (SequenceNumber, Backfill),
    /// The change record up to which every index partition has received the changes that belong to it.
    position: SequenceNumber,
    backfill: Backfill,
    /// The table partition's last change log position when the final backfill page was read. Set once that page is
    /// delivered.
    last_page_at: Option<SequenceNumber>,
    /// For each index partition, the change log position that it has confirmed, if that is beyond the saved position.
    confirmed: BTreeMap<PartitionId, SequenceNumber>,
    batch: Option<Batch>,
}

impl Session {
    /// Starts delivering changes from the change log position and backfill progress that the table partition has saved.
    pub fn new(source: TokenRange, status: FeedStatus) -> Session {
        let FeedStatus { index, cursor, backfill } = status;
        Session {
            index,
            source,
            start_sequence: cursor,
            saved: (cursor, backfill.clone()),
            position: cursor,
            backfill,
            last_page_at: None,
            confirmed: BTreeMap::new(),
            batch: None,
        }
    }

    /// Returns the change record up to which every index partition has received the changes that belong to it.
    pub fn position(&self) -> SequenceNumber {
        self.position
    }

    /// Returns whether a batch of changes still awaits replies from index partitions.
    pub fn is_waiting(&self) -> bool {
        self.batch.is_some()
    }

    /// Returns how far the backfill's pages have been delivered. This is `Done` once the last page is delivered, even
    /// if changes made before that page was read are still undelivered.
    pub fn pages_delivered(&self) -> Backfill {
        if self.last_page_at.is_some() { Backfill::Done } else { self.backfill.clone() }
    }

    /// Returns the command that reads the next batch from the table partition.
    pub fn read(&self, bytes_max: u64) -> ReadFeed {
        ReadFeed { index: self.index, after: Some(self.position), backfill: Some(self.pages_delivered()), bytes_max }
    }

    fn after(&self, receiver: PartitionId) -> SequenceNumber {
        self.confirmed.get(&receiver).copied().unwrap_or(self.saved.0).max(self.saved.0)
    }

    /// Splits the reply to [`read`](Session::read) into one delivery per affected index partition. The result is empty
    /// if there are no rows to deliver.
    pub fn deliver(
        &mut self,
        feed: Feed,
        receivers: &[Receiver],
    ) -> Result<Vec<(PartitionId, Delivery)>, SessionError> {
        debug_assert_eq!(feed.after, self.position, "the feed must start at the session's position");
        debug_assert!(!self.is_waiting(), "only one batch may be in flight at a time");
        self.start_sequence = feed.start_sequence;
        let (page, backfill) = feed.page.unzip();
        let page = page.unwrap_or_default();
        let mut deliveries: BTreeMap<PartitionId, Delivery> = BTreeMap::new();
        let rows = feed.changes.into_iter().map(|row| (row, false)).chain(page.into_iter().map(|row| (row, true)));
        for (row, of_page) in rows {
            let (_, token) = key::row_key_token(&row.key).map_err(|_| SessionError::NoReceiver)?;
            let receiver = receivers.iter().find(|receiver| receiver.tokens.contains(token));
            let receiver = receiver.ok_or(SessionError::NoReceiver)?.partition;
            let delivery =
                deliveries.entry(receiver).or_insert_with(|| self.delivery(self.after(receiver), feed.up_to));
            if of_page { &mut delivery.page } else { &mut delivery.changes }.push(row);
        }
        Ok(self.send(deliveries, feed.up_to, backfill.map(|backfill| (backfill, feed.last_change))))
    }

    /// Returns empty batches for the index partitions that had no recent changes. Sending them advances those
    /// partitions' change log positions, so that the position saved in the table partition can advance too.
    pub fn advance_idle_receivers(&mut self, receivers: &[Receiver]) -> Vec<(PartitionId, Delivery)> {
        let up_to = self.position;
        let others = receivers.iter().map(|receiver| receiver.partition);
        let others = others.filter(|receiver| self.after(*receiver) < up_to);
        let deliveries = others.map(|receiver| (receiver, self.delivery(self.after(receiver), up_to))).collect();
        self.send(deliveries, up_to, None)
    }

    fn delivery(&self, after: SequenceNumber, up_to: SequenceNumber) -> Delivery {
        let (changes, page) = (Vec::new(), Vec::new());
        Delivery {
            index: self.index,
            source: self.source,
            start_sequence: self.start_sequence,
            after,
            up_to,
            changes,
            page,
        }
    }

    fn send(
        &mut self,
        deliveries: BTreeMap<PartitionId, Delivery>,
        up_to: SequenceNumber,
        page: Option<(Backfill, SequenceNumber)>,
    ) -> Vec<(PartitionId, Delivery)> {
        let sent = |delivery: &Delivery| SentDelivery { after: delivery.after, has_page: !delivery.page.is_empty() };
        let waiting = deliveries.iter().map(|(receiver, delivery)| (*receiver, sent(delivery))).collect();
        self.batch = Some(Batch { up_to, page, waiting });
        self.finish_batch();
        deliveries.into_iter().collect()
    }

    /// Records that an index partition has confirmed all changes up to `up_to`. Fails if its reply shows that it lacks
    /// earlier changes.
    pub fn confirm(&mut self, receiver: PartitionId, up_to: SequenceNumber) -> Result<(), SessionError> {
        let Some(batch) = &mut self.batch else { return Ok(()) };
        let Some(sent) = batch.waiting.remove(&receiver) else { return Ok(()) };
        if up_to < sent.after || up_to < batch.up_to {
            return Err(SessionError::Gap);
        }
        if sent.has_page && up_to != batch.up_to {
            // The index partition ignored the backfill page, because it already has newer changes, which it received
            // before delivery was restarted. The next batch reads the page again.
            batch.page = None;
        }
        let known = self.confirmed.entry(receiver).or_default();
        *known = up_to.max(*known);
        self.finish_batch();
        Ok(())
    }

    fn finish_batch(&mut self) {
        if let Some(batch) = self.batch.take_if(|batch| batch.waiting.is_empty() || is(Mutant::AdvanceCursorEarly)) {
            self.position = batch.up_to;
            match batch.page {
                Some((Backfill::Done, read_at)) => self.last_page_at = Some(read_at),
                Some((backfill, _)) => self.backfill = backfill,
                None => {}
            }
            if self.last_page_at.is_some_and(|read_at| read_at <= self.position) {
                self.backfill = Backfill::Done;
            }
        }
    }

    /// Returns whether delivery to the index has progressed beyond the state saved in the table partition.
    pub fn is_ahead(&self) -> bool {
        (self.position, &self.backfill) != (self.saved.0, &self.saved.1)
    }

    /// Returns whether the backfill is done, but the table partition has not saved that yet.
    pub fn is_done_unsaved(&self) -> bool {
        self.backfill == Backfill::Done && self.saved.1 != Backfill::Done
    }

    /// Returns the command that saves how far changes have been delivered to the index. Returns `None` if there is no
    /// new progress, a batch is in flight, or an index partition has not confirmed the change log position yet (see
    /// [`advance_idle_receivers`](Session::advance_idle_receivers)).
    pub fn save(&self, receivers: &[Receiver]) -> Option<MoveFeed> {
        let has_confirmed = |receiver: &Receiver| self.after(receiver.partition) >= self.position;
        let can_save = self.is_ahead() && self.batch.is_none() && receivers.iter().all(has_confirmed);
        let command = MoveFeed { index: self.index, to: self.position, backfill: self.backfill.clone() };
        (can_save || is(Mutant::AdvanceCursorEarly)).then_some(command)
    }

    /// Records that the command returned by [`save`](Session::save) was applied.
    pub fn saved(&mut self) {
        self.saved = (self.position, self.backfill.clone());
        self.confirmed.retain(|_, confirmed| *confirmed > self.position);
    }
}
