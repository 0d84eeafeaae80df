//! Implements the operations on the event source mappings of queues.

use super::{Body, ControlCall, permissions::MappingSource};
use crate::permissions::{RoleSession, versions_of};
use stator_aws::{Error, model::ToJson};
use stator_catalog::{Catalog, CatalogRefusal, Change, MappingId};
use stator_cluster::ChangeError;
use stator_lambda_model::{
    api::{
        FunctionReference, LambdaError,
        generated::{
            CreateEventSourceMappingRequest, EventSourceMappingConfiguration, UpdateEventSourceMappingRequest,
        },
        operation::{create_mapping_error, create_queue_mapping, describe_queue_mapping, update_queue_mapping},
    },
    state::{QueueMapping, QueueMappingChange, QueueMappings},
};
use stator_sqs_model::{api::queue_name_of_arn, state::Queues};

/// A request for the mapping of a queue.
pub(super) struct QueueMappingCall<'r, 'a, 'c>(pub &'r ControlCall<'a, 'c>);

impl QueueMappingCall<'_, '_, '_> {
    pub async fn create(&self, input: &CreateEventSourceMappingRequest, catalog: &Catalog) -> Body {
        let ControlCall { functions, owner, .. } = self.0;
        let mapping = create_queue_mapping(input, catalog, owner, functions.environment.random.next_u128())?;
        self.0.authorizer().authorize_mapping_tags(mapping.id, &mapping.tags)?;
        self.check_queue(catalog, &mapping.queue_arn, &mapping.settings.function)?;
        self.check_caller(catalog, &mapping, &mapping.settings.function)?;
        let change = QueueMappingChange::Create(Box::new(mapping));
        Ok(self.apply(change, |refusal| create_mapping_error(input, refusal)).await?.to_json())
    }

    pub async fn update(
        &self,
        input: UpdateEventSourceMappingRequest,
        known: &QueueMapping,
        catalog: &Catalog,
    ) -> Body {
        let enabled = input.enabled;
        let settings = update_queue_mapping(input, known, catalog, &self.0.owner)?;
        // Check only a new function, so that a mapping whose queue or permissions are gone can be disabled.
        if settings.function != known.settings.function {
            self.check_queue(catalog, &known.queue_arn, &settings.function)?;
        }
        if settings != known.settings || enabled == Some(true) {
            self.check_caller(catalog, known, &settings.function)?;
        }
        let change =
            QueueMappingChange::Update { id: known.id, expected: Box::new(known.settings.clone()), settings, enabled };
        Ok(self.apply(change, LambdaError::from).await?.to_json())
    }

    pub async fn delete(&self, id: MappingId) -> Body {
        let deleted = self.apply(QueueMappingChange::Delete(id), LambdaError::from).await?;
        Ok(EventSourceMappingConfiguration { state: Some("Deleting".to_owned()), ..deleted }.to_json())
    }

    /// Applies a change, and returns once no poller can act on a message without seeing it.
    pub async fn apply(
        &self,
        change: QueueMappingChange,
        refused: impl FnOnce(CatalogRefusal) -> LambdaError,
    ) -> Result<EventSourceMappingConfiguration, LambdaError> {
        let outcome = match self.0.functions.lease.change(Change::from(change), self.0.deadline).await {
            Ok(outcome) => outcome,
            // The outcome is unknown: the change may still be applied.
            Err(ChangeError::DeadlinePassed) => return Err(LambdaError::internal()),
            Err(ChangeError::Refused(refusal)) => return Err(refused(refusal)),
        };
        Ok(describe_queue_mapping(outcome.get::<QueueMappings>().ok_or_else(LambdaError::internal)?, &self.0.owner))
    }

    fn check_caller(&self, catalog: &Catalog, mapping: &QueueMapping, function: &str) -> Result<(), Error> {
        let queue = catalog.section::<Queues>().get(mapping.queue_name());
        self.0.authorizer().check_mapping_caller(queue.map(|queue| MappingSource::Queue(queue)), function)
    }

    /// Checks that the queue exists, that the function's role may read it, and that the function ends before a message
    /// becomes visible again. The error texts are Lambda's, because deployment tools look for them.
    fn check_queue(&self, catalog: &Catalog, arn: &str, function: &str) -> Result<(), LambdaError> {
        let ControlCall { functions, call, owner, .. } = self.0;
        let queue = queue_name_of_arn(owner, arn).and_then(|name| catalog.section::<Queues>().get(name));
        let queue = queue.ok_or_else(|| {
            LambdaError::invalid(format!(
                "Error occurred while ReceiveMessage. SQS Error Code: AWS.SimpleQueueService.NonExistentQueue. SQS \
                 Error Message: The queue {arn} does not exist in this region and account."
            ))
        })?;
        if call.identity()?.is_some() {
            let now_ms = functions.environment.clock.wall_ms();
            RoleSession::for_each(catalog, function, now_ms, |role| role.authorize_polling(queue))
                .map_err(LambdaError::invalid)?;
        }
        let versions = FunctionReference::parse(function).and_then(|reference| versions_of(catalog, &reference));
        let timeouts = versions.into_iter().flatten().map(|version| u64::from(version.configuration.timeout_s));
        match timeouts.max().filter(|timeout_s| *timeout_s > queue.visibility_timeout_s) {
            Some(timeout_s) => Err(LambdaError::invalid(format!(
                "Queue visibility timeout: {} seconds is less than Function timeout: {timeout_s} seconds",
                queue.visibility_timeout_s
            ))),
            None => Ok(()),
        }
    }
}
