//! Protects the archive from wrong clocks: `docs/design/archive.md`, "Wrong clocks". Used from cluster format 5 on.
//!
//! All times are milliseconds since 1970, and all durations are milliseconds.

use super::{Chain, ChainState};
use crate::{Catalog, Outcome, step::done_if};
use serde::{Deserialize, Serialize};
use stator_item::TableId;
use std::{collections::BTreeMap, sync::Arc};

/// The retention clock follows a jump of the wall clock at once if it is no larger than this.
pub const JUMP_TOLERANCE_MS: u64 = 15 * 60_000;
/// A partition's timestamps may be this far ahead of a node's clock. Healthy nodes differ by up to a second.
pub const SKEW_TOLERANCE_MS: u64 = 2_000;
/// Most skews of one table. Beyond that the two oldest are merged.
const SKEWS_MAX: usize = 16;
/// Most forward jumps that are remembered. Beyond that the oldest is forgotten.
const FORWARD_JUMPS_MAX: usize = 16;

/// The time by which backups and chains expire. It advances with the uptime of the catalog's leader, and follows a
/// jump of the wall clock only after the jump has lasted. Downtime looks like a jump, too.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RetentionClock {
    /// 0 while the archive is empty.
    pub now_ms: u64,
    /// The jump that is not accepted yet: the wall clock minus `now_ms`. 0 if there is none.
    pub jump_ms: i64,
    /// The uptime for which that jump has lasted.
    pub waited_ms: u64,
    /// The wall clock at `now_ms`.
    pub wall_ms: u64,
}

impl RetentionClock {
    /// The clock after `uptime_ms` more, when the wall clock shows `wall_ms`. A jump is accepted when it has lasted
    /// for its own length, or for `wait_max_ms`.
    pub fn advanced(self, wall_ms: u64, uptime_ms: u64, wait_max_ms: u64) -> RetentionClock {
        let expected_ms = self.now_ms.saturating_add(uptime_ms);
        let seen_ms = wall_ms.wrapping_sub(expected_ms) as i64;
        if self.now_ms == 0 || seen_ms.unsigned_abs() <= JUMP_TOLERANCE_MS {
            return RetentionClock { now_ms: wall_ms, wall_ms, ..RetentionClock::default() };
        }
        if seen_ms.signum() != self.jump_ms.signum() {
            return RetentionClock { now_ms: expected_ms, jump_ms: seen_ms, waited_ms: 0, wall_ms };
        }
        // A second, larger jump must not profit from the time that the first one has waited.
        let jump_ms = std::cmp::min_by_key(self.jump_ms, seen_ms, |ms| ms.unsigned_abs());
        let waited_ms = self.waited_ms.saturating_add(uptime_ms);
        if waited_ms < jump_ms.unsigned_abs().min(wait_max_ms) {
            return RetentionClock { now_ms: expected_ms, jump_ms, waited_ms, wall_ms };
        }
        RetentionClock { now_ms: expected_ms.saturating_add_signed(jump_ms), wall_ms, ..RetentionClock::default() }
    }

    /// How far the wall clock has jumped, if it shows `wall_ms` after `uptime_ms` more. Negative for a jump back, and
    /// `None` within [`JUMP_TOLERANCE_MS`].
    pub fn wall_jump_ms(self, wall_ms: u64, uptime_ms: u64) -> Option<i64> {
        let jump_ms = wall_ms.wrapping_sub(self.wall_ms.saturating_add(uptime_ms)) as i64;
        (self.now_ms != 0 && jump_ms.unsigned_abs() > JUMP_TOLERANCE_MS).then_some(jump_ms)
    }
}

/// A jump of the wall clock, or downtime. Only a later jump back by the same length shows that the clock was wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct ForwardJump {
    /// The last reading of the wall clock before the jump.
    from_ms: u64,
    length_ms: u64,
}

