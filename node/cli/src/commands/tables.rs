//! `stator tables`: splits and merges a table's partitions, and shows and changes its number of replicas and its
//! settings for the in-memory read cache (accelerator). Also drops the streams of deleted tables.

use super::connection::{call_failed, change_failed, connect};
use crate::{
    args::{
        Target,
        tables::{MergeArgs, SplitArgs, TablesCommand},
    },
    output,
};
use serde_json::json;
use stator_cluster::admin::text;
use stator_proto::admin::{
    AccelerateTableRequest, AcceleratedTable, ClearAttributeListsRequest, ConsistencyLevel, DropStreamsRequest,
    ListTablesRequest, MergeTableRequest, PartitionKey, ResizeProgress, SetReplicaCountRequest, SplitTableRequest,
    merge_table_request, split_table_request,
};
use stator_server::error::ServerError;
use tonic::{Response, Status, Streaming};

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
        TablesCommand::DropStreams { table, lost_archive } => {
            let request =
                DropStreamsRequest { table: table.clone().unwrap_or_default(), is_archive_lost: lost_archive };
            admin.drop_streams(request).await.map_err(change_failed)?;
            output::line(&match table {
                Some(table) => format!("The streams of the deleted table {table} are dropped."),
                None => "The archived stream records are given up. Reads of them fail until they expire.".to_owned(),
            });
        }
        TablesCommand::Replicas { table, count } => {
            let request = SetReplicaCountRequest { table: table.clone(), count };
            let reply = admin.set_replica_count(request).await.map_err(change_failed)?.into_inner();
            output::line(&format!("table {table} is set to {} replicas", reply.count));
            if reply.changing_partitions > 0 {
                let partitions = text::counted(reply.changing_partitions, "partitions");
                output::line(&format!("still to change: {partitions}. See `stator status --partitions`"));
            }
        }
        TablesCommand::Split(arguments) => {
            let has_key = !arguments.key.is_empty();
            print_progress(admin.split_table(split_request(arguments)).await).await?;
            if has_key {
                output::line("The key's own items were not divided. A large or busy key splits by sort key by itself.");
            }
        }
        TablesCommand::Merge(arguments) => print_progress(admin.merge_table(merge_request(arguments)).await).await?,
    }
    Ok(())
}

fn split_request(SplitArgs { table, index, partition, key, count, shared }: SplitArgs) -> SplitTableRequest {
    use split_table_request::Selection;
    let key = (!key.is_empty()).then_some(Selection::Key(PartitionKey { values: key }));
    let selection = partition.map(Selection::Partition).or(count.map(Selection::Count)).or(key);
    SplitTableRequest { table, index: index.unwrap_or_default(), selection, is_shared: shared }
}

fn merge_request(MergeArgs { table, index, partition, count }: MergeArgs) -> MergeTableRequest {
    use merge_table_request::Selection;
    let selection = partition.map(Selection::Partition).or(count.map(Selection::Count));
    MergeTableRequest { table, index: index.unwrap_or_default(), selection }
}

/// Prints the progress of splits or merges until the call ends.
async fn print_progress(reply: Result<Response<Streaming<ResizeProgress>>, Status>) -> Result<(), ServerError> {
    let mut replies = reply.map_err(change_failed)?.into_inner();
    while let Some(progress) = replies.message().await.map_err(change_failed)? {
        output::line(&progress.message);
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
