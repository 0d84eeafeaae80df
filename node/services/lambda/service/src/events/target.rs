//! Accepts events from topics, buses, schedules and other functions.

use super::{
    Attempts, QueuedEvent,
    entities::{self, Placement},
};
use crate::{
    Functions,
    invoke::Event,
    permissions::{FunctionResource, direct_invocation_keys},
};
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_item::Uuid;
use stator_lambda_model::{api::operation::EVENT_PAYLOAD_BYTES_MAX, state::LambdaCatalog};
use stator_messages::{Appended, NewMessage};
use stator_messaging::{Envelope, Found, Sender, StoreResult, Target, stored};
use stator_policy::{Action, Keys};
use std::sync::Arc;

/// Stores each message as an asynchronous invocation, whose request id is the message's id.
pub(crate) struct FunctionTarget(pub Arc<Functions>);

impl Target for FunctionTarget {
    const ACTION: Action<'static> = Action { service: "lambda", name: "InvokeFunction" };
    const NEEDS_LEASE: bool = true;
    type Resource = FunctionResource;
    type Message = Envelope;

    fn find(&self, catalog: &Catalog, arn: &str) -> Option<FunctionResource> {
        FunctionResource::find(catalog, arn)
    }

    fn check(&self, _: &FunctionResource, _: &Sender, envelope: &Envelope) -> Result<Envelope, String> {
        let too_large = || format!("the event is larger than {EVENT_PAYLOAD_BYTES_MAX} bytes");
        (envelope.body.len() <= EVENT_PAYLOAD_BYTES_MAX).then(|| envelope.clone()).ok_or_else(too_large)
    }

    fn keys(_: &Envelope) -> Keys {
        direct_invocation_keys()
    }

    /// Stores the first events that have one sender, because that decides their entity.
    async fn store(&self, found: Found<'_, FunctionResource>, all: Vec<Envelope>, by: Deadline) -> StoreResult {
        let (functions, FunctionResource { name, qualifier, .. }) = (&self.0, found.resource);
        let (Some(function), Some(first)) = (found.catalog.functions().get(name), all.first()) else { return Ok(None) };
        let new_message = |envelope: &Envelope| {
            let trace = envelope.trace_id.clone().unwrap_or_else(|| functions.new_trace());
            let (request_id, trace_id) = (Uuid(envelope.id).to_string(), envelope.lineage.in_trace(&trace));
            let event = Event { request_id, payload: envelope.body.clone(), trace_id, client_context: None };
            let queued = QueuedEvent::new(function, qualifier.as_deref(), event, functions.environment.clock.wall_ms());
            NewMessage { origin: envelope.origin.clone(), ..entities::new_message(&queued, Attempts::default(), 0) }
        };
        let new = all.iter().take_while(|one| sender_of(one) == sender_of(first)).map(new_message).collect();
        let placement = sender_of(first).map_or(Placement::PreferLocal, Placement::ByKey);
        let entity = entities::of_events(&functions.messages, function.id, placement);
        let appended = entities::append(&functions.messages, &functions.settings, entity, new, by).await;
        let count = appended.iter().flatten().filter(|one| matches!(one, Appended::Stored(_))).count();
        functions.metrics.events_accepted.inc_by(count as u64);
        stored(appended)
    }
}

fn sender_of(envelope: &Envelope) -> Option<&[u8]> {
    envelope.origin.as_ref().map(|origin| &origin.sender[..])
}
