//! A partition's replication state for a global table: how far each other region has received its writes.
//!
//! Guarantees: every write that a region has not received is either in the change log or covered by a table copy. An
//! unreachable region never blocks writes, and retains at most [`LOG_BYTES_MAX`] of change records.

mod resize;

use super::{
    fence::FINAL_VERSION,
    nothing_copied,
    watermarks::{self, RangeTimes, Watermarks},
};
use crate::{
    change_log::changes_after,
    command::{Answer, Read, Write},
    effects::Effects,
    evaluate::{EvalContext, EvalReader, Outcome},
    keys::tag,
    parts::{self, ApplyContext, Part, PartChange, Split, stored},
    state::{PartitionState, Progress, ReadState},
};
use serde::{Deserialize, Serialize};
use stator_catalog::{KeySpan, PartitionDescription};
use stator_changelog::SequenceNumber;
use stator_commands::{
    EntryNumber, Refusal, Reply,
    global_indexes::Backfill,
    regions::{DescribeRegionFeeds, MoveRegionFeed, RegionFeedStatus, ReleaseLog, Replicate, Watermark},
    resize::Drain,
    strong_tables::NO_REGION,
};
use stator_format::first_version;
use stator_item::{IndexNumber, KeyPosition, RegionId, Timestamp};
use stator_rows::{ReadError, ReadRows, items::TOMBSTONES, tombstones};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum bytes of change records retained for a lagging region. Beyond this, the region catches up through a scan of
/// the partition instead.
pub(super) const LOG_BYTES_MAX: u64 = if cfg!(test) { 2 } else { 256 } * 1024 * 1024;

/// The progress of replication from this partition to one region.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegionCursor {
    /// The last change record that the region has received.
    pub cursor: SequenceNumber,
    /// The region has all local writes with a version before this time, in milliseconds since 1970.
    pub watermark_ms: u64,
    /// The id of the current copy of the table's items to this region, which distinguishes it from earlier copies.
    pub copy: u64,
    /// The progress of copying the table's items to this region. New changes are sent concurrently.
    pub copied: Backfill,
    /// A cutoff time for copying the table to this region, in milliseconds. The copy skips older local writes, because
    /// they were already sent. If it is 0, all items are copied, even those written by other regions.
    pub copied_from_ms: u64,
}

/// A partition's replication state for the other regions of its table.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Regions(Option<Arc<RegionsState>>);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct RegionsState {
    version: u64,
    own: RegionId,
    sent: BTreeMap<RegionId, RegionCursor>,
    watermarks: Watermarks,
    /// The times before which tombstones may have been dropped.
    dropped: RangeTimes,
    /// Lower bound on the version time of future local writes, in milliseconds since 1970.
    floor_ms: u64,
    /// Whether client writes are refused. See [`FenceWrites`](stator_commands::regions::FenceWrites).
    is_fenced: bool,
}

/// A change to a partition's cross-region replication state.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum RegionsChange {
    /// Sets the regions to which the table is replicated.
    Replicate(Replicate),
    /// Saves the progress of replication to one region.
    Move(MoveRegionFeed),
    /// Starts copying the table's items to the region, instead of sending it the change records that it has not
    /// received.
    Copy(RegionId),
    /// Records another region's promise that it has sent all its writes up to a given time (its watermark).
    RecordWatermark(Watermark),
    /// Raises the lower bound for new item versions to this time, in milliseconds since 1970.
    AdvanceVersionFloor(u64),
    /// Refuses client writes until the next `Replicate`.
    Fence,
    /// Refuses client writes permanently.
    FencePermanently,
    /// Records that tombstones with versions before this time were dropped, in milliseconds since 1970.
    RecordDropped(u64),
}

first_version!(1, RegionsState => "regions of a partition", RegionsChange => "change of a partition's regions");

