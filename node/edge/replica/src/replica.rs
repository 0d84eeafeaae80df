//! One replica of one partition, from its opening to its end.

use crate::{
    backlogs::Backlogs,
    effects_memory::EffectsMemory,
    handover::HandoverGate,
    leader::Leader,
    machine::Machine,
    mailbox::Waiting,
    metering::Meters,
    metrics::Metrics,
    pass::Pass,
    read,
    region_clocks::RegionClocks,
    request::{Consistency, Request},
    rows::ViewedRows,
    settings::Settings,
    shared::{Feeding, Shared, damaged, every_range},
    snapshot::remove_data,
    waiting_read,
    watchers::{Holds, Watcher},
};
use parking_lot::Mutex;
use stator_catalog::{PartitionDescription, TokenRange};
use stator_consensus::{CLOCK_RATIO, ConsensusError, Digest, Group, Groups, Leadership, StateMachine};
use stator_environment::{DiskError, Environment, Reach, Rows};
use stator_item::{PartitionId, ReplicaId, TableId, Timestamp};
use stator_partition::{
    Ask, Attempt, Command, CommandId, EntryNumber, PartitionState, Refusal, Reply,
    expiry::{self, Window},
    transactions::Place,
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::{Notify, mpsc, oneshot, watch};

/// How long a command that the node itself sends may take.
const ASK_MAX: Duration = Duration::from_secs(5);
/// How long waking a group may take for a cache.
const WAKE_MAX: Duration = Duration::from_secs(1);
/// Room in a mailbox that is reserved for decisions of transactions and for finishing them.
const ENDS_RESERVED: usize = 256;

/// The parts that all replicas of a node share.
#[derive(Clone)]
pub struct Parts {
    pub groups: Arc<Groups>,
    pub rows: Arc<dyn Rows>,
    pub environment: Environment,
    pub settings: Settings,
    pub metrics: Arc<Metrics>,
    pub meters: Arc<Meters>,
    pub region_clocks: Arc<RegionClocks>,
    /// Notified when a replica of this node proposes an entry, so that the others flush their batches, too: one sync serves all.
    pub flushes: Arc<Notify>,
    /// How many request tokens the replicas hold.
    pub request_tokens: Arc<AtomicUsize>,
    pub effects_memory: Arc<EffectsMemory>,
    /// Set to the reason when the node must stop, as rows cannot be read or written any more.
    pub failure: Arc<watch::Sender<Option<String>>>,
}

/// Whether a cache may answer reads of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lent {
    Yes,
    /// The lease ends too soon.
    NotNow,
    /// The cache is not told of the partition any more.
    Ended,
}

/// A replica that runs.
pub struct Replica {
    shared: Arc<Shared>,
    group: Group,
    leadership: watch::Receiver<Leadership>,
    /// `None` once it is closed.
    mailbox: Mutex<Option<mpsc::Sender<Waiting>>>,
    /// The backlogs of the consumers of its changes, while it leads.
    pub backlogs: Backlogs,
    /// Delays planned transfers of its leadership while functions are being called.
    pub handover: HandoverGate,
}

impl Replica {
    /// Opens the replica over the state that this node has. Without any, the replica gets everything from the group's leader.
    pub async fn open(
        parts: &Parts,
        description: PartitionDescription,
        replica: ReplicaId,
    ) -> Result<Replica, ConsensusError> {
        let partition = description.id;
        let shared = Arc::new(Shared::open(description, replica, parts)?);
        let leads = Arc::new(AtomicBool::new(false));
        let machine = Machine { shared: shared.clone(), leads: leads.clone() };
        let group = parts.groups.open(partition, replica, Arc::new(machine)).await?;
        shared.watchers.inherit(&parts.environment, group.lent());
        let (sender, mailbox) = mpsc::channel(parts.settings.mailbox_commands_max + ENDS_RESERVED);
        let leader = Leader::new(shared.clone(), group.clone(), leads, mailbox);
        parts.environment.tasks.spawn("leader", Box::pin(leader.run()));
        let leadership = group.leadership();
        let mailbox = Mutex::new(Some(sender));
        Ok(Replica {
            shared,
            group,
            leadership,
            mailbox,
            backlogs: Backlogs::default(),
            handover: HandoverGate::default(),
        })
    }

    /// The replica's Raft group, for changes of members and leaders.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// News for the consumers of the partition's change log.
    pub fn feeding(&self) -> watch::Receiver<Feeding> {
        self.shared.feeding.subscribe()
    }

