//! The operations on provisioned concurrency.

use super::{page, to_u32};
use crate::{
    api::{FunctionReference, LambdaError, function_arn, generated::*},
    state::{Function, LambdaCatalog, ProvisionedChange, ProvisionedConfig, ProvisionedState},
};
use stator_aws::{arn::Owner, date_time};
use stator_catalog::Catalog;
use stator_item::NodeId;
use std::collections::BTreeSet;

/// Validates a GetProvisionedConcurrencyConfig or DeleteProvisionedConcurrencyConfig request.
pub fn read_provisioned(input: GetProvisionedConcurrencyConfigRequest) -> Result<FunctionReference, LambdaError> {
    FunctionReference::with_qualifier(&input.function_name, Some(&input.qualifier))
}

/// Validates a PutProvisionedConcurrencyConfig request. Returns the version or alias, and the number of instances.
pub fn put_provisioned(input: PutProvisionedConcurrencyConfigRequest) -> Result<(FunctionReference, u32), LambdaError> {
    let function = FunctionReference::with_qualifier(&input.function_name, Some(&input.qualifier))?;
    Ok((function, to_u32(input.provisioned_concurrent_executions)))
}

/// Returns the change that sets the provisioned concurrency of a version or alias, or deletes it for `None`.
pub fn configure_provisioned(function: &FunctionReference, requested: Option<u32>) -> ProvisionedChange {
    let qualifier = function.qualifier_or_latest().to_owned();
    ProvisionedChange::Configure { function: function.name.clone(), qualifier, requested }
}

/// The provisioned concurrency of one function, with the context needed to describe it in a response.
#[derive(Debug)]
pub struct ProvisionedView<'a> {
    function: &'a Function,
    catalog: &'a Catalog,
    alive: BTreeSet<NodeId>,
    owner: &'a Owner,
}

impl<'a> ProvisionedView<'a> {
    /// Looks up a function. Only the instances of the nodes in `alive` are counted.
    pub fn new(
        reference: &FunctionReference,
        catalog: &'a Catalog,
        alive: BTreeSet<NodeId>,
        owner: &'a Owner,
    ) -> Result<ProvisionedView<'a>, LambdaError> {
        reference.check(owner)?;
        let qualifier = reference.qualifier.as_deref();
        let function = catalog.functions().get(&reference.name);
        match function.filter(|function| function.resolve_qualifier(reference.qualifier_or_latest()).is_some()) {
            Some(function) => Ok(ProvisionedView { function, catalog, alive, owner }),
            None => Err(LambdaError::no_such_function(&reference.name, qualifier)),
        }
    }

    /// Describes the configuration of a version or alias.
    pub fn get(&self, qualifier: &str) -> Result<GetProvisionedConcurrencyConfigResponse, LambdaError> {
        let config = self.catalog.provisioned_concurrency().of(self.function.id).find(|(other, _)| *other == qualifier);
        let item = self.describe(config.ok_or(LambdaError::NoProvisionedConfig)?);
        Ok(GetProvisionedConcurrencyConfigResponse {
            requested_provisioned_concurrent_executions: item.requested_provisioned_concurrent_executions,
            available_provisioned_concurrent_executions: item.available_provisioned_concurrent_executions,
            allocated_provisioned_concurrent_executions: item.allocated_provisioned_concurrent_executions,
            status: item.status,
            status_reason: item.status_reason,
            last_modified: item.last_modified,
        })
    }

    /// Returns one page of the function's configurations.
    pub fn list(&self, input: ListProvisionedConcurrencyConfigsRequest) -> ListProvisionedConcurrencyConfigsResponse {
        let configs = self.catalog.provisioned_concurrency().of(self.function.id);
        let rows = configs.map(|config| (config.0.to_owned(), self.describe(config)));
        let (provisioned_concurrency_configs, next_marker) = page(rows, input.marker, input.max_items);
        ListProvisionedConcurrencyConfigsResponse { provisioned_concurrency_configs, next_marker }
    }

    fn describe(&self, (qualifier, config): (&str, &ProvisionedConfig)) -> ProvisionedConcurrencyConfigListItem {
        let status = self.catalog.provisioned_concurrency().status(
            self.function,
            (qualifier, config),
            self.catalog,
            &self.alive,
        );
        let (state, status_reason) = match status.state {
            ProvisionedState::InProgress => ("IN_PROGRESS", None),
            ProvisionedState::Ready => ("READY", None),
            ProvisionedState::Failed(reason) => ("FAILED", Some(reason)),
        };
        ProvisionedConcurrencyConfigListItem {
            function_arn: Some(function_arn(self.owner, &self.function.name, Some(qualifier))),
            requested_provisioned_concurrent_executions: Some(config.requested.into()),
            // Both counts are equal, because an instance receives invocations as soon as it is initialized.
            available_provisioned_concurrent_executions: Some(status.allocated.into()),
            allocated_provisioned_concurrent_executions: Some(status.allocated.into()),
            status: Some(state.to_owned()),
            status_reason,
            last_modified: Some(format!("{}+0000", date_time::milliseconds(config.modified_ms))),
        }
    }
}
