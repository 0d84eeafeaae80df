//! Entry points for fuzzers. They parse any operation and body against one fixed test table.

use crate::api::{
    ApiError,
    operation::{
        BatchCommand, BatchExecuteStatement, BatchGetItem, BatchWriteItem, DeleteItem, ExecuteStatement,
        ExecuteTransaction, Execution, GetItem, ManyItems, OneItem, Operation, PutItem, Query, Scan, SearchVectors,
        SelectReads, Tables, TransactGetItems, TransactWriteItems, Transaction, UpdateItem,
        streams::{DescribeStream, GetRecords, GetShardIterator, ListStreams},
    },
};
use stator_catalog::{
    Billing, DistanceFunction, GlobalIndex, IndexProjection, IndexStatus, KeyAttribute, KeySchema, KeySpan, LocalIndex,
    TableClass, TableDescription, TableStatus, Throughput, VectorSchema,
};
use stator_commands::{
    Command,
    transactions::{TransactGet, TransactOne},
};
use stator_item::{IndexNumber, KeyType, TableId};
use std::{collections::BTreeMap, sync::Arc};

/// Parses a request and returns the partition commands that it produces. Stream operations produce none, and
/// the operations of other crates fail with [`ApiError::UnknownOperation`].
pub fn parse_any(target: &str, body: &[u8]) -> Result<Vec<Command>, ApiError> {
    let tables: Tables = [table()].into_iter().map(|table| (table.name.clone(), Arc::new(table))).collect();
    match Operation::from_target(target)? {
        Operation::PutItem => one::<PutItem>(body, &tables),
        Operation::GetItem => one::<GetItem>(body, &tables),
        Operation::UpdateItem => one::<UpdateItem>(body, &tables),
        Operation::DeleteItem => one::<DeleteItem>(body, &tables),
        Operation::Query => many::<Query>(body, &tables),
        Operation::Scan => many::<Scan>(body, &tables),
        Operation::SearchVectors => {
            let input = SearchVectors::parse(body)?;
            if input.table.name != "music" {
                return Err(ApiError::no_such_table());
            }
            Ok(vec![input.begin(&vector_table())?.page(KeySpan::ALL, None)])
        }
        Operation::BatchGetItem => BatchGetItem::parse(body)?.commands(&tables).map(batch),
        Operation::BatchWriteItem => BatchWriteItem::parse(body)?.commands(&tables).map(batch),
        Operation::ExecuteStatement => {
            let input = ExecuteStatement::parse(body)?;
            let table = tables.get(&input.action().table.name).ok_or_else(ApiError::no_such_table)?;
            first_commands(input.execution(table)?)
        }
        Operation::BatchExecuteStatement => {
            let input = BatchExecuteStatement::parse(body)?;
            let tables = tables.into_iter().map(|(name, table)| (name, Ok(table))).collect();
            Ok(batch(input.commands(&tables).1))
        }
        Operation::ExecuteTransaction => Ok(vec![match ExecuteTransaction::parse(body)?.transaction(&tables)? {
            Transaction::Reads(reads) => {
                let gets = reads.gets().into_iter().map(|get| get.get).collect();
                Command::TransactGet(Box::new(TransactGet { gets, versions_only: false }))
            }
            Transaction::Writes(writes, request) => {
                let writes = writes.into_iter().map(|write| write.write).collect();
                Command::TransactOne(Box::new(TransactOne { writes, request, others: None }))
            }
        }]),
        Operation::TransactWriteItems => {
            let (writes, request) = TransactWriteItems::parse(body)?.writes(&tables)?;
            let writes = writes.into_iter().map(|write| write.write).collect();
            Ok(vec![Command::TransactOne(Box::new(TransactOne { writes, request, others: None }))])
        }
        Operation::TransactGetItems => {
            let gets = TransactGetItems::parse(body)?.gets(&tables)?.into_iter().map(|get| get.get).collect();
            Ok(vec![Command::TransactGet(Box::new(TransactGet { gets, versions_only: false }))])
        }
        Operation::ListStreams => ListStreams::parse(body).map(no_commands),
        Operation::DescribeStream => DescribeStream::parse(body).map(no_commands),
        Operation::GetShardIterator => GetShardIterator::parse(body).map(no_commands),
        Operation::GetRecords => GetRecords::parse(body).map(no_commands),
        _ => Err(ApiError::UnknownOperation),
    }
}

