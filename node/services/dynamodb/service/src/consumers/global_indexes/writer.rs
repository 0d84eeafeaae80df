//! Writes the changes of one partition to one global index while this node leads the partition.

use super::{
    BATCH_BYTES_MIN, GlobalIndexes, bypass,
    sending::{IndexWriteError, Sending},
    wait_for_flush,
};
use stator_commands::{
    Refusal,
    global_indexes::{Backfill, Delivery, DescribeFeeds, FeedStatus, Receiver, Session},
    resize::Drain,
};
use stator_environment::Environment;
use stator_faults_service::Kind;
use stator_item::TableId;
use stator_jobs::PartitionLeader;
use stator_mutants::Mutant;
use stator_partition::cursors;
use std::{pin::pin, sync::Arc, time::Duration};

/// Maximum batch size in bytes while the index is lagging. A batch's change records and backfilled items together must
/// fit in one Raft entry.
const BATCH_BYTES_MAX: u64 = 3 << 20;
/// If a batch takes longer than this, the next one is smaller, so that deliveries over a slow link meet their deadline.
const BATCH_TIME_MAX: Duration = Duration::from_millis(500);
/// If a batch has more rows than this, the next one is smaller, because an index partition processes a whole batch in
/// one step.
const BATCH_ROWS_MAX: usize = 4_096;
/// How long an index partition that does not answer holds up the others.
const BYPASS_AFTER: Duration = Duration::from_secs(1);
/// Minimum time between two saves of the index's position in the change log, because each save is a Raft entry in the
/// table's partition.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a partition reports its backlog while it waits for its predecessors.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(1);

struct IndexWriter<'a> {
    indexes: &'a Arc<GlobalIndexes>,
    leader: &'a mut PartitionLeader,
    index: TableId,
    session: Session,
    /// When the index's position in the change log was last saved, on the node's monotonic clock.
    saved_at: Duration,
    /// The size of the next batch in bytes.
    batch_bytes: u64,
}

/// Writes the partition's changes to the index until this leadership term ends or the partition drops the index.
pub(super) async fn write_index(
    indexes: &Arc<GlobalIndexes>,
    leader: &mut PartitionLeader,
    index: TableId,
) -> Result<(), IndexWriteError> {
    if !stator_mutants::is(Mutant::DeliverBeforePredecessor) {
        wait_for_predecessors(indexes, leader, index).await?;
    }
    let Some(status) = feed_status(leader, index).await? else { return Ok(()) };
    let session = Session::new(leader.replica.span(), status);
    let saved_at = indexes.node.environment().clock.elapsed();
    IndexWriter { indexes, leader, index, session, saved_at, batch_bytes: BATCH_BYTES_MIN }.run().await
}

/// Waits until the index has all changes that the partition's predecessors made before a split or merge. Those would be
/// rejected as stale after this partition's first delivery.
async fn wait_for_predecessors(
    indexes: &GlobalIndexes,
    leader: &PartitionLeader,
    index: TableId,
) -> Result<(), Refusal> {
    let environment = indexes.node.environment();
    let mut drained = pin!(leader.wait_for_predecessors(&indexes.node, Drain::Index(index)));
    let (_waiting, mut oldest_ms) = (indexes.waiting.enter(leader.replica.description().id, index), None);
    loop {
        if let Some(outcome) = environment.timeout(BACKLOG_INTERVAL, drained.as_mut()).await {
            return outcome;
        }
        let Some(cursor) = leader.replica.applied(|state| cursors::index(state, index)).flatten() else {
            leader.clear_backlog();
            continue;
        };
        oldest_ms = oldest_ms.or((leader.last_change() > cursor.processed).then(|| environment.clock.wall_ms()));
        leader.record_backlog(cursor.processed, oldest_ms);
    }
}

/// Returns the partition's saved progress for the index, or `None` if the partition does not feed it.
async fn feed_status(leader: &PartitionLeader, index: TableId) -> Result<Option<FeedStatus>, Refusal> {
    if !leader.is_retired() {
        return Ok(leader.ask(DescribeFeeds).await?.into_iter().find(|status| status.index == index));
    }
    // A retired partition refuses `DescribeFeeds`, so that nobody takes its backfill for that of its successors.
    let cursor = leader.replica.applied(|state| cursors::index(state, index));
    let cursor = cursor.ok_or_else(|| Refusal::Unavailable("the replica has no usable state".to_owned()))?;
    Ok(cursor.map(|cursor| FeedStatus { index, cursor: cursor.processed, backfill: Backfill::Done }))
}

