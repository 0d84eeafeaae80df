//! The DAX control-plane API, which creates and describes DAX clusters. Clusters are stored in the catalog, and their
//! node lists show the nodes that currently serve DAX clients.

use http::{Response, request};
use serde_json::Value;
use stator_aws::{Error, memory};
use stator_catalog::Change;
use stator_cluster::Accelerators;
use stator_dax_api::control::{DaxFault, Operation, PlanOutcome, View};
use stator_gateway::{
    Action, Allowlist, Call, Category, ErrorReply, Gateway, Handler, ReplyBody, RequestMemory, Service, is_json,
    reply::{self, JSON_1_1},
    target,
};
use std::{borrow::Cow, sync::Arc};

const AUDITED_FIELDS: Allowlist = Allowlist {
    strings: "ClusterName ParameterGroupName SubnetGroupName ResourceName IamRoleArn",
    others: "ReplicationFactor NewReplicationFactor ParameterNameValues Tags TagKeys",
};

/// The DAX control-plane service.
pub struct DaxControl(pub Arc<Accelerators>);

impl Handler for DaxControl {
    const NAME: &'static str = stator_dax_api::generated::SIGNING_NAME;
    /// The operation, or `None` if it is unknown.
    type Request = Option<Operation>;
    type Reply = Response<ReplyBody>;
    type Error = DaxFault;

    fn operation(request: &Self::Request) -> Option<Cow<'static, str>> {
        request.map(|operation| operation.name().into())
    }

    /// Only clusters have ARNs. Operations on parameter groups, subnet groups and events act on `*`.
    fn authorize(&self, request: &Self::Request, call: &Call<'_>) -> Result<(), Error> {
        let Some(operation) = request else { return Ok(()) };
        let action = Action { service: Self::NAME, name: operation.name() };
        call.authorize_fields(action, &["ClusterName", "ResourceName"], |owner, cluster| {
            match cluster.starts_with("arn:") {
                true => cluster.to_owned(),
                false => owner.arn(Self::NAME, format_args!("cache/{}", cluster.to_ascii_lowercase())),
            }
        })
    }

    async fn answer(&self, request: &mut Self::Request, call: &Call<'_>) -> Result<Self::Reply, DaxFault> {
        let (gateway, body) = (call.gateway, &call.admitted()?.body.bytes);
        let operation = request.ok_or(Error::UnknownOperation)?;
        let _memory = RequestMemory::new(gateway, memory::of_json(body)).await?;
        let deadline = gateway.request_deadline();
        let (owner, serving) = (gateway.owner()?, self.0.advertised(&gateway.tables.catalog()));
        let (is_secure, now_ms) = (gateway.settings.clients_use_tls, gateway.environment.clock.wall_ms());
        let newest = gateway.tables.newest(deadline).await;
        let view = View { catalog: &newest, owner: &owner, serving: &serving, is_secure, now_ms };
        let reply = match operation.plan(body, &view)? {
            PlanOutcome::Reply(reply) => reply,
            PlanOutcome::Change(change, deferred) => {
                let change = Change::from(*change);
                gateway.change_catalog(change, deadline, DaxFault::from).await?;
                deferred(&View { catalog: &gateway.tables.catalog(), ..view })?
            }
        };
        Ok(reply::typed(200, reply, JSON_1_1))
    }

    fn audit_parameters(&self, _: (&str, Category), _: &request::Parts, body: &[u8]) -> Value {
        AUDITED_FIELDS.parameters(body).into()
    }
}

impl Service for DaxControl {
    fn claim(&self, head: &request::Parts) -> Option<Self::Request> {
        target(head)
            .filter(|target| target.starts_with(Operation::TARGET_PREFIX) && is_json(head))
            .map(Operation::from_target)
    }

    fn refuse(_: &Self::Request, _: &Gateway, fault: DaxFault) -> ErrorReply {
        reply::json_error(fault, JSON_1_1)
    }
}
