//! The DAX control-plane API, which creates and describes accelerator clusters. Clusters are stored in the catalog, and
//! their node lists show the nodes that currently serve DAX clients.

use crate::{
    gateway::Gateway,
    reply::{self, JSON_1_1},
    reply_body::ReplyBody,
    request_memory::RequestMemory,
    service::{Call, Refusal, Service, is_json, target},
};
use http::{Response, request};
use stator_catalog::{AcceleratorChange, Change};
use stator_cluster::ChangeError;
use stator_dynamodb_api::{
    ApiError, ErrorResponse,
    accelerator::{DaxFault, Operation, PlanOutcome, View, targets_dax},
};
use std::borrow::Cow;

/// A request to the DAX control-plane API. Holds `None` if the operation is unknown.
pub(crate) struct Accelerator(Option<&'static Operation>);

impl Service for Accelerator {
    const NAME: &'static str = "dax";
    const HAS_DYNAMODB_HEADERS: bool = false;
    type Error = DaxFault;

    fn claim(head: &request::Parts) -> Option<Accelerator> {
        let target = target(head).filter(|target| targets_dax(target.as_bytes()) && is_json(head))?;
        Some(Accelerator(Operation::from_target(target)))
    }

    fn operation(&self) -> Option<Cow<'static, str>> {
        self.0.map(|operation| operation.name().into())
    }

    async fn answer(&mut self, gateway: &Gateway, call: &Call<'_>) -> Result<Response<ReplyBody>, DaxFault> {
        let body = &call.admitted()?.body.bytes;
        let operation = self.0.ok_or(ApiError::UnknownOperation)?;
        let mut memory = RequestMemory::new(gateway);
        memory.reserve(stator_dynamodb_api::memory::of_json(body)).await?;
        let deadline = gateway.deadline_in(gateway.settings.request_timeout);
        let (owner, serving) = (gateway.owner()?, gateway.accelerators.advertised(&gateway.tables.catalog()));
        let (is_secure, now_ms) = (gateway.settings.clients_use_tls, gateway.environment.clock.wall_ms());
        let newest = gateway.tables.newest(deadline).await;
        let view = View { catalog: &newest, owner: &owner, serving: &serving, is_secure, now_ms };
        let reply = match operation.plan(body, &view)? {
            PlanOutcome::Reply(reply) => reply,
            PlanOutcome::Change(change, reply_view) => {
                let change = Change::Accelerator(AcceleratorChange::Dax(change));
                gateway.tables.change(change, deadline).await.map_err(|error| match error {
                    ChangeError::Refused(refusal) => refusal.into(),
                    // The catalog change may still be applied, so return an error that tells the client that the
                    // outcome is unknown.
                    ChangeError::DeadlinePassed => DaxFault::from(ApiError::internal()),
                })?;
                reply_view.reply(&View { catalog: &gateway.tables.catalog(), ..view })?
            }
        };
        Ok(reply::typed(200, reply.to_string(), JSON_1_1))
    }

    fn refuse(&self, _: &Gateway, fault: DaxFault) -> Refusal {
        let wire = ErrorResponse::from(fault);
        let mut body = Vec::with_capacity(256);
        wire.write_json(None, &mut body);
        (wire.short_name().into(), reply::typed(wire.status, body, JSON_1_1))
    }
}
