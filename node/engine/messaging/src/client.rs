//! Sends commands to entities, and creates their system table at the first write.

use crate::receive::Waiters;
use bytes::Bytes;
use stator_catalog::SystemTable;
use stator_cluster::{
    CatalogLease, ChangeError, Consistency, Deadline, PartitionClient, Tables, known_system_table, system_table,
};
use stator_commands::{
    Ask,
    messages::{EntityPage, EntityState, InspectEntity, Inspection, ListEntities, ReadEntity, WriteEntity},
};
use stator_environment::{AgeClock, Backoff, Environment, FairPool, Holder};
use stator_messages::{Append, Appended, Commit, EntityId, Mode, Refusal, Reply, Settings, Settlement, Write};
use stator_mutants::Mutant;
use std::{sync::Arc, time::Duration};

/// The delays before a write to an overloaded partition is retried.
const OVERLOAD_BACKOFF: Backoff = Backoff::from_millis(20, 500);

/// The most expensive jobs at a time. They are few, because the blocking pool also reads the disk.
const THREADS: usize = 2;

/// The name under which discards are reported if their resource has left the catalog.
pub const DELETED_NAME: &str = "(deleted)";

/// The reason why a command for an entity failed.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum MessagesError {
    /// The entity refused the write, which had no effect.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The partition is overloaded or its disk is full. The command had no effect.
    #[error(transparent)]
    Throttled(stator_commands::Refusal),
    /// The partition did not answer in time. A write may still take effect.
    #[error(transparent)]
    Unavailable(stator_commands::Refusal),
}

impl MessagesError {
    /// Returns whether the entity, or its share of the quota, has no room for the write.
    pub fn is_full(&self) -> bool {
        matches!(self, MessagesError::Refused(Refusal::Full | Refusal::QuotaExceeded))
    }
}

impl From<stator_commands::Refusal> for MessagesError {
    fn from(refusal: stator_commands::Refusal) -> MessagesError {
        match refusal {
            stator_commands::Refusal::Invalid(reason) => Refusal::Invalid(reason).into(),
            _ if refusal.kind() == stator_commands::RefusalKind::Backpressure => MessagesError::Throttled(refusal),
            _ => MessagesError::Unavailable(refusal),
        }
    }
}

/// A client for entities. All its reads are strongly consistent, and a write takes effect at most once.
#[derive(Clone)]
pub struct Messages {
    /// The node's catalog.
    pub tables: Arc<dyn Tables>,
    /// The node's clock and random source.
    pub environment: Environment,
    /// The node's lease on its catalog.
    pub lease: Arc<CatalogLease>,
    /// The threads for [`offload`](Messages::offload).
    pub threads: FairPool,
    partition_client: Arc<dyn PartitionClient>,
    age: Arc<AgeClock>,
    pub(crate) waiters: Arc<Waiters>,
}

impl Messages {
    /// Creates a client. Its clones share the long polls for each entity, and the threads for expensive jobs.
    pub fn new(partition_client: Arc<dyn PartitionClient>, tables: Arc<dyn Tables>, environment: Environment) -> Self {
        let age = Arc::new(AgeClock::new(environment.clock.clone()));
        let (lease, threads) =
            (Arc::new(CatalogLease::new(tables.clone(), environment.clone())), FairPool::new(THREADS));
        Messages { tables, environment, lease, threads, partition_client, age, waiters: Arc::default() }
    }

    /// Returns the deadline that is `time` from now.
    pub fn deadline(&self, time: Duration) -> Deadline {
        Deadline(self.environment.clock.elapsed() + time)
    }

    /// Returns the time by a clock that ignores forward jumps. Use it to decide whether a message is too old.
    pub fn age_ms(&self) -> u64 {
        self.age.now_ms()
    }

