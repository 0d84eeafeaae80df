//! The partition client that sends the writes and strongly consistent reads of a strong table to its shared table.
//!
//! A node whose catalog is out of date cannot go wrong: a replica table refuses those requests, and a shared table is
//! deleted before its replica table takes them again.

use super::{StrongTables, local_id};
use bytes::Bytes;
use stator_capacity::Cost;
use stator_catalog::{NodeInfo, PartitionDescription, TableDescription, strong_table::Phase};
use stator_cluster::{Consistency, Deadline, Node, PartitionClient, ReplyKey, SubmitOptions};
use stator_commands::{
    Command, Refusal, Reply,
    strong_tables::{UseCapacity, WriteWithIndexes},
    transactions::TransactionWrite,
};
use stator_environment::BoxFuture;
use stator_item::{KeyPosition, NodeId, PartitionId, TableId, Timestamp};
use std::{sync::Arc, time::Duration};

/// The delay before a request looks again for the shared table of a table that is starting or ending.
const RETRY_DELAY: Duration = Duration::from_millis(50);

type Outcome<'a> = BoxFuture<'a, Result<Reply, Refusal>>;

impl StrongTables {
    /// Returns a client that serves strongly consistent global tables, and leaves everything else to `local`.
    pub fn client(self: &Arc<Self>, local: Arc<dyn PartitionClient>) -> Arc<dyn PartitionClient> {
        Arc::new(Client { tables: self.clone(), local, pages_of: None })
    }
}

#[derive(Clone)]
struct Client {
    tables: Arc<StrongTables>,
    local: Arc<dyn PartitionClient>,
    /// In a client for the pages of one request: its replica table, and the shared table whose partitions it names.
    pages_of: Option<(TableId, Shared)>,
}

#[derive(Clone)]
struct Shared {
    member: Arc<Node>,
    client: Arc<dyn PartitionClient>,
    table: TableId,
}

impl Client {
    fn is_strong(&self, table: TableId) -> bool {
        self.tables.node.catalog().regions().strong().get(table).is_some()
    }

    /// Returns whether a read of a strong table must see every acknowledged write. A cache promises that by default,
    /// and cannot keep the promise here, so the shared table serves its reads too.
    fn needs_latest(&self, table: TableId, consistency: Consistency) -> bool {
        consistency == Consistency::Strong || self.local.caches_pages(table, consistency)
    }

    fn shared(&self, table: TableId) -> Option<Shared> {
        let catalog = self.tables.node.catalog();
        let strong = catalog.regions().strong().get(table)?;
        let Phase::Active(table) = strong.phase else { return None };
        let member = self.tables.member(strong.cluster)?;
        Some(Shared { client: member.partition_client(), member, table })
    }

    /// Sends a client's command to the shared table. Waits while the table is becoming strong or ordinary.
    async fn submit_strong(
        &self,
        (table, position): (TableId, KeyPosition),
        command: Command,
        deadline: Deadline,
    ) -> Result<Reply, Refusal> {
        let node = &self.tables.node;
        while self.is_strong(table) {
            if let Some(shared) = self.shared(table) {
                let indexed = with_indexes(command.clone(), node.catalog().table_by_id(table));
                let send = shared.client.submit(shared.table, position, indexed, Consistency::Strong, deadline);
                match self.metered((table, position), &command, send, deadline).await {
                    // The command had no effect, and the replica table is about to take over.
                    Err(Refusal::NoSuchTable) => {}
                    // Operators do not know the ids of a shared cluster.
                    Err(Refusal::DiskFull(id)) => {
                        let full = |it: &NodeInfo| Refusal::RegionDiskFull(it.zone.clone(), local_id(it));
                        return Err(shared
                            .member
                            .catalog()
                            .node(id)
                            .map_or(Refusal::DiskFull(id), |it| full(&it.info)));
                    }
                    outcome => return outcome,
                }
            }
            if node.deadline(RETRY_DELAY) >= deadline {
                return Err(Refusal::NotLeader { leader: None });
            }
            node.environment().sleep(RETRY_DELAY).await;
        }
        self.local.submit(table, position, command, Consistency::Strong, deadline).await
    }

