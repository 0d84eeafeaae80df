//! The partition client of a request that fault rules may hit.

use super::stale_reads;
use crate::handler::OperationHandler;
use stator_catalog::{Billing, CapacityKind, Catalog, PartitionDescription, TableDescription};
use stator_cluster::{Consistency, Deadline, PartitionClient, SubmitOptions};
use stator_commands::{
    Command, Refusal, Reply,
    capacity::{Limit, Throttled},
    items::{Delete, Put, UpdateItem},
};
use stator_dynamodb_model::api::Operation;
use stator_environment::BoxFuture;
use stator_faults_service::{Choice, Faults, Kind};
use stator_gateway::Allowed;
use stator_item::{Key, KeyPosition, NodeId, PartitionId, TableId, Timestamp};
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU32, Ordering},
};

/// Refuses commands before they are sent, so that they have no effect, and makes eventually consistent reads stale.
pub(in crate::handler) struct FaultyClient {
    pub(super) inner: Arc<dyn PartitionClient>,
    pub(super) faults: Arc<Faults>,
    catalog: Arc<Catalog>,
    operation: Operation,
    request_id: String,
    tables: Vec<Arc<TableDescription>>,
    /// By kind. The rules of a kind count a request once, when the fault first becomes possible.
    choices: [OnceLock<Vec<Choice>>; Kind::ALL.len()],
    commands_count: AtomicU32,
    has_write: AtomicBool,
}

/// Returns the refusal of a hot partition, which a table with any capacity can get. `id` is the table or its index.
pub(super) fn throttled(table: &TableDescription, id: TableId, is_write: bool) -> Throttled {
    Throttled {
        table: table.name.clone(),
        index: table.global_index_by_id(id).map(|index| index.name.clone()),
        kind: if is_write { CapacityKind::Write } else { CapacityKind::Read },
        limit: Limit::Partition,
        is_on_demand: matches!(table.billing, Billing::OnDemand { .. }),
        entry: None,
    }
}

fn written_key(command: &Command) -> Option<&Key> {
    match command {
        Command::Put(Put { key, .. })
        | Command::Update(UpdateItem { key, .. })
        | Command::Delete(Delete { key, .. }) => Some(key),
        _ => None,
    }
}

impl FaultyClient {
    pub(super) fn new(
        handler: &OperationHandler<'_>,
        allowed: Allowed,
        faults: Arc<Faults>,
        tables: Vec<Arc<TableDescription>>,
    ) -> FaultyClient {
        FaultyClient {
            inner: handler.partition_client.get(allowed).clone(),
            faults,
            catalog: handler.gateway.tables.catalog(),
            operation: handler.operation,
            request_id: handler.call.id.as_str().to_owned(),
            tables,
            choices: Default::default(),
            commands_count: AtomicU32::new(0),
            has_write: AtomicBool::new(false),
        }
    }

    fn choices(&self, kind: Kind) -> &[Choice] {
        let choose = || {
            let tables: Vec<&str> = self.tables.iter().map(|table| table.name.as_str()).collect();
            self.faults.choose_all(kind, &tables, self.operation.name())
        };
        self.choices[kind as usize].get_or_init(choose)
    }

    /// Returns the choice of the oldest rule of the kind that hits the request, for a fault of the whole request.
    pub(super) fn choose(&self, kind: Kind) -> Option<&Choice> {
        self.choices(kind).first()
    }

    pub(super) fn record(&self, choice: &Choice) {
        self.faults.record(choice, &self.request_id);
    }

    /// Returns whether a rule of the kind hits the request, and records the hit.
    pub(super) fn inject(&self, kind: Kind) -> bool {
        self.choose(kind).inspect(|choice| self.record(choice)).is_some()
    }

    /// Returns whether the reply to the request, which has succeeded, must be lost.
    pub fn loses_reply(&self) -> bool {
        self.has_write.load(Ordering::Relaxed) && self.inject(Kind::LostReply)
    }

    /// Returns the request's table that has this id, or a global index with it.
    pub(super) fn table_with(&self, id: TableId) -> Option<&TableDescription> {
        self.tables.iter().map(|table| &**table).find(|it| it.id == id || it.global_index_by_id(id).is_some())
    }

    pub(super) fn selected_table(&self, choice: &Choice, id: TableId) -> Option<&TableDescription> {
        self.table_with(id).filter(|table| choice.selects_table(&table.name))
    }

