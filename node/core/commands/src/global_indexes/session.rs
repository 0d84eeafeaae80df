//! Delivers a table partition's changes to the partitions of a global index. A `Session` decides which changes go to
//! which index partition, and when the saved change log position (cursor) may advance. Its caller only sends the
//! deliveries and passes back the replies.
//!
//! Guarantees:
//! - Each delivery to an index partition continues from the previous one.
//! - The cursor advances only to a position up to which every index partition has its changes.
//! - An index partition gets no delivery for changes that do not concern it, except for its first one.
//! - A backfill page counts as delivered only if every index partition that gets one of its rows accepted it.
//! - The backfill is done only when all changes made before its last page was read are delivered too.
//!
//! One batch is in flight at a time. When the table partition's leader changes, the new leader starts a new `Session`
//! at the saved cursor.

use crate::global_indexes::{Backfill, Delivery, Feed, FeedStatus, MoveFeed, Positions, ReadFeed};
use stator_catalog::KeySpan;
use stator_changelog::SequenceNumber;
use stator_item::{PartitionId, TableId, key};
use stator_mutants::{Mutant, is};
use std::collections::BTreeMap;

/// A partition of a global index, to which a table partition sends changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Receiver {
    /// The index partition's id.
    pub partition: PartitionId,
    /// The keys that the index partition owns.
    pub span: KeySpan,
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
    /// The list of index partitions has both a source and the successor of a merge.
    #[error("the index's partitions merged while they were being listed")]
    Overlap,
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
    span: KeySpan,
    has_page: bool,
}

/// The state of delivering one table partition's changes to one global index.
#[derive(Clone, Debug)]
pub struct Session {
    index: TableId,
    source: KeySpan,
    /// The change log position and the backfill progress that are saved in the table partition's state.
    saved: (SequenceNumber, Backfill),
    /// The change record up to which every index partition has received the changes that belong to it.
    position: SequenceNumber,
    backfill: Backfill,
    /// The table partition's last change log position when the final backfill page was read. Set once that page is
    /// delivered.
    last_page_at: Option<SequenceNumber>,
    /// The ends of the deliveries that were confirmed since the last save.
    unsaved: Positions,
    batch: Option<Batch>,
    has_finished_batch: bool,
    /// The ranges of the index that get no more deliveries. Empty unless the session is a [bypass](Session::bypass).
    skipped: Vec<KeySpan>,
}

