//! The interface through which a service handles its entities.

use crate::Targets;
use stator_catalog::Catalog;
use stator_environment::{Backoff, BoxFuture};
use stator_messages::{Action, DELIVERY_AGE_MAX_MS, DueTime, EntityId, Origin, Settings, Settlement, Stored};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// The longest result of [`retry_delay`].
pub const RETRY_DELAY_MAX: Duration = BACKOFF.max;
pub(crate) const BACKOFF: Backoff = Backoff::from_millis(250, 30_000);
/// The age at which a sender gives a delivery up: an hour before its receivers would refuse it as too old.
pub const SENDER_AGE_MAX_MS: u64 = DELIVERY_AGE_MAX_MS - 60 * 60 * 1_000;

const FULL_TIMER_TARGET: &str = "full";

/// A kind of entity, such as a queue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Kind {
    /// The highest byte of the entities' ids. It is persisted, and `docs/design/messages.md` lists the numbers in use.
    pub number: u8,
    /// The name in metrics, logs and `stator status`, such as `queue`.
    pub name: &'static str,
    /// Whether the catalog defines the entities, each of which then needs a token of its own. See
    /// [`EntityHandler::definition`].
    pub is_in_catalog: bool,
    /// The number of batches that a node pushes at a time. One [resource](EntityHandler::resource_of) gets at most half
    /// of them. One without a running batch gets one even at the limit, up to four times the limit in total.
    pub concurrency: usize,
    /// The most deliveries of one group in a batch. A delivery without a group is a batch of its own.
    pub batch_count_max: u32,
    /// The most bytes of bodies in a batch. The first delivery is included even if it is larger.
    pub batch_bytes_max: u64,
}

impl Kind {
    /// Returns a kind that is in the catalog and has no pushed deliveries, such as the shard of a stream.
    pub const fn without_pushes(number: u8, name: &'static str) -> Kind {
        Kind { number, name, is_in_catalog: true, concurrency: 1, batch_count_max: 1, batch_bytes_max: 0 }
    }
}

/// The catalog's definition of an entity.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Definition {
    /// The resource's name in metrics and `stator status`, without quotes. Entities with one name are reported as one.
    pub name: String,
    /// The entity's settings.
    pub settings: Settings,
}

/// Handles the entities of one kind.
pub trait EntityHandler: Send + Sync + 'static {
    /// Returns the kind, which must not change.
    fn kind(&self) -> Kind;

    /// Returns the definition of an entity whose kind [is in the catalog](Kind::is_in_catalog).
    ///
    /// Every ten seconds, the partition's leader gives its entities the defined settings, and deletes those that have
    /// neither a definition nor pushed deliveries. So a request that fails after its catalog change needs no repair.
    fn definition(&self, _catalog: &Catalog, _entity: EntityId) -> Option<Definition> {
        None
    }

    /// Returns a key that is equal for the entities of one resource, such as the shards of a stream. They have one
    /// share of the kind's [concurrency](Kind::concurrency).
    fn resource_of(&self, entity: EntityId) -> u128 {
        entity.id
    }

    /// Returns a key that is equal for the resources of one owner, such as the HTTP subscriptions of a topic. They have
    /// one share of the nodes' quota, and run at most twice the kind's concurrency together.
    fn owner_of(&self, entity: EntityId) -> u128 {
        self.resource_of(entity)
    }

    /// Returns whether records stay after they are read, as in a Kinesis stream. Their removal is then no discard, and
    /// each reader reports those that it has [missed](stator_messages::LogPage::expired_below).
    fn keeps_read_records(&self) -> bool {
        false
    }

    /// Makes one attempt to push a batch, and returns the settlements of its deliveries. The claims are extended while
    /// the future runs. It may be dropped once all receipts are invalid, as when another node has claimed the batch.
    ///
    /// If the settlements delete or redirect only the first deliveries, they are stored, and then the rest is pushed
    /// under the same claim, which uses up no attempt.
    ///
    /// Any other omitted delivery is pushed again a few seconds later, unless the handler has removed it with a
    /// [commit](crate::Messages::commit). That commit must be its last step, and must not settle by rescheduling.
    ///
    /// Only the handler of a kind [without pushes](Kind::without_pushes) may omit this.
    fn push<'a>(&'a self, _batch: &'a Batch, _targets: &'a Targets) -> BoxFuture<'a, Vec<Settlement>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// May handle a timer before it is claimed, which saves a write. The future returns whether it has removed the
    /// timer with a commit. If not, the timer is claimed and [pushed](Self::push).
    ///
    /// Another node may do the same meanwhile, so all effects must be safe to repeat.
    fn fire<'a>(&'a self, _timer: DueTimer, _targets: &'a Targets) -> Option<BoxFuture<'a, bool>> {
        None
    }
}

