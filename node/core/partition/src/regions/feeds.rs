//! What a partition remembers of the other regions of its table: how far each of them has what was written here.
//!
//! Guarantees: what a region does not have yet is in the change log, or is copied to it. A region that is away holds back no writes and no
//! more than [`LOG_BYTES_MAX`] of change records.

use super::{
    LOG_BYTES_MAX, RegionFeedStatus, Replicate,
    fence::FINAL_VERSION,
    nothing_copied, tombstones,
    watermarks::{self, Watermark, Watermarks},
};
use crate::{
    change_log::changes_after,
    command::{Answer, Read, Write, answered},
    effects::{Effects, EntryNumber},
    evaluate::{Outcome, Reading, Turn},
    global_indexes::Backfill,
    keys::tag,
    parts::{self, Applying, Part, PartChange, Split, stored},
    reply::{Refusal, Reply},
    rows::{ReadError, ReadRows, TOMBSTONES},
    state::{PartitionState, Progress, ReadState},
};
use serde::{Deserialize, Serialize};
use stator_catalog::TokenRange;
use stator_changelog::SequenceNumber;
use stator_format::{Record, first_version};
use stator_item::{IndexNumber, RegionId};
use std::{collections::BTreeMap, sync::Arc};

/// How far a region has what was written in this partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SentTo {
    /// The region has all records up to there.
    pub cursor: SequenceNumber,
    /// What the region does not have yet has a version of this time or later, in milliseconds since 1970.
    pub watermark_ms: u64,
    /// Tells copies of the table apart.
    pub copy: u64,
    /// How far the copy has come that goes on beside the records.
    pub copied: Backfill,
    /// What was written here before was sent before the copy; 0: the copy has everything, also what other regions wrote.
    pub copied_from_ms: u64,
}

/// The other regions of a partition's table.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Regions(Option<Arc<InRegions>>);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct InRegions {
    version: u64,
    own: RegionId,
    sent: BTreeMap<RegionId, SentTo>,
    watermarks: Watermarks,
    /// What is written here from now on has a version of this time or later, in milliseconds since 1970.
    floor_ms: u64,
    /// Clients' writes are refused: see [`FenceWrites`](super::FenceWrites).
    is_fenced: bool,
}

/// The form before cluster format 5.
#[derive(Clone, Serialize, Deserialize)]
struct WithoutFence {
    version: u64,
    own: RegionId,
    sent: BTreeMap<RegionId, SentTo>,
    watermarks: Watermarks,
    floor_ms: u64,
}

/// As it was while versions always had the partition's time.
#[derive(Serialize, Deserialize)]
struct WithoutFloor {
    version: u64,
    own: RegionId,
    sent: BTreeMap<RegionId, SentTo>,
    watermarks: Watermarks,
}

impl Record for InRegions {
    const NAME: &'static str = WithoutFloor::NAME;
    const VERSION: u8 = 3;
    type Former = WithoutFence;

    fn from_former(WithoutFence { version, own, sent, watermarks, floor_ms }: WithoutFence) -> InRegions {
        InRegions { version, own, sent, watermarks, floor_ms, is_fenced: false }
    }

    fn to_former(&self) -> Option<WithoutFence> {
        let InRegions { version, own, sent, watermarks, floor_ms, is_fenced } = self.clone();
        (!is_fenced).then_some(WithoutFence { version, own, sent, watermarks, floor_ms })
    }
}

impl Record for WithoutFence {
    const NAME: &'static str = WithoutFloor::NAME;
    const VERSION: u8 = 2;
    type Former = WithoutFloor;

    fn from_former(WithoutFloor { version, own, sent, watermarks }: WithoutFloor) -> WithoutFence {
        WithoutFence { version, own, sent, watermarks, floor_ms: 0 }
    }

    fn to_former(&self) -> Option<WithoutFloor> {
        let WithoutFence { version, own, sent, watermarks, floor_ms } = self.clone();
        (floor_ms == 0).then_some(WithoutFloor { version, own, sent, watermarks })
    }
}

