//! Admin calls served on the client port. They reveal no more about a table than its resource policies allow through
//! the DynamoDB API.
//!
//! A call is a POST to `/`, signed like a DynamoDB request and named by `X-Amz-Target`. Bodies are gRPC-framed messages
//! and errors use DynamoDB's format, so calls pass through any proxy in front of the client port. Calls that create or
//! reveal secrets, or need access to a node's machine, are not served here.

use super::Administration;
use http::{HeaderValue, request};
use prost::Message;
use stator_aws::Error;
use stator_cluster::NoMajority;
use stator_dynamodb_api::ApiError;
use stator_dynamodb_service::handler::Rights;
use stator_gateway::{
    Action, Call, Category, ErrorReply, Gateway, Handler, ReplyBody, Service,
    reply::{JSON_1_0, json_error, typed},
    target,
};
use stator_proto::admin::{InsightsRequest, StatusReply, TailReply, TailRequest, admin_server::Admin};
use std::{borrow::Cow, collections::BTreeSet, sync::Arc};
use tonic::{Code, Request, Response, Status};

/// Prefix of the `X-Amz-Target` header of admin requests. The operation's name follows it.
pub const ADMIN_TARGET_PREFIX: &str = "StatorAdmin.";
/// Maximum body size of an admin request. Large enough for the resume token that `stator tail` sends for a table with
/// many partitions.
pub(crate) const ADMIN_REQUEST_BYTES_MAX: usize = 1 << 20;
/// Size of a gRPC frame header: a one-byte compression flag (always 0) and a four-byte length.
const FRAME_HEADER_BYTES: usize = 5;

/// An admin operation that is available on the client port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    FindLogs,
    HoldNodes,
    Insights,
    ListNodes,
    RemoveNode,
    Status,
    Tail,
}

const OPERATIONS: [(&str, Operation); 7] = [
    ("FindLogs", Operation::FindLogs),
    ("HoldNodes", Operation::HoldNodes),
    ("Insights", Operation::Insights),
    ("ListNodes", Operation::ListNodes),
    ("RemoveNode", Operation::RemoveNode),
    ("Status", Operation::Status),
    ("Tail", Operation::Tail),
];

/// The admin API as a service of the gateway. Holds `None` while the node is starting.
pub struct RemoteCalls(pub Option<Arc<Administration>>);

impl Handler for RemoteCalls {
    const NAME: &'static str = stator_audit::STATOR;
    /// The operation and its name, or `None` if it is unknown or not available remotely.
    type Request = Option<(&'static str, Operation)>;
    type Reply = http::Response<ReplyBody>;
    type Error = ApiError;

    fn operation(request: &Self::Request) -> Option<Cow<'static, str>> {
        request.map(|(name, _)| name.into())
    }

    fn category(request: &Self::Request) -> Category {
        if matches!(request, Some((_, Operation::Status))) { Category::Diagnostic } else { Category::Management }
    }

    fn authorize(&self, request: &Self::Request, call: &Call<'_>) -> Result<(), Error> {
        let (name, operation) = request.ok_or(Error::UnknownOperation)?;
        let changes_cluster = matches!(operation, Operation::RemoveNode | Operation::HoldNodes);
        call.authorize_administration(Action { service: Self::NAME, name }, changes_cluster)
    }

    async fn answer(&self, request: &mut Self::Request, call: &Call<'_>) -> Result<Self::Reply, ApiError> {
        let body = &call.admitted()?.body.bytes;
        let ((_, operation), admin) = request.zip(self.0.as_deref()).ok_or(ApiError::UnknownOperation)?;
        let reply = execute(admin, operation, body, Rights(call)).await?;
        Ok(typed(200, reply, HeaderValue::from_static("application/octet-stream")))
    }

    fn audit_parameters(&self, (name, _): (&str, Category), _: &request::Parts, body: &[u8]) -> serde_json::Value {
        self.0.as_ref().map(|admin| super::audit::parameters(&admin.node.catalog(), name, body)).unwrap_or_default()
    }
}

impl Service for RemoteCalls {
    const SIGNING_NAME: &'static str = "dynamodb";

    fn claim(&self, head: &request::Parts) -> Option<Self::Request> {
        let name = target(head)?.strip_prefix(ADMIN_TARGET_PREFIX)?;
        Some(OPERATIONS.into_iter().find(|(known, _)| *known == name))
    }

    fn refuse(_: &Self::Request, _: &Gateway, error: ApiError) -> ErrorReply {
        json_error(error, JSON_1_0)
    }

    fn body_bytes_max(_: &Self::Request) -> usize {
        ADMIN_REQUEST_BYTES_MAX
    }
}

