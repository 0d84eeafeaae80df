use super::*;
use crate::{StoredState, machine::Machine, stored_state, testing::*};
use stator_catalog::{PartitionDescription, TokenRange};
use stator_consensus::{Digest, StateMachine};
use stator_environment::disk::Write;
use std::sync::atomic::Ordering;

fn pieces(source: &dyn SnapshotSource, bytes_max: usize) -> Vec<Bytes> {
    let (mut pieces, mut cursor) = (Vec::new(), None);
    for _ in 0..1_000 {
        let (piece, next) = source.chunk(cursor, bytes_max).unwrap();
        pieces.push(piece);
        cursor = next;
        if cursor.is_none() {
            return pieces;
        }
    }
    panic!("the snapshot does not end")
}

/// One of three partitions that follow each other, by their ids and by their tokens.
fn third(number: u64) -> PartitionDescription {
    partition_of(TABLE, PARTITION.0 - 1 + number, TokenRange::slice(number, 3))
}

fn install(receiver: &Machine, source: &dyn SnapshotSource, bytes_max: usize) {
    let mut sink = receiver.install().unwrap();
    pieces(source, bytes_max).into_iter().for_each(|piece| sink.chunk(piece).unwrap());
    sink.finish(source.applied()).unwrap();
}

fn digest(machine: &Machine) -> Digest {
    Digest::of(&*machine.snapshot().unwrap()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn pieces_of_any_size_have_each_row_of_the_ranges_once() {
    let disk = Node::alone(1).disk;
    let keys = ["a", "b", "b\0", "b\0\0", "b\x01", "c", "d", "e"];
    for family in [Family::Items, Family::Changes, Family::State] {
        keys.iter().for_each(|key| disk.set(family, *key, Some("value")));
    }
    let ranges = [
        (Family::Items, "d", "e"),
        (Family::Changes, "x", "y"),
        (Family::State, "b", "d"),
        (Family::Changes, "a", "c"),
    ];
    let expected: Vec<_> = ranges
        .iter()
        .flat_map(|&(family, start, end)| {
            let inside = keys.into_iter().filter(move |key| (start..end).contains(key));
            inside.map(move |key| Write::Put { family, key: key.into(), value: "value".into() })
        })
        .collect();
    let ranges = ranges.map(|(family, start, end)| (family, KeyRange { start: start.into(), end: Some(end.into()) }));
    let source = Source { view: disk.view().unwrap(), applied: Applied::default(), ranges: ranges.to_vec() };
    for bytes_max in 1..200 {
        let pieces = pieces(&source, bytes_max);
        assert!(pieces.iter().all(|piece| piece.len() < bytes_max + 20), "only the last row is beyond the size");
        let writes: Vec<_> = pieces.into_iter().flat_map(|piece| read_piece(piece).unwrap().writes).collect();
        assert_eq!(writes, expected, "pieces of {bytes_max} bytes");
    }
    assert_eq!(read_piece(source.empty_piece()).unwrap(), WriteBatch::default());
}

#[test]
fn a_damaged_piece_is_refused() {
    let mut piece = BytesMut::from(&[PIECE_VERSION][..]);
    put_row(&mut piece, Family::State, b"key", b"value");
    let cut = (0..piece.len()).filter(|length| *length != 1).map(|length| piece[..length].to_vec());
    let unknown = [0, 1].map(|at| [&piece[..at], &[9], &piece[at + 1..]].concat());
    for damaged in cut.chain(unknown) {
        assert!(matches!(read_piece(damaged.clone().into()), Err(DiskError::Damaged(_))), "{damaged:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_replaces_all_of_the_partition_as_of_one_moment_and_nothing_of_its_neighbours() {
    for (bytes_max, has_state) in [(1, true), (300, false), (1 << 20, true)] {
        let (from, to) = (Node::alone(1), Node::alone(2));
        for (node, prefix) in [(&from, "from"), (&to, "to")] {
            fill(node, &third(0), prefix);
            fill(node, &third(2), prefix);
        }
        let (neighbours, mut expected) = (from.disk.all_rows(), to.disk.all_rows());
        let sender = fill(&from, &third(1), "new");
        expected.extend(from.disk.all_rows().into_iter().filter(|(key, _)| !neighbours.contains_key(key)));
        let owner = (Family::State, keys::owner_key(PARTITION).to_vec());
        expected.insert(owner, to.replica_id(PARTITION).0.to_be_bytes().to_vec());
        let (applied, feeding) = (sender.applied().unwrap(), sender.shared.feeding.borrow().clone());
        // What is loaded lacks what is kept only in memory.
        let state = from.machine(&third(1)).shared.state.read().clone();
        let source = sender.snapshot().unwrap();
        apply(&sender, replicate(2));

        let receiver = if has_state { fill(&to, &third(1), "old") } else { to.machine(&third(1)) };
        if has_state {
            // More change records and entries than the snapshot has.
            let name =
                (0..).map(|number| format!("more{number}")).find(|name| third(1).tokens.contains(key(name).token()));
            apply(&receiver, transact(put(&name.unwrap(), 1), token("more", 1)));
        }
        receiver.shared.no_expiry_before_s.store(u64::MAX, Ordering::Release);
        install(&receiver, &*source, bytes_max);

        assert_eq!(to.disk.all_rows(), expected);
        let shared = &receiver.shared;
        assert_eq!((receiver.applied().unwrap(), shared.feeding.borrow().clone()), (applied, feeding));
        assert_eq!(*shared.state.read(), state);
        assert_eq!((shared.unusable(), to.request_tokens()), (None, 1));
        assert!(shared.no_expiry_before_s.load(Ordering::Acquire) <= 50, "the new items are looked at");
    }
}

#[tokio::test(start_paused = true)]
async fn from_its_beginning_to_its_end_an_installation_leaves_no_state_whatever_a_crash_keeps() {
    let sender = fill(&Node::alone(1), &partition(), "new");
    let source = sender.snapshot().unwrap();
    let pieces = pieces(&*source, 1_000);
    let has_no_state = |machine: &Machine| {
        machine.shared.unusable().is_some()
            && (machine.applied().unwrap(), machine.durable().unwrap()) == (Applied::default(), None)
    };
    for (taken, survivors) in (0..=pieces.len()).flat_map(|taken| [0, 1, u64::MAX].map(|kept| (taken, kept))) {
        let node = Node::alone(2);
        let receiver = fill(&node, &partition(), "old");
        let mut sink = receiver.install().unwrap();
        pieces[..taken].iter().for_each(|piece| sink.chunk(piece.clone()).unwrap());
        assert!(has_no_state(&receiver));
        node.disk.memory.crash(|_| survivors);
        let receiver = node.machine(&partition());
        assert!(has_no_state(&receiver), "{taken} pieces, {survivors} batches");
        assert_eq!(stored_state(&*node.disk, PARTITION, node.replica_id(PARTITION)).unwrap(), StoredState::Own);

        install(&receiver, &*source, 1_000);
        node.disk.memory.crash(|_| 0);
        assert_eq!(digest(&node.machine(&partition())), digest(&sender));
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_between_any_two_batches_of_an_installation_leaves_a_whole_state_or_the_mark() {
    let sender = fill(&Node::alone(1), &partition(), "new");
    let source = sender.snapshot().unwrap();
    let pieces = pieces(&*source, 1_000);
    for survivors in 0..pieces.len() as u64 + 5 {
        let node = Node::alone(2);
        let receiver = fill(&node, &partition(), "old");
        let whole = [digest(&receiver), digest(&sender)];
        node.disk.flush().unwrap();
        node.disk.ignores_flushes.store(true, Ordering::Relaxed);
        install(&receiver, &*source, 1_000);
        node.disk.memory.crash(|_| survivors);
        let receiver = node.machine(&partition());
        assert!(receiver.shared.is_installing() || whole.contains(&digest(&receiver)), "{survivors} batches");
    }
}

#[tokio::test(start_paused = true)]
async fn readers_are_stopped_before_an_installation_touches_a_row() {
    let node = Node::alone(1);
    let machine = fill(&node, &partition(), "old");
    let shared = machine.shared.clone();
    let mut is_stopped = node.disk.before_next(move || shared.unusable().is_some());
    machine.install().unwrap();
    assert_eq!(is_stopped.try_recv(), Ok(true));
}
