//! Strongly consistent reads of global indexes, which the API does not offer. An eventually consistent read may hit a
//! lagging replica, so it cannot show whether an index was complete when it was reported as complete.

use crate::cluster::gateway_of;
use stator_catalog::{PartitionDescription, TableDescription};
use stator_cluster::{Consistency, Deadline, Node, PartitionClient, SubmitOptions};
use stator_commands::{Command, Refusal, Reply};
use stator_dynamodb_service::handler::DynamoDbEndpoint;
use stator_environment::BoxFuture;
use stator_item::{KeyPosition, PartitionId, TableId, Timestamp};
use stator_workloads::{Operation, PageSource};
use std::sync::Arc;

/// Returns an API gateway that makes all reads strongly consistent, if the operation is a strong read of a global
/// index. Otherwise returns `None`.
pub fn gateway_for(node: &Arc<Node>, operation: &Operation) -> Option<DynamoDbEndpoint> {
    let Operation::Page { of: PageSource::Index { .. }, consistency, .. } = operation else { return None };
    (*consistency == stator_workloads::Consistency::Strong).then(|| strong_gateway(node))
}

/// Returns a gateway that makes all reads strongly consistent.
pub fn strong_gateway(node: &Arc<Node>) -> DynamoDbEndpoint {
    gateway_of(node, Arc::new(StrongReadClient(node.partition_client())), |backends| backends)
}

/// A partition client that makes every read strongly consistent.
struct StrongReadClient(Arc<dyn PartitionClient>);

impl PartitionClient for StrongReadClient {
    fn table<'a>(
        &'a self,
        name: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        self.0.table(name, deadline)
    }

    fn submit(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        _: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        self.0.submit(table, position, command, Consistency::Strong, deadline)
    }

    fn new_start_ts(&self) -> Timestamp {
        self.0.new_start_ts()
    }

    fn submit_with_start_ts(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        self.0.submit_with_start_ts(table, position, command, start_ts, deadline)
    }

    fn submit_to(
        &self,
        partition: PartitionId,
        command: Command,
        options: SubmitOptions,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        self.0.submit_to(partition, command, SubmitOptions { consistency: Consistency::Strong, ..options })
    }

    fn partition_of(&self, table: TableId, position: KeyPosition) -> Option<Arc<PartitionDescription>> {
        self.0.partition_of(table, position)
    }
}
