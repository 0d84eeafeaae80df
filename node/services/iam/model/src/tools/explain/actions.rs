//! The node's rules for single actions that policies do not show. Source: docs/services/iam.md.

use stator_dynamodb_model::api::operation::{ItemAccess, Operation};
use stator_policy::Action;

/// The actions that make up access to all items of a table.
const READS: [&str; 5] = ["GetItem", "BatchGetItem", "Query", "Scan", "PartiQLSelect"];

/// The DynamoDB actions that are not the name of an operation.
const OTHER_ACTIONS: [&str; 12] = [
    "BulkPutItems",
    "ConditionCheckItem",
    "CreateGlobalTableWitness",
    "CreateTableReplica",
    "DeleteGlobalTableWitness",
    "DeleteTableReplica",
    "DisassociateTableReplica",
    "PartiQLDelete",
    "PartiQLInsert",
    "PartiQLSelect",
    "PartiQLUpdate",
    "StartBulkOperation",
];

const RESTORE: &str = "reads and writes of all items of the new table, and no Deny of a read of the source";

/// The actions whose operations need further permissions, which an explanation does not decide.
const FURTHER_PERMISSIONS: [(&str, &str); 16] = [
    ("dynamodb:BulkPutItems", "StartBulkOperation, s3:ListBucket, s3:GetObject, s3:PutObject, and no Deny of PutItem"),
    ("dynamodb:CreateTableReplica", "reads and writes of all items in both regions, CreateTable and GetRecords"),
    ("dynamodb:ExportTableToPointInTime", "s3:PutObject, and no Deny of a read of the table"),
    ("dynamodb:ImportTable", "s3:ListBucket and s3:GetObject"),
    ("dynamodb:RestoreTableFromBackup", RESTORE),
    ("dynamodb:RestoreTableToPointInTime", RESTORE),
    ("dynamodb:StartBulkPutItems", "BulkPutItems and StartBulkOperation, which replace an Allow of its own"),
    ("stator:DescribeTableBackups", "dynamodb:DescribeContinuousBackups"),
    ("stator:DescribeTableRestore", "dynamodb:DescribeTable"),
    ("stator:FindLogs", "logs:FilterLogEvents on the function's log group"),
    ("stator:GetHeatMap", "dynamodb:DescribeTable"),
    ("stator:GetUsage", "dynamodb:DescribeTable for each table to be listed, and lambda:ListFunctions for functions"),
    ("stator:Insights", "dynamodb:DescribeContributorInsights"),
    ("stator:ListMappingLags", "lambda:ListEventSourceMappings"),
    ("stator:ListTables", "dynamodb:DescribeTable for each table to be listed"),
    ("stator:Tail", "dynamodb:DescribeStream, GetShardIterator and GetRecords on the table's stream"),
];

fn is_one_of(action: Action<'_>, service: &str, names: &[&str]) -> bool {
    action.service.eq_ignore_ascii_case(service) && names.iter().any(|name| name.eq_ignore_ascii_case(action.name))
}

fn operation(action: Action<'_>) -> Option<Operation> {
    Operation::ALL.iter().copied().find(|operation| is_one_of(action, "dynamodb", &[operation.name()]))
}

/// Returns whether the node decides the action itself with [`ItemAccess::all`].
pub(super) fn reaches_all_items(action: Action<'_>) -> bool {
    operation(action).is_some_and(|operation| operation.item_access() == ItemAccess::all())
        || is_one_of(action, "dynamodb", &["BulkPutItems", "CreateTableReplica"])
}

/// Returns the DynamoDB actions that an admin call needs on all items of its table.
pub(super) fn required_reads(action: Action<'_>) -> &'static [&'static str] {
    if is_one_of(action, "stator", &["Insights", "ListConflicts", "Tail"]) { &READS } else { &[] }
}

/// Returns the paragraphs that an explanation of the action ends with.
pub(super) fn remarks(action: Action<'_>) -> Vec<String> {
    let (name, mut remarks) = (action.to_string(), Vec::new());
    let rule = "An Allow that tests partition keys or attributes does not count, and a Deny that tests them applies.";
    if reaches_all_items(action) {
        remarks.push(format!("Note: {name} reaches items without naming them. {rule}"));
    } else if !required_reads(action).is_empty() {
        remarks.push(format!("Note: {name} also needs {} on all items, which is included. {rule}", READS.join(", ")));
    }
    if let Some((_, further)) = FURTHER_PERMISSIONS.iter().find(|(known, _)| known.eq_ignore_ascii_case(&name)) {
        remarks.push(format!("Warning: this decision leaves out that {name} also needs {further}."));
    }
    let advice = match operation(action) {
        Some(Operation::TransactGetItems | Operation::TransactWriteItems) => {
            Some("Explain the action of each item: GetItem, PutItem, UpdateItem, DeleteItem or ConditionCheckItem.")
        }
        Some(Operation::BatchExecuteStatement | Operation::ExecuteStatement | Operation::ExecuteTransaction) => {
            Some("Explain PartiQLSelect, PartiQLInsert, PartiQLUpdate or PartiQLDelete.")
        }
        None if action.service.eq_ignore_ascii_case("dynamodb") && !is_one_of(action, "dynamodb", &OTHER_ACTIONS) => {
            Some("Check its spelling.")
        }
        _ => None,
    };
    remarks.extend(advice.map(|advice| format!("Warning: Stator never checks the action {name}. {advice}")));
    remarks
}
