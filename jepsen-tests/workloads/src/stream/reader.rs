//! Reads the shards of a table's stream, as an application would.

use crate::{
    client::{Answer, Failure, Operation, Record, Shard},
    workload::Session,
};

/// Reads of one shard, or pages of a list of shards, one after the other, at most.
const READS_MAX: usize = 10_000;
/// The largest limit of GetRecords.
const LIMIT_MAX: u32 = 1_000;

pub(crate) struct Reader {
    table: String,
}

impl Reader {
    pub fn new(table: String) -> Reader {
        Reader { table }
    }

    /// Every shard from its beginning on.
    pub async fn read_all(&self, session: &Session) -> Result<Vec<Record>, Failure> {
        let (stream, mut found) = (self.stream(session).await?, Vec::new());
        for shard in self.shards(session, &stream).await? {
            found.extend(self.read_shard(session, (&stream, &shard.id), None, READS_MAX).await?);
        }
        Ok(found)
    }

    /// A few reads of a shard, one of those listed, the second time from where the first ended.
    pub async fn look(&self, session: &Session) -> Result<(), Failure> {
        let stream = self.stream(session).await?;
        let shards = self.shards(session, &stream).await?;
        let Some(shard) = shards.get(session.below(shards.len() as u64) as usize) else { return Ok(()) };
        let place = (stream.as_str(), shard.id.as_str());
        let last = self.read_shard(session, place, None, 1 + session.below(4) as usize).await?.pop();
        self.read_shard(session, place, last.map(|record| record.sequence), 1 + session.below(4) as usize)
            .await
            .map(|_| ())
    }

    async fn stream(&self, session: &Session) -> Result<String, Failure> {
        match session.call(Operation::StreamOf { table: self.table.clone() }).await? {
            Answer::Stream(Some(stream)) => Ok(stream),
            other => Err(Failure::Unknown(format!("a stream was expected, not {other:?}"))),
        }
    }

    /// All shards of the stream, page by page.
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
                other => return Err(Failure::Unknown(format!("shards were expected, not {other:?}"))),
            }
            if after.is_none() {
                return Ok(found);
            }
        }
        Err(Failure::Unknown("the list of shards has no end".to_owned()))
    }

    /// Reads a shard from a place on: to its end, or until nothing more is there, but not more often than that.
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
                other => return Err(Failure::Unknown(format!("an iterator was expected, not {other:?}"))),
            };
        // Records that are not shown count for the limit, so a short page may be empty before the end.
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
                other => return Err(Failure::Unknown(format!("records were expected, not {other:?}"))),
            }
        }
        Ok(found)
    }
}
