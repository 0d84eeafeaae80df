//! Executes requests that need several partition commands: batches, pages of a Query, Scan or SELECT, vector searches
//! and item counts.
//!
//! A command about one key is routed by its position, and follows splits and merges by itself. So does a Query, whose
//! partition says where it continues. A command about a span is addressed to a partition's id. If that partition has
//! retired, the span is divided among its successors.

use bytes::Bytes;
use futures::{
    StreamExt,
    future::join_all,
    stream::{self, FuturesUnordered},
};
use stator_catalog::{KeySpan, PartitionDescription, TableDescription};
use stator_cluster::{Consistency, Deadline, PartitionClient, SubmitOptions};
use stator_commands::{
    Ask, Command, Refusal, Reply,
    admission::CheckCapacity,
    items::{Count, IndexCount, Page},
};
use stator_dynamodb_model::api::{
    ApiError,
    operation::{BatchCommand, KeyReads, Paging, ReadConsistency, RoutedCommand, SCAN_PARTITIONS_MAX, VectorSearch},
};
use stator_gateway::{PAGE_BYTES_MAX, ReplyMemory};
use stator_item::{KeyPosition, NodeId, TableId, Token, size::ITEM_BYTES_MAX};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of commands that one batch runs concurrently.
const BATCH_CONCURRENT_MAX: usize = 25;
/// A batch stops reading after this many bytes, because further items would not fit in the reply.
const BATCH_BYTES_MAX: u64 = 16 << 20;
/// Maximum number of partitions whose items are counted concurrently.
const COUNT_CONCURRENT_MAX: usize = 16;
/// Maximum number of attempts to count all partitions of a table without meeting one that has retired.
const COUNT_ROUNDS_MAX: usize = 3;
/// Maximum number of partitions that one vector search queries concurrently.
const SEARCH_CONCURRENT_MAX: usize = 16;

pub(crate) fn consistency(read: ReadConsistency) -> Consistency {
    match read {
        ReadConsistency::Strong => Consistency::Strong,
        ReadConsistency::Eventual => Consistency::Eventual,
    }
}

/// Runs a batch of commands and returns their outcomes in order. Once more than [`BATCH_BYTES_MAX`] was read, the
/// outcomes of the remaining commands are omitted.
pub(crate) async fn batch(
    client: &dyn PartitionClient,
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
        .map(|BatchCommand { table, position, consistency: read, command }| async move {
            if memory.is_exhausted() {
                return Err(Refusal::Overloaded);
            }
            // Reserve reply memory as soon as each item arrives, and not in the loop below, which sees an item only
            // after all earlier items have arrived.
            let outcome = client.submit(table, position, command, consistency(read), deadline).await;
            if is_repeatable { memory.admit_to_batch(table, outcome, bytes_max) } else { outcome }
        })
        .buffered(BATCH_CONCURRENT_MAX);
    let mut read_bytes = 0;
    while let Some(outcome) = running.next().await {
        if memory.is_exhausted() {
            return vec![Err(Refusal::Overloaded)];
        }
        if let Ok(Reply::Get(result)) = &outcome {
            read_bytes += result.read_bytes;
        }
        outcomes.push(outcome);
        if read_bytes > BATCH_BYTES_MAX {
            break;
        }
    }
    outcomes
}

/// Reads from one partition after another until the Query or Scan page is complete.
pub(crate) async fn pages(
    client: &dyn PartitionClient,
    table: &TableDescription,
    paging: &mut Paging,
    read: ReadConsistency,
    memory: &ReplyMemory<'_>,
    deadline: Deadline,
) -> Result<(), ApiError> {
    let table_id = paging.table_id(table);
    let other_cluster = client.for_pages(table_id, consistency(read));
    let client = other_cluster.as_deref().unwrap_or(client);
    // A Query seldom reaches a second partition, so the nodes of those admit it only when it does.
    let scanned = paging.remaining_span().into_iter().flat_map(|span| partitions(client, table_id, span).skip(1));
    let starts = paging.next_position().into_iter().chain(scanned.map(|partition| partition.span.first));
    let starts = starts.take(SCAN_PARTITIONS_MAX);
    let mut admitted_by = admit_pages(client, table_id, starts, consistency(read), deadline).await?;
    while let Some(position) = paging.next_position() {
        // The partition is unknown if this node has not yet learned about the table, or if the table was deleted.
        let partition = client.partition_of(table_id, position).ok_or_else(ApiError::unavailable)?;
        let mut page = paging.page(partition.span);
        if is_admitted(client, (table_id, position), &mut admitted_by) {
            page = page.into_admitted_page(paging.read_bytes());
        }
        let follow = paging.remaining_span().is_none().then_some(position);
        match read_range(client, &partition, follow, page, consistency(read), deadline).await {
            Err(Refusal::Retired { .. }) if is_replaced(client, &partition) => {}
            outcome => {
                paging.absorb(partition.span, Page::parse_outcome(memory.admit(outcome, PAGE_BYTES_MAX))?);
                paging.limit_partitions(table);
            }
        }
    }
    Ok(())
}

