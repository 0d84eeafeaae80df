//! Property test: the RocksDB and in-memory row stores return the same results after random writes, ingestions,
//! flushes and crashes.

use super::*;
use crate::memory::MemoryRows;
use proptest::prelude::*;
use std::ops::ControlFlow;

const KEYS: u8 = 6;

#[derive(Clone, Debug)]
enum RowsStep {
    Write(WriteBatch),
    Ingest(Family, BTreeMap<u8, u8>),
    Compact(Family),
    Flush,
    View,
    Crash,
}

fn rows_step() -> impl Strategy<Value = RowsStep> {
    prop_oneof![
        8 => proptest::collection::vec(write(), 0..4).prop_map(|writes| RowsStep::Write(WriteBatch { writes })),
        2 => (family(), proptest::collection::btree_map(0..KEYS, any::<u8>(), 0..4))
            .prop_map(|(family, rows)| RowsStep::Ingest(family, rows)),
        1 => family().prop_map(RowsStep::Compact),
        1 => Just(RowsStep::Flush),
        1 => Just(RowsStep::View),
        1 => Just(RowsStep::Crash),
    ]
}

fn family() -> impl Strategy<Value = Family> {
    prop_oneof![Just(Family::Items), Just(Family::Changes), Just(Family::State)]
}

/// Runs `step` on both stores. If it makes RocksDB flush, which the contract allows, the model flushes too.
fn run_on_both(real: &dyn Rows, model: &dyn Rows, step: impl Fn(&dyn Rows)) {
    let (probe, value) = (b"", fastrand::u64(..).to_be_bytes().to_vec());
    let mut batch = WriteBatch::default();
    batch.put(Family::State, &probe[..], value.clone());
    real.write(batch).expect("written");
    step(real);
    if real.get_durable(Family::State, probe).expect("read").is_some_and(|durable| durable == value) {
        model.flush().expect("flushed");
    }
    step(model);
}

fn write() -> impl Strategy<Value = Write> {
    let key = || (0..KEYS).prop_map(|key| Bytes::from(vec![key]));
    (family(), key(), proptest::option::of(key()), any::<u8>(), 0..6_u8).prop_map(|(family, key, end, value, kind)| {
        match kind {
            0 => Write::DeleteRange { family, range: KeyRange { start: key, end } },
            1 => Write::Delete { family, key },
            _ => Write::Put { family, key, value: Bytes::from(vec![value; 3]) },
        }
    })
}

fn check_views(real: &dyn RowsView, model: &dyn RowsView, family: Family) {
    let bounds = [(0, None), (2, Some(5)), (4, Some(2)), (3, None)];
    for direction in [Direction::Forward, Direction::Backward] {
        for (start, end) in bounds {
            for rows_max in [1, usize::MAX] {
                let range = KeyRange { start: Bytes::from(vec![start]), end: end.map(|end| Bytes::from(vec![end])) };
                let scan = |view: &dyn RowsView| {
                    let mut rows = Vec::new();
                    let mut visit = |key: &[u8], value: &[u8]| {
                        rows.push((key.to_vec(), value.to_vec()));
                        if rows.len() == rows_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                    };
                    view.scan(family, &range, direction, &mut visit).expect("scanned");
                    rows
                };
                assert_eq!(scan(real), scan(model), "{family:?} {range:?} {direction:?}");
            }
        }
    }
    for key in 0..KEYS {
        assert_eq!(real.get(family, &[key]).expect("read"), model.get(family, &[key]).expect("read"));
    }
}

#[test]
fn scan_of_many_rows_with_a_deleted_range_is_the_same_in_rocksdb_and_memory() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let (real, model) = (open(directory.path()), MemoryRows::new());
    let mut batch = WriteBatch::default();
    // Each key is the direct successor of the previous one, so a scan that resumes too late skips a row.
    let key = |length: usize| Bytes::from(vec![0; length]);
    for length in 1..200 {
        batch.put(Family::Items, key(length), vec![1]);
    }
    let range = KeyRange { start: key(50), end: Some(key(130)) };
    batch.writes.push(Write::DeleteRange { family: Family::Items, range });
    real.write(batch.clone()).expect("written");
    model.write(batch).expect("written");
    check_views(&*real.view().expect("a view"), &*model.view().expect("a view"), Family::Items);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn rocksdb_and_memory_rows_return_same_results(steps in proptest::collection::vec(rows_step(), 1..60)) {
        let mut directory = tempfile::tempdir().expect("create a temp directory");
        let mut real = Some(open(directory.path()));
        let model = MemoryRows::new();
        let mut views: Option<(Arc<dyn RowsView>, Arc<dyn RowsView>)> = None;
        for step in steps {
            let rows = real.as_ref().expect("the database should be open");
            match step {
                RowsStep::Write(batch) => {
                    rows.write(batch.clone()).expect("written");
                    model.write(batch).expect("written");
                }
                RowsStep::Ingest(family, sorted) => run_on_both(rows, &model, |rows| {
                    let mut files = rows.create_files(family).expect("created");
                    sorted.iter().for_each(|(key, value)| files.put(&[*key], &[*value]).expect("written"));
                    files.ingest().expect("ingested");
                }),
                RowsStep::Compact(family) => run_on_both(rows, &model, |rows| {
                    let range = KeyRange { start: Bytes::from_static(&[1]), end: Some(Bytes::from_static(&[4])) };
                    rows.compact(family, &range).expect("compacted");
                }),
                RowsStep::Flush => {
                    rows.flush().expect("flushed");
                    model.flush().expect("flushed");
                }
                RowsStep::View => views = Some((rows.view().expect("a view"), model.view().expect("a view"))),
                RowsStep::Crash => {
                    views = None;
                    // Copy the files before closing RocksDB, because closing would flush.
                    let files = kill(directory.path());
                    drop(real.take());
                    directory = files;
                    real = Some(open(directory.path()));
                    model.crash(|_| 0);
                }
            }
            let rows = real.as_ref().expect("the database should be open");
            for family in [Family::Items, Family::Changes, Family::State] {
                for key in 0..KEYS {
                    let key = [key];
                    for rows in [rows as &dyn Rows, &model] {
                        // A memory-only read may fail with `NotInMemory`, but must never return a wrong value.
                        match rows.get_within(MaxReadTier::Memory, family, &key) {
                            Err(DiskError::NotInMemory) => {}
                            found => assert_eq!(found.expect("read"), model.get(family, &key).expect("read")),
                        }
                    }
                    assert_eq!(rows.get(family, &key).expect("read"), model.get(family, &key).expect("read"));
                    let durable = |rows: &dyn Rows| rows.get_durable(family, &key).expect("read");
                    assert_eq!(durable(rows), durable(&model));
                }
                check_views(&*rows.view().expect("a view"), &*model.view().expect("a view"), family);
                if let Some((real, model)) = &views {
                    check_views(&**real, &**model, family);
                }
            }
        }
    }
}
