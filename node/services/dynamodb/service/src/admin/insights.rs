//! Contributor Insights: collects the most accessed keys of a table or global index from all live nodes.

use futures::future::join_all;
use stator_capacity::insights::{self, AccessedKey, List};
use stator_catalog::{KeyAttribute, TableDescription};
use stator_cluster::{
    Node,
    admin::newest_catalog,
    balance::{self, HotKey},
};
use stator_item::{KeyPart, TableId, json::write_value_json};
use stator_proto::admin::{Contributor, HotPartitionKey, InsightsReply, InsightsRequest, contributor};
use tonic::Status;

/// Returns the most accessed keys, and the nodes that did not respond.
pub async fn top_keys(node: &Node, request: InsightsRequest) -> Result<InsightsReply, Status> {
    let catalog = newest_catalog(node).await;
    let table = catalog
        .table(&request.table)
        .ok_or_else(|| Status::not_found(format!("table {} does not exist", request.table)))?;
    let resource = Resource::of(table, &request.index)?;
    let hot_keys = hot_keys(node, &resource).await;
    if catalog.insights(resource.table_id).and_then(|insights| insights.mode).is_none() && hot_keys.is_empty() {
        return Err(Status::failed_precondition(format!(
            "{} does not have Contributor Insights enabled: call UpdateContributorInsights first",
            resource.name
        )));
    }
    let requests =
        catalog.joined_nodes().map(|other| async { (other.id, node.insights_of(other.id, resource.table_id).await) });
    let (mut reported, mut unresponsive_nodes) = (Vec::new(), Vec::new());
    for (node, answer) in join_all(requests).await {
        match answer {
            Some(contributors) => reported.extend(contributors),
            None => unresponsive_nodes.push(node.0),
        }
    }
    let top = insights::top(reported, usize::try_from(request.limit).unwrap_or(usize::MAX));
    let contributors = top.iter().map(|found| Contributor {
        list: list(found.list).into(),
        key: key_json(&found.key, &resource),
        requests: found.counted.requests,
        max_overcount: found.counted.max_error,
    });
    Ok(InsightsReply { contributors: contributors.collect(), unresponsive_nodes, hot_keys })
}

/// Returns the keys that the balancer has found to be hot.
async fn hot_keys(node: &Node, resource: &Resource<'_>) -> Vec<HotPartitionKey> {
    let all = balance::status(node).await.unwrap_or_default().hot_keys.into_iter();
    let describe = |HotKey { key: hash, partition, load, .. }: HotKey| {
        let is_known = !hash.is_empty();
        let key = if is_known { key_json(&AccessedKey { hash, range: Vec::new() }, resource) } else { String::new() };
        HotPartitionKey { key, partition: partition.0, load }
    };
    all.filter(|hot| hot.table == resource.table_id).map(describe).collect()
}

/// The table or global index that an insights request refers to.
struct Resource<'t> {
    table_id: TableId,
    name: String,
    hash: Vec<&'t KeyAttribute>,
    range: Vec<&'t KeyAttribute>,
}

impl Resource<'_> {
    /// Resolves the global index named `index`, or the table itself if `index` is empty.
    fn of<'t>(table: &'t TableDescription, index: &str) -> Result<Resource<'t>, Status> {
        if index.is_empty() {
            let (hash, range) = (vec![&table.key.hash], table.key.range.iter().collect());
            return Ok(Resource { table_id: table.id, name: format!("table {}", table.name), hash, range });
        }
        let found = table.global_index(index);
        let missing = || Status::not_found(format!("table {} has no global index {index}", table.name));
        let index = found.ok_or_else(missing)?;
        let name = format!("index {} of table {}", index.name, table.name);
        Ok(Resource {
            table_id: index.id,
            name,
            hash: index.hash.iter().collect(),
            range: index.range.iter().collect(),
        })
    }
}

fn list(list: List) -> contributor::List {
    match list {
        List::AccessedPartitionKeys => contributor::List::AccessedPartitionKeys,
        List::AccessedItems => contributor::List::AccessedItems,
        List::ThrottledPartitionKeys => contributor::List::ThrottledPartitionKeys,
        List::ThrottledItems => contributor::List::ThrottledItems,
    }
}

/// Formats a key as DynamoDB JSON.
fn key_json(key: &AccessedKey, resource: &Resource<'_>) -> String {
    let attributes = resource.hash.iter().copied().zip(&key.hash).chain(resource.range.iter().copied().zip(&key.range));
    let members: Vec<String> = attributes.map(attribute).collect();
    format!("{{{}}}", members.join(","))
}

fn attribute((attribute, part): (&KeyAttribute, &KeyPart)) -> String {
    let mut value = Vec::new();
    write_value_json(&part.to_value(), &mut value);
    format!("{}:{}", serde_json::Value::from(attribute.name.as_str()), String::from_utf8_lossy(&value))
}
