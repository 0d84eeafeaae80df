//! These tests drive the log's writer by hand, so that calls can arrive at any point of its work. After each step, the
//! log must reflect all calls, and its files must reflect all written calls.

use super::*;
use crate::{
    FileLog, LogMetrics, Settings,
    memory::{MemoryLog, SyncMode},
    raft_log::{
        Shared,
        record::ENTRY_HEADER_BYTES,
        recover::recover,
        segment,
        writer::{EXPIRY_INTERVAL, EXPIRY_STEP_BYTES},
    },
};
use bytes::Bytes;
use fastrand::Rng;
use parking_lot::{Condvar, Mutex};
use stator_encryption::{DataKeys, Encryption};
use stator_environment::{RaftLog, ReplicaLogState};
use stator_item::ReplicaId;
use std::{collections::VecDeque, fs, os::unix::fs::FileExt, path::Path, sync::Arc, time::Instant};
use tempfile::TempDir;

const SEGMENT_BYTES: u64 = 4096;
const QUIET: [ReplicaId; 2] = [ReplicaId(1), ReplicaId(4)];
const BUSY: [ReplicaId; 2] = [ReplicaId(2), ReplicaId(3)];

/// The observable contents of a log: the state and entries of every replica.
type LogDump = Vec<(ReplicaId, ReplicaLogState, Vec<(u64, Bytes)>)>;

fn purged(state: &ReplicaLogState) -> u64 {
    state.purged.as_ref().map_or(0, |(index, _)| *index)
}

fn dump(log: &dyn RaftLog) -> LogDump {
    let of = |replica| {
        let state = log.state(replica);
        let entries = log.read(replica, purged(&state) + 1, u64::MAX, usize::MAX).expect("readable");
        (replica, state, entries)
    };
    log.replicas().into_iter().map(of).collect()
}

fn live_bytes(dump: &LogDump) -> u64 {
    let entries = dump.iter().flat_map(|(.., entries)| entries);
    entries.map(|(_, entry)| (ENTRY_HEADER_BYTES + entry.len()) as u64).sum()
}

/// Creates a temporary directory, on tmpfs if possible, because these tests sync thousands of times.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("create a temp directory")
}

fn without_thread(state: State) -> FileLog {
    let shared = Shared { state: Mutex::new(state), wake: Condvar::new(), metrics: LogMetrics::default() };
    FileLog { shared: Arc::new(shared), thread: None }
}

fn start(directory: &Path) -> (FileLog, Writer) {
    let (log, settings) =
        (without_thread(State::default()), Settings { segment_bytes: SEGMENT_BYTES, ..Settings::default() });
    let recovered = recover(directory, &Encryption::default()).expect("recover the log");
    let mut writer = Writer::start(Arc::clone(&log.shared), directory, &settings, recovered).expect("start the writer");
    writer.recent_bytes_max = 1500;
    (log, writer)
}

struct Harness {
    log: FileLog,
    writer: Writer,
    model: MemoryLog,
    /// The log operations that are not yet written, each as its sequence number and the expected log contents after it.
    waiting: VecDeque<(u64, LogDump)>,
    written: LogDump,
    random: Rng,
    directory: TempDir,
}

impl Harness {
    fn new(seed: u64) -> Harness {
        let directory = directory();
        let (log, writer) = start(directory.path());
        let (model, random) = (MemoryLog::new(SyncMode::OnDemand(Box::new(|| {}))), Rng::with_seed(seed));
        Harness { log, writer, model, waiting: VecDeque::new(), written: LogDump::new(), random, directory }
    }

    fn call(&mut self, call: impl Fn(&dyn RaftLog)) {
        call(&self.log);
        call(&self.model);
        let expected = dump(&self.model);
        assert!(dump(&self.log) == expected, "a call should be visible in the log immediately");
        if self.model.waiting() > self.waiting.len() {
            self.waiting.push_back((self.log.shared.state.lock().sequence, expected));
        }
    }

