//! Deletes expired items in the partitions that this node leads. When time to live is enabled, also indexes the existing items by expiry.
//!
//! Guarantees: this node decides once which seconds have expired, and the partition's leader checks each item again when it evaluates the
//! command. A partition without expired items costs nothing, and its group may be quiescent. The number of partitions worked on at once,
//! of items in a command and of items in a pass is bounded.
//!
//! All items of a second expire together. Deleted at once, they would keep every core and the disk busy for a moment. A node with a quota
//! of processor time (in a container, in a virtual machine) would use it up and stop until the next period. So all passes of a node share
//! one pacer, and usually keep at most one core busy.

mod leases;

use crate::{runner::Pacer, settings::Settings};
use bytes::Bytes;
use leases::{ExpiryLeases, Permission};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_cluster::{
    Node,
    progress::{WorkId, WorkKind},
};
use stator_environment::{Age, InFlight, Register, agreed_ms};
use stator_item::PartitionId;
use stator_partition::{
    PartitionState, Refusal,
    expiry::{EXPIRE_ITEMS_MAX, Expire, IndexExpiries, ReadUnindexed, Window},
    global_indexes::Backfill,
};
use stator_replica::{Backlog, Replica};
use std::{sync::Arc, time::Duration};
use tokio::sync::Notify;

/// The consumer's name in metrics and `stator status`.
pub const NAME: &str = "expiry";
/// Partitions in which items are deleted at once, and partitions in which they are indexed at once.
const AT_ONCE_MAX: usize = 8;
/// About how many items one pass deletes. Usually all of a second: if some are left, the next pass has to read the tombstones of the
/// deleted ones.
const PASS_ITEMS_MAX: usize = 10_000;
/// The pacer's time for a look at a partition. Without it, items that are already expired when they are written would cause endless looks.
const LOOK: Duration = Duration::from_millis(2);
/// The pacer's time for an item, unless the pass is late. So 5,000 items that expire in a second are deleted within a second.
const ITEM: Duration = Duration::from_micros(190);
/// A command deletes this many items on a node that is often idle. On a busy one it deletes up to [`EXPIRE_ITEMS_MAX`], which costs less
/// for each.
const ITEMS_LEAST: usize = 8;
/// A pass is late if its oldest item expired this many seconds ago. It then ignores the pacer.
const LAG_LATE_S: u64 = 4;

pub(crate) struct Expiry {
    node: Arc<Node>,
    look_every: Duration,
    age: Age,
    leases: Arc<ExpiryLeases>,
    sweeping: Arc<InFlight<PartitionId>>,
    filling: Arc<InFlight<PartitionId>>,
    /// Shared by the passes over all partitions.
    pacer: Pacer,
    /// Notified when a pass is over and more items are due.
    passed: Notify,
    items_expired: Counter,
}

impl Expiry {
    pub fn new(node: &Arc<Node>, settings: &Settings, registry: &mut Registry) -> Arc<Expiry> {
        let registry = registry.sub_registry_with_prefix("stator_expiry");
        Arc::new(Expiry {
            node: node.clone(),
            look_every: settings.expiries_look_every,
            age: Age::new(node.environment().clock.clone()),
            leases: ExpiryLeases::new(node),
            sweeping: InFlight::new(AT_ONCE_MAX),
            filling: InFlight::new(AT_ONCE_MAX),
            pacer: Pacer::default(),
            passed: Notify::new(),
            items_expired: registry.metric("items_expired", "Items deleted as their time to live was over"),
        })
    }

    /// Runs for as long as the node does.
    pub async fn run(self: Arc<Expiry>) {
        let mut last = None;
        loop {
            let _ = self.node.environment().timeout(self.look_every, self.passed.notified()).await;
            last = self.look(last);
        }
    }

    /// Starts passes over partitions with expired items. Begins after `last`, the last partition of the look before, so that none starves.
    fn look(self: &Arc<Expiry>, last: Option<PartitionId>) -> Option<PartitionId> {
        let Some(window) = self.window() else { return last };
        let mut led = Vec::new();
        for replica in self.node.replicas() {
            if replica.leadership().leads && replica.applied(PartitionState::has_expiries) == Some(true) {
                replica.backlogs.begin(NAME, 0);
                led.push(replica);
            } else {
                replica.backlogs.forget(NAME, 0);
            }
        }
        let behind = led.partition_point(|replica| Some(replica.description().id) <= last);
        led.rotate_left(behind);
        let mut begun = last;
        for replica in led {
            let partition = replica.description().id;
            if replica.applied(PartitionState::is_filling_expiries) == Some(true) {
                self.begin_filling(partition, replica.clone());
            }
            // Leases are renewed for all due partitions, because one could end before its partition's next turn.
            let is_ready = replica.may_be_due(window) && self.leases.is_ready(&replica, window);
            if is_ready && self.begin_sweeping(partition, replica) {
                begun = Some(partition);
            }
        }
        begun
    }

