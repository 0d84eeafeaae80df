//! The supported operations, by their name in `X-Amz-Target`, and the traits that item operations share.
//!
//! A request is first parsed without its table. With the table's description it is then turned into commands: for one
//! item ([`OneItem`]), for pages ([`ManyItems`], [`Paging`]) or for a batch.

mod attributes;
pub mod backups;
pub mod batch_execute_statement;
pub mod batch_get_item;
pub mod batch_write_item;
mod bucket_members;
pub mod continuous_backups;
pub mod contributor_insights;
pub mod create_table;
pub mod dax;
pub mod delete_item;
pub mod delete_table;
pub mod describe_endpoints;
pub mod describe_limits;
pub mod describe_table;
pub mod execute_statement;
pub mod execute_transaction;
pub mod exports;
mod expressions;
pub mod get_item;
mod global_indexes;
mod global_tables;
pub mod imports;
mod legacy;
pub mod legacy_global_tables;
pub mod list_tables;
mod model;
mod page_members;
mod paging;
pub mod put_item;
pub mod query;
mod record;
mod replica_auto_scaling;
pub mod resource_policy;
pub mod scan;
pub mod search_vectors;
mod start_key;
mod statement;
pub mod streams;
mod table_action;
pub mod table_json;
mod table_keys;
mod table_members;
#[cfg(test)]
mod table_tests;
pub mod tags;
#[cfg(test)]
mod tests;
pub mod time_to_live;
pub mod transact_get_items;
pub mod transact_write_items;
mod transaction_items;
pub mod update_item;
pub mod update_table;
mod vector_indexes;
mod write;

pub use batch_execute_statement::{BatchExecuteStatement, FoundTables};
pub use batch_get_item::BatchGetItem;
pub use batch_write_item::BatchWriteItem;
pub use continuous_backups::ContinuousBackups;
pub use contributor_insights::{DescribeContributorInsights, ListContributorInsights, UpdateContributorInsights};
pub use create_table::CreateTable;
pub use delete_item::DeleteItem;
pub use delete_table::DeleteTable;
pub use describe_endpoints::DescribeEndpoints;
pub use describe_limits::DescribeLimits;
pub use describe_table::DescribeTable;
pub use execute_statement::{ExecuteStatement, Execution};
pub use execute_transaction::{ExecuteTransaction, Transaction};
pub use get_item::GetItem;
pub use list_tables::ListTables;
pub use model::{ReadConsistency, TableReference};
pub use paging::Paging;
pub use put_item::PutItem;
pub use query::Query;
pub use record::{RecordCondition, put_of_record};
pub use replica_auto_scaling::{DescribeReplicaAutoScaling, UpdateReplicaAutoScaling};
pub use resource_policy::{DeleteResourcePolicy, GetResourcePolicy, PolicyDocument, PolicyResource, PutResourcePolicy};
pub use scan::Scan;
pub use search_vectors::{SearchVectors, VectorSearch};
pub use table_action::TableAction;
pub use table_json::TableView;
pub use tags::{ChangeTags, ListTags};
pub use time_to_live::{DescribeTimeToLive, UpdateTimeToLive};
pub use transact_get_items::TransactGetItems;
pub use transact_write_items::TransactWriteItems;
pub use update_item::UpdateItem;
pub use update_table::UpdateTable;

