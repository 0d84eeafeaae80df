//! A table partition's progress in sending changes to each global index (the index's feed). A new table description
//! adds and removes feeds, and the consumer that delivers the changes advances them.

use super::received::update_stored;
use crate::{
    change_log::ChangeLog,
    command::{Answer, Read, Write},
    evaluate::{EvalContext, EvalReader, Outcome},
    keys::{self, tag},
    parts::{ApplyContext, Merge, Part, PartChange, Split, number, stored},
    state::{PartitionState, Progress, ReadState},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{GlobalIndex, KeySpan, PartitionDescription, TableDescription};
use stator_changelog::SequenceNumber;
use stator_commands::{
    Refusal, Reply,
    global_indexes::{Backfill, DescribeFeeds, FeedStatus, MoveFeed, Positions},
    resize::Drain,
};
use stator_format::first_version;
use stator_item::{KeyPosition, TableId, key::prefix_bounds};
use stator_rows::{FamilyKind, ReadError, ReadRows};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum size in bytes of the change records that a partition retains for global indexes. At this size, writes to the
/// table are throttled.
pub const CHANGE_LOG_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// A table partition's saved progress for one global index.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct IndexFeed {
    /// The last change record before the partition learned of the index. Records up to this one are not sent to the
    /// index.
    pub start_sequence: SequenceNumber,
    /// All partitions of the index have received the changes up to this record.
    pub cursor: SequenceNumber,
    /// Progress of indexing the items that existed before the index.
    pub backfill: Backfill,
    /// Where the last delivery to each range of the index has ended, as of the cursor. Each step has its own row, so
    /// that a save writes only the ranges that got a delivery.
    #[serde(skip)]
    pub delivered: Arc<Positions>,
}

impl IndexFeed {
    fn new(start_sequence: SequenceNumber, backfill: Backfill) -> IndexFeed {
        IndexFeed { start_sequence, cursor: start_sequence, backfill, delivered: Arc::default() }
    }
}

/// The value of the row of one step of [`IndexFeed::delivered`]. The row's key has the index and the step's token.
#[derive(Serialize, Deserialize)]
struct DeliveredUpTo(SequenceNumber);

/// The global indexes to which a table partition sends its changes, each with its progress.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Feeds(Arc<BTreeMap<TableId, IndexFeed>>);

first_version!(1, IndexFeed => "index feed", DeliveredUpTo => "end of a delivery");

impl Write for MoveFeed {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        // Validate the new cursor against the applied state only. That is enough, because it can only refer to change
        // records that are already applied.
        let state = reader.state();
        let refused = |reason: &str| Ok(ctx.refused(Refusal::Invalid(reason.to_owned())));
        let Some(feed) = state.parts.feeds.get(self.index) else {
            // A partition may have retired before the index was created, or after it had stopped feeding the index.
            if reader.is_retired() {
                return Ok(ctx.done(Ok(None)));
            }
            return refused("this partition does not feed the index");
        };
        // A retired partition writes no more records, so a later position means the end of its log.
        let to = if reader.is_retired() { self.to.min(state.last_change()) } else { self.to };
        if to > state.last_change() {
            return refused("the cursor cannot move past the last change record");
        }
        let moves = feed.cursor < to || feed.backfill < self.backfill || !self.delivered.is_empty();
        Ok(ctx.done(Ok(moves.then(|| PartChange::Feeds(MoveFeed { to, ..self.clone() })))))
    }
}

impl Read for DescribeFeeds {
    fn read(&self, state: &ReadState, _rows: &dyn ReadRows) -> Answer {
        let status = |(index, feed): (&TableId, &IndexFeed)| FeedStatus {
            index: *index,
            cursor: feed.cursor,
            backfill: feed.backfill.clone(),
        };
        Ok(Ok(Reply::Feeds(state.parts.feeds.0.iter().map(status).collect())))
    }
}

impl Feeds {
    pub(crate) fn get(&self, index: TableId) -> Option<&IndexFeed> {
        self.0.get(&index)
    }

    /// Returns the cursor of the global index that lags the most, or `None` if there is no global index.
    fn slowest(&self) -> Option<SequenceNumber> {
        self.0.values().map(|feed| feed.cursor).min()
    }

    fn put(&mut self, index: TableId, feed: IndexFeed, at: &mut ApplyContext<'_>) {
        at.put(tag::FEED, &index.0.to_be_bytes(), &feed);
        Arc::make_mut(&mut self.0).insert(index, feed);
    }

    fn end(&mut self, index: TableId, at: &mut ApplyContext<'_>) {
        Arc::make_mut(&mut self.0).remove(&index);
        let prefix = keys::state_key(at.partition, tag::FEED, &index.0.to_be_bytes());
        at.writes.delete_range(FamilyKind::State, prefix_bounds(prefix.to_vec()));
    }
}

impl Part for Feeds {
    const TAGS: &'static [u8] = &[tag::FEED];
    type Change = MoveFeed;
    type InFlight = ();
    type Read = Feeds;

    fn load_row(&mut self, _tag: u8, rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        let (feeds, (index, first)) = (Arc::make_mut(&mut self.0), rest.split_at(rest.len().min(8)));
        let index = TableId(number(index)?);
        if first.is_empty() {
            feeds.insert(index, stored(value)?);
            return Ok(());
        }
        let feed = feeds.get_mut(&index).ok_or_else(|| ReadError::damaged("state row", "its index feed is missing"))?;
        Arc::make_mut(&mut feed.delivered).load_step(KeyPosition::from_bytes(first), stored::<DeliveredUpTo>(value)?.0);
        Ok(())
    }

