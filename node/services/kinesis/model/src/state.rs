//! The streams of Kinesis Data Streams, as a section of the catalog. Each shard's records are the log of one entity.
//! `docs/design/kinesis.md` explains the design, and `stator-kinesis-service` reads and writes the records.

mod change;
mod destination;
mod record;
mod reshard;
mod shard;
mod stream;
#[cfg(test)]
mod tests;

pub use change::*;
pub use destination::*;
pub use record::*;
pub use shard::*;
pub use stream::*;

use serde::{Deserialize, Serialize};
use stator_item::TableId;
use stator_messages::EntityId;
use std::{collections::BTreeMap, sync::Arc};

/// The most streams in a cluster.
pub const STREAMS_MAX: usize = 1_000;
/// The most open shards in all streams. This is the `ShardLimit` of DescribeLimits.
pub const OPEN_SHARDS_MAX: usize = 2_000;
/// The most shards in all streams, including the closed ones that have not expired.
pub const SHARDS_MAX: usize = 10_000;
/// The most bytes in the consumers, policies and tags of all streams, because every node has a copy of the catalog.
pub const STREAMS_BYTES_MAX: usize = 8 << 20;

/// All streams of a cluster, and the destinations of its tables. A [`StreamChange`] changes them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub struct Streams {
    by_name: BTreeMap<Arc<str>, Arc<Stream>>,
    by_id: BTreeMap<StreamId, Arc<Stream>>,
    destinations: BTreeMap<TableId, Arc<Destination>>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    streams: Vec<Arc<Stream>>,
    destinations: Vec<Arc<Destination>>,
}

stator_format::first_version!(1, Streams => "catalog's Kinesis streams");

/// Enables this process to decode the section.
pub fn register() {
    stator_catalog::section::register::<Streams>();
}

impl Streams {
    /// Returns the stream with this name. Like all lookups, it also finds a stream that is being deleted.
    pub fn stream(&self, name: &str) -> Option<&Arc<Stream>> {
        self.by_name.get(name)
    }

    /// Returns the stream with exactly this ARN, so none for an ARN of another region or account.
    pub fn stream_by_arn(&self, arn: &str) -> Option<&Arc<Stream>> {
        self.stream(arn.split_once(":stream/")?.1).filter(|stream| stream.arn == arn)
    }

    /// Returns the stream with this id.
    pub fn stream_by_id(&self, id: StreamId) -> Option<&Arc<Stream>> {
        self.by_id.get(&id)
    }

    /// Returns the consumer with exactly this ARN, and its stream.
    pub fn consumer_by_arn(&self, arn: &str) -> Option<(&Arc<Stream>, &Consumer)> {
        let stream = self.stream_by_arn(arn.rsplit_once("/consumer/")?.0)?;
        Some((stream, stream.consumers.iter().find(|consumer| consumer.arn == arn)?))
    }

    /// Returns the shard whose records are in this entity, and its stream.
    pub fn shard_by_entity(&self, entity: EntityId) -> Option<(&Arc<Stream>, &Shard)> {
        let stream = self.stream_by_id(StreamId((entity.id >> u32::BITS) as u64))?;
        Some((stream, stream.shard(entity.id as u32).filter(|shard| stream.entity(shard) == entity)?))
    }

    /// Returns all streams in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Stream>> {
        self.by_name.values()
    }

    /// Returns the number of open shards in all streams.
    pub fn open_shard_count(&self) -> usize {
        self.iter().map(|stream| stream.open_shards().count()).sum()
    }

    fn insert(&mut self, stream: Arc<Stream>) {
        self.by_name.insert(stream.name.as_str().into(), stream.clone());
        self.by_id.insert(stream.id, stream);
    }

    fn remove(&mut self, stream: &Stream) {
        self.by_name.remove(stream.name.as_str());
        self.by_id.remove(&stream.id);
    }
}

impl From<Stored> for Streams {
    fn from(stored: Stored) -> Streams {
        let destinations = stored.destinations.into_iter().map(|one| (one.table, one)).collect();
        let mut streams = Streams { destinations, ..Streams::default() };
        stored.streams.into_iter().for_each(|stream| streams.insert(stream));
        streams
    }
}

impl From<Streams> for Stored {
    fn from(all: Streams) -> Stored {
        Stored { streams: all.by_name.into_values().collect(), destinations: all.destinations.into_values().collect() }
    }
}