    /// The partition as the catalog had it when the replica was opened. Its members may have changed since.
    pub fn description(&self) -> &PartitionDescription {
        self.shared.description()
    }

    /// The id of the table or global index whose rows the partition has.
    pub fn table_id(&self) -> TableId {
        self.description().table
    }

    /// A place in the partition, by which commands find it.
    pub fn place(&self) -> Place {
        Place { table: self.table_id(), token: self.description().tokens.first }
    }

    /// The tokens that the partition holds.
    pub fn tokens(&self) -> TokenRange {
        self.shared.state.read().tokens()
    }

    pub fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    /// Carries a command out and waits for its reply, until the request's deadline.
    pub async fn submit(&self, request: Request) -> Result<Reply, Refusal> {
        if let Some(reason) = self.shared.unusable() {
            return Err(Refusal::Unavailable(reason.to_owned()));
        }
        let leadership = self.leadership();
        if !leadership.leads {
            self.group.seek();
        }
        if request.command.is_write() {
            return self.write(request, leadership).await;
        }
        if let Command::ReadShard(read) = &*request.command
            && read.wait_ms > 0
        {
            let wait = Duration::from_millis(read.wait_ms);
            return waiting_read::read(&self.shared, &self.group, &request, wait, || self.leadership()).await;
        }
        self.read(request, leadership).await
    }

    async fn read(&self, request: Request, leadership: Leadership) -> Result<Reply, Refusal> {
        let shared = &self.shared;
        let table = shared.limiting_table();
        if leadership.leads {
            let now = shared.environment.clock.elapsed();
            shared.metering.admit(&request, table.as_deref(), now).map_err(Refusal::Throttled)?;
        } else if shared.is_for_leader(&request)
            && let Some((_, leader)) = leadership.leader
        {
            return Err(Refusal::NotLeader { leader: Some(leader) });
        }
        let outcome = match request.consistency {
            Consistency::Strong => read::strong(shared, &self.group, &request, leadership).await,
            Consistency::Eventual => read::eventual(shared, &self.group, &request, leadership).await,
        };
        let now = shared.environment.clock.elapsed();
        shared.metering.charge(&request, &outcome, table.as_deref(), now).map_err(Refusal::Throttled)?;
        if request.consistency == Consistency::Strong {
            shared.watchers.settled(&shared.environment, Holds::Everything).await;
        }
        outcome
    }

    async fn write(&self, request: Request, leadership: Leadership) -> Result<Reply, Refusal> {
        if !leadership.leads {
            return Err(Refusal::NotLeader { leader: leadership.leader.map(|(_, node)| node) });
        }
        let environment = &self.shared.environment;
        let left = request.deadline.saturating_sub(environment.clock.elapsed());
        let (reply_to, reply) = oneshot::channel();
        {
            let mailbox = self.mailbox.lock();
            let Some(mailbox) = mailbox.as_ref() else { return Err(closed()) };
            // Reserved, so that an overloaded partition can still finish its transactions.
            if mailbox.capacity() <= ENDS_RESERVED && !request.command.ends_transaction() {
                self.shared.metrics.overloaded();
                return Err(Refusal::Overloaded);
            }
            if let Err(error) = mailbox.try_send(Waiting { request, reply_to, reach: Reach::Memory }) {
                self.shared.metrics.overloaded();
                return Err(match error {
                    mpsc::error::TrySendError::Full(_) => Refusal::Overloaded,
                    mpsc::error::TrySendError::Closed(_) => closed(),
                });
            }
        }
        match environment.timeout(left, reply).await {
            Some(Ok(reply)) => {
                self.shared.watchers.settled(environment, Holds::Writes).await;
                reply
            }
            Some(Err(_)) => Err(Refusal::Unavailable("the leader began anew".to_owned())),
            None => Err(Refusal::DeadlinePassed),
        }
    }

    /// Has the replica carry out a command that the node itself sends. Refused unless it leads.
    pub async fn ask<A: Ask>(&self, command: A) -> Result<A::Answer, Refusal> {
        let environment = &self.shared.environment;
        let request = Request {
            id: CommandId(environment.random.next_u128()),
            birth: Timestamp { wall_ms: environment.clock.wall_ms(), counter: 0, node: 0 },
            attempt: Attempt::First,
            // The caller has chosen this very replica, so its command cannot be routed by an old epoch.
            epoch: u64::MAX,
            deadline: environment.clock.elapsed() + ASK_MAX,
            consistency: Consistency::Strong,
            command: Arc::new(command.into()),
        };
        A::answered(self.submit(request).await)
    }