use crate::capacity::{CapacityDetail, ConsumedCapacity};
use crate::error_table::ApiError;
use crate::render::List;
use stator_catalog::{TableDescription, TableStatus};
use stator_item::{TableId, Token};
use stator_partition::{Command, Refusal, Reply};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Prefix of the `X-Amz-Target` header of DynamoDB requests.
const TARGET_PREFIX: &str = "DynamoDB_20120810.";
/// Prefix of the `X-Amz-Target` header of DynamoDB Streams requests.
const STREAMS_TARGET_PREFIX: &str = "DynamoDBStreams_20120810.";
/// Prefix of the `X-Amz-Target` header of Application Auto Scaling requests.
const SCALING_PREFIX: &str = "AnyScaleFrontendService.";
/// Application Auto Scaling operations by wire name. Its tag operations have different variant names, to avoid clashes
/// with DynamoDB's.
const SCALING: &[(&str, Operation)] = &[
    ("DeleteScalingPolicy", Operation::DeleteScalingPolicy),
    ("DeregisterScalableTarget", Operation::DeregisterScalableTarget),
    ("DescribeScalableTargets", Operation::DescribeScalableTargets),
    ("DescribeScalingActivities", Operation::DescribeScalingActivities),
    ("DescribeScalingPolicies", Operation::DescribeScalingPolicies),
    ("ListTagsForResource", Operation::ListTagsOfScalableTarget),
    ("PutScalingPolicy", Operation::PutScalingPolicy),
    ("RegisterScalableTarget", Operation::RegisterScalableTarget),
    ("TagResource", Operation::TagScalableTarget),
    ("UntagResource", Operation::UntagScalableTarget),
];

/// Returns whether an `X-Amz-Target` header addresses Application Auto Scaling (JSON 1.1), even with an unknown
/// operation.
pub fn targets_scaling(target: &[u8]) -> bool {
    target.starts_with(SCALING_PREFIX.as_bytes())
}

/// Prefix of the `X-Amz-Target` header of CloudWatch Logs requests.
const LOGS_PREFIX: &str = "Logs_20140328.";

/// Returns the operation name from a CloudWatch Logs (JSON 1.1) `X-Amz-Target` header, even if the operation is
/// unknown.
pub fn logs_operation(target: &str) -> Option<&str> {
    target.strip_prefix(LOGS_PREFIX)
}

/// Returns whether an `X-Amz-Target` header addresses the CloudWatch Logs API.
pub fn targets_logs(target: &[u8]) -> bool {
    target.starts_with(LOGS_PREFIX.as_bytes())
}

macro_rules! operations {
    ($($name:ident),+ $(,)?) => {
        /// An API operation that this server supports.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[allow(missing_docs, reason = "each variant is named after its AWS operation")]
        pub enum Operation {
            $($name),+
        }

        impl Operation {
            /// All supported operations, for metrics and documentation.
            pub const ALL: &'static [Operation] = &[$(Operation::$name),+];

            /// Returns the operation's name, such as `PutItem`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Operation::$name => stringify!($name)),+
                }
            }
        }
    };
}

operations! {
    BatchExecuteStatement,
    BatchGetItem,
    BatchWriteItem,
    CancelBulkOperation,
    CreateBackup,
    CreateGlobalTable,
    CreateTable,
    DeleteBackup,
    DeleteItem,
    DeleteResourcePolicy,
    DeleteScalingPolicy,
    DeleteTable,
    DeregisterScalableTarget,
    DescribeBackup,
    DescribeBulkOperation,
    DescribeContinuousBackups,
    DescribeContributorInsights,
    DescribeEndpoints,
    DescribeExport,
    DescribeGlobalTable,
    DescribeGlobalTableSettings,
    DescribeImport,
    DescribeLimits,
    DescribeStream,
    DescribeScalableTargets,
    DescribeScalingActivities,
    DescribeScalingPolicies,
    DescribeTable,
    DescribeTableReplicaAutoScaling,
    DescribeTimeToLive,
    ExecuteStatement,
    ExecuteTransaction,
    ExportTableToPointInTime,
    GetItem,
    GetRecords,
    GetResourcePolicy,
    GetShardIterator,
    ImportTable,
    ListBackups,
    ListBulkOperations,
    ListContributorInsights,
    ListExports,
    ListGlobalTables,
    ListImports,
    ListStreams,
    ListTables,
    ListTagsOfResource,
    ListTagsOfScalableTarget,
    PutItem,
    PutResourcePolicy,
    PutScalingPolicy,
    Query,
    RegisterScalableTarget,
    RestoreTableFromBackup,
    RestoreTableToPointInTime,
    Scan,
    SearchVectors,
    StartBulkPutItems,
    TagResource,
    TagScalableTarget,
    TransactGetItems,
    TransactWriteItems,
    UntagResource,
    UntagScalableTarget,
    UpdateContinuousBackups,
    UpdateContributorInsights,
    UpdateGlobalTable,
    UpdateGlobalTableSettings,
    UpdateItem,
    UpdateTable,
    UpdateTableReplicaAutoScaling,
    UpdateTimeToLive,
}

