//! Accepts events from topics, buses and schedules.

use super::{
    Attempts, QueuedEvent,
    entities::{self, Placement},
};
use crate::{
    Functions,
    catalog_lease::no_leader,
    invoke::Event,
    permissions::{Protected, caller::lambda_action},
};
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_item::Uuid;
use stator_lambda_model::{
    api::{FunctionReference, LambdaError, lineage, operation::EVENT_PAYLOAD_BYTES_MAX},
    state::Function,
};
use stator_messages::{Appended, NewMessage};
use stator_messaging::{Envelope, SendError, SendResults, Sender, Target, send_results};
use std::sync::Arc;

/// Stores each message as an asynchronous invocation, whose request id is the message's id.
pub(crate) struct FunctionTarget(pub Arc<Functions>);

impl FunctionTarget {
    /// Returns the function if the sender may invoke it.
    async fn authorize(
        &self,
        reference: &FunctionReference,
        sender: &Sender,
        deadline: Deadline,
    ) -> Result<Arc<Function>, SendError> {
        let (functions, owner) = (&self.0, self.0.owner().map_err(unavailable)?);
        reference.check(&owner).map_err(|_| SendError::NotFound)?;
        let function = functions.resolve(reference, deadline).await.map_err(|error| match error {
            LambdaError::Refused(_) => SendError::NotFound,
            other => unavailable(other),
        })?;
        let decide = |catalog: &Catalog| {
            let (resource, now_ms) =
                (Protected::function(catalog, &owner, reference), functions.environment.clock.wall_ms());
            let action = lambda_action("InvokeFunction");
            sender.authorize(catalog, action, (&resource.arn, resource.policy.as_ref()), &resource.keys, now_ms)
        };
        if decide(&functions.tables.catalog()).is_err() {
            // Confirm the denial, because the sender's role may have changed a moment ago.
            let catalog = functions.tables.fresh(deadline).await;
            decide(&*catalog.ok_or_else(|| unavailable(no_leader()))?)?;
        }
        Ok(function)
    }

    fn new_message(&self, function: &Function, qualifier: Option<&str>, envelope: &Envelope) -> NewMessage {
        let trace = envelope.trace_id.clone().unwrap_or_else(|| self.0.new_trace());
        let event = Event {
            request_id: Uuid(envelope.id).to_string(),
            payload: envelope.body.clone(),
            trace_id: lineage::with_hops(&trace, &function.name, envelope.hops),
            client_context: None,
        };
        let queued = QueuedEvent::new(function, qualifier, event, self.0.environment.clock.wall_ms());
        NewMessage { origin: envelope.origin.clone(), ..entities::new_message(&queued, Attempts::default(), 0) }
    }
}

fn unavailable(error: LambdaError) -> SendError {
    SendError::Unavailable(error.to_string())
}

fn sender_of(envelope: &Envelope) -> Option<&[u8]> {
    envelope.origin.as_ref().map(|origin| &origin.sender[..])
}

fn fits(envelope: &Envelope) -> bool {
    envelope.body.len() <= EVENT_PAYLOAD_BYTES_MAX
}

impl Target for FunctionTarget {
    fn send<'a>(
        &'a self,
        arn: &'a str,
        sender: &'a Sender,
        envelopes: Vec<Envelope>,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        Box::pin(async move {
            let (functions, reference) = (&self.0, FunctionReference::parse(arn).ok_or(SendError::NotFound)?);
            let function = self.authorize(&reference, sender, deadline).await?;
            let runs: Vec<&[Envelope]> =
                envelopes.chunk_by(|a, b| sender_of(a) == sender_of(b) && fits(a) && fits(b)).collect();
            let mut results = SendResults::new();
            for run in runs {
                if !run.iter().all(fits) {
                    results.push(Err(format!("the event is larger than {EVENT_PAYLOAD_BYTES_MAX} bytes")));
                    continue;
                }
                // The sender must settle a refusal before a later event is stored.
                if results.iter().any(Result::is_err) {
                    break;
                }
                let placement = run.first().and_then(sender_of).map_or(Placement::PreferLocal, Placement::ByKey);
                let entity = entities::of_events(&functions.messages, function.id, placement);
                let new =
                    run.iter().map(|one| self.new_message(&function, reference.qualifier.as_deref(), one)).collect();
                let appended =
                    entities::append(&functions.messages, &functions.settings, entity, new, deadline).await?;
                let stored = appended.iter().filter(|one| matches!(one, Appended::Stored(_))).count();
                functions.metrics.events_accepted.inc_by(stored as u64);
                results.extend(send_results(&appended));
            }
            Ok(results)
        })
    }
}
