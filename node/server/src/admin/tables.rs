//! What the accelerator does for which table.

use super::{Administration, CHANGE_MAX};
use stator_catalog::{Accelerated, Acceleration, AcceleratorChange, Catalog, Change, Promise, SystemTable};
use stator_proto::admin::{
    self, AccelerateTableReply, AccelerateTableRequest, AcceleratedTable, ClearAttributeListsReply,
};
use tonic::Status;

pub(super) fn list(catalog: &Catalog) -> Vec<AcceleratedTable> {
    catalog.table_names(None).filter_map(|name| one(catalog, name)).collect()
}

fn one(catalog: &Catalog, name: &str) -> Option<AcceleratedTable> {
    let table = catalog.table(name)?;
    let Acceleration { promise, is_for_http } = Accelerated(catalog).table(table.id);
    Some(AcceleratedTable { name: table.name.clone(), promise: shown(promise).into(), for_http: is_for_http })
}

pub(super) async fn accelerate(
    administration: &Administration,
    request: AccelerateTableRequest,
) -> Result<AccelerateTableReply, Status> {
    let missing = || Status::not_found(format!("there is no table {}", request.table));
    let before = one(&administration.node.catalog(), &request.table).ok_or_else(missing)?;
    let promise = match request.promise.map_or(before.promise(), |_| request.promise()) {
        admin::Promise::Fresh => Promise::Fresh,
        admin::Promise::Bounded => Promise::Bounded,
        admin::Promise::Strong => Promise::Strong,
        admin::Promise::Dax => Promise::Dax,
    };
    let acceleration = Acceleration { promise, is_for_http: request.for_http.unwrap_or(before.for_http) };
    let change = AcceleratorChange::Accelerate { table: request.table.clone(), acceleration };
    administration.change(Change::Accelerator(change)).await?;
    Ok(AccelerateTableReply { table: one(&administration.node.catalog(), &request.table) })
}

pub(super) async fn clear_attribute_lists(administration: &Administration) -> Result<ClearAttributeListsReply, Status> {
    let node = &administration.node;
    let catalog = node.fresh_catalog(node.deadline(CHANGE_MAX)).await;
    let catalog = catalog.ok_or_else(|| Status::unavailable("the catalog has no leader: see `stator status`"))?;
    let Some(id) = catalog.system_table(SystemTable::AttributeLists).map(|table| table.id) else {
        return Ok(ClearAttributeListsReply { had_lists: false });
    };
    administration.change(Change::Accelerator(AcceleratorChange::ClearAttributeLists(id))).await?;
    if !node.catalog_becomes(|catalog: &Catalog| catalog.table_by_id(id).is_none(), node.deadline(CHANGE_MAX)).await {
        return Err(Status::unavailable("the lists are still being deleted: run the command again to wait for that"));
    }
    Ok(ClearAttributeListsReply { had_lists: true })
}

fn shown(promise: Promise) -> admin::Promise {
    match promise {
        Promise::Fresh => admin::Promise::Fresh,
        Promise::Bounded => admin::Promise::Bounded,
        Promise::Strong => admin::Promise::Strong,
        Promise::Dax => admin::Promise::Dax,
    }
}
