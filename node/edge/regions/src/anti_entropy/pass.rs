//! Takes a pass from one checkpoint in the catalog to the next.

use super::{
    PassError, RateLimit,
    compare::{Difference, Page, compare_page, confirm},
    repair::{apply_resolution, repair},
    replicas::{OWN, Replicas},
};
use bytes::Bytes;
use stator_catalog::{
    Outcome,
    anti_entropy::{Checkpoint, LISTED_BYTES_MAX, Pass, PassChange, UndecidedItem},
};
use stator_cluster::{Consistency, Node};
use stator_item::{Key, KeyPart, TableId};
use stator_partition::regions::anti_entropy::{DropVerifiedTombstones, KEYS_MAX};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// The most that [`Limits::page_bytes`] may be. Another region reads up to twice as much for the same page.
const PAGE_BYTES_MAX: u64 = 1 << 20;
/// A checkpoint is saved after this time, or when suspects and tombstones take this much memory.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);
const HELD_BYTES_MAX: usize = 1 << 20;
/// The memory of a suspect or a tombstone beside its key.
const ENTRY_BYTES: usize = 256;
const WRITE_MAX: Duration = Duration::from_secs(10);

pub struct Limits {
    /// Bytes of rows that one digest covers.
    pub page_bytes: u64,
    pub rate: RateLimit,
}

/// Works on a pass until it has saved the next checkpoint. It may be cancelled at any point and called again, also by
/// two nodes at once: all its writes are conditional.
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
    match replicas.node.change(change.of(replicas.table), replicas.node.deadline(WRITE_MAX)).await? {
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
            // Only as a fence: a pass that was replaced must not go on applying its choice.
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
    Ok(checkpoint)
}

/// Compares pages until a checkpoint is due. Returns those that have suspects or tombstones.
async fn compare_pages(
    replicas: &Replicas<'_>,
    checkpoint: &mut Checkpoint,
    limits: &Limits,
) -> Result<Vec<Page>, PassError> {
    let (environment, due) = (replicas.node.environment(), replicas.node.deadline(CHECKPOINT_EVERY));
    let (mut pages, mut held_bytes) = (Vec::new(), 0);
    while let Some(start) = checkpoint.next.clone() {
        let (begun, page_bytes) = (environment.clock.elapsed(), limits.page_bytes.min(PAGE_BYTES_MAX));
        let page = compare_page(replicas, start, checkpoint.watermark_ms, page_bytes).await?;
        limits.rate.consume(environment, begun, page.bytes_read).await;
        checkpoint.counts.compared += page.own.compared;
        checkpoint.counts.too_new += page.own.too_new;
        checkpoint.next.clone_from(&page.range.end);
        let suspects = page.suspects.iter().map(|key| key.hash.size() + key.range.as_ref().map_or(0, KeyPart::size));
        let tombstones = page.own.tombstones.iter().map(|tombstone| tombstone.row_key.len());
        let bytes: usize = suspects.chain(tombstones).map(|key_bytes| key_bytes + ENTRY_BYTES).sum();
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

/// Drops this region's tombstones in the pages that have no difference. They were read before the digests, so no
/// region had their items by then. The tombstones of suspects stay, because their deletes may still be in flight.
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
            let (place, deadline) = ((replicas.table, page.range.first_token()), node.deadline(WRITE_MAX));
            let command = DropVerifiedTombstones { tombstones: tombstones.to_vec() };
            let count = node.door().ask(place, command, Consistency::Strong, deadline).await;
            dropped += count.map_err(|refusal| replicas.failure(OWN, format!("cannot drop tombstones: {refusal}")))?;
        }
    }
    Ok(dropped)
}
