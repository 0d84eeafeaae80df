//! Answers other nodes' long polls for the catalog with changes or snapshots.

use super::{client::CatalogClient, messages::Answer, watcher::LONG_POLL_TIMEOUT};
use stator_catalog::{
    Catalog,
    sync::{Changes, Snapshot, Version},
};
use stator_environment::Environment;
use std::{collections::VecDeque, sync::Arc, time::Duration};

/// Number of snapshots that are kept, so that a download can finish while the catalog changes.
const SNAPSHOTS_MAX: usize = 3;
/// A snapshot of several pieces is offered for this long even if the catalog has changed, so that many nodes that start
/// together share it. They then ask for the changes since.
const SNAPSHOT_REUSE: Duration = Duration::from_secs(5);
/// A catalog with more partitions takes milliseconds to encode, which must not block the async runtime.
const INLINE_PARTITIONS_MAX: usize = 5_000;

/// The latest snapshots of this node's copy, oldest first, each with the time at which it was encoded.
#[derive(Default)]
pub(crate) struct Snapshots {
    kept: parking_lot::Mutex<VecDeque<(Snapshot, Duration)>>,
    /// Held while a snapshot is encoded, so that concurrent requests wait for it and do not encode their own.
    encoding: tokio::sync::Mutex<()>,
    /// The latest snapshot for `stator recover`. It may contain uncommitted changes, so it must never answer a poll.
    for_recovery: parking_lot::Mutex<Option<Snapshot>>,
}

/// Waits for a catalog newer than `since`, and answers with the changes since then. Answers with a snapshot if those
/// changes are not known.
pub(crate) async fn answer_with_changes(client: &CatalogClient, since: Version, with_digest: bool) -> Answer {
    if !wait_for_newer(client, since.revision).await {
        return Answer::Catalog(None);
    }
    let Some((catalog, entries)) = client.copy.changes_since(since) else {
        return snapshot_answer(client, since.revision).await;
    };
    let digest = match with_digest {
        true => encode_with(&client.environment, &catalog, stator_catalog::sync::digest).await,
        false => None,
    };
    Answer::CatalogChanges(Changes { entries, version: Version::of(&catalog), digest })
}

/// Waits for a catalog with a revision above `newer_than`, and answers with its snapshot or the first piece of it.
pub(crate) async fn answer_with_snapshot(client: &CatalogClient, newer_than: u64) -> Answer {
    match wait_for_newer(client, newer_than).await {
        true => snapshot_answer(client, newer_than).await,
        false => Answer::Catalog(None),
    }
}

/// Keeps a snapshot for `stator recover`, so that its pieces can be requested.
pub(crate) fn offer_for_recovery(client: &CatalogClient, snapshot: Snapshot) {
    *client.copy.snapshots.for_recovery.lock() = Some(snapshot);
}

/// Answers with a piece of a snapshot that this node has offered.
pub(crate) fn answer_with_piece(client: &CatalogClient, digest: u128, offset: u64) -> Answer {
    let for_recovery = client.copy.snapshots.for_recovery.lock().clone();
    let kept = client.copy.snapshots.kept.lock();
    let mut offered = kept.iter().map(|(snapshot, _)| snapshot).chain(&for_recovery);
    let piece = offered.find(|snapshot| snapshot.digest == digest).and_then(|snapshot| snapshot.piece(offset));
    piece.map_or_else(|| Answer::Failed("the catalog snapshot is no longer available".to_owned()), Answer::CatalogPiece)
}

/// Runs `work`, which encodes the whole catalog. Returns `None` if the node is stopping.
pub(super) async fn encode_with<T: Send + 'static>(
    environment: &Environment,
    catalog: &Arc<Catalog>,
    work: fn(&Catalog) -> T,
) -> Option<T> {
    if catalog.partitions().len() <= INLINE_PARTITIONS_MAX {
        return Some(work(catalog));
    }
    let catalog = catalog.clone();
    environment.blocking(move || work(&catalog)).await
}

async fn wait_for_newer(client: &CatalogClient, revision: u64) -> bool {
    let newer = client.copy.wait_for_revision(revision.saturating_add(1));
    let _ = client.environment.timeout(LONG_POLL_TIMEOUT, newer).await;
    client.copy.revision() > revision
}

async fn snapshot_answer(client: &CatalogClient, newer_than: u64) -> Answer {
    match snapshot(client, newer_than).await {
        Some(snapshot) if snapshot.has_several_pieces() => {
            snapshot.piece(0).map_or(Answer::Catalog(None), Answer::CatalogPiece)
        }
        Some(snapshot) => Answer::Catalog(Some(snapshot.bytes.to_vec())),
        None => Answer::Failed("the node is stopping".to_owned()),
    }
}

/// Returns a snapshot with a revision above `newer_than`, which this node's copy must have passed.
async fn snapshot(client: &CatalogClient, newer_than: u64) -> Option<Snapshot> {
    let snapshots = &client.copy.snapshots;
    let _encoding = snapshots.encoding.lock().await;
    let (catalog, now) = (client.copy.catalog(), client.environment.clock.elapsed());
    let latest = snapshots.kept.lock().back().cloned();
    if let Some((latest, encoded_at)) = latest {
        let is_recent = latest.has_several_pieces() && now < encoded_at + SNAPSHOT_REUSE;
        if latest.revision == catalog.revision() || (is_recent && latest.revision > newer_than) {
            return Some(latest);
        }
    }
    let snapshot = encode_with(&client.environment, &catalog, Snapshot::of).await?;
    let mut kept = snapshots.kept.lock();
    if kept.len() >= SNAPSHOTS_MAX {
        kept.pop_front();
    }
    kept.push_back((snapshot.clone(), now));
    Some(snapshot)
}