    /// Returns a random value that differs from every value returned before.
    fn value(&mut self, words: usize) -> Bytes {
        let mut value = self.random.u64(..).to_le_bytes().repeat(words);
        value.extend(&[1; 7][self.random.usize(..7)..]);
        value.into()
    }

    fn append(&mut self, replica: ReplicaId, first: u64, count: u64, words: usize) {
        let entries: Vec<_> = (first..first + count).map(|index| (index, self.value(words))).collect();
        self.call(|log| log.append(replica, entries.clone(), Box::new(drop)));
    }

    fn call_at_random(&mut self, replica: ReplicaId) {
        let (state, value, words) = (self.model.state(replica), self.value(1), self.random.usize(4..80));
        let (purged, last) = (purged(&state), state.last.unwrap_or(purged(&state)));
        let (within, count) = (self.random.u64(purged..=last), self.random.u64(0..4));
        match self.random.u8(..100) {
            0..45 => self.append(replica, last + 1, count, words),
            45..47 => self.append(replica, last + 1, 1, SEGMENT_BYTES as usize / 8),
            // This append overlaps the last entry, so it is rejected in the middle of a batch.
            47..51 if last > 0 => self.append(replica, last, 1, words),
            47..60 => self.call(|log| log.save_vote(replica, value.clone(), Box::new(drop))),
            60..70 => self.call(|log| log.truncate_after(replica, within.saturating_sub(count / 3))),
            70..90 => self.call(|log| log.purge(replica, within + count, value.clone())),
            90..95 => self.call(|log| log.purge(replica, purged.saturating_sub(count), value.clone())),
            _ => self.call(|log| log.remove(replica, Box::new(drop))),
        }
    }

    fn some_calls(&mut self) {
        for _ in 0..self.random.u8(..3) {
            let replicas = if self.random.u8(..25) == 0 { QUIET } else { BUSY };
            let replica = replicas[self.random.usize(..2)];
            self.call_at_random(replica);
        }
    }

    /// Writes up to `records_max` records as one batch. `meanwhile` runs after they are dequeued and before they are
    /// written.
    fn write(&mut self, records_max: usize, meanwhile: fn(&mut Harness)) {
        if self.log.shared.state.lock().queue.is_empty() {
            return;
        }
        assert!(self.log.queued_bytes() > 0);
        let mut batch = self.writer.next_batch().expect("the log should still be open");
        for queued in batch.split_off(records_max.min(batch.len())).into_iter().rev() {
            self.log.shared.state.lock().queue.push_front(queued);
        }
        meanwhile(self);
        self.writer.write(&batch).expect("written");
        let last = batch.last().expect("a batch should not be empty").sequence;
        while let Some((_, dump)) = self.waiting.pop_front_if(|(sequence, _)| *sequence <= last) {
            self.written = dump;
            self.model.sync(1);
        }
    }

    /// Selects entries to move out of the oldest segment. Before the move is queued, performs a random log operation on
    /// the replica that owns these entries.
    fn move_with_a_call_between(&mut self) {
        if self.writer.written >= self.writer.reclaim_after
            && let ReclaimStep::Move(_, runs) = self.writer.next_step()
        {
            self.call_at_random(runs[0].0.replica);
            self.writer.move_entries(runs).expect("readable");
        }
    }

    fn reclaim(&mut self) {
        self.writer.reclaim().expect("reclaiming should succeed");
        assert!(dump(&self.log) == dump(&self.model), "writing and reclaiming should not change the log's contents");
        // Simulate a crash after all obsolete segments have been deleted, by recovering from the remaining ones.
        let left = tempfile::tempdir_in(self.directory.path()).expect("create a temp directory");
        for segment in self.log.shared.state.lock().index.segments.values() {
            fs::hard_link(&segment.path, left.path().join(segment.path.file_name().expect("get the file name")))
                .expect("linked");
        }
        let index = recover(left.path(), &Encryption::default()).expect("recover the log").index;
        assert_eq!((index.bytes(), index.live_bytes()), (self.log.size(), live_bytes(&self.written)));
        assert!(
            dump(&without_thread(State { index, ..State::default() })) == self.written,
            "recovery after a crash should yield exactly the written calls"
        );
    }