    /// The seconds that have expired by the clocks of this node and others; `None` if too few clocks are known.
    fn window(&self) -> Option<Window> {
        let nodes_count = self.node.catalog().joined_nodes().count();
        let mut clocks = self.node.clocks();
        clocks.push(self.age.now_ms());
        agreed_ms(clocks, nodes_count).map(Window::at)
    }

    /// `false` if a pass over the partition is running, or too many others are.
    fn begin_sweeping(self: &Arc<Expiry>, partition: PartitionId, replica: Arc<Replica>) -> bool {
        let expiry = self.clone();
        let sweep = async move {
            match expiry.sweep(&replica).await {
                Ok(true) => expiry.passed.notify_one(),
                Ok(false) => {}
                Err(refusal) => tracing::debug!(%partition, %refusal, "expired items are not deleted yet"),
            }
        };
        self.sweeping.spawn(&*self.node.environment().tasks, "expiry sweep", partition, sweep)
    }

    /// One pass over a partition. `true` if more items are due, here or in a partition that had to wait for a free pass.
    async fn sweep(&self, replica: &Arc<Replica>) -> Result<bool, Refusal> {
        self.turn(LOOK, LOOK).await;
        let Some(window) = self.window() else { return Ok(false) };
        let (window, may_delete) = match self.leases.permission(replica, window) {
            Permission::Delete(window) => (window, true),
            Permission::Count => (window, false),
            Permission::Wait => return Ok(false),
        };
        let looked_at = replica.clone();
        let look = move || looked_at.due(window, PASS_ITEMS_MAX);
        let Some(pass) = self.node.environment().blocking(look).await.flatten() else { return Ok(false) };
        let due = &pass.due;
        let oldest_s = due.soonest_s.filter(|_| due.count > 0);
        let oldest_ms = oldest_s.map(|oldest_s| oldest_s.saturating_mul(1_000));
        replica.backlogs.note(NAME, 0, Backlog { count: due.count, oldest_ms });
        if !may_delete {
            return Ok(false);
        }
        let is_late = oldest_s.is_some_and(|oldest_s| window.last_s.saturating_sub(oldest_s) >= LAG_LATE_S);
        let (mut left, mut deleted) = (&due.row_keys[..], 0);
        while !left.is_empty() {
            let count = match is_late {
                true => EXPIRE_ITEMS_MAX,
                false => self.next_items(left.len()).await,
            };
            let (row_keys, others) = left.split_at(count.min(left.len()));
            deleted += self.expire(replica, row_keys, window).await?;
            left = others;
        }
        let is_more_due = (due.row_keys.len() as u64) < due.count;
        // Otherwise the backlog would stay until the next pass, which may be long in coming if the clock is set back.
        if deleted == due.count {
            replica.backlogs.note(NAME, 0, Backlog::default());
        }
        pass.end(deleted);
        // If no item could be deleted, transactions hold them: then the next regular look is early enough.
        Ok(deleted > 0 && (is_more_due || self.sweeping.is_full()))
    }

    /// Waits until the next command may be sent, and returns how many of the `left` items it may delete.
    async fn next_items(&self, left: usize) -> usize {
        let time = self.turn(ITEM * left.min(ITEMS_LEAST) as u32, ITEM * EXPIRE_ITEMS_MAX as u32).await;
        (time.as_micros() / ITEM.as_micros()) as usize
    }

    async fn turn(&self, least: Duration, most: Duration) -> Duration {
        self.pacer.next(self.node.environment(), self.node.requests(), least, most).await
    }

    async fn expire(&self, replica: &Replica, row_keys: &[Bytes], window: Window) -> Result<u64, Refusal> {
        let expire = Expire { due: row_keys.to_vec(), window };
        let items = replica.ask(expire).await?;
        self.items_expired.inc_by(items);
        if items > 0 {
            self.node.progress.advance(WorkId::in_partition(WorkKind::Expiry, replica.description().id, 0));
        }
        Ok(items)
    }

    fn begin_filling(self: &Arc<Expiry>, partition: PartitionId, replica: Arc<Replica>) {
        let expiry = self.clone();
        let fill = async move {
            if let Err(refusal) = expiry.fill(&replica).await {
                tracing::debug!(%partition, %refusal, "items are not in the order of their expiry yet");
            }
        };
        self.filling.spawn(&*self.node.environment().tasks, "expiry backfill", partition, fill);
    }

    /// Indexes existing items by expiry, page by page. The partition's state says where to continue.
    async fn fill(&self, replica: &Replica) -> Result<(), Refusal> {
        let environment = self.node.environment();
        loop {
            let begun = environment.clock.elapsed();
            let page = replica.ask(ReadUnindexed).await?;
            let is_last = page.backfill == Backfill::Done;
            replica.ask(IndexExpiries(*page)).await?;
            if is_last {
                return Ok(());
            }
            // Pauses for as long as the page took, to leave half of the time to clients.
            environment.sleep(environment.clock.elapsed().saturating_sub(begun)).await;
        }
    }
}