impl EvalReader<'_> {
    /// Returns the version of the latest [`Replicate`], including one that is not applied yet.
    pub(super) fn replicas_version(&mut self) -> Option<u64> {
        let in_flight = self.in_flight().regions.version.inspect(|(_, entry)| self.depend_on(*entry));
        let applied = self.state().parts.regions.0.as_ref().map(|regions| regions.version);
        in_flight.map(|(version, _)| version).or(applied)
    }

    /// Returns whether a write with this version has arrived before, and a dropped tombstone may have replaced it.
    ///
    /// The time of the dropped tombstones is not enough to tell: a replica that was created later may have a slow
    /// clock. So the watermark of the write's region must be past the write too, unless that region has left.
    pub(super) fn is_replayed(&self, position: KeyPosition, version: Timestamp) -> bool {
        let Some(regions) = &self.state().parts.regions.0 else { return false };
        // This holds whether or not the drop that is in flight is committed, so the reply need not wait for it.
        let dropped_ms = watermarks::time_at(&regions.dropped, position).max(self.in_flight().regions.dropped_ms);
        let writer = RegionId(version.node);
        let received_ms = || regions.watermarks.get(&writer).map_or(0, |times| watermarks::time_at(times, position));
        version.wall_ms < dropped_ms && (!regions.sent.contains_key(&writer) || version.wall_ms < received_ms())
    }

    /// Returns whether client writes are currently refused.
    pub(crate) fn is_fenced(&mut self) -> bool {
        match self.in_flight().regions.is_fenced.inspect(|(_, entry)| self.depend_on(*entry)) {
            Some((is_fenced, _)) => is_fenced,
            None => self.state().parts.regions.is_fenced(),
        }
    }
}

impl Regions {
    /// Returns whether the applied state refuses writes from clients.
    pub(crate) fn is_fenced(&self) -> bool {
        self.0.as_ref().is_some_and(|regions| regions.is_fenced)
    }
}

impl Write for Replicate {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        if reader.is_closed() {
            return Ok(ctx.refused(Refusal::NoSuchTable));
        }
        let is_newer = reader.replicas_version().is_none_or(|known| known < self.version);
        Ok(ctx.done(Ok(is_newer.then(|| PartChange::Regions(RegionsChange::Replicate(self.clone()))))))
    }
}

impl Write for MoveRegionFeed {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let state = reader.state();
        let Some(sent) = state.parts.regions.sent_to(self.region) else { return Ok(ctx.refused(no_such_feed())) };
        if self.to > state.last_change() {
            return Ok(ctx.refused(Refusal::Invalid("the cursor cannot move past the last change record".to_owned())));
        }
        let moves = sent.cursor < self.to
            || Some(sent.watermark_ms) < self.watermark_ms
            || sent.copy == self.copy && sent.copied < self.copied;
        // New item versions have a lower bound. Raise it only to a time that the regions agree on, because a local
        // clock that is ahead would otherwise push all later versions ahead too.
        let floor = ctx.now.regions_ms.map(|ms| RegionsChange::AdvanceVersionFloor(ms.min(ctx.timestamp.wall_ms)));
        let parts = [RegionsChange::Move(self.clone())].into_iter().chain(floor).map(PartChange::Regions).collect();
        Ok((moves.then(|| Effects { parts, ..Effects::default() }), ctx.timestamp, Ok(Reply::Done)))
    }
}

impl Write for ReleaseLog {
    fn evaluate(&self, ctx: &EvalContext<'_>, reader: &mut EvalReader<'_>) -> Result<Outcome, ReadError> {
        let state = reader.state();
        let Some(sent) = state.parts.regions.sent_to(self.region) else { return Ok(ctx.refused(no_such_feed())) };
        // A retired partition has no items to copy, and its change log no longer grows.
        let is_too_much = state.change_log().bytes_after(sent.cursor) >= LOG_BYTES_MAX && !reader.is_retired();
        Ok(ctx.done(Ok(is_too_much.then_some(PartChange::Regions(RegionsChange::Copy(self.region))))))
    }
}