impl IndexWriter<'_> {
    fn environment(&self) -> &Environment {
        self.indexes.node.environment()
    }

    fn elapsed(&self) -> Duration {
        self.environment().clock.elapsed()
    }

    async fn run(mut self) -> Result<(), IndexWriteError> {
        loop {
            let more = self.write_batch().await?;
            let is_save_due = self.session.is_ahead() && self.elapsed() >= self.saved_at + SAVE_INTERVAL;
            if self.session.is_done_unsaved() || is_save_due {
                self.save().await?;
            }
            if more {
                continue;
            }
            // More changes arrived during the last delivery, so wait and batch them. An isolated change is sent
            // immediately.
            if self.leader.last_change() > self.session.position() {
                wait_for_flush(self.environment()).await;
            }
            if !self.wait().await? {
                return Ok(());
            }
        }
    }

    /// Waits for the partition's next change, and periodically saves the index's position in the change log meanwhile.
    /// Returns `false` if leadership was lost or the index was deleted.
    async fn wait(&mut self) -> Result<bool, IndexWriteError> {
        loop {
            if !self.leader.is_leader() || !self.leader.feeds(self.index) {
                return Ok(false);
            }
            if self.leader.last_change() > self.session.position() {
                return Ok(true);
            }
            let environment = self.environment().clone();
            let is_backfill_paused = self.session.pages_delivered() != Backfill::Done;
            // The successors of a retired partition wait until it has saved its last position.
            let interval = if self.leader.is_retired() { Duration::ZERO } else { SAVE_INTERVAL };
            let until_save = (self.saved_at + interval).saturating_sub(self.elapsed());
            tokio::select! {
                () = self.leader.changed() => {}
                () = environment.sleep(BACKLOG_INTERVAL), if is_backfill_paused => return Ok(true),
                () = environment.sleep(until_save), if self.session.is_ahead() => self.save().await?,
            }
        }
    }

    /// Returns whether all nodes of the index have disk space for background work.
    fn has_room_for_backfill(&self) -> bool {
        let (node, catalog) = (&self.indexes.node, self.indexes.node.catalog());
        let mut partitions = catalog.routing().partitions(self.index);
        let full = partitions.find_map(|partition| node.impairments.member_without_room(&partition.members));
        full.inspect(|node| tracing::warn!(%node, "an index backfill waits for disk space")).is_none()
    }

    /// Reads the next changes and delivers them to the index. Returns whether there are more.
    async fn write_batch(&mut self) -> Result<bool, IndexWriteError> {
        let (indexes, started) = (self.indexes, self.elapsed());
        let permit = if self.batch_bytes > BATCH_BYTES_MIN { indexes.large_batches.try_acquire().ok() } else { None };
        let bytes = if permit.is_some() { self.batch_bytes } else { BATCH_BYTES_MIN };
        let mut read = self.session.read(bytes);
        if self.session.pages_delivered() != Backfill::Done && !self.has_room_for_backfill() {
            // Read no page. New changes are still delivered, or the change log would fill up and stop the table.
            read.backfill = Some(Backfill::Done);
        }
        let feed = self.leader.ask(read).await?;
        let rows = feed.changes.len() + feed.page.as_ref().map_or(0, |(page, _)| page.len());
        let pages_before = self.session.pages_delivered();
        let (oldest, more, key_violations) =
            (feed.oldest.map(|oldest| oldest.physical_ms()), feed.more, feed.key_violations);
        self.leader.record_backlog(self.session.position(), oldest);
        // A full batch is not delayed, or the change log would fill up and throttle the table.
        if !more && !feed.changes.is_empty() {
            self.inject_lag().await;
        }
        let receivers = indexes.receivers(self.index)?;
        let deliveries = self.session.deliver(*feed, &receivers)?;
        if stator_mutants::is(Mutant::AdvanceCursorEarly)
            && let Some(command) = self.session.save()
        {
            self.leader.ask(command).await?;
            self.session.saved();
        }
        self.deliver(deliveries, &receivers).await?;
        self.leader.record_backlog(self.session.position(), None);
        // Round trips are slow on a busy node, so the index can only catch up with larger batches.
        let may_grow = more && rows <= BATCH_ROWS_MAX && self.elapsed().saturating_sub(started) <= BATCH_TIME_MAX;
        let next_bytes = if may_grow { bytes * 2 } else { bytes / 2 };
        self.batch_bytes = next_bytes.clamp(BATCH_BYTES_MIN, BATCH_BYTES_MAX);
        if self.session.pages_delivered() != pages_before {
            self.indexes.key_violations.inc_by(key_violations);
        }
        if let Some(oldest_ms) = oldest {
            let now_ms = self.environment().clock.wall_ms();
            let took = Duration::from_millis(now_ms.saturating_sub(oldest_ms));
            self.indexes.delivery_seconds.observe(took.as_secs_f64());
        }
        Ok(more)
    }

    /// Waits before a delivery if a fault rule says so.
    async fn inject_lag(&self) {
        let Some(faults) = self.indexes.faults.as_ref().filter(|faults| faults.has_rules()) else { return };
        let choice = self.indexes.node.catalog().owning_table(self.index).and_then(|table| {
            faults.choose(Kind::IndexLag, &[&table.name], &table.global_index_by_id(self.index)?.name)
        });
        let Some(choice) = choice else { return };
        tokio::select! {
            biased;
            () = faults.wait(&choice, "") => {}
            () = self.leader.leadership_lost() => {}
        }
    }

    /// Saves the change log position up to which every index partition has received all changes.
    async fn save(&mut self) -> Result<(), IndexWriteError> {
        if let Some(command) = self.session.save() {
            self.leader.ask(command).await?;
            self.session.saved();
        }
        self.saved_at = self.elapsed();
        Ok(())
    }

    /// Sends a batch and waits for all replies. If some are late or fail, a bypass serves the other index partitions.
    async fn deliver(
        &mut self,
        deliveries: Vec<(Receiver, Delivery)>,
        receivers: &[Receiver],
    ) -> Result<(), IndexWriteError> {
        let (indexes, replica) = (self.indexes, &self.leader.replica);
        let mut sending = Sending::start(indexes, replica.table_id(), deliveries);
        indexes.node.environment().timeout(BYPASS_AFTER, sending.confirm_all(&mut self.session)).await;
        // After a split or merge of an index partition, the next session delivers to its successors at once.
        if !sending.has_met_retired()
            && let Some(session) = self.session.bypass().filter(|bypass| !bypass.skips_all(receivers))
        {
            bypass::start(indexes, replica.clone(), self.index, session);
        }
        sending.confirm_all(&mut self.session).await;
        sending.into_result()
    }
}
