//! Takes this node's samples, from counters that the node keeps anyway.

use super::{
    HEAT_MAP_INTERVAL_MS, METRICS_INTERVAL_MS, SAMPLING_TOLERANCE_MS, TABLES_PER_SAMPLE_MAX, TableLoads, histogram,
};
use crate::Administration;
use stator_cluster::history::{HEAT_MAP_RANGES, LoadByToken};
use stator_environment::Environment;
use stator_gateway::Gateway;
use stator_item::TableId;
use stator_proto::history::Counts;
use std::{collections::BTreeMap, sync::Weak, time::Duration};

/// The `operation` labels of the requests that count as reads.
const READS: &[&str] = &[
    "BatchGetItem",
    "GetItem",
    "Query",
    "Scan",
    "SearchVectors",
    "TransactGetItems",
    "dax:BatchGetItem",
    "dax:GetItem",
    "dax:Query",
    "dax:Scan",
    "dax:TransactGetItems",
];
/// The `operation` labels of the requests that count as writes.
const WRITES: &[&str] = &[
    "BatchWriteItem",
    "DeleteItem",
    "ExecuteTransaction",
    "PutItem",
    "TransactWriteItems",
    "UpdateItem",
    "dax:BatchWriteItem",
    "dax:DeleteItem",
    "dax:PutItem",
    "dax:TransactWriteItems",
    "dax:UpdateItem",
];
/// The `operation` labels of the requests that their handler classifies as reads or writes.
const CLASSIFIED: &[&str] = &["BatchExecuteStatement", "ExecuteStatement"];

/// Takes a sample at the end of each interval, until the node stops.
pub(super) async fn run(admin: Weak<Administration>, gateway: Weak<Gateway>, environment: Environment) {
    let (mut last_end_ms, mut last_totals) = (0, Counts::default());
    let mut loads_taken_at = environment.clock.elapsed();
    loop {
        let wait_ms = METRICS_INTERVAL_MS - environment.clock.wall_ms() % METRICS_INTERVAL_MS;
        environment.sleep(Duration::from_millis(wait_ms)).await;
        let (Some(admin), Some(gateway)) = (admin.upgrade(), gateway.upgrade()) else { return };
        let Some(end_ms) = interval_to_sample(environment.clock.wall_ms(), last_end_ms) else { continue };
        let totals = read_totals(&admin, &gateway);
        admin.history.counts.lock().push(end_ms, difference(&totals, &last_totals));
        (last_end_ms, last_totals) = (end_ms, totals);
        if end_ms.is_multiple_of(HEAT_MAP_INTERVAL_MS) {
            let now = environment.clock.elapsed();
            let replicas = admin.node.replicas().into_iter();
            let loads =
                replicas.filter_map(|replica| replica.take_load_by_token().map(|load| (replica.table_id(), load)));
            let busiest = busiest_tables(loads, now.saturating_sub(loads_taken_at));
            admin.history.loads.lock().push(end_ms, busiest);
            loads_taken_at = now;
        }
    }
}

/// Returns the end of the interval that ends now. Returns `None` if that interval has its sample already, or if a stall
/// or a clock jump made the node miss the end. The counts then go to the next sample, because a client may already have
/// fetched the missed interval and would never see them there.
pub(super) fn interval_to_sample(now_ms: u64, last_end_ms: u64) -> Option<u64> {
    let end_ms = now_ms.saturating_add(SAMPLING_TOLERANCE_MS) / METRICS_INTERVAL_MS * METRICS_INTERVAL_MS;
    (end_ms != last_end_ms && now_ms.abs_diff(end_ms) <= SAMPLING_TOLERANCE_MS).then_some(end_ms)
}

/// Returns the counts since the node started.
fn read_totals(admin: &Administration, gateway: &Gateway) -> Counts {
    let cache = admin.accelerator.stats();
    let mut totals = Counts {
        read_histogram: histogram::read(&gateway.metrics.classified_reads),
        write_histogram: histogram::read(&gateway.metrics.classified_writes),
        sync_histogram: histogram::read(&admin.history.sync_seconds),
        cache_hits: cache.hits,
        cache_misses: cache.misses,
        ..Counts::default()
    };
    for (names, sum) in [(READS, &mut totals.read_histogram), (WRITES, &mut totals.write_histogram)] {
        for operation in names.iter().copied().filter_map(|name| gateway.metrics.totals(name)) {
            histogram::add(sum, &histogram::read(&operation.seconds));
        }
    }
    for operation in
        READS.iter().chain(WRITES).chain(CLASSIFIED).copied().filter_map(|name| gateway.metrics.totals(name))
    {
        totals.errors += operation.server_errors;
        totals.throttles += operation.throttles;
    }
    totals
}

fn difference(now: &Counts, before: &Counts) -> Counts {
    Counts {
        read_histogram: histogram::difference(&now.read_histogram, &before.read_histogram),
        write_histogram: histogram::difference(&now.write_histogram, &before.write_histogram),
        sync_histogram: histogram::difference(&now.sync_histogram, &before.sync_histogram),
        errors: now.errors.saturating_sub(before.errors),
        throttles: now.throttles.saturating_sub(before.throttles),
        cache_hits: now.cache_hits.saturating_sub(before.cache_hits),
        cache_misses: now.cache_misses.saturating_sub(before.cache_misses),
    }
}

/// Adds up the load that replicas have served in the time `elapsed`, and returns the load per second of the busiest
/// tables and global indexes.
pub(super) fn busiest_tables(replicas: impl Iterator<Item = (TableId, LoadByToken)>, elapsed: Duration) -> TableLoads {
    // A node's first interval is short, but its sample stands for a whole one.
    let seconds = elapsed.max(Duration::from_millis(HEAT_MAP_INTERVAL_MS)).as_secs_f32();
    let mut sums: BTreeMap<TableId, LoadByToken> = BTreeMap::new();
    for (table, load) in replicas {
        for (sum, load) in sums.entry(table).or_insert([0.0; HEAT_MAP_RANGES]).iter_mut().zip(load) {
            *sum += load / seconds;
        }
    }
    let mut ranked: Vec<(f32, TableId)> = sums.iter().map(|(table, load)| (load.iter().sum::<f32>(), *table)).collect();
    ranked.sort_by(|left, right| right.0.total_cmp(&left.0));
    ranked.iter().take(TABLES_PER_SAMPLE_MAX).filter_map(|(_, table)| sums.remove_entry(table)).collect()
}
