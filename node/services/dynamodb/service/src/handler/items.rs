//! Protocol-independent execution of item operations: resolves the table and sends commands to its partitions.

use super::{
    OperationHandler, audit,
    fan_out::{self, consistency},
    faults,
    overdraft::{wait_before_write, write_returns_item},
    route_hints,
};
use stator_catalog::{GlobalIndex, TableDescription};
use stator_commands::{Refusal, RefusalKind, Reply};
use stator_dynamodb_model::api::{
    ApiError,
    operation::{
        BatchCommand, BatchGetItem, BatchWriteItem, ManyItems, OneItem, Paging, SearchVectors, TableAction,
        TableReference, Tables as TablesByName,
    },
};
use stator_gateway::{Allowed, Authorized};
use stator_item::size::ITEM_BYTES_MAX;
use stator_mutants::Mutant;
use std::sync::Arc;

/// A table on which the request was allowed.
pub type AuthorizedTable = Authorized<Arc<TableDescription>>;

/// The results of a batch's commands, in command order.
pub type Outcomes = Vec<Result<Reply, Refusal>>;

/// Finds a table's global or vector index by name.
fn global_index<'a>(table: &'a TableDescription, name: Option<&str>) -> Option<&'a GlobalIndex> {
    table.global_indexes.iter().find(|index| Some(index.name.as_str()) == name)
}

/// Records the commands of a batch for the audit log, and sends them to their partitions.
pub(crate) async fn submit_batch(
    handler: &OperationHandler<'_>,
    allowed: Allowed,
    commands: Vec<BatchCommand>,
) -> Outcomes {
    let commands = audit::batch(handler, commands);
    fan_out::batch(handler.client(allowed), commands, &handler.call.reply_memory, handler.deadline).await
}

/// Returns whether any command of the batch hit a deleted table. If the local catalog copy is stale, a new table may
/// have the same name.
pub(crate) fn hit_deleted_table(outcomes: &[Result<Reply, Refusal>]) -> bool {
    outcomes.iter().any(|outcome| matches!(outcome, Err(Refusal::NoSuchTable)))
}

/// Whether a write certainly had no effect.
fn had_no_effect(outcome: &Result<Reply, Refusal>) -> bool {
    match outcome {
        Ok(_) => false,
        Err(Refusal::NoSuchTable | Refusal::NotLeader { .. }) => true,
        Err(refusal) => refusal.kind() != RefusalKind::Other,
    }
}

