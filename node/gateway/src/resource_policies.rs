//! Handles PutResourcePolicy, GetResourcePolicy and DeleteResourcePolicy. This module does not evaluate policies.

use crate::dynamodb::OperationHandler;
use stator_catalog::{Change, Outcome, StreamLabel, TableDescription};
use stator_dynamodb_api::{
    ApiError,
    operation::{
        DeleteResourcePolicy, GetResourcePolicy, PolicyResource, PutResourcePolicy, resource_policy::render_revision,
        streams::label_text,
    },
};
use std::sync::Arc;

/// The resource that a policy is attached to: a table, or one of its streams.
type PolicyHolder = (Arc<TableDescription>, Option<StreamLabel>);

impl OperationHandler<'_> {
    pub(crate) async fn put_resource_policy(&mut self) -> Result<(), ApiError> {
        let input = PutResourcePolicy::parse(self.body)?;
        let (table, stream) = self.policy_holder(&input.resource).await?;
        if !input.is_confirmed {
            let owner = self.gateway.owner()?;
            let resource = match stream {
                Some(label) => owner.stream_arn(&table.name, &label_text(label)),
                None => owner.table_arn(&table.name),
            };
            self.check_lockout(&input.document.policy, &resource)?;
        }
        self.change_policy(input.change(&table.name, stream)).await
    }

    pub(crate) async fn delete_resource_policy(&mut self) -> Result<(), ApiError> {
        let input = DeleteResourcePolicy::parse(self.body)?;
        let (table, stream) = self.policy_holder(&input.resource).await?;
        self.change_policy(input.change(&table.name, stream)).await
    }

    pub(crate) async fn get_resource_policy(&mut self) -> Result<(), ApiError> {
        let input = GetResourcePolicy::parse(self.body)?;
        // The local catalog copy may lack a policy that was just stored through another node.
        let catalog = self.newest_catalog().await;
        let (table, stream) = self.policy_holder(&input.resource).await?;
        GetResourcePolicy::render(catalog.resource_policies().get(table.id, stream), &mut self.out)
    }

    async fn policy_holder(&mut self, resource: &PolicyResource) -> Result<PolicyHolder, ApiError> {
        Ok(match resource {
            PolicyResource::Table(table) => (self.require_table(table).await?, None),
            PolicyResource::Stream(stream) => {
                let (table, stream) = self.find_stream(stream).await?;
                (table, Some(stream.label))
            }
        })
    }

    async fn change_policy(&mut self, change: Change) -> Result<(), ApiError> {
        let revision = match self.change(change).await? {
            Outcome::ResourcePolicy { revision } => Some(revision),
            // There was no policy to delete.
            _ => None,
        };
        render_revision(revision, &mut self.out);
        Ok(())
    }
}