/// Executes an admin operation and returns the reply body. `rights` determine which tables the caller may see.
async fn execute(
    admin: &Administration,
    operation: Operation,
    body: &[u8],
    rights: Rights<'_>,
) -> Result<Vec<u8>, ApiError> {
    match operation {
        Operation::FindLogs => reply(admin.find_logs(Request::new(read(body)?)).await),
        Operation::HoldNodes => reply(admin.hold_nodes(Request::new(read(body)?)).await),
        Operation::ListNodes => reply(admin.list_nodes(Request::new(read(body)?)).await),
        Operation::RemoveNode => reply(admin.remove_node(Request::new(read(body)?)).await),
        Operation::Status => Ok(frame(&without_denied(admin.report(read(body)?).await, rights))),
        Operation::Tail => Ok(tail(admin, read(body)?, rights).await?.iter().flat_map(frame).collect()),
        Operation::Insights => {
            let request: InsightsRequest = read(body)?;
            // Fetch the Contributor Insights data before checking permissions, because fetching refreshes this node's
            // copy of the catalog and thus loads the resource policy of a new table.
            let insights = admin.insights(Request::new(request.clone())).await;
            let index = Some(&*request.index).filter(|index| !index.is_empty());
            rights.check_table("DescribeContributorInsights", &request.table, index)?;
            check_read_access(rights, &request.table, None)?;
            check_read_access(rights, &request.table, index)?;
            reply(insights)
        }
    }
}

async fn tail(admin: &Administration, request: TailRequest, rights: Rights<'_>) -> Result<Vec<TailReply>, ApiError> {
    let session = admin.open_tail(request).await.map_err(status_to_api_error)?;
    let (catalog, position) = (admin.node.catalog(), session.tail.position());
    let (table, _) = catalog.stream_of(position.table, position.stream, 0).ok_or_else(ApiError::no_such_table)?;
    for action in ["DescribeStream", "GetShardIterator", "GetRecords"] {
        rights.check_stream(action, table, position.stream)?;
    }
    check_read_access(rights, &table.name, None)?;
    let replies = session.long_poll().await.map_err(status_to_api_error)?;
    // If the long poll returned no stream records, fail if a partition of the table has no Raft majority. The poll
    // returns before its reads time out, so an unavailable table would otherwise look idle.
    match NoMajority::of(&admin.node, |group| group.table == table.id) {
        Some(missing) if replies.iter().all(|reply| reply.records.is_empty()) => {
            Err(ApiError::Unavailable(missing.to_string()))
        }
        _ => Ok(replies),
    }
}

/// Requires permission for every DynamoDB read action. Policies cannot name admin calls, so a caller who is denied any
/// read action is also denied the admin calls that reveal items.
fn check_read_access(rights: Rights<'_>, table: &str, index: Option<&str>) -> Result<(), ApiError> {
    let actions = ["GetItem", "BatchGetItem", "Query", "Scan", "PartiQLSelect"];
    actions.into_iter().try_for_each(|action| rights.check_table(action, table, index))
}

/// Removes from the cluster status the tables for which the caller is denied `DescribeTable`. Their partitions stay,
/// with zeroed sizes, because the cluster's health depends on them.
fn without_denied(mut status: StatusReply, rights: Rights<'_>) -> StatusReply {
    let denied = status.tables.extract_if(.., |table| rights.check_table("DescribeTable", &table.name, None).is_err());
    let denied: BTreeSet<String> = denied.map(|table| table.name).collect();
    let is_denied = |name: &str| name.split('/').next().is_some_and(|table| denied.contains(table));
    for partition in status.partitions.iter_mut().filter(|partition| is_denied(&partition.table)) {
        (partition.items, partition.bytes) = (0, 0);
    }
    let changes = status.balance.iter_mut().flat_map(|balance| &mut balance.changes);
    for change in changes.filter(|change| is_denied(&change.table)) {
        (change.bytes_done, change.bytes_total) = (0, 0);
    }
    status
}

/// Decodes the message from a request body that consists of one gRPC frame.
pub(super) fn read<M: Message + Default>(body: &[u8]) -> Result<M, ApiError> {
    let message = body
        .split_first_chunk::<FRAME_HEADER_BYTES>()
        .and_then(|([_, length @ ..], rest)| M::decode(rest.get(..u32::from_be_bytes(*length) as usize)?).ok());
    message.ok_or(ApiError::Serialization(None))
}

fn frame(message: &impl Message) -> Vec<u8> {
    let message = message.encode_to_vec();
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()
}

fn reply(outcome: Result<Response<impl Message>, Status>) -> Result<Vec<u8>, ApiError> {
    outcome.map(|reply| frame(reply.get_ref())).map_err(status_to_api_error)
}

fn status_to_api_error(status: Status) -> ApiError {
    let text = status.message().to_owned();
    match status.code() {
        Code::NotFound => ApiError::ResourceNotFound(text),
        Code::Unavailable | Code::ResourceExhausted => ApiError::Unavailable(text),
        Code::Internal | Code::DataLoss | Code::DeadlineExceeded => ApiError::Internal(text),
        _ => ApiError::Validation(text),
    }
}