    /// Returns the choice of a rule of the kind that hits the request's commands for this table or index.
    pub(super) fn choose_for(&self, kind: Kind, id: TableId) -> Option<&Choice> {
        self.choices(kind).iter().find(|choice| self.selected_table(choice, id).is_some())
    }

    pub(super) async fn before_write(&self, table: TableId, key: &Key, deadline: Deadline) {
        self.has_write.store(true, Ordering::Relaxed);
        stale_reads::remember(self, table, key, deadline).await;
    }

    /// The first item of a batch is always processed, so that a client that retries makes progress. Of the others, the
    /// first that the rule selects is unprocessed, and each later one with a probability of one half.
    fn unprocessed(&self, id: TableId) -> Option<&Choice> {
        let number = self.commands_count.fetch_add(1, Ordering::Relaxed);
        let choice = (number > 0).then(|| self.choose_for(Kind::Unprocessed, id))??;
        (!choice.is_recorded() || choice.random.rotate_right(number) & 1 == 1).then_some(choice)
    }

    /// Returns the refusal that a rule injects for the next command on this table or index.
    pub(super) fn refusal(&self, id: TableId, is_write: bool) -> Option<Refusal> {
        let table = self.table_with(id)?;
        if let Some(choice) = self.choose_for(Kind::Throttling, id).or_else(|| self.unprocessed(id)) {
            self.record(choice);
            return Some(Refusal::Throttled(Box::new(throttled(table, id, is_write))));
        }
        self.record(is_write.then(|| self.choose_for(Kind::Conflict, id))??);
        Some(Refusal::TransactionConflict)
    }

    /// Runs a command for the table or index `id` with `send`, unless a rule refuses it.
    fn run<'a>(
        &'a self,
        (id, command): (TableId, Command),
        (consistency, deadline): (Consistency, Deadline),
        send: impl FnOnce(Command) -> BoxFuture<'a, Result<Reply, Refusal>> + Send + 'a,
    ) -> BoxFuture<'a, Result<Reply, Refusal>> {
        // Decide before the first wait, so that the choices follow the order of a batch's commands.
        let refusal = self.refusal(id, command.is_write());
        Box::pin(async move {
            refusal.map_or(Ok(()), Err)?;
            if let Some(key) = written_key(&command) {
                self.before_write(id, key, deadline).await;
            }
            // A cache promises more than an eventually consistent read does.
            if consistency == Consistency::Eventual && !self.inner.caches_pages(id, consistency) {
                return stale_reads::read(self, id, command, send).await;
            }
            send(command).await
        })
    }
}

/// `cached_reply` keeps its default, so that a read of a cached item also passes `submit`.
impl PartitionClient for FaultyClient {
    fn table<'a>(
        &'a self,
        name: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<Option<Arc<TableDescription>>, Refusal>> {
        self.inner.table(name, deadline)
    }

    fn submit(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        consistency: Consistency,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let send = move |command| self.inner.submit(table, position, command, consistency, deadline);
        self.run((table, command), (consistency, deadline), send)
    }

    fn new_start_ts(&self) -> Timestamp {
        self.inner.new_start_ts()
    }

    fn submit_with_start_ts(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Command,
        start_ts: Timestamp,
        deadline: Deadline,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        self.inner.submit_with_start_ts(table, position, command, start_ts, deadline)
    }

    fn submit_to(
        &self,
        partition: PartitionId,
        command: Command,
        options: SubmitOptions,
    ) -> BoxFuture<'_, Result<Reply, Refusal>> {
        let send = move |command| self.inner.submit_to(partition, command, options);
        match self.catalog.partition(partition) {
            Some(known) => self.run((known.table, command), (options.consistency, options.deadline), send),
            None => send(command),
        }
    }

    fn partition_of(&self, table: TableId, position: KeyPosition) -> Option<Arc<PartitionDescription>> {
        self.inner.partition_of(table, position)
    }

    fn table_of(&self, partition: PartitionId) -> Option<TableId> {
        self.inner.table_of(partition)
    }

    fn admitting_node(&self, table: TableId, position: KeyPosition) -> Option<NodeId> {
        self.inner.admitting_node(table, position)
    }

    fn for_pages(&self, table: TableId, consistency: Consistency) -> Option<Arc<dyn PartitionClient>> {
        self.inner.for_pages(table, consistency)
    }

    fn caches_pages(&self, table: TableId, consistency: Consistency) -> bool {
        self.inner.caches_pages(table, consistency)
    }
}
