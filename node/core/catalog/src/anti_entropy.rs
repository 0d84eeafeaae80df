//! The progress and the results of anti-entropy passes, which compare a global table between its regions
//! (`docs/design/anti-entropy.md`).
//!
//! The catalog's leader runs a pass and saves checkpoints here, so that the next leader continues it and every node
//! can show it. Each region has its own passes.

#[cfg(test)]
mod tests;

use crate::{Catalog, CatalogRefusal, Change, GlobalTableChange, Outcome, ReplicaStatus, Stamp, step::done_if};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_item::{Key, KeyPart, RegionId, TableId, Timestamp};
use std::{collections::BTreeMap, sync::Arc};

/// The first cluster format that has anti-entropy.
pub const ANTI_ENTROPY_FORMAT: u32 = 5;
/// Bytes of undecided items that one pass lists, and that all passes list together. Further ones are only counted.
pub const LISTED_BYTES_MAX: usize = 64 << 10;
const ALL_LISTED_BYTES_MAX: usize = 2 << 20;
const PROBLEM_CHARS_MAX: usize = 500;

/// The passes of all global tables.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct AntiEntropy {
    pub tables: BTreeMap<TableId, Arc<TablePasses>>,
    /// Differences that this region's passes have ever found, in any table. An item counts once in each pass.
    pub differences_total: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct TablePasses {
    pub running: Option<Pass>,
    /// The latest complete pass.
    pub finished: Option<Pass>,
    /// The time of the last checkpoint, in milliseconds since 1970. Replacing a running pass is not progress.
    pub progress_ms: u64,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Pass {
    /// Counts the table's passes, from 1.
    pub number: u64,
    /// Milliseconds since 1970.
    pub started_ms: u64,
    /// [`GlobalTable::version`](crate::GlobalTable::version) at the start. A pass is valid for these replicas only.
    pub replicas_version: u64,
    /// The operator's choice for every undecided item of this pass. `None`: they are reported.
    pub resolution: Option<Resolution>,
    /// Counts checkpoints. It fences off a former leader that still works on the pass.
    pub step: u64,
    /// Only versions below this time are compared, in milliseconds since 1970. `None` before the first checkpoint.
    pub watermark_ms: Option<u64>,
    /// The token and key at which the pass continues, encoded as in row keys. Empty: at the beginning.
    pub position: Bytes,
    pub counts: PassCounts,
    /// Repairs that were begun since the last checkpoint.
    pub repairing: u64,
    /// The first of `counts.undecided` items.
    pub undecided: Vec<UndecidedItem>,
    /// The reason why the last attempt to continue failed.
    pub problem: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct PassCounts {
    /// This region's items below the watermark.
    pub compared: u64,
    /// This region's items at or above the watermark. A later pass compares them.
    pub too_new: u64,
    /// Items that differed and were repaired by the version rule.
    pub repaired: u64,
    /// Items that differ and wait for the operator.
    pub undecided: u64,
    /// Undecided items to which the pass applied its [`Resolution`].
    pub resolved: u64,
    pub tombstones_dropped: u64,
    /// Requests to other regions and their responses.
    pub exchanged_bytes: u64,
}

/// The operator's choice for an undecided item. It applies in all regions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Resolution {
    Keep,
    Delete,
}

/// An item that differs between regions in a way that versions cannot decide.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UndecidedItem {
    /// A hash of key and version, the same in every region.
    pub id: u64,
    pub key: Key,
    /// The greatest version in any region.
    pub version: Timestamp,
    /// The regions that have this version.
    pub holders: Vec<RegionId>,
    /// Whether the holders have different attributes under the same version.
    pub contents_differ: bool,
}

/// The work of a pass between two checkpoints.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Checkpoint {
    pub watermark_ms: u64,
    /// `None`: the pass is complete.
    pub next: Option<Bytes>,
    /// Without `repaired`, which [`PassChange::Repairing`] reports.
    pub counts: PassCounts,
    pub undecided: Vec<UndecidedItem>,
}

