//! Entry points for fuzzers. They parse any operation and body against one fixed test table.

use crate::error_table::ApiError;
use crate::operation::backups::{BackupReference, CreateBackup, ListBackups, RestoreFromBackup, RestoreToPointInTime};
use crate::operation::exports::{DescribeExport, ExportTable, ListExports};
use crate::operation::imports::bulk::{BulkReference, ListBulkOperations, StartBulkPutItems};
use crate::operation::imports::{DescribeImport, ImportTable, ListImports};
use crate::operation::streams::{DescribeStream, GetRecords, GetShardIterator, ListStreams};
use crate::operation::{
    BatchCommand, BatchExecuteStatement, BatchGetItem, BatchWriteItem, ChangeTags, ContinuousBackups, CreateTable,
    DeleteItem, DeleteResourcePolicy, DeleteTable, DescribeContributorInsights, DescribeEndpoints, DescribeLimits,
    DescribeReplicaAutoScaling, DescribeTable, DescribeTimeToLive, ExecuteStatement, ExecuteTransaction, Execution,
    GetItem, GetResourcePolicy, ListContributorInsights, ListTables, ListTags, ManyItems, OneItem, Operation, PutItem,
    PutResourcePolicy, Query, Scan, SearchVectors, Tables, TransactGetItems, TransactWriteItems, Transaction,
    UpdateContributorInsights, UpdateItem, UpdateReplicaAutoScaling, UpdateTable, UpdateTimeToLive, dax,
    legacy_global_tables::answer,
};
use crate::scaling::{
    ChangeScalingTags, DeleteScalingPolicy, DeregisterScalableTarget, DescribeScalableTargets,
    DescribeScalingActivities, DescribeScalingPolicies, ListScalingTags, PutScalingPolicy, RegisterScalableTarget,
};
use bytes::Bytes;
use stator_catalog::{
    Billing, DistanceFunction, GlobalIndex, IndexProjection, IndexStatus, KeyAttribute, KeySchema, LocalIndex,
    TableClass, TableDescription, TableStatus, Throughput, TokenRange, VectorSchema,
};
use stator_dax_protocol::{ItemRequest, Method, Request};
use stator_item::{IndexNumber, KeyType, TableId};
use stator_partition::Command;
use stator_partition::transactions::{TransactGet, TransactOne};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Parses a request and returns the partition commands that it produces. Control-plane operations are parsed too, but
/// produce no commands.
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
            Ok(vec![input.begin(&vector_table())?.page(TokenRange::ALL, None)])
        }
        Operation::BatchGetItem => BatchGetItem::parse(body)?.commands(&tables).map(batch),
        Operation::BatchWriteItem => BatchWriteItem::parse(body)?.commands(&tables).map(batch),
        Operation::ExecuteStatement => {
            let input = ExecuteStatement::parse(body)?;
            let table = tables.get(&input.action().table.name).ok_or_else(ApiError::no_such_table)?;
            Ok(vec![match input.execution(table)? {
                Execution::Write(routed) => routed.command,
                Execution::Read(mut pages) => pages.paging_mut().page(TokenRange::ALL),
            }])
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
        Operation::CreateTable => CreateTable::parse(body).map(no_commands),
        Operation::DeleteTable => DeleteTable::parse(body).map(no_commands),
        Operation::DescribeEndpoints => DescribeEndpoints::parse(body).map(no_commands),
        Operation::DescribeLimits => DescribeLimits::parse(body).map(no_commands),
        Operation::DescribeTable => DescribeTable::parse(body).map(no_commands),
        Operation::ListTables => ListTables::parse(body).map(no_commands),
        Operation::DescribeTimeToLive => DescribeTimeToLive::parse(body).map(no_commands),
        Operation::UpdateTimeToLive => UpdateTimeToLive::parse(body).map(no_commands),
        Operation::UpdateContributorInsights => UpdateContributorInsights::parse(body).map(no_commands),
        Operation::DescribeContributorInsights => DescribeContributorInsights::parse(body).map(no_commands),
        Operation::ListContributorInsights => ListContributorInsights::parse(body).map(no_commands),
        Operation::ListTagsOfResource => ListTags::parse(body).map(no_commands),
        Operation::TagResource => ChangeTags::parse_tag(body).map(no_commands),
        Operation::UntagResource => ChangeTags::parse_untag(body).map(no_commands),
        Operation::UpdateTable => UpdateTable::parse(body).map(no_commands),
        Operation::PutResourcePolicy => PutResourcePolicy::parse(body).map(no_commands),
        Operation::GetResourcePolicy => GetResourcePolicy::parse(body).map(no_commands),
        Operation::DeleteResourcePolicy => DeleteResourcePolicy::parse(body).map(no_commands),
        Operation::ListStreams => ListStreams::parse(body).map(no_commands),
        Operation::DescribeStream => DescribeStream::parse(body).map(no_commands),
        Operation::GetShardIterator => GetShardIterator::parse(body).map(no_commands),
        Operation::GetRecords => GetRecords::parse(body).map(no_commands),
        Operation::DeleteScalingPolicy => DeleteScalingPolicy::parse(body).map(no_commands),
        Operation::DeregisterScalableTarget => DeregisterScalableTarget::parse(body).map(no_commands),
        Operation::DescribeScalableTargets => DescribeScalableTargets::parse(body).map(no_commands),
        Operation::DescribeScalingActivities => DescribeScalingActivities::parse(body).map(no_commands),
        Operation::DescribeScalingPolicies => DescribeScalingPolicies::parse(body).map(no_commands),
        Operation::DescribeTableReplicaAutoScaling => DescribeReplicaAutoScaling::parse(body).map(no_commands),
        Operation::ListTagsOfScalableTarget => ListScalingTags::parse(body).map(no_commands),
        Operation::PutScalingPolicy => PutScalingPolicy::parse(body).map(no_commands),
        Operation::RegisterScalableTarget => RegisterScalableTarget::parse(body).map(no_commands),
        Operation::TagScalableTarget => ChangeScalingTags::parse_tag(body).map(no_commands),
        Operation::UntagScalableTarget => ChangeScalingTags::parse_untag(body).map(no_commands),
        Operation::UpdateTableReplicaAutoScaling => UpdateReplicaAutoScaling::parse(body).map(no_commands),
        operation @ (Operation::CreateGlobalTable
        | Operation::DescribeGlobalTable
        | Operation::DescribeGlobalTableSettings
        | Operation::ListGlobalTables
        | Operation::UpdateGlobalTable
        | Operation::UpdateGlobalTableSettings) => answer(operation, body, &mut Vec::new()).map(no_commands),
        operation => parse_of_archive(operation, body).map(no_commands),
    }
}