impl OperationHandler<'_> {
    /// Executes a single-item operation. Also returns the table that was used, because a table that was deleted and
    /// recreated may differ from the one that was first looked up.
    pub async fn one_item<T: OneItem>(
        &mut self,
        input: &T,
    ) -> Result<(Arc<TableDescription>, Result<Reply, Refusal>), ApiError> {
        let table = self.authorized_table(input.action()).await?;
        self.one_item_in(input, table).await
    }

    /// Like [`one_item`](OperationHandler::one_item), for a request that has been authorized on `table`.
    pub async fn one_item_in<T: OneItem>(
        &mut self,
        input: &T,
        mut table: AuthorizedTable,
    ) -> Result<(Arc<TableDescription>, Result<Reply, Refusal>), ApiError> {
        let mut outcome = self.submit(input, &table).await?;
        if outcome == Err(Refusal::NoSuchTable)
            && let Some(successor) = self.find_recreated_table(&table, input.action()).await?
        {
            table = successor;
            outcome = self.submit(input, &table).await?;
        }
        Ok((table.resource, outcome))
    }

    async fn submit<T: OneItem>(
        &mut self,
        input: &T,
        table: &AuthorizedTable,
    ) -> Result<Result<Reply, Refusal>, ApiError> {
        let (mut routed, read) = (input.command(table)?, consistency(input.consistency()));
        if write_returns_item(&routed.command) {
            wait_before_write(self).await?;
        }
        routed.command.set_writer(self.writer);
        audit::command(self, table.id, &routed.command);
        let outcome =
            self.client(table.allowed).submit(table.id, routed.position, routed.command, read, self.deadline).await;
        self.route_hint = route_hints::for_position(self, table, routed.position, input.consistency());
        Ok(self.call.reply_memory.admit(outcome, ITEM_BYTES_MAX))
    }

    /// Executes a Query or Scan. Also returns the table that was used, because a table that was deleted and recreated
    /// may differ from the one that was first looked up.
    pub async fn many_items<T: ManyItems>(&mut self, input: &T) -> Result<(Arc<TableDescription>, Paging), ApiError> {
        let table = self.authorized_table(input.action()).await?;
        self.many_items_in(input, table).await
    }

    /// Like [`many_items`](OperationHandler::many_items), for a request that has been authorized on `table`.
    pub async fn many_items_in<T: ManyItems>(
        &mut self,
        input: &T,
        mut table: AuthorizedTable,
    ) -> Result<(Arc<TableDescription>, Paging), ApiError> {
        let mut paging = input.paging(&table)?;
        self.route_hint = route_hints::for_query(self, &table, &paging, input.consistency());
        let mut paged = faults::pages(self, &table, &mut paging, input.consistency()).await;
        if matches!(paged, Err(ApiError::ResourceNotFound(_)))
            && let Some(successor) = self.find_recreated_table(&table, input.action()).await?
        {
            table = successor;
            paging = input.paging(&table)?;
            paged = faults::pages(self, &table, &mut paging, input.consistency()).await;
        }
        paged?;
        Ok((table.resource, paging))
    }

    pub(crate) async fn search_vectors(&mut self) -> Result<(), ApiError> {
        let input = SearchVectors::parse(self.body)?;
        let action = input.action();
        let table = self.authorized_table(action).await?;
        let (client, mut vector_search) = (self.client(table.allowed), input.begin(&table)?);
        let mut searched = fan_out::search(client, &mut vector_search, &self.call.reply_memory, self.deadline).await;
        if matches!(searched, Err(ApiError::ResourceNotFound(_)))
            && let Some(successor) = self.find_recreated_table(&table, action).await?
        {
            vector_search = input.begin(&successor)?;
            searched = fan_out::search(client, &mut vector_search, &self.call.reply_memory, self.deadline).await;
        }
        searched?;
        vector_search.render(&mut self.out)
    }

    /// Refreshes the possibly stale catalog copy, and returns the current table if the table or the requested index was
    /// recreated under the same name.
    pub(crate) async fn find_recreated_table(
        &mut self,
        stale: &TableDescription,
        action: TableAction<'_>,
    ) -> Result<Option<AuthorizedTable>, ApiError> {
        self.refresh_catalog().await?;
        let ids = |table: &TableDescription| (table.id, global_index(table, action.index).map(|index| index.id));
        Ok(Some(self.authorized_table(action).await?).filter(|table| ids(table) != ids(stale)))
    }

    /// Executes a BatchGetItem, and returns its tables and the outcomes of its commands.
    pub async fn read_batch(&mut self, input: &BatchGetItem) -> Result<(TablesByName, Outcomes), ApiError> {
        let mut is_refreshed = false;
        loop {
            let tables = self.authorized_tables(input.actions()).await?;
            let outcomes = submit_batch(self, tables.allowed, input.commands(&tables)?).await;
            if is_refreshed || !hit_deleted_table(&outcomes) {
                return Ok((tables.resource, outcomes));
            }
            self.refresh_catalog().await?;
            is_refreshed = true;
        }
    }

    /// Executes a BatchWriteItem, and returns its tables and the outcomes of its commands.
    pub async fn write_batch(&mut self, input: &BatchWriteItem) -> Result<(TablesByName, Outcomes), ApiError> {
        let mut is_refreshed = false;
        loop {
            let tables = self.authorized_tables(input.actions()).await?;
            let commands = self.with_writer(input.commands(&tables)?);
            let outcomes = submit_batch(self, tables.allowed, commands).await;
            // If a write hit a deleted table, retry the batch with a refreshed catalog, but only if none of its writes
            // took effect. Otherwise the writes to the deleted table are reported as unprocessed.
            if is_refreshed || !hit_deleted_table(&outcomes) || !outcomes.iter().all(had_no_effect) {
                return Ok((tables.resource, outcomes));
            }
            self.refresh_catalog().await?;
            is_refreshed = true;
        }
    }

    /// Marks each command with the request's origin, which shows whether a Lambda function sent it.
    pub(crate) fn with_writer(&self, mut commands: Vec<BatchCommand>) -> Vec<BatchCommand> {
        commands.iter_mut().for_each(|one| one.command.set_writer(self.writer));
        commands
    }

    /// Looks up the table that an IAM action applies to. Fails if the action is not allowed to the caller, or else if
    /// the table does not exist.
    pub async fn authorized_table(&mut self, action: TableAction<'_>) -> Result<AuthorizedTable, ApiError> {
        let found = self.look_up_table(action.table).await?;
        // The local catalog copy may be stale, so refresh it before reporting that the index is missing or not active.
        let lacks_index = |table: &Arc<TableDescription>| {
            action.index.is_some_and(|name| table.local_index(name).is_none())
                && !global_index(table, action.index).is_some_and(GlobalIndex::is_queryable)
        };
        let found = if found.as_ref().is_some_and(lacks_index) && !stator_mutants::is(Mutant::RefuseFromStaleCatalog) {
            self.refresh_catalog().await?;
            self.look_up_table(action.table).await?
        } else {
            found
        };
        let table = self.authorize(action, found.as_deref())?.on(found).ok_or_else(ApiError::no_such_table)?;
        if self.faults.is_some() {
            Box::pin(faults::admit(self, table.allowed, vec![table.resource.clone()])).await?;
        }
        Ok(table)
    }

    /// Resolves the table that the request names in the catalog, without any authorization. The caller must authorize
    /// the request before it reveals whether the table exists.
    pub async fn look_up_table(
        &mut self,
        reference: &TableReference,
    ) -> Result<Option<Arc<TableDescription>>, ApiError> {
        self.check_owner(reference)?;
        let table = self.partition_client.get_unchecked().table(&reference.name, self.deadline).await?;
        if table.is_some() {
            self.table.clone_from(&table);
        }
        Ok(table)
    }

    /// Resolves the tables of a batch or transaction. Fails if an action is not allowed to the caller, or else if its
    /// table does not exist. Each table is looked up once, so that all decisions and commands use one description.
    pub(crate) async fn authorized_tables<'n>(
        &mut self,
        actions: impl Iterator<Item = TableAction<'n>>,
    ) -> Result<Authorized<TablesByName>, ApiError> {
        let (mut tables, mut allowed) = (TablesByName::new(), None);
        for action in actions {
            if let Some(table) = tables.get(&action.table.name) {
                self.check_owner(action.table)?;
                self.authorize(action, Some(table))?;
            } else {
                let found = self.look_up_table(action.table).await?;
                allowed = Some(self.authorize(action, found.as_deref())?);
                tables.insert(action.table.name.clone(), found.ok_or_else(ApiError::no_such_table)?);
            }
        }
        if let Some(allowed) = allowed.filter(|_| self.faults.is_some()) {
            Box::pin(faults::admit(self, allowed, tables.values().cloned().collect())).await?;
        }
        // A request without actions has no valid statement, and accesses nothing.
        Ok(allowed.map_or_else(|| self.call.skip_authorization(), Ok)?.on(tables))
    }
}
