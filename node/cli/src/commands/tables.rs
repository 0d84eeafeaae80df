//! `stator tables`: shows and changes each table's settings for the in-memory read cache (accelerator).

use super::connection::{call_failed, change_failed, connect};
use crate::{
    args::{Target, tables::TablesCommand},
    output,
};
use serde_json::json;
use stator_proto::admin::{
    AccelerateTableRequest, AcceleratedTable, ClearAttributeListsRequest, ConsistencyLevel, ListTablesRequest,
};
use stator_server::error::ServerError;

pub async fn run(command: TablesCommand, target: Target) -> Result<(), ServerError> {
    let mut admin = connect(&target).await?;
    match command {
        TablesCommand::List { json } => {
            let tables = admin.list_tables(ListTablesRequest {}).await.map_err(call_failed)?.into_inner().tables;
            list(&tables, json);
        }
        TablesCommand::Accelerate { table, consistency, only_dax } => {
            let for_http = (only_dax || consistency.is_none()).then_some(!only_dax);
            let consistency = consistency.map(|consistency| ConsistencyLevel::from(consistency).into());
            let request = AccelerateTableRequest { table, consistency, for_http };
            let reply = admin.accelerate_table(request).await.map_err(change_failed)?.into_inner();
            list(reply.table.as_slice(), false);
        }
        TablesCommand::ClearAttributeLists => {
            let reply =
                admin.clear_attribute_lists(ClearAttributeListsRequest {}).await.map_err(change_failed)?.into_inner();
            output::line(match reply.had_lists {
                true => "The attribute lists are deleted. Restart all DAX clients now: they still use the old ones.",
                false => "There are no attribute lists.",
            });
        }
    }
    Ok(())
}

fn consistency_name(table: &AcceleratedTable) -> String {
    table.consistency().as_str_name().to_lowercase()
}

fn list(tables: &[AcceleratedTable], is_json: bool) {
    if is_json {
        let of = |table: &AcceleratedTable| {
            json!({
                "name": table.name,
                "consistency": consistency_name(table),
                "for_http": table.for_http,
            })
        };
        output::line(&serde_json::Value::from_iter(tables.iter().map(of)).to_string());
        return;
    }
    let row = |table: &AcceleratedTable| {
        let clients = if table.for_http { "all" } else { "DAX" };
        vec![table.name.clone(), consistency_name(table), clients.to_owned()]
    };
    output::table(&["TABLE", "CACHE CONSISTENCY", "FOR CLIENTS"], tables.iter().map(row).collect());
}
