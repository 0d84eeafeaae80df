//! Lists write conflicts: writes to global tables that lost to a later write.

use crate::{ConflictQuery, Links};
use stator_catalog::{Catalog, KeyAttribute, KeySchema};
use stator_item::{
    Key, KeyPart, NodeId, RegionId, Timestamp,
    json::{write_item_json, write_row_item_json},
};
use stator_proto::admin::{Conflict, ListConflictsReply, ListConflictsRequest, WrittenVersion};
use tonic::Status;

/// No more conflicts are added to a reply once its keys and items reach this many bytes.
const REPLY_BYTES_MAX: usize = 256 << 10;

/// Returns the next page of a table's recent conflicts, collected from all nodes.
pub async fn list(links: &Links, request: ListConflictsRequest) -> Result<ListConflictsReply, Status> {
    let catalog = links.node().catalog();
    let missing = || Status::not_found(format!("table {} does not exist", request.table));
    let table = catalog.table(&request.table).ok_or_else(missing)?;
    if catalog.regions().table(table.id).is_none() {
        return Err(super::not_eventual(&catalog, table));
    }
    let ListConflictsRequest { position, with_items, .. } = request;
    let after = position.iter().map(|(node, number)| (NodeId(*node), *number)).collect();
    let seen = links.conflicts(&ConflictQuery { table: table.id, after, with_items }).await;
    let unresponsive_nodes = seen.unresponsive.iter().map(|node| node.0).collect();
    let (mut reply, mut bytes) =
        (ListConflictsReply { position, unresponsive_nodes, ..ListConflictsReply::default() }, 0);
    for (index, (number, node, conflict)) in seen.conflicts.iter().enumerate() {
        if bytes >= REPLY_BYTES_MAX {
            reply.has_more = true;
            break;
        }
        reply.position.insert(node.0, *number);
        // Skip duplicates: a retried write may have been recorded by more than one node.
        if seen.conflicts.iter().take(index).any(|(.., earlier)| earlier.is_same(conflict)) {
            continue;
        }
        let key = key_json(&table.key, &conflict.key);
        let lost_item = with_items.then(|| item_json(conflict.lost_item.as_deref())).transpose()?;
        bytes += key.len() + lost_item.as_ref().map_or(0, String::len);
        let (lost, winner) =
            (Some(version_to_proto(&catalog, conflict.lost)), Some(version_to_proto(&catalog, conflict.winner)));
        reply.conflicts.push(Conflict { key, lost, winner, lost_item });
    }
    Ok(reply)
}

pub(super) fn key_json(schema: &KeySchema, key: &Key) -> String {
    let attribute = |attribute: &KeyAttribute, part: &KeyPart| (attribute.name.clone(), part.to_value());
    let range = schema.range.iter().zip(&key.range).map(|(name, part)| attribute(name, part));
    let mut json = Vec::new();
    write_item_json(&std::iter::once(attribute(&schema.hash, &key.hash)).chain(range).collect(), &mut json);
    String::from_utf8_lossy(&json).into_owned()
}

fn item_json(item: Option<&[u8]>) -> Result<String, Status> {
    let Some(item) = item else { return Ok("null".to_owned()) };
    let mut json = Vec::new();
    write_row_item_json(item, &mut json).map_err(|error| Status::data_loss(error.to_string()))?;
    Ok(String::from_utf8_lossy(&json).into_owned())
}

fn version_to_proto(catalog: &Catalog, version: Timestamp) -> WrittenVersion {
    let region = RegionId(version.node);
    let own =
        catalog.identity().filter(|_| catalog.regions().own() == Some(region)).map(|cluster| cluster.region.clone());
    let linked = || catalog.regions().with_id(region).map(|linked| linked.name.clone());
    WrittenVersion { region: own.or_else(linked).unwrap_or_else(|| region.to_string()), written_ms: version.wall_ms }
}
