//! The control plane interface for request handlers: reading and changing the catalog.

use crate::{
    error::ChangeError,
    node::Node,
    partition_client::{Consistency, Deadline},
    router::DirectRoute,
};
use stator_catalog::{Catalog, Change, Outcome, SystemTable, TableStatus};
use stator_environment::BoxFuture;
use stator_item::{KeyPosition, TableId, Token};
use std::sync::Arc;

/// Reads this node's copy of the catalog, and sends changes to the catalog leader.
///
/// `Node` implements this trait. Tests in other crates implement it with fakes.
pub trait Tables: Send + Sync + 'static {
    /// Returns this node's copy of the catalog, which may lag slightly behind the leader. Called for every request, so
    /// it must be cheap.
    fn catalog(&self) -> Arc<Catalog>;

    /// Fetches the latest catalog from the catalog leader. Falls back to this node's copy if no leader responds
    /// quickly.
    fn newest(&self, deadline: Deadline) -> BoxFuture<'_, Arc<Catalog>>;

    /// Sends a change to the catalog leader. On success, this node's copy of the catalog includes the change.
    fn change(&self, change: Change, deadline: Deadline) -> BoxFuture<'_, Result<Outcome, ChangeError>>;

    /// Waits until this node's copy of the catalog satisfies the condition. Returns `false` if the deadline passes
    /// first.
    fn wait_until_catalog<'a>(&'a self, condition: CatalogPredicate<'a>, deadline: Deadline) -> BoxFuture<'a, bool>;

    /// Fetches the latest catalog from the catalog leader. Returns `None`, never a stale copy, if no leader responds.
    fn fresh(&self, deadline: Deadline) -> BoxFuture<'_, Option<Arc<Catalog>>>;

    /// Returns whether this node leads the partition that holds the start of `token`. Used to choose a single
    /// node for background work.
    fn leads(&self, table: TableId, token: Token) -> bool;

    /// Returns the nodes that serve the partition that holds `position`, if this node would forward a command with this
    /// consistency. A write counts as strongly consistent. Returns `None` if this node serves the command itself.
    fn direct_route(&self, _table: TableId, _position: KeyPosition, _consistency: Consistency) -> Option<DirectRoute> {
        None
    }
}

/// Returns the id of a system table, creating the table if it does not exist.
///
/// # Errors
///
/// Fails if the catalog rejects the table, or if the table is not active by the deadline.
pub async fn system_table(tables: &dyn Tables, table: SystemTable, deadline: Deadline) -> Result<TableId, ChangeError> {
    if let Some(id) = known_system_table(tables, table) {
        return Ok(id);
    }
    // Wait for a pending deletion, because a table that is being deleted keeps its name until the deletion completes.
    let is_not_deleting =
        move |catalog: &Catalog| catalog.system_table(table).is_none_or(|table| table.status != TableStatus::Deleting);
    if !is_not_deleting(&tables.catalog()) && !tables.wait_until_catalog(&is_not_deleting, deadline).await {
        return Err(ChangeError::DeadlinePassed);
    }
    tables.change(Change::CreateSystemTable { table, avoid: Vec::new() }, deadline).await?;
    let is_active = move |catalog: &Catalog| active(catalog, table).is_some();
    tables.wait_until_catalog(&is_active, deadline).await;
    known_system_table(tables, table).ok_or(ChangeError::DeadlinePassed)
}

/// Returns the id of a system table if it is active in this node's copy of the catalog.
pub fn known_system_table(tables: &dyn Tables, table: SystemTable) -> Option<TableId> {
    active(&tables.catalog(), table)
}

fn active(catalog: &Catalog, table: SystemTable) -> Option<TableId> {
    catalog.system_table(table).filter(|table| table.status == TableStatus::Active).map(|table| table.id)
}

/// A condition on the catalog.
pub type CatalogPredicate<'a> = &'a (dyn Fn(&Catalog) -> bool + Send + Sync);

impl Tables for Node {
    fn catalog(&self) -> Arc<Catalog> {
        Node::catalog(self)
    }

    fn newest(&self, deadline: Deadline) -> BoxFuture<'_, Arc<Catalog>> {
        Box::pin(self.newest_catalog(deadline))
    }

    fn change(&self, change: Change, deadline: Deadline) -> BoxFuture<'_, Result<Outcome, ChangeError>> {
        Box::pin(Node::change(self, change, deadline))
    }

    fn wait_until_catalog<'a>(&'a self, condition: CatalogPredicate<'a>, deadline: Deadline) -> BoxFuture<'a, bool> {
        Box::pin(self.wait_for_catalog(condition, deadline))
    }

    fn fresh(&self, deadline: Deadline) -> BoxFuture<'_, Option<Arc<Catalog>>> {
        Box::pin(self.fresh_catalog(deadline))
    }

    fn leads(&self, table: TableId, token: Token) -> bool {
        Node::leads(self, table, token)
    }

    fn direct_route(&self, table: TableId, position: KeyPosition, consistency: Consistency) -> Option<DirectRoute> {
        self.router.direct_route(table, position, consistency)
    }
}