impl Session {
    /// Starts delivering changes from the change log position and backfill progress that the table partition has saved.
    pub fn new(source: KeySpan, status: FeedStatus) -> Session {
        let FeedStatus { index, cursor, backfill } = status;
        Session {
            index,
            source,
            saved: (cursor, backfill.clone()),
            position: cursor,
            backfill,
            last_page_at: None,
            unsaved: Positions::default(),
            batch: None,
            has_finished_batch: false,
            skipped: Vec::new(),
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

    /// Splits the reply to [`read`](Session::read) into one delivery per affected index partition. The result is empty
    /// if there are no rows to deliver. `receivers` must be in token order.
    pub fn deliver(&mut self, feed: Feed, receivers: &[Receiver]) -> Result<Vec<(Receiver, Delivery)>, SessionError> {
        debug_assert_eq!(feed.after, self.position, "the feed must start at the session's position");
        debug_assert!(!self.is_waiting(), "only one batch may be in flight at a time");
        if receivers.windows(2).any(|pair| pair[0].span.last >= pair[1].span.first) {
            return Err(SessionError::Overlap);
        }
        let Feed { start_sequence, delivered, up_to, changes, last_change, page, .. } = feed;
        let empty = |Receiver { span, .. }: Receiver| Delivery {
            index: self.index,
            source: self.source,
            start_sequence,
            after: delivered.highest(span).max(self.unsaved.highest(span)).max(start_sequence),
            up_to,
            changes: Vec::new(),
            page: Vec::new(),
        };
        let mut deliveries: BTreeMap<usize, Delivery> = BTreeMap::new();
        if !self.has_finished_batch {
            // Each index partition gets one delivery from a successor even if no change concerns it. That shows
            // `stator check` that a replica of the index has all changes of the predecessors.
            let is_new = |at: &usize| delivered.lowest(receivers[*at].span) < start_sequence;
            deliveries.extend((0..receivers.len()).filter(is_new).map(|at| (at, empty(receivers[at]))));
        }
        let (page, backfill) = page.unzip();
        let of_page = page.into_iter().flatten().map(|row| (row, true));
        for (row, of_page) in changes.into_iter().map(|row| (row, false)).chain(of_page) {
            let (_, position) = key::row_key_position(&row.key).map_err(|_| SessionError::NoReceiver)?;
            let at = receivers.partition_point(|receiver| receiver.span.last < position);
            let receiver =
                receivers.get(at).filter(|one| one.span.contains(position)).ok_or(SessionError::NoReceiver)?;
            let delivery = deliveries.entry(at).or_insert_with(|| empty(*receiver));
            if of_page { &mut delivery.page } else { &mut delivery.changes }.push(row);
        }
        let deliveries = deliveries.into_iter().map(|(at, delivery)| (receivers[at], delivery));
        let deliveries: Vec<_> = deliveries.filter(|(receiver, _)| !self.skips(receiver.span)).collect();
        let sent = |(receiver, delivery): &(Receiver, Delivery)| {
            (receiver.partition, SentDelivery { span: receiver.span, has_page: !delivery.page.is_empty() })
        };
        let page = backfill.map(|backfill| (backfill, last_change));
        self.batch = Some(Batch { up_to, page, waiting: deliveries.iter().map(sent).collect() });
        self.finish_batch();
        Ok(deliveries)
    }

    /// Returns whether an index partition that has rows in this batch is skipped. If a merge has added tokens to a
    /// skipped range, they miss this batch, and so are skipped from now on.
    fn skips(&mut self, span: KeySpan) -> bool {
        let is_skipped = self.skipped.iter().any(|skipped| skipped.intersection(&span).is_some());
        if is_skipped && !self.skipped.contains(&span) {
            self.skipped.push(span);
        }
        is_skipped
    }

    /// Returns a second session, which continues after the batch in flight without the index partitions that have not
    /// confirmed it. It never saves its progress, so this session sends the same changes later.
    ///
    /// Returns `None` if no batch is in flight, or during a backfill, when nobody can read the index.
    pub fn bypass(&self) -> Option<Session> {
        let batch = self.batch.as_ref().filter(|_| self.backfill == Backfill::Done)?;
        let skipped = self.skipped.iter().copied().chain(batch.waiting.values().map(|sent| sent.span)).collect();
        Some(Session { position: batch.up_to, batch: None, has_finished_batch: true, skipped, ..self.clone() })
    }

    /// Returns whether the session skips all of these index partitions.
    pub fn skips_all(&self, receivers: &[Receiver]) -> bool {
        let is_skipped = |span| self.skipped.iter().any(|skipped| skipped.intersection(span).is_some());
        receivers.iter().all(|receiver| is_skipped(&receiver.span))
    }

    /// Gives up the batch in flight, so that it is read and divided again.
    pub fn abandon_batch(&mut self) {
        self.batch = None;
    }

    /// Records an index partition's reply, which is its position. Fails if that shows that it lacks earlier changes.
    pub fn confirm(&mut self, receiver: PartitionId, up_to: SequenceNumber) -> Result<(), SessionError> {
        let Some(batch) = &mut self.batch else { return Ok(()) };
        let Some(sent) = batch.waiting.get(&receiver).copied() else { return Ok(()) };
        if up_to < batch.up_to {
            return Err(SessionError::Gap);
        }
        if sent.has_page && up_to != batch.up_to {
            // The index partition ignored the backfill page, because it already has newer changes, which it received
            // before delivery was restarted. The next batch reads the page again.
            batch.page = None;
        }
        batch.waiting.remove(&receiver);
        self.unsaved.raise(sent.span, batch.up_to);
        self.finish_batch();
        Ok(())
    }

    fn finish_batch(&mut self) {
        if let Some(batch) = self.batch.take_if(|batch| batch.waiting.is_empty() || is(Mutant::AdvanceCursorEarly)) {
            (self.position, self.has_finished_batch) = (batch.up_to, true);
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
        (self.position, &self.backfill) != (self.saved.0, &self.saved.1) || !self.unsaved.is_empty()
    }

    /// Returns whether the backfill is done, but the table partition has not saved that yet.
    pub fn is_done_unsaved(&self) -> bool {
        self.backfill == Backfill::Done && self.saved.1 != Backfill::Done
    }

    /// Returns the command that saves how far changes have been delivered to the index. Returns `None` if there is no
    /// new progress, a batch is in flight, or the session skips index partitions.
    pub fn save(&self) -> Option<MoveFeed> {
        let can_save = self.is_ahead() && self.batch.is_none() && self.skipped.is_empty();
        let (backfill, delivered) = (self.backfill.clone(), self.unsaved.clone());
        let command = MoveFeed { index: self.index, to: self.position, backfill, delivered };
        (can_save || is(Mutant::AdvanceCursorEarly)).then_some(command)
    }

    /// Records that the command returned by [`save`](Session::save) was applied.
    pub fn saved(&mut self) {
        self.saved = (self.position, self.backfill.clone());
        self.unsaved = Positions::default();
    }
}
