//! Reads the shards of a table's stream, as an application would.

use crate::{
    client::{Answer, Failure, Operation, Record, Shard},
    workload::Session,
};

/// Maximum number of consecutive requests when reading one shard or listing the shards.
const READS_MAX: usize = 10_000;
/// The maximum `Limit` that GetRecords accepts.
const LIMIT_MAX: u32 = 1_000;

pub(crate) struct Reader {
    table: String,
}

impl Reader {
    pub fn new(table: String) -> Reader {
        Reader { table }
    }

    /// Reads every shard from its beginning and returns all records.
    pub async fn read_all(&self, session: &Session) -> Result<Vec<Record>, Failure> {
        let (stream, mut found) = (self.stream(session).await?, Vec::new());
        for shard in self.shards(session, &stream).await? {
            found.extend(self.read_shard(session, (&stream, &shard.id), None, READS_MAX).await?);
        }
        Ok(found)
    }

    /// Reads a few pages of a random shard, then a few more with a new iterator that starts after the last record read.
    pub async fn read_random_shard(&self, session: &Session) -> Result<(), Failure> {
        let stream = self.stream(session).await?;
        let shards = self.shards(session, &stream).await?;
        let Some(shard) = shards.get(session.below(shards.len() as u64) as usize) else { return Ok(()) };
        let stream_and_shard = (stream.as_str(), shard.id.as_str());
        let last = self.read_shard(session, stream_and_shard, None, 1 + session.below(4) as usize).await?.pop();
        self.read_shard(session, stream_and_shard, last.map(|record| record.sequence), 1 + session.below(4) as usize)
            .await
            .map(|_| ())
    }

    async fn stream(&self, session: &Session) -> Result<String, Failure> {
        match session.call(Operation::StreamOf { table: self.table.clone() }).await? {
            Answer::Stream(Some(stream)) => Ok(stream),
            other => Err(Failure::Unknown(format!("expected a stream ARN, got {other:?}"))),
        }
    }

    /// Lists all shards of the stream, following pagination.
    async fn shards(&self, session: &Session, stream: &str) -> Result<Vec<Shard>, Failure> {
        let (mut found, mut after, group) = (Vec::new(), None, session.history.new_group());
        for _ in 0..READS_MAX {
            match session
                .call_in(group, Operation::Shards { table: self.table.clone(), stream: stream.to_owned(), after })
                .await?
            {
                Answer::Shards { shards, next } => {
                    found.extend(shards);
                    after = next;
                }
                other => return Err(Failure::Unknown(format!("expected a list of shards, got {other:?}"))),
            }
            if after.is_none() {
                return Ok(found);
            }
        }
        Err(Failure::Unknown("listing the shards did not finish within the page limit".to_owned()))
    }

    /// Reads a shard, starting after the sequence number `after`. Stops at the end of the shard, when no more records
    /// are available, or after `reads_max` requests.
    async fn read_shard(
        &self,
        session: &Session,
        (stream, shard): (&str, &str),
        after: Option<String>,
        reads_max: usize,
    ) -> Result<Vec<Record>, Failure> {
        let (stream, shard, mut found) = (stream.to_owned(), shard.to_owned(), Vec::new());
        let mut iterator =
            match session.call(Operation::ShardIterator { table: self.table.clone(), stream, shard, after }).await? {
                Answer::Iterator(iterator) => iterator,
                other => return Err(Failure::Unknown(format!("expected a shard iterator, got {other:?}"))),
            };
        // The server also counts internal change records that are hidden from the stream towards `Limit`, so a page
        // with a small limit may be empty although more records follow.
        let mut was_empty = false;
        for _ in 0..reads_max {
            let limit = if was_empty { LIMIT_MAX } else { 1 + session.below(20) as u32 };
            match session.call(Operation::Records { table: self.table.clone(), iterator, limit }).await? {
                Answer::Records { records, next: Some(next) } if !(was_empty && records.is_empty()) => {
                    was_empty = records.is_empty();
                    found.extend(records);
                    iterator = next;
                }
                Answer::Records { records, .. } => return Ok([found, records].concat()),
                other => return Err(Failure::Unknown(format!("expected stream records, got {other:?}"))),
            }
        }
        Ok(found)
    }
}