    /// Runs an expensive job of a resource, such as matching many filters, outside the async workers that serve all
    /// other requests. Returns `None` if the job cannot start before the deadline, or the node is stopping.
    pub async fn offload<T: Send + 'static>(
        &self,
        resource: Holder,
        by: Deadline,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let time_left = by.0.checked_sub(self.environment.clock.elapsed())?;
        self.threads.run(&self.environment, (resource, time_left), job).await
    }

    /// Stores messages, and returns the result for each.
    pub async fn append(&self, entity: EntityId, append: Append, by: Deadline) -> Result<Vec<Appended>, MessagesError> {
        let Reply::Appended(all) = self.write(entity, Write::Append(append), by).await? else { return wrong_reply() };
        Ok(all)
    }

    /// Changes state rows together with messages, and returns the result for each new message.
    pub async fn commit(&self, entity: EntityId, commit: Commit, by: Deadline) -> Result<Vec<Appended>, MessagesError> {
        let Reply::Appended(all) = self.write(entity, Write::Commit(commit), by).await? else { return wrong_reply() };
        Ok(all)
    }

    /// Ends or extends claims, and returns for each whether its receipt was valid.
    pub async fn settle(
        &self,
        entity: EntityId,
        all: Vec<Settlement>,
        by: Deadline,
    ) -> Result<Vec<bool>, MessagesError> {
        let Reply::Settled(all) = self.write(entity, Write::Settle(all), by).await? else { return wrong_reply() };
        Ok(all)
    }

    /// Creates an entity, or gives it newer settings.
    pub async fn configure(&self, entity: EntityId, settings: Settings, by: Deadline) -> Result<(), MessagesError> {
        self.write(entity, Write::Configure(settings), by).await.map(drop)
    }

    /// Makes all pulled deliveries of an entity expire.
    pub async fn purge(&self, entity: EntityId, by: Deadline) -> Result<(), MessagesError> {
        self.write(entity, Write::Purge, by).await.map(drop)
    }

    /// Deletes an entity with all its messages, whether it exists or not.
    pub async fn delete(&self, entity: EntityId, by: Deadline) -> Result<(), MessagesError> {
        self.write(entity, Write::Delete, by).await.map(drop)
    }

    /// Like [`delete`](Messages::delete), and reports the entity's pushed deliveries and records as discards of
    /// `source`, which is a kind and a name. The entity must have no timers.
    pub async fn delete_and_report(
        &self,
        entity: EntityId,
        source: (&'static str, &str),
        by: Deadline,
    ) -> Result<(), MessagesError> {
        let Reply::Deleted(count) = self.write(entity, Write::Delete, by).await? else { return wrong_reply() };
        self.report_deleted(source, count);
        Ok(())
    }

    /// Reports `count` messages that were waiting when their resource, subscription or target was deleted.
    pub fn report_deleted(&self, source: (&'static str, &str), count: u64) {
        self.environment.discard(source, "deleted", count, &"they were waiting when their resource was deleted");
    }

    /// Counts the runs that a late timer has skipped. `is_full` means that it was late for lack of room.
    pub fn report_skipped(&self, source: (&'static str, &str), count: u64, is_full: bool) {
        if is_full {
            self.environment.discard(source, "full", count, &"there was no room for these runs");
        } else {
            self.environment.discard(source, "late", count, &"a late timer runs once for all runs that it has missed");
        }
    }

    /// Reads an entity's header and the state rows with these names. Returns `None` if it has no header.
    pub async fn read(
        &self,
        entity: EntityId,
        states: Vec<Bytes>,
        by: Deadline,
    ) -> Result<Option<EntityState>, MessagesError> {
        Ok(self.ask_if_any(entity, ReadEntity { entity, states }, by).await?.map(|found| *found))
    }

    /// Reads a page of the entities of one kind.
    pub async fn list(&self, list: ListEntities, by: Deadline) -> Result<EntityPage, MessagesError> {
        self.ask_if_any(list.from, list, by).await
    }

    /// Counts an entity's deliveries in one mode, and reads the first `peek_max` without claiming them.
    pub async fn inspect(
        &self,
        entity: EntityId,
        mode: Mode,
        peek_max: u32,
        by: Deadline,
    ) -> Result<Inspection, MessagesError> {
        let command = InspectEntity { entity, mode, peek_max, now_ms: self.environment.clock.wall_ms(), from_ms: 0 };
        Ok(*self.ask_if_any(entity, command, by).await?)
    }

    /// Sends a write. If it [waits for an overloaded partition](waits_if_overloaded), retries it until the deadline.
    pub(crate) async fn write(&self, entity: EntityId, write: Write, by: Deadline) -> Result<Reply, MessagesError> {
        if !waits_if_overloaded(&write) || stator_mutants::is(Mutant::FailOverloadedEntityWrite) {
            return self.write_once(entity, write, by).await;
        }
        let mut retries = 0;
        loop {
            let outcome = self.write_once(entity, write.clone(), by).await;
            let is_overloaded = matches!(outcome, Err(MessagesError::Throttled(stator_commands::Refusal::Overloaded)));
            if !is_overloaded || self.deadline(OVERLOAD_BACKOFF.delay(retries)) >= by {
                return outcome;
            }
            self.environment
                .sleep(OVERLOAD_BACKOFF.delay_with_jitter(retries, self.environment.random.next_u64()))
                .await;
            retries += 1;
        }
    }

    async fn write_once(&self, entity: EntityId, write: Write, by: Deadline) -> Result<Reply, MessagesError> {
        Ok(self.ask(entity, WriteEntity { entity, write, age_ms: self.age_ms() }, by).await??)
    }

    /// Sends a command to the entity's partition. Creates the system table if it does not exist.
    pub(crate) async fn ask<A: Ask>(
        &self,
        entity: EntityId,
        command: A,
        by: Deadline,
    ) -> Result<A::Answer, MessagesError> {
        // Check this node's clock too, because some services put a time into the message.
        stator_replica::require_synchronized(&*self.environment.clock)?;
        let table = match known_system_table(&*self.tables, SystemTable::MESSAGES) {
            Some(table) => table,
            None => system_table(&*self.tables, SystemTable::MESSAGES, by).await.map_err(table_error)?,
        };
        Ok(self.partition_client.ask((table, entity.token.start()), command, Consistency::Strong, by).await?)
    }

    /// Like `ask`, but returns an empty answer if the system table does not exist.
    pub(crate) async fn ask_if_any<A: Ask<Answer: Default>>(
        &self,
        entity: EntityId,
        command: A,
        by: Deadline,
    ) -> Result<A::Answer, MessagesError> {
        if self.has_table(by).await? { self.ask(entity, command, by).await } else { Ok(Default::default()) }
    }

    pub(crate) async fn has_table(&self, by: Deadline) -> Result<bool, MessagesError> {
        if known_system_table(&*self.tables, SystemTable::MESSAGES).is_some() {
            return Ok(true);
        }
        let catalog = self.tables.fresh(by).await.ok_or_else(|| table_error(ChangeError::DeadlinePassed))?;
        Ok(catalog.system_table(SystemTable::MESSAGES).is_some())
    }
}

/// Returns whether a refusal would make the caller repeat more than this write: its writes to other entities, or the
/// work whose result it stores. Those may fill the partition's queue in every attempt, so the write is retried alone.
fn waits_if_overloaded(write: &Write) -> bool {
    match write {
        Write::Configure(_) | Write::Delete | Write::Settle(_) => true,
        // A client's request that creates an entity is throttled.
        Write::Commit(commit) => commit.state_version > 0,
        Write::Append(append) => append.messages.iter().any(|message| message.origin.is_some()),
        _ => false,
    }
}

fn table_error(error: ChangeError) -> MessagesError {
    let reason = format!("cannot open the system table of messages: {error}");
    MessagesError::Unavailable(stator_commands::Refusal::Unavailable(reason))
}

fn wrong_reply<T>() -> Result<T, MessagesError> {
    Err(stator_commands::Refusal::Unavailable("the entity sent a reply of an unexpected type".to_owned()).into())
}
