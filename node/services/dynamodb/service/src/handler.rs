//! The DynamoDB and DynamoDB Streams services. Dispatches each operation to its handler.

mod audit;
mod authorization;
mod cached_replies;
mod control;
mod fan_out;
mod faults;
mod items;
mod json;
mod overdraft;
mod replica_policies;
mod resource_policies;
mod route_hints;
mod statements;
mod streams;
mod transaction_retries;
mod transactions;

pub use authorization::{Rights, source_table_tags};
pub use fan_out::counts_of;
pub(crate) use fan_out::partitions;
pub use items::AuthorizedTable;

use bytes::Bytes;
use faults::FaultyClient;
use http::{HeaderValue, Request, Response, request};
use serde_json::Value;
use stator_aws::memory;
use stator_catalog::TableDescription;
use stator_changelog::ChangedBy;
use stator_cluster::{Deadline, PartitionClient};
use stator_dynamodb_model::{
    api::{
        ApiError, Operation,
        error_table::WRONG_PROTOCOL_RESPONSE,
        operation::{DeleteItem, PutItem, Query, Scan, UpdateItem},
    },
    control::{ChangeTags, legacy_global_tables},
};
use stator_environment::BoxFuture;
use stator_faults_service::Faults;
use stator_gateway::{
    Allowed, Call, Category, ErrorReply, Gateway, Guarded, Handler, LostReply, Peer, ReplyBody, RequestMemory, Service,
    is_json,
    reply::{self, JSON_1_0},
    target,
};
use stator_global_tables_service::Links;
use stator_transactions::Coordinator;
use std::{
    borrow::Cow,
    sync::{Arc, OnceLock},
};

/// The DynamoDB and DynamoDB Streams API of one node.
pub struct DynamoDb {
    pub partition_client: Guarded<Arc<dyn PartitionClient>>,
    /// The partition client for PartiQL statements, whose reads bypass the cache.
    pub statement_partition_client: Guarded<Arc<dyn PartitionClient>>,
    pub coordinator: Guarded<Coordinator>,
    /// The links to other regions, or `None` if there are no other regions.
    pub links: Option<Guarded<Arc<Links>>>,
    pub extensions: Vec<Box<dyn Extension>>,
    /// The fault rules, or `None` if the node does not allow faults.
    pub faults: Option<Arc<Faults>>,
}

/// Executes operations of DynamoDB's API that belong to another service, such as backups. They are signed, forwarded,
/// audited and counted like all other DynamoDB operations.
pub trait Extension: Send + Sync {
    /// Executes the operation and writes its reply body. Returns `UnknownOperation` to pass it to the next extension.
    fn answer<'a>(&'a self, handler: &'a mut OperationHandler<'_>) -> BoxFuture<'a, Result<(), ApiError>>;
}

/// A DynamoDB or DynamoDB Streams request. The default value stands for a request that matches no known protocol.
#[derive(Default)]
pub struct DynamoDbRequest {
    is_json: bool,
    operation: Option<Operation>,
    table: Option<Arc<TableDescription>>,
    route_hint: Option<HeaderValue>,
    is_reply_lost: bool,
}

impl Handler for DynamoDb {
    const NAME: &'static str = "dynamodb";
    const HAS_METRIC_PREFIX: bool = false;
    type Request = DynamoDbRequest;
    type Reply = Response<ReplyBody>;
    type Error = ApiError;

    fn operation(request: &DynamoDbRequest) -> Option<Cow<'static, str>> {
        request.operation.map(|operation| operation.name().into())
    }

    fn category(request: &DynamoDbRequest) -> Category {
        request.operation.map_or(Category::Management, audit::category)
    }

    fn resource(request: &DynamoDbRequest) -> Option<&str> {
        request.table.as_ref().map(|table| table.name.as_str())
    }

    /// DescribeEndpoints returns only the address that the client used, and an unknown operation fails in any region.
    fn is_regional(request: &DynamoDbRequest) -> bool {
        request.operation.is_some_and(|operation| operation != Operation::DescribeEndpoints)
    }

    async fn answer(&self, request: &mut DynamoDbRequest, call: &Call<'_>) -> Result<Self::Reply, ApiError> {
        let operation = request.operation.ok_or(ApiError::UnknownOperation)?;
        let body = &call.admitted()?.body.bytes;
        authorization::authorize_without_table(operation, call)?;
        let request_memory = RequestMemory::new(call.gateway, memory::of_json(body)).await?;
        let (faulty_client, has_rules) = (OnceLock::new(), self.faults.as_ref().is_some_and(|it| it.has_rules()));
        let mut handler = OperationHandler {
            body,
            faults: (has_rules && !operation.is_control()).then_some(&faulty_client),
            is_over_budget: request_memory.is_over_budget(),
            writer: call.lineage().into(),
            out: Vec::with_capacity(256),
            ..OperationHandler::new(self, operation, call, &mut request.table)
        };
        let outcome = handler.answer().await;
        request.route_hint = handler.route_hint;
        outcome?;
        if has_rules && faulty_client.get().is_some_and(|client| client.loses_reply()) {
            request.is_reply_lost = true;
            return Err(ApiError::internal());
        }
        let body: ReplyBody = handler.chunks.into_iter().chain([handler.out.into()]).collect();
        call.reply_memory.reserve_reply(body.len())?;
        Ok(route_hints::attach(reply::typed(200, body, JSON_1_0), request.route_hint.as_ref()))
    }

    fn audit_parameters(&self, (_, category): (&str, Category), _: &request::Parts, body: &[u8]) -> Value {
        let fields = if category == Category::Data { audit::DATA_FIELDS } else { audit::MANAGEMENT_FIELDS };
        fields.parameters(body).into()
    }
}

