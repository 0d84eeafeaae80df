//! The position in a stream: which shards have been read, how far, and which may be read next.
//!
//! Source: Amazon DynamoDB Developer Guide, "Reading and processing a stream". The records of an item are in order
//! within a shard and from a parent shard to its children.

use crate::{Api, Client, Error, Table, description::list};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub const HOUR_MS: u64 = 3_600_000;
/// The age up to which a record is certainly still in the stream: 24 hours, less an allowance for clock differences.
pub const RETENTION_MS: u64 = 24 * HOUR_MS - 300_000;
/// A finished shard is remembered for this long. If it were forgotten because one listing lacks it, the next listing
/// would cause its records to be applied again, after those of its children.
const FINISHED_SHARD_AGE_MAX_MS: u64 = 48 * HOUR_MS;

pub struct ListedShard {
    parent: Option<String>,
    pub is_closed: bool,
}

/// The result of DescribeStream, from all its pages.
#[derive(Default)]
pub struct Listing {
    pub status: String,
    /// The time at which the stream was requested.
    pub created_ms: Option<u64>,
    pub shards: BTreeMap<String, ListedShard>,
}

impl Listing {
    pub async fn read<C: Client>(source: &Table<C>, arn: &str) -> Result<Listing, Error> {
        let (mut listing, mut request) = (Listing::default(), json!({ "StreamArn": arn }));
        loop {
            let response = source.control(Api::Streams, "DescribeStream", &request).await?;
            let (stream, known) = (&response["StreamDescription"], listing.shards.len());
            listing.add(stream).ok_or_else(|| source.invalid("DescribeStream", "a required member is missing"))?;
            let Some(last) = stream["LastEvaluatedShardId"].as_str() else { return Ok(listing) };
            if request["ExclusiveStartShardId"] == last && listing.shards.len() == known {
                return Err(source.invalid("DescribeStream", "it returns the same page again"));
            }
            request["ExclusiveStartShardId"] = json!(last);
        }
    }

    /// Adds one page. Returns `None` if it is invalid.
    pub fn add(&mut self, stream: &Value) -> Option<()> {
        self.status = stream["StreamStatus"].as_str()?.to_owned();
        self.created_ms = stream["CreationRequestDateTime"].as_f64().map(|seconds| (seconds * 1_000.0) as u64);
        for shard in list(&stream["Shards"]) {
            let parent = shard["ParentShardId"].as_str().filter(|id| !id.is_empty()).map(str::to_owned);
            let is_closed = shard["SequenceNumberRange"]["EndingSequenceNumber"].is_string();
            self.shards.insert(shard["ShardId"].as_str()?.to_owned(), ListedShard { parent, is_closed });
        }
        Some(())
    }

