//! Sends the changes of one partition to one region while this node leads the partition.
//!
//! Resending is safe, because the receiving region keeps the higher version of each item. A sender therefore saves its
//! change log position (cursor) only periodically, and a new sender starts at the saved one. The watermark, a timestamp
//! below which all writes are delivered, is announced to the region only once it is saved, because a new sender resends
//! everything after the saved cursor. The successor of a split or merge sends its changes at once, but saves no
//! watermark until its predecessors have sent all of theirs.

use super::{Regions, forwarded, pause, window::SendWindow};
use crate::{Answer, Message, ShareError};
use stator_catalog::ReplicaStatus;
use stator_changelog::SequenceNumber;
use stator_commands::{
    Refusal,
    global_indexes::Backfill,
    regions::{ItemVersion, MoveRegionFeed, ReadRegionFeed, RegionFeed, ReleaseLog},
    resize::Drain,
};
use stator_environment::{Backoff, Environment, RegionError};
use stator_item::RegionId;
use stator_jobs::PartitionLeader;
use stator_mutants::{Mutant, is};
use std::{sync::Arc, time::Duration};

/// Timeout for a small message. It grows by one second per [`SLOW_LINK_BYTES`] of message size, up to [`TIMEOUT_MAX`].
const TIMEOUT_MIN: Duration = Duration::from_secs(8);
const TIMEOUT_MAX: Duration = Duration::from_secs(20);
/// Bandwidth in bytes per second of the slowest link over which an item of the maximum size must still get through.
const SLOW_LINK_BYTES: usize = 32 * 1024;
/// The delays before items that the receiving region reported as busy are sent again. They grow while it accepts none.
const BUSY_BACKOFF: Backoff = Backoff::from_millis(50, 1_000);
/// Minimum time between two saves of the replication progress, because each save is a Raft entry in the partition.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two watermark messages, which announce that all writes below a timestamp are delivered. The
/// receiving region uses them to drop tombstones, which is not urgent.
const WATERMARK_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for asking whether the predecessors are drained. It is short because no changes are sent meanwhile.
const PREDECESSORS_TIMEOUT: Duration = Duration::from_millis(250);

