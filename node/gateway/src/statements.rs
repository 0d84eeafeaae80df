//! Handles the PartiQL operations ExecuteStatement and BatchExecuteStatement.

use crate::{
    audit::AuditTrail,
    dynamodb::OperationHandler,
    fan_out,
    items::{hit_deleted_table, submit_batch},
    reply_memory::{wait_before_write, write_returns_item},
};
use stator_catalog::TableDescription;
use stator_cluster::Consistency;
use stator_dynamodb_api::{
    ApiError,
    operation::{BatchExecuteStatement, ExecuteStatement, Execution, FoundTables},
};
use stator_partition::Refusal;

async fn find_tables(handler: &mut OperationHandler<'_>, input: &BatchExecuteStatement) -> FoundTables {
    let mut tables = FoundTables::new();
    for reference in input.references() {
        if !tables.contains_key(&reference.name) {
            let found = handler.look_up_table(reference).await;
            tables.insert(reference.name.clone(), found);
        }
    }
    tables
}

impl OperationHandler<'_> {
    pub(crate) async fn execute_statement(&mut self) -> Result<(), ApiError> {
        let input = ExecuteStatement::parse(self.body)?;
        let table = self.authorized_table(input.action()).await?;
        let done = self.execute(&input, &table).await;
        if matches!(done, Err(ApiError::ResourceNotFound(_)))
            && let Some(successor) = self.find_recreated_table(&table, input.action()).await?
        {
            self.out.clear();
            return self.execute(&input, &successor).await;
        }
        done
    }

    async fn execute(&mut self, input: &ExecuteStatement, table: &TableDescription) -> Result<(), ApiError> {
        match input.execution(table)? {
            Execution::Write(routed) => {
                let (token, mut command) = (routed.token, routed.command);
                if write_returns_item(&command) {
                    wait_before_write(self).await?;
                }
                command.set_writer(self.writer);
                AuditTrail::command(self, table.id, &command);
                let outcome =
                    self.partition_client.submit(table.id, token, command, Consistency::Strong, self.deadline).await;
                input.render_written(table, outcome, &mut self.out)
            }
            Execution::Read(mut pages) => {
                pages.set_cluster_format(self.gateway.tables.catalog().format());
                let (consistency, memory) = (input.consistency(), &self.call.reply_memory);
                fan_out::pages(self.partition_client, table, pages.paging_mut(), consistency, memory, self.deadline)
                    .await?;
                input.render_read(table, &pages, &mut self.out)
            }
        }
    }

    pub(crate) async fn batch_execute_statement(&mut self) -> Result<(), ApiError> {
        let mut input = BatchExecuteStatement::parse(self.body)?;
        let mut tables = find_tables(self, &input).await;
        input.authorize(|action| self.authorize(action));
        let (mut batch, commands) = input.commands(&tables);
        if commands.iter().any(|one| write_returns_item(&one.command)) {
            wait_before_write(self).await?;
        }
        let mut outcomes = submit_batch(self, self.with_writer(commands)).await;
        // A failed refresh does not fail the request, because other statements may have been applied.
        if hit_deleted_table(&outcomes) && self.refresh_catalog().await.is_ok() {
            tables = find_tables(self, &input).await;
            let (positions, commands) =
                input.retry_commands(&tables, &mut batch, &outcomes, |action| self.authorize(action));
            let mut retried = submit_batch(self, self.with_writer(commands)).await.into_iter();
            for position in positions {
                outcomes[position] = retried.next().unwrap_or(Err(Refusal::Overloaded));
            }
        }
        input.render(&tables, &batch, outcomes, &mut self.out)
    }
}
