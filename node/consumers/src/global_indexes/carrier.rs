//! Carries changes from one partition to one index, while the partition is led here.

use super::GlobalIndexes;
use crate::runner::Led;
use futures::future::join_all;
use stator_changelog::SequenceNumber;
use stator_cluster::{Consistency, Deadline};
use stator_environment::Environment;
use stator_item::{PartitionId, TableId};
use stator_mutants::Mutant;
use stator_partition::{
    Refusal,
    global_indexes::{Delivery, Receiver, Session, SessionError, ShowFeeds},
};
use std::time::Duration;

/// The usual size of a batch, in bytes of change records. A backfill's page has the same size again.
const BATCH_BYTES_MIN: u64 = 256 * 1024;
/// The size to which batches grow while the index is behind. Records and page together must fit one log entry.
const BATCH_BYTES_MAX: u64 = 3 << 20;
/// A batch that took longer is followed by a smaller one, so that deliveries over a slow link meet their deadline.
const BATCH_TIME_MAX: Duration = Duration::from_millis(500);
/// A batch with more rows is followed by a smaller one, because the index's partition evaluates a delivery at once.
const BATCH_ROWS_MAX: usize = 4_096;
/// How long one command may take.
const COMMAND_MAX: Duration = Duration::from_secs(5);
/// While changes keep coming, batches are sent when the wall clock reaches a multiple of this, in milliseconds. So the batches of all
/// partitions of the table arrive together, and share an entry in the log of the index's partition.
const FLUSH_EVERY_MS: u64 = 100;
/// The least time between two saves of the cursor, as each is an entry in the log of the table's partition.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// Why a session failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CarryError {
    #[error("{0}")]
    Refused(#[from] Refusal),
    #[error("{0}")]
    Session(#[from] SessionError),
    #[error("the index has no partitions yet")]
    NoReceivers,
}

struct Carrier<'a> {
    indexes: &'a GlobalIndexes,
    led: &'a mut Led,
    index: TableId,
    session: Session,
    /// When the cursor was saved last, on the node's elapsed clock.
    saved_at: Duration,
    /// The size of the next batch.
    batch_bytes: u64,
}

/// Carries changes until the partition is not led here any more in this term, or does not feed the index any more.
pub(super) async fn carry(indexes: &GlobalIndexes, led: &mut Led, index: TableId) -> Result<(), CarryError> {
    let feeds = led.ask(ShowFeeds).await?;
    let Some(status) = feeds.into_iter().find(|status| status.index == index) else { return Ok(()) };
    let session = Session::new(led.replica.tokens(), status);
    let saved_at = indexes.node.environment().clock.elapsed();
    Carrier { indexes, led, index, session, saved_at, batch_bytes: BATCH_BYTES_MIN }.run().await
}