/// A region has everything up to `to`, and that much of the copy. Never moves backwards.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MoveRegionFeed {
    pub region: RegionId,
    pub to: SequenceNumber,
    /// The latest that a read has told.
    pub watermark_ms: Option<u64>,
    /// As the read told them.
    pub copy: u64,
    pub copied: Backfill,
}

/// Asks how far each region has what was written here.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShowRegionFeeds;

/// A region does not take what is sent: if too many records are kept for it, a copy takes their place.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReleaseLog {
    pub region: RegionId,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum RegionsChange {
    Replicate(Replicate),
    Move(MoveRegionFeed),
    /// The region gets by a copy what it has not got by records.
    Copy(RegionId),
    Hear(Watermark),
    /// To that time, in milliseconds since 1970.
    RaiseFloor(u64),
    /// Since cluster format 5.
    Fence,
    /// Since cluster format 5.
    FencePermanently,
}

first_version!(1, WithoutFloor => "regions of a partition", RegionsChange => "change of a partition's regions");
answered!(MoveRegionFeed, Done);
answered!(ReleaseLog, Done);
answered!(ShowRegionFeeds, RegionFeeds(Vec<RegionFeedStatus>));

impl Reading<'_> {
    /// The version of the last [`Replicate`].
    pub(super) fn replicas_version(&mut self) -> Option<u64> {
        let in_flight = self.in_flight().regions.version.inspect(|(_, entry)| self.saw(*entry));
        let applied = self.state().parts.regions.0.as_ref().map(|regions| regions.version);
        in_flight.map(|(version, _)| version).or(applied)
    }

    /// Whether clients' writes are refused.
    pub(crate) fn is_fenced(&mut self) -> bool {
        match self.in_flight().regions.is_fenced.inspect(|(_, entry)| self.saw(*entry)) {
            Some((is_fenced, _)) => is_fenced,
            None => self.state().parts.regions.0.as_ref().is_some_and(|regions| regions.is_fenced),
        }
    }
}

impl Write for Replicate {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        if reading.is_closed() {
            return Ok(turn.refused(Refusal::NoSuchTable));
        }
        let is_newer = reading.replicas_version().is_none_or(|known| known < self.version);
        Ok(turn.done(Ok(is_newer.then(|| PartChange::Regions(RegionsChange::Replicate(self.clone()))))))
    }
}

impl Write for MoveRegionFeed {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let state = reading.state();
        let Some(sent) = state.parts.regions.sent_to(self.region) else { return Ok(turn.refused(no_such_feed())) };
        if self.to > state.last_change() {
            return Ok(turn.refused(Refusal::Invalid("the cursor would lie behind the last change record".to_owned())));
        }
        let moves = sent.cursor < self.to
            || Some(sent.watermark_ms) < self.watermark_ms
            || sent.copy == self.copy && sent.copied < self.copied;
        // Not by this clock alone: if that is ahead, all later versions would be, too.
        let floor = turn.now.regions_ms.map(|ms| RegionsChange::RaiseFloor(ms.min(turn.timestamp.wall_ms)));
        let parts = [RegionsChange::Move(self.clone())].into_iter().chain(floor).map(PartChange::Regions).collect();
        Ok((moves.then(|| Effects { parts, ..Effects::default() }), turn.timestamp, Ok(Reply::Done)))
    }
}

impl Write for ReleaseLog {
    fn evaluate(&self, turn: &Turn<'_>, reading: &mut Reading<'_>) -> Result<Outcome, ReadError> {
        let state = reading.state();
        let Some(sent) = state.parts.regions.sent_to(self.region) else { return Ok(turn.refused(no_such_feed())) };
        let is_too_much = state.change_log().bytes_behind(sent.cursor) >= LOG_BYTES_MAX;
        Ok(turn.done(Ok(is_too_much.then_some(PartChange::Regions(RegionsChange::Copy(self.region))))))
    }
}

