//! Advances an anti-entropy pass from one checkpoint in the catalog to the next.

use super::{
    PassError, RateLimit,
    compare::{Difference, Page, compare_page, confirm},
    repair::{apply_resolution, repair},
    replicas::{LOCAL, Replicas},
};
use bytes::Bytes;
use stator_catalog::{
    Outcome,
    anti_entropy::{Checkpoint, LISTED_BYTES_MAX, Pass, PassChange, UndecidedItem},
};
use stator_cluster::{Consistency, Node};
use stator_commands::regions::anti_entropy::{DropVerifiedTombstones, KEYS_MAX};
use stator_item::{Key, KeyPart, TableId};
use stator_jobs::broadcast;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// Upper limit of [`Limits::page_bytes`], the row bytes that one digest covers. Another region reads up to twice as
/// many bytes for the same key range.
const PAGE_BYTES_MAX: u64 = 1 << 20;
/// Anti-entropy saves its progress after this interval, or earlier if the tombstones and possibly differing keys that
/// it has collected use `HELD_BYTES_MAX` of memory.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
const HELD_BYTES_MAX: usize = 1 << 20;
/// Estimated memory in bytes for tracking one tombstone or one key that may differ between regions, excluding the key
/// itself.
const ENTRY_OVERHEAD_BYTES: usize = 256;
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Limits {
    /// Bytes of rows that one digest covers.
    pub page_bytes: u64,
    pub rate: RateLimit,
}

/// Runs an anti-entropy pass until it has saved the next checkpoint. All its writes are conditional, so the call may be
/// cancelled at any point and repeated, even by two nodes at once.
pub async fn continue_pass(node: &Arc<Node>, table: TableId, pass: &Pass, limits: &Limits) -> Result<(), PassError> {
    let replicas = Replicas::of(node, table)?;
    if replicas.version != pass.replicas_version {
        return Err(PassError::Superseded);
    }
    let mut checkpoint = match pass.watermark_ms {
        Some(watermark_ms) => compare_and_repair(&replicas, pass, watermark_ms, limits).await?,
        None => {
            let watermark_ms = replicas.agree_on_watermark().await?;
            Checkpoint { watermark_ms, next: Some(Bytes::new()), ..Checkpoint::default() }
        }
    };
    checkpoint.counts.exchanged_bytes = replicas.exchanged_bytes();
    save(&replicas, PassChange::Advance { number: pass.number, step: pass.step, checkpoint }).await
}

async fn save(replicas: &Replicas<'_>, change: PassChange) -> Result<(), PassError> {
    match replicas.node.change(change.of(replicas.table), replicas.node.deadline(WRITE_TIMEOUT)).await? {
        Outcome::Unchanged => Err(PassError::Superseded),
        _ => Ok(()),
    }
}

async fn compare_and_repair(
    replicas: &Replicas<'_>,
    pass: &Pass,
    watermark_ms: u64,
    limits: &Limits,
) -> Result<Checkpoint, PassError> {
    let mut checkpoint = Checkpoint { watermark_ms, next: Some(pass.position.clone()), ..Checkpoint::default() };
    let pages = compare_pages(replicas, &mut checkpoint, limits).await?;
    let suspects = pages.iter().flat_map(|page| &page.suspects).cloned().collect();
    let differences = confirm(replicas, suspects, watermark_ms).await?;
    let undecided: Vec<UndecidedItem> = differences.iter().filter_map(|one| one.undecided(replicas)).collect();
    let count = (differences.len() - undecided.len()) as u64;
    if count > 0 {
        save(replicas, PassChange::Repairing { number: pass.number, step: pass.step, count }).await?;
        repair(replicas, &differences, &limits.rate).await?;
    }
    match pass.resolution {
        Some(resolution) if !undecided.is_empty() => {
            // This catalog write serves only as a fence. It fails if a newer anti-entropy pass has replaced this one,
            // so that the operator's decision on the old pass's differences is not applied.
            save(replicas, PassChange::Repairing { number: pass.number, step: pass.step, count }).await?;
            apply_resolution(replicas, &undecided, resolution).await?;
            checkpoint.counts.resolved = undecided.len() as u64;
        }
        _ => {
            checkpoint.counts.undecided = undecided.len() as u64;
            let mut bytes = 0;
            let fits = |item: &UndecidedItem| {
                bytes += item.bytes();
                bytes <= LISTED_BYTES_MAX
            };
            checkpoint.undecided = undecided.into_iter().take_while(fits).collect();
        }
    }
    checkpoint.counts.tombstones_dropped = drop_tombstones(replicas, &pages, &differences).await?;
    if checkpoint.next.is_none() {
        let command = DropVerifiedTombstones { tombstones: Vec::new(), replicas_version: replicas.version };
        let recorded = broadcast(replicas.node, replicas.table, &command).await;
        recorded.map_err(|refusal| replicas.failure(LOCAL, format!("cannot drop tombstones: {refusal}")))?;
    }
    Ok(checkpoint)
}

