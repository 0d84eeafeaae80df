//! The DynamoDB and DynamoDB Streams services. Dispatches each operation to its handler.

use crate::{
    archive,
    gateway::Gateway,
    json,
    reply::{self, JSON_1_0},
    reply_body::ReplyBody,
    request_memory::RequestMemory,
    service::{Call, Refusal, Service, is_json, target},
};
use bytes::Bytes;
use http::{HeaderValue, Response, request};
use stator_catalog::TableDescription;
use stator_changelog::ChangedBy;
use stator_cluster::{Deadline, PartitionClient};
use stator_dynamodb_api::{
    ApiError, ErrorResponse, Operation,
    error_table::WRONG_PROTOCOL_RESPONSE,
    operation::{
        ChangeTags, DeleteItem, DescribeLimits, GetItem, PutItem, Query, Scan, UpdateItem, legacy_global_tables,
    },
    scaling::ChangeScalingTags,
};
use stator_lambda_api::lineage::{self, TRACE_HEADER};
use std::{borrow::Cow, sync::Arc};

/// A DynamoDB or DynamoDB Streams request. Also used for requests that match no known protocol.
#[derive(Default)]
pub(crate) struct DynamoDb {
    pub is_json: bool,
    pub operation: Option<Operation>,
    pub table: Option<Arc<TableDescription>>,
}

impl Service for DynamoDb {
    const NAME: &'static str = "dynamodb";
    type Error = ApiError;

    fn claim(head: &request::Parts) -> Option<DynamoDb> {
        let (target, is_json) = (target(head)?, is_json(head));
        let operation = Operation::from_target(target).ok().filter(|_| is_json);
        Some(DynamoDb { is_json, operation, table: None })
    }

    fn operation(&self) -> Option<Cow<'static, str>> {
        self.operation.map(|operation| operation.name().into())
    }

    fn resource(&self) -> Option<&str> {
        self.table.as_ref().map(|table| table.name.as_str())
    }

    async fn answer(&mut self, gateway: &Gateway, call: &Call<'_>) -> Result<Response<ReplyBody>, ApiError> {
        match gateway.other_region(self.operation, call)? {
            Some(region) => gateway.forward(&region, call).await,
            None => gateway.answer_operation(self.operation, call, &mut self.table, JSON_1_0).await,
        }
    }

    fn refuse(&self, gateway: &Gateway, error: ApiError) -> Refusal {
        if error == ApiError::UnknownOperation && !self.is_json {
            let (status, body) = WRONG_PROTOCOL_RESPONSE;
            return (ErrorResponse::from(error).short_name().into(), reply::plain(status, body));
        }
        gateway.json_refusal(error, JSON_1_0)
    }
}

impl Gateway {
    /// Executes an operation and builds a reply with the given `content_type`. Sets `table` to the operation's table.
    pub(crate) async fn answer_operation(
        &self,
        operation: Option<Operation>,
        call: &Call<'_>,
        table: &mut Option<Arc<TableDescription>>,
        content_type: HeaderValue,
    ) -> Result<Response<ReplyBody>, ApiError> {
        let operation = operation.ok_or(ApiError::UnknownOperation)?;
        let body = &call.admitted()?.body.bytes;
        let mut memory = RequestMemory::new(self);
        memory.reserve(stator_dynamodb_api::memory::of_json(body)).await?;
        // An SDK inside a Lambda function sends the trace header of the current invocation.
        let trace = call.head.headers.get(TRACE_HEADER).and_then(|trace| trace.to_str().ok());
        let mut handler = OperationHandler {
            operation,
            gateway: self,
            partition_client: match operation {
                Operation::ExecuteStatement | Operation::BatchExecuteStatement => &*self.statement_partition_client,
                _ => &*self.partition_client,
            },
            call,
            body,
            deadline: self.deadline_in(self.settings.request_timeout),
            writer: ChangedBy::from_hops(trace.map_or(0, lineage::hops)),
            table,
            chunks: Vec::new(),
            out: Vec::with_capacity(256),
        };
        handler.answer().await?;
        let body: ReplyBody = handler.chunks.into_iter().chain([handler.out.into()]).collect();
        call.reply_memory.reserve_reply(body.len())?;
        Ok(reply::typed(200, body, content_type))
    }

    /// Returns the error's name and its JSON response.
    pub(crate) fn json_refusal(&self, error: ApiError, content_type: HeaderValue) -> Refusal {
        let wire = ErrorResponse::from(error);
        let owner = wire.throttled.as_ref().and_then(|_| self.owner().ok());
        let mut body = Vec::with_capacity(256);
        wire.write_json(owner.as_ref(), &mut body);
        (wire.short_name().into(), reply::typed(wire.status, body, content_type))
    }
}