impl Read for ShowRegionFeeds {
    fn read(&self, state: &ReadState, rows: &dyn ReadRows) -> Answer {
        let status = |(region, sent): (&RegionId, &SentTo)| {
            let first_lacked = changes_after(sent.cursor, 1, state, rows)?;
            Ok(RegionFeedStatus {
                region: *region,
                is_filled: sent.copied == Backfill::Done,
                cursor: sent.cursor,
                last_change: state.progress.last_change,
                lacks_from_ms: first_lacked.first().map(|record| record.created_ms),
            })
        };
        let regions = state.parts.regions.0.iter().flat_map(|regions| &regions.sent);
        Ok(Ok(Reply::RegionFeeds(regions.map(status).collect::<Result<_, ReadError>>()?)))
    }
}

pub(super) fn no_such_feed() -> Refusal {
    Refusal::Invalid("the partition's table does not lie in that region".to_owned())
}

impl Regions {
    /// This region, if the table lies in others, too.
    pub(crate) fn region(&self) -> Option<RegionId> {
        self.0.as_ref().filter(|regions| !regions.sent.is_empty()).map(|regions| regions.own)
    }

    pub(crate) fn sent_to(&self, region: RegionId) -> Option<&SentTo> {
        self.0.as_ref()?.sent.get(&region)
    }

    pub(super) fn floor_ms(&self) -> u64 {
        self.0.as_ref().map_or(0, |regions| regions.floor_ms)
    }

    /// Tombstones of lower versions are needed no more, in milliseconds since 1970.
    pub(super) fn needed_from_ms(&self, tokens: TokenRange) -> u64 {
        self.0.as_ref().map_or(0, |regions| watermarks::needed_from_ms(&regions.sent, &regions.watermarks, tokens))
    }

    fn put(&mut self, regions: InRegions, at: &mut Applying<'_>) {
        at.put(tag::REGIONS, &[], &regions);
        self.0 = Some(Arc::new(regions));
    }

    /// Changes what is remembered of one region, which may have left since that was evaluated.
    fn change(&mut self, region: RegionId, at: &mut Applying<'_>, change: impl FnOnce(&mut SentTo)) {
        let Some(mut regions) = self.0.as_deref().cloned() else { return };
        if let Some(sent) = regions.sent.get_mut(&region) {
            change(sent);
            self.put(regions, at);
        }
    }

    fn fence_permanently(&mut self, at: &mut Applying<'_>) {
        // A table that never had replicas has no row yet. Its `own` is never read, because `sent` stays empty.
        let regions = self.0.as_deref().cloned().unwrap_or_else(|| InRegions {
            version: 0,
            own: RegionId(0),
            sent: BTreeMap::new(),
            watermarks: Watermarks::default(),
            floor_ms: 0,
            is_fenced: false,
        });
        self.put(InRegions { version: FINAL_VERSION, is_fenced: true, ..regions }, at);
    }

    fn replicate(&mut self, Replicate { version, region, to, lost }: Replicate, at: &mut Applying<'_>) {
        let known = self.0.as_deref().cloned();
        let (known, mut watermarks) = known.map(|regions| (regions.sent, regions.watermarks)).unwrap_or_default();
        let begun = || SentTo {
            cursor: at.progress.last_change,
            watermark_ms: 0,
            copy: at.progress.last_entry.0,
            copied: nothing_copied(),
            copied_from_ms: 0,
        };
        // One that left and came back has begun anew.
        watermarks.retain(|region, _| to.contains(region));
        let is_lost = |region: &RegionId| lost.contains(region) && !to.contains(region);
        let gives_all = known.keys().any(is_lost);
        let sent = to.iter().map(|region| {
            let sent = match known.get(region) {
                Some(sent) if gives_all => SentTo { cursor: sent.cursor, watermark_ms: sent.watermark_ms, ..begun() },
                Some(sent) => sent.clone(),
                None => begun(),
            };
            (*region, sent)
        });
        let (sent, floor_ms) = (sent.collect(), self.floor_ms());
        let regions = InRegions { version, own: region, sent, watermarks, floor_ms, is_fenced: false };
        if regions.sent.is_empty() && !known.is_empty() {
            at.delete_items(tombstones::bounds(at.progress.table, at.progress.tokens));
        }
        self.put(regions, at);
    }
}