    fn for_reads(&self) -> Feeds {
        self.clone()
    }

    fn apply(&mut self, change: MoveFeed, at: &mut ApplyContext<'_>) {
        // The global index may have been deleted since the leader proposed this update of its cursor.
        let Some(feed) = Arc::make_mut(&mut self.0).get_mut(&change.index) else { return };
        feed.cursor = feed.cursor.max(change.to);
        feed.backfill = feed.backfill.clone().max(change.backfill);
        let index = change.index.0.to_be_bytes();
        at.put(tag::FEED, &index, &*feed);
        for (span, up_to) in change.delivered.ranges(KeySpan::ALL).into_iter().filter(|(_, up_to)| up_to.0 > 0) {
            let raise = |old: &mut SequenceNumber| *old = up_to.max(*old);
            let delivered = Arc::make_mut(&mut feed.delivered);
            update_stored(delivered, (span, raise), (tag::FEED, &index), |up_to| DeliveredUpTo(*up_to), at);
        }
    }

    fn apply_description(&mut self, table: &TableDescription, is_first: bool, at: &mut ApplyContext<'_>) {
        if table.id != at.progress.table {
            return;
        }
        let fed: BTreeSet<TableId> = table
            .global_indexes
            .iter()
            .filter(|index| index.is_maintained())
            .map(|index: &GlobalIndex| index.id)
            .collect();
        let ended: Vec<TableId> = self.0.keys().copied().filter(|index| !fed.contains(index)).collect();
        ended.into_iter().for_each(|index| self.end(index, at));
        for index in fed {
            if !self.0.contains_key(&index) {
                let backfill = if is_first { Backfill::Done } else { Backfill::UpTo(Bytes::new()) };
                self.put(index, IndexFeed::new(at.progress.last_change, backfill), at);
            }
        }
    }

    fn close(&mut self, at: &mut ApplyContext<'_>) {
        let indexes: Vec<TableId> = self.0.keys().copied().collect();
        indexes.into_iter().for_each(|index| self.end(index, at));
    }

    fn consumed_up_to(&self) -> Option<SequenceNumber> {
        self.slowest()
    }

    fn has_pending_work(&self, last_change: SequenceNumber) -> bool {
        self.0.values().any(|feed| feed.cursor < last_change || feed.backfill != Backfill::Done)
    }

    fn check_change_log_quota(&self, log: &ChangeLog<'_>) -> Result<(), Refusal> {
        match self.slowest() {
            Some(cursor) if log.bytes_after(cursor) >= CHANGE_LOG_BYTES_MAX => Err(Refusal::ChangeLogFull),
            _ => Ok(()),
        }
    }

    /// After a partition split, each new partition continues the index backfill for its own items. The parent partition
    /// delivers the changes that were made before the split.
    fn split(&self, at: &Split) -> (Feeds, Feeds) {
        let start_sequence = at.progress.last_change;
        let half = |backfill: &dyn Fn(&Backfill) -> Backfill| {
            let feeds =
                self.0.iter().map(|(index, feed)| (*index, IndexFeed::new(start_sequence, backfill(&feed.backfill))));
            Feeds(Arc::new(feeds.collect()))
        };
        (half(&|backfill| backfill.split(at.position).0), half(&|backfill| backfill.split(at.position).1))
    }

    /// Both sources feed the same indexes, because the table's description does not change during a merge.
    fn merge(left: &Feeds, right: &Feeds, at: &Merge) -> Feeds {
        let start_sequence = at.left.last_change.max(at.right.last_change);
        let feeds = left.0.iter().map(|(index, feed)| {
            let of_right = right.get(*index).map_or(Backfill::UpTo(Bytes::new()), |feed| feed.backfill.clone());
            let backfill = Backfill::merge(&feed.backfill, &of_right);
            (*index, IndexFeed::new(start_sequence, backfill))
        });
        Feeds(Arc::new(feeds.collect()))
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        for (index, feed) in self.0.iter() {
            at.put(tag::FEED, &index.0.to_be_bytes(), feed);
            for (first, up_to) in feed.delivered.steps(KeySpan::ALL) {
                at.put(
                    tag::FEED,
                    &[&index.0.to_be_bytes()[..], &first.to_bytes()[..]].concat(),
                    &DeliveredUpTo(*up_to),
                );
            }
        }
    }

    /// Keeps the cursors, to deliver the remaining change records. The successors continue the backfills.
    fn retire(&mut self, at: &mut ApplyContext<'_>, _successors: &[PartitionDescription]) {
        Arc::make_mut(&mut self.0).values_mut().for_each(|feed| feed.backfill = Backfill::Done);
        self.write_rows(at);
    }

    fn is_drained(&self, consumer: Drain, progress: &Progress) -> bool {
        let cursor = match consumer {
            Drain::Index(index) => self.get(index).map(|feed| feed.cursor),
            Drain::All => self.slowest(),
            _ => None,
        };
        cursor.is_none_or(|cursor| cursor >= progress.last_change)
    }
}

impl PartitionState {
    /// Returns the ids of the global indexes to which this partition sends its changes.
    pub fn feeds(&self) -> impl Iterator<Item = TableId> {
        self.parts.feeds.0.keys().copied()
    }
}