/// A change of one table's passes. It has no effect unless its numbers match the table's state.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum PassChange {
    /// Starts pass [`TablePasses::next_number`], in place of a running one.
    Start {
        number: u64,
        resolution: Option<Resolution>,
    },
    /// Saved before items are repaired, so that a crash cannot hide that they differed.
    Repairing {
        number: u64,
        step: u64,
        count: u64,
    },
    Advance {
        number: u64,
        step: u64,
        checkpoint: Checkpoint,
    },
    Fail {
        number: u64,
        step: u64,
        problem: String,
    },
    /// These undecided items do not differ any more.
    Forget {
        ids: Vec<u64>,
    },
}

impl UndecidedItem {
    /// About how many bytes it takes in the catalog.
    pub fn bytes(&self) -> usize {
        32 + self.key.hash.size() + self.key.range.as_ref().map_or(0, KeyPart::size) + 5 * self.holders.len()
    }
}

impl Pass {
    /// The share of all tokens that was compared, from 0 to 1.
    pub fn share_done(&self) -> f64 {
        self.position.first_chunk().map_or(0.0, |token| u64::from_be_bytes(*token) as f64 / u64::MAX as f64)
    }

    fn listed_bytes(&self) -> usize {
        self.undecided.iter().map(UndecidedItem::bytes).sum()
    }
}

impl TablePasses {
    pub fn next_number(&self) -> u64 {
        self.passes().map(|pass| pass.number).max().unwrap_or(0) + 1
    }

    /// How many items are known to wait for the operator.
    pub fn undecided_count(&self) -> u64 {
        let counted = self.passes().map(|pass| pass.counts.undecided).max().unwrap_or(0);
        counted.max(self.undecided().len() as u64)
    }

    /// The listed ones among them, by id.
    pub fn undecided(&self) -> BTreeMap<u64, &UndecidedItem> {
        self.passes().flat_map(|pass| &pass.undecided).map(|item| (item.id, item)).collect()
    }

    /// For how long the running pass has made no progress; 0 if none is running.
    pub fn stalled_ms(&self, now_ms: u64) -> u64 {
        self.running.as_ref().map_or(0, |_| now_ms.saturating_sub(self.progress_ms))
    }

    fn passes(&self) -> impl Iterator<Item = &Pass> {
        self.finished.iter().chain(&self.running)
    }

    fn running_at(&mut self, number: u64, step: u64) -> Option<&mut Pass> {
        self.running.as_mut().filter(|pass| (pass.number, pass.step) == (number, step))
    }

    /// Returns the number of new differences, or `None` if the change is out of date.
    fn apply(&mut self, change: PassChange, replicas_version: u64, room: usize, at: &Stamp) -> Option<u64> {
        match change {
            PassChange::Start { number, resolution } => {
                if number != self.next_number() {
                    return None;
                }
                let pass = Pass { number, started_ms: at.now_ms, replicas_version, resolution, ..Pass::default() };
                if self.running.replace(pass).is_none() {
                    self.progress_ms = at.now_ms;
                }
                Some(0)
            }
            PassChange::Repairing { number, step, count } => {
                // A retry finds those of the same items that are not repaired yet.
                let pass = self.running_at(number, step)?;
                let new = count.saturating_sub(pass.repairing);
                pass.repairing += new;
                Some(new)
            }
            PassChange::Advance { number, step, checkpoint } => {
                let found = checkpoint.counts.undecided + checkpoint.counts.resolved;
                let is_complete = checkpoint.next.is_none();
                advance(self.running_at(number, step)?, checkpoint, room);
                self.progress_ms = at.now_ms;
                if is_complete {
                    self.finished = self.running.take();
                }
                Some(found)
            }
            PassChange::Fail { number, step, problem } => {
                self.running_at(number, step)?.problem = Some(problem.chars().take(PROBLEM_CHARS_MAX).collect());
                Some(0)
            }
            PassChange::Forget { ids } => {
                for pass in self.finished.iter_mut().chain(&mut self.running) {
                    let listed = pass.undecided.len();
                    pass.undecided.retain(|item| !ids.contains(&item.id));
                    let forgotten = (listed - pass.undecided.len()) as u64;
                    pass.counts.undecided = pass.counts.undecided.saturating_sub(forgotten);
                }
                Some(0)
            }
        }
    }
}