impl Service for DynamoDb {
    const HAS_CHECKSUM: bool = true;
    /// Also keeps a request whose signature names the wrong service here, because DynamoDB has its own error for that.
    const EXCLUSIVE_TARGET_PREFIX: Option<&'static str> = Some("DynamoDB");

    /// Accepts every request in AWS's JSON protocols, whichever service it targets. DynamoDB must therefore be the
    /// gateway's fallback service.
    fn claim(&self, head: &request::Parts) -> Option<DynamoDbRequest> {
        let (target, is_json) = (target(head)?, is_json(head));
        let operation = Operation::from_target(target).ok().filter(|_| is_json);
        Some(DynamoDbRequest { is_json, operation, ..DynamoDbRequest::default() })
    }

    fn refuse(request: &DynamoDbRequest, gateway: &Gateway, error: ApiError) -> ErrorReply {
        if error == ApiError::UnknownOperation && !request.is_json {
            let (status, body) = WRONG_PROTOCOL_RESPONSE;
            return (error.into_response(None).short_name().into(), reply::plain(status, body));
        }
        let owner = matches!(error, ApiError::ThroughputExceeded(_)).then(|| gateway.owner().ok()).flatten();
        let (name, mut response) = reply::json_error(error.into_response(owner.as_ref()), JSON_1_0);
        if request.is_reply_lost {
            response.extensions_mut().insert(LostReply);
        }
        (name, route_hints::attach(response, request.route_hint.as_ref()))
    }

    fn is_forwarded(request: &DynamoDbRequest) -> bool {
        request.operation.is_some_and(Operation::is_control)
    }

    fn metric_labels() -> Vec<&'static str> {
        Operation::ALL.iter().map(|operation| operation.name()).collect()
    }
}

/// The node's request front end (gateway) and its DynamoDB service, for executing requests that do not arrive over
/// HTTP.
#[derive(Clone)]
pub struct DynamoDbEndpoint {
    pub gateway: Arc<Gateway>,
    pub service: Arc<DynamoDb>,
}

impl DynamoDbEndpoint {
    /// Executes an unsigned request, such as one from the simulation. Returns the status code and the reply body.
    pub async fn ask(&self, operation: Operation, body: Bytes) -> (u16, Vec<u8>) {
        let head = Request::new(()).into_parts().0;
        let request = DynamoDbRequest { operation: Some(operation), ..DynamoDbRequest::default() };
        let response = self.gateway.serve_complete(&*self.service, request, (&head, body), Peer::default()).await;
        (response.status().as_u16(), response.body().chunks().flatten().copied().collect())
    }
}

/// The context for executing one operation, including the reply written so far.
pub struct OperationHandler<'a> {
    pub operation: Operation,
    pub gateway: &'a Gateway,
    pub service: &'a DynamoDb,
    /// The client that sends item commands to partitions.
    pub partition_client: &'a Guarded<Arc<dyn PartitionClient>>,
    /// The roles that must also allow the item actions of a DAX client.
    pub proxy_roles: Option<Arc<stator_gateway::ProxyRoles>>,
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
    /// The reply's `x-stator-route` header, which is also sent if the operation fails.
    route_hint: Option<HeaderValue>,
    /// Set if fault rules may hit the request. Holds the client that injects them, once the request is authorized.
    faults: Option<&'a OnceLock<Box<FaultyClient>>>,
    /// Whether the request exceeds the memory budget. Others wait for it then, so no fault rule may delay it.
    is_over_budget: bool,
}

