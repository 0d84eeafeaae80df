//! The workloads' client, built on the AWS SDK for Rust. Each request goes to the next live node, and SDK retries are
//! disabled.

use crate::request_override::RequestOverride;
use aws_sdk_dynamodb::{
    config::{BehaviorVersion, Credentials, Region, retry::RetryConfig, timeout::TimeoutConfig},
    error::{ProvideErrorMetadata, SdkError},
    types::{
        AttributeDefinition, AttributeValue, BillingMode, ConditionCheck, CreateGlobalSecondaryIndexAction, Delete,
        DeleteGlobalSecondaryIndexAction, Get, GlobalSecondaryIndex, GlobalSecondaryIndexUpdate, KeySchemaElement,
        KeyType, LocalSecondaryIndex, Projection, ProjectionType, Put, ReturnValue, ScalarAttributeType,
        SearchSchemaElement, SearchSchemaElementType, StreamSpecification, StreamViewType, TableDescription,
        TimeToLiveSpecification, TransactGetItem, TransactWriteItem, Update, VectorAttributeDefinition,
        VectorDistanceFunction, VectorIndex,
    },
};
use stator_aws_sdk::LoadBalancingClient;
use stator_client::Endpoints;
use stator_workloads::{
    client::{
        ADDED_INDEX, Answer, BoxFuture, Client, Consistency, Expression, Failure, GLOBAL_INDEX, Item, LOCAL_INDEX,
        NEAREST_MAX, Operation, Outcome, PageSource, Shape, TableStatus, TransactItem, VECTOR_INDEX, Value,
    },
    item_wire, stream_wire,
};
use std::{collections::HashMap, error::Error as StdError, fmt::Debug, time::Duration};

/// Request timeout. It exceeds a node's own timeout, so that the client receives the node's error response.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// An access key of the database under test.
#[derive(Clone, Debug)]
pub struct AccessKey {
    pub id: String,
    pub secret: String,
}

/// A workload client that talks to the database through the AWS SDK.
pub struct SdkClient {
    pub(crate) client: aws_sdk_dynamodb::Client,
}