    fn check_a_read(&mut self) {
        let replica = ReplicaId(self.random.u64(1..=4));
        let start = purged(&self.model.state(replica)) + self.random.u64(..4);
        let end = start + self.random.u64(..6);
        let two = self.model.read(replica, start, start + 2, usize::MAX).expect("readable");
        let two_bytes: usize = two.iter().map(|(_, entry)| entry.len()).sum();
        for bytes_max in [two_bytes.saturating_sub(1), two_bytes, usize::MAX] {
            assert!(
                self.log.read(replica, start, end, bytes_max).ok()
                    == self.model.read(replica, start, end, bytes_max).ok()
            );
        }
    }

    /// Writes queued records and reclaims segments until the queue is empty, then checks that the log's obsolete data
    /// is within its size limit.
    fn drain(&mut self) {
        self.call(|log| log.append(BUSY[0], Vec::new(), Box::new(drop)));
        for _ in 0..200 {
            self.write(usize::MAX, |_| {});
            self.reclaim();
            let (size, state) = (self.log.size(), self.log.shared.state.lock());
            if state.queue.is_empty() {
                let live = live_bytes(&self.written);
                assert_eq!((state.queued_bytes, state.index.live_bytes()), (0, live));
                assert!(
                    state.index.segments.len() == 1 || size - live <= live.max(2 * SEGMENT_BYTES),
                    "only {live} of the log's {size} bytes are live after reclaiming"
                );
                return;
            }
        }
        panic!("the log's write queue never became empty");
    }

    /// Simulates a process kill in the middle of a write, and reopens the log.
    fn restart(self) -> Harness {
        let Harness { log, writer, model, written, random, directory, .. } = self;
        let segments = &log.shared.state.lock().index.segments;
        writer.active.appender.file.write_all_at(&[0xa5; 100], segments[&writer.active.number].bytes).expect("written");
        drop(writer);
        let files = segment::list(directory.path()).expect("listed");
        assert!(
            files.iter().map(|(number, _)| number).eq(segments.keys()),
            "segments released by the log should be deleted from disk"
        );
        model.crash(|_| 0);
        let (log, writer) = start(directory.path());
        assert!(dump(&log) == written, "after a restart, the log should hold exactly the written calls");
        for (_, closed) in log.shared.state.lock().index.segments.range(..writer.active.number) {
            assert_eq!(
                closed.file.metadata().expect("read the file's metadata").len(),
                closed.bytes,
                "a closed segment should be truncated to its last frame"
            );
        }
        Harness { log, writer, model, waiting: VecDeque::new(), written, random, directory }
    }

    /// Fills `segments` segments with entries of a busy replica, and then purges those entries.
    fn churn(&mut self, segments: u64) {
        let next = purged(&self.model.state(BUSY[0])) + 1;
        self.append(BUSY[0], next, segments, SEGMENT_BYTES as usize / 8);
        self.call(|log| log.purge(BUSY[0], next + segments - 1, Bytes::new()));
        self.drain();
    }
}

#[test]
fn log_matches_model_under_random_operations_segment_reclaiming_and_restarts() {
    for seed in 0..8 {
        let mut harness = Harness::new(seed);
        for _ in 0..250 {
            harness.some_calls();
            let records_max = if harness.random.bool() { usize::MAX } else { harness.random.usize(1..4) };
            harness.write(records_max, Harness::some_calls);
            harness.some_calls();
            if harness.random.u8(..4) == 0 {
                harness.move_with_a_call_between();
            }
            harness.reclaim();
            harness.check_a_read();
            match harness.random.u8(..50) {
                0 => harness = harness.restart(),
                1 => harness = harness.restart().restart(),
                2..5 => harness.drain(),
                _ => {}
            }
        }
    }
}