fn parse_of_archive(operation: Operation, body: &[u8]) -> Result<(), ApiError> {
    match operation {
        Operation::CreateBackup => CreateBackup::parse(body).map(drop),
        Operation::DeleteBackup | Operation::DescribeBackup => BackupReference::parse(body).map(drop),
        Operation::DescribeContinuousBackups => ContinuousBackups::parse_describe(body).map(drop),
        Operation::DescribeExport => DescribeExport::parse(body).map(drop),
        Operation::ExportTableToPointInTime => ExportTable::parse(body)?.check(&table()),
        Operation::ListExports => ListExports::parse(body).map(drop),
        Operation::ListBackups => ListBackups::parse(body).map(drop),
        Operation::RestoreTableFromBackup => RestoreFromBackup::parse(body)?.overrides.spec(&table()).map(drop),
        Operation::RestoreTableToPointInTime => RestoreToPointInTime::parse(body)?.overrides.spec(&table()).map(drop),
        Operation::UpdateContinuousBackups => ContinuousBackups::parse_update(body).map(drop),
        Operation::ImportTable => ImportTable::parse(body).map(drop),
        Operation::DescribeImport => DescribeImport::parse(body).map(drop),
        Operation::ListImports => ListImports::parse(body).map(drop),
        Operation::StartBulkPutItems => StartBulkPutItems::parse(body).map(drop),
        Operation::CancelBulkOperation | Operation::DescribeBulkOperation => BulkReference::parse(body).map(drop),
        Operation::ListBulkOperations => ListBulkOperations::parse(body).map(drop),
        _ => Err(ApiError::UnknownOperation),
    }
}

