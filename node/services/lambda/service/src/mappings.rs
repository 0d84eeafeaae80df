//! Implements the Lambda API's event source mapping operations, and the function calls that the mappings trigger.

use crate::{
    functions::{Functions, forget_deleted},
    invoke::Event,
    invoker::{InvokeError, InvokeOutcome, Invoker},
};
use bytes::Bytes;
use stator_catalog::{CatalogRefusal, Change, FunctionRefusal, MappingChange, Outcome};
use stator_cluster::{ChangeError, Deadline};
use stator_dynamodb_api::arn::Owner;
use stator_environment::BoxFuture;
use stator_functions::Outcome as Ended;
use stator_lambda_api::{
    FunctionReference, HttpRequest, LambdaError, Operation, Reply, lineage,
    operation::{
        CreateEventSourceMapping, ListEventSourceMappings, MappingReference, UpdateEventSourceMapping, mapping_reply,
    },
};
use std::time::Duration;

/// Timeout for looking up a function before a trigger calls it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

impl Functions {
    pub(crate) async fn mappings(
        &self,
        operation: Operation,
        request: &HttpRequest<'_>,
        deadline: Deadline,
    ) -> Result<Reply, LambdaError> {
        let owner = self.owner()?;
        match operation {
            Operation::CreateEventSourceMapping => {
                let input = CreateEventSourceMapping::parse(request, &owner)?;
                let catalog = self.tables.newest(deadline).await;
                let (random, now_ms) = (self.environment.random.next_u128(), self.environment.clock.wall_ms());
                let change = input.change(&catalog, &owner, random, now_ms)?;
                self.change_mapping(change, &owner, |refusal| input.refusal(refusal), deadline).await
            }
            Operation::UpdateEventSourceMapping => {
                let input = UpdateEventSourceMapping::parse(request, &owner)?;
                let change = input.change(&*self.tables.newest(deadline).await, &owner)?;
                self.change_mapping(change, &owner, LambdaError::from, deadline).await
            }
            Operation::DeleteEventSourceMapping => {
                let change = MappingReference::parse(request)?.delete();
                self.change_mapping(change, &owner, LambdaError::from, deadline).await
            }
            Operation::ListEventSourceMappings => {
                let input = ListEventSourceMappings::parse(request)?;
                Ok(Reply::json(200, &input.json(&*self.tables.newest(deadline).await, &owner)))
            }
            _ => {
                let input = MappingReference::parse(request)?;
                Ok(Reply::json(200, &input.json(&*self.tables.newest(deadline).await, &owner)?))
            }
        }
    }

    /// Applies a mapping change through the catalog leader, and returns the updated mapping as the API reply.
    async fn change_mapping(
        &self,
        change: MappingChange,
        owner: &Owner,
        refused: impl FnOnce(CatalogRefusal) -> LambdaError,
        deadline: Deadline,
    ) -> Result<Reply, LambdaError> {
        match self.tables.change(Change::Mapping(Box::new(change)), deadline).await {
            Ok(Outcome::Mapping(mapping)) => Ok(mapping_reply(&mapping, owner)),
            // The outcome is unknown: the change may still be applied.
            Ok(_) | Err(ChangeError::DeadlinePassed) => Err(LambdaError::internal()),
            Err(ChangeError::Refused(refusal)) => Err(refused(refusal)),
        }
    }

    /// Calls a function for a trigger. Dropping the future aborts the call, so that it cannot overlap with a call by
    /// the partition's next leader.
    async fn call(&self, arn: &str, payload: Bytes, hops: u8) -> Result<InvokeOutcome, InvokeError> {
        let reference = FunctionReference::parse(arn).ok_or(InvokeError::NoSuchFunction)?;
        let function = self.resolve(&reference, self.deadline(LOOKUP_TIMEOUT)).await.map_err(to_invoke_error)?;
        let previous_hops = hops.saturating_sub(1);
        let (request_id, trace_id) = (self.new_request_id(), lineage::with_hops(&self.new_trace(), arn, previous_hops));
        let event = Event { request_id, payload, trace_id, client_context: None };
        let result = self.run_inline(&function, reference.qualifier.as_deref(), event).await;
        forget_deleted(self, &function.name);
        Ok(match result.map_err(to_invoke_error)?.result.outcome {
            Ended::Succeeded { payload } => InvokeOutcome::Succeeded(payload),
            Ended::Failed { payload, .. } => InvokeOutcome::Failed { error: payload },
        })
    }
}

fn to_invoke_error(error: LambdaError) -> InvokeError {
    match error {
        LambdaError::TooManyRequests(_) => InvokeError::Throttled,
        LambdaError::RecursiveInvocation(_) => InvokeError::RecursiveLoop,
        LambdaError::Refused(FunctionRefusal::NoSuchFunction { .. }) => InvokeError::NoSuchFunction,
        LambdaError::Stopping(_) => InvokeError::Stopping,
        other => InvokeError::Unavailable(other.to_string()),
    }
}

impl Invoker for Functions {
    fn invoke<'a>(
        &'a self,
        function: &'a str,
        payload: Bytes,
        hops: u8,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<InvokeOutcome, InvokeError>> {
        Box::pin(async move {
            let left = deadline.0.saturating_sub(self.environment.clock.elapsed());
            match self.environment.timeout(left, self.call(function, payload, hops)).await {
                Some(outcome) => outcome,
                None => Err(InvokeError::DeadlinePassed),
            }
        })
    }

    fn pending_events(&self, deadline: Deadline) -> BoxFuture<'_, Vec<stator_cluster::progress::PendingWork>> {
        Box::pin(crate::backlog::pending_events(&self.queue, &self.settings, deadline))
    }
}