/// Sends a command that reads a part of `partition`. If that has retired, the command goes to the owner of `follow`, or
/// else fails with `Retired`.
async fn read_range(
    client: &dyn PartitionClient,
    partition: &PartitionDescription,
    follow: Option<KeyPosition>,
    command: Command,
    consistency: Consistency,
    deadline: Deadline,
) -> Result<Reply, Refusal> {
    if let Some(position) = follow {
        return client.submit(partition.table, position, command, consistency, deadline).await;
    }
    client.submit_to(partition.id, command, SubmitOptions { consistency, ..SubmitOptions::strong(deadline) }).await
}

/// Returns whether this node no longer routes commands to `partition`.
fn is_replaced(client: &dyn PartitionClient, partition: &PartitionDescription) -> bool {
    client.partition_of(partition.table, partition.span.first).is_none_or(|now| now.id != partition.id)
}

/// Reads the keys and key ranges of a SELECT until its page is complete.
pub(crate) async fn key_reads(
    client: &dyn PartitionClient,
    reads: &mut KeyReads<'_>,
    read: ReadConsistency,
    memory: &ReplyMemory<'_>,
    deadline: Deadline,
) -> Result<(), ApiError> {
    let (table_id, mut admitted_by) = (reads.table_id(), None);
    if reads.remaining_count() > 1 {
        admitted_by = admit_pages(client, table_id, reads.remaining_positions(), consistency(read), deadline).await?;
    }
    while !reads.is_complete() {
        // A `Get` is always throttled on its own. So a request that is admitted as a whole reads its keys as pages.
        let gets = if admitted_by.is_none() { reads.gets(memory.expected_item_bytes(table_id)) } else { Vec::new() };
        if !gets.is_empty() {
            reads.absorb_gets(batch(client, gets, memory, deadline).await)?;
            continue;
        }
        let RoutedCommand { position, mut command } = reads.page()?;
        if is_admitted(client, (table_id, position), &mut admitted_by) {
            command = command.into_admitted_page(reads.range_bytes());
        }
        let outcome = client.submit(table_id, position, command, consistency(read), deadline).await;
        reads.absorb_page(Page::parse_outcome(memory.admit(outcome, PAGE_BYTES_MAX))?);
    }
    Ok(())
}

/// Returns whether the node that serves `position` has already admitted the request. Otherwise that node decides when
/// it gets the next command, and is added to `admitted_by`, because each node decides only once per request.
fn is_admitted(
    client: &dyn PartitionClient,
    (table_id, position): (TableId, KeyPosition),
    admitted_by: &mut Option<BTreeSet<NodeId>>,
) -> bool {
    admitted_by
        .as_mut()
        .is_some_and(|nodes| client.admitting_node(table_id, position).is_some_and(|it| !nodes.insert(it)))
}

/// Checks throughput capacity in advance on each node that serves one of the `positions` that a
/// request may read. The node of the first is skipped, because it checks when it gets the first command. Returns
/// the checked nodes, or `None` if each command needs its own capacity check.
///
/// Fails only if a node throttles the request. Other errors are ignored, because the page may end before that node.
async fn admit_pages(
    client: &dyn PartitionClient,
    table_id: TableId,
    mut positions: impl Iterator<Item = KeyPosition>,
    read: Consistency,
    deadline: Deadline,
) -> Result<Option<BTreeSet<NodeId>>, Refusal> {
    let first = positions.next().and_then(|position| client.admitting_node(table_id, position));
    let Some(first) = first.filter(|_| !client.caches_pages(table_id, read)) else { return Ok(None) };
    let (mut nodes, mut checks) = (BTreeSet::new(), Vec::new());
    for position in positions {
        if client.admitting_node(table_id, position).is_some_and(|node| node != first && nodes.insert(node)) {
            checks.push(client.submit(table_id, position, CheckCapacity.into(), Consistency::Eventual, deadline));
        }
    }
    for outcome in join_all(checks).await {
        if let Err(throttled @ Refusal::Throttled(_)) = outcome {
            return Err(throttled);
        }
    }
    Ok(Some(nodes))
}