impl Read for DescribeRegionFeeds {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let status = |(region, sent): (&RegionId, &RegionCursor)| {
            let first_pending = changes_after(sent.cursor, 1, state, rows)?;
            Ok(RegionFeedStatus {
                region: *region,
                is_backfilled: sent.copied == Backfill::Done,
                cursor: sent.cursor,
                last_change: state.progress.last_change,
                oldest_pending_ms: first_pending.first().map(|record| record.created_ms),
            })
        };
        let regions = state.parts.regions.0.iter().flat_map(|regions| &regions.sent);
        Ok(Ok(Reply::RegionFeeds(regions.map(status).collect::<Result<_, ReadError>>()?)))
    }
}

pub(super) fn no_such_feed() -> Refusal {
    Refusal::Invalid("the table is not replicated to that region".to_owned())
}

impl Regions {
    /// Returns the local region if the table exchanges writes with other regions.
    pub(crate) fn region(&self) -> Option<RegionId> {
        self.sender().filter(|region| *region != NO_REGION)
    }

    /// Like [`Regions::region`], but returns [`NO_REGION`] for a shared table.
    pub(super) fn sender(&self) -> Option<RegionId> {
        self.0.as_ref().filter(|regions| !regions.sent.is_empty()).map(|regions| regions.own)
    }

    pub(crate) fn sent_to(&self, region: RegionId) -> Option<&RegionCursor> {
        self.0.as_ref()?.sent.get(&region)
    }

    pub(super) fn floor_ms(&self) -> u64 {
        self.0.as_ref().map_or(0, |regions| regions.floor_ms)
    }

    /// Returns a cutoff time in milliseconds since 1970. Tombstones whose version is older than that are no longer
    /// needed.
    pub(super) fn needed_from_ms(&self, span: KeySpan) -> u64 {
        self.0.as_ref().map_or(0, |regions| watermarks::needed_from_ms(&regions.sent, &regions.watermarks, span))
    }

    fn put(&mut self, regions: RegionsState, at: &mut ApplyContext<'_>) {
        at.put(tag::REGIONS, &[], &regions);
        self.0 = Some(Arc::new(regions));
    }

    /// Updates the progress of replication to one region. Does nothing if the region has left the global table since
    /// the update was proposed.
    fn change(&mut self, region: RegionId, at: &mut ApplyContext<'_>, change: impl FnOnce(&mut RegionCursor)) {
        let Some(mut regions) = self.0.as_deref().cloned() else { return };
        if let Some(sent) = regions.sent.get_mut(&region) {
            change(sent);
            self.put(regions, at);
        }
    }

    fn fence_permanently(&mut self, at: &mut ApplyContext<'_>) {
        // A table that never had replicas in other regions has no replication state yet, so create an empty one. `own`,
        // the local region's id, is a placeholder. It is never read, because `sent` lists no other regions.
        let regions = self.0.as_deref().cloned().unwrap_or_else(|| RegionsState {
            version: 0,
            own: RegionId(0),
            sent: BTreeMap::new(),
            watermarks: Watermarks::default(),
            dropped: RangeTimes::new(),
            floor_ms: 0,
            is_fenced: false,
        });
        self.put(RegionsState { version: FINAL_VERSION, is_fenced: true, ..regions }, at);
    }

