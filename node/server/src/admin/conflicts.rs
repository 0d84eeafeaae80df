//! Writes to global tables that were lost to later ones.

use super::Administration;
use stator_catalog::{Catalog, KeyAttribute, KeySchema};
use stator_item::{
    Key, KeyPart, NodeId, RegionId, Timestamp,
    json::{write_item_json, write_row_item_json},
};
use stator_proto::admin::{Conflict, ListConflictsReply, ListConflictsRequest, WrittenVersion};
use stator_regions::ConflictQuery;
use tonic::Status;

/// A reply takes no further conflict beyond so many bytes of keys and items.
const REPLY_BYTES_MAX: usize = 256 << 10;

pub(super) async fn of(
    administration: &Administration,
    request: ListConflictsRequest,
) -> Result<ListConflictsReply, Status> {
    let catalog = administration.node.catalog();
    let missing = || Status::not_found(format!("there is no table {}", request.table));
    let table = catalog.table(&request.table).ok_or_else(missing)?;
    if catalog.regions().table(table.id).is_none() {
        return Err(Status::failed_precondition(format!("{} has no replica in another region", table.name)));
    }
    let ListConflictsRequest { position, with_items, .. } = request;
    let after = position.iter().map(|(node, number)| (NodeId(*node), *number)).collect();
    let seen = administration.links.conflicts(&ConflictQuery { table: table.id, after, with_items }).await;
    let silent_nodes = seen.silent.iter().map(|node| node.0).collect();
    let (mut reply, mut bytes) = (ListConflictsReply { position, silent_nodes, ..ListConflictsReply::default() }, 0);
    for (place, (number, node, conflict)) in seen.conflicts.iter().enumerate() {
        if bytes >= REPLY_BYTES_MAX {
            reply.has_more = true;
            break;
        }
        reply.position.insert(node.0, *number);
        // A write that was sent again may have come to another node.
        if seen.conflicts.iter().take(place).any(|(.., earlier)| earlier.is_same(conflict)) {
            continue;
        }
        let key = key_json(&table.key, &conflict.key);
        let lost_item = with_items.then(|| item_json(conflict.lost_item.as_deref())).transpose()?;
        bytes += key.len() + lost_item.as_ref().map_or(0, String::len);
        let (lost, standing) = (Some(written(&catalog, conflict.lost)), Some(written(&catalog, conflict.standing)));
        reply.conflicts.push(Conflict { key, lost, standing, lost_item });
    }
    Ok(reply)
}

pub(super) fn key_json(schema: &KeySchema, key: &Key) -> String {
    let attribute = |attribute: &KeyAttribute, part: &KeyPart| (attribute.name.clone(), part.to_value());
    let range = schema.range.iter().zip(&key.range).map(|(name, part)| attribute(name, part));
    let mut shown = Vec::new();
    write_item_json(&std::iter::once(attribute(&schema.hash, &key.hash)).chain(range).collect(), &mut shown);
    String::from_utf8_lossy(&shown).into_owned()
}

fn item_json(item: Option<&[u8]>) -> Result<String, Status> {
    let Some(item) = item else { return Ok("null".to_owned()) };
    let mut shown = Vec::new();
    write_row_item_json(item, &mut shown).map_err(|error| Status::data_loss(error.to_string()))?;
    Ok(String::from_utf8_lossy(&shown).into_owned())
}

fn written(catalog: &Catalog, version: Timestamp) -> WrittenVersion {
    let region = RegionId(version.node);
    let own =
        catalog.identity().filter(|_| catalog.regions().own() == Some(region)).map(|cluster| cluster.region.clone());
    let linked = || catalog.regions().with_id(region).map(|linked| linked.name.clone());
    WrittenVersion { region: own.or_else(linked).unwrap_or_else(|| region.to_string()), written_ms: version.wall_ms }
}
