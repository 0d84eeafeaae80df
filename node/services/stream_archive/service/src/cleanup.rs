//! Deletes the files of expired shards. Runs on the catalog's leader.
//!
//! A file is deleted only if the time in its name has passed *and* its partition no longer lists its shard. The first
//! condition protects the files of another history, which a copy or a rolled-back cluster does not know. The second
//! protects a shard that was closed late. Neither asks whether the upload took effect, so crashes leave no orphans.

use crate::files::{PREFIX, SegmentName};
use stator_backup_service::{Archive, ArchiveError};
use stator_catalog::{Resizes, archive::ArchiveChange};
use stator_cluster::Node;
use stator_commands::{
    Refusal,
    streams::{FindRecord, ShardPosition},
};
use stator_environment::AgeClock;
use stator_item::PartitionId;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until the node stops.
pub(crate) async fn run(node: Arc<Node>, archive: Arc<Archive>) {
    let age = AgeClock::new(node.environment().clock.clone());
    loop {
        node.environment().sleep(archive.settings.interval).await;
        let Some(until_ms) = node.catalog().archive.stream_files_until_ms.filter(|_| node.leads_catalog()) else {
            continue;
        };
        let now_ms = age.now_ms();
        let pass = async {
            if delete_expired(&node, &archive, now_ms).await? && until_ms < now_ms {
                // An archive that is not mounted looks empty too.
                archive.check().await?;
                archive.change(ArchiveChange::ForgetStreamFiles { until_ms }).await?;
            }
            Ok(())
        };
        if let Err(error) = pass.await {
            archive.record_failure(&error);
        }
    }
}

/// Returns whether the archive had no file of stream records.
async fn delete_expired(node: &Node, archive: &Archive, now_ms: u64) -> Result<bool, ArchiveError> {
    let (objects, mut unavailable) = (&archive.store.objects, BTreeSet::new());
    let (mut after, mut checked) = (None::<String>, None::<(SegmentName, bool)>);
    loop {
        let page = objects.list(PREFIX, after.as_deref()).await?;
        let Some(last) = page.last() else { return Ok(checked.is_none()) };
        after = Some(last.key.clone());
        for object in &page {
            let Some(name) = SegmentName::parse(&object.key) else { continue };
            if name.expires_ms >= now_ms {
                return Ok(false);
            }
            if checked.is_none_or(|(segment, _)| segment != name) {
                let is_dropped = is_dropped(node, name, &mut unavailable).await;
                if is_dropped {
                    archive.check_writable().await?;
                }
                checked = Some((name, is_dropped));
            }
            if checked == Some((name, true)) {
                objects.delete(&object.key).await?;
            }
        }
    }
}

/// Returns whether the cluster is known not to have the segment's first record. Each partition that does not answer is
/// asked only once.
async fn is_dropped(node: &Node, name: SegmentName, unavailable: &mut BTreeSet<PartitionId>) -> bool {
    let SegmentName { partition, stream, shard, first, .. } = name;
    if unavailable.contains(&partition) {
        return false;
    }
    let deadline = node.deadline(REQUEST_TIMEOUT);
    if node.catalog().partition(partition).is_none() {
        let catalog = node.fresh_catalog(deadline).await;
        return catalog
            .is_some_and(|it| it.partition(partition).is_none() && Resizes(&it).planned(partition).is_none());
    }
    let find = FindRecord { stream, shard, position: ShardPosition::At(first) };
    match node.partition_client().ask_partition(partition, find, deadline).await {
        Ok(_) => false,
        Err(Refusal::NoSuchShard | Refusal::Trimmed | Refusal::Invalid(_)) => true,
        Err(_) => {
            unavailable.insert(partition);
            false
        }
    }
}