#[test]
fn idle_replica_data_survives_segment_deletion_and_restarts() {
    let mut harness = Harness::new(0);
    for replica in QUIET {
        harness.call(|log| log.save_vote(replica, Bytes::from_static(b"vote"), Box::new(drop)));
        harness.churn(1);
        harness.append(replica, 1, 4, 10);
        harness.call(|log| log.purge(replica, 2, Bytes::from_static(b"mark")));
        harness.call(|log| log.purge(replica, 1, Bytes::from_static(b"overtaken")));
    }
    for restarts in [0, 1, 0, 2, 1, 1] {
        let former = harness.writer.active.number;
        (0..3).for_each(|_| harness.churn(3));
        assert!(harness.log.shared.state.lock().index.segments.keys().all(|number| *number > former));
        harness = (0..restarts).fold(harness, |harness, _| harness.restart());
    }
}

#[test]
fn segment_is_kept_until_replica_removal_is_written() {
    let kept: [fn(&dyn RaftLog); 3] = [
        |log| log.save_vote(QUIET[0], Bytes::new(), Box::new(drop)),
        |log| log.purge(QUIET[0], 5, Bytes::new()),
        |log| log.append(QUIET[0], vec![(1, Bytes::new())], Box::new(drop)),
    ];
    for (call, is_written) in kept.into_iter().flat_map(|call| [(call, true), (call, false)]) {
        let mut harness = Harness::new(0);
        harness.call(call);
        if is_written {
            harness.write(1, |_| {});
        }
        harness.append(BUSY[0], 1, 1, SEGMENT_BYTES as usize / 8);
        harness.call(|log| log.remove(QUIET[0], Box::new(drop)));
        for _ in 0..3 {
            harness.write(1, |_| {});
            harness.reclaim();
        }
        assert!(
            !harness.log.shared.state.lock().index.segments.contains_key(&1),
            "the segment should be deleted once the removal is written"
        );
    }
}

#[test]
fn reclaiming_a_segment_moves_all_live_entries_even_if_they_need_several_batches() {
    let mut harness = Harness::new(0);
    harness.append(QUIET[0], 1, 5, MOVE_BYTES_MAX / 8 / 3);
    harness.append(QUIET[1], 1, 1, 10);
    harness.drain();
    let former = harness.writer.active.number;
    harness.churn(2 * MOVE_BYTES_MAX as u64 / SEGMENT_BYTES);
    assert!(harness.log.shared.state.lock().index.segments.keys().all(|number| *number > former));
    harness.restart();
}

#[test]
fn plain_segment_is_rewritten_only_once_the_disk_is_no_longer_nearly_full() {
    let mut harness = Harness::new(0);
    harness.append(QUIET[0], 1, 3, 10);
    harness.write(usize::MAX, |_| {});
    harness.writer.roll_over(0).expect("start a segment");
    harness.writer.encryption = Encryption::new(DataKeys::generate());
    for (reserve_bytes, expected) in [(u64::MAX, vec![1, 2]), (0, vec![3])] {
        harness.writer.reserve_bytes = Some(reserve_bytes);
        for _ in 0..3 {
            harness.writer.reclaim().expect("reclaiming should succeed");
            harness.write(usize::MAX, |_| {});
        }
        let segments: Vec<u32> = harness.log.shared.state.lock().index.segments.keys().copied().collect();
        assert_eq!(segments, expected);
        assert!(dump(&harness.log) == dump(&harness.model));
    }
}

#[test]
fn written_entries_are_evicted_from_memory_oldest_first() {
    let mut harness = Harness::new(0);
    for index in 1..=5 {
        harness.append(QUIET[0], index, 1, 70);
        harness.drain();
    }
    let sources = harness.log.shared.state.lock().index.read(QUIET[0], 1, 6, usize::MAX);
    let in_memory: Vec<_> = sources.iter().map(|(_, source)| matches!(source, EntrySource::Memory(_))).collect();
    assert_eq!(in_memory, [false, false, false, true, true]);
}

