//! The log's thread is played by the test, so that calls come at any point of its work. After each step the log must show all calls, and
//! its files all that are written.

use super::*;
use crate::{
    FileLog, LogMetrics, Settings,
    memory::{MemoryLog, Syncing},
    raft_log::{Shared, record::ENTRY_HEADER_BYTES, recover::recover, segment},
};
use bytes::Bytes;
use fastrand::Rng;
use parking_lot::{Condvar, Mutex};
use stator_environment::{RaftLog, ReplicaLogState};
use stator_item::ReplicaId;
use std::{collections::VecDeque, fs, os::unix::fs::FileExt, path::Path, sync::Arc};
use tempfile::TempDir;

const SEGMENT_BYTES: u64 = 4096;
const QUIET: [ReplicaId; 2] = [ReplicaId(1), ReplicaId(4)];
const BUSY: [ReplicaId; 2] = [ReplicaId(2), ReplicaId(3)];

/// Everything that a log says about its replicas.
type Picture = Vec<(ReplicaId, ReplicaLogState, Vec<(u64, Bytes)>)>;

fn purged(state: &ReplicaLogState) -> u64 {
    state.purged.as_ref().map_or(0, |(index, _)| *index)
}

fn picture(log: &dyn RaftLog) -> Picture {
    let of = |replica| {
        let state = log.state(replica);
        let entries = log.read(replica, purged(&state) + 1, u64::MAX, usize::MAX).expect("readable");
        (replica, state, entries)
    };
    log.replicas().into_iter().map(of).collect()
}

fn live_bytes(picture: &Picture) -> u64 {
    let entries = picture.iter().flat_map(|(.., entries)| entries);
    entries.map(|(_, entry)| (ENTRY_HEADER_BYTES + entry.len()) as u64).sum()
}

/// In memory where that is possible: there are thousands of syncs.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory for the test")
}

fn without_thread(state: State) -> FileLog {
    let shared = Shared { state: Mutex::new(state), wake: Condvar::new(), metrics: LogMetrics::default() };
    FileLog { shared: Arc::new(shared), thread: None }
}

fn start(directory: &Path) -> (FileLog, Writer) {
    let (log, settings) =
        (without_thread(State::default()), Settings { segment_bytes: SEGMENT_BYTES, ..Settings::default() });
    let recovered = recover(directory).expect("it recovers");
    let mut writer = Writer::start(Arc::clone(&log.shared), directory, &settings, recovered).expect("it starts");
    writer.recent_bytes_max = 1500;
    (log, writer)
}

struct World {
    log: FileLog,
    writer: Writer,
    model: MemoryLog,
    /// The calls that are not written, each with what is there after it.
    waiting: VecDeque<(u64, Picture)>,
    written: Picture,
    random: Rng,
    directory: TempDir,
}

impl World {
    fn new(seed: u64) -> World {
        let directory = directory();
        let (log, writer) = start(directory.path());
        let (model, random) = (MemoryLog::new(Syncing::OnDemand(Box::new(|| {}))), Rng::with_seed(seed));
        World { log, writer, model, waiting: VecDeque::new(), written: Picture::new(), random, directory }
    }

    fn call(&mut self, call: impl Fn(&dyn RaftLog)) {
        call(&self.log);
        call(&self.model);
        let expected = picture(&self.model);
        assert!(picture(&self.log) == expected, "a call shows at once");
        if self.model.waiting() > self.waiting.len() {
            self.waiting.push_back((self.log.shared.state.lock().sequence, expected));
        }
    }

    /// Bytes that no other call has written.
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
            // It is refused, in the midst of a batch.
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

    /// Writes up to `records_max` records as one batch. `meanwhile` happens while they are on their way.
    fn write(&mut self, records_max: usize, meanwhile: fn(&mut World)) {
        if self.log.shared.state.lock().queue.is_empty() {
            return;
        }
        assert!(self.log.queued_bytes() > 0);
        let mut batch = self.writer.next_batch().expect("the log is open");
        for queued in batch.split_off(records_max.min(batch.len())).into_iter().rev() {
            self.log.shared.state.lock().queue.push_front(queued);
        }
        meanwhile(self);
        self.writer.write(&batch).expect("written");
        let last = batch.last().expect("a batch has records").sequence;
        while let Some((_, picture)) = self.waiting.pop_front_if(|(sequence, _)| *sequence <= last) {
            self.written = picture;
            self.model.sync(1);
        }
    }