impl SdkClient {
    pub fn new(endpoints: Endpoints, key: &AccessKey, region: &str) -> SdkClient {
        let timeouts =
            TimeoutConfig::builder().connect_timeout(CONNECT_TIMEOUT).operation_timeout(REQUEST_TIMEOUT).build();
        let config = aws_sdk_dynamodb::Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new(region.to_owned()))
            .credentials_provider(Credentials::new(key.id.clone(), key.secret.clone(), None, None, "chaos"))
            // The load balancer chooses the node. This is the Host header, which some servers check.
            .endpoint_url(format!("http://{}", endpoints.next().as_str()))
            .retry_config(RetryConfig::disabled())
            .timeout_config(timeouts)
            // Round-robin, so that the faults also hit forwarded commands.
            .http_client(LoadBalancingClient::round_robin(endpoints))
            .build();
        SdkClient { client: aws_sdk_dynamodb::Client::from_conf(config) }
    }

    async fn execute(&self, operation: Operation) -> Outcome {
        match operation {
            Operation::Get { table, key, consistency } => {
                let request = self.client.get_item().table_name(table).set_key(Some(to_sdk(&key)));
                let reply = request.consistent_read(consistency == Consistency::Strong).send().await;
                to_outcome(reply, |reply| reply.item.map(|item| from_sdk(&item)).transpose().map(Answer::Item))
            }
            Operation::Put { table, item, condition } => {
                let mut request = self.client.put_item().table_name(table).set_item(Some(to_sdk(&item)));
                if let Some(condition) = condition {
                    request = request.condition_expression(condition.text.clone());
                    request = request.set_expression_attribute_values(values(&[&condition]));
                }
                to_outcome(request.send().await, |_| Ok(Answer::Written(None)))
            }
            Operation::Update { table, key, update, condition } => {
                let mut request = self.client.update_item().table_name(table).set_key(Some(to_sdk(&key)));
                request = request.update_expression(update.text.clone()).return_values(ReturnValue::AllNew);
                let expressions: Vec<&Expression> = [&update].into_iter().chain(&condition).collect();
                request = request.set_expression_attribute_values(values(&expressions));
                request = request.set_condition_expression(condition.as_ref().map(|condition| condition.text.clone()));
                to_outcome(request.send().await, |reply| {
                    reply.attributes.map(|item| from_sdk(&item)).transpose().map(Answer::Written)
                })
            }
            Operation::Delete { table, key, condition } => {
                let mut request = self.client.delete_item().table_name(table).set_key(Some(to_sdk(&key)));
                if let Some(condition) = condition {
                    request = request.condition_expression(condition.text.clone());
                    request = request.set_expression_attribute_values(values(&[&condition]));
                }
                to_outcome(request.send().await, |_| Ok(Answer::Written(None)))
            }
            Operation::Page { table, of, consistency, limit, after } => {
                self.page(table, of, consistency, limit, after).await
            }
            Operation::Search { table, grade } => {
                let request = self.client.search_vectors().table_name(table).index_name(VECTOR_INDEX);
                let request = request.search_vector(AttributeValue::N("0".to_owned())).top_k(NEAREST_MAX as i32);
                let request = request.search_condition_expression("grade = :grade");
                let reply = request.expression_attribute_values(":grade", AttributeValue::N(grade.to_string()));
                to_outcome(reply.send().await, |reply| {
                    let items = reply.search_results.unwrap_or_default().into_iter().filter_map(|result| result.item);
                    page(Some(items.collect()), None)
                })
            }
            Operation::TransactWrite { writes, token } => {
                let writes = writes.into_iter().map(transact_item).collect();
                let request = self.client.transact_write_items().set_transact_items(Some(writes));
                let reply = request.set_client_request_token(token).send().await;
                match reply {
                    Err(error) => {
                        cancelled(&error).map_or_else(|| failed(&error), |codes| Ok(Answer::Cancelled(codes)))
                    }
                    Ok(_) => Ok(Answer::Written(None)),
                }
            }
            Operation::TransactGet { gets } => {
                let get = |(table, key): (String, Item)| {
                    let get = Get::builder().table_name(table).set_key(Some(to_sdk(&key)));
                    TransactGetItem::builder().get(get.build().expect("table and key are set")).build()
                };
                let gets = gets.into_iter().map(get).collect();
                match self.client.transact_get_items().set_transact_items(Some(gets)).send().await {
                    Err(error) => {
                        cancelled(&error).map_or_else(|| failed(&error), |codes| Ok(Answer::Cancelled(codes)))
                    }
                    Ok(reply) => {
                        let responses = reply.responses.unwrap_or_default();
                        let items = responses.iter().map(|response| response.item.as_ref().map(from_sdk).transpose());
                        items.collect::<Result<_, _>>().map(Answer::Items).map_err(Failure::InvalidResponse)
                    }
                }
            }
            Operation::CreateTable { table, shape } => self.create_table(table, shape).await,
            Operation::DescribeTable { table } => {
                to_outcome(self.client.describe_table().table_name(table).send().await, |reply| status(reply.table))
            }
            Operation::AddIndex { table } => {
                let create = CreateGlobalSecondaryIndexAction::builder()
                    .index_name(ADDED_INDEX)
                    .key_schema(key_element("grade", KeyType::Hash))
                    .key_schema(key_element("sk", KeyType::Hash))
                    .projection(Projection::builder().projection_type(ProjectionType::KeysOnly).build());
                let update = GlobalSecondaryIndexUpdate::builder()
                    .create(create.build().expect("name, keys and projection are set"))
                    .build();
                let request = self.client.update_table().table_name(table).global_secondary_index_updates(update);
                let request = request
                    .attribute_definitions(attribute("grade", ScalarAttributeType::N))
                    .attribute_definitions(attribute("sk", ScalarAttributeType::N));
                index_outcome(to_outcome(request.send().await, |reply| status(reply.table_description)))
            }
            Operation::DropIndex { table } => {
                let delete = DeleteGlobalSecondaryIndexAction::builder().index_name(ADDED_INDEX);
                let update =
                    GlobalSecondaryIndexUpdate::builder().delete(delete.build().expect("the index name is set"));
                let request =
                    self.client.update_table().table_name(table).global_secondary_index_updates(update.build());
                index_outcome(to_outcome(request.send().await, |reply| status(reply.table_description)))
            }
            Operation::EnableTimeToLive { table } => {
                let specification = TimeToLiveSpecification::builder().enabled(true).attribute_name("expires");
                let specification = specification.build().expect("both required fields are set");
                let request = self.client.update_time_to_live().table_name(table);
                let reply = request.time_to_live_specification(specification).send().await;
                match to_outcome(reply, |_| Ok(Answer::Written(None))) {
                    Err(Failure::InvalidResponse(message)) if message.contains("already enabled") => {
                        Ok(Answer::Written(None))
                    }
                    outcome => outcome,
                }
            }
            Operation::StreamOf { .. }
            | Operation::Shards { .. }
            | Operation::ShardIterator { .. }
            | Operation::Records { .. } => self.stream_operation(&operation).await,
            Operation::BatchWrite { .. } | Operation::BatchGet { .. } | Operation::Statement(_) => {
                self.batch_or_statement(&operation).await
            }
            Operation::Backups { table, call } => self.backup_operation(&table, &call).await,
            Operation::Map { table, mapping } => self.put_mapping(&table, mapping).await,
            Operation::Deliveries { table } => self.deliveries(&table).await,
            Operation::DeleteTable { table } => {
                let reply = self.client.delete_table().table_name(table).send().await;
                to_outcome(reply, |reply| status(reply.table_description))
            }
        }
    }

    pub(crate) async fn stream_operation(&self, operation: &Operation) -> Outcome {
        let (target, body) = stream_wire::request(operation).expect("the operation is a stream operation");
        let interceptor = RequestOverride::with_target(target, &body);
        let request = self.client.list_tables().customize().interceptor(interceptor.clone());
        match to_outcome(request.send().await, |_| {
            let reply = interceptor.reply().ok_or("the reply is not JSON")?;
            stream_wire::answer(operation, &reply).ok_or_else(|| format!("{operation:?}: {reply}"))
        }) {
            Err(Failure::InvalidResponse(message)) if is_gone(&message) => Ok(Answer::RecordsGone),
            outcome => outcome,
        }
    }

    pub(crate) async fn page(
        &self,
        table: String,
        of: PageSource,
        consistency: Consistency,
        limit: Option<u32>,
        after: Option<Item>,
    ) -> Outcome {
        let strong = consistency == Consistency::Strong;
        let limit = limit.and_then(|limit| i32::try_from(limit).ok());
        let after = after.as_ref().map(to_sdk);
        match of {
            PageSource::Scan => {
                let request = self.client.scan().table_name(table).consistent_read(strong).set_limit(limit);
                let reply = request.set_exclusive_start_key(after).send().await;
                to_outcome(reply, |reply| page(reply.items, reply.last_evaluated_key))
            }
            PageSource::Index { .. } if strong => {
                Err(Failure::Definite("global indexes do not support strongly consistent reads".to_owned()))
            }
            PageSource::Index { index } => {
                let request = self.client.scan().table_name(table).index_name(index).set_limit(limit);
                let reply = request.set_exclusive_start_key(after).send().await;
                to_outcome(reply, |reply| page(reply.items, reply.last_evaluated_key))
            }
            PageSource::Query { pk, index, backward } => {
                let request = self.client.query().table_name(table).consistent_read(strong).set_limit(limit);
                let request = request.set_index_name(index).scan_index_forward(!backward);
                let request = request.key_condition_expression("pk = :pk");
                let request = request.expression_attribute_values(":pk", AttributeValue::S(pk));
                let reply = request.set_exclusive_start_key(after).send().await;
                to_outcome(reply, |reply| page(reply.items, reply.last_evaluated_key))
            }
        }
    }

    pub(crate) async fn create_table(&self, table: String, shape: Shape) -> Outcome {
        let request = self.client.create_table().table_name(table).billing_mode(BillingMode::PayPerRequest);
        let mut request = request
            .key_schema(key_element("pk", KeyType::Hash))
            .attribute_definitions(attribute("pk", ScalarAttributeType::S));
        if shape.has_stream() {
            let view = StreamViewType::NewAndOldImages;
            let stream = StreamSpecification::builder().stream_enabled(true).stream_view_type(view);
            request = request.stream_specification(stream.build().expect("StreamEnabled is set"));
        }
        if shape.has_sort_key() {
            request = request
                .key_schema(key_element("sk", KeyType::Range))
                .attribute_definitions(attribute("sk", ScalarAttributeType::N));
        }
        if shape.has_local_index() || shape.has_global_index() {
            request = request.attribute_definitions(attribute("grade", ScalarAttributeType::N));
        }
        if shape.has_local_index() {
            let index = LocalSecondaryIndex::builder()
                .index_name(LOCAL_INDEX)
                .key_schema(key_element("pk", KeyType::Hash))
                .key_schema(key_element("grade", KeyType::Range))
                .projection(Projection::builder().projection_type(ProjectionType::All).build());
            request = request.local_secondary_indexes(index.build().expect("name and keys are set"));
        }
        if shape.has_global_index() {
            let index = GlobalSecondaryIndex::builder()
                .index_name(GLOBAL_INDEX)
                .key_schema(key_element("grade", KeyType::Hash))
                .key_schema(key_element("sk", KeyType::Range))
                .projection(Projection::builder().projection_type(ProjectionType::All).build());
            request = request.global_secondary_indexes(index.build().expect("name and keys are set"));
        }
        if shape.has_vector_index() {
            request = request.vector_indexes(vector_index());
        }
        to_outcome(request.send().await, |reply| status(reply.table_description))
    }
}

