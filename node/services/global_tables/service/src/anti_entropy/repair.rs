//! Repairs items that differ between regions, either by copying the highest version or as the operator has chosen.

use super::{
    PassError, RateLimit,
    compare::Difference,
    protocol::{Operation, Response},
    replicas::{LOCAL, Replicas},
};
use stator_catalog::anti_entropy::{Resolution, UndecidedItem};
use stator_cluster::Node;
use stator_commands::regions::anti_entropy::{
    ItemRepair, KEYS_MAX, ReadVersions, Repair, RepairAction, StoredVersion, Verdict, undecided_id,
};
use stator_item::{Key, TableId, Timestamp};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// Maximum bytes of items in one message, unless a single item is larger. Small enough for a slow link.
const BATCH_BYTES_MAX: u64 = 256 << 10;
/// Delay before retrying the repair of items that a transaction has locked.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(100);
const BUSY_ATTEMPTS_MAX: usize = 100;

impl Difference {
    fn newest(&self) -> Option<&StoredVersion> {
        self.stored.iter().flatten().max_by_key(|stored| stored.version)
    }

    pub fn version(&self) -> Timestamp {
        self.newest().map_or(Timestamp::MIN, |stored| stored.version)
    }

    fn item_bytes(&self) -> u64 {
        self.newest().and_then(|stored| stored.content.as_ref()).map_or(0, |content| content.bytes)
    }

    /// Describes an item that differs between regions, for the operator to decide whether to keep or delete it. Returns
    /// `None` if no decision is needed because the highest version wins automatically.
    pub fn undecided(&self, replicas: &Replicas<'_>) -> Option<UndecidedItem> {
        let Verdict::Undecided { holders, contents_differ } = &self.verdict else { return None };
        Some(UndecidedItem {
            id: undecided_id(&self.key, self.version()),
            key: self.key.clone(),
            version: self.version(),
            holders: holders.iter().map(|region| replicas.regions[*region]).collect(),
            contents_differ: *contents_differ,
        })
    }
}

/// Copies the highest version of each differing item to the regions that have an older version.
pub(super) async fn repair(
    replicas: &Replicas<'_>,
    differences: &[Difference],
    rate: &RateLimit,
) -> Result<(), PassError> {
    for source in replicas.all() {
        let is_from = |one: &&Difference| matches!(one.verdict, Verdict::Repair { source: of, .. } if of == source);
        let all: Vec<&Difference> = differences.iter().filter(is_from).collect();
        let mut rest = &all[..];
        while !rest.is_empty() {
            let (count, bytes) = next_batch(rest.iter().map(|difference| difference.item_bytes()));
            let (environment, (batch, later)) = (replicas.node.environment(), rest.split_at(count));
            let started_at = environment.clock.elapsed();
            repair_batch(replicas, source, batch, bytes).await?;
            rate.consume(environment, started_at, bytes).await;
            rest = later;
        }
    }
    Ok(())
}

/// Returns how many leading items fit in one message (at least one), and their total size in bytes.
fn next_batch(sizes: impl Iterator<Item = u64>) -> (usize, u64) {
    let (mut count, mut bytes) = (0, 0_u64);
    for size in sizes.take(KEYS_MAX) {
        if count > 0 && bytes.saturating_add(size) > BATCH_BYTES_MAX {
            break;
        }
        (count, bytes) = (count + 1, bytes + size);
    }
    (count, bytes)
}

async fn repair_batch(
    replicas: &Replicas<'_>,
    source: usize,
    batch: &[&Difference],
    item_bytes_max: u64,
) -> Result<(), PassError> {
    let keys = batch.iter().map(|difference| difference.key.clone()).collect();
    let fetched = replicas.versions(source, ReadVersions { keys, item_bytes_max }).await?;
    let mut repairs: BTreeMap<usize, Vec<ItemRepair>> = BTreeMap::new();
    for (difference, fetched) in batch.iter().zip(fetched) {
        // Skip an item that a client has written since the comparison, because normal replication delivers that write.
        let Some(StoredVersion { version, content }) = fetched.filter(|now| now.version == difference.version()) else {
            continue;
        };
        let Verdict::Repair { stale, .. } = &difference.verdict else { continue };
        // The response can omit a requested item if another item has grown since the comparison and used up the
        // response's byte limit.
        let item = content.map(|content| content.item.ok_or(PassError::Contended)).transpose()?;
        for region in stale {
            let expected = difference.stored[*region].as_ref().map_or(Timestamp::MIN, |stored| stored.version);
            let action = RepairAction::Replace { version, item: item.clone() };
            repairs.entry(*region).or_default().push(ItemRepair { key: difference.key.clone(), expected, action });
        }
    }
    send(replicas, repairs).await
}