    /// Has this replica tell a cache which items are written, while it leads. Returns the entry at or after which an item must have been read
    /// to be kept. `None`: it does not lead.
    pub async fn watch(&self, watcher: &Arc<Watcher>, holds: Holds) -> Option<EntryNumber> {
        let leadership = self.leadership();
        // A quiescent group has no lease.
        if leadership.leads && self.group.lease().is_none() {
            self.group.read_index(WAKE_MAX).await.ok()?;
        }
        self.shared.watchers.add(watcher, holds)
    }

    /// The cache answers no more reads of this partition.
    pub fn unwatch(&self, watcher: &Arc<Watcher>) {
        self.shared.watchers.remove(watcher);
    }

    /// Lets the cache answer reads of this partition for `time`.
    pub fn lend(&self, watcher: &Arc<Watcher>, time: Duration) -> Lent {
        let now = self.shared.environment.clock.elapsed();
        match self.group.lend_lease(time) {
            Some(lease) if self.shared.watchers.lend(watcher, lease.term, now + CLOCK_RATIO * time) => Lent::Yes,
            None if self.leadership().leads => Lent::NotNow,
            Some(_) | None => Lent::Ended,
        }
    }

    /// Reads the partition's state as applied here, which is a little old on a follower. `None` if the state cannot be used now.
    pub fn applied<T>(&self, look: impl FnOnce(&PartitionState) -> T) -> Option<T> {
        self.shared.unusable().is_none().then(|| look(&self.shared.state.read()))
    }

    /// Whether any item here may have expired. Reads no rows.
    pub fn may_be_due(&self, window: Window) -> bool {
        let no_expiry_before_s = self.shared.no_expiry_before_s.load(Ordering::Acquire);
        no_expiry_before_s <= window.last_s
            && self.shared.unusable().is_none()
            && self.shared.state.read().has_expiries()
    }

    /// Begins a pass over about `at_most` expired items. `None` if the state cannot be used now. Blocks on the disk.
    pub fn due(&self, window: Window, at_most: usize) -> Option<Pass> {
        let shared = &self.shared;
        let (table, tokens, view, mut pass) = {
            // Items applied after this set the partition's next second of expiry themselves.
            let state = shared.state.read();
            let pass = Pass::begin(window, shared.no_expiry_before_s.clone());
            (state.table(), state.tokens(), shared.rows.view(), pass)
        };
        let view = view.inspect_err(|error| shared.fail(error)).ok()?;
        if shared.unusable().is_some() {
            return None;
        }
        let found = expiry::due(table, tokens, pass.to_look_at(), at_most, &ViewedRows(view));
        pass.found(found.inspect_err(|error| shared.fail(error)).ok()?);
        Some(pass)
    }

    /// The digest of its state. Reads all rows, and blocks on the disk for as long as a snapshot takes.
    pub fn digest(&self) -> Result<Digest, DiskError> {
        let machine = Machine { shared: self.shared.clone(), leads: Arc::default() };
        Digest::of(&*machine.snapshot()?)
    }

    /// Stops the replica. Waiting commands are answered "try again"; its data and log stay.
    pub async fn close(&self) {
        self.shared.set_closed();
        drop(self.mailbox.lock().take());
        self.shared.feeding.send_modify(|told| told.closed = true);
        self.group.close().await;
    }
}

fn closed() -> Refusal {
    Refusal::Unavailable("the replica is closed".to_owned())
}

/// Removes all rows of a partition from this node, durably. No replica of it may run here.
pub fn remove(rows: &dyn Rows, description: &PartitionDescription) -> Result<(), DiskError> {
    let mut ranges = every_range(description);
    ranges.push((stator_environment::Family::State, crate::rows::own_range(description.id)));
    remove_data(rows, ranges)
}

/// The description of a stored partition, without its members; `None` if it has no state here.
pub fn stored_description(rows: &dyn Rows, partition: PartitionId) -> Result<Option<PartitionDescription>, DiskError> {
    let view = ViewedRows(rows.view()?);
    let state = PartitionState::load(partition, &view).map_err(damaged)?;
    Ok(state.map(|state| PartitionDescription {
        id: partition,
        table: state.table(),
        tokens: state.tokens(),
        epoch: state.epoch(),
        members: Vec::new(),
    }))
}

#[cfg(test)]
mod tests;