/// The context for executing one operation, including the reply written so far.
pub(crate) struct OperationHandler<'a> {
    pub operation: Operation,
    pub gateway: &'a Gateway,
    /// The client that sends item commands to partitions.
    pub partition_client: &'a dyn PartitionClient,
    pub call: &'a Call<'a>,
    pub body: &'a [u8],
    pub deadline: Deadline,
    /// The origin of the request's writes, which shows whether a Lambda function sent it.
    pub writer: ChangedBy,
    /// The operation's table once it is resolved, for metrics and logging.
    pub table: &'a mut Option<Arc<TableDescription>>,
    /// The leading chunks of the reply body, which are sent before `out`.
    pub chunks: Vec<Bytes>,
    /// The last part of the reply body, and usually all of it. Ignored if the operation fails.
    pub out: Vec<u8>,
}

impl OperationHandler<'_> {
    /// Executes the operation and writes the reply body.
    async fn answer(&mut self) -> Result<(), ApiError> {
        match self.operation {
            Operation::BatchExecuteStatement => self.batch_execute_statement().await,
            Operation::BatchGetItem => json::batch_get(self).await,
            Operation::BatchWriteItem => json::batch_write(self).await,
            Operation::CreateGlobalTable
            | Operation::DescribeGlobalTable
            | Operation::DescribeGlobalTableSettings
            | Operation::ListGlobalTables
            | Operation::UpdateGlobalTable
            | Operation::UpdateGlobalTableSettings => {
                legacy_global_tables::answer(self.operation, self.body, &mut self.out)
            }
            Operation::CreateTable => self.create_table().await,
            Operation::DeleteItem => json::one_item::<DeleteItem>(self).await,
            Operation::DeleteResourcePolicy => self.delete_resource_policy().await,
            Operation::DeleteScalingPolicy => self.delete_scaling_policy().await,
            Operation::DeleteTable => self.delete_table().await,
            Operation::DeregisterScalableTarget => self.deregister_scalable_target().await,
            Operation::DescribeContributorInsights => self.describe_contributor_insights().await,
            Operation::DescribeEndpoints => self.describe_endpoints(),
            Operation::DescribeLimits => DescribeLimits::parse(self.body).map(|input| input.render(&mut self.out)),
            Operation::DescribeScalableTargets => self.describe_scalable_targets().await,
            Operation::DescribeScalingActivities => self.describe_scaling_activities().await,
            Operation::DescribeScalingPolicies => self.describe_scaling_policies().await,
            Operation::DescribeStream => self.describe_stream().await,
            Operation::DescribeTable => self.describe_table().await,
            Operation::DescribeTableReplicaAutoScaling => self.describe_replica_scaling().await,
            Operation::DescribeTimeToLive => self.describe_time_to_live().await,
            Operation::ExecuteStatement => self.execute_statement().await,
            Operation::ExecuteTransaction => self.execute_transaction().await,
            Operation::GetItem => json::one_item::<GetItem>(self).await,
            Operation::GetRecords => self.get_records().await,
            Operation::GetResourcePolicy => self.get_resource_policy().await,
            Operation::GetShardIterator => self.get_shard_iterator().await,
            Operation::ListContributorInsights => self.list_contributor_insights().await,
            Operation::ListStreams => self.list_streams().await,
            Operation::ListTables => self.list_tables().await,
            Operation::ListTagsOfResource => self.list_tags().await,
            Operation::ListTagsOfScalableTarget => self.list_scaling_tags().await,
            Operation::PutItem => json::one_item::<PutItem>(self).await,
            Operation::PutResourcePolicy => self.put_resource_policy().await,
            Operation::PutScalingPolicy => self.put_scaling_policy().await,
            Operation::Query => json::many_items::<Query>(self).await,
            Operation::RegisterScalableTarget => self.register_scalable_target().await,
            Operation::Scan => json::many_items::<Scan>(self).await,
            Operation::SearchVectors => self.search_vectors().await,
            Operation::TagResource => self.change_tags(ChangeTags::parse_tag(self.body)?).await,
            Operation::TagScalableTarget => self.change_scaling_tags(ChangeScalingTags::parse_tag(self.body)?).await,
            Operation::TransactGetItems => json::transact_get(self).await,
            Operation::TransactWriteItems => json::transact_write(self).await,
            Operation::UntagResource => self.change_tags(ChangeTags::parse_untag(self.body)?).await,
            Operation::UntagScalableTarget => {
                self.change_scaling_tags(ChangeScalingTags::parse_untag(self.body)?).await
            }
            Operation::UpdateContributorInsights => self.update_contributor_insights().await,
            Operation::UpdateItem => json::one_item::<UpdateItem>(self).await,
            Operation::UpdateTable => self.update_table().await,
            Operation::UpdateTableReplicaAutoScaling => self.update_replica_scaling().await,
            Operation::UpdateTimeToLive => self.update_time_to_live().await,
            _ => archive::answer(self).await,
        }
    }
}
