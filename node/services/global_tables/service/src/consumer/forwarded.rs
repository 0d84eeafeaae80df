//! Checks the writes of departed regions that a retired partition forwards.
//!
//! Such a write may be forwarded only while it is the item's current version. The receiver may have dropped the item's
//! tombstone, so an outdated write could bring back a deleted item. A partition normally checks this against its own
//! rows, but a retired partition has none.

use futures::future::try_join_all;
use stator_cluster::{Consistency, Node};
use stator_commands::{
    Refusal,
    regions::{ItemVersion, anti_entropy::ReadVersions},
};
use stator_item::{RegionId, TableId};
use std::time::Duration;

/// Timeout for reading the current version of one item.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of items whose versions one sender reads concurrently.
const CONCURRENT_MAX: usize = 16;

/// Returns `items` without the writes of other regions that have since been overwritten or deleted.
pub(super) async fn without_outdated(
    node: &Node,
    table: TableId,
    items: Vec<ItemVersion>,
) -> Result<Vec<ItemVersion>, Refusal> {
    let own = node.catalog().regions().own();
    let (mut kept, forwarded): (Vec<ItemVersion>, Vec<ItemVersion>) =
        items.into_iter().partition(|item| Some(RegionId(item.version.node)) == own);
    for chunk in forwarded.chunks(CONCURRENT_MAX) {
        let reads: Vec<_> = chunk.iter().map(|item| is_current(node, table, item)).collect();
        let are_current = try_join_all(reads).await?;
        kept.extend(chunk.iter().zip(are_current).filter(|(_, is_kept)| *is_kept).map(|(item, _)| item.clone()));
    }
    Ok(kept)
}

/// Asks the partition that owns the item now. The command has one key, so that the router can follow further splits.
async fn is_current(node: &Node, table: TableId, item: &ItemVersion) -> Result<bool, Refusal> {
    let (client, deadline) = (node.partition_client(), node.deadline(READ_TIMEOUT));
    let read = ReadVersions { keys: vec![item.key.clone()], item_bytes_max: 0 };
    let versions = client.ask((table, item.key.position()), read, Consistency::Strong, deadline).await?;
    Ok(versions.iter().flatten().any(|stored| stored.version == item.version))
}