/// Runs a vector search concurrently on all index partitions that may have results.
pub(crate) async fn search(
    client: &dyn PartitionClient,
    vector_search: &mut VectorSearch,
    memory: &ReplyMemory<'_>,
    deadline: Deadline,
) -> Result<(), ApiError> {
    let index_id = vector_search.index_id();
    // Divides a range among its partitions. The search resumes after the row key `after` in all of them, because row
    // keys are ordered by position.
    let divide = |range: KeySpan, after: Option<Bytes>| {
        // A piece starts after the previous one, which overlaps it if they have merged in between.
        let mut first = range.first;
        let pieces = partitions(client, index_id, range).filter_map(|partition| {
            let piece = KeySpan { first, ..range }.intersection(&partition.span)?;
            first = piece.last.next().unwrap_or(piece.last);
            Some((piece, partition, after.clone()))
        });
        Some(pieces.collect::<Vec<_>>()).filter(|pieces| !pieces.is_empty()).ok_or_else(ApiError::unavailable)
    };
    let token = vector_search.token();
    let range = token.map_or(KeySpan::ALL, |token| KeySpan::of_tokens(token, token));
    let mut waiting = divide(range, None)?;
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < SEARCH_CONCURRENT_MAX
            && let Some((range, partition, after)) = waiting.pop()
        {
            let page = vector_search.page(range, after.clone());
            running.push(async move {
                let outcome =
                    read_range(client, &partition, token.map(Token::start), page, Consistency::Eventual, deadline)
                        .await;
                (range, partition, after, memory.admit(outcome, PAGE_BYTES_MAX))
            });
        }
        let Some((range, partition, after, outcome)) = running.next().await else { return Ok(()) };
        match outcome {
            Err(Refusal::Retired { .. }) if is_replaced(client, &partition) => waiting.extend(divide(range, after)?),
            outcome => waiting.extend(vector_search.absorb(outcome?)?.map(|last| (range, partition, Some(last)))),
        }
    }
}

/// Item counts and sizes of a table and its indexes.
#[derive(Default)]
pub(crate) struct Counts {
    /// The counts of the table and its local secondary indexes.
    pub items: Vec<IndexCount>,
    pub global: BTreeMap<TableId, IndexCount>,
}

/// Counts the items of a table and of all its indexes.
pub(crate) async fn counts(client: &dyn PartitionClient, table: &TableDescription, deadline: Deadline) -> Counts {
    let items = counts_of(client, table.id, deadline).await;
    let mut global = BTreeMap::new();
    for index in table.global_indexes.iter().filter(|index| index.is_maintained()) {
        let counted = counts_of(client, index.id, deadline).await;
        global.extend(counted.into_iter().map(|count| (index.id, count)));
    }
    Counts { items, global }
}

/// Counts the items and bytes of a table or global index. Partitions that do not answer are skipped, since DynamoDB's
/// counts are also approximate.
pub async fn counts_of(client: &dyn PartitionClient, table_id: TableId, deadline: Deadline) -> Vec<IndexCount> {
    let count = |partition: Arc<PartitionDescription>| async move {
        let options = SubmitOptions { consistency: Consistency::Eventual, ..SubmitOptions::strong(deadline) };
        Count::parse_outcome(client.submit_to(partition.id, Count.into(), options).await)
    };
    let mut sums = BTreeMap::new();
    // Start again if a partition has retired, because the successor of a merge also has the items of its other source.
    for _ in 0..COUNT_ROUNDS_MAX {
        sums.clear();
        let counts: Vec<_> = partitions(client, table_id, KeySpan::ALL).map(count).collect();
        let (mut running, mut is_complete) = (stream::iter(counts).buffer_unordered(COUNT_CONCURRENT_MAX), true);
        while let Some(outcome) = running.next().await {
            is_complete &= !matches!(outcome, Err(Refusal::Retired { .. }));
            for count in outcome.into_iter().flatten() {
                let sum = sums.entry(count.index).or_insert(IndexCount { index: count.index, ..IndexCount::default() });
                sum.items += count.items;
                sum.bytes += count.bytes;
            }
        }
        if is_complete {
            break;
        }
    }
    sums.into_values().collect()
}

/// Returns the partitions of a table or global index that own a part of `range`, in key order.
pub(crate) fn partitions(
    client: &dyn PartitionClient,
    table_id: TableId,
    range: KeySpan,
) -> impl Iterator<Item = Arc<PartitionDescription>> {
    let mut next = Some(range.first);
    std::iter::from_fn(move || {
        let partition = client.partition_of(table_id, next?)?;
        next = partition.span.last.next().filter(|next| *next <= range.last);
        Some(partition)
    })
}