impl Operation {
    /// Returns the operation that an `X-Amz-Target` header names.
    pub fn from_target(target: &str) -> Result<Operation, ApiError> {
        let (prefix, name) = target.split_at_checked(target.find('.').map_or(0, |dot| dot + 1)).unwrap_or_default();
        let found = if prefix == SCALING_PREFIX {
            SCALING.iter().find(|(known, _)| *known == name).map(|(_, operation)| *operation)
        } else {
            let matches_target =
                |operation: &Operation| operation.name() == name && operation.target_prefix() == prefix;
            Operation::ALL.iter().copied().find(matches_target)
        };
        found.ok_or(ApiError::UnknownOperation)
    }

    fn target_prefix(self) -> &'static str {
        match self {
            Operation::DescribeStream
            | Operation::GetRecords
            | Operation::GetShardIterator
            | Operation::ListStreams => STREAMS_TARGET_PREFIX,
            scaling if scaling.is_scaling() => SCALING_PREFIX,
            _ => TARGET_PREFIX,
        }
    }

    /// Returns whether this is a DynamoDB control-plane operation, on tables and their settings. Item operations,
    /// stream operations and DescribeEndpoints are not.
    pub fn is_control(self) -> bool {
        let is_on_items = matches!(
            self,
            Operation::BatchExecuteStatement
                | Operation::BatchGetItem
                | Operation::BatchWriteItem
                | Operation::DeleteItem
                | Operation::ExecuteStatement
                | Operation::ExecuteTransaction
                | Operation::GetItem
                | Operation::PutItem
                | Operation::Query
                | Operation::Scan
                | Operation::SearchVectors
                | Operation::TransactGetItems
                | Operation::TransactWriteItems
                | Operation::UpdateItem
        );
        !is_on_items && self != Operation::DescribeEndpoints && self.target_prefix() == TARGET_PREFIX
    }

    /// Returns whether this operation belongs to Application Auto Scaling.
    fn is_scaling(self) -> bool {
        SCALING.iter().any(|(_, operation)| *operation == self)
    }
}

/// A command, with the partition key hash (token) that routes it to a partition.
#[derive(Clone, PartialEq, Debug)]
pub struct RoutedCommand {
    /// Hash of the partition key, which selects the partition.
    pub token: Token,
    /// The command for the partition to execute.
    pub command: Command,
}

/// One command of a batch request, with its routing information.
#[derive(Clone, PartialEq, Debug)]
pub struct BatchCommand {
    /// The table that the command reads or writes.
    pub table: TableId,
    /// Hash of the partition key, which selects the partition.
    pub token: Token,
    /// The required read consistency. Always `Strong` for writes.
    pub consistency: ReadConsistency,
    /// The command for the partition to execute.
    pub command: Command,
}

/// Table descriptions by table name.
pub type Tables = BTreeMap<String, Arc<TableDescription>>;

/// An operation that reads or writes a single item.
pub trait OneItem: Sized {
    /// Parses the request body and runs all validation that does not need the table.
    fn parse(body: &[u8]) -> Result<Self, ApiError>;

    /// Returns the table that the request names. The caller must check an ARN against the cluster's
    /// [`Owner`](crate::arn::Owner).
    fn table(&self) -> &TableReference;

    /// Returns the required read consistency. Writes return `Strong`.
    fn consistency(&self) -> ReadConsistency;

    /// Validates the request against the table and builds the partition command.
    fn command(&self, table: &TableDescription) -> Result<RoutedCommand, ApiError>;

