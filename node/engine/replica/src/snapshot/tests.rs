use super::*;
use crate::{StoredReplica, state_machine::PartitionStateMachine, testing::*};
use stator_catalog::{KeySpan, PartitionDescription};
use stator_consensus::{Digest, StateMachine};
use std::sync::atomic::Ordering;

fn chunks(source: &dyn SnapshotSource, bytes_max: usize) -> Vec<Bytes> {
    let (mut chunks, mut cursor) = (Vec::new(), None);
    for _ in 0..1_000 {
        let (chunk, next) = source.chunk(cursor, bytes_max).unwrap();
        chunks.push(chunk);
        cursor = next;
        if cursor.is_none() {
            return chunks;
        }
    }
    panic!("the snapshot has more than 1,000 chunks")
}

/// Returns one of three partitions with consecutive ids and adjacent key ranges.
fn third(number: u64) -> PartitionDescription {
    partition_of(TABLE, PARTITION.0 - 1 + number, KeySpan::slice(number, 3))
}

fn install(receiver: &PartitionStateMachine, source: &dyn SnapshotSource, bytes_max: usize) {
    let mut sink = receiver.install().unwrap();
    chunks(source, bytes_max).into_iter().for_each(|chunk| sink.chunk(chunk).unwrap());
    sink.finish(source.applied()).unwrap();
}

fn digest(machine: &PartitionStateMachine) -> Digest {
    Digest::of(&*machine.snapshot().unwrap()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn snapshot_contains_each_row_exactly_once_for_any_chunk_size() {
    let disk = Node::standalone(1).disk;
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
    let source =
        Source { rows: None, view: disk.view().unwrap(), applied: Applied::default(), ranges: ranges.to_vec() };
    for bytes_max in 1..200 {
        let chunks = chunks(&source, bytes_max);
        assert!(
            chunks.iter().all(|chunk| chunk.len() < bytes_max + 20),
            "a chunk may exceed the size limit only by its last row"
        );
        let writes: Vec<_> = chunks.into_iter().flat_map(|chunk| decode_chunk(chunk).unwrap().writes).collect();
        assert_eq!(writes, expected, "chunks of {bytes_max} bytes");
    }
    assert_eq!(decode_chunk(source.empty_chunk()).unwrap(), WriteBatch::default());
}

#[test]
fn corrupt_snapshot_chunk_is_rejected() {
    let mut chunk = BytesMut::from(&[CHUNK_VERSION][..]);
    put_row(&mut chunk, Family::State, b"key", b"value");
    let truncated = (0..chunk.len()).filter(|length| *length != 1).map(|length| chunk[..length].to_vec());
    let unknown = [0, 1].map(|at| [&chunk[..at], &[9], &chunk[at + 1..]].concat());
    for damaged in truncated.chain(unknown) {
        assert!(matches!(decode_chunk(damaged.clone().into()), Err(DiskError::Damaged(_))), "{damaged:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn snapshot_replaces_the_whole_partition_and_leaves_adjacent_ones_unchanged() {
    for (bytes_max, has_state) in [(1, true), (300, false), (1 << 20, true)] {
        let (from, to) = (Node::standalone(1), Node::standalone(2));
        for (node, prefix) in [(&from, "from"), (&to, "to")] {
            fill(node, &third(0), prefix);
            fill(node, &third(2), prefix);
        }
        let (other_rows, mut expected) = (from.disk.all_rows(), to.disk.all_rows());
        let sender = fill(&from, &third(1), "new");
        expected.extend(from.disk.all_rows().into_iter().filter(|(key, _)| !other_rows.contains_key(key)));
        let owner = (Family::State, keys::owner_key(PARTITION).to_vec());
        expected.insert(owner, to.replica_id(PARTITION).0.to_be_bytes().to_vec());
        let (applied, feed_status) = (sender.applied().unwrap(), sender.shared.feed_status.borrow().clone());
        // Reload the expected state from disk, because a loaded state lacks the fields that exist only in memory.
        let state = from.machine(&third(1)).shared.state.read().clone();
        let source = sender.snapshot().unwrap();
        apply(&sender, replicate(2));

        let receiver = if has_state { fill(&to, &third(1), "old") } else { to.machine(&third(1)) };
        if has_state {
            // Give the receiving replica more change log records and applied log entries than the snapshot has.
            let name =
                (0..).map(|number| format!("more{number}")).find(|name| third(1).span.contains(key(name).position()));
            apply(&receiver, transact(put(&name.unwrap(), 1), token("more", 1)));
        }
        receiver.shared.due.no_expiry_before_s.store(u64::MAX, Ordering::Release);
        install(&receiver, &*source, bytes_max);

        assert_eq!(to.disk.all_rows(), expected);
        let shared = &receiver.shared;
        assert_eq!((receiver.applied().unwrap(), shared.feed_status.borrow().clone()), (applied, feed_status));
        assert_eq!(*shared.state.read(), state);
        assert_eq!((shared.unusable(), shared.request_tokens.is_empty()), (None, false));
        assert!(
            shared.due.no_expiry_before_s.load(Ordering::Acquire) <= 50,
            "the installed items must be checked for expiry"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn partly_installed_snapshot_exposes_no_state_even_after_a_crash() {
    let sender = fill(&Node::standalone(1), &partition(), "new");
    let source = sender.snapshot().unwrap();
    let chunks = chunks(&*source, 1_000);
    let has_no_state = |machine: &PartitionStateMachine| {
        machine.shared.unusable().is_some()
            && (machine.applied().unwrap(), machine.durable().unwrap()) == (Applied::default(), None)
    };
    for (taken, survivors) in (0..=chunks.len()).flat_map(|taken| [0, 1, u64::MAX].map(|kept| (taken, kept))) {
        let node = Node::standalone(2);
        let receiver = fill(&node, &partition(), "old");
        let mut sink = receiver.install().unwrap();
        chunks[..taken].iter().for_each(|chunk| sink.chunk(chunk.clone()).unwrap());
        assert!(has_no_state(&receiver));
        node.disk.memory.crash(|_| survivors);
        let receiver = node.machine(&partition());
        assert!(has_no_state(&receiver), "{taken} chunks, {survivors} batches");
        let stored = StoredReplica::read(&*node.disk, PARTITION, Claim::None).unwrap().unwrap();
        assert_eq!((stored.id, stored.claim.active().is_some()), (Some(node.replica_id(PARTITION)), true));

        install(&receiver, &*source, 1_000);
        node.disk.memory.crash(|_| 0);
        assert_eq!(digest(&node.machine(&partition())), digest(&sender));
    }
}

#[tokio::test(start_paused = true)]
async fn crash_during_snapshot_install_leaves_the_state_complete_or_marked_as_incomplete() {
    let sender = fill(&Node::standalone(1), &partition(), "new");
    let source = sender.snapshot().unwrap();
    let chunks = chunks(&*source, 1_000);
    for survivors in 0..chunks.len() as u64 + 5 {
        let node = Node::standalone(2);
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
async fn reads_are_blocked_before_snapshot_install_modifies_a_row() {
    let node = Node::standalone(1);
    let machine = fill(&node, &partition(), "old");
    let shared = machine.shared.clone();
    let mut is_stopped = node.disk.before_next(move || shared.unusable().is_some());
    machine.install().unwrap();
    assert_eq!(is_stopped.try_recv(), Ok(true));
}
