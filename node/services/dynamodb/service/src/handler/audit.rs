//! Tracks the tables and items that a request accesses, for the audit log. Tracking happens during execution, so it is
//! the same for JSON, PartiQL and DAX requests.

use super::OperationHandler;
use serde_json::{Map, Value, json};
use stator_commands::{
    Command,
    transactions::{LocatedGet, LocatedWrite, TransactionWrite},
};
use stator_dynamodb_model::api::{Operation, operation::BatchCommand};
use stator_gateway::{Allowlist, Category};
use stator_item::{Key, KeyPart, TableId, json::write_value_json, row};

/// Maximum total bytes of attribute names that are logged for one item.
const NAMES_BYTES_MAX: usize = 2 << 10;

/// The request fields that are logged for management operations.
pub(super) const MANAGEMENT_FIELDS: Allowlist = Allowlist {
    strings: "BackupArn BackupName SourceTableArn SourceTableName TargetTableName BillingModeOverride ImportArn \
        BulkOperationArn InputFormat InputCompressionType PerformanceTier TableName IndexName GlobalTableName \
        ResourceArn StreamArn BillingMode TableClass Policy ResourcePolicy ContributorInsightsAction TableArn \
        ExportArn ExportFormat ExportType S3Bucket S3BucketOwner S3Prefix S3SseAlgorithm S3SseKmsKeyId",
    others: "RestoreDateTime UseLatestRestorableTime ExportTime IncrementalExportSpecification S3BucketSource \
        TableCreationParameters InputS3Configuration OutputS3Configuration MaxWriteRequestUnits KeySchema \
        AttributeDefinitions ProvisionedThroughput OnDemandThroughput LocalSecondaryIndexes GlobalSecondaryIndexes \
        GlobalSecondaryIndexUpdates VectorIndexes VectorIndexUpdates StreamSpecification ReplicaUpdates \
        DeletionProtectionEnabled TimeToLiveSpecification PointInTimeRecoverySpecification \
        EnableKinesisStreamingConfiguration UpdateKinesisStreamingConfiguration ConfirmRemoveSelfResourceAccess \
        Tags TagKeys",
};

/// The request fields that are logged for item operations. Expressions are safe to log, because they contain
/// placeholders instead of values.
pub(super) const DATA_FIELDS: Allowlist = Allowlist {
    strings: "IndexName Select ReturnValues ReturnConsumedCapacity ConditionExpression UpdateExpression \
        KeyConditionExpression FilterExpression ProjectionExpression",
    others: "ExpressionAttributeNames ConsistentRead Limit",
};

/// Returns the operation's category. Operations on items and stream records are data events.
pub(super) fn category(operation: Operation) -> Category {
    use Operation::{DescribeEndpoints, DescribeStream, ListStreams};
    let is_management = operation.is_control() || matches!(operation, DescribeEndpoints | DescribeStream | ListStreams);
    if is_management { Category::Management } else { Category::Data }
}

/// Records an action on a table. `action` is the IAM action name, such as `GetItem`.
pub(super) fn action(handler: &OperationHandler<'_>, action: &str, table: &str, is_denied: bool) {
    let Some(audit) = &handler.gateway.audit else { return };
    let writes = is_write(action);
    if is_denied || audit.settings.records(table, writes) || category(handler.operation) != Category::Data {
        handler.call.trail.add_table(table, writes);
    }
}

pub(super) fn command(handler: &OperationHandler<'_>, table: TableId, command: &Command) {
    match command {
        Command::Get(get) => record_item(handler, table, "GetItem", &get.key, None),
        Command::Put(put) => record_item(handler, table, "PutItem", &put.key, Some(&put.item)),
        Command::Update(update) => record_item(handler, table, "UpdateItem", &update.key, None),
        Command::Delete(delete) => record_item(handler, table, "DeleteItem", &delete.key, None),
        _ => {}
    }
}

pub(super) fn batch(handler: &OperationHandler<'_>, commands: Vec<BatchCommand>) -> Vec<BatchCommand> {
    commands.iter().for_each(|one| command(handler, one.table, &one.command));
    commands
}

pub(super) fn gets(handler: &OperationHandler<'_>, gets: Vec<LocatedGet>) -> Vec<LocatedGet> {
    gets.iter().for_each(|one| record_item(handler, one.location.table, "GetItem", &one.get.key, None));
    gets
}

pub(super) fn writes(handler: &OperationHandler<'_>, writes: &[LocatedWrite]) {
    for LocatedWrite { location, write } in writes {
        let (action, put) = match write {
            TransactionWrite::Put(put) => ("PutItem", Some(&*put.item)),
            TransactionWrite::Update(_) => ("UpdateItem", None),
            TransactionWrite::Delete(_) => ("DeleteItem", None),
            TransactionWrite::Check(_) => ("ConditionCheckItem", None),
        };
        record_item(handler, location.table, action, write.key(), put);
    }
}

fn is_write(action: &str) -> bool {
    matches!(
        action,
        "PutItem"
            | "UpdateItem"
            | "DeleteItem"
            | "BatchWriteItem"
            | "PartiQLInsert"
            | "PartiQLUpdate"
            | "PartiQLDelete"
    )
}

/// Records an item's key. If `put` holds the written item, also records its attribute names.
fn record_item(handler: &OperationHandler<'_>, table: TableId, action: &str, key: &Key, put: Option<&[u8]>) {
    let Some(audit) = handler.gateway.audit.as_ref().filter(|audit| audit.settings.records_items()) else { return };
    let catalog = handler.gateway.tables.catalog();
    let Some(table) = catalog.owning_table(table).filter(|table| audit.settings.records(&table.name, is_write(action)))
    else {
        return;
    };
    let parts = [(&table.key.hash, &key.hash)].into_iter().chain(table.key.range.iter().zip(&key.range));
    let key: Map<String, Value> = parts.map(|(attribute, part)| (attribute.name.clone(), untyped_json(part))).collect();
    let mut entry = json!({ "tableName": table.name, "operation": action, "key": key });
    if let Some(put) = put.and_then(|put| row::decode_item_shallow(put).ok()) {
        let mut bytes = 0;
        let names = put.keys().map(|name| name.to_string()).take_while(|name| {
            bytes += name.len();
            bytes <= NAMES_BYTES_MAX
        });
        entry["item"] = names.collect();
    }
    handler.call.trail.add_item(entry);
}

/// Converts the value of a key attribute to JSON, without DynamoDB's type wrapper such as `{"S": ...}`.
fn untyped_json(part: &KeyPart) -> Value {
    let mut typed = Vec::new();
    write_value_json(&part.to_value(), &mut typed);
    let typed: Map<String, Value> = serde_json::from_slice(&typed).unwrap_or_default();
    typed.into_values().next().unwrap_or_default()
}