#[test]
fn entry_removed_or_replaced_while_being_copied_to_a_new_segment_does_not_reappear() {
    let calls: [fn(&mut Harness); 3] = [
        |harness| harness.call(|log| log.truncate_after(QUIET[0], 1)),
        |harness| harness.call(|log| log.purge(QUIET[0], 2, Bytes::new())),
        |harness| harness.call(|log| log.remove(QUIET[0], Box::new(drop))),
    ];
    for (call, is_queued) in calls.into_iter().flat_map(|call| [(call, true), (call, false)]) {
        let mut harness = Harness::new(0);
        harness.append(QUIET[0], 1, 3, 10);
        harness.append(BUSY[0], 1, 3, SEGMENT_BYTES as usize / 8);
        harness.call(|log| log.purge(BUSY[0], 3, Bytes::new()));
        harness.write(1, |_| {});
        harness.write(2, |_| {});
        let ReclaimStep::Move(_, mut runs) = harness.writer.next_step() else {
            panic!("the idle replica's entries should be selected for moving")
        };
        if is_queued {
            harness.writer.move_entries(std::mem::take(&mut runs)).expect("readable");
        }
        call(&mut harness);
        harness.append(QUIET[0], harness.model.state(QUIET[0]).last.unwrap_or(0) + 1, 1, 10);
        harness.writer.move_entries(runs).expect("readable");
        harness.drain();
        harness.restart();
    }
}

#[test]
fn entries_are_not_copied_out_of_old_segments_while_live_bytes_exceed_dead_bytes() {
    let mut harness = Harness::new(0);
    harness.append(QUIET[0], 1, 8, SEGMENT_BYTES as usize / 8);
    harness.drain();
    let segment = harness.writer.active.number;
    harness.churn(6);
    assert!(harness.log.shared.state.lock().index.segments.contains_key(&segment));
}

#[test]
fn entries_in_two_segments_are_read_correctly_even_if_their_offsets_are_adjacent() {
    // With one of these filler sizes, the second entry starts at the same offset at which the first ends, but in a
    // different segment.
    for filler in 0..40 {
        let mut harness = Harness::new(0);
        harness.call(|log| log.append(QUIET[0], vec![(1, vec![1; 40].into())], Box::new(drop)));
        harness.drain();
        let mut harness = harness.restart();
        harness.call(|log| log.append(BUSY[0], vec![(1, vec![2; filler].into())], Box::new(drop)));
        harness.append(QUIET[0], 2, 1, 1);
        harness.drain();
    }
}

#[test]
fn expiry_evicts_only_entries_written_before_the_previous_expiry_and_they_stay_readable() {
    let directory = directory();
    let (log, mut writer) = start(directory.path());
    let entries = [1, 2].map(|index| (index, Bytes::from_static(b"entry")));
    for (entry, intervals) in entries.iter().zip(1..) {
        log.append(BUSY[0], vec![entry.clone()], Box::new(drop));
        let batch = writer.next_batch().expect("the log should be open");
        writer.write(&batch).expect("write the batch");
        writer.expire_recent(Instant::now() + EXPIRY_INTERVAL * intervals);
    }
    assert_eq!([1, 2].map(|index| log.is_cached(BUSY[0], index)), [false, true]);
    assert_eq!(log.read(BUSY[0], 1, 3, usize::MAX).expect("readable"), entries);
}

#[test]
fn expiry_of_many_entries_takes_several_steps() {
    let directory = directory();
    let (log, mut writer) = start(directory.path());
    for index in [1, 2] {
        log.append(BUSY[0], vec![(index, vec![0; EXPIRY_STEP_BYTES].into())], Box::new(drop));
        let batch = writer.next_batch().expect("the log should be open");
        writer.write(&batch).expect("write the batch");
    }
    writer.expire_recent(Instant::now() + EXPIRY_INTERVAL);
    for cached in [[false, true], [false, false]] {
        writer.expire_recent(Instant::now() + EXPIRY_INTERVAL * 2);
        assert_eq!([1, 2].map(|index| log.is_cached(BUSY[0], index)), cached);
    }
}