    /// Runs `send`, which sends `command` to the shared table, within the capacity of the replica table.
    async fn metered(
        &self,
        location: (TableId, KeyPosition),
        command: &Command,
        send: Outcome<'_>,
        deadline: Deadline,
    ) -> Result<Reply, Refusal> {
        let (node, Some(kind)) = (&self.tables.node, command.capacity_kind()) else { return send.await };
        let (client, enforces) = (node.partition_client(), node.meters().enforces());
        let usage = |half_units, indexes| {
            client.ask(location, UseCapacity { kind, half_units, indexes }, Consistency::Strong, deadline)
        };
        if enforces {
            // Only the shared table finds out which indexes a write changes, so all must have capacity.
            let table = node.catalog().table_by_id(location.0).filter(|_| command.is_write()).cloned();
            usage(None, table.iter().flat_map(|it| &it.global_indexes).map(|index| (index.id, 0)).collect()).await?;
        }
        let outcome = send.await;
        let cost = Cost::of(command, &outcome, true);
        if enforces {
            // The request has taken effect, so it succeeds even if it cannot be charged.
            let indexes = cost.entries.iter().map(|entry| (entry.index, entry.units.halves())).collect();
            _ = usage(Some(cost.own.halves()), indexes).await;
        } else {
            node.meters().count(location.0, kind, &cost);
        }
        outcome
    }
}

/// Adds the global indexes of the client's table to a write, if there are any.
fn with_indexes(command: Command, table: Option<&Arc<TableDescription>>) -> Command {
    let Some(table) = table.filter(|table| !table.global_indexes.is_empty()) else { return command };
    let write = match command {
        Command::Put(put) => TransactionWrite::Put(put),
        Command::Update(update) => TransactionWrite::Update(update),
        Command::Delete(delete) => TransactionWrite::Delete(delete),
        other => return other,
    };
    WriteWithIndexes { write, indexes: table.global_indexes.clone() }.into()
}

impl PartitionClient for Client {
    fn table<'a>(
        &'a self,
        name: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        self.local.table(name, deadline)
    }

    fn submit(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> Outcome<'_> {
        if let Some((table, _)) = self.pages_of {
            return Box::pin(self.submit_strong((table, position), command, deadline));
        }
        let is_for_shared = self.is_strong(table)
            && (command.is_client_write() || command.is_client_read() && self.needs_latest(table, consistency));
        if is_for_shared {
            return Box::pin(self.submit_strong((table, position), command, deadline));
        }
        self.local.submit(table, position, command, consistency, deadline)
    }

    fn new_start_ts(&self) -> Timestamp {
        self.local.new_start_ts()
    }

    fn submit_with_start_ts(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> Outcome<'_> {
        self.local.submit_with_start_ts(table, position, command, start_ts, deadline)
    }

    fn submit_to(&self, partition: PartitionId, command: Command, options: SubmitOptions) -> Outcome<'_> {
        let Some((table, shared)) = &self.pages_of else { return self.local.submit_to(partition, command, options) };
        Box::pin(async move {
            let span = command.page().and_then(|page| match &page.range {
                stator_commands::items::PageRange::Span(span) => Some(**span),
                _ => None,
            });
            let location = (*table, span.unwrap_or(stator_catalog::KeySpan::ALL).first);
            let send = shared.client.submit_to(partition, command.clone(), SubmitOptions::strong(options.deadline));
            match self.metered(location, &command, send, options.deadline).await {
                // The table still exists for the client, whose retry goes to the replica table.
                Err(Refusal::NoSuchTable) => Err(Refusal::StrongTable),
                outcome => outcome,
            }
        })
    }

    fn partition_of(&self, table: TableId, position: KeyPosition) -> Option<Arc<PartitionDescription>> {
        match &self.pages_of {
            Some((_, shared)) => shared.client.partition_of(shared.table, position),
            None => self.local.partition_of(table, position),
        }
    }

    fn table_of(&self, partition: PartitionId) -> Option<TableId> {
        self.pages_of.as_ref().map_or_else(|| self.local.table_of(partition), |(table, _)| Some(*table))
    }

    fn for_pages(&self, table: TableId, consistency: Consistency) -> Option<Arc<dyn PartitionClient>> {
        let shared = self.shared(table).filter(|_| self.needs_latest(table, consistency))?;
        Some(Arc::new(Client { pages_of: Some((table, shared)), ..self.clone() }))
    }

    fn admitting_node(&self, table: TableId, position: KeyPosition) -> Option<NodeId> {
        self.local.admitting_node(table, position).filter(|_| !self.is_strong(table))
    }

    fn caches_pages(&self, table: TableId, consistency: Consistency) -> bool {
        self.local.caches_pages(table, consistency) && !self.is_strong(table)
    }

    fn cached_reply(
        &self,
        read: (TableId, KeyPosition, &Command),
        consistency: Consistency,
        key: ReplyKey<'_>,
        encode: &dyn Fn(Reply) -> Option<Vec<u8>>,
    ) -> Option<Bytes> {
        if self.is_strong(read.0) { None } else { self.local.cached_reply(read, consistency, key, encode) }
    }
}