fn vector_index() -> VectorIndex {
    let grade = SearchSchemaElement::builder()
        .attribute_name("grade")
        .search_schema_element_type(SearchSchemaElementType::Hash);
    let definition = VectorAttributeDefinition::builder().attribute_name("place");
    let index = VectorIndex::builder()
        .index_name(VECTOR_INDEX)
        .vector_attribute(definition.build().expect("the attribute name is set"))
        .search_schema(grade.build().expect("both required fields are set"))
        .dimensions(1)
        .distance_function(VectorDistanceFunction::Euclidean)
        .projection(Projection::builder().projection_type(ProjectionType::All).build());
    index.build().expect("all required fields are set")
}

impl Client for SdkClient {
    fn call(&self, operation: Operation) -> BoxFuture<'_, Outcome> {
        Box::pin(self.execute(operation))
    }
}

fn transact_item(write: TransactItem) -> TransactWriteItem {
    let all_set = "all required fields are set";
    let builder = TransactWriteItem::builder();
    match write {
        TransactItem::Put { table, item, condition } => {
            let put = Put::builder().table_name(table).set_item(Some(to_sdk(&item)));
            let put = put.set_condition_expression(condition.as_ref().map(|condition| condition.text.clone()));
            let put = put.set_expression_attribute_values(values(&condition.iter().collect::<Vec<_>>()));
            builder.put(put.build().expect(all_set))
        }
        TransactItem::Update { table, key, update, condition } => {
            let change =
                Update::builder().table_name(table).set_key(Some(to_sdk(&key))).update_expression(&update.text);
            let change = change.set_condition_expression(condition.as_ref().map(|condition| condition.text.clone()));
            let expressions: Vec<&Expression> = [&update].into_iter().chain(&condition).collect();
            builder.update(change.set_expression_attribute_values(values(&expressions)).build().expect(all_set))
        }
        TransactItem::Delete { table, key, condition } => {
            let delete = Delete::builder().table_name(table).set_key(Some(to_sdk(&key)));
            let delete = delete.set_condition_expression(condition.as_ref().map(|condition| condition.text.clone()));
            let delete = delete.set_expression_attribute_values(values(&condition.iter().collect::<Vec<_>>()));
            builder.delete(delete.build().expect(all_set))
        }
        TransactItem::Check { table, key, condition } => {
            let check = ConditionCheck::builder().table_name(table).set_key(Some(to_sdk(&key)));
            let check = check.condition_expression(&condition.text);
            builder
                .condition_check(check.set_expression_attribute_values(values(&[&condition])).build().expect(all_set))
        }
    }
    .build()
}