    fn replicate(&mut self, Replicate { version, region, to, lost }: Replicate, at: &mut ApplyContext<'_>) {
        let known = self.0.as_deref().cloned();
        let (known, mut watermarks, dropped) =
            known.map(|regions| (regions.sent, regions.watermarks, regions.dropped)).unwrap_or_default();
        let initial = || RegionCursor {
            cursor: at.progress.last_change,
            watermark_ms: 0,
            copy: at.progress.last_entry.0,
            copied: nothing_copied(),
            copied_from_ms: 0,
        };
        // Forget how far the writes of removed regions have been received, so that a region that rejoins starts from
        // scratch.
        watermarks.retain(|region, _| to.contains(region));
        let is_lost = |region: &RegionId| lost.contains(region) && !to.contains(region);
        let needs_full_copy = known.keys().any(is_lost);
        let sent = to.iter().map(|region| {
            let sent = match known.get(region) {
                Some(sent) if needs_full_copy => {
                    RegionCursor { cursor: sent.cursor, watermark_ms: sent.watermark_ms, ..initial() }
                }
                Some(sent) => sent.clone(),
                None => initial(),
            };
            (*region, sent)
        });
        let (sent, floor_ms) = (sent.collect(), self.floor_ms());
        let regions = RegionsState { version, own: region, sent, watermarks, dropped, floor_ms, is_fenced: false };
        if regions.sent.is_empty() && !known.is_empty() && region != NO_REGION {
            at.delete_items(tombstones::bounds(at.progress.table, at.progress.span));
        }
        self.put(regions, at);
    }
}

impl RegionCursor {
    fn advance(&mut self, to: MoveRegionFeed) {
        self.cursor = self.cursor.max(to.to);
        self.watermark_ms = self.watermark_ms.max(to.watermark_ms.unwrap_or(0));
        // Ignore the progress of an earlier attempt to copy the table to this region, because a restarted copy must
        // start from the beginning.
        if self.copy == to.copy {
            self.copied = self.copied.clone().max(to.copied);
        }
    }

    fn begin_copy(&mut self, progress: &Progress) {
        if self.copied == Backfill::Done {
            self.copied_from_ms = self.watermark_ms;
        }
        (self.cursor, self.copied, self.copy) = (progress.last_change, nothing_copied(), progress.last_entry.0);
    }
}

/// The changes to the replication state that are evaluated but not yet applied.
#[derive(Debug, Default)]
pub struct RegionsInFlight {
    /// The id of the local region as an unapplied log entry sets it, with that entry's number. The id is `None` if the
    /// entry ends the table's replication.
    region: Option<(Option<RegionId>, EntryNumber)>,
    /// The version of the latest in-flight [`Replicate`].
    version: Option<(u64, EntryNumber)>,
    is_fenced: Option<(bool, EntryNumber)>,
    pub(super) floor_ms: u64,
    dropped_ms: u64,
}

impl RegionsInFlight {
    pub(super) fn region(&self) -> Option<(Option<RegionId>, EntryNumber)> {
        self.region
    }
}

impl parts::InFlight<RegionsChange> for RegionsInFlight {
    fn add(&mut self, entry: EntryNumber, change: &RegionsChange) {
        if let RegionsChange::Replicate(Replicate { version, region, to, .. }) = change {
            self.version = Some((*version, entry));
            self.region = Some(((!to.is_empty()).then_some(*region), entry));
            self.is_fenced = Some((false, entry));
        }
        if *change == RegionsChange::Fence {
            self.is_fenced = Some((true, entry));
        }
        if *change == RegionsChange::FencePermanently {
            self.version = Some((FINAL_VERSION, entry));
            self.is_fenced = Some((true, entry));
        }
        if let RegionsChange::AdvanceVersionFloor(floor_ms) = change {
            self.floor_ms = self.floor_ms.max(*floor_ms);
        }
        if let RegionsChange::RecordDropped(dropped_ms) = change {
            self.dropped_ms = self.dropped_ms.max(*dropped_ms);
        }
    }

    fn release(&mut self, applied: EntryNumber) {
        self.region.take_if(|(_, entry)| *entry <= applied);
        self.version.take_if(|(_, entry)| *entry <= applied);
        self.is_fenced.take_if(|(_, entry)| *entry <= applied);
    }
}

impl Part for Regions {
    const TAGS: &'static [u8] = &[tag::REGIONS];
    type Change = RegionsChange;
    type InFlight = RegionsInFlight;
    type Read = Regions;

    fn load_row(&mut self, _tag: u8, _rest: &[u8], value: &[u8]) -> Result<(), ReadError> {
        self.0 = Some(Arc::new(stored(value)?));
        Ok(())
    }

