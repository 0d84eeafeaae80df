//! The DynamoDB Streams API. Finds streams in the catalog, and reads shards and records from the table's partitions.

use crate::{admission::Permit, dynamodb::OperationHandler, fan_out, reply_memory::PAGE_BYTES_MAX};
use futures::{StreamExt, stream};
use stator_catalog::{Catalog, StreamDescription, TableDescription};
use stator_changelog::{Shard, ShardId};
use stator_cluster::{Consistency, RECORD_WAIT_MAX};
use stator_dynamodb_api::{
    ApiError,
    operation::streams::{
        DescribeStream, GetRecords, GetShardIterator, IteratorKey, ListStreams, ShardIterator, StreamReference,
        WAIT_HEADER, shard_partition,
    },
};
use stator_item::{TableId, Token};
use stator_partition::{
    Ask, Command, Refusal, Reply,
    streams::{FindRecord, ReadShard, ShardRecords, ShowShards},
};
use std::{sync::Arc, time::Duration};

/// Maximum number of partitions that DescribeStream queries concurrently for their shards.
const DESCRIBE_CONCURRENT_MAX: usize = 16;

type TableStream = (Arc<TableDescription>, StreamDescription);

impl OperationHandler<'_> {
    pub(crate) async fn list_streams(&mut self) -> Result<(), ApiError> {
        let input = ListStreams::parse(self.body)?;
        let catalog = self.newest_catalog().await;
        input.render(&catalog, &self.gateway.owner()?, self.gateway.environment.clock.wall_ms(), &mut self.out);
        Ok(())
    }

    pub(crate) async fn describe_stream(&mut self) -> Result<(), ApiError> {
        let input = DescribeStream::parse(self.body)?;
        // Refresh the catalog, because the local copy may have a stale stream status.
        self.newest_catalog().await;
        let (table, described) = self.find_stream(&input.stream).await?;
        let tokens: Vec<Token> = match input.children_of {
            // Child shards are stored in the same partition as their parent shard.
            Some(parent) => vec![self.shard_token(table.id, parent)?],
            None => fan_out::partitions(&*self.gateway.partition_client, table.id).map(|tokens| tokens.first).collect(),
        };
        let command = input.command(&described);
        let handler = &*self;
        let ask = |token| handler.ask_partition(table.id, token, command.clone());
        let mut outcomes = stream::iter(tokens).map(ask).buffer_unordered(DESCRIBE_CONCURRENT_MAX);
        let mut shards: Vec<Shard> = Vec::new();
        while let Some(outcome) = outcomes.next().await {
            shards.extend(ShowShards::parse_outcome(outcome)?);
        }
        drop(outcomes);
        input.render((&*table, &described), &self.gateway.owner()?, shards, &mut self.out);
        Ok(())
    }

    pub(crate) async fn get_shard_iterator(&mut self) -> Result<(), ApiError> {
        let input = GetShardIterator::parse(self.body)?;
        let (table, described) = self.find_stream(&input.stream).await?;
        let now_ms = self.gateway.environment.clock.wall_ms();
        let command = input.command(&described, now_ms)?;
        let token = self.shard_token(table.id, input.shard)?;
        let from = FindRecord::parse_outcome(self.ask_partition(table.id, token, command).await)?;
        input.render((table.id, &described), from, (&self.iterator_key()?, now_ms), &mut self.out);
        Ok(())
    }

    pub(crate) async fn get_records(&mut self) -> Result<(), ApiError> {
        let input = GetRecords::parse(self.body)?;
        let wait = match self.call.head.headers.get(WAIT_HEADER) {
            Some(header) => Duration::from_millis(GetRecords::read_wait(header.to_str().unwrap_or_default())?),
            None => Duration::ZERO,
        };
        let key = self.iterator_key()?;
        let iterator = input.open(&key, self.gateway.environment.clock.wall_ms())?;
        let find = |catalog: &Catalog, now_ms| {
            let found = catalog.stream_of(iterator.table, iterator.stream, now_ms);
            found.map(cloned).ok_or_else(|| ApiError::ResourceNotFound("Requested resource not found".to_owned()))
        };
        let (table, described) = self.find_in_catalog(find).await?;
        self.authorize_stream(&table, described.label)?;
        let read = self.read_records(&input, &iterator, wait).await?;
        let now_ms = self.gateway.environment.clock.wall_ms();
        *self.table = Some(table);
        GetRecords::render(&iterator, &described, &read, (&self.gateway.owner()?, &key, now_ms), &mut self.out)
    }

    /// Long-polls a shard until it has a record, the shard ends, or `wait` has passed.
    async fn read_records(
        &self,
        input: &GetRecords,
        iterator: &ShardIterator,
        wait: Duration,
    ) -> Result<ShardRecords, ApiError> {
        let gateway = self.gateway;
        let token = self.shard_token(iterator.table, iterator.shard).map_err(|_| ApiError::TrimmedDataAccess)?;
        // If too many requests are already waiting, there is no permit, and this request returns without waiting.
        let permit = if wait.is_zero() { None } else { Permit::acquire(&gateway.waiters, &gateway.metrics.waiters) };
        let until = gateway.environment.clock.elapsed() + permit.as_ref().map_or(Duration::ZERO, |_| wait);
        loop {
            let started_at = gateway.environment.clock.elapsed();
            let poll_wait = until.saturating_sub(started_at).min(RECORD_WAIT_MAX);
            let command = input.command(iterator, poll_wait.as_millis() as u64);
            let deadline = gateway.deadline_in(gateway.settings.request_timeout);
            let outcome =
                gateway.partition_client.submit(iterator.table, token, command, Consistency::Strong, deadline).await;
            let outcome = self.call.reply_memory.admit(outcome, PAGE_BYTES_MAX);
            let read = ReadShard::parse_outcome(outcome).map_err(GetRecords::refusal)?;
            let now = gateway.environment.clock.elapsed();
            // A partition with too many waiting requests answers immediately. Polling it again would only add to its
            // load.
            let returned_early = now < started_at + poll_wait;
            if !read.records.is_empty() || read.next.is_none() || now >= until || returned_early {
                return Ok(*read);
            }
        }
    }

    /// Returns the stream that the request names. Fails if its policy denies the operation to the caller.
    pub(crate) async fn find_stream(&mut self, reference: &StreamReference) -> Result<TableStream, ApiError> {
        let owner = self.gateway.owner()?;
        let find = |catalog: &Catalog, now_ms| reference.find(catalog, &owner, now_ms).map(cloned);
        let found = self.find_in_catalog(find).await?;
        self.authorize_stream(&found.0, found.1.label)?;
        *self.table = Some(found.0.clone());
        Ok(found)
    }

    /// Looks up a stream in the local catalog copy and, if it is not found there, in the leader's catalog.
    async fn find_in_catalog(
        &self,
        find: impl Fn(&Catalog, u64) -> Result<TableStream, ApiError>,
    ) -> Result<TableStream, ApiError> {
        let now_ms = self.gateway.environment.clock.wall_ms();
        match find(&self.gateway.tables.catalog(), now_ms) {
            Ok(found) => Ok(found),
            Err(_) => find(&*self.newest_catalog().await, now_ms),
        }
    }

    /// Returns a key hash (token) that routes to the partition that holds, or once held, the stream shard.
    fn shard_token(&self, table: TableId, shard: ShardId) -> Result<Token, ApiError> {
        let catalog = self.gateway.tables.catalog();
        let partition = catalog.partition(shard_partition(shard)).filter(|partition| partition.table == table);
        partition.map(|partition| partition.tokens.first).ok_or_else(|| Refusal::NoSuchShard.into())
    }

    async fn ask_partition(&self, table: TableId, token: Token, command: Command) -> Result<Reply, Refusal> {
        self.gateway.partition_client.submit(table, token, command, Consistency::Strong, self.deadline).await
    }

    fn iterator_key(&self) -> Result<IteratorKey, ApiError> {
        let now_ms = self.gateway.environment.clock.wall_ms();
        IteratorKey::of(&self.gateway.tables.catalog(), now_ms).ok_or_else(ApiError::unavailable)
    }
}

fn cloned((table, stream): (&Arc<TableDescription>, &StreamDescription)) -> TableStream {
    (table.clone(), *stream)
}