impl<'a> OperationHandler<'a> {
    /// Creates the handler for an operation without a JSON body. The request timeout starts now. Once the operation's
    /// table is resolved, it is stored in `table`.
    pub fn new(
        service: &'a DynamoDb,
        operation: Operation,
        call: &'a Call<'a>,
        table: &'a mut Option<Arc<TableDescription>>,
    ) -> OperationHandler<'a> {
        OperationHandler {
            operation,
            gateway: call.gateway,
            service,
            partition_client: match operation {
                Operation::ExecuteStatement | Operation::BatchExecuteStatement => &service.statement_partition_client,
                _ => &service.partition_client,
            },
            proxy_roles: None,
            call,
            body: b"",
            deadline: call.gateway.request_deadline(),
            writer: ChangedBy::Client,
            table,
            chunks: Vec::new(),
            out: Vec::new(),
            route_hint: None,
            faults: None,
            is_over_budget: false,
        }
    }

    fn client(&self, allowed: Allowed) -> &'a dyn PartitionClient {
        match faults::client(self) {
            Some(faulty) => faulty,
            None => &**self.partition_client.get(allowed),
        }
    }

    /// Executes the operation and writes the reply body.
    async fn answer(&mut self) -> Result<(), ApiError> {
        let body = self.body;
        match self.operation {
            Operation::BatchExecuteStatement => statements::batch_execute_statement(self).await,
            Operation::BatchGetItem => json::batch_get(self).await,
            Operation::BatchWriteItem => json::batch_write(self).await,
            Operation::CreateGlobalTable
            | Operation::DescribeGlobalTable
            | Operation::DescribeGlobalTableSettings
            | Operation::ListGlobalTables
            | Operation::UpdateGlobalTable
            | Operation::UpdateGlobalTableSettings => legacy_global_tables::answer(self.operation, body, &mut self.out),
            Operation::CreateTable => control::create_table(self).await,
            Operation::DeleteItem => json::one_item::<DeleteItem>(self).await,
            Operation::DeleteResourcePolicy => resource_policies::delete_resource_policy(self).await,
            Operation::DeleteTable => control::delete_table(self).await,
            Operation::DescribeContributorInsights => control::describe_contributor_insights(self).await,
            Operation::DescribeEndpoints => control::describe_endpoints(self),
            Operation::DescribeLimits => control::describe_limits(self),
            Operation::DescribeStream => streams::describe_stream(self).await,
            Operation::DescribeTable => control::describe_table(self).await,
            Operation::DescribeTimeToLive => control::describe_time_to_live(self).await,
            Operation::ExecuteStatement => statements::execute_statement(self).await,
            Operation::ExecuteTransaction => self.execute_transaction().await,
            Operation::GetItem => cached_replies::get_item(self).await,
            Operation::GetRecords => streams::get_records(self).await,
            Operation::GetResourcePolicy => resource_policies::get_resource_policy(self).await,
            Operation::GetShardIterator => streams::get_shard_iterator(self).await,
            Operation::ListContributorInsights => control::list_contributor_insights(self).await,
            Operation::ListStreams => streams::list_streams(self).await,
            Operation::ListTables => control::list_tables(self).await,
            Operation::ListTagsOfResource => control::list_tags(self).await,
            Operation::PutItem => json::one_item::<PutItem>(self).await,
            Operation::PutResourcePolicy => resource_policies::put_resource_policy(self).await,
            Operation::Query => json::many_items::<Query>(self).await,
            Operation::Scan => json::many_items::<Scan>(self).await,
            Operation::SearchVectors => self.search_vectors().await,
            Operation::TagResource => control::change_tags(self, ChangeTags::parse_tag(body)?).await,
            Operation::TransactGetItems => json::transact_get(self).await,
            Operation::TransactWriteItems => json::transact_write(self).await,
            Operation::UntagResource => control::change_tags(self, ChangeTags::parse_untag(body)?).await,
            Operation::UpdateContributorInsights => control::update_contributor_insights(self).await,
            Operation::UpdateItem => json::one_item::<UpdateItem>(self).await,
            Operation::UpdateTable => control::update_table(self).await,
            Operation::UpdateTimeToLive => control::update_time_to_live(self).await,
            _ => self.ask_extensions().await,
        }
    }

    async fn ask_extensions(&mut self) -> Result<(), ApiError> {
        let service = self.service;
        for extension in &service.extensions {
            match extension.answer(self).await {
                Err(ApiError::UnknownOperation) => {}
                outcome => return outcome,
            }
        }
        Err(ApiError::UnknownOperation)
    }
}