    fn for_reads(&self) -> Regions {
        self.clone()
    }

    fn apply(&mut self, change: RegionsChange, at: &mut ApplyContext<'_>) {
        match change {
            RegionsChange::Replicate(replicate) if at.is_retired => self.replicate_when_retired(&replicate, at),
            RegionsChange::Replicate(replicate) => self.replicate(replicate, at),
            RegionsChange::Move(to) => self.change(to.region, at, |sent| sent.advance(to)),
            RegionsChange::Copy(region) => {
                let progress = at.progress;
                self.change(region, at, |sent| sent.begin_copy(progress));
            }
            RegionsChange::AdvanceVersionFloor(floor_ms) => {
                if let Some(regions) = self.0.as_deref().filter(|regions| regions.floor_ms < floor_ms) {
                    self.put(RegionsState { floor_ms, ..regions.clone() }, at);
                }
            }
            RegionsChange::Fence => {
                if let Some(regions) = self.0.as_deref().cloned() {
                    self.put(RegionsState { is_fenced: true, ..regions }, at);
                }
            }
            RegionsChange::FencePermanently => self.fence_permanently(at),
            RegionsChange::RecordWatermark(watermark) => {
                let Some(mut regions) = self.0.as_deref().cloned() else { return };
                watermarks::record(&mut regions.watermarks, watermark);
                self.put(regions, at);
            }
            RegionsChange::RecordDropped(up_to_ms) => {
                let Some(mut regions) = self.0.as_deref().cloned() else { return };
                watermarks::raise(&mut regions.dropped, at.progress.span, up_to_ms);
                self.put(regions, at);
            }
        }
    }

    fn close(&mut self, at: &mut ApplyContext<'_>) {
        if self.0.take().is_some() {
            at.delete(tag::REGIONS, &[]);
        }
    }

    fn consumed_up_to(&self) -> Option<SequenceNumber> {
        self.0.as_ref()?.sent.values().map(|sent| sent.cursor).min()
    }

    fn has_pending_work(&self, last_change: SequenceNumber) -> bool {
        let is_behind = |sent: &RegionCursor| sent.cursor < last_change || sent.copied != Backfill::Done;
        self.0.as_ref().is_some_and(|regions| regions.sent.values().any(is_behind))
    }

    fn item_indexes(&self) -> Option<IndexNumber> {
        self.region().map(|_| TOMBSTONES)
    }

    fn split(&self, at: &Split) -> (Regions, Regions) {
        (self.continued_after(at.progress.last_change), self.continued_after(at.progress.last_change))
    }

    fn merge(left: &Regions, right: &Regions, at: &parts::Merge) -> Regions {
        left.merged_with(right).continued_after(at.left.last_change.max(at.right.last_change))
    }

    fn write_rows(&self, at: &mut ApplyContext<'_>) {
        self.0.iter().for_each(|regions| at.put(tag::REGIONS, &[], &**regions));
    }

    /// Leaves unfinished copies to the successors. The retired partition only sends its change records.
    fn retire(&mut self, at: &mut ApplyContext<'_>, _successors: &[PartitionDescription]) {
        self.update_cursors(|sent| sent.copied = Backfill::Done);
        self.write_rows(at);
    }

    fn is_drained(&self, consumer: Drain, progress: &Progress) -> bool {
        match consumer {
            Drain::Region(region) => self.sent_to(region).is_none_or(|sent| sent.cursor >= progress.last_change),
            Drain::All => !self.has_pending_work(progress.last_change),
            _ => true,
        }
    }
}

impl PartitionState {
    /// Returns the regions that this partition replicates to. Each comes with the id of the latest backfill (a full
    /// transfer of the items) to that region.
    pub fn regions(&self) -> impl Iterator<Item = (RegionId, u64)> {
        self.parts.regions.0.iter().flat_map(|regions| &regions.sent).map(|(region, sent)| (*region, sent.copy))
    }
}
