//! Remote administration, authenticated by an access key: the `admin.proto` calls that need no access to a node's
//! machine.
//!
//! A call is a POST to `/`, signed like a DynamoDB request and named by `X-Amz-Target`. Bodies are gRPC-framed messages
//! and errors use DynamoDB's format, so calls pass through any proxy in front of the client port. Calls that create or
//! reveal secrets are not served here.

use crate::{
    authorization::Rights,
    gateway::Gateway,
    reply::{self, JSON_1_0},
    reply_body::ReplyBody,
    service::{Call, Refusal, Service, target},
};
use http::{HeaderValue, Response, request};
use stator_cluster::NoMajority;
use stator_dynamodb_api::ApiError;
use stator_environment::BoxFuture;
use std::borrow::Cow;

/// Prefix of the `X-Amz-Target` header of admin requests. The operation's name follows it.
pub const ADMIN_TARGET_PREFIX: &str = "StatorAdmin.";
/// Maximum body size of an admin request. Large enough for the resume token of a table with many partitions.
pub const ADMIN_REQUEST_BYTES_MAX: usize = 1 << 20;

/// An admin operation that is available on the client port.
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

/// Reports cluster health and executes admin operations for the gateway.
pub trait Administrator: Send + Sync {
    /// Returns the missing nodes if a Raft group has lost its majority. All services name these nodes in their errors.
    fn no_majority(&self) -> Option<NoMajority>;

    /// Executes an already authorized admin operation and returns the reply body. `rights` determine which tables the
    /// caller may see.
    fn answer<'a>(
        &'a self,
        operation: AdminOperation,
        body: &'a [u8],
        rights: Rights<'a>,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>>;

    /// Returns the request parameters to record in the audit log.
    fn parameters(&self, operation: &str, body: &[u8]) -> serde_json::Value;
}

/// An admin request. Holds `None` if the operation is unknown or not available remotely.
pub(crate) struct Admin(Option<(&'static str, AdminOperation)>);

impl Service for Admin {
    const NAME: &'static str = stator_audit::STATOR;
    const HAS_DYNAMODB_HEADERS: bool = false;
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
