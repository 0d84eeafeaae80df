//! A model of a table whose partitions split and merge, and its backup chain.

use crate::{ItemReader, Settings, Store};
use bytes::Bytes;
use stator_backup_model::archive::{
    File, Folder, ItemChange, Keyring, LogEnd, Manifest, PartitionFiles, PartitionRange, Row, encode_changes,
    encode_rows,
};
use stator_catalog::archive::ChainId;
use stator_changelog::SequenceNumber;
use stator_environment::Environment;
use stator_objects::MemoryObjects;
use std::{collections::BTreeMap, ops::Range, sync::Arc};

/// The table has two items for each of the tokens below this one.
pub const TOKENS: u64 = 8;
/// The time in milliseconds between two layouts of the table. There is one write in each millisecond.
pub const PERIOD_MS: u64 = 20;
/// The first token of each partition, period by period. Each step is one split or one merge.
pub const LAYOUTS: [&[u64]; 6] = [&[0, 4], &[0, 2, 4], &[0, 2], &[0, 2, 5], &[0, 5], &[0, 1, 5]];
/// The [number](key) of each partition's first item, period by period. An odd number is inside a token.
pub const SORT_KEY_LAYOUTS: [&[u64]; 6] = [&[0, 5], &[0, 5, 6], &[0, 4, 5, 6], &[0, 4, 6], &[0, 4, 6, 9], &[0, 6, 9]];
pub const END_MS: u64 = LAYOUTS.len() as u64 * PERIOD_MS;

pub fn key(number: u64) -> Bytes {
    [&(number / 2).to_be_bytes()[..], &[number as u8]].concat().into()
}

/// Returns the key and the new value of the write at `at_ms`. Some keys are written rarely, and one never.
fn write(at_ms: u64) -> (Bytes, Option<Bytes>) {
    let number = (at_ms * at_ms / 7 + at_ms * 3) % (2 * TOKENS - 1);
    (key(number), (!at_ms.is_multiple_of(5)).then(|| at_ms.to_string().into()))
}

pub fn table_at(at_ms: u64) -> BTreeMap<Bytes, Bytes> {
    let mut table: BTreeMap<Bytes, Bytes> = (3..2 * TOKENS).map(|number| (key(number), "initial".into())).collect();
    for (key, new) in (1..=at_ms).map(write) {
        table.remove(&key);
        table.extend(new.map(|new| (key, new)));
    }
    table
}

/// Stores a chain that starts at the beginning of `first_period`, and returns its manifest.
pub async fn store_chain(store: &Store, first_period: usize) -> Manifest {
    let layouts = LAYOUTS.map(|layout| layout.iter().map(|token| 2 * token).collect());
    store_layouts(store, first_period, layouts).await
}

/// Like [`store_chain`], with [`SORT_KEY_LAYOUTS`].
pub async fn store_chain_with_split_keys(store: &Store, first_period: usize) -> Manifest {
    store_layouts(store, first_period, SORT_KEY_LAYOUTS.map(<[u64]>::to_vec)).await
}

/// A partition, and the numbers of its items.
#[derive(Clone)]
struct Partition {
    range: PartitionRange,
    numbers: Range<u64>,
}

impl Partition {
    fn new(partition: u64, numbers: Range<u64>) -> Partition {
        let last_token = if numbers.end == u64::MAX { u64::MAX } else { (numbers.end - 1) / 2 };
        Partition { range: PartitionRange { partition, first_token: numbers.start / 2, last_token }, numbers }
    }

    fn owns(&self, key: &[u8]) -> bool {
        self.numbers.contains(&u64::from(key[8]))
    }
}