/// A pushed delivery without a group that is due, and not claimed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DueTimer {
    /// The entity.
    pub entity: EntityId,
    /// The number of the delivery.
    pub number: u64,
    /// Its due time, in milliseconds since 1970.
    pub due_ms: u64,
}

/// Claimed deliveries of one entity: either the first ones of a group in order, or one without a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    /// The entity.
    pub entity: EntityId,
    /// At least one delivery.
    pub deliveries: Vec<Stored>,
    /// The time of the claim, by a clock that ignores forward jumps.
    pub age_ms: u64,
}

impl Batch {
    /// Returns the position by which a receiving entity stores a delivery exactly once, or `None` without a group.
    /// All deliveries of the group must go to the same entity.
    pub fn origin(&self, stored: &Stored) -> Option<Origin> {
        Some(self.origin_in(stored.delivery.group.as_ref()?, stored.id.number, stored.delivery.created_ms))
    }

    /// Like [`origin`](Batch::origin), for a service that numbers the messages of a group itself.
    pub fn origin_in(&self, group: &[u8], sequence: u64, created_ms: u64) -> Origin {
        Origin::new([self.entity.id, xxh3_128(group)].map(u128::to_be_bytes).concat().into(), sequence, created_ms)
    }

    /// Returns the time since a delivery was created.
    pub fn age(&self, stored: &Stored) -> Duration {
        Duration::from_millis(self.age_ms.saturating_sub(stored.delivery.created_ms))
    }

    /// Returns whether a delivery must be given up, because receivers will soon be unable to recognize its repetition.
    pub fn is_too_old(&self, stored: &Stored) -> bool {
        self.age(stored) >= Duration::from_millis(SENDER_AGE_MAX_MS)
    }

    /// Returns the settlements that apply one action to all deliveries.
    pub fn settle_all(&self, action: &Action) -> Vec<Settlement> {
        self.deliveries.iter().map(|stored| Settlement { receipt: stored.receipt(), action: action.clone() }).collect()
    }

    /// Returns the settlements that retry all deliveries after the first one's [`retry_delay`].
    pub fn retry_all(&self) -> Vec<Settlement> {
        self.settle_all(&Action::Reschedule(self.retry_time()))
    }

    /// Like [`retry_all`](Batch::retry_all), for a timer whose run [found no room](crate::MessagesError::is_full). It
    /// marks the timer in its target, to distinguish the runs that it misses from those of an outage.
    pub fn retry_full_timer(&self) -> Vec<Settlement> {
        self.settle_all(&Action::Retry(self.retry_time(), FULL_TIMER_TARGET.into()))
    }

    /// Returns whether [`retry_full_timer`](Batch::retry_full_timer) has delayed the batch.
    pub fn was_full(&self) -> bool {
        self.deliveries.iter().any(|stored| stored.delivery.target == FULL_TIMER_TARGET)
    }

    fn retry_time(&self) -> DueTime {
        let delay = retry_delay(self.deliveries.first().map_or(1, |first| first.delivery.attempts));
        DueTime::After(delay.as_millis() as u64)
    }
}

/// Returns the backoff of a delivery whose attempts have all failed: 250 ms after the first, doubling up to 30 s.
pub fn retry_delay(attempts: u32) -> Duration {
    BACKOFF.delay(attempts.saturating_sub(1))
}
