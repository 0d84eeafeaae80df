//! A size-limited buffer for function log lines that are not stored yet.
//!
//! Guarantees: each stream's lines are taken in order, one batch at a time. If lines are dropped, the next batch
//! reports how many.

use stator_aws::tags::Tags;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

/// Memory overhead of a buffered line in bytes, in addition to its text.
const LINE_OVERHEAD_BYTES: usize = 64;

/// Returns whether lines may be stored in a log group that has these tags.
pub type TagCheck = Arc<dyn Fn(&Tags) -> bool + Send + Sync>;

/// Identifies a log stream by its group name and stream name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct StreamName {
    pub group: String,
    pub stream: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Line {
    /// The time at which the line was printed, in milliseconds since 1970.
    pub at_ms: u64,
    pub text: String,
}

impl Line {
    fn bytes(&self) -> usize {
        self.text.len() + LINE_OVERHEAD_BYTES
    }
}

/// Lines of one stream that are stored together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Batch {
    pub name: StreamName,
    /// The number of lines dropped before this batch. `dropped_ms` is the timestamp of the last dropped line.
    pub dropped: u64,
    pub dropped_ms: u64,
    pub lines: Vec<Line>,
    bytes: usize,
}

#[derive(Default)]
struct StreamBuffer {
    lines: VecDeque<Line>,
    bytes: usize,
    dropped: u64,
    dropped_ms: u64,
    /// The time since which the oldest buffered line has been waiting.
    since: Duration,
    /// Whether a batch of the stream is being stored.
    has_batch_in_flight: bool,
    tag_check: Option<TagCheck>,
}

/// The buffered log lines of all streams.
pub(crate) struct LineQueue {
    streams: BTreeMap<StreamName, StreamBuffer>,
    /// The total size of all lines, including batches that are being stored.
    bytes: usize,
    bytes_max: usize,
}

