//! Injects the faults of the node's rules into item operations (`docs/design/faults.md`).
//!
//! While the node has a rule, a request gets a [`FaultyClient`] once it is authorized for its tables. That client hits
//! single commands. The functions here hit what is more than a command: a request, a page and a transaction.

mod client;
mod stale_reads;

pub(super) use client::FaultyClient;

use super::{AuthorizedTable, OperationHandler, fan_out};
use futures::future::join_all;
use stator_catalog::TableDescription;
use stator_commands::{
    Refusal,
    transactions::{CancellationReason, CancellationReasons, LocatedGet, LocatedWrite, RequestToken, TransactionWrite},
};
use stator_dynamodb_model::api::{
    ApiError,
    operation::{KeyReads, Paging, ReadConsistency},
};
use stator_faults_service::{Choice, Kind};
use stator_gateway::Allowed;
use stator_item::TableId;
use std::sync::Arc;

/// The most items in a short page.
const SHORT_PAGE_ITEMS_MAX: u64 = 3;

/// Returns the request's client, if rules may hit the request and it is authorized.
pub(super) fn client<'a>(handler: &OperationHandler<'a>) -> Option<&'a FaultyClient> {
    handler.faults?.get().map(|client| &**client)
}

/// Gives the request its [`FaultyClient`], and injects latency and internal errors. A second call has no effect.
pub(super) async fn admit(
    handler: &mut OperationHandler<'_>,
    allowed: Allowed,
    tables: Vec<Arc<TableDescription>>,
) -> Result<(), ApiError> {
    let (Some(slot), Some(faults)) = (handler.faults.filter(|slot| slot.get().is_none()), &handler.service.faults)
    else {
        return Ok(());
    };
    let client = slot.get_or_init(|| Box::new(FaultyClient::new(handler, allowed, faults.clone(), tables)));
    if let Some(choice) = client.choose(Kind::Latency) {
        faults.wait(choice, handler.call.id.as_str()).await;
        handler.deadline = handler.gateway.request_deadline();
    }
    if client.inject(Kind::InternalError) { Err(ApiError::internal()) } else { Ok(()) }
}

/// Returns the choice to end a page early, with the most items to read and whether the page should be empty.
fn page_choice(client: &FaultyClient) -> Option<(&Choice, u64, bool)> {
    let short = || client.choose(Kind::ShortPage).map(|it| (it, 1 + it.random % SHORT_PAGE_ITEMS_MAX, false));
    client.choose(Kind::EmptyPage).map(|choice| (choice, 1, true)).or_else(short)
}

/// Reads a page like [`fan_out::pages`], and ends it early if a rule says so.
pub(super) async fn pages(
    handler: &OperationHandler<'_>,
    table: &AuthorizedTable,
    paging: &mut Paging,
    read: ReadConsistency,
) -> Result<(), ApiError> {
    // The commands for a page that another cluster serves do not pass the request's client.
    if let Some(refusal) = client(handler).and_then(|client| client.refusal(paging.table_id(table), false)) {
        return Err(refusal.into());
    }
    let shortened = client(handler).and_then(|client| {
        let (choice, items_max, is_empty) = page_choice(client)?;
        let start = paging.next_position().filter(|_| is_empty).map(|start| start.token());
        (paging.shorten(items_max) || is_empty).then_some((client, choice, start))
    });
    let (client, memory) = (handler.client(table.allowed), &handler.call.reply_memory);
    fan_out::pages(client, table, paging, read, memory, handler.deadline).await?;
    if let Some((client, choice, start)) = shortened.filter(|_| paging.has_next_page()) {
        start.into_iter().for_each(|start| paging.end_before_only_item(table, start));
        client.record(choice);
    }
    Ok(())
}

/// Like [`pages`], for a SELECT by keys.
pub(super) async fn key_reads(
    handler: &OperationHandler<'_>,
    allowed: Allowed,
    reads: &mut KeyReads<'_>,
    read: ReadConsistency,
) -> Result<(), ApiError> {
    let shortened = client(handler).and_then(|client| {
        let (choice, items_max, _) = page_choice(client)?;
        reads.shorten(items_max).then_some((client, choice))
    });
    fan_out::key_reads(handler.client(allowed), reads, read, &handler.call.reply_memory, handler.deadline).await?;
    if let Some((client, choice)) = shortened.filter(|_| reads.has_next_page()) {
        client.record(choice);
    }
    Ok(())
}

/// Returns the choice to cancel a transaction whose items are in `tables`, with the reason for each item.
fn cancellation<'c>(client: &'c FaultyClient, tables: &[TableId]) -> Option<(&'c Choice, CancellationReasons)> {
    let throttling = client.choose(Kind::Throttling).map(|choice| (choice, true));
    let (choice, is_throttled) = throttling.or_else(|| Some((client.choose(Kind::Conflict)?, false)))?;
    let selected = |(index, id): (usize, &TableId)| Some((index, client.selected_table(choice, *id)?));
    let selected: Vec<_> = tables.iter().enumerate().filter_map(selected).collect();
    let (index, table) = *selected.get((choice.random as usize).checked_rem(selected.len())?)?;
    let mut reasons = vec![None; tables.len()];
    reasons[index] = Some(if is_throttled {
        CancellationReason::of_throttled(&client::throttled(table, table.id, true))
    } else {
        CancellationReason::Conflict
    });
    Some((choice, reasons))
}

/// Cancels a read transaction if a rule says so.
pub(super) fn before_reads(handler: &OperationHandler<'_>, gets: &[LocatedGet]) -> Result<(), Refusal> {
    let Some(client) = client(handler) else { return Ok(()) };
    let tables: Vec<TableId> = gets.iter().map(|get| get.location.table).collect();
    let Some((choice, reasons)) = cancellation(client, &tables) else { return Ok(()) };
    client.record(choice);
    Err(Refusal::Cancelled(reasons))
}

/// Cancels a write transaction if a rule says so, and otherwise prepares stale reads of its items.
pub(super) async fn before_writes(
    handler: &OperationHandler<'_>,
    allowed: Allowed,
    writes: &[LocatedWrite],
    request: Option<&RequestToken>,
) -> Result<(), Refusal> {
    let Some(client) = client(handler) else { return Ok(()) };
    let tables: Vec<TableId> = writes.iter().map(|write| write.location.table).collect();
    if let Some((choice, reasons)) = cancellation(client, &tables) {
        // The retry of a committed transaction must succeed, because a cancellation says that nothing was written.
        let committed = match request.zip(writes.first()) {
            Some((token, first)) => {
                handler.service.coordinator.get(allowed).has_committed(first, token.clone(), handler.deadline).await
            }
            None => Ok(false),
        };
        if committed == Ok(false) {
            client.record(choice);
            return Err(Refusal::Cancelled(reasons));
        }
    }
    let changes = writes.iter().filter(|placed| !matches!(placed.write, TransactionWrite::Check(_)));
    join_all(changes.map(|it| client.before_write(it.location.table, it.write.key(), handler.deadline))).await;
    Ok(())
}
