//! Builds this node's load reports.

use crate::{
    RESPONSE_TIMEOUT,
    host::{Host, led_partitions},
};
use stator_balancer::{
    cut::{self, Cuts},
    report::{DominantKey, LoadReport, LoadRequest, LogLoad, PartitionLoad, Rates, Resources},
};
use stator_catalog::{KeySpan, Resizes};
use stator_environment::{Family, KeyRange};
use stator_item::{IndexNumber, KeyPosition, PartitionId, Token};
use stator_partition::PartitionState;
use stator_replica::{CountedLoad, Replica};
use std::{collections::BTreeMap, time::Duration};

/// The state that this node last reported.
#[derive(Default)]
pub(crate) struct LastReport {
    number: u64,
    resources: Resources,
    led: BTreeMap<PartitionId, Led>,
}

#[derive(Clone)]
struct Led {
    load: PartitionLoad,
    /// When the replica's load counters were last read, on the monotonic clock.
    counted_at: Duration,
}

/// Returns the changes since the report that the request names, or a complete report if that was not the last one.
/// Returns `None` if a measurement blocks on the disk for too long.
pub(crate) async fn report(host: &Host, request: LoadRequest) -> Option<LoadReport> {
    host.deps.environment.timeout(RESPONSE_TIMEOUT, build(host, request)).await
}

async fn build(host: &Host, request: LoadRequest) -> LoadReport {
    let (environment, state) = (&host.deps.environment, &host.balance);
    let mut last = state.last_report.lock().await;
    if let Some(probe) = state.probe.get().cloned().filter(|_| request.measure) {
        last.resources = environment.blocking(move || probe()).await.unwrap_or_default();
    }
    last.resources.stream_quota_bytes = Some(host.settings.stream_quota_bytes);
    let mut led = led_partitions(&host.client, host);
    led.sort_unstable();
    let mut updates = Vec::new();
    let mut origins = if request.measure { std::mem::take(&mut *state.origins.lock()) } else { BTreeMap::new() };
    let is_distant = !host.client.distance.get().is_zero();
    for partition in &led {
        if !request.measure && last.led.contains_key(partition) {
            continue;
        }
        let mut measured = match host.replica(*partition) {
            Some(replica) => measure(host, &replica, last.led.get(partition), request.split_bytes).await,
            None => Led { load: PartitionLoad::default(), counted_at: Duration::ZERO },
        };
        measured.load.origins = is_distant.then(|| origins.remove(partition).unwrap_or_default());
        updates.push((*partition, measured));
    }

    // Nothing is awaited from here on, so a cancelled request cannot leave changes that count as reported.
    let is_delta = request.after == Some(last.number);
    let gone = last.led.extract_if(.., |partition, _| led.binary_search(partition).is_err());
    let mut no_longer_led: Vec<PartitionId> = gone.map(|(partition, _)| partition).collect();
    let mut changed = Vec::new();
    for (partition, measured) in updates {
        if last.led.get(&partition).is_none_or(|known| known.load != measured.load) {
            changed.push((partition, measured.load.clone()));
        }
        last.led.insert(partition, measured);
    }
    if !is_delta {
        changed = last.led.iter().map(|(partition, known)| (*partition, known.load.clone())).collect();
        no_longer_led.clear();
    }
    // Follow the clock, so that a restarted node does not repeat its numbers.
    last.number = environment.clock.wall_ms().max(last.number + 1);
    LoadReport { number: last.number, is_delta, resources: last.resources, led: changed, no_longer_led }
}

/// Measures a partition that this node leads. `before` is the last measurement, unless the leadership is new.
async fn measure(host: &Host, replica: &Replica, before: Option<&Led>, split_bytes: u64) -> Led {
    let now = host.deps.environment.clock.elapsed();
    let splits_by_sort_key = Resizes(&host.client.copy.catalog()).splits_by_sort_key(replica.table_id());
    let cuts = Cuts { span: replica.description().span, splits_by_sort_key };
    let CountedLoad { reads, writes, is_throttled, samples, frequent_key } = replica.take_load();
    let per_second = |count: u64| {
        let elapsed = now.saturating_sub(before?.counted_at);
        let elapsed_ms = u64::try_from(elapsed.as_millis()).ok().filter(|ms| *ms > 0)?;
        Some(count.saturating_mul(1_000).saturating_add(elapsed_ms / 2) / elapsed_ms)
    };
    let rates = per_second(reads).zip(per_second(writes)).map(|(reads, writes)| Rates { reads, writes });
    let sizes = host.balance.sizes.lock().clone();
    let size = sizes.get(&replica.description().id).map(|measured| measured.size).unwrap_or_default();
    let grown = size.stream_bytes.saturating_sub(before.map_or(0, |before| before.load.log.stream_bytes));
    let stream_growth = per_second(grown).unwrap_or(0);
    let log = LogLoad { bytes: size.log_bytes, stream_bytes: size.stream_bytes, stream_growth };
    let counts = replica.applied(PartitionState::counts).unwrap_or_default();
    let item_bytes = counts.iter().map(|count| count.bytes).sum::<u64>() + size.auxiliary_bytes;
    let size_cut = match before.map(|before| &before.load) {
        Some(known) if known.size_cut.is_some() && known.bytes - known.log.bytes == item_bytes => known.size_cut,
        _ if item_bytes > split_bytes => {
            size_cut(host, replica, cuts, counts.iter().map(|count| count.index).collect()).await
        }
        _ => None,
    };
    let dominant_key = cut::dominant(&samples).map(|token| {
        let key = if Token::of_all(&frequent_key) == token { frequent_key } else { Vec::new() };
        DominantKey { token, key }
    });
    let load_cut = cuts.by_load(&samples);
    let bytes = item_bytes + log.bytes;
    let load = PartitionLoad { bytes, log, rates, is_throttled, size_cut, load_cut, dominant_key, origins: None };
    Led { load, counted_at: now }
}

/// Finds the cut that halves the partition's items and local index entries. The size estimates may read the disk.
async fn size_cut(host: &Host, replica: &Replica, cuts: Cuts, indexes: Vec<IndexNumber>) -> Option<KeyPosition> {
    let (rows, table) = (host.deps.rows.clone(), replica.table_id());
    let bytes_of = move |range: KeySpan| {
        let of_index = |index: &IndexNumber| {
            let (start, end) = range.bounds(table, *index);
            rows.size(Family::Items, &KeyRange { start: start.into(), end: end.map(Into::into) })
        };
        indexes.iter().map(of_index).sum::<u64>()
    };
    host.deps.environment.blocking(move || cuts.by_size(bytes_of)).await.flatten()
}
