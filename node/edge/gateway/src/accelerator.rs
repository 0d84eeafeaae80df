//! The API that makes and describes clusters of the accelerator: what it makes is in the catalog, and the nodes are those that serve.

use crate::{
    gateway::Gateway,
    reply::{self, JSON_1_1},
    reply_body::ReplyBody,
    request_memory::RequestMemory,
    service::{Call, Refusal, Service, is_json, target},
};
use http::{Response, request};
use stator_api::{
    ApiError, Wire,
    accelerator::{DaxFault, Operation, Planned, View, targets_dax},
};
use stator_catalog::{AcceleratorChange, Change};
use stator_cluster::ChangeError;
use std::borrow::Cow;

/// A request of that API; `None`: of no operation that there is.
pub(crate) struct Accelerator(Option<&'static Operation>);

impl Service for Accelerator {
    const NAME: &'static str = "dax";
    const IS_LIKE_DYNAMODB: bool = false;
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
        memory.reserve(stator_api::memory::of_json(body)).await?;
        let deadline = gateway.deadline_in(gateway.settings.request_time_max);
        let (owner, serving) = (gateway.owner()?, gateway.accelerators.told(&gateway.tables.catalog()));
        let (is_secure, now_ms) = (gateway.settings.clients_use_tls, gateway.environment.clock.wall_ms());
        let newest = gateway.tables.newest(deadline).await;
        let view = View { catalog: &newest, owner: &owner, serving: &serving, is_secure, now_ms };
        let reply = match operation.plan(body, &view)? {
            Planned::Reply(reply) => reply,
            Planned::Change(change, shown) => {
                let change = Change::Accelerator(AcceleratorChange::Dax(change));
                gateway.tables.change(change, deadline).await.map_err(|error| match error {
                    ChangeError::Refused(refusal) => refusal.into(),
                    // The change may still be made, so the client must not take this for a refusal.
                    ChangeError::DeadlinePassed => DaxFault::from(ApiError::internal()),
                })?;
                shown.reply(&View { catalog: &gateway.tables.catalog(), ..view })?
            }
        };
        Ok(reply::typed(200, reply.to_string(), JSON_1_1))
    }

    fn refuse(&self, _: &Gateway, fault: DaxFault) -> Refusal {
        let wire = Wire::from(fault);
        let mut body = Vec::with_capacity(256);
        wire.write_json(None, &mut body);
        (wire.short_name().into(), reply::typed(wire.status, body, JSON_1_1))
    }
}