/// An error that stops the task that replicates one partition to another region.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error("{0}")]
    Partition(#[from] Refusal),
    #[error("{0}")]
    Region(#[from] RegionError),
    #[error("the remote region rejected the items: {0}")]
    Refused(String),
    #[error("invalid response from the remote region: {0}")]
    Answer(String),
    #[error("cannot copy the table's resource policy: {0}")]
    Policy(#[from] ShareError),
}

/// The progress of replication from this partition to the remote region.
#[derive(Clone, PartialEq)]
struct Position {
    up_to: SequenceNumber,
    watermark_ms: Option<u64>,
    copy: u64,
    copied: Backfill,
}

struct Sender<'a> {
    regions: &'a Regions,
    leader: &'a mut PartitionLeader,
    region: RegionId,
    window: Arc<SendWindow>,
    /// The id that identifies the global table in all regions.
    group: u128,
    position: Option<Position>,
    saved: Option<Position>,
    /// When the replication progress was last saved, on the node's monotonic clock.
    saved_at: Duration,
    /// The last watermark (timestamp below which all writes are delivered) that was announced to the region, and when
    /// it was announced.
    announced: (Option<u64>, Duration),
    /// Whether the region is known to have all changes of the partition's predecessors.
    are_predecessors_drained: bool,
}

/// Sends changes to the region until this leadership term ends or the table no longer has a replica there.
pub(super) async fn send(regions: &Regions, leader: &mut PartitionLeader, region: RegionId) -> Result<(), SendError> {
    let table = leader.replica.table_id();
    let Some(group) = regions.node.catalog().regions().table(table).map(|global| global.group) else {
        leader.changed().await;
        return Ok(());
    };
    let saved_at = regions.node.environment().clock.elapsed();
    let window = regions.windows.lock().entry(region).or_default().clone();
    let mut sender = Sender {
        regions,
        leader,
        region,
        window,
        group,
        position: None,
        saved: None,
        saved_at,
        announced: (None, saved_at),
        are_predecessors_drained: is(Mutant::WatermarkSkipsPredecessor),
    };
    let sent = sender.run().await;
    if sent.is_err() {
        sender.limit_log().await?;
    }
    sent
}

impl Sender<'_> {
    fn environment(&self) -> &Environment {
        self.regions.node.environment()
    }

    fn elapsed(&self) -> Duration {
        self.environment().clock.elapsed()
    }

    /// Copies the table's resource policy to a new replica, before any item is sent to it. The policy is also copied
    /// when a replica is activated, but a new replica starts serving without activation if all other replicas are
    /// deleted.
    ///
    /// A replica that is being deleted gets the policy too, because its region may not know of the deletion yet and may
    /// still treat the replica as new.
    async fn copy_policy(&self) -> Result<(), SendError> {
        let (node, table, region) = (&self.regions.node, self.leader.replica.table_id(), self.region);
        let may_be_new =
            node.catalog().regions().table(table).is_some_and(|global| {
                global.has_status(region, &ReplicaStatus::Creating) || global.is_deleting(region)
            });
        if may_be_new {
            crate::copy_policy(node, region, table).await?;
        }
        Ok(())
    }

    async fn run(&mut self) -> Result<(), SendError> {
        self.copy_policy().await.inspect_err(|error| self.leader.set_error(Some(error.to_string())))?;
        loop {
            let more = self.send_next().await?;
            if self.position != self.saved && self.elapsed() >= self.saved_at + SAVE_INTERVAL {
                self.save().await?;
            }
            if !more {
                self.leader.set_error(None);
                self.announce_watermark().await?;
            }
            if !more && !self.wait().await? {
                return Ok(());
            }
        }
    }

    /// Reads the next changes and sends them. Returns whether there are more.
    async fn send_next(&mut self) -> Result<bool, SendError> {
        let known = self.position.as_ref();
        let read = ReadRegionFeed {
            region: self.region,
            after: known.map(|position| position.up_to),
            copied: known.map(|position| (position.copy, position.copied.clone())),
            bytes_max: self.regions.batch_bytes,
        };
        let feed = self.leader.ask(read).await?;
        let RegionFeed { mut items, after, up_to, copy, copied, oldest_ms, more, watermark_ms } = *feed;
        self.leader.record_backlog(after, oldest_ms);
        // Check this after the read, and in the replica, because the leader's status may not show the retirement yet.
        if self.leader.replica.is_retired() {
            items = forwarded::without_outdated(&self.regions.node, self.leader.replica.table_id(), items).await?;
        }
        let count = items.len() as u64;
        tokio::select! {
            biased;
            delivered = self.deliver(items) => delivered?,
            refusal = self.keep_limiting_log() => return Err(refusal.into()),
        }
        self.regions.items_sent.inc_by(count);
        if let Some(oldest_ms) = oldest_ms.filter(|_| count > 0) {
            let took = Duration::from_millis(self.environment().clock.wall_ms().saturating_sub(oldest_ms));
            self.regions.replication_seconds.observe(took.as_secs_f64());
        }
        // The watermark is the timestamp below which all writes are delivered. If this batch has none, the previous one
        // still holds, because replication only moves forward.
        let watermark_ms = watermark_ms.or(self.position.as_ref().and_then(|position| position.watermark_ms));
        self.position = Some(Position { up_to, watermark_ms, copy, copied });
        self.leader.record_backlog(up_to, None);
        Ok(more)
    }

    /// If there are too many unsent change records, drops them and resends all of the partition's items instead.
    /// Otherwise a slow or unreachable region would fill the local disks.
    async fn limit_log(&self) -> Result<(), Refusal> {
        self.leader.ask(ReleaseLog { region: self.region }).await
    }

    /// Periodically limits the size of the partition's change log while a batch takes long to reach the other region.
    /// Returns only if the partition rejects the command that limits the log.
    async fn keep_limiting_log(&self) -> Refusal {
        loop {
            self.environment().sleep(SAVE_INTERVAL).await;
            if let Err(refusal) = self.limit_log().await {
                return refusal;
            }
        }
    }

    /// Sends the items and returns once the region has accepted all of them.
    async fn deliver(&self, mut items: Vec<ItemVersion>) -> Result<(), SendError> {
        if !items.is_empty() {
            let feed = (self.leader.replica.table_id(), self.region);
            pause::wait(self.regions.faults.as_deref(), &self.regions.node, feed).await;
        }
        let mut delay = Duration::ZERO;
        while !items.is_empty() {
            let (mut unsent, mut busy) = (&items[..], Vec::new());
            while !unsent.is_empty() {
                match self.send_message(unsent, &mut busy).await {
                    Ok(count) => unsent = &unsent[count..],
                    Err(_) if is(Mutant::CountUnsentAsSent) => return Ok(()),
                    Err(error) => return Err(error),
                }
            }
            delay = if busy.len() < items.len() { BUSY_BACKOFF.min } else { BUSY_BACKOFF.after(delay) };
            items = if is(Mutant::DropBusyItems) { Vec::new() } else { busy };
            if !items.is_empty() {
                self.environment().sleep(delay).await;
            }
        }
        Ok(())
    }

    /// Sends as many of `items` as the congestion window allows, at least one, and returns their number. Adds those
    /// that have to be sent again to `busy`.
    async fn send_message(&self, items: &[ItemVersion], busy: &mut Vec<ItemVersion>) -> Result<usize, SendError> {
        let sizes: Vec<usize> = items.iter().map(wire_bytes).collect();
        let permit = self.window.acquire(&sizes).await;
        let items = &items[..permit.count];
        let timeout = TIMEOUT_MAX.min(TIMEOUT_MIN + Duration::from_secs((permit.bytes / SLOW_LINK_BYTES) as u64));
        let started = self.elapsed();
        let answer = self.call(&Message::Merge { group: self.group, items: items.to_vec() }, timeout).await;
        self.leader.set_error(match &answer {
            Ok(Answer::Merged { limit, .. }) => limit.clone(),
            answer => answer.as_ref().err().map(ToString::to_string),
        });
        match &answer {
            Ok(_) => permit.on_ack(self.elapsed().saturating_sub(started)),
            Err(SendError::Region(RegionError::TimedOut(_) | RegionError::Unreachable(..))) => permit.on_loss(),
            // If the other region rejects the message, that concerns only one table, so it is not a sign of network
            // congestion.
            Err(_) => {}
        }
        match answer? {
            Answer::Merged { busy: indexes, .. } => {
                busy.extend(indexes.into_iter().filter_map(|index| items.get(index as usize).cloned()));
                Ok(items.len())
            }
            other => Err(SendError::Answer(format!("{other:?}"))),
        }
    }

    async fn call(&self, message: &Message, timeout: Duration) -> Result<Answer, SendError> {
        let body = stator_format::encode(message, 4 * 1024).into();
        let answer = self.regions.node.regions().call(self.region, body, timeout).await?;
        match stator_format::decode(&answer).map_err(|error| SendError::Answer(error.to_string()))? {
            Answer::Refused(reason) => Err(SendError::Refused(reason)),
            answer => Ok(answer),
        }
    }

    /// Sends the region the saved watermark (timestamp below which all writes are delivered), if it has changed and
    /// [`WATERMARK_INTERVAL`] has passed.
    async fn announce_watermark(&mut self) -> Result<(), SendError> {
        let (known, now) = (self.saved_watermark_ms(), self.elapsed());
        let Some(up_to_ms) =
            known.filter(|_| known != self.announced.0 && now >= self.announced.1 + WATERMARK_INTERVAL)
        else {
            return Ok(());
        };
        let span = self.leader.replica.span();
        self.call(&Message::Watermark { group: self.group, span, up_to_ms }, TIMEOUT_MIN).await?;
        self.announced = (known, now);
        Ok(())
    }

    fn saved_watermark_ms(&self) -> Option<u64> {
        self.saved.as_ref().and_then(|saved| saved.watermark_ms)
    }

    async fn save(&mut self) -> Result<(), SendError> {
        if !self.are_predecessors_drained {
            let drained = self.leader.are_predecessors_drained(&self.regions.node, Drain::Region(self.region));
            let drained = self.environment().timeout(PREDECESSORS_TIMEOUT, drained).await;
            self.are_predecessors_drained = drained == Some(Ok(true));
        }
        // While the watermark is withheld, the saved position differs from the current one, so the save is repeated.
        let position = self.position.clone().map(|position| Position {
            watermark_ms: position.watermark_ms.filter(|_| self.are_predecessors_drained),
            ..position
        });
        if let Some(Position { up_to, watermark_ms, copy, copied }) = position.clone() {
            self.leader.ask(MoveRegionFeed { region: self.region, to: up_to, watermark_ms, copy, copied }).await?;
        }
        self.saved = position;
        self.saved_at = self.elapsed();
        Ok(self.limit_log().await?)
    }

    /// Waits for a new change or a request to resend all items, and periodically saves the replication progress
    /// meanwhile. Returns `false` if leadership was lost or the table no longer has a replica in the region.
    async fn wait(&mut self) -> Result<bool, SendError> {
        loop {
            if !self.leader.is_leader() || !self.leader.sends_to(self.region) {
                return Ok(false);
            }
            let (last_change, copy) = (self.leader.last_change(), self.leader.copy_number(self.region));
            if self.position.as_ref().is_none_or(|position| last_change > position.up_to || copy > Some(position.copy))
            {
                return Ok(true);
            }
            let environment = self.environment().clone();
            let until_save = (self.saved_at + SAVE_INTERVAL).saturating_sub(self.elapsed());
            let until_announce = (self.announced.1 + WATERMARK_INTERVAL).saturating_sub(self.elapsed());
            let is_announced = self.saved_watermark_ms() == self.announced.0;
            tokio::select! {
                () = self.leader.changed() => {}
                () = environment.sleep(until_save), if self.position != self.saved => self.save().await?,
                () = environment.sleep(until_announce), if !is_announced => self.announce_watermark().await?,
            }
        }
    }
}

/// Returns the approximate encoded size of an item in bytes.
fn wire_bytes(ItemVersion { key, item, .. }: &ItemVersion) -> usize {
    const VERSION_AND_TAGS: usize = 24;
    let range_bytes = key.range.as_ref().map_or(0, |range| range.size());
    VERSION_AND_TAGS + key.hash.size() + range_bytes + item.as_ref().map_or(0, |item| item.len())
}
