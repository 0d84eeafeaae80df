//! Injects the faults of the node's rules into item operations (`docs/design/faults.md`).
//!
//! While the node has a rule, a request gets a [`FaultyClient`] once it is authorized for its tables. That client hits
//! single commands. The functions here hit what is more than a command: a request, a page and a transaction.

mod client;
mod stale_reads;

pub(super) use client::FaultyClient;

use super::{AuthorizedTable, OperationHandler, fan_out};
use futures::future::join_all;
use stator_aws::memory;
use stator_catalog::TableDescription;
use stator_cluster::Deadline;
use stator_commands::{
    Refusal,
    transactions::{CancellationReason, LocatedGet, LocatedWrite, RequestToken, TransactionWrite},
};
use stator_dynamodb_model::api::{
    ApiError,
    operation::{KeyReads, Paging, ReadConsistency},
};
use stator_faults_service::{Choice, Kind};
use stator_gateway::Allowed;
use stator_item::TableId;
use stator_transactions::{Coordinator, WriteOutcome};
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
    if let Some(choice) = client.choose(Kind::Latency).filter(|_| !handler.is_over_budget) {
        faults
            .delay_request(choice, handler.call.id.as_str(), handler.body.len() + memory::of_json(handler.body))
            .await;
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

/// Returns the choice to cancel a transaction whose items are in `tables`, with the index and the reason of the item
/// that fails.
fn cancellation(
    client: &FaultyClient,
    tables: impl Iterator<Item = TableId>,
) -> Option<(&Choice, usize, CancellationReason)> {
    let throttling = client.choose(Kind::Throttling).map(|choice| (choice, true));
    let (choice, is_throttled) = throttling.or_else(|| Some((client.choose(Kind::Conflict)?, false)))?;
    let selected = |(index, id)| Some((index, client.selected_table(choice, id)?));
    let selected: Vec<_> = tables.enumerate().filter_map(selected).collect();
    let (index, table) = *selected.get((choice.random as usize).checked_rem(selected.len())?)?;
    let throttled = || CancellationReason::of_throttled(&client::throttled(table, table.id, true));
    Some((choice, index, if is_throttled { throttled() } else { CancellationReason::Conflict }))
}

/// Cancels a read transaction if a rule says so.
pub(super) fn before_reads(handler: &OperationHandler<'_>, gets: &[LocatedGet]) -> Result<(), Refusal> {
    let Some(client) = client(handler) else { return Ok(()) };
    let Some((choice, index, reason)) = cancellation(client, gets.iter().map(|get| get.location.table)) else {
        return Ok(());
    };
    client.record(choice);
    Err(Refusal::Cancelled((0..gets.len()).map(|at| (at == index).then(|| reason.clone())).collect()))
}

/// Runs a write transaction, and cancels it if a rule says so.
///
/// To cancel it, one write is replaced by a condition that always fails. The coordinator then treats the request token
/// as always: the retry of a committed transaction succeeds, and another request with the token is rejected.
pub(super) async fn write(
    (client, coordinator): (&FaultyClient, &Coordinator),
    mut writes: Vec<LocatedWrite>,
    request: Option<RequestToken>,
    deadline: Deadline,
) -> Result<WriteOutcome, Refusal> {
    let Some((choice, index, reason)) = cancellation(client, writes.iter().map(|write| write.location.table)) else {
        let changes = writes.iter().filter(|placed| !matches!(placed.write, TransactionWrite::Check(_)));
        join_all(changes.map(|it| client.before_write(it.location.table, it.write.key(), deadline))).await;
        return coordinator.write(writes, request, deadline).await;
    };
    writes[index].write = writes[index].failing_check();
    let mut outcome = coordinator.write(writes, request, deadline).await;
    if let Err(Refusal::Cancelled(reasons)) = &mut outcome
        && let Some(failed) = reasons.get_mut(index)
    {
        *failed = Some(reason);
        client.record(choice);
    }
    outcome
}
