//! Sends the changes of one partition to one region, while the partition is led here.
//!
//! What is sent may be sent again: the region keeps the greater version of each item. So a session begins at the saved cursor, and saves it
//! now and then. Only a saved watermark is announced, because the next session sends everything after the saved cursor
//! again.

use super::{Regions, window::SendWindow};
use crate::runner::Led;
use stator_catalog::ReplicaStatus;
use stator_changelog::SequenceNumber;
use stator_environment::{Environment, RegionError};
use stator_item::RegionId;
use stator_mutants::{Mutant, is};
use stator_partition::{
    Refusal,
    global_indexes::Backfill,
    regions::{ItemVersion, MoveRegionFeed, ReadRegionFeed, RegionFeed, ReleaseLog},
};
use stator_regions::{Answer, Message, ShareError};
use std::{sync::Arc, time::Duration};

/// Timeout for a small message, and for the largest. In between it grows by a second for each [`SLOW_LINK_BYTES`].
const TIMEOUT_MIN: Duration = Duration::from_secs(8);
const TIMEOUT_MAX: Duration = Duration::from_secs(20);
/// Bytes per second of the slowest link that has to carry an item of the largest size.
const SLOW_LINK_BYTES: usize = 32 * 1024;
/// How long to wait before items are sent again on which a transaction was under way.
const BUSY_AGAIN_AFTER: Duration = Duration::from_millis(50);
/// The least time between two saves of the cursor, as each is an entry in the log of the partition.
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// The least time between two watermarks that the region is told: it can drop tombstones by them, which is not urgent.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// Why a session failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    #[error("{0}")]
    Partition(#[from] Refusal),
    #[error("{0}")]
    Region(#[from] RegionError),
    #[error("the region refuses the items: {0}")]
    Refused(String),
    #[error("the region's answer cannot be read: {0}")]
    Answer(String),
    #[error("the table's policy cannot be copied: {0}")]
    Policy(#[from] ShareError),
}

/// How far the region has what was written here.
#[derive(Clone, PartialEq)]
struct Position {
    up_to: SequenceNumber,
    watermark_ms: Option<u64>,
    copy: u64,
    copied: Backfill,
}

struct Sender<'a> {
    regions: &'a Regions,
    led: &'a mut Led,
    region: RegionId,
    window: Arc<SendWindow>,
    /// Names the table.
    group: u128,
    position: Option<Position>,
    saved: Option<Position>,
    /// When the position was saved last, on the node's elapsed clock.
    saved_at: Duration,
    /// The last watermark that the region was told, and when.
    told: (Option<u64>, Duration),
}

/// Sends changes until the partition is not led here any more in this term, or its table does not lie in that region any more.
pub(super) async fn send(regions: &Regions, led: &mut Led, region: RegionId) -> Result<(), SendError> {
    let table = led.replica.table_id();
    let Some(group) = regions.node.catalog().regions().table(table).map(|global| global.group) else {
        led.changed().await;
        return Ok(());
    };
    let saved_at = regions.node.environment().clock.elapsed();
    let window = regions.windows.lock().entry(region).or_default().clone();
    let mut sender =
        Sender { regions, led, region, window, group, position: None, saved: None, saved_at, told: (None, saved_at) };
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

    /// Gives a new replica the table's policy before any item. If its sources are deleted, it serves without having
    /// been activated. A region whose replica is deleting may not know that yet, and still count as new.
    async fn copy_policy(&self) -> Result<(), SendError> {
        let (node, table, region) = (&self.regions.node, self.led.replica.table_id(), self.region);
        let may_be_new = node
            .catalog()
            .regions()
            .table(table)
            .is_some_and(|global| global.is(region, &ReplicaStatus::Creating) || global.is_deleting(region));
        if may_be_new {
            stator_regions::copy_policy(node, region, table).await?;
        }
        Ok(())
    }

    async fn run(&mut self) -> Result<(), SendError> {
        self.copy_policy().await.inspect_err(|error| self.led.set_error(Some(error.to_string())))?;
        loop {
            let more = self.send_next().await?;
            if self.position != self.saved && self.elapsed() >= self.saved_at + SAVE_EVERY {
                self.save().await?;
            }
            if !more {
                self.led.set_error(None);
                self.tell_watermark().await?;
            }
            if !more && !self.wait().await? {
                return Ok(());
            }
        }
    }

    /// Reads the next changes and sends them. Returns whether there are more.
    async fn send_next(&mut self) -> Result<bool, SendError> {
        let known = self.position.as_ref();
        let asked = ReadRegionFeed {
            region: self.region,
            after: known.map(|position| position.up_to),
            copied: known.map(|position| (position.copy, position.copied.clone())),
            bytes_max: self.regions.batch_bytes,
        };
        let feed = self.led.ask(asked).await?;
        let RegionFeed { items, after, up_to, copy, copied, oldest_ms, more, watermark_ms } = *feed;
        self.note(after, oldest_ms);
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
        // What is behind this place is behind the one before, too.
        let watermark_ms = watermark_ms.or(self.position.as_ref().and_then(|position| position.watermark_ms));
        self.position = Some(Position { up_to, watermark_ms, copy, copied });
        self.note(up_to, None);
        Ok(more)
    }

    /// Has a copy replace the change records that the region lacks, if there are too many. Otherwise a region that is
    /// down or slow would fill this one's disks.
    async fn limit_log(&self) -> Result<(), Refusal> {
        self.led.ask(ReleaseLog { region: self.region }).await
    }

    /// Limits the log during a long delivery. Returns only if the partition refuses.
    async fn keep_limiting_log(&self) -> Refusal {
        loop {
            self.environment().sleep(SAVE_EVERY).await;
            if let Err(refusal) = self.limit_log().await {
                return refusal;
            }
        }
    }

    /// Returns when the region has all of the items.
    async fn deliver(&self, mut items: Vec<ItemVersion>) -> Result<(), SendError> {
        while !items.is_empty() {
            let (mut unsent, mut busy) = (&items[..], Vec::new());
            while !unsent.is_empty() {
                match self.send_message(unsent, &mut busy).await {
                    Ok(count) => unsent = &unsent[count..],
                    Err(_) if is(Mutant::CountUnsentAsSent) => return Ok(()),
                    Err(error) => return Err(error),
                }
            }
            items = if is(Mutant::DropBusyItems) { Vec::new() } else { busy };
            if !items.is_empty() {
                self.environment().sleep(BUSY_AGAIN_AFTER).await;
            }
        }
        Ok(())
    }

    /// Sends as many of `items` as the window allows, at least one, and returns their number. Adds those that have to
    /// be sent again to `busy`.
    async fn send_message(&self, items: &[ItemVersion], busy: &mut Vec<ItemVersion>) -> Result<usize, SendError> {
        let sizes: Vec<usize> = items.iter().map(wire_bytes).collect();
        let permit = self.window.acquire(&sizes).await;
        let items = &items[..permit.count];
        let timeout = TIMEOUT_MAX.min(TIMEOUT_MIN + Duration::from_secs((permit.bytes / SLOW_LINK_BYTES) as u64));
        let begun = self.elapsed();
        let answer = self.call(&Message::Merge { group: self.group, items: items.to_vec() }, timeout).await;
        self.led.set_error(answer.as_ref().err().map(ToString::to_string));
        match &answer {
            Ok(_) => permit.answered(self.elapsed().saturating_sub(begun)),
            Err(SendError::Region(RegionError::TimedOut(_) | RegionError::Unreachable(..))) => permit.lost(),
            // A refusal concerns one table, and says nothing about the link.
            Err(_) => {}
        }
        match answer? {
            Answer::Merged { busy: places } => {
                busy.extend(places.into_iter().filter_map(|place| items.get(place as usize).cloned()));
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

    /// Tells the region how much of what was written here it has, if that is news.
    async fn tell_watermark(&mut self) -> Result<(), SendError> {
        let (known, now) = (self.saved_watermark_ms(), self.elapsed());
        let Some(up_to_ms) = known.filter(|_| known != self.told.0 && now >= self.told.1 + TELL_EVERY) else {
            return Ok(());
        };
        let tokens = self.led.replica.tokens();
        self.call(&Message::Watermark { group: self.group, tokens, up_to_ms }, TIMEOUT_MIN).await?;
        self.told = (known, now);
        Ok(())
    }

    fn saved_watermark_ms(&self) -> Option<u64> {
        self.saved.as_ref().and_then(|saved| saved.watermark_ms)
    }

    async fn save(&mut self) -> Result<(), SendError> {
        if let Some(Position { up_to, watermark_ms, copy, copied }) = self.position.clone() {
            self.led.ask(MoveRegionFeed { region: self.region, to: up_to, watermark_ms, copy, copied }).await?;
        }
        self.saved.clone_from(&self.position);
        self.saved_at = self.elapsed();
        Ok(self.limit_log().await?)
    }

    /// Waits for the next change or copy, and saves the position meanwhile. `false`: the session has ended, or the table has left the region.
    async fn wait(&mut self) -> Result<bool, SendError> {
        loop {
            if !self.led.is_led() || !self.led.sends_to(self.region) {
                return Ok(false);
            }
            let (last_change, copy) = (self.led.last_change(), self.led.copy_for(self.region));
            if self.position.as_ref().is_none_or(|position| last_change > position.up_to || copy > Some(position.copy))
            {
                return Ok(true);
            }
            let environment = self.environment().clone();
            let until_save = (self.saved_at + SAVE_EVERY).saturating_sub(self.elapsed());
            let until_told = (self.told.1 + TELL_EVERY).saturating_sub(self.elapsed());
            let is_told = self.saved_watermark_ms() == self.told.0;
            tokio::select! {
                () = self.led.changed() => {}
                () = environment.sleep(until_save), if self.position != self.saved => self.save().await?,
                () = environment.sleep(until_told), if !is_told => self.tell_watermark().await?,
            }
        }
    }

    fn note(&self, up_to: SequenceNumber, oldest_ms: Option<u64>) {
        let count = self.led.last_change().0.saturating_sub(up_to.0);
        self.led.note_backlog(count, oldest_ms);
    }
}

/// About the size of an item in a message.
fn wire_bytes(ItemVersion { key, item, .. }: &ItemVersion) -> usize {
    const VERSION_AND_TAGS: usize = 24;
    let range_bytes = key.range.as_ref().map_or(0, |range| range.size());
    VERSION_AND_TAGS + key.hash.size() + range_bytes + item.as_ref().map_or(0, |item| item.len())
}
