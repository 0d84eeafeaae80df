//! Handles TransactWriteItems, TransactGetItems and ExecuteTransaction.

use super::{
    OperationHandler, audit, faults,
    overdraft::{transaction_returns_items, wait_before_write},
    transaction_retries::find_committed,
};
use stator_commands::{
    Refusal,
    items::GetReply,
    transactions::{LocatedGet, LocatedWrite, RequestToken, TRANSACTION_BYTES_MAX},
};
use stator_dynamodb_model::api::{
    ApiError,
    operation::{
        ExecuteTransaction, TableAction, Tables as TablesByName, TransactGetItems, TransactWriteItems, Transaction,
        transact_write_items::Outcome,
    },
};
use stator_gateway::{Allowed, Authorized};
use stator_transactions::WriteOutcome;
use std::time::Duration;

/// Timeout for the read that computes `ConsumedCapacity` for the retry of an already committed transaction.
const CAPACITY_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads items in one transaction, reserving reply memory for them.
async fn read(
    handler: &OperationHandler<'_>,
    allowed: Allowed,
    gets: Vec<LocatedGet>,
) -> Result<Vec<GetReply>, Refusal> {
    faults::before_reads(handler, &gets)?;
    let memory = &handler.call.reply_memory;
    let reserve = |bytes| memory.reserve(bytes, TRANSACTION_BYTES_MAX as usize);
    handler.service.coordinator.get(allowed).get_within(audit::gets(handler, gets), &reserve, handler.deadline).await
}

/// Handles a transaction request that failed validation with `error`. If the request is the retry of an already
/// committed transaction, writes a success reply instead.
async fn render_if_committed(
    handler: &mut OperationHandler<'_>,
    input: &ExecuteTransaction,
    error: ApiError,
) -> Result<(), ApiError> {
    let (tables, writes) = Box::pin(find_committed(handler, input, error)).await?;
    let outcome = handler.write_outcome(tables.allowed, WriteOutcome::Repeated, input.reads_of_repeat(&writes)).await;
    input.render_written(&tables, &outcome, &mut handler.out);
    Ok(())
}

/// Returns the tables of a transaction. As in DynamoDB, none may be a strongly consistent global table.
async fn transaction_tables<'n>(
    handler: &mut OperationHandler<'_>,
    actions: impl Iterator<Item = TableAction<'n>>,
) -> Result<Authorized<TablesByName>, ApiError> {
    let (tables, catalog) = (handler.authorized_tables(actions).await?, handler.gateway.tables.catalog());
    if tables.values().any(|table| catalog.regions().strong().get(table.id).is_some()) {
        return Err(ApiError::validation(
            "Transactions are not supported for global tables with MultiRegionConsistency set to STRONG.",
        ));
    }
    Ok(tables)
}