impl SentTo {
    fn advance(&mut self, to: MoveRegionFeed) {
        self.cursor = self.cursor.max(to.to);
        self.watermark_ms = self.watermark_ms.max(to.watermark_ms.unwrap_or(0));
        // A copy that was begun anew since begins at its beginning.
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

/// What entries that are in flight change of it.
#[derive(Debug, Default)]
pub struct RegionsInFlight {
    /// Whether the table lies in other regions.
    region: Option<(Option<RegionId>, EntryNumber)>,
    /// Of the [`Replicate`] that says so.
    version: Option<(u64, EntryNumber)>,
    is_fenced: Option<(bool, EntryNumber)>,
    pub(super) floor_ms: u64,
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
        if let RegionsChange::RaiseFloor(floor_ms) = change {
            self.floor_ms = self.floor_ms.max(*floor_ms);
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

    fn apply(&mut self, change: RegionsChange, at: &mut Applying<'_>) {
        match change {
            RegionsChange::Replicate(replicate) => self.replicate(replicate, at),
            RegionsChange::Move(to) => self.change(to.region, at, |sent| sent.advance(to)),
            RegionsChange::Copy(region) => {
                let progress = at.progress;
                self.change(region, at, |sent| sent.begin_copy(progress));
            }
            RegionsChange::RaiseFloor(floor_ms) => {
                if let Some(regions) = self.0.as_deref().filter(|regions| regions.floor_ms < floor_ms) {
                    self.put(InRegions { floor_ms, ..regions.clone() }, at);
                }
            }
            RegionsChange::Fence => {
                if let Some(regions) = self.0.as_deref().cloned() {
                    self.put(InRegions { is_fenced: true, ..regions }, at);
                }
            }
            RegionsChange::FencePermanently => self.fence_permanently(at),
            RegionsChange::Hear(watermark) => {
                let Some(mut regions) = self.0.as_deref().cloned() else { return };
                watermarks::note(&mut regions.watermarks, watermark);
                self.put(regions, at);
            }
        }
    }

    fn close(&mut self, at: &mut Applying<'_>) {
        if self.0.take().is_some() {
            at.delete(tag::REGIONS, &[]);
        }
    }

    fn passed(&self) -> Option<SequenceNumber> {
        self.0.as_ref()?.sent.values().map(|sent| sent.cursor).min()
    }

    fn is_waiting(&self, last_change: SequenceNumber) -> bool {
        let is_behind = |sent: &SentTo| sent.cursor < last_change || sent.copied != Backfill::Done;
        self.0.as_ref().is_some_and(|regions| regions.sent.values().any(is_behind))
    }

    fn item_indexes(&self) -> Option<IndexNumber> {
        self.region().map(|_| TOMBSTONES)
    }

    /// Both halves continue a copy at the same row key, each within its own tokens. A half whose items are all copied
    /// may still have tombstones to copy. What was changed until now, the partition that is split sends.
    fn split(&self, at: &Split) -> (Regions, Regions) {
        let mut half = self.clone();
        for sent in half.0.iter_mut().flat_map(|regions| Arc::make_mut(regions).sent.values_mut()) {
            sent.cursor = at.progress.last_change;
        }
        (half.clone(), half)
    }
}

impl PartitionState {
    /// The regions that get what is written here, each with the number of the last copy that was begun for it.
    pub fn regions(&self) -> impl Iterator<Item = (RegionId, u64)> {
        self.parts.regions.0.iter().flat_map(|regions| &regions.sent).map(|(region, sent)| (*region, sent.copy))
    }
}
