//! Names DynamoDB's IAM actions and resources for the gateway's authorization.

use super::{OperationHandler, audit};
use stator_aws::{Error, arn::Owner};
use stator_catalog::{Catalog, ResourcePolicy, StreamLabel, TableDescription};
use stator_dynamodb_api::{
    ApiError, Operation, arn,
    operation::{TableAction, TableReference, streams::label_text},
};
use stator_gateway::{ANY_RESOURCE, Action, Call, Resource};
use stator_policy::Policy;

fn action(name: &str) -> Action<'_> {
    Action { service: "dynamodb", name }
}

/// Authorizes the operations that do not act on a table or stream. The others are authorized by their handlers, after
/// parsing.
pub(super) fn authorize_without_table(operation: Operation, call: &Call<'_>) -> Result<(), Error> {
    let action = action(operation.name());
    match operation {
        Operation::DescribeEndpoints
        | Operation::DescribeLimits
        | Operation::ListBackups
        | Operation::ListBulkOperations
        | Operation::ListContributorInsights
        | Operation::ListExports
        | Operation::ListGlobalTables
        | Operation::ListImports
        | Operation::ListStreams
        | Operation::ListTables => call.authorize(action, &ANY_RESOURCE),
        Operation::CreateGlobalTable
        | Operation::DescribeGlobalTable
        | Operation::DescribeGlobalTableSettings
        | Operation::UpdateGlobalTable
        | Operation::UpdateGlobalTableSettings => call.authorize_fields(action, &["GlobalTableName"], |owner, name| {
            format!("arn:aws:dynamodb::{}:global-table/{name}", owner.account_id)
        }),
        Operation::DescribeExport => call.authorize_fields(action, &["ExportArn"], |_, arn| arn.to_owned()),
        Operation::DescribeImport => call.authorize_fields(action, &["ImportArn"], |_, arn| arn.to_owned()),
        _ => Ok(()),
    }
}

/// A resource that can have a resource-based policy.
enum TableResource<'a> {
    /// The table that has this name now, or one of its indexes.
    Named { table: &'a str, index: Option<&'a str> },
    /// A particular table, which may have been deleted, or one of its streams.
    Described { table: &'a TableDescription, stream: Option<StreamLabel> },
}

impl Resource for TableResource<'_> {
    fn arn(&self, owner: &Owner) -> String {
        match *self {
            Self::Named { table, index: None } => owner.table_arn(table),
            Self::Named { table, index: Some(index) } => owner.index_arn(table, index),
            Self::Described { table, stream: None } => owner.table_arn(&table.name),
            Self::Described { table, stream: Some(stream) } => owner.stream_arn(&table.name, &label_text(stream)),
        }
    }

    fn policy<'a>(&'a self, catalog: &'a Catalog) -> Option<&'a ResourcePolicy> {
        let policies = catalog.resource_policies();
        match *self {
            // Fast path: most clusters have no policies, so skip the table lookup.
            _ if policies.is_empty() => None,
            Self::Named { table, .. } => policies.get(catalog.table(table)?.id, None),
            Self::Described { table, stream } => policies.get(table.id, stream),
        }
    }

    /// "The root principal in your Amazon Web Services account can perform DeleteResourcePolicy requests, even if your
    /// resource-based policy explicitly denies the root principal's access" (AWS API reference, DeleteResourcePolicy).
    fn exempts_root(&self, action: Action<'_>) -> bool {
        action.name == Operation::DeleteResourcePolicy.name()
    }
}

/// Asks the gateway whether a request's caller may perform DynamoDB actions, such as `GetItem`.
#[derive(Clone, Copy)]
pub struct Rights<'a>(pub &'a Call<'a>);

impl Rights<'_> {
    /// Fails if the action is denied on the table or its index.
    pub fn check_table(&self, name: &str, table: &str, index: Option<&str>) -> Result<(), ApiError> {
        Ok(self.0.authorize(action(name), &TableResource::Named { table, index })?)
    }

    /// Fails if the action is denied on the stream.
    pub fn check_stream(&self, name: &str, table: &TableDescription, stream: StreamLabel) -> Result<(), ApiError> {
        Ok(self.0.authorize(action(name), &TableResource::Described { table, stream: Some(stream) })?)
    }

    /// Fails if the action is denied on the table of a backup, even after that table was deleted.
    pub fn check_backup(&self, name: &str, table: &TableDescription) -> Result<(), ApiError> {
        Ok(self.0.authorize(action(name), &TableResource::Described { table, stream: None })?)
    }
}

impl OperationHandler<'_> {
    /// Rejects the ARN of a table in another region or account. With authentication disabled, clients use arbitrary
    /// regions and accounts, so any ARN is accepted.
    pub fn check_owner(&self, table: &TableReference) -> Result<(), ApiError> {
        // Fast path: most requests give a table name instead of an ARN.
        if self.call.caller().is_none() || table.given == table.name {
            return Ok(());
        }
        arn::check_owner(&self.gateway.owner()?, &table.given).map_err(|error| match error {
            ApiError::AccessDenied(text) => self.call.trail.denied(text).into(),
            error => error,
        })
    }

    /// Fails if the action is denied to the caller, and records it for the audit log.
    pub fn authorize(&self, action: TableAction<'_>) -> Result<(), ApiError> {
        let checked = Rights(self.call).check_table(action.name, &action.table.name, action.index);
        audit::action(self, action.name, &action.table.name, checked.is_err());
        checked
    }

    /// Fails if the operation is denied to the caller on the stream.
    pub(super) fn authorize_stream(&self, table: &TableDescription, stream: StreamLabel) -> Result<(), ApiError> {
        let checked = Rights(self.call).check_stream(self.operation.name(), table, stream);
        audit::action(self, self.operation.name(), &table.name, checked.is_err());
        checked
    }

    /// Authorizes the operation on a table that it creates, and returns the table's ARN. The policy of an existing
    /// table with that name does not apply.
    pub fn authorize_new_table(&self, name: &str) -> Result<String, ApiError> {
        let arn = self.gateway.owner()?.table_arn(name);
        self.call.authorize(action(self.operation.name()), &arn.as_str())?;
        Ok(arn)
    }

    /// Rejects a new policy that would prevent the caller from replacing it later.
    pub(super) fn check_lockout(&self, policy: &Policy, arn: &str) -> Result<(), ApiError> {
        if self.call.would_be_denied(policy, action(Operation::PutResourcePolicy.name()), arn)? {
            return Err(ApiError::validation(
                "The new resource-based policy would not let its caller change it in the future. Set \
                 ConfirmRemoveSelfResourceAccess to true if this is intended",
            ));
        }
        Ok(())
    }
}