/// Returns the cancellation reason codes of a transaction, or `None` if the error is not a cancellation.
pub(crate) fn cancelled<E: ProvideErrorMetadata + StdError + Send + Sync + 'static>(
    error: &SdkError<E>,
) -> Option<Vec<String>> {
    let SdkError::ServiceError(service) = error else { return None };
    if service.err().code() != Some("TransactionCanceledException") {
        return None;
    }
    // For both read and write transactions, the cancellation reason codes are listed in brackets at the end of the
    // error message.
    let (_, codes) = service.err().message()?.rsplit_once('[')?;
    Some(codes.trim_end_matches(']').split(", ").map(str::to_owned).collect())
}

fn key_element(name: &str, kind: KeyType) -> KeySchemaElement {
    KeySchemaElement::builder().attribute_name(name).key_type(kind).build().expect("both required fields are set")
}

fn attribute(name: &str, kind: ScalarAttributeType) -> AttributeDefinition {
    AttributeDefinition::builder()
        .attribute_name(name)
        .attribute_type(kind)
        .build()
        .expect("both required fields are set")
}

/// Converts an SDK result into a workload outcome. A reply that `read` rejects counts as an invalid response.
pub(crate) fn to_outcome<T, E>(reply: Result<T, SdkError<E>>, read: impl FnOnce(T) -> Result<Answer, String>) -> Outcome
where
    E: ProvideErrorMetadata + StdError + Debug + Send + Sync + 'static,
{
    match reply {
        Ok(reply) => read(reply).map_err(Failure::InvalidResponse),
        Err(error) => failed(&error),
    }
}

