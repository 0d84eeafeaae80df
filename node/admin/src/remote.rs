//! Admin calls served on the client port. Each needs the IAM action `stator:<name>`, and reveals no more of a table's
//! items or a function's log than the caller could read through the AWS APIs.
//!
//! A call is a POST to `/`, signed like a DynamoDB request and named by `X-Amz-Target`. Bodies are gRPC-framed messages
//! and errors use DynamoDB's format, so calls pass through any proxy in front of the client port. Calls that create or
//! reveal secrets, or need access to a node's machine, are not served here.

mod cache;
mod cluster;
mod operations;
mod policies;
mod reads;
mod resizes;

use crate::{
    Administration,
    health::{ArchiveTests, ClusterHealth},
    resize,
};
use cache::Cached;
use cluster::Overview;
use http::{HeaderValue, request};
use operations::{OPERATIONS, Operation};
use prost::Message;
use resizes::RunningResizes;
use stator_dynamodb_model::api::ApiError;
use stator_dynamodb_service::handler::Rights;
use stator_gateway::{
    Action, Call, Category, ErrorReply, Gateway, Guarded, Handler, ReplyBody, Service,
    reply::{JSON_1_0, json_error, typed},
    target,
};
use stator_proto::{
    admin::{ListRegionsReply, MergeTableRequest, SplitTableRequest, admin_server::Admin},
    faults::faults_server::Faults,
};
use std::{borrow::Cow, sync::Arc};
use tonic::{Code, Request, Response, Status};

/// Prefix of the `X-Amz-Target` header of admin requests. The operation's name follows it.
pub const ADMIN_TARGET_PREFIX: &str = "StatorAdmin.";
/// Maximum body size of an admin request. Large enough for the resume token that `stator tail` sends for a table with
/// many partitions.
pub(crate) const ADMIN_REQUEST_BYTES_MAX: usize = 1 << 20;
/// Size of a gRPC frame header: a one-byte compression flag (always 0) and a four-byte length.
const FRAME_HEADER_BYTES: usize = 5;

/// The state that the admin calls on the client port share.
#[derive(Default)]
pub struct RemoteState {
    overview: Cached<Arc<Overview>>,
    health: Cached<Arc<ClusterHealth>>,
    regions: Cached<Result<ListRegionsReply, Status>>,
    resizes: RunningResizes,
    pub(crate) archive_tests: ArchiveTests,
}

/// The admin API as a service of the gateway. Holds `None` while the node is starting.
pub struct RemoteCalls(pub Option<Guarded<Arc<Administration>>>);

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
        request.map_or(Category::Management, |(_, operation)| operation.category())
    }

    async fn answer(&self, request: &mut Self::Request, call: &Call<'_>) -> Result<Self::Reply, ApiError> {
        // A starting node admits no request, and this error names the reason.
        let body = &call.admitted()?.body.bytes;
        let (name, operation) = request.ok_or(ApiError::UnknownOperation)?;
        let allowed = policies::authorize(Action { service: Self::NAME, name }, operation, call)?;
        let admin = self.0.as_ref().ok_or(ApiError::UnknownOperation)?.get(allowed);
        let reply = execute(admin, operation, body, call).await?;
        Ok(typed(200, reply, HeaderValue::from_static("application/octet-stream")))
    }

    fn audit_parameters(&self, (name, _): (&str, Category), _: &request::Parts, body: &[u8]) -> serde_json::Value {
        let catalog = self.0.as_ref().map(|admin| admin.get_unchecked().node.catalog());
        catalog.map(|catalog| super::audit::parameters(&catalog, name, body)).unwrap_or_default()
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

/// Executes an admin operation and returns the reply body.
async fn execute(
    admin: &Arc<Administration>,
    operation: Operation,
    body: &[u8],
    call: &Call<'_>,
) -> Result<Vec<u8>, ApiError> {
    let rights = Rights(call);
    match operation {
        Operation::AccelerateTable => reply(admin.accelerate_table(Request::new(read(body)?)).await),
        Operation::AddFaults => reply(admin.faults.add_faults(Request::new(read(body)?)).await),
        Operation::ClearFaults => reply(admin.faults.clear_faults(Request::new(read(body)?)).await),
        Operation::DescribeCluster => Ok(frame(&cluster::describe(admin, read(body)?, rights).await)),
        Operation::DescribeTableBackups => Ok(frame(&reads::table_backups(admin, read(body)?, rights).await?)),
        Operation::DescribeTableRestore => Ok(frame(&reads::table_restore(admin, read(body)?, rights).await?)),
        Operation::FindLogs => Ok(frame(&reads::find_logs(admin, read(body)?, call).await?)),
        Operation::GetHeatMap => Ok(frame(&reads::heat_map(admin, read(body)?, rights).await?)),
        Operation::GetMetrics => reply(crate::history::metrics(admin, read(body)?).await.map(Response::new)),
        Operation::GetUsage => Ok(frame(&reads::usage(admin, read(body)?, rights).await?)),
        Operation::HoldNodes => reply(admin.hold_nodes(Request::new(read(body)?)).await),
        Operation::Insights => Ok(frame(&reads::insights(admin, read(body)?, rights).await?)),
        Operation::ListConflicts => Ok(frame(&reads::list_conflicts(admin, read(body)?, rights).await?)),
        Operation::ListFaults => reply(admin.faults.list_faults(Request::new(read(body)?)).await),
        Operation::ListMappingLags => Ok(frame(&reads::mapping_lags(admin, read(body)?, rights).await?)),
        Operation::ListNodes => reply(admin.list_nodes(Request::new(read(body)?)).await),
        Operation::ListRegions => Ok(frame(&reads::regions(admin).await?)),
        Operation::ListTables => Ok(frame(&reads::list_tables(admin, rights))),
        Operation::MergeTable => {
            let request: MergeTableRequest = read(body)?;
            run_resize(admin, request.table.clone(), resize::merge(admin, request), call).await
        }
        Operation::RemoveNode => reply(admin.remove_node(Request::new(read(body)?)).await),
        Operation::SplitTable => {
            let request: SplitTableRequest = read(body)?;
            run_resize(admin, request.table.clone(), resize::split(admin, request), call).await
        }
        Operation::Status => Ok(frame(&reads::status(admin, read(body)?, rights).await)),
        Operation::Tail => Ok(reads::tail(admin, read(body)?, rights).await?.iter().flat_map(frame).collect()),
    }
}

/// Starts a split or merge, and returns its progress when it ends or shortly before the request's deadline.
async fn run_resize(
    admin: &Administration,
    table: String,
    start: impl Future<Output = Result<resize::Replies, Status>>,
    call: &Call<'_>,
) -> Result<Vec<u8>, ApiError> {
    let until = admin.environment.clock.elapsed() + call.gateway.settings.request_timeout * 4 / 5;
    let steps = start.await.map_err(status_to_api_error)?;
    let progress = admin.remote.resizes.run(&admin.environment, table, steps, until).await;
    Ok(progress.map_err(status_to_api_error)?.iter().flat_map(frame).collect())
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