async fn store_layouts(store: &Store, first_period: usize, layouts: [Vec<u64>; 6]) -> Manifest {
    let template = Manifest::decode(include_bytes!("../../model/src/archive/lineage/manifest-1.json")).unwrap();
    let (chain, from_ms) = (ChainId(first_period as u64), first_period as u64 * PERIOD_MS);
    let mut manifest = Manifest { chain, key: None, from_ms, parts: Vec::new(), ..template };
    let (folder, mut last_id) = (manifest.folder(), 0);
    let mut live: Vec<(Partition, SequenceNumber)> = Vec::new();
    for (period, layout) in layouts.iter().enumerate().skip(first_period) {
        let start_ms = period as u64 * PERIOD_MS;
        let ends = layout[1..].iter().copied().chain([u64::MAX]);
        let ranges: Vec<_> = layout.iter().zip(ends).map(|(first, end)| *first..end).collect();
        let sources: Vec<_> = live.extract_if(.., |(one, _)| !ranges.contains(&one.numbers)).collect();
        let mut successors = Vec::new();
        for numbers in ranges.iter().filter(|numbers| live.iter().all(|(one, _)| one.numbers != **numbers)) {
            last_id += 1;
            successors.push(Partition::new(last_id, numbers.clone()));
        }
        for (source, up_to) in &sources {
            let end = LogEnd {
                partition: source.range.partition,
                up_to: *up_to,
                barrier_ms: start_ms,
                successors: successors.iter().map(|successor| successor.range).collect(),
            };
            store.objects.put(&(folder.log_end_prefix() + &end.name()), Bytes::new()).await.unwrap();
        }
        let after = sources.iter().map(|(_, up_to)| *up_to).max().unwrap_or_default();
        live.extend(successors.into_iter().map(|successor| (successor, after)));
        for (one, up_to) in &mut live {
            if period == first_period {
                manifest.parts.push(store_base_snapshot(store, &folder, one, from_ms).await);
            }
            store_segment(store, &folder, (&*one, &mut *up_to), start_ms, start_ms + PERIOD_MS / 2).await;
            store_segment(store, &folder, (&*one, &mut *up_to), start_ms + PERIOD_MS / 2, start_ms + PERIOD_MS).await;
        }
    }
    manifest
}

async fn store_base_snapshot(store: &Store, folder: &Folder, of: &Partition, at_ms: u64) -> PartitionFiles {
    let PartitionRange { partition, first_token: token, .. } = of.range;
    let items = table_at(at_ms).into_iter().filter(|(key, _)| of.owns(key));
    let (rows, mut base_files): (Vec<Row>, _) = (items.map(|(key, item)| Row { key, item }).collect(), Vec::new());
    for rows in rows.chunks(3).map(<[Row]>::to_vec) {
        let label = folder.base_snapshot_prefix(partition);
        base_files.push(File::from(&store.write_file(label, None, move |out| encode_rows(&rows, out)).await.unwrap()));
    }
    let (shares_token, after) = (of.numbers.start % 2 == 1, SequenceNumber(0));
    PartitionFiles { partition, token, shares_token, after, copied_at: after, base_files, segments: Vec::new() }
}

/// Stores the partition's changes after `after_ms` and up to `up_to_ms`, and advances its last change record.
async fn store_segment(
    store: &Store,
    folder: &Folder,
    (of, last): (&Partition, &mut SequenceNumber),
    after_ms: u64,
    up_to_ms: u64,
) {
    let change = |at_ms| {
        let (key, new) = write(at_ms);
        ItemChange { old: table_at(at_ms - 1).remove(&key), key, at_ms, new }
    };
    let changes: Vec<_> = (after_ms + 1..=up_to_ms).map(change).filter(|one| of.owns(&one.key)).collect();
    let after = std::mem::replace(last, SequenceNumber(last.0 + changes.len() as u64));
    let label = folder.segment(of.range.partition, (after, *last, up_to_ms));
    store.write_file(label, None, move |out| encode_changes(&changes, out)).await.unwrap();
}

pub fn new_store() -> Store {
    Store::new(Arc::new(MemoryObjects::new("archive")), Arc::new(Keyring::default()), Environment::system())
}

/// Returns settings under which each change is a run of its own, and settings under which all fit in memory.
pub fn memory_limits() -> [Settings; 2] {
    [0, 1 << 20].map(|fold_bytes_max| Settings { fold_bytes_max, batch_bytes: 30, ..Settings::default() })
}

pub async fn read_all(reader: &mut ItemReader, last: u64) -> Vec<(Bytes, Bytes)> {
    let mut items = Vec::new();
    while let Some(rows) = reader.next(last).await.unwrap() {
        items.extend(rows.into_iter().map(|row| (row.key, row.item)));
    }
    items
}