    /// Writes the response body for the partition's outcome. After an error, `out` must be discarded.
    fn render(
        &self,
        table: &TableDescription,
        outcome: Result<Reply, Refusal>,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError>;
}

/// An operation that reads items page by page: Query or Scan.
pub trait ManyItems: Sized {
    /// Parses the request body and runs all validation that does not need the table.
    fn parse(body: &[u8]) -> Result<Self, ApiError>;

    /// Returns the table that the request names. The caller must check an ARN against the cluster's
    /// [`Owner`](crate::arn::Owner).
    fn table(&self) -> &TableReference;

    /// Returns the name of the index to read, or `None` if the request reads the table itself.
    fn index(&self) -> Option<&str>;

    /// Returns the requested read consistency.
    fn consistency(&self) -> ReadConsistency;

    /// Validates the request against the table and returns the state machine that reads its pages.
    fn paging(&self, table: &TableDescription) -> Result<Paging, ApiError>;
}

/// Rejects requests to a table that is still being created or is being deleted.
fn check_serving(table: &TableDescription) -> Result<(), ApiError> {
    match table.status {
        TableStatus::Active | TableStatus::Updating => Ok(()),
        TableStatus::Creating | TableStatus::Deleting => Err(ApiError::no_such_table()),
    }
}

/// Returns the error for a partition reply whose type does not match the command.
fn unexpected_reply() -> ApiError {
    ApiError::internal()
}

/// Writes a batch's `ConsumedCapacity` list, with one entry per table.
fn render_consumed(
    consumed: &[(&TableReference, ConsumedCapacity)],
    tables: &Tables,
    detail: CapacityDetail,
    out: &mut Vec<u8>,
) {
    let mut list = List::begin(out);
    for (reference, consumed) in consumed {
        if let Some(table) = tables.get(&reference.name) {
            consumed.write_json(&reference.given, table, detail, list.element());
        }
    }
    list.end();
}

#[cfg(test)]
mod target_tests {
    use super::*;

    #[test]
    fn only_operations_on_tables_and_their_settings_count_as_control_plane() {
        let settings = ["Table", "Resource", "Backup", "Insights", "Export", "Import", "Bulk", "Limits", "TimeToLive"];
        for operation in Operation::ALL.iter().filter(|operation| !operation.is_scaling()) {
            let names_one = settings.iter().any(|part| operation.name().contains(part));
            assert_eq!(operation.is_control(), names_one, "{}", operation.name());
        }
        assert!(SCALING.iter().all(|(_, operation)| !operation.is_control()));
    }

    #[test]
    fn x_amz_target_must_name_a_known_operation_with_its_service_prefix() {
        assert_eq!(Operation::from_target("DynamoDB_20120810.PutItem"), Ok(Operation::PutItem));
        assert_eq!(Operation::from_target("DynamoDBStreams_20120810.GetRecords"), Ok(Operation::GetRecords));
        for unknown in [
            "",
            "PutItem",
            "DynamoDB_20120810.",
            "DynamoDB_20120810.putitem",
            "DynamoDB_20111205.PutItem",
            "DynamoDB_20120810.GetRecords",
            "DynamoDBStreams_20120810.PutItem",
        ] {
            assert_eq!(Operation::from_target(unknown), Err(ApiError::UnknownOperation), "{unknown}");
        }
        for (target, expected) in [
            ("DynamoDB_20120810.TagResource", Ok(Operation::TagResource)),
            ("AnyScaleFrontendService.TagResource", Ok(Operation::TagScalableTarget)),
            ("AnyScaleFrontendService.PutScalingPolicy", Ok(Operation::PutScalingPolicy)),
            ("DynamoDB_20120810.PutScalingPolicy", Err(ApiError::UnknownOperation)),
            ("DynamoDB_20120810.TagScalableTarget", Err(ApiError::UnknownOperation)),
            ("AnyScaleFrontendService.TagScalableTarget", Err(ApiError::UnknownOperation)),
            ("AnyScaleFrontendService.PutItem", Err(ApiError::UnknownOperation)),
        ] {
            assert_eq!(Operation::from_target(target), expected, "{target}");
        }
    }
}
