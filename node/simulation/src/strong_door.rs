//! Strong reads of global indexes, which the API does not have. An eventual one may come from a replica that is behind, so it cannot show
//! whether an index was complete when that was said.

use crate::cluster::gateway_of;
use stator_catalog::{TableDescription, TokenRange};
use stator_cluster::{Consistency, Deadline, Door, Node};
use stator_environment::BoxFuture;
use stator_gateway::Gateway;
use stator_item::{TableId, Timestamp, Token};
use stator_partition::{Command, Refusal, Reply};
use stator_workloads::{Operation, PageOf};
use std::sync::Arc;

/// Another way into the node, if the operation needs one.
pub fn gateway_for(node: &Arc<Node>, operation: &Operation) -> Option<Arc<Gateway>> {
    let Operation::Page { of: PageOf::Index { .. }, consistency, .. } = operation else { return None };
    (*consistency == stator_workloads::Consistency::Strong).then(|| strong_gateway(node))
}

/// A gateway whose reads are all strong.
pub fn strong_gateway(node: &Arc<Node>) -> Arc<Gateway> {
    gateway_of(node, Arc::new(StrongDoor(node.door())), None)
}

/// Makes every read a strong one.
struct StrongDoor(Arc<dyn Door>);

impl Door for StrongDoor {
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
        token: Token,
        command: Command,
        _: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        self.0.submit(table, token, command, Consistency::Strong, deadline)
    }

    fn birth(&self) -> Timestamp {
        self.0.birth()
    }

    fn submit_born(
        &self,
        table: TableId,
        token: Token,
        command: Command,
        birth: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        self.0.submit_born(table, token, command, birth, deadline)
    }

    fn partition_tokens(&self, table: TableId, token: Token) -> Option<TokenRange> {
        self.0.partition_tokens(table, token)
    }
}
