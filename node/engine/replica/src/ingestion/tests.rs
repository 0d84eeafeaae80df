use super::*;
use crate::{state_machine::PartitionStateMachine, testing::*};
use stator_consensus::{Digest, SnapshotSource, StateMachine};
use stator_storage::memory::FileStep;
use std::sync::atomic::Ordering;

fn range(start: &'static str, end: &'static str) -> KeyRange {
    KeyRange { start: start.into(), end: Some(end.into()) }
}

/// Returns a node that ingests even single rows.
fn ingesting_node() -> Node {
    let mut node = Node::standalone(2);
    node.deps.settings.ingest_bytes_min = 1;
    node
}

fn install(receiver: &PartitionStateMachine, source: &dyn SnapshotSource) -> Result<(), DiskError> {
    let (mut sink, mut cursor) = (receiver.install()?, None);
    loop {
        let (chunk, next) = source.chunk(cursor, 300)?;
        sink.chunk(chunk)?;
        if next.is_none() {
            return sink.finish(source.applied());
        }
        cursor = next;
    }
}

fn digest(machine: &PartitionStateMachine) -> Digest {
    Digest::of(&*machine.snapshot().unwrap()).unwrap()
}

fn item_rows(node: &Node) -> usize {
    node.disk.all_rows().keys().filter(|(family, _)| *family == Family::Items).count()
}

#[tokio::test(start_paused = true)]
async fn writer_ingests_each_large_range_separately_and_writes_other_rows_as_batches() {
    let disk = Node::standalone(1).disk;
    let ranges = [("a", "b"), ("b", "c"), ("c", "d")].map(|(start, end)| (Family::Items, range(start, end)));
    let ranges = [&ranges[..], &[(Family::State, range("s", "t"))]].concat();
    let mut writer = RowWriter::new(disk.clone(), ranges, 20);
    // Each row has 10 bytes, so two rows are enough for a file, and a file holds 32 rows.
    for (family, prefix, count) in [
        (Family::Items, 'a', 35),
        (Family::Items, 'b', 1),
        (Family::Items, 'c', 2),
        (Family::Items, 'x', 5),
        (Family::State, 's', 5),
    ] {
        (0..count).for_each(|row| writer.put(family, format!("{prefix}{row:04}").into(), "value".into()).unwrap());
    }
    writer.finish().unwrap();
    assert_eq!((disk.all_rows().len(), disk.file_sets.load(Ordering::Relaxed)), (48, 3));
    disk.memory.crash(|_| 0);
    let survivors: Vec<u8> = disk.all_rows().keys().map(|(_, key)| key[0]).collect();
    assert_eq!(survivors, [vec![b'a'; 35], vec![b'c'; 2]].concat());
}

/// Stops an installation at each call of the store in turn, and crashes with each number of surviving batches.
#[tokio::test(start_paused = true)]
async fn crash_at_any_step_of_an_installation_leaves_a_whole_state_or_the_marker() {
    let sender = fill(&Node::standalone(1), &partition(), "new");
    let source = sender.snapshot().unwrap();
    for calls in 0.. {
        let mut is_complete = false;
        for survivors in [0, 1, 2, 3, u64::MAX] {
            let node = ingesting_node();
            let receiver = fill(&node, &partition(), "old");
            let whole = [digest(&receiver), digest(&sender)];
            node.disk.flush().unwrap();
            node.disk.fail_after(calls, DiskError::Failed { action: "crash", reason: String::new() });
            is_complete = install(&receiver, &*source).is_ok();
            node.disk.repair();
            node.disk.memory.crash(|_| survivors);
            let receiver = node.machine(&partition());
            if is_complete {
                assert!(node.disk.file_sets.load(Ordering::Relaxed) > 3);
            } else {
                let is_safe = receiver.shared.is_installing() || whole.contains(&digest(&receiver));
                assert!(is_safe, "{calls} calls, {survivors} batches");
                install(&receiver, &*source).unwrap();
                node.disk.memory.crash(|_| 0);
            }
            assert_eq!(digest(&node.machine(&partition())), digest(&sender), "{calls} calls, {survivors} batches");
        }
        if is_complete {
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn full_disk_at_any_step_fails_the_installation_and_a_later_one_succeeds() {
    let sender = fill(&Node::standalone(1), &partition(), "new");
    let source = sender.snapshot().unwrap();
    for calls in 0.. {
        let node = ingesting_node();
        let receiver = fill(&node, &partition(), "old");
        node.disk.fail_after(calls, DiskError::Full { action: "write" });
        let Err(error) = install(&receiver, &*source) else { return };
        assert!(matches!(error, DiskError::Full { .. }) && receiver.shared.is_installing() && !node.must_stop());
        node.disk.repair();
        install(&receiver, &*source).unwrap();
        assert_eq!((digest(&receiver), receiver.shared.unusable()), (digest(&sender), None), "{calls} calls");
    }
}

#[tokio::test(start_paused = true)]
async fn installation_that_fills_the_disk_deletes_its_rows() {
    let source = fill(&Node::standalone(1), &partition(), "new").snapshot().unwrap();
    for step in [FileStep::Put, FileStep::Ingest] {
        let node = ingesting_node();
        let mut sink = node.machine(&partition()).install().unwrap();
        let mut cursor = None;
        let error = loop {
            node.disk.memory.set_full_at((item_rows(&node) > 0).then_some(step));
            let (chunk, next) = source.chunk(cursor, 1).unwrap();
            if let Err(error) = sink.chunk(chunk) {
                break error;
            }
            cursor = Some(next.expect("the disk should be full before the last chunk"));
        };
        assert!(matches!(error, DiskError::Full { .. }));
        node.disk.memory.crash(|_| 0);
        assert_eq!((item_rows(&node), node.machine(&partition()).shared.is_installing()), (0, true), "{step:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_large_range_without_rows_is_compacted() {
    for (bytes, is_deleted, compactions) in [(4 << 20, true, 1), (4 << 20, false, 0), (1 << 20, true, 0)] {
        let node = Node::standalone(1);
        let (family, range) = (Family::Items, range("a", "b"));
        let mut batch = WriteBatch::default();
        batch.put(family, range.start.clone(), vec![0; bytes]);
        node.disk.write(batch).unwrap();
        node.disk.flush().unwrap();
        if is_deleted {
            // The memory store counts a row's size until its deletion is flushed.
            node.disk.set(family, range.start.clone(), None);
        }
        compact_removed(&node.deps, vec![(family, range)]);
        tokio::time::sleep(SECOND).await;
        assert_eq!(node.disk.compactions.load(Ordering::Relaxed), compactions, "{bytes} bytes, deleted: {is_deleted}");
    }
}