fn failed<E: ProvideErrorMetadata + StdError + Debug + Send + Sync + 'static>(error: &SdkError<E>) -> Outcome {
    let SdkError::ServiceError(service) = error else { return Err(transport_failure(error)) };
    let code = service.err().code().unwrap_or_default();
    let message = format!("{code}: {}", service.err().message().unwrap_or_default());
    match code {
        "ValidationException" if item_wire::is_invalid_item(&message) => Ok(Answer::InvalidItem),
        "ConditionalCheckFailedException" | "DuplicateItemException" => Ok(Answer::ConditionFailed),
        "IdempotentParameterMismatchException" => Ok(Answer::TokenMismatch),
        "TransactionInProgressException" => Err(Failure::Unknown(message)),
        "ResourceNotFoundException" => Ok(Answer::NoSuchTable),
        "ResourceInUseException" => Ok(Answer::TableInUse),
        "ProvisionedThroughputExceededException" | "ThrottlingException" | "RequestLimitExceeded" => {
            Err(Failure::Definite(message))
        }
        // A conflict is possible even if the workload has no transactions, because a database may have other clients.
        "LimitExceededException" | "TransactionConflictException" => Err(Failure::Definite(message)),
        _ if message.contains("backfilling global secondary index")
            || message.contains("does not have the specified index") =>
        {
            Ok(Answer::NoSuchIndex)
        }
        // Any other 4xx error means that the request was rejected before execution. A correct database never rejects a
        // workload's request in this way.
        _ if service.raw().status().as_u16() < 500 => Err(Failure::InvalidResponse(message)),
        _ => Err(Failure::Unknown(message)),
    }
}

fn is_gone(message: &str) -> bool {
    message.starts_with("ExpiredIteratorException") || message.starts_with("TrimmedDataAccessException")
}

/// Adjusts the outcome of adding or dropping an index: a busy table or a duplicate index is a definite failure.
fn index_outcome(outcome: Outcome) -> Outcome {
    match outcome {
        Ok(Answer::NoSuchTable) => Ok(Answer::NoSuchIndex),
        Ok(Answer::TableInUse) => Err(Failure::Definite("the table is busy".to_owned())),
        Err(Failure::InvalidResponse(message))
            if message.contains("Duplicate index name") || message.contains("already exists") =>
        {
            Err(Failure::Definite(message))
        }
        other => other,
    }
}