    fn parents(&self) -> BTreeSet<&str> {
        self.shards.values().filter_map(|shard| shard.parent.as_deref()).collect()
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct ShardPosition {
    parent: Option<String>,
    /// The sequence number of the last record that was applied or spooled. With `None`, reading begins at the start.
    pub after: Option<String>,
    /// The records that the target still needs from this shard are no older than this time.
    pub since_ms: u64,
    pub is_finished: bool,
}

#[derive(Serialize, Deserialize)]
pub struct StreamPosition {
    pub arn: String,
    /// The time at which the latest listing began. A shard that it lacks has no older records.
    listed_ms: u64,
    pub shards: BTreeMap<String, ShardPosition>,
}

impl StreamPosition {
    /// Returns a position for a scan that starts after `listing`: the start of each open shard.
    ///
    /// `LATEST` cannot be used, because it gives no sequence number, and an iterator expires after 15 minutes.
    pub fn before_scan(arn: &str, listing: &Listing, listed_ms: u64) -> StreamPosition {
        let closed = listing.shards.iter().filter(|(_, shard)| shard.is_closed).map(|(id, _)| id.as_str());
        // A shard with a child is closed, even if its own entry is from an earlier page and does not show that yet.
        StreamPosition::skipping(arn, listing, listed_ms, closed.chain(listing.parents()).collect())
    }

    /// Returns a position for a copy that contains all changes before `time_ms`: the start of each shard that may have
    /// been open at that time or later.
    pub fn before_time(arn: &str, listing: &Listing, time_ms: u64) -> StreamPosition {
        let finished = listing.shards.iter().filter_map(|(id, shard)| {
            let parent = shard.parent.as_deref()?;
            let is_trimmed = !listing.shards.contains_key(parent);
            created_ms(id).map_or(is_trimmed, |created_ms| created_ms <= time_ms).then_some(parent)
        });
        StreamPosition::skipping(arn, listing, time_ms, finished.collect())
    }

    fn skipping(arn: &str, listing: &Listing, since_ms: u64, finished: BTreeSet<&str>) -> StreamPosition {
        let mut position = StreamPosition { arn: arn.to_owned(), listed_ms: since_ms, shards: BTreeMap::new() };
        position.update(listing, since_ms);
        position.shards.iter_mut().for_each(|(id, shard)| shard.is_finished = finished.contains(id.as_str()));
        position
    }

    /// Adds the new shards of a listing that began at `listed_ms`, and forgets those that were finished long ago.
    pub fn update(&mut self, listing: &Listing, listed_ms: u64) {
        let (parents, new) = (listing.parents(), ShardPosition { since_ms: self.listed_ms, ..Default::default() });
        for (id, listed) in &listing.shards {
            self.shards.entry(id.clone()).or_insert_with(|| new.clone()).parent.clone_from(&listed.parent);
        }
        // An unknown parent blocks its children until it is listed too, or is reported as trimmed.
        for parent in &parents {
            self.shards.entry((*parent).to_owned()).or_insert_with(|| new.clone());
        }
        self.shards.retain(|id, shard| {
            let is_old = shard.is_finished && listed_ms.saturating_sub(shard.since_ms) > FINISHED_SHARD_AGE_MAX_MS;
            !is_old || listing.shards.contains_key(id) || parents.contains(id.as_str())
        });
        self.listed_ms = listed_ms;
    }

    pub fn unfinished(&self) -> impl Iterator<Item = &String> {
        self.shards.iter().filter(|(_, shard)| !shard.is_finished).map(|(id, _)| id)
    }

    /// Returns the unfinished shards that wait for no parent.
    pub fn readable(&self) -> impl Iterator<Item = (&String, &ShardPosition)> {
        self.shards.iter().filter(|(_, shard)| {
            let parent = shard.parent.as_ref().and_then(|parent| self.shards.get(parent));
            !shard.is_finished && parent.is_none_or(|parent| parent.is_finished)
        })
    }

    /// Returns [`ShardPosition::since_ms`], or that of the shard's parent if it is later.
    pub fn since_ms(&self, shard: &ShardPosition) -> u64 {
        let parent = shard.parent.as_ref().and_then(|parent| self.shards.get(parent));
        parent.map_or(0, |parent| parent.since_ms).max(shard.since_ms)
    }

    /// Returns the time before which all changes have been applied or spooled.
    pub fn read_until_ms(&self) -> u64 {
        self.readable().map(|(_, shard)| self.since_ms(shard)).min().unwrap_or(self.listed_ms)
    }

    /// Returns whether a finished shard has no listed child. In an enabled stream, the child is about to appear.
    pub fn awaits_children(&self, listing: &Listing) -> bool {
        let parents = listing.parents();
        let mut leaves = listing.shards.keys().filter(|id| !parents.contains(id.as_str()));
        leaves.any(|id| self.shards.get(id).is_some_and(|shard| shard.is_finished))
    }
}

/// Returns the creation time in a shard id of the form `shardId-MILLISECONDS-HEX`.
fn created_ms(id: &str) -> Option<u64> {
    id.split('-').nth(1)?.parse().ok()
}
