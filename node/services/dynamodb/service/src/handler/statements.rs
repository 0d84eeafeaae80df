//! Handles the PartiQL operations ExecuteStatement and BatchExecuteStatement.

use super::{
    AuthorizedTable, OperationHandler, audit, faults,
    items::{hit_deleted_table, submit_batch},
    overdraft::{wait_before_write, write_returns_item},
};
use stator_cluster::Consistency;
use stator_commands::Refusal;
use stator_dynamodb_model::api::{
    ApiError,
    operation::{BatchExecuteStatement, ExecuteStatement, Execution, FoundTables, SelectReads, TableAction},
};
use stator_gateway::Allowed;

async fn find_tables(handler: &mut OperationHandler<'_>, input: &BatchExecuteStatement) -> FoundTables {
    let mut tables = FoundTables::new();
    for reference in input.references() {
        if !tables.contains_key(&reference.name) {
            let found = handler.look_up_table(reference).await;
            let found = found.and_then(|table| table.ok_or_else(ApiError::no_such_table));
            tables.insert(reference.name.clone(), found);
        }
    }
    tables
}

fn authorize(
    handler: &OperationHandler<'_>,
    tables: &FoundTables,
    action: TableAction<'_>,
) -> Result<Allowed, ApiError> {
    handler.authorize(action, tables.get(&action.table.name).and_then(|found| found.as_deref().ok()))
}

pub(super) async fn execute_statement(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let input = ExecuteStatement::parse(handler.body)?;
    let table = handler.authorized_table(input.action()).await?;
    let done = execute(handler, &input, &table).await;
    if matches!(done, Err(ApiError::ResourceNotFound(_)))
        && let Some(successor) = handler.find_recreated_table(&table, input.action()).await?
    {
        handler.out.clear();
        return execute(handler, &input, &successor).await;
    }
    done
}

async fn execute(
    handler: &mut OperationHandler<'_>,
    input: &ExecuteStatement<'_>,
    table: &AuthorizedTable,
) -> Result<(), ApiError> {
    let client = handler.client(table.allowed);
    match input.execution(table)? {
        Execution::Write(routed) => {
            handler.call.classify(true);
            let (position, mut command) = (routed.position, routed.command);
            if write_returns_item(&command) {
                wait_before_write(handler).await?;
            }
            command.set_writer(handler.writer);
            audit::command(handler, table.id, &command);
            let outcome = client.submit(table.id, position, command, Consistency::Strong, handler.deadline).await;
            input.render_written(table, outcome, &mut handler.out)
        }
        Execution::Read(mut pages) => {
            handler.call.classify(false);
            let read = input.consistency();
            match pages.reads_mut() {
                SelectReads::Scan(paging) => faults::pages(handler, table, paging, read).await?,
                SelectReads::Keys(reads) => faults::key_reads(handler, table.allowed, reads, read).await?,
            }
            input.render_read(table, &pages, &mut handler.out)
        }
    }
}

pub(super) async fn batch_execute_statement(handler: &mut OperationHandler<'_>) -> Result<(), ApiError> {
    let mut input = BatchExecuteStatement::parse(handler.body)?;
    let mut tables = find_tables(handler, &input).await;
    let mut allowed = None;
    input.authorize(|action| authorize(handler, &tables, action).map(|proof| allowed = Some(proof)));
    let (mut batch, commands) = input.commands(&tables);
    handler.call.classify(commands.iter().any(|one| one.command.is_write()));
    let Some(allowed) = allowed else {
        // Each statement is invalid or denied, so the request accesses nothing.
        handler.call.skip_authorization()?;
        return input.render(&tables, &batch, Vec::new(), &mut handler.out);
    };
    if handler.faults.is_some() {
        Box::pin(faults::admit(handler, allowed, tables.values().flatten().cloned().collect())).await?;
    }
    if commands.iter().any(|one| write_returns_item(&one.command)) {
        wait_before_write(handler).await?;
    }
    let mut outcomes = submit_batch(handler, allowed, handler.with_writer(commands)).await;
    // Do not fail the request if refreshing the local catalog copy fails, because other statements of the batch may
    // already have been applied.
    if hit_deleted_table(&outcomes) && handler.refresh_catalog().await.is_ok() {
        tables = find_tables(handler, &input).await;
        let (positions, commands) = input
            .retry_commands(&tables, &mut batch, &outcomes, |action| authorize(handler, &tables, action).map(drop));
        let mut retried = submit_batch(handler, allowed, handler.with_writer(commands)).await.into_iter();
        for position in positions {
            outcomes[position] = retried.next().unwrap_or(Err(Refusal::Overloaded));
        }
    }
    input.render(&tables, &batch, outcomes, &mut handler.out)
}