    /// The replica whose entries were just chosen to be moved gets a call before they are queued.
    fn move_with_a_call_between(&mut self) {
        if self.writer.written >= self.writer.reclaim_after
            && let Step::Move(_, runs) = self.writer.next_step()
        {
            self.call_at_random(runs[0].0.replica);
            self.writer.move_entries(runs).expect("readable");
        }
    }

    fn reclaim(&mut self) {
        self.writer.reclaim().expect("the disk is well");
        assert!(picture(&self.log) == picture(&self.model), "writing changes nothing that can be seen");
        // What a crash finds if all that the log has let go is gone.
        let left = tempfile::tempdir_in(self.directory.path()).expect("a directory");
        for segment in self.log.shared.state.lock().index.segments.values() {
            fs::hard_link(&segment.path, left.path().join(segment.path.file_name().expect("a name"))).expect("linked");
        }
        let index = recover(left.path()).expect("it recovers").index;
        assert_eq!((index.bytes(), index.live_bytes()), (self.log.size(), live_bytes(&self.written)));
        assert!(
            picture(&without_thread(State { index, ..State::default() })) == self.written,
            "a crash finds another log"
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

    /// Without calls the log comes to rest, and then no more of it is dead than alive.
    fn rest(&mut self) {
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
                    "{live} of {size}"
                );
                return;
            }
        }
        panic!("the log does not come to rest");
    }

    /// The process is killed in the midst of a write.
    fn restart(self) -> World {
        let World { log, writer, model, written, random, directory, .. } = self;
        let segments = &log.shared.state.lock().index.segments;
        writer.active.file.write_all_at(&[0xa5; 100], segments[&writer.active.number].bytes).expect("written");
        drop(writer);
        let files = segment::list(directory.path()).expect("listed");
        assert!(files.iter().map(|(number, _)| number).eq(segments.keys()), "what the log has let go is removed");
        model.crash(|_| 0);
        let (log, writer) = start(directory.path());
        assert!(picture(&log) == written, "a start finds another log");
        for (_, closed) in log.shared.state.lock().index.segments.range(..writer.active.number) {
            assert_eq!(
                closed.file.metadata().expect("its length").len(),
                closed.bytes,
                "nothing is left behind its end"
            );
        }
        World { log, writer, model, waiting: VecDeque::new(), written, random, directory }
    }

    /// A busy replica writes so many segments, and needs none of them.
    fn churn(&mut self, segments: u64) {
        let next = purged(&self.model.state(BUSY[0])) + 1;
        self.append(BUSY[0], next, segments, SEGMENT_BYTES as usize / 8);
        self.call(|log| log.purge(BUSY[0], next + segments - 1, Bytes::new()));
        self.rest();
    }
}

#[test]
fn calls_may_come_and_the_process_may_end_at_any_point_of_writing_and_reclaiming() {
    for seed in 0..8 {
        let mut world = World::new(seed);
        for _ in 0..250 {
            world.some_calls();
            let records_max = if world.random.bool() { usize::MAX } else { world.random.usize(1..4) };
            world.write(records_max, World::some_calls);
            world.some_calls();
            if world.random.u8(..4) == 0 {
                world.move_with_a_call_between();
            }
            world.reclaim();
            world.check_a_read();
            match world.random.u8(..50) {
                0 => world = world.restart(),
                1 => world = world.restart().restart(),
                2..5 => world.rest(),
                _ => {}
            }
        }
    }
}

#[test]
fn all_that_quiet_replicas_have_outlives_its_segment_with_and_without_a_start_between() {
    let mut world = World::new(0);
    for replica in QUIET {
        world.call(|log| log.save_vote(replica, Bytes::from_static(b"vote"), Box::new(drop)));
        world.churn(1);
        world.append(replica, 1, 4, 10);
        world.call(|log| log.purge(replica, 2, Bytes::from_static(b"mark")));
        world.call(|log| log.purge(replica, 1, Bytes::from_static(b"overtaken")));
    }
    for restarts in [0, 1, 0, 2, 1, 1] {
        let former = world.writer.active.number;
        (0..3).for_each(|_| world.churn(3));
        assert!(world.log.shared.state.lock().index.segments.keys().all(|number| *number > former));
        world = (0..restarts).fold(world, |world, _| world.restart());
    }
}