/// Sends each region its repairs (at most [`KEYS_MAX`]), and retries items that a transaction has locked.
async fn send(replicas: &Replicas<'_>, repairs: BTreeMap<usize, Vec<ItemRepair>>) -> Result<(), PassError> {
    'regions: for (region, mut items) in repairs {
        for _ in 0..BUSY_ATTEMPTS_MAX {
            let operation = Operation::Repair(Repair { items: items.clone() });
            let Response::Repaired(repaired) = replicas.ask(region, operation).await? else {
                return Err(replicas.unexpected(region));
            };
            let busy = repaired.busy.into_iter().take(KEYS_MAX);
            items = busy.filter_map(|index| items.get(index as usize).cloned()).collect();
            if items.is_empty() {
                continue 'regions;
            }
            replicas.node.environment().sleep(BUSY_RETRY_DELAY).await;
        }
        return Err(PassError::Contended);
    }
    Ok(())
}

/// Applies the operator's decision (keep or delete) to each differing item in one region that has the item, preferably
/// the local region. Replication carries the result to the other regions.
pub(super) async fn apply_resolution(
    replicas: &Replicas<'_>,
    items: &[UndecidedItem],
    resolution: Resolution,
) -> Result<(), PassError> {
    for items in items.chunks(KEYS_MAX) {
        let mut repairs: BTreeMap<usize, Vec<ItemRepair>> = BTreeMap::new();
        for item in items {
            let holder = replicas.regions.iter().position(|region| item.holders.contains(region));
            let repair =
                ItemRepair { key: item.key.clone(), expected: item.version, action: RepairAction::Resolve(resolution) };
            repairs.entry(holder.ok_or(PassError::Superseded)?).or_default().push(repair);
        }
        send(replicas, repairs).await?;
        remove_from_undecided_lists(replicas, items).await?;
    }
    Ok(())
}

/// Removes up to [`KEYS_MAX`] items from every region's list of differing items that await the operator's decision.
async fn remove_from_undecided_lists(replicas: &Replicas<'_>, items: &[UndecidedItem]) -> Result<(), PassError> {
    for region in replicas.all() {
        let forgotten = replicas.ask(region, Operation::Forget(items.iter().map(|item| item.id).collect())).await;
        // Ignore errors from other regions, because their next anti-entropy pass corrects their lists of items that
        // await the operator's decision.
        if region == LOCAL {
            forgotten?;
        }
    }
    Ok(())
}

/// Applies the operator's decision to keep or delete differing items in all regions, and removes them from the list of
/// undecided items. Returns the ids of the items that were skipped because they were written or became equal since the
/// anti-entropy pass.
pub async fn resolve(
    node: &Arc<Node>,
    table: TableId,
    mut listed: Vec<UndecidedItem>,
    resolution: Resolution,
) -> Result<Vec<u64>, PassError> {
    let replicas = Replicas::of(node, table)?;
    listed.sort_by_key(|item| item.key.position());
    let keys: Vec<Key> = listed.iter().map(|item| item.key.clone()).collect();
    let (mut current, mut changed) = (Vec::new(), Vec::new());
    for (item, stored) in listed.into_iter().zip(replicas.versions_everywhere(&keys).await?) {
        let difference = Difference { key: item.key.clone(), verdict: Verdict::of(&stored, u64::MAX), stored };
        match difference.undecided(&replicas).filter(|now| now.id == item.id) {
            Some(now) => current.push(now),
            None => changed.push(item),
        }
    }
    apply_resolution(&replicas, &current, resolution).await?;
    for items in changed.chunks(KEYS_MAX) {
        remove_from_undecided_lists(&replicas, items).await?;
    }
    Ok(changed.iter().map(|item| item.id).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repair_batch_is_bounded_by_bytes_and_item_count_but_never_empty() {
        assert_eq!(next_batch([400 << 10, 1].into_iter()), (1, 400 << 10));
        assert_eq!(next_batch([BATCH_BYTES_MAX - 1, 1, 1].into_iter()), (2, BATCH_BYTES_MAX));
        assert_eq!(next_batch(std::iter::repeat(0)), (KEYS_MAX, 0));
    }
}
