//! Checks the parent-child relations of shards, which come from rollovers and from partition splits.

use super::{ObservedStream, RECORDS};
use crate::{
    client::{Answer, Item, Shard},
    history::Event,
    workload::CheckResult,
};
use std::collections::BTreeMap;

const PARENTS: &str = "a child shard is listed after its parent, which is closed";
const ANCESTORS: &str = "an item's next record is in the same shard or in a descendant";

/// The listed shards by id, each with the index of an event that listed it.
type Shards<'a> = BTreeMap<&'a str, (&'a Shard, usize)>;

/// Checks the DescribeStream responses: a parent must be closed and listed before its children, and a shard may change
/// only by being closed. Then checks that a reader that follows `ParentShardId` gets each item's records in order.
pub(super) fn check_lineage(history: &[Event], observed: &ObservedStream<'_>, result: &mut CheckResult) {
    let mut known = Shards::new();
    for (at, event) in history.iter().enumerate() {
        let Some(Answer::Shards { shards, .. }) = event.answer() else { continue };
        for (position, shard) in shards.iter().enumerate() {
            if let Some(parent) = &shard.parent
                && let Some(listed) = shards.iter().position(|other| other.id == *parent)
                && (listed > position || !ends_before(&shards[listed], shard, observed))
            {
                result.add_violation(PARENTS, format!("{shard:?}, and its parent {:?}", shards[listed]), vec![at]);
            }
            if let Some((before, first)) = known.insert(&shard.id, (shard, at)) {
                let is_same = before.parent == shard.parent && before.starting == shard.starting;
                // The history is ordered by start time, so a later event may hold an older response in which the shard
                // is still open.
                let ends_agree = before.ending.is_none() || shard.ending.is_none() || before.ending == shard.ending;
                if !is_same || !ends_agree {
                    result.add_violation(RECORDS, format!("{before:?} became {shard:?}"), vec![first, at]);
                }
            }
        }
    }
    check_ancestors(&known, observed, result);
}

/// Returns whether the parent is closed and ends before its child starts.
///
/// A split also closes an empty shard. Such a shard reports its starting number as its ending one, and its children in
/// the new partitions start at that number too. A rollover never closes an empty shard.
fn ends_before(parent: &Shard, child: &Shard, observed: &ObservedStream<'_>) -> bool {
    let Some(ending) = &parent.ending else { return false };
    let is_empty = || *ending == parent.starting && !observed.records.keys().any(|(shard, _)| *shard == parent.id);
    *ending < child.starting || *ending == child.starting && partition(parent) != partition(child) && is_empty()
}

/// Returns the last part of the shard's id, which identifies its partition.
fn partition(shard: &Shard) -> Option<&str> {
    shard.id.rsplit_once('-').map(|(_, partition)| partition)
}

fn check_ancestors(known: &Shards<'_>, observed: &ObservedStream<'_>, result: &mut CheckResult) {
    let mut by_item: BTreeMap<&Item, Vec<(&str, &str, usize)>> = BTreeMap::new();
    for (&(shard, sequence), &(record, at)) in &observed.records {
        by_item.entry(&record.keys).or_default().push((sequence, shard, at));
    }
    for (keys, mut records) in by_item {
        records.sort_unstable();
        for (&(_, earlier, earlier_at), &(_, later, later_at)) in records.iter().zip(&records[1..]) {
            if !may_descend(later, earlier, known) {
                let explanation = format!("{keys:?} has a record in {earlier}, and its next one in {later}");
                result.add_violation(ANCESTORS, explanation, vec![earlier_at, later_at]);
            }
        }
    }
}

/// Returns whether `shard` is `ancestor` or one of its descendants, or has an ancestor that was never listed.
fn may_descend<'a>(mut shard: &'a str, ancestor: &str, known: &Shards<'a>) -> bool {
    // The limit ends a cycle of parents.
    for _ in 0..=known.len() {
        let Some((listed, _)) = known.get(shard).filter(|_| shard != ancestor) else { return true };
        let Some(parent) = &listed.parent else { return false };
        shard = parent;
    }
    false
}
