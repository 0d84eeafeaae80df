//! `stator tables`: what the accelerator does for which table.

use super::connection::{change_failed, connect, told};
use crate::{
    error::ServerError,
    settings::{Target, tables::TablesCommand},
    show,
};
use serde_json::json;
use stator_proto::admin::{
    AccelerateTableRequest, AcceleratedTable, ClearAttributeListsRequest, ListTablesRequest, Promise,
};

pub async fn run(command: TablesCommand, target: Target) -> Result<(), ServerError> {
    let mut admin = connect(&target).await?;
    match command {
        TablesCommand::List { json } => {
            let tables = admin.list_tables(ListTablesRequest {}).await.map_err(told)?.into_inner().tables;
            list(&tables, json);
        }
        TablesCommand::Accelerate { table, promise, only_dax } => {
            let for_http = (only_dax || promise.is_none()).then_some(!only_dax);
            let promise = promise.map(|promise| Promise::from(promise).into());
            let request = AccelerateTableRequest { table, promise, for_http };
            let reply = admin.accelerate_table(request).await.map_err(change_failed)?.into_inner();
            list(reply.table.as_slice(), false);
        }
        TablesCommand::ClearAttributeLists => {
            let reply =
                admin.clear_attribute_lists(ClearAttributeListsRequest {}).await.map_err(change_failed)?.into_inner();
            show::line(match reply.had_lists {
                true => "The attribute lists are deleted. Restart all DAX clients now: they still use the old ones.",
                false => "There are no attribute lists.",
            });
        }
    }
    Ok(())
}

fn promise(table: &AcceleratedTable) -> String {
    table.promise().as_str_name().to_lowercase()
}

fn list(tables: &[AcceleratedTable], is_json: bool) {
    if is_json {
        let of = |table: &AcceleratedTable| json!({"name": table.name, "promise": promise(table), "for_http": table.for_http});
        show::line(&serde_json::Value::from_iter(tables.iter().map(of)).to_string());
        return;
    }
    let row = |table: &AcceleratedTable| {
        let clients = if table.for_http { "all" } else { "DAX" };
        vec![table.name.clone(), promise(table), clients.to_owned()]
    };
    show::table(&["TABLE", "FROM MEMORY", "FOR CLIENTS"], tables.iter().map(row).collect());
}
