//! Admin calls that list and change the read cache (accelerator) settings of tables.

use stator_catalog::{
    Acceleration, AcceleratorChange, AcceleratorView, Catalog, Change, ConsistencyLevel, SystemTable,
};
use stator_cluster::{
    Node,
    admin::{CATALOG_TIMEOUT, change_catalog},
};
use stator_proto::admin::{
    self, AccelerateTableReply, AccelerateTableRequest, AcceleratedTable, ClearAttributeListsReply,
};
use tonic::Status;

/// Lists the user tables with their read cache settings.
pub fn list(catalog: &Catalog) -> Vec<AcceleratedTable> {
    catalog.table_names(None).filter_map(|name| describe(catalog, name)).collect()
}

fn describe(catalog: &Catalog, name: &str) -> Option<AcceleratedTable> {
    let table = catalog.table(name)?;
    let Acceleration { consistency, is_for_http } = AcceleratorView(catalog).table(table.id);
    Some(AcceleratedTable {
        name: table.name.clone(),
        consistency: consistency_to_proto(consistency).into(),
        for_http: is_for_http,
    })
}

/// Changes the read cache settings that the request specifies, and keeps the others.
pub async fn accelerate(node: &Node, request: AccelerateTableRequest) -> Result<AccelerateTableReply, Status> {
    let missing = || Status::not_found(format!("table {} does not exist", request.table));
    let before = describe(&node.catalog(), &request.table).ok_or_else(missing)?;
    let consistency = match request.consistency.map_or(before.consistency(), |_| request.consistency()) {
        admin::ConsistencyLevel::Fresh => ConsistencyLevel::Fresh,
        admin::ConsistencyLevel::Bounded => ConsistencyLevel::Bounded,
        admin::ConsistencyLevel::Strong => ConsistencyLevel::Strong,
        admin::ConsistencyLevel::Dax => ConsistencyLevel::Dax,
    };
    let acceleration = Acceleration { consistency, is_for_http: request.for_http.unwrap_or(before.for_http) };
    let change = AcceleratorChange::Accelerate { table: request.table.clone(), acceleration };
    change_catalog(node, Change::Accelerator(change)).await?;
    Ok(AccelerateTableReply { table: describe(&node.catalog(), &request.table) })
}

/// Deletes all attribute lists that DAX clients have defined, and waits until they are deleted.
pub async fn clear_attribute_lists(node: &Node) -> Result<ClearAttributeListsReply, Status> {
    let catalog = node.fresh_catalog(node.deadline(CATALOG_TIMEOUT)).await;
    let catalog = catalog.ok_or_else(|| Status::unavailable("the catalog has no leader: see `stator status`"))?;
    let Some(id) = catalog.system_table(SystemTable::AttributeLists).map(|table| table.id) else {
        return Ok(ClearAttributeListsReply { had_lists: false });
    };
    change_catalog(node, Change::Accelerator(AcceleratorChange::ClearAttributeLists(id))).await?;
    if !node
        .wait_for_catalog(|catalog: &Catalog| catalog.table_by_id(id).is_none(), node.deadline(CATALOG_TIMEOUT))
        .await
    {
        return Err(Status::unavailable(
            "the lists of attribute names that DAX clients have registered are still being deleted: run the command \
             again to wait for the deletion",
        ));
    }
    Ok(ClearAttributeListsReply { had_lists: true })
}

fn consistency_to_proto(consistency: ConsistencyLevel) -> admin::ConsistencyLevel {
    match consistency {
        ConsistencyLevel::Fresh => admin::ConsistencyLevel::Fresh,
        ConsistencyLevel::Bounded => admin::ConsistencyLevel::Bounded,
        ConsistencyLevel::Strong => admin::ConsistencyLevel::Strong,
        ConsistencyLevel::Dax => admin::ConsistencyLevel::Dax,
    }
}
