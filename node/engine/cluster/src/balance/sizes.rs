//! Measures the disk space that this node's replicas take besides their counted items, for the balancer and the stream
//! quota.
//!
//! Storage knows the compressed size only of flushed rows. The change records since the last flush are assumed to
//! compress like the earlier ones, or not at all if there are too few of those.

use crate::host::Host;
use stator_commands::{EntryNumber, streams::LocalShard};
use stator_environment::{Family, KeyRange, Rows};
use stator_item::{Bounds, PartitionId, TableId};
use stator_partition::disk_usage::{UncountedRows, decode_progress, progress_key, uncounted_rows};
use std::{collections::BTreeMap, sync::Arc};

/// Storage estimates sizes in whole blocks, so fewer flushed bytes than this count as they are.
const COMPRESSED_BYTES_MIN: u64 = 256 << 10;

/// The measurements of the replicas that have a change log or auxiliary rows.
pub(crate) type Sizes = BTreeMap<PartitionId, Arc<Measured>>;

/// The disk space of one replica, in bytes after compression.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct StoredSize {
    /// The tombstones, the expiry index and the request tokens.
    pub auxiliary_bytes: u64,
    pub log_bytes: u64,
    /// The part of `log_bytes` that belongs to streams.
    pub stream_bytes: u64,
}

pub(crate) struct Measured {
    pub table: TableId,
    pub size: StoredSize,
    /// The stream records that are only in memory, before compression.
    pub unflushed_stream_bytes: u64,
    pub shards: Vec<LocalShard>,
    /// The deleted start of the change log.
    pub trimmed: KeyRange,
    /// The last applied entry.
    entry: EntryNumber,
    /// The last flushed entry, and the size of the rows that were on disk then.
    flushed: (EntryNumber, StoredSize),
}

fn key_range((start, end): &Bounds) -> KeyRange {
    KeyRange { start: start.clone().into(), end: end.clone().map(Into::into) }
}

/// Measures the replicas that have changed, and publishes the sizes of all.
pub(crate) async fn measure_all(host: &Host) -> Arc<Sizes> {
    let before = host.balance.sizes.lock().clone();
    let (mut sizes, mut changed) = (Sizes::new(), Vec::new());
    for replica in host.all() {
        let partition = replica.description().id;
        let known = before.get(&partition);
        replica.applied(|state| match known {
            Some(known) if [known.entry, known.flushed.0] == [state.last_entry(); 2] => {
                sizes.insert(partition, known.clone());
            }
            _ => changed.extend(uncounted_rows(state).map(|uncounted| (partition, uncounted, known.cloned()))),
        });
    }
    if !changed.is_empty() {
        let rows = host.deps.rows.clone();
        let measured = host.deps.environment.blocking(move || {
            let all = changed.into_iter().map(|(partition, uncounted, known)| {
                (partition, Arc::new(measure(&*rows, partition, uncounted, known.as_deref())))
            });
            all.collect::<Vec<_>>()
        });
        let Some(measured) = measured.await else { return before };
        sizes.extend(measured);
    }
    let sizes = Arc::new(sizes);
    *host.balance.sizes.lock() = sizes.clone();
    sizes
}

/// Measures one replica. Blocks on disk I/O.
fn measure(rows: &dyn Rows, partition: PartitionId, uncounted: UncountedRows, known: Option<&Measured>) -> Measured {
    let UncountedRows { progress, auxiliary, log, log_bytes, trimmed, streams, shards } = uncounted;
    let durable = rows.get_durable(Family::State, &progress_key(partition)).ok().flatten();
    let durable = durable.and_then(|row| decode_progress(&row));
    let (durable_entry, durable_change, durable_bytes) =
        durable.map(|durable| (durable.last_entry, durable.last_change, durable.change_bytes)).unwrap_or_default();
    let (trimmed, size_of) = (key_range(&trimmed), |family, all: &[Bounds]| -> u64 {
        all.iter().map(|bounds| rows.size(family, &key_range(bounds))).sum()
    });
    let on_disk = match known {
        Some(known) if known.flushed.0 == durable_entry && known.trimmed == trimmed => known.flushed.1,
        _ => StoredSize {
            auxiliary_bytes: size_of(Family::Items, &auxiliary),
            log_bytes: size_of(Family::Changes, &[log]),
            stream_bytes: size_of(Family::Changes, &streams),
        },
    };

    let unflushed_bytes = progress.change_bytes.saturating_sub(durable_bytes).min(log_bytes);
    let recent_shards = shards.iter().filter(|local| local.last > durable_change);
    let unflushed_stream_bytes = unflushed_bytes.min(recent_shards.map(|local| local.bytes).sum());
    let all_stream_bytes = shards.iter().map(|local| local.bytes).sum();
    let stream_bytes = with_unflushed(on_disk.stream_bytes, all_stream_bytes, unflushed_stream_bytes);
    let log_bytes = with_unflushed(on_disk.log_bytes, log_bytes, unflushed_bytes).max(stream_bytes);
    Measured {
        table: progress.table,
        size: StoredSize { log_bytes, stream_bytes, ..on_disk },
        unflushed_stream_bytes,
        shards,
        trimmed,
        entry: progress.last_entry,
        flushed: (durable_entry, on_disk),
    }
}

/// Estimates the disk space of records that have `all_bytes` before compression. All but `unflushed_bytes` of them are
/// on disk, where they take `disk_bytes`.
fn with_unflushed(disk_bytes: u64, all_bytes: u64, unflushed_bytes: u64) -> u64 {
    let flushed_bytes = all_bytes.saturating_sub(unflushed_bytes);
    if flushed_bytes < COMPRESSED_BYTES_MIN {
        return all_bytes;
    }
    let ratio = (disk_bytes as f64 / flushed_bytes as f64).min(1.0);
    disk_bytes + (ratio * unflushed_bytes as f64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unflushed_records_compress_like_the_flushed_ones_unless_those_are_few() {
        const MIB: u64 = 1 << 20;
        assert_eq!(with_unflushed(MIB, 12 * MIB, 8 * MIB), 3 * MIB);
        assert_eq!(with_unflushed(0, 8 * MIB, 8 * MIB), 8 * MIB);
        assert_eq!(with_unflushed(16 << 10, 500, 0), 500, "a whole block is not charged to a small log");
        assert_eq!(with_unflushed(2 * MIB, 2 * MIB, MIB), 3 * MIB, "the overhead of keys is not extrapolated");
    }
}