fn batch(commands: Vec<BatchCommand>) -> Vec<Command> {
    commands.into_iter().map(|command| command.command).collect()
}

/// Discards a parsed control-plane request, which produces no partition commands.
fn no_commands<T>(_input: T) -> Vec<Command> {
    Vec::new()
}

fn one<T: OneItem>(body: &[u8], tables: &Tables) -> Result<Vec<Command>, ApiError> {
    let input = T::parse(body)?;
    let table = tables.get(&input.table().name).ok_or_else(ApiError::no_such_table)?;
    Ok(vec![input.command(table)?.command])
}

/// Parses a DAX request and returns the partition commands that it produces. For fuzzing, the last decimal digit of an
/// attribute list id gives the number of attribute names in that list.
pub fn read_dax(method: Method, arguments: &[Bytes]) -> Result<Vec<Command>, ApiError> {
    let request = dax::read(method, arguments)?;
    let names = |id: &u64| (0..id % 10).map(|number| format!("a{number}")).collect();
    let lists = request.attribute_lists().iter().map(|id| (*id, names(id))).collect();
    let tables: Tables = [table()].into_iter().map(|table| (table.name.clone(), Arc::new(table))).collect();
    let references = dax::References { tables, lists };
    let (table, tables) = (&table(), &references.tables);
    match &request {
        Request::GetItem(input) => one_dax::<GetItem>(input, &references),
        Request::PutItem(input) => one_dax::<PutItem>(input, &references),
        Request::UpdateItem(input) => one_dax::<UpdateItem>(input, &references),
        Request::DeleteItem(input) => one_dax::<DeleteItem>(input, &references),
        Request::Query(input) => {
            let paging = <Query as dax::DaxPages>::checked(input, &references)?.paging(table)?;
            Ok(vec![paging.page(TokenRange::ALL)])
        }
        Request::Scan(input) => {
            let paging = <Scan as dax::DaxPages>::checked(input, &references)?.paging(table)?;
            Ok(vec![paging.page(TokenRange::ALL)])
        }
        Request::BatchGetItem(input, options) => {
            dax::batch_get(input, options, &references)?.commands(tables).map(batch)
        }
        Request::BatchWriteItem(input, options) => {
            dax::batch_write(input, options, &references)?.commands(tables).map(batch)
        }
        Request::TransactGetItems(input, options) => {
            dax::transact_get(input, options, &references)?.gets(tables).map(|_| Vec::new())
        }
        Request::TransactWriteItems(input, options) => {
            dax::transact_write(input, options, &references)?.writes(tables).map(|_| Vec::new())
        }
        Request::AuthorizeConnection(_)
        | Request::DefineAttributeList(_)
        | Request::DefineAttributeListId(_)
        | Request::DefineKeySchema(_)
        | Request::Endpoints => Ok(Vec::new()),
    }
}

fn one_dax<T: dax::DaxItem>(input: &ItemRequest, references: &dax::References) -> Result<Vec<Command>, ApiError> {
    Ok(vec![T::checked(input, references)?.command(&table())?.command])
}

fn many<T: ManyItems>(body: &[u8], tables: &Tables) -> Result<Vec<Command>, ApiError> {
    let input = T::parse(body)?;
    let table = tables.get(&input.table().name).ok_or_else(ApiError::no_such_table)?;
    Ok(vec![input.paging(table)?.page(TokenRange::ALL)])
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