/// A period in which a table's timestamps were ahead of the clock. Its changes are in order, but their times are wrong,
/// so the table cannot be restored to a time inside it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Skew {
    /// The last time before the period. It can be restored.
    pub from_ms: u64,
    /// The first time after the period. It moves up to the clock when the skew is closed.
    pub until_ms: u64,
    /// The clock has not passed `until_ms` yet.
    pub is_open: bool,
    /// The archive has a marker for it, for restores from the files alone.
    pub is_stored: bool,
}

impl Skew {
    pub fn contains(&self, at_ms: u64) -> bool {
        self.from_ms < at_ms && (self.is_open || at_ms < self.until_ms)
    }

    fn merged(self, other: Skew) -> Skew {
        let (from_ms, until_ms) = (self.from_ms.min(other.from_ms), self.until_ms.max(other.until_ms));
        Skew { from_ms, until_ms, is_open: self.is_open || other.is_open, is_stored: false }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Clocks {
    pub retention: RetentionClock,
    /// Those of one table are in order and do not overlap.
    pub skews: BTreeMap<TableId, Vec<Skew>>,
    /// The jumps that have not been corrected, the oldest first.
    forward_jumps: Vec<ForwardJump>,
}

impl Clocks {
    pub fn skews_of(&self, table: TableId) -> &[Skew] {
        self.skews.get(&table).map(Vec::as_slice).unwrap_or_default()
    }

    /// The skew that keeps the table from being restored to that time.
    pub fn skew_at(&self, table: TableId, at_ms: u64) -> Option<Skew> {
        self.skews_of(table).iter().copied().find(|skew| skew.contains(at_ms))
    }

    /// Records a jump of the wall clock from the reading `from_ms`. If it corrects a forward jump, returns the last
    /// reading before that one.
    fn record_jump(&mut self, from_ms: u64, jump_ms: i64) -> Option<u64> {
        let (jumps, length_ms) = (&mut self.forward_jumps, jump_ms.unsigned_abs());
        if jump_ms > 0 {
            if jumps.len() >= FORWARD_JUMPS_MAX {
                jumps.remove(0);
            }
            jumps.push(ForwardJump { from_ms, length_ms });
            return None;
        }
        let is_match = |jump: &ForwardJump| jump.length_ms.abs_diff(length_ms) <= JUMP_TOLERANCE_MS;
        // Any of several matches may be the wrong one, so use the earliest, and keep it for the next correction.
        let earliest_ms = jumps.iter().filter(|jump| is_match(jump)).map(|jump| jump.from_ms).min()?;
        let latest = jumps.iter().rposition(is_match)?;
        jumps.remove(latest);
        Some(earliest_ms)
    }

    fn add_skew(&mut self, table: TableId, mut new: Skew) {
        let skews = self.skews.entry(table).or_default();
        if skews.iter().any(|old| old.from_ms <= new.from_ms && new.until_ms <= old.until_ms) {
            return;
        }
        skews.retain(|old| {
            let overlaps = old.from_ms <= new.until_ms && new.from_ms <= old.until_ms;
            new = if overlaps { new.merged(*old) } else { new };
            !overlaps
        });
        skews.insert(skews.partition_point(|old| old.from_ms < new.from_ms), new);
        if skews.len() > SKEWS_MAX {
            let oldest = skews.remove(0);
            skews[0] = skews[0].merged(oldest);
        }
    }

    fn close_skews(&mut self, table: TableId, now_ms: u64) {
        let Some(skews) = self.skews.get_mut(&table) else { return };
        for skew in skews.iter_mut().filter(|skew| skew.is_open && skew.until_ms < now_ms) {
            // If the clock was behind and has jumped forward, the writes until now have timestamps that are too old.
            *skew = Skew { until_ms: now_ms, is_open: false, is_stored: false, ..*skew };
        }
        skews.dedup_by(|later, earlier| {
            let overlaps = later.from_ms <= earlier.until_ms;
            *earlier = if overlaps { earlier.merged(*later) } else { *earlier };
            overlaps
        });
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ClockChange {
    /// Sets the retention clock, unless another node has changed it since it was `from`. If the wall clock has jumped
    /// back from a forward jump, every table with point-in-time recovery gets a skew from that jump on.
    Advance {
        from: RetentionClock,
        to: RetentionClock,
        /// The leader's uptime between the two.
        uptime_ms: u64,
    },
    AddSkew {
        table: TableId,
        from_ms: u64,
        until_ms: u64,
    },
    /// Closes the skews that the clock has passed.
    CloseSkews {
        table: TableId,
        now_ms: u64,
    },
    /// The archive has markers for these skews. One that has changed since needs a new marker.
    SkewsStored {
        table: TableId,
        skews: Vec<Skew>,
    },
}

impl ClockChange {
    pub(super) fn make(self, catalog: &mut Catalog) -> Outcome {
        let clocks = &mut catalog.archive_clocks;
        let before = clocks.clone();
        match self {
            ClockChange::Advance { from, to, uptime_ms } if clocks.retention == from => {
                clocks.retention = to;
                if let Some(jump_ms) = from.wall_jump_ms(to.wall_ms, uptime_ms)
                    && let Some(from_ms) = clocks.record_jump(from.wall_ms, jump_ms)
                {
                    // Partitions with timestamps in the future extend the skew. The margin gives them time to do so.
                    let until_ms = to.wall_ms.max(from_ms).saturating_add(JUMP_TOLERANCE_MS);
                    for table in catalog.archive.recovery_days.keys() {
                        clocks.add_skew(*table, Skew { from_ms, until_ms, is_open: true, is_stored: false });
                    }
                }
            }
            ClockChange::Advance { .. } => {}
            ClockChange::AddSkew { table, from_ms, until_ms } => {
                clocks.add_skew(table, Skew { from_ms, until_ms, is_open: true, is_stored: false });
            }
            ClockChange::CloseSkews { table, now_ms } => clocks.close_skews(table, now_ms),
            ClockChange::SkewsStored { table, skews } => {
                let known = clocks.skews.get_mut(&table).into_iter().flatten();
                known.filter(|skew| skews.contains(skew)).for_each(|skew| skew.is_stored = true);
            }
        }
        done_if(*clocks != before)
    }
}

/// The latest chain of the table's point-in-time recovery that began at or before `now_ms`.
pub fn chain_begun_by(catalog: &Catalog, table: TableId, now_ms: u64) -> Option<&Arc<Chain>> {
    let has_begun = |chain: &&Arc<Chain>| chain.state != ChainState::Beginning && chain.from_ms <= now_ms;
    catalog.archive.chains_of(table).filter(|chain| chain.is_continuous).rfind(has_begun)
}

/// Whether a timestamp of one of the table's partitions shows a skew that the catalog must record.
pub fn is_new_skew(catalog: &Catalog, table: TableId, timestamp_ms: u64, now_ms: u64) -> bool {
    if timestamp_ms <= now_ms.saturating_add(SKEW_TOLERANCE_MS)
        || catalog.format() < super::SAFEGUARDS_FORMAT
        || !catalog.archive.recovery_days.contains_key(&table)
    {
        return false;
    }
    // A clock that is before all chains (one that was reset to 1970, say) casts no doubt on their times.
    let start_ms = if chain_begun_by(catalog, table, now_ms).is_some() { now_ms } else { timestamp_ms };
    let covers = |skew: &Skew| skew.from_ms <= start_ms && timestamp_ms <= skew.until_ms;
    !catalog.archive_clocks.skews_of(table).iter().any(covers)
}

/// Removes the skews that no chain reaches any more, and resets the clocks of an empty archive.
pub(super) fn prune(catalog: &mut Catalog) {
    let (inventory, clocks) = (&catalog.archive, &mut catalog.archive_clocks);
    if inventory.chains.is_empty() {
        *clocks = Clocks::default();
    }
    clocks.skews.retain(|table, skews| {
        let first_ms = inventory.chains_of(*table).map(|chain| chain.from_ms).min();
        skews.retain(|skew| first_ms.is_some_and(|first_ms| skew.is_open || first_ms < skew.until_ms));
        !skews.is_empty()
    });
}
