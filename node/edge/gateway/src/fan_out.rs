//! Requests that need several commands: batches, pages of a query or scan, searches, counts of items.

use crate::reply_memory::{PAGE_BYTES_MAX, ReplyMemory};
use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::join_all,
    stream::{self, FuturesUnordered},
};
use stator_api::{
    ApiError,
    operation::{BatchCommand, Paging, ReadConsistency, Searching},
};
use stator_catalog::{TableDescription, TokenRange};
use stator_cluster::{Consistency, Deadline, Door};
use stator_item::{NodeId, TableId, Token, size::ITEM_BYTES_MAX};
use stator_partition::{
    Ask, Refusal, Reply,
    admission::CheckCapacity,
    items::{Count, IndexCount, Page},
};
use std::collections::{BTreeMap, BTreeSet};

/// Commands of one batch that are under way at once.
const BATCH_CONCURRENT_MAX: usize = 25;
/// A batch reads no further items once it has read more than this: they would not fit into the reply.
const BATCH_BYTES_MAX: u64 = 16 << 20;
/// Partitions that are counted at once.
const COUNT_CONCURRENT_MAX: usize = 16;
/// Partitions that one search looks into at once.
const SEARCH_CONCURRENT_MAX: usize = 16;
/// How many partitions a Query or Scan looks ahead to find the nodes that must admit it.
const ADMISSION_PARTITIONS_MAX: usize = 128;

pub(crate) fn consistency(read: ReadConsistency) -> Consistency {
    match read {
        ReadConsistency::Strong => Consistency::Strong,
        ReadConsistency::Eventual => Consistency::Eventual,
    }
}

/// Outcomes in the order of the commands. The last ones are missing if more than [`BATCH_BYTES_MAX`] was read.
pub(crate) async fn batch(
    door: &dyn Door,
    commands: Vec<BatchCommand>,
    memory: &ReplyMemory<'_>,
    deadline: Deadline,
) -> Vec<Result<Reply, Refusal>> {
    let mut outcomes = Vec::with_capacity(commands.len());
    let bytes_max = (commands.len() * ITEM_BYTES_MAX).min(BATCH_BYTES_MAX as usize);
    let is_repeatable = commands.iter().all(|one| !one.command.is_write());
    if let Some(first) = commands.first().filter(|_| is_repeatable)
        && let Err(refusal) = memory.reserve_for_batch(first.table, commands.len(), bytes_max)
    {
        return vec![Err(refusal)];
    }
    let mut running = stream::iter(commands)
        .map(|BatchCommand { table, token, consistency: read, command }| async move {
            if memory.is_short() {
                return Err(Refusal::Overloaded);
            }
            // Reserve here and not in the loop below, which sees an item only after all items before it.
            let outcome = door.submit(table, token, command, consistency(read), deadline).await;
            if is_repeatable { memory.admit_to_batch(table, outcome, bytes_max) } else { outcome }
        })
        .buffered(BATCH_CONCURRENT_MAX);
    let mut read_bytes = 0;
    while let Some(outcome) = running.next().await {
        if memory.is_short() {
            return vec![Err(Refusal::Overloaded)];
        }
        if let Ok(Reply::Got(got)) = &outcome {
            read_bytes += got.read_bytes;
        }
        outcomes.push(outcome);
        if read_bytes > BATCH_BYTES_MAX {
            break;
        }
    }
    outcomes
}

/// Asks one partition after the other until the page is complete.
pub(crate) async fn pages(
    door: &dyn Door,
    table: &TableDescription,
    paging: &mut Paging,
    read: ReadConsistency,
    memory: &ReplyMemory<'_>,
    deadline: Deadline,
) -> Result<(), ApiError> {
    let table_id = paging.table_id(table);
    let mut admitted_by = admit_pages(door, table_id, paging, consistency(read), deadline).await?;
    while let Some(token) = paging.next_token() {
        // Unknown while a table is new to this node, and once it is deleted.
        let tokens = door.partition_tokens(table_id, token).ok_or_else(ApiError::unavailable)?;
        let mut page = paging.page(tokens);
        // A node that has not admitted the request yet does so with this command.
        if let Some(nodes) = &mut admitted_by
            && let Some(node) = door.admitting_node(table_id, token)
            && !nodes.insert(node)
        {
            page = page.into_admitted_page(paging.read_bytes());
        }
        let outcome = door.submit(table_id, token, page, consistency(read), deadline).await;
        paging.absorb(tokens, Page::answered(memory.admit(outcome, PAGE_BYTES_MAX))?);
    }
    Ok(())
}

