//! Administration by address and access key: the calls of `admin.proto` that need no access to a node's machine.
//!
//! A call is a POST to `/`, signed as those of DynamoDB, whose `X-Amz-Target` names it. Bodies are messages in gRPC's frames, errors are
//! DynamoDB's: so it passes whatever stands before the clients' port. Calls that make or tell secrets are not served here.

use crate::{
    authorization::Rights,
    gateway::Gateway,
    reply::{self, JSON_1_0},
    reply_body::ReplyBody,
    service::{Call, Refusal, Service, target},
};
use http::{HeaderValue, Response, request};
use stator_api::ApiError;
use stator_cluster::NoMajority;
use stator_environment::BoxFuture;
use std::borrow::Cow;

/// What `X-Amz-Target` has before the name of a call.
pub const ADMIN_TARGET_PREFIX: &str = "StatorAdmin.";
/// Room for the resume token of a table with many partitions.
pub const ADMIN_REQUEST_BYTES_MAX: usize = 1 << 20;

/// A call that is served at the clients' port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AdminOperation {
    FindLogs,
    Insights,
    ListNodes,
    RemoveNode,
    Status,
    Tail,
}

const OPERATIONS: [(&str, AdminOperation); 6] = [
    ("FindLogs", AdminOperation::FindLogs),
    ("Insights", AdminOperation::Insights),
    ("ListNodes", AdminOperation::ListNodes),
    ("RemoveNode", AdminOperation::RemoveNode),
    ("Status", AdminOperation::Status),
    ("Tail", AdminOperation::Tail),
];

/// Knows how the cluster is, and carries out calls of administration.
pub trait Administrator: Send + Sync {
    /// Which nodes are missing for majorities: all services name them in their errors.
    fn no_majority(&self) -> Option<NoMajority>;

    /// The reply's body. The caller may make this call; `rights` say of which tables he may be told.
    fn answer<'a>(
        &'a self,
        operation: AdminOperation,
        body: &'a [u8],
        rights: Rights<'a>,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>>;

    /// What the audit log is told of a call's body.
    fn parameters(&self, operation: &str, body: &[u8]) -> serde_json::Value;
}

/// A request of administration; `None`: of no call that is served here.
pub(crate) struct Admin(Option<(&'static str, AdminOperation)>);

impl Service for Admin {
    const NAME: &'static str = stator_audit::STATOR;
    const IS_LIKE_DYNAMODB: bool = false;
    type Error = ApiError;

    fn claim(head: &request::Parts) -> Option<Admin> {
        let name = target(head)?.strip_prefix(ADMIN_TARGET_PREFIX)?;
        Some(Admin(OPERATIONS.into_iter().find(|(known, _)| *known == name)))
    }

    fn operation(&self) -> Option<Cow<'static, str>> {
        self.0.map(|(name, _)| name.into())
    }

    fn body_bytes_max(&self) -> usize {
        ADMIN_REQUEST_BYTES_MAX
    }

    async fn answer(&mut self, gateway: &Gateway, call: &Call<'_>) -> Result<Response<ReplyBody>, ApiError> {
        let body = &call.admitted()?.body.bytes;
        let (name, operation) = self.0.ok_or(ApiError::UnknownOperation)?;
        let administrator = gateway.administrator.as_ref().ok_or(ApiError::UnknownOperation)?;
        let rights = Rights { gateway, call };
        rights.check_administration(name, operation == AdminOperation::RemoveNode)?;
        let reply = administrator.answer(operation, body, rights).await?;
        Ok(reply::typed(200, reply, HeaderValue::from_static("application/octet-stream")))
    }

    fn refuse(&self, gateway: &Gateway, error: ApiError) -> Refusal {
        gateway.json_refusal(error, JSON_1_0)
    }
}