#[test]
fn a_segment_stays_while_the_removal_of_what_it_has_waits() {
    let kept: [fn(&dyn RaftLog); 3] = [
        |log| log.save_vote(QUIET[0], Bytes::new(), Box::new(drop)),
        |log| log.purge(QUIET[0], 5, Bytes::new()),
        |log| log.append(QUIET[0], vec![(1, Bytes::new())], Box::new(drop)),
    ];
    for (call, is_placed) in kept.into_iter().flat_map(|call| [(call, true), (call, false)]) {
        let mut world = World::new(0);
        world.call(call);
        if is_placed {
            world.write(1, |_| {});
        }
        world.append(BUSY[0], 1, 1, SEGMENT_BYTES as usize / 8);
        world.call(|log| log.remove(QUIET[0], Box::new(drop)));
        for _ in 0..3 {
            world.write(1, |_| {});
            world.reclaim();
        }
        assert!(!world.log.shared.state.lock().index.segments.contains_key(&1), "then it goes");
    }
}

#[test]
fn more_than_one_batch_of_entries_is_moved() {
    let mut world = World::new(0);
    world.append(QUIET[0], 1, 5, MOVE_BYTES_MAX / 8 / 3);
    world.append(QUIET[1], 1, 1, 10);
    world.rest();
    let former = world.writer.active.number;
    world.churn(2 * MOVE_BYTES_MAX as u64 / SEGMENT_BYTES);
    assert!(world.log.shared.state.lock().index.segments.keys().all(|number| *number > former));
    world.restart();
}

#[test]
fn written_entries_leave_the_memory_the_oldest_first() {
    let mut world = World::new(0);
    for index in 1..=5 {
        world.append(QUIET[0], index, 1, 70);
        world.rest();
    }
    let pieces = world.log.shared.state.lock().index.read(QUIET[0], 1, 6, usize::MAX);
    let in_memory: Vec<_> = pieces.iter().map(|(_, piece)| matches!(piece, Piece::Memory(_))).collect();
    assert_eq!(in_memory, [false, false, false, true, true]);
}

#[test]
fn an_entry_that_goes_or_is_replaced_while_it_moves_does_not_come_back() {
    let calls: [fn(&mut World); 3] = [
        |world| world.call(|log| log.truncate_after(QUIET[0], 1)),
        |world| world.call(|log| log.purge(QUIET[0], 2, Bytes::new())),
        |world| world.call(|log| log.remove(QUIET[0], Box::new(drop))),
    ];
    for (call, is_queued) in calls.into_iter().flat_map(|call| [(call, true), (call, false)]) {
        let mut world = World::new(0);
        world.append(QUIET[0], 1, 3, 10);
        world.append(BUSY[0], 1, 3, SEGMENT_BYTES as usize / 8);
        world.call(|log| log.purge(BUSY[0], 3, Bytes::new()));
        world.write(1, |_| {});
        world.write(2, |_| {});
        let Step::Move(_, mut runs) = world.writer.next_step() else { panic!("the quiet replica holds the log") };
        if is_queued {
            world.writer.move_entries(std::mem::take(&mut runs)).expect("readable");
        }
        call(&mut world);
        world.append(QUIET[0], world.model.state(QUIET[0]).last.unwrap_or(0) + 1, 1, 10);
        world.writer.move_entries(runs).expect("readable");
        world.rest();
        world.restart();
    }
}

#[test]
fn nothing_is_moved_while_more_is_alive_than_dead() {
    let mut world = World::new(0);
    world.append(QUIET[0], 1, 8, SEGMENT_BYTES as usize / 8);
    world.rest();
    let segment = world.writer.active.number;
    world.churn(6);
    assert!(world.log.shared.state.lock().index.segments.contains_key(&segment));
}

#[test]
fn entries_of_two_segments_are_no_neighbours_whatever_their_offsets() {
    // Behind one of these fillers the second entry begins at the offset at which the first one ends.
    for filler in 0..40 {
        let mut world = World::new(0);
        world.call(|log| log.append(QUIET[0], vec![(1, vec![1; 40].into())], Box::new(drop)));
        world.rest();
        let mut world = world.restart();
        world.call(|log| log.append(BUSY[0], vec![(1, vec![2; filler].into())], Box::new(drop)));
        world.append(QUIET[0], 2, 1, 1);
        world.rest();
    }
}
