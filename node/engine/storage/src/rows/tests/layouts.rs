//! Tests the choice of write buffer and level sizes, and that RocksDB accepts them while it runs.

use super::*;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

fn with_memory(memory_bytes: u64) -> Settings {
    Settings { memory_bytes, ..Settings::default() }
}

#[test]
fn layout_grows_with_the_data_within_the_limits_of_memory_and_free_space() {
    for (memory_mib, table_gib, spare_gib, level_base_mib, buffer_mib) in [
        (432, 1, 100, 256, 54),
        (432, 2, 100, 384, 64),
        (432, 5, 100, 896, 144),
        (432, 500, 100, 896, 144),
        (96, 500, 100, 896, 32),
        (432, 500, 6, 768, 128),
        (432, 500, 2, 256, 54),
        (432, 500, 0, 256, 54),
        (8192, 5, 100, 256, 256),
        (8192, 500, 100, 896, 256),
    ] {
        let layout = Layout::for_size(&with_memory(memory_mib * MIB), table_gib * GIB, spare_gib * GIB);
        assert_eq!(
            (layout.level_base_bytes, layout.buffer_bytes() as u64),
            (level_base_mib * MIB, buffer_mib * MIB),
            "{memory_mib} MiB of memory, {table_gib} GiB of files, {spare_gib} GiB spare"
        );
    }
}

#[test]
fn layout_on_a_small_disk_never_grows() {
    let settings = Settings::default().for_disk_bytes(7 * GIB);
    assert_eq!(Layout::for_size(&settings, 2 * GIB, 4 * GIB), Layout::initial(&settings));
}

#[test]
fn large_layout_skips_periodic_flushes_until_maintenance_finds_that_the_data_is_small() {
    let directory = tempfile::tempdir().expect("create a temp directory");
    let settings = with_memory(96 * MIB);
    let rows = RocksRows::open(directory.path(), &settings).expect("open the database");
    let database = &*rows.database;
    let durable = || number(rows.get_durable(Family::State, b"applied").expect("read"));
    database.set_layout(Layout::for_size(&settings, 500 * GIB, 500 * GIB)).expect("RocksDB accepts the options");
    assert_eq!(database.budget.write_buffers.get_buffer_size(), 64 << 20);
    for index in 1..=19 {
        apply(&rows, index);
        database.flush_if_due().expect("flushed");
        assert_eq!(durable(), index / 10 * 10);
        assert_eq!(rows.get(Family::Items, &index.to_be_bytes()).expect("read"), Some(noise(index).into()));
    }
    for index in 20..=21 {
        apply(&rows, index);
        rows.maintain().expect("flushed");
        assert_eq!(durable(), index);
    }
    assert_eq!(*database.layout.lock(), Layout::initial(&settings));
    assert_eq!(database.budget.write_buffers.get_buffer_size(), settings.write_buffer_bytes());
}

#[test]
fn compaction_of_change_records_ends_a_file_with_each_large_partition_but_not_with_a_small_one() {
    let directory = tempfile::tempdir().unwrap();
    let rows = RocksRows::open(directory.path(), &Settings::default()).unwrap();
    for (partition, count) in [(1_u64, 6_000_u64), (2, 10), (3, 10), (4, 5_000), (5, 10)] {
        let mut batch = WriteBatch::default();
        for sequence in 0..count {
            batch.put(Family::Changes, [partition, sequence].map(u64::to_be_bytes).concat(), noise(sequence));
        }
        rows.write(batch).unwrap();
    }
    rows.flush().unwrap();
    rows.compact(Family::Changes, &KeyRange { start: Bytes::new(), end: None }).unwrap();
    let files = rows.database.db.live_files().unwrap().into_iter();
    let mut partitions = Vec::from_iter(files.map(|file| [file.start_key, file.end_key].map(|key| key.unwrap()[7])));
    partitions.sort_unstable();
    assert_eq!(partitions, [[1, 1], [2, 4], [5, 5]]);
}
