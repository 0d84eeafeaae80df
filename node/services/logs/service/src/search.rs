//! Reads log events, either from one stream in either direction, or from many streams merged by time.

use crate::{
    Logs,
    api::{
        Cursor, Direction, Event, GroupCursor, Stream,
        operation::{EventSearch, StreamPage},
    },
    store::{LogStore, StoredBatch},
};
use stator_cluster::Deadline;
use stator_commands::Refusal;
use stator_expression::RangeCondition;
use stator_item::Value;
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    time::Duration,
};

/// Number of stored batches of log events that one read fetches.
const BATCHES_PER_READ: u64 = 8;
/// Time limit of a search. When it is reached, the search returns the events found so far and a continuation token.
const SEARCH_TIME_LIMIT: Duration = Duration::from_secs(3);
/// Maximum bytes of events that a search buffers. Above this limit, it discards some events and reads them again later.
const BUFFERED_BYTES_MAX: usize = 32 << 20;

/// A buffered forward reader of one log stream.
struct StreamReader<'s> {
    stream: &'s Stream,
    buffer: VecDeque<Event>,
    bytes: usize,
    /// The key of the last batch that was read, or `None` before the first read.
    last_key: Option<String>,
}

impl<'s> StreamReader<'s> {
    fn new(stream: &'s Stream) -> StreamReader<'s> {
        StreamReader { stream, buffer: VecDeque::new(), bytes: 0, last_key: None }
    }

    /// Clears the buffer and returns its size in bytes. The next `fetch` reads the events again.
    fn release(&mut self) -> usize {
        self.buffer.clear();
        self.last_key = None;
        std::mem::take(&mut self.bytes)
    }

    fn buffer_events(&mut self, batches: Vec<StoredBatch>, from: Cursor) {
        for batch in batches {
            self.last_key = Some(batch.key);
            self.buffer.extend(batch.events.into_iter().filter(|event| event.at >= from));
        }
        self.bytes = self.buffer.iter().map(|event| event.message.len()).sum();
    }

    /// Fills the empty buffer with the next events. Returns `false` if the stream has no events at or after `from`.
    async fn fetch(&mut self, store: &LogStore, from: Cursor, deadline: Deadline) -> Result<bool, Refusal> {
        let id = &self.stream.id;
        if self.last_key.is_none() && from > Cursor::at(self.stream.first_ms) {
            // The last batch that starts before `from` may contain events after `from`.
            let before = Some(RangeCondition::LessOrEqual(Value::String(from.key())));
            let batches = store.batches(id, before, true, 1, deadline).await?;
            self.buffer_events(batches, from);
            if !self.buffer.is_empty() {
                return Ok(true);
            }
        }
        // Skip batches whose events are all before `from`.
        loop {
            let range = match &self.last_key {
                Some(key) => RangeCondition::Greater(Value::String(key.clone())),
                None => RangeCondition::GreaterOrEqual(Value::String(from.key())),
            };
            let batches = store.batches(id, Some(range), false, BATCHES_PER_READ, deadline).await?;
            if batches.is_empty() {
                return Ok(false);
            }
            self.buffer_events(batches, from);
            if !self.buffer.is_empty() {
                return Ok(true);
            }
        }
    }
}

impl Logs {
    /// Reads one page of events from a log stream.
    pub(crate) async fn read_page(
        &self,
        stream: &Stream,
        page: &mut StreamPage,
        deadline: Deadline,
    ) -> Result<(), Refusal> {
        match page.direction {
            Direction::Forward => {
                let mut reader = StreamReader::new(stream);
                while reader.fetch(&self.store, page.from, deadline).await? {
                    while let Some(event) = reader.buffer.pop_front() {
                        if !page.offer(event) {
                            return Ok(());
                        }
                    }
                }
            }
            Direction::Backward => {
                let key = page.to.map(Cursor::key);
                let mut range = key.map(|key| RangeCondition::Less(Value::String(key)));
                loop {
                    let batches = self.store.batches(&stream.id, range, true, BATCHES_PER_READ, deadline).await?;
                    let Some(last) = batches.last() else { return Ok(()) };
                    range = Some(RangeCondition::Less(Value::String(last.key.clone())));
                    for event in batches.into_iter().flat_map(|batch| batch.events.into_iter().rev()) {
                        if !page.offer(event) {
                            return Ok(());
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Searches the events of all given streams in time order. Returns `false` if it stopped early because the result
    /// is full or the time limit was reached. A stream is read only once the search reaches the time of its first
    /// event.
    pub(crate) async fn search(
        &self,
        streams: &[Stream],
        search: &mut EventSearch<'_>,
        deadline: Deadline,
    ) -> Result<bool, Refusal> {
        let start = search.position().clone();
        let until = self.environment.clock.elapsed() + SEARCH_TIME_LIMIT;
        let mut readers: Vec<StreamReader<'_>> =
            streams.iter().filter(|stream| stream.until_ms >= start.at_ms).map(StreamReader::new).collect();
        let mut heads: BinaryHeap<Reverse<(GroupCursor, usize)>> = readers
            .iter()
            .enumerate()
            .map(|(at, StreamReader { stream, .. })| {
                let first = Cursor::at(stream.first_ms).max(start.in_stream(&stream.name));
                Reverse((group_cursor(stream, first), at))
            })
            .collect();
        let mut buffered_bytes = 0;
        while let Some(Reverse((head, at))) = heads.pop() {
            if head.at_ms > search.end_ms() {
                return Ok(true);
            }
            let cursor = head.in_stream(&readers[at].stream.name);
            if readers[at].buffer.is_empty() {
                if self.environment.clock.elapsed() >= until {
                    return Ok(false);
                }
                buffered_bytes -= std::mem::take(&mut readers[at].bytes);
                if !readers[at].fetch(&self.store, cursor, deadline).await? {
                    continue;
                }
                buffered_bytes += readers[at].bytes;
                if buffered_bytes > BUFFERED_BYTES_MAX {
                    let others = readers.iter_mut().enumerate().filter(|(other, _)| *other != at);
                    buffered_bytes -= others.map(|(_, reader)| reader.release()).sum::<usize>();
                }
                let first = readers[at].buffer.front().map_or(cursor, |event| event.at);
                heads.push(Reverse((group_cursor(readers[at].stream, first), at)));
                continue;
            }
            let Some(event) = readers[at].buffer.pop_front() else { continue };
            let after = event.at.next();
            let stream = readers[at].stream;
            if !search.offer(&stream.name, &stream.id, event) {
                return Ok(false);
            }
            let next = readers[at].buffer.front().map_or(after, |event| event.at);
            heads.push(Reverse((group_cursor(stream, next), at)));
        }
        Ok(true)
    }
}

fn group_cursor(stream: &Stream, cursor: Cursor) -> GroupCursor {
    GroupCursor { at_ms: cursor.at_ms, stream: stream.name.clone(), number: cursor.number }
}
