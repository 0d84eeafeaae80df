//! Admin calls served on the client port. They reveal no more about a table than its resource policies allow through
//! the DynamoDB API.

use super::Administration;
use prost::Message;
use stator_cluster::NoMajority;
use stator_dynamodb_api::ApiError;
use stator_environment::BoxFuture;
use stator_gateway::{AdminOperation, Administrator, Rights};
use stator_proto::admin::{InsightsRequest, StatusReply, TailReply, TailRequest, admin_server::Admin};
use std::{collections::BTreeSet, sync::Arc};
use tonic::{Code, Request, Response, Status};

/// Size of a gRPC frame header: a one-byte compression flag (always 0) and a four-byte length.
const FRAME_HEADER_BYTES: usize = 5;

pub struct RemoteCalls(pub Arc<Administration>);

impl Administrator for RemoteCalls {
    fn no_majority(&self) -> Option<NoMajority> {
        NoMajority::seen_by(&self.0.node)
    }

    fn answer<'a>(
        &'a self,
        operation: AdminOperation,
        body: &'a [u8],
        rights: Rights<'a>,
    ) -> BoxFuture<'a, Result<Vec<u8>, ApiError>> {
        Box::pin(async move {
            match operation {
                AdminOperation::FindLogs => reply(self.0.find_logs(Request::new(read(body)?)).await),
                AdminOperation::ListNodes => reply(self.0.list_nodes(Request::new(read(body)?)).await),
                AdminOperation::RemoveNode => reply(self.0.remove_node(Request::new(read(body)?)).await),
                AdminOperation::Status => Ok(frame(&without_denied(self.0.report(read(body)?).await, rights))),
                AdminOperation::Tail => Ok(tail(&self.0, read(body)?, rights).await?.iter().flat_map(frame).collect()),
                AdminOperation::Insights => {
                    let request: InsightsRequest = read(body)?;
                    // Make the call before checking permissions, because it refreshes the catalog and thus loads the
                    // policy of a new table.
                    let insights = self.0.insights(Request::new(request.clone())).await;
                    let index = Some(&*request.index).filter(|index| !index.is_empty());
                    rights.check_table("DescribeContributorInsights", &request.table, index)?;
                    check_read_access(rights, &request.table, None)?;
                    check_read_access(rights, &request.table, index)?;
                    reply(insights)
                }
            }
        })
    }

    fn parameters(&self, operation: &str, body: &[u8]) -> serde_json::Value {
        super::audit::parameters(&self.0.node.catalog(), operation, body)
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
    // A long poll for stream records returns before its partition reads time out, so without this check an unavailable
    // table would look idle.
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

/// Removes the tables for which the caller is denied `DescribeTable`. Their partitions stay, with zeroed sizes, because
/// the cluster's health depends on them.
fn without_denied(mut status: StatusReply, rights: Rights<'_>) -> StatusReply {
    let denied = status.tables.extract_if(.., |table| rights.check_table("DescribeTable", &table.name, None).is_err());
    let denied: BTreeSet<String> = denied.map(|table| table.name).collect();
    for partition in &mut status.partitions {
        if partition.table.split('/').next().is_some_and(|table| denied.contains(table)) {
            (partition.items, partition.bytes) = (0, 0);
        }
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
