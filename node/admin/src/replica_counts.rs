//! Server side of `stator tables replicas`, and its lines in `stator status`.

use stator_catalog::{
    Catalog, Change, ReplicaCount, TableDescription, placement::Zones, replica_count::tables_with_five_replicas, voters,
};
use stator_cluster::{
    Node,
    admin::{change_catalog, newest_catalog},
};
use stator_proto::admin::{SetReplicaCountReply, SetReplicaCountRequest};
use tonic::Status;

fn has_nodes_for_five(catalog: &Catalog) -> bool {
    Zones::of(catalog).places() >= ReplicaCount::Five as usize
}

/// Returns the number of voters of each partition of the table and its indexes.
fn voter_counts<'a>(catalog: &'a Catalog, table: &'a TableDescription) -> impl Iterator<Item = usize> + 'a {
    let ids = table.global_indexes.iter().map(|index| index.id).chain([table.id]);
    ids.flat_map(move |id| catalog.routing().partitions(id)).map(|partition| voters(&partition.members).count())
}

pub(crate) async fn set(node: &Node, request: SetReplicaCountRequest) -> Result<SetReplicaCountReply, Status> {
    let SetReplicaCountRequest { table: name, count } = request;
    let catalog = newest_catalog(node).await;
    let count = match count {
        None => None,
        Some(3) => Some(ReplicaCount::Three),
        Some(5) if has_nodes_for_five(&catalog) => Some(ReplicaCount::Five),
        Some(5) if Zones::of(&catalog).are_enforced() => {
            return Err(Status::failed_precondition(
                "five replicas need five storage nodes, of which at most two count in each zone: add nodes first",
            ));
        }
        Some(5) => return Err(Status::failed_precondition("five replicas need five storage nodes: add nodes first")),
        Some(_) => return Err(Status::invalid_argument("a table has 3 or 5 replicas")),
    };
    if let Some(count) = count.filter(|_| catalog.table(&name).is_some()) {
        change_catalog(node, Change::SetReplicaCount { table: name.clone(), count }).await?;
    }
    let catalog = node.catalog();
    let table = catalog.table(&name).ok_or_else(|| Status::not_found(format!("table {name} does not exist")))?;
    let count = ReplicaCount::of(&catalog, table.id);
    let changing = voter_counts(&catalog, table).filter(|voters| *voters != count as usize).count();
    Ok(SetReplicaCountReply { count: count as u32, changing_partitions: changing as u64 })
}

/// Returns a warning for each table that has fewer replicas than the five that it is set to.
pub(crate) fn warnings(catalog: &Catalog) -> Vec<String> {
    let lacking = tables_with_five_replicas(catalog)
        .filter(|table| voter_counts(catalog, table).any(|voters| voters < ReplicaCount::Five as usize));
    let warning = |name: &str| match has_nodes_for_five(catalog) {
        true => format!(
            "table {name} has fewer than five replicas: the others are being added, which needs five live nodes"
        ),
        false if Zones::of(catalog).are_enforced() => format!(
            "table {name} has fewer than five replicas: add storage nodes until there are five, of which at most two \
             count in each zone, or run `stator tables replicas {name} 3`"
        ),
        false => format!(
            "table {name} has fewer than five replicas: add storage nodes until there are five, or run `stator tables \
             replicas {name} 3`"
        ),
    };
    lacking.map(|table| warning(&table.name)).collect()
}