impl Carrier<'_> {
    fn environment(&self) -> &Environment {
        self.indexes.node.environment()
    }

    fn elapsed(&self) -> Duration {
        self.environment().clock.elapsed()
    }

    async fn run(mut self) -> Result<(), CarryError> {
        loop {
            let more = self.carry().await?;
            let is_save_due = self.session.is_ahead() && self.elapsed() >= self.saved_at + SAVE_EVERY;
            if self.session.is_done_unsaved() || is_save_due {
                self.save().await?;
            }
            if more {
                continue;
            }
            // More changes came while the last ones were delivered, so the next batch waits for others. A single change is sent at once.
            if self.led.last_change() > self.session.position() {
                self.wait_for_flush().await;
            }
            if !self.wait().await? {
                return Ok(());
            }
        }
    }

    async fn wait_for_flush(&self) {
        let environment = self.environment();
        let left_ms = FLUSH_EVERY_MS - environment.clock.wall_ms() % FLUSH_EVERY_MS;
        environment.sleep(Duration::from_millis(left_ms)).await;
    }

    /// Waits for the next change, and saves the cursor meanwhile. `false` if the session has ended, or the index is deleted.
    async fn wait(&mut self) -> Result<bool, CarryError> {
        loop {
            if !self.led.is_led() || !self.led.feeds(self.index) {
                return Ok(false);
            }
            if self.led.last_change() > self.session.position() {
                return Ok(true);
            }
            let environment = self.environment().clone();
            let until_save = (self.saved_at + SAVE_EVERY).saturating_sub(self.elapsed());
            tokio::select! {
                () = self.led.changed() => {}
                () = environment.sleep(until_save), if self.session.is_ahead() => self.save().await?,
            }
        }
    }

    /// Reads the next changes and delivers them to the index. Returns whether there are more.
    async fn carry(&mut self) -> Result<bool, CarryError> {
        let (indexes, begun) = (self.indexes, self.elapsed());
        let permit = if self.batch_bytes > BATCH_BYTES_MIN { indexes.large_batches.try_acquire().ok() } else { None };
        let bytes = if permit.is_some() { self.batch_bytes } else { BATCH_BYTES_MIN };
        let feed = self.led.ask(self.session.read(bytes)).await?;
        let rows = feed.changes.len() + feed.page.as_ref().map_or(0, |(page, _)| page.len());
        let pages_before = self.session.pages_delivered();
        let (oldest, more, unfit) = (feed.oldest.map(|oldest| oldest.physical_ms()), feed.more, feed.unfit);
        self.note(oldest);
        let receivers = self.receivers()?;
        let deliveries = self.session.deliver(*feed, &receivers)?;
        if stator_mutants::is(Mutant::MoveCursorEarly)
            && let Some(command) = self.session.save(&receivers)
        {
            self.led.ask(command).await?;
            self.session.saved();
        }
        self.deliver(deliveries).await?;
        self.note(None);
        // A busy node takes long for each round trip, so only larger batches let the index catch up.
        let may_grow = more && rows <= BATCH_ROWS_MAX && self.elapsed().saturating_sub(begun) <= BATCH_TIME_MAX;
        let next_bytes = if may_grow { bytes * 2 } else { bytes / 2 };
        self.batch_bytes = next_bytes.clamp(BATCH_BYTES_MIN, BATCH_BYTES_MAX);
        if self.session.pages_delivered() != pages_before {
            self.indexes.items_unfit.inc_by(unfit);
        }
        if let Some(oldest_ms) = oldest {
            let now_ms = self.environment().clock.wall_ms();
            let took = Duration::from_millis(now_ms.saturating_sub(oldest_ms));
            self.indexes.delivery_seconds.observe(took.as_secs_f64());
        }
        Ok(more)
    }

    /// Saves the cursor: every partition of the index has all changes before it.
    async fn save(&mut self) -> Result<(), CarryError> {
        let receivers = self.receivers()?;
        let others = self.session.tell_others(&receivers);
        self.deliver(others).await?;
        if let Some(command) = self.session.save(&receivers) {
            self.led.ask(command).await?;
            self.session.saved();
        }
        self.saved_at = self.elapsed();
        Ok(())
    }

    async fn deliver(&mut self, deliveries: Vec<(PartitionId, Delivery)>) -> Result<(), CarryError> {
        let deadline = Deadline(self.elapsed() + COMMAND_MAX);
        let sent = deliveries.into_iter().map(|(receiver, delivery)| self.deliver_to(receiver, delivery, deadline));
        for answer in join_all(sent).await {
            let (receiver, up_to) = answer?;
            self.indexes.deliveries.inc();
            self.session.confirm(receiver, up_to)?;
        }
        Ok(())
    }

    /// Delivers changes to one partition of the index. Returns the position up to which it has all changes.
    async fn deliver_to(
        &self,
        receiver: PartitionId,
        delivery: Delivery,
        deadline: Deadline,
    ) -> Result<(PartitionId, SequenceNumber), CarryError> {
        let GlobalIndexes { node, door, .. } = self.indexes;
        let tokens = node.catalog().partition(receiver).ok_or(CarryError::NoReceivers)?.tokens;
        let up_to = delivery.up_to;
        let outcome = door.ask((self.index, tokens.first), delivery, Consistency::Strong, deadline).await;
        if outcome.is_err() && stator_mutants::is(Mutant::TakeDeliveryAcrossGap) {
            return Ok((receiver, up_to));
        }
        let delivered = outcome?;
        let fed_from = (self.led.replica.table_id(), self.index);
        node.meters().note_full(fed_from, tokens, delivered.full_for, self.elapsed());
        Ok((receiver, delivered.up_to))
    }

    fn receivers(&self) -> Result<Vec<Receiver>, CarryError> {
        let catalog = self.indexes.node.catalog();
        let partitions = catalog.routing().partitions(self.index);
        let receivers: Vec<Receiver> =
            partitions.map(|partition| Receiver { partition: partition.id, tokens: partition.tokens }).collect();
        if receivers.is_empty() { Err(CarryError::NoReceivers) } else { Ok(receivers) }
    }

    fn note(&self, oldest_ms: Option<u64>) {
        let count = self.led.last_change().0.saturating_sub(self.session.position().0);
        self.led.note_backlog(count, oldest_ms);
    }
}