impl LineQueue {
    pub fn new(bytes_max: usize) -> LineQueue {
        LineQueue { streams: BTreeMap::new(), bytes: 0, bytes_max }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// Returns whether the stream has lines that are buffered or being stored.
    pub fn has(&self, name: &StreamName) -> bool {
        self.streams.contains_key(name)
    }

    /// Sets the check for a stream's batches. It is kept until the stream has no more lines.
    pub fn set_tag_check(&mut self, name: StreamName, check: TagCheck) {
        self.streams.entry(name).or_default().tag_check = Some(check);
    }

    pub fn tag_check(&self, name: &StreamName) -> Option<TagCheck> {
        self.streams.get(name)?.tag_check.clone()
    }

    /// Appends lines to a stream. Returns the number of old lines that were dropped to stay within the size limit.
    pub fn push(&mut self, name: StreamName, at_ms: u64, lines: Vec<String>, now: Duration) -> u64 {
        let waiting = self.streams.entry(name).or_default();
        if waiting.lines.is_empty() {
            waiting.since = now;
        }
        for text in lines {
            let line = Line { at_ms, text };
            waiting.bytes += line.bytes();
            self.bytes += line.bytes();
            waiting.lines.push_back(line);
        }
        if self.bytes > self.bytes_max { self.drop_oldest() } else { 0 }
    }

    /// Drops the oldest lines of the largest streams. Frees an eighth of the buffer, so that this need not run for
    /// every new line.
    fn drop_oldest(&mut self) -> u64 {
        let target_bytes = self.bytes_max / 8 * 7;
        let mut dropped = 0;
        while self.bytes > target_bytes {
            let Some(largest) = self.streams.values_mut().max_by_key(|waiting| waiting.bytes) else { break };
            let enough = largest.bytes / 2;
            let Some(first) = largest.lines.front() else { break };
            debug_assert!(first.bytes() <= largest.bytes, "a stream's byte count must include all of its lines");
            while largest.bytes > enough && self.bytes > target_bytes {
                let Some(line) = largest.lines.pop_front() else { break };
                largest.bytes -= line.bytes();
                self.bytes -= line.bytes();
                largest.dropped += 1;
                largest.dropped_ms = line.at_ms;
                dropped += 1;
            }
        }
        dropped
    }

    /// Takes the due batch that has waited longest. A stream's batch is due once it reaches `batch_bytes` or its first
    /// line has waited for `wait`.
    pub fn take(&mut self, now: Duration, wait: Duration, batch_bytes: usize) -> Option<Batch> {
        let is_due = |waiting: &StreamBuffer| {
            let has_content = !waiting.lines.is_empty() || waiting.dropped > 0;
            !waiting.has_batch_in_flight && has_content && (waiting.bytes >= batch_bytes || now >= waiting.since + wait)
        };
        let due = self.streams.iter_mut().filter(|(_, waiting)| is_due(waiting));
        let (name, waiting) = due.min_by_key(|(_, waiting)| waiting.since)?;
        let (mut lines, mut bytes) = (Vec::new(), 0);
        while let Some(line) =
            waiting.lines.pop_front_if(|line| lines.is_empty() || bytes + line.bytes() <= batch_bytes)
        {
            bytes += line.bytes();
            lines.push(line);
        }
        waiting.bytes -= bytes;
        waiting.since = now;
        waiting.has_batch_in_flight = true;
        let dropped = std::mem::take(&mut waiting.dropped);
        Some(Batch { name: name.clone(), dropped, dropped_ms: waiting.dropped_ms, lines, bytes })
    }

    /// Records that a batch was stored, and frees its space in the buffer.
    pub fn mark_stored(&mut self, batch: &Batch) {
        self.finish(batch, 0);
    }

    /// Records that a batch could not be stored. Its lines count as dropped.
    pub fn mark_lost(&mut self, batch: &Batch) {
        self.finish(batch, batch.dropped + batch.lines.len() as u64);
    }

    fn finish(&mut self, batch: &Batch, dropped: u64) {
        self.bytes -= batch.bytes;
        let Some(waiting) = self.streams.get_mut(&batch.name) else { return };
        waiting.has_batch_in_flight = false;
        if dropped > 0 {
            waiting.dropped += dropped;
            waiting.dropped_ms = batch.lines.last().map_or(batch.dropped_ms, |line| line.at_ms).max(waiting.dropped_ms);
        }
        if waiting.lines.is_empty() && waiting.dropped == 0 {
            self.streams.remove(&batch.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(stream: &str) -> StreamName {
        StreamName { group: "g".to_owned(), stream: stream.to_owned() }
    }

    fn push(queue: &mut LineQueue, stream: &str, lines: &[&str], now_ms: u64) -> u64 {
        let lines = lines.iter().map(|&line| line.to_owned()).collect();
        queue.push(name(stream), now_ms, lines, Duration::from_millis(now_ms))
    }

    fn take(queue: &mut LineQueue, now_ms: u64) -> Option<Batch> {
        queue.take(Duration::from_millis(now_ms), Duration::from_millis(100), 300)
    }

    fn texts(batch: &Batch) -> Vec<&str> {
        batch.lines.iter().map(|line| line.text.as_str()).collect()
    }

    #[test]
    fn log_lines_are_written_in_delayed_batches_one_batch_per_stream_at_a_time() {
        let mut queue = LineQueue::new(10_000);
        push(&mut queue, "a", &["1", "2"], 0);
        push(&mut queue, "b", &["3"], 50);
        assert_eq!(take(&mut queue, 99), None);
        let first = take(&mut queue, 100).expect("a batch must be due");
        assert_eq!((first.name.stream.as_str(), texts(&first)), ("a", vec!["1", "2"]));
        push(&mut queue, "a", &["4"], 110);
        assert_eq!(texts(&take(&mut queue, 300).expect("a batch must be due")), ["3"]);
        assert_eq!(take(&mut queue, 300), None, "a stream may have only one batch in flight");
        queue.mark_stored(&first);
        assert_eq!(texts(&take(&mut queue, 300).expect("a batch must be due")), ["4"]);
    }

    #[test]
    fn tag_check_is_kept_until_the_last_line_of_its_stream_is_stored() {
        let mut queue = LineQueue::new(10_000);
        queue.set_tag_check(name("a"), Arc::new(Tags::is_empty));
        push(&mut queue, "a", &["1"], 0);
        let batch = take(&mut queue, 100).expect("a batch must be due");
        assert!(queue.tag_check(&name("a")).is_some() && queue.tag_check(&name("b")).is_none());
        queue.mark_stored(&batch);
        assert!(queue.tag_check(&name("a")).is_none());
    }

    #[test]
    fn batch_respects_the_size_limit_but_holds_at_least_one_line() {
        let mut queue = LineQueue::new(10_000);
        let long = "x".repeat(1_000);
        push(&mut queue, "a", &["1", "2", "3", "4", "5", &long, "6"], 0);
        let mut taken = Vec::new();
        for now_ms in (1_000..).step_by(1_000) {
            let Some(batch) = take(&mut queue, now_ms) else { break };
            taken.push(batch.lines.len());
            queue.mark_stored(&batch);
        }
        assert_eq!(taken, [4, 1, 1, 1]);
        assert!(queue.is_empty() && queue.bytes() == 0);
    }

    #[test]
    fn full_buffer_drops_oldest_lines_of_largest_stream_and_reports_the_count() {
        let mut queue = LineQueue::new(8 * 65);
        push(&mut queue, "quiet", &["q"], 0);
        let dropped = push(&mut queue, "noisy", &["0", "1", "2", "3", "4", "5", "6", "7", "8"], 0);
        assert_eq!(dropped, 3);
        let quiet = take(&mut queue, 100).expect("a batch must be due");
        let noisy = take(&mut queue, 100).expect("a batch must be due");
        let [quiet, noisy] = if quiet.name.stream == "quiet" { [quiet, noisy] } else { [noisy, quiet] };
        assert_eq!((texts(&quiet), quiet.dropped), (vec!["q"], 0));
        assert_eq!((texts(&noisy)[0], noisy.dropped), ("3", 3));
        queue.mark_lost(&noisy);
        let again = take(&mut queue, 500).expect("the remaining lines must be due");
        assert_eq!(
            (texts(&again), again.dropped),
            (vec!["7", "8"], 7),
            "the dropped count must include four lost lines and three earlier ones"
        );
    }

    #[test]
    fn in_flight_batches_count_against_the_buffer_limit() {
        let mut queue = LineQueue::new(4 * 65);
        push(&mut queue, "a", &["1", "2", "3", "4"], 0);
        let batch = take(&mut queue, 100).expect("a batch must be due");
        assert_eq!(
            push(&mut queue, "b", &["5"], 100),
            1,
            "the in-flight batch fills the buffer, so the new line must be dropped"
        );
        queue.mark_stored(&batch);
        assert_eq!(push(&mut queue, "b", &["6"], 100), 0);
    }
}