/// Checks the capacity on each node that a Query or Scan may reach, except the first, which checks it with the first
/// command. Returns the checked nodes, or `None` if each command has to be admitted separately.
///
/// Fails only if a node throttles the request. Other errors are ignored, because the page may end before that node.
async fn admit_pages(
    door: &dyn Door,
    table_id: TableId,
    paging: &Paging,
    read: Consistency,
    deadline: Deadline,
) -> Result<Option<BTreeSet<NodeId>>, Refusal> {
    let first = paging.next_token().and_then(|token| door.admitting_node(table_id, token));
    let Some(first) = first.filter(|_| !door.caches_pages(table_id, read)) else { return Ok(None) };
    let (mut nodes, mut checks) = (BTreeSet::new(), Vec::new());
    for token in partition_starts(door, table_id, paging.remaining_tokens()) {
        if door.admitting_node(table_id, token).is_some_and(|node| node != first && nodes.insert(node)) {
            checks.push(door.submit(table_id, token, CheckCapacity.into(), Consistency::Eventual, deadline));
        }
    }
    for outcome in join_all(checks).await {
        if let Err(throttled @ Refusal::Throttled(_)) = outcome {
            return Err(throttled);
        }
    }
    Ok(Some(nodes))
}

/// For each range, its first token in each partition that it overlaps. At most [`ADMISSION_PARTITIONS_MAX`].
fn partition_starts(door: &dyn Door, table_id: TableId, ranges: Vec<TokenRange>) -> Vec<Token> {
    let of_range = |range: TokenRange| {
        std::iter::successors(Some(range.first), move |token| {
            let last = door.partition_tokens(table_id, *token)?.last;
            (last < range.last).then(|| Token(last.0 + 1))
        })
    };
    ranges.into_iter().flat_map(of_range).take(ADMISSION_PARTITIONS_MAX).collect()
}

/// Searches all partitions of an index that may have results, several at once.
pub(crate) async fn search(
    door: &dyn Door,
    searching: &mut Searching,
    memory: &ReplyMemory<'_>,
    deadline: Deadline,
) -> Result<(), ApiError> {
    let index_id = searching.index_id();
    let mut waiting: Vec<(TokenRange, Option<Bytes>)> = match searching.token() {
        Some(token) => door.partition_tokens(index_id, token).into_iter().map(|tokens| (tokens, None)).collect(),
        None => partitions(door, index_id).map(|tokens| (tokens, None)).collect(),
    };
    if waiting.is_empty() {
        return Err(ApiError::unavailable());
    }
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < SEARCH_CONCURRENT_MAX
            && let Some((tokens, after)) = waiting.pop()
        {
            let token = searching.token().unwrap_or(tokens.first);
            let stretch =
                door.submit(index_id, token, searching.stretch(tokens, after), Consistency::Eventual, deadline);
            running.push(stretch.map(move |outcome| (tokens, memory.admit(outcome, PAGE_BYTES_MAX))));
        }
        let Some((tokens, outcome)) = running.next().await else { return Ok(()) };
        if let Some(last) = searching.absorb(outcome?)? {
            waiting.push((tokens, Some(last)));
        }
    }
}

/// Items and bytes of a table and its indexes.
#[derive(Default)]
pub(crate) struct Counts {
    /// Of the table and its local indexes.
    pub items: Vec<IndexCount>,
    pub global: BTreeMap<TableId, IndexCount>,
}

/// Counts a table and all of its indexes.
pub(crate) async fn counts(door: &dyn Door, table: &TableDescription, deadline: Deadline) -> Counts {
    let items = counts_of(door, table.id, deadline).await;
    let mut global = BTreeMap::new();
    for index in table.global_indexes.iter().filter(|index| index.is_fed()) {
        let counted = counts_of(door, index.id, deadline).await;
        global.extend(counted.into_iter().map(|count| (index.id, count)));
    }
    Counts { items, global }
}

/// Items and bytes of a table or global index. Partitions that do not answer are left out, as DynamoDB's counts are approximate, too.
pub(crate) async fn counts_of(door: &dyn Door, table_id: TableId, deadline: Deadline) -> Vec<IndexCount> {
    let count = |tokens: TokenRange| door.ask((table_id, tokens.first), Count, Consistency::Eventual, deadline);
    let mut running = stream::iter(partitions(door, table_id)).map(count).buffer_unordered(COUNT_CONCURRENT_MAX);
    let mut sums = BTreeMap::new();
    while let Some(outcome) = running.next().await {
        for count in outcome.into_iter().flatten() {
            let sum = sums.entry(count.index).or_insert(IndexCount { index: count.index, ..IndexCount::default() });
            sum.items += count.items;
            sum.bytes += count.bytes;
        }
    }
    sums.into_values().collect()
}

/// The tokens of each partition of a table or global index.
pub(crate) fn partitions(door: &dyn Door, table_id: TableId) -> impl Iterator<Item = TokenRange> {
    let mut next = Some(TokenRange::ALL.first);
    std::iter::from_fn(move || {
        let tokens = door.partition_tokens(table_id, next?)?;
        next = tokens.last.0.checked_add(1).map(Token);
        Some(tokens)
    })
}
