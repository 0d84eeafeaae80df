//! Deletes expired items in the partitions that this node leads. When TTL is enabled, also backfills the index of items
//! by expiry time. An *expiry pass* is one round of finding and deleting a partition's expired items.
//!
//! Guarantees: this node picks the range of expired timestamps, and the partition's leader checks each item again when
//! it evaluates the delete command. A partition without expired items costs nothing, and its Raft group may stay
//! quiescent. The numbers of concurrent partitions, of items per command and of items per pass are bounded.
//!
//! All items with the same expiry second become due together. Deleting them at once would briefly saturate every core
//! and the disk, and a node with a CPU quota (in a container or virtual machine) would be throttled until the next
//! period. So all passes of a node share one rate limiter and usually keep at most one core busy.

mod leases;

use crate::JobSettings;
use bytes::Bytes;
use leases::{ExpiryLeases, Permission};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_cluster::{
    Node,
    progress::{WorkId, WorkKind},
};
use stator_commands::{
    Refusal,
    expiry::{EXPIRE_ITEMS_MAX, Expire, IndexExpiries, ReadUnindexed},
    global_indexes::Backfill,
};
use stator_environment::{AgeClock, InFlight, Register, agreed_ms};
use stator_item::PartitionId;
use stator_jobs::Pacer;
use stator_partition::PartitionState;
use stator_replica::{Backlog, Replica};
use stator_rows::expiry::Window;
use std::{sync::Arc, time::Duration};
use tokio::sync::Notify;

/// The name of this background task in metrics and `stator status`.
pub(crate) const NAME: &str = "expiry";
/// Maximum number of partitions in which expired items are deleted concurrently. The same limit applies separately to
/// backfills of the TTL index.
const CONCURRENCY_MAX: usize = 8;
/// Approximate maximum number of expired items that one scan of a partition deletes. The limit usually covers all items
/// that expire in one second, so the next scan need not skip over the tombstones of the deleted items.
const PASS_ITEMS_MAX: usize = 10_000;
/// The cost of scanning a partition for expired items, as a delay in the TTL rate limiter. Without this cost, a client
/// that keeps writing already expired items would cause nonstop scans.
const SCAN_COST: Duration = Duration::from_millis(2);
/// The delay that the TTL rate limiter adds for each deleted item. This allows about 5,000 deletions per second. There
/// is no delay while deletion is lagging.
const ITEM_COST: Duration = Duration::from_micros(190);
/// Items per delete command on a mostly idle node. A busy node deletes up to [`EXPIRE_ITEMS_MAX`] per command, which
/// costs less per item.
const BATCH_ITEMS_MIN: usize = 8;
/// A partition deletes expired items without a rate limit once any item has been expired for this many seconds.
const LAG_LATE_S: u64 = 4;

pub(crate) struct Expiry {
    node: Arc<Node>,
    poll_interval: Duration,
    age: AgeClock,
    leases: Arc<ExpiryLeases>,
    sweeping: Arc<InFlight<PartitionId>>,
    backfilling: Arc<InFlight<PartitionId>>,
    /// The rate limiter that TTL deletions in all partitions share.
    pacer: Pacer,
    /// Notified when a round of TTL deletions in a partition has finished and more expired items remain.
    pass_finished: Notify,
    items_expired: Counter,
}

impl Expiry {
    pub fn new(node: &Arc<Node>, settings: &JobSettings, registry: &mut Registry) -> Arc<Expiry> {
        let registry = registry.sub_registry_with_prefix("stator_expiry");
        Arc::new(Expiry {
            node: node.clone(),
            poll_interval: settings.expiry_poll_interval,
            age: AgeClock::new(node.environment().clock.clone()),
            leases: ExpiryLeases::new(node),
            sweeping: InFlight::new(CONCURRENCY_MAX),
            backfilling: InFlight::new(CONCURRENCY_MAX),
            pacer: Pacer::default(),
            pass_finished: Notify::new(),
            items_expired: registry.metric("items_expired", "Items deleted because their time to live expired"),
        })
    }

    /// Periodically deletes expired items until the node stops.
    pub async fn run(self: Arc<Expiry>) {
        let mut last = None;
        loop {
            let _ = self.node.environment().timeout(self.poll_interval, self.pass_finished.notified()).await;
            last = self.start_passes(last);
        }
    }

    /// Starts a deletion task for each partition with expired items. Goes round-robin from the partition after `last`,
    /// so that none starves, and returns the last partition for which a task was started.
    fn start_passes(self: &Arc<Expiry>, last: Option<PartitionId>) -> Option<PartitionId> {
        let Some(window) = self.window() else { return last };
        let mut led_replicas = Vec::new();
        for replica in self.node.replicas() {
            if replica.leadership().leads && replica.applied(PartitionState::has_expiries) == Some(true) {
                replica.backlogs.register(NAME, 0);
                led_replicas.push(replica);
            } else {
                replica.backlogs.remove(NAME, 0);
            }
        }
        let first = led_replicas.partition_point(|replica| Some(replica.description().id) <= last);
        led_replicas.rotate_left(first);
        let mut started = last;
        for replica in led_replicas {
            let partition = replica.description().id;
            if replica.applied(PartitionState::is_filling_expiries) == Some(true) {
                self.start_backfill(partition, replica.clone());
            }
            // A node needs a lease to delete the expired items of a global table. Renew it even if this partition
            // cannot start deleting now, because the lease could run out before the partition's next turn.
            let is_ready = replica.may_have_expired_items(window) && self.leases.is_ready(&replica, window);
            if is_ready && self.start_sweep(partition, replica) {
                started = Some(partition);
            }
        }
        started
    }