/// `room`: the bytes that all lists together may still grow by.
fn advance(pass: &mut Pass, Checkpoint { watermark_ms, next, counts, undecided }: Checkpoint, room: usize) {
    let mut room = room.min(LISTED_BYTES_MAX.saturating_sub(pass.listed_bytes()));
    for item in undecided {
        let Some(left) = room.checked_sub(item.bytes()) else { break };
        room = left;
        pass.undecided.push(item);
    }
    let sum = &mut pass.counts;
    sum.compared += counts.compared;
    sum.too_new += counts.too_new;
    sum.repaired += std::mem::take(&mut pass.repairing);
    sum.undecided += counts.undecided;
    sum.resolved += counts.resolved;
    sum.tombstones_dropped += counts.tombstones_dropped;
    sum.exchanged_bytes += counts.exchanged_bytes;
    pass.step += 1;
    (pass.watermark_ms, pass.position, pass.problem) = (Some(watermark_ms), next.unwrap_or_default(), None);
}

impl PassChange {
    pub fn of(self, table: TableId) -> Change {
        Change::GlobalTable(Box::new(GlobalTableChange::AntiEntropy { table, change: self }))
    }

    pub(crate) fn make(self, catalog: &mut Catalog, table: TableId, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let Some(global) = catalog.regions().table(table).filter(|_| is_replicated(catalog, table)) else {
            return Err(CatalogRefusal::Invalid("The table has no replica in another region".to_owned()));
        };
        let (replicas_version, all) = (global.version(), &mut catalog.anti_entropy);
        let listed: usize = all.tables.values().flat_map(|passes| passes.passes()).map(Pass::listed_bytes).sum();
        let mut passes = all.tables.get(&table).map(|passes| TablePasses::clone(passes)).unwrap_or_default();
        // A repeated `Repairing` changes nothing, but its sender must learn that it still runs the pass.
        let is_fence = matches!(self, PassChange::Repairing { .. });
        let Some(found) = passes.apply(self, replicas_version, ALL_LISTED_BYTES_MAX.saturating_sub(listed), at) else {
            return Ok(Outcome::Unchanged);
        };
        let is_changed = all.tables.get(&table).map_or(passes.running.is_some(), |before| **before != passes);
        if is_changed {
            all.tables.insert(table, Arc::new(passes));
            all.differences_total += found;
        }
        Ok(done_if(is_changed || is_fence))
    }
}

/// Whether the table exchanges writes with another region, and so needs passes.
pub fn is_replicated(catalog: &Catalog, table: TableId) -> bool {
    let global = catalog.regions().own().zip(catalog.regions().table(table));
    global.is_some_and(|(own, global)| global.partners(own).next().is_some())
}

/// Refuses to let the replica in `leaving` go while that would decide undecided items: the remaining regions then copy
/// all their items to each other, which keeps every one. Never refuses before [`ANTI_ENTROPY_FORMAT`], which has the
/// first passes.
pub(crate) fn check_departure(catalog: &Catalog, table: TableId, leaving: RegionId) -> Result<(), CatalogRefusal> {
    let (Some(passes), Some(global), Some(description)) =
        (catalog.anti_entropy.tables.get(&table), catalog.regions().table(table), catalog.table_by_id(table))
    else {
        return Ok(());
    };
    let staying = global.replicas.iter().filter(|(region, replica)| {
        **region != leaving && matches!(replica.status, ReplicaStatus::Creating | ReplicaStatus::Active)
    });
    let only_there = passes.undecided().into_values().filter(|item| item.holders == [leaving]).count() as u64;
    // Resolving needs all regions, so a refusal would make it impossible to remove a dead one.
    let is_stalled = passes.running.as_ref().is_some_and(|pass| pass.problem.is_some());
    if only_there == passes.undecided_count() || staying.count() < 2 || is_stalled {
        return Ok(());
    }
    let name = &description.name;
    Err(CatalogRefusal::Invalid(format!(
        "The table has undecided items, which would be copied to all remaining regions if a replica left now. List \
         them with `stator regions differences {name}` and resolve them first. If a region is gone for good, run \
         `stator regions verify {name}`, and retry when it has failed."
    )))
}

/// Forgets the passes of tables that were deleted or have no other replica any more.
pub(crate) fn go_on(catalog: &mut Catalog) {
    let mut tables = std::mem::take(&mut catalog.anti_entropy.tables);
    tables.retain(|table, _| is_replicated(catalog, *table));
    catalog.anti_entropy.tables = tables;
}