impl OperationHandler<'_> {
    /// Executes a TransactWriteItems, and returns its tables and outcome.
    pub async fn transact_write(&mut self, input: &TransactWriteItems) -> Result<(TablesByName, Outcome), ApiError> {
        let tables = transaction_tables(self, input.actions()).await;
        let planned = tables.and_then(|tables| input.writes(&tables).map(|writes| (tables, writes)));
        let (mut tables, (writes, request)) = match planned {
            Ok(planned) => planned,
            Err(error) => {
                // Box this rarely used future, because it would otherwise enlarge the future of every request.
                let (tables, writes) = Box::pin(find_committed(self, input, error)).await?;
                let outcome =
                    self.write_outcome(tables.allowed, WriteOutcome::Repeated, input.reads_of_repeat(&writes)).await;
                return Ok((tables.resource, outcome));
            }
        };
        if transaction_returns_items(&writes) {
            wait_before_write(self).await?;
        }
        let mut reads_of_repeat = input.reads_of_repeat(&writes);
        let mut done = self.write(tables.allowed, writes, request).await;
        if done == Err(Refusal::NoSuchTable)
            && let Some(successors) = self.find_recreated_tables(&tables, input.actions()).await?
        {
            tables = successors;
            let (writes, request) = input.writes(&tables)?;
            reads_of_repeat = input.reads_of_repeat(&writes);
            done = self.write(tables.allowed, writes, request).await;
        }
        let outcome = self.write_outcome(tables.allowed, done?, reads_of_repeat).await;
        Ok((tables.resource, outcome))
    }

    async fn write(
        &self,
        allowed: Allowed,
        mut writes: Vec<LocatedWrite>,
        request: Option<RequestToken>,
    ) -> Result<WriteOutcome, Refusal> {
        audit::writes(self, &writes);
        writes.iter_mut().for_each(|placed| placed.write.set_writer(self.writer));
        let coordinator = self.service.coordinator.get(allowed);
        if let Some(client) = faults::client(self) {
            return Box::pin(faults::write((client, coordinator), writes, request, self.deadline)).await;
        }
        coordinator.write(writes, request, self.deadline).await
    }

    /// Returns the outcome of a committed transaction. An idempotent retry writes nothing, and reads the items to
    /// compute `ConsumedCapacity`. If that read fails, the request still succeeds, and each item is reported at the
    /// minimum cost.
    async fn write_outcome(&self, allowed: Allowed, done: WriteOutcome, reads_of_repeat: Vec<LocatedGet>) -> Outcome {
        match done {
            WriteOutcome::Written(written) => Outcome::Written(written),
            WriteOutcome::Repeated => {
                let count = reads_of_repeat.len();
                let deadline = self.deadline.min(self.gateway.deadline_in(CAPACITY_READ_TIMEOUT));
                let items = self.service.coordinator.get(allowed).get(reads_of_repeat, deadline).await;
                Outcome::Repeated(items.unwrap_or_else(|_| vec![GetReply::default(); count]))
            }
        }
    }

    pub(crate) async fn execute_transaction(&mut self) -> Result<(), ApiError> {
        let input = ExecuteTransaction::parse(self.body)?;
        let tables = transaction_tables(self, input.actions()).await;
        let tables = match tables {
            Ok(tables) => tables,
            Err(error) => return render_if_committed(self, &input, error).await,
        };
        let done = self.execute_on(&input, &tables).await;
        if matches!(done, Err(ApiError::ResourceNotFound(_)))
            && let Some(successors) = self.find_recreated_tables(&tables, input.actions()).await?
        {
            self.out.clear();
            return self.execute_on(&input, &successors).await;
        }
        done
    }

    async fn execute_on(
        &mut self,
        input: &ExecuteTransaction,
        tables: &Authorized<TablesByName>,
    ) -> Result<(), ApiError> {
        let transaction = match input.transaction(tables) {
            Ok(transaction) => transaction,
            Err(error) => return render_if_committed(self, input, error).await,
        };
        match transaction {
            Transaction::Reads(reads) => {
                let items = read(self, tables.allowed, reads.gets()).await?;
                input.render_read(tables, &reads, &items, &mut self.out)
            }
            Transaction::Writes(writes, request) => {
                if transaction_returns_items(&writes) {
                    wait_before_write(self).await?;
                }
                let reads_of_repeat = input.reads_of_repeat(&writes);
                let done = self.write(tables.allowed, writes, request).await;
                let done = done.map_err(|refusal| input.refusal(refusal))?;
                let outcome = self.write_outcome(tables.allowed, done, reads_of_repeat).await;
                input.render_written(tables, &outcome, &mut self.out);
                Ok(())
            }
        }
    }

    /// Executes a TransactGetItems, and returns its tables and the items in request order.
    pub async fn transact_get(&mut self, input: &TransactGetItems) -> Result<(TablesByName, Vec<GetReply>), ApiError> {
        let mut tables = transaction_tables(self, input.actions()).await?;
        let mut items = read(self, tables.allowed, input.gets(&tables)?).await;
        if items == Err(Refusal::NoSuchTable)
            && let Some(successors) = self.find_recreated_tables(&tables, input.actions()).await?
        {
            tables = successors;
            items = read(self, tables.allowed, input.gets(&tables)?).await;
        }
        Ok((tables.resource, items?))
    }

    /// Refreshes the possibly stale catalog copy, and returns the current tables if any was recreated under the same
    /// name.
    async fn find_recreated_tables<'n>(
        &mut self,
        stale: &TablesByName,
        actions: impl Iterator<Item = TableAction<'n>>,
    ) -> Result<Option<Authorized<TablesByName>>, ApiError> {
        self.refresh_catalog().await?;
        let tables = transaction_tables(self, actions).await?;
        let is_same = tables.iter().all(|(name, table)| stale.get(name).is_some_and(|stale| stale.id == table.id));
        Ok((!is_same).then_some(tables))
    }
}