/// Returns the commands that a statement sends before it has any reply.
fn first_commands(execution: Execution<'_>) -> Result<Vec<Command>, ApiError> {
    let mut pages = match execution {
        Execution::Write(routed) => return Ok(vec![routed.command]),
        Execution::Read(pages) => pages,
    };
    match pages.reads_mut() {
        SelectReads::Scan(paging) => Ok(vec![paging.page(KeySpan::ALL)]),
        SelectReads::Keys(reads) => {
            let gets = batch(reads.gets(0));
            Ok(if gets.is_empty() && !reads.is_complete() { vec![reads.page()?.command] } else { gets })
        }
    }
}

/// Returns the commands of a batch without their routing information.
pub fn batch(commands: Vec<BatchCommand>) -> Vec<Command> {
    commands.into_iter().map(|command| command.command).collect()
}

/// Discards a parsed stream request, which produces no partition commands.
fn no_commands<T>(_input: T) -> Vec<Command> {
    Vec::new()
}

fn one<T: OneItem>(body: &[u8], tables: &Tables) -> Result<Vec<Command>, ApiError> {
    let input = T::parse(body)?;
    let table = tables.get(&input.table().name).ok_or_else(ApiError::no_such_table)?;
    Ok(vec![input.command(table)?.command])
}

fn many<T: ManyItems>(body: &[u8], tables: &Tables) -> Result<Vec<Command>, ApiError> {
    let input = T::parse(body)?;
    let table = tables.get(&input.table().name).ok_or_else(ApiError::no_such_table)?;
    Ok(vec![input.paging(table)?.page(KeySpan::ALL)])
}

/// Returns the test table `music` with two three-dimensional vector indexes: `near`, and `near_label` with the hash key
/// `label` (S) and the filter attributes `brand` (S) and `price` (N).
pub fn vector_table() -> TableDescription {
    let attribute = |name: &str, key_type| KeyAttribute { name: name.into(), key_type };
    let index = |id, name: &str, hash, distance, filters| GlobalIndex {
        id: TableId(id),
        name: name.into(),
        hash,
        range: Vec::new(),
        vector: Some(VectorSchema { attribute: "sound".into(), dimensions: 3, distance, filters }),
        projection: IndexProjection::All,
        status: IndexStatus::Active,
        billing: Billing::OnDemand { throughput: None },
        warm_throughput: Throughput::default(),
    };
    let filters = vec![attribute("brand", KeyType::String), attribute("price", KeyType::Number)];
    let label = vec![attribute("label", KeyType::String)];
    let near = index(10, "near", Vec::new(), DistanceFunction::Cosine, Vec::new());
    let near_label = index(11, "near_label", label, DistanceFunction::DotProduct, filters);
    TableDescription { global_indexes: vec![near, near_label], ..table() }
}

/// Returns the test table `music`: hash key `artist` (S), range key `track` (N), and the local indexes `by_title` (S,
/// keys only), `by_cover` (B, includes `label`) and `by_year` (N, all attributes).
pub fn table() -> TableDescription {
    let attribute = |name: &str, key_type| KeyAttribute { name: name.into(), key_type };
    let index = |number, name: &str, range, projection| LocalIndex {
        number: IndexNumber(number),
        name: name.into(),
        range,
        projection,
    };
    TableDescription {
        id: TableId(1),
        name: "music".into(),
        version: 1,
        status: TableStatus::Active,
        created_ms: 0,
        key: KeySchema { hash: attribute("artist", KeyType::String), range: Some(attribute("track", KeyType::Number)) },
        local_indexes: vec![
            index(1, "by_title", attribute("title", KeyType::String), IndexProjection::KeysOnly),
            index(2, "by_cover", attribute("cover", KeyType::Binary), IndexProjection::Include(vec!["label".into()])),
            index(3, "by_year", attribute("released", KeyType::Number), IndexProjection::All),
        ],
        billing: Billing::OnDemand { throughput: None },
        on_demand_since_ms: None,
        warm_throughput: Throughput { read_units: 12_000, write_units: 4_000 },
        class: TableClass::Standard,
        class_changed_ms: None,
        deletion_protection: false,
        sse: false,
        tags: BTreeMap::new(),
        streams: Vec::new(),
        global_indexes: Vec::new(),
        time_to_live: None,
        settings_replication: None,
    }
}