/// Compares key ranges (pages) between regions until a checkpoint is due. Returns the pages that have tombstones or
/// keys that may differ.
async fn compare_pages(
    replicas: &Replicas<'_>,
    checkpoint: &mut Checkpoint,
    limits: &Limits,
) -> Result<Vec<Page>, PassError> {
    let (environment, due) = (replicas.node.environment(), replicas.node.deadline(CHECKPOINT_INTERVAL));
    let (mut pages, mut held_bytes) = (Vec::new(), 0);
    while let Some(start) = checkpoint.next.clone() {
        let (started_at, page_bytes) = (environment.clock.elapsed(), limits.page_bytes.min(PAGE_BYTES_MAX));
        let page = compare_page(replicas, start, checkpoint.watermark_ms, page_bytes).await?;
        limits.rate.consume(environment, started_at, page.bytes_read).await;
        checkpoint.counts.compared += page.own.compared;
        checkpoint.counts.too_new += page.own.too_new;
        checkpoint.next.clone_from(&page.range.end);
        let suspects = page.suspects.iter().map(|key| key.hash.size() + key.range.as_ref().map_or(0, KeyPart::size));
        let tombstones = page.own.tombstones.iter().map(|tombstone| tombstone.row_key.len());
        let bytes: usize = suspects.chain(tombstones).map(|key_bytes| key_bytes + ENTRY_OVERHEAD_BYTES).sum();
        if bytes > 0 {
            held_bytes += bytes;
            pages.push(page);
        }
        if held_bytes >= HELD_BYTES_MAX || environment.clock.elapsed() >= due.0 {
            break;
        }
    }
    Ok(pages)
}

/// Drops the local region's tombstones in the key ranges that have no confirmed difference between regions. This is
/// safe because the tombstones were read first, and the other regions' digests then showed that no region still had the
/// deleted items. If a key differed in the first comparison, its tombstone is kept, because the delete may still be in
/// flight.
async fn drop_tombstones(
    replicas: &Replicas<'_>,
    pages: &[Page],
    differences: &[Difference],
) -> Result<u64, PassError> {
    let differing: BTreeSet<&Key> = differences.iter().map(|difference| &difference.key).collect();
    let (node, mut dropped) = (replicas.node, 0);
    for page in pages {
        if page.suspects.iter().any(|key| differing.contains(key)) {
            continue;
        }
        let tombstones = page.own.tombstones_except(replicas.table, &page.suspects);
        for tombstones in tombstones.chunks(KEYS_MAX) {
            let (target, deadline) = ((replicas.table, page.range.first_position()), node.deadline(WRITE_TIMEOUT));
            let command =
                DropVerifiedTombstones { tombstones: tombstones.to_vec(), replicas_version: replicas.version };
            let count = node.partition_client().ask(target, command, Consistency::Strong, deadline).await;
            dropped +=
                count.map_err(|refusal| replicas.failure(LOCAL, format!("cannot drop tombstones: {refusal}")))?;
        }
    }
    Ok(dropped)
}