    /// Returns the range of TTL timestamps that the nodes' clocks agree have expired, or `None` if too few clocks are
    /// known.
    fn window(&self) -> Option<Window> {
        let nodes_count = self.node.catalog().joined_nodes().count();
        let mut clocks = self.node.clocks();
        clocks.push(self.age.now_ms());
        agreed_ms(clocks, nodes_count).map(Window::at)
    }

    /// Starts a task that deletes a partition's expired items. Returns `false` if the partition already has such a
    /// task, or the concurrency limit is reached.
    fn start_sweep(self: &Arc<Expiry>, partition: PartitionId, replica: Arc<Replica>) -> bool {
        let expiry = self.clone();
        let sweep = async move {
            match expiry.sweep(&replica).await {
                Ok(true) => expiry.pass_finished.notify_one(),
                Ok(false) => {}
                Err(refusal) => tracing::debug!(%partition, %refusal, "could not delete expired items; will retry"),
            }
        };
        self.sweeping.spawn(&*self.node.environment().tasks, "expiry sweep", partition, sweep)
    }

    /// Scans a partition once and deletes its expired items. Returns `true` if expired items remain, either in this
    /// partition or in another one that had to wait because of the concurrency limit.
    async fn sweep(&self, replica: &Arc<Replica>) -> Result<bool, Refusal> {
        self.pace(SCAN_COST, SCAN_COST).await;
        let Some(window) = self.window() else { return Ok(false) };
        let (window, may_delete) = match self.leases.permission(replica, window) {
            Permission::Delete(window) => (window, true),
            Permission::Count => (window, false),
            Permission::Wait => return Ok(false),
        };
        let scanned = replica.clone();
        let scan = move || scanned.start_expiry_pass(window, PASS_ITEMS_MAX);
        let Some(pass) = self.node.environment().blocking(scan).await.flatten() else { return Ok(false) };
        let due = &pass.due;
        let oldest_s = due.soonest_s.filter(|_| due.count > 0);
        let oldest_ms = oldest_s.map(|oldest_s| oldest_s.saturating_mul(1_000));
        replica.backlogs.update(NAME, 0, Backlog { count: due.count, oldest_ms });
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
        // Clear the metric of undeleted expired items now, because the next scan may be far off if the clock is set
        // back.
        if deleted == due.count {
            replica.backlogs.update(NAME, 0, Backlog::default());
        }
        pass.end(deleted);
        // If no item could be deleted, transactions have locked them, so wait for the next regular poll.
        Ok(deleted > 0 && (is_more_due || self.sweeping.is_full()))
    }

    /// Waits until the rate limiter allows the next delete command, and returns how many of the `left` remaining items
    /// that command may delete.
    async fn next_items(&self, left: usize) -> usize {
        let time = self.pace(ITEM_COST * left.min(BATCH_ITEMS_MIN) as u32, ITEM_COST * EXPIRE_ITEMS_MAX as u32).await;
        (time.as_micros() / ITEM_COST.as_micros()) as usize
    }

    async fn pace(&self, min: Duration, max: Duration) -> Duration {
        self.pacer.next(self.node.environment(), self.node.requests(), min, max).await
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

    fn start_backfill(self: &Arc<Expiry>, partition: PartitionId, replica: Arc<Replica>) {
        let expiry = self.clone();
        let backfill = async move {
            if let Err(refusal) = expiry.backfill(&replica).await {
                tracing::debug!(%partition, %refusal, "could not backfill the expiry index; will retry");
            }
        };
        self.backfilling.spawn(&*self.node.environment().tasks, "expiry backfill", partition, backfill);
    }

    /// Adds existing items to the index by expiry time, page by page, resuming from the position saved in the
    /// partition. Unlike other backfills it does not wait for disk space, because expiry is what frees some.
    async fn backfill(&self, replica: &Replica) -> Result<(), Refusal> {
        let environment = self.node.environment();
        loop {
            let started = environment.clock.elapsed();
            let page = replica.ask(ReadUnindexed).await?;
            let is_last = page.backfill == Backfill::Done;
            replica.ask(IndexExpiries(*page)).await?;
            if is_last {
                return Ok(());
            }
            // Pause for as long as backfilling this page took, to leave half of the time to client requests.
            environment.sleep(environment.clock.elapsed().saturating_sub(started)).await;
        }
    }
}
