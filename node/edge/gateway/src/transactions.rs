//! TransactWriteItems, TransactGetItems and ExecuteTransaction.

use crate::{
    audit::Trail,
    dynamodb::OperationHandler,
    reply_memory::{transaction_returns_items, wait_before_write},
    transaction_retries::find_committed,
};
use stator_api::{
    ApiError,
    operation::{
        ExecuteTransaction, TableAction, Tables as TablesByName, TransactGetItems, TransactWriteItems, Transaction,
        transact_write_items::Outcome,
    },
};
use stator_partition::{
    Refusal,
    items::Got,
    transactions::{PlacedGet, PlacedWrite, RequestToken, TRANSACTION_BYTES_MAX},
};
use stator_transactions::Transacted;
use std::time::Duration;

/// How long the reply to a repeated transaction waits for the read that measures its capacity.
const CAPACITY_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads items as of one moment, within the memory for replies.
async fn read(handler: &OperationHandler<'_>, gets: Vec<PlacedGet>) -> Result<Vec<Got>, Refusal> {
    let memory = &handler.call.reply_memory;
    let reserve = |bytes| memory.reserve(bytes, TRANSACTION_BYTES_MAX as usize);
    handler.gateway.coordinator.get_within(Trail::gets(handler, gets), &reserve, handler.deadline).await
}

/// Answers a request that failed with `error` before it was sent as a repeat, if an earlier attempt has committed.
async fn render_if_committed(
    handler: &mut OperationHandler<'_>,
    input: &ExecuteTransaction,
    error: ApiError,
) -> Result<(), ApiError> {
    let (tables, writes) = Box::pin(find_committed(handler, input, error)).await?;
    let outcome = handler.write_outcome(Transacted::Repeated, input.reads_of_repeat(&writes)).await;
    input.render_written(&tables, &outcome, &mut handler.out);
    Ok(())
}

impl OperationHandler<'_> {
    /// Carries out a TransactWriteItems: its tables, and what it came to.
    pub(crate) async fn transact_write(
        &mut self,
        input: &TransactWriteItems,
    ) -> Result<(TablesByName, Outcome), ApiError> {
        let tables = self.authorized_tables(input.actions()).await;
        let planned = tables.and_then(|tables| input.writes(&tables).map(|writes| (tables, writes)));
        let (mut tables, (mut writes, request)) = match planned {
            Ok(planned) => planned,
            Err(error) => {
                // Boxed, because it is rare and would enlarge the future of every request.
                let (tables, writes) = Box::pin(find_committed(self, input, error)).await?;
                let outcome = self.write_outcome(Transacted::Repeated, input.reads_of_repeat(&writes)).await;
                return Ok((tables, outcome));
            }
        };
        if transaction_returns_items(&writes) {
            wait_before_write(self).await?;
        }
        let mut done = self.write(&writes, request).await;
        if done == Err(Refusal::NoSuchTable)
            && let Some(successors) = self.find_recreated_tables(&tables, input.actions()).await?
        {
            tables = successors;
            let request;
            (writes, request) = input.writes(&tables)?;
            done = self.write(&writes, request).await;
        }
        let outcome = self.write_outcome(done?, input.reads_of_repeat(&writes)).await;
        Ok((tables, outcome))
    }

    async fn write(&self, writes: &[PlacedWrite], request: Option<RequestToken>) -> Result<Transacted, Refusal> {
        Trail::writes(self, writes);
        let mut writes = writes.to_vec();
        writes.iter_mut().for_each(|placed| placed.write.set_writer(self.writer));
        self.gateway.coordinator.write(writes, request, self.deadline).await
    }

    /// The outcome of a committed transaction. A repeat writes nothing, and reads the items for `ConsumedCapacity`.
    /// A failed read must not fail the request, so each item is then reported at the minimum cost.
    async fn write_outcome(&self, done: Transacted, reads_of_repeat: Vec<PlacedGet>) -> Outcome {
        match done {
            Transacted::Written(written) => Outcome::Written(written),
            Transacted::Repeated => {
                let count = reads_of_repeat.len();
                let deadline = self.deadline.min(self.gateway.deadline_in(CAPACITY_READ_TIMEOUT));
                let got = self.gateway.coordinator.get(reads_of_repeat, deadline).await;
                Outcome::Repeated(got.unwrap_or_else(|_| vec![Got::default(); count]))
            }
        }
    }

    pub(crate) async fn execute_transaction(&mut self) -> Result<(), ApiError> {
        let input = ExecuteTransaction::parse(self.body)?;
        let tables = self.authorized_tables(input.actions()).await;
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

    async fn execute_on(&mut self, input: &ExecuteTransaction, tables: &TablesByName) -> Result<(), ApiError> {
        let transaction = match input.transaction(tables) {
            Ok(transaction) => transaction,
            Err(error) => return render_if_committed(self, input, error).await,
        };
        match transaction {
            Transaction::Reads(reads) => {
                let got = read(self, reads.gets()).await?;
                input.render_read(tables, &reads, &got, &mut self.out)
            }
            Transaction::Writes(writes, request) => {
                if transaction_returns_items(&writes) {
                    wait_before_write(self).await?;
                }
                let done = self.write(&writes, request).await;
                let done = done.map_err(|refusal| input.refusal(refusal))?;
                let outcome = self.write_outcome(done, input.reads_of_repeat(&writes)).await;
                input.render_written(tables, &outcome, &mut self.out);
                Ok(())
            }
        }
    }

    /// Carries out a TransactGetItems: its tables, and the items in the order of the reads.
    pub(crate) async fn transact_get(
        &mut self,
        input: &TransactGetItems,
    ) -> Result<(TablesByName, Vec<Got>), ApiError> {
        let mut tables = self.authorized_tables(input.actions()).await?;
        let mut got = read(self, input.gets(&tables)?).await;
        if got == Err(Refusal::NoSuchTable)
            && let Some(successors) = self.find_recreated_tables(&tables, input.actions()).await?
        {
            tables = successors;
            got = read(self, input.gets(&tables)?).await;
        }
        Ok((tables, got?))
    }

    /// The tables that now have these names, if one of them was deleted and made again: this node's copy of the catalog may be old.
    async fn find_recreated_tables<'n>(
        &mut self,
        gone: &TablesByName,
        actions: impl Iterator<Item = TableAction<'n>>,
    ) -> Result<Option<TablesByName>, ApiError> {
        self.refresh_catalog().await?;
        let tables = self.authorized_tables(actions).await?;
        let is_same = tables.iter().all(|(name, table)| gone.get(name).is_some_and(|gone| gone.id == table.id));
        Ok((!is_same).then_some(tables))
    }
}