/// Classifies an error without a service reply. The request was definitely not sent only if connecting failed.
fn transport_failure(error: &(dyn StdError + 'static)) -> Failure {
    let mut text = Vec::new();
    let (mut cause, mut never_connected) = (Some(error), false);
    while let Some(error) = cause {
        text.push(error.to_string());
        never_connected |= error.downcast_ref::<hyper_util::client::legacy::Error>().is_some_and(|e| e.is_connect());
        cause = error.source();
    }
    let message = text.join(": ");
    if never_connected { Failure::Definite(message) } else { Failure::Unknown(message) }
}

fn status(table: Option<TableDescription>) -> Result<Answer, String> {
    use aws_sdk_dynamodb::types::TableStatus as Status;
    let status = table.and_then(|table| table.table_status).ok_or("the table description has no status")?;
    Ok(Answer::Table(match status {
        Status::Creating => TableStatus::Creating,
        Status::Updating => TableStatus::Updating,
        Status::Active => TableStatus::Active,
        Status::Deleting => TableStatus::Deleting,
        other => return Err(format!("unexpected table status {other:?}")),
    }))
}

type Attributes = HashMap<String, AttributeValue>;

fn page(items: Option<Vec<Attributes>>, next: Option<Attributes>) -> Result<Answer, String> {
    let items = items.unwrap_or_default().iter().map(from_sdk).collect::<Result<_, _>>()?;
    Ok(Answer::Page { items, next: next.as_ref().map(from_sdk).transpose()? })
}

fn values(expressions: &[&Expression]) -> Option<Attributes> {
    let all: Attributes =
        expressions.iter().flat_map(|expression| &expression.values).map(|(n, v)| (n.clone(), value(v))).collect();
    (!all.is_empty()).then_some(all)
}

fn to_sdk(item: &Item) -> Attributes {
    item.iter().map(|(name, held)| (name.clone(), value(held))).collect()
}

fn value(value: &Value) -> AttributeValue {
    match value {
        Value::Number(number) => AttributeValue::N(number.to_string()),
        Value::Text(text) => AttributeValue::S(text.clone()),
        Value::List(list) => AttributeValue::L(list.iter().map(|n| AttributeValue::N(n.to_string())).collect()),
        Value::Padding(padding) => AttributeValue::S(padding.text()),
    }
}

fn from_sdk(item: &Attributes) -> Result<Item, String> {
    item.iter().map(|(name, value)| Ok((name.clone(), read(value)?))).collect()
}

fn read(value: &AttributeValue) -> Result<Value, String> {
    let number = |text: &str| text.parse::<i64>().map_err(|_| format!("unexpected number {text:?}"));
    match value {
        AttributeValue::N(text) => number(text).map(Value::Number),
        AttributeValue::S(text) => Ok(Value::from_text(text)),
        AttributeValue::L(list) => {
            let numbers = list.iter().map(|element| match element {
                AttributeValue::N(text) => number(text),
                other => Err(format!("unexpected list element {other:?}")),
            });
            numbers.collect::<Result<_, _>>().map(Value::List)
        }
        other => Err(format!("a value that no workload writes: {other:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_through_sdk_types() {
        let item: Item = [
            ("n".to_owned(), Value::from(-7)),
            ("s".to_owned(), Value::from("x")),
            ("l".to_owned(), Value::from(vec![1, 2])),
        ]
        .into();
        assert_eq!(from_sdk(&to_sdk(&item)), Ok(item));
    }

    #[test]
    fn reading_a_boolean_fraction_or_null_fails_because_no_workload_writes_them() {
        let odd = [
            AttributeValue::Bool(true),
            AttributeValue::N("1.5".into()),
            AttributeValue::L(vec![AttributeValue::Null(true)]),
        ];
        assert!(odd.iter().all(|value| read(value).is_err()));
    }
}
