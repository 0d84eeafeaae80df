//! The benchmark report: measurements, their medians across rounds, and the comparison between databases, as a table
//! and as JSON.

use super::{peer::SUBJECT, tally::Tally, workload::Workload};
use comfy_table::{CellAlignment, Table, presets::ASCII_MARKDOWN};
use hdrhistogram::Histogram;
use serde::Serialize;
use std::{collections::BTreeMap, time::Duration};

/// The result of running one workload against one database in one round.
#[derive(Clone, Debug, Serialize)]
pub struct Measurement {
    pub round: u64,
    pub workload: Workload,
    pub peer: String,
    pub operations: u64,
    pub failed: u64,
    /// Error counts by kind of error.
    pub errors: BTreeMap<String, u64>,
    pub error_example: Option<String>,
    /// Number of operations that were due but never started, because no connection was free. Only in an open loop.
    pub not_started: u64,
    #[serde(flatten)]
    pub stats: Stats,
}

/// The metrics of one measurement. The summary reports the median of each across rounds.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize)]
pub struct Stats {
    pub operations_per_second: f64,
    pub latency_us_p50: f64,
    pub latency_us_p90: f64,
    pub latency_us_p99: f64,
    pub latency_us_p999: f64,
    pub latency_us_max: f64,
    /// The longest interval in which no operation succeeded, in milliseconds.
    pub gap_ms_max: f64,
    /// CPU time per operation of the processes given by `--pids`, in microseconds.
    pub server_cpu_us_per_operation: Option<f64>,
    pub generator_cpu_us_per_operation: f64,
    /// CPU steal time (time withheld by the hypervisor), as a percentage of the total time of the processors available
    /// to the load generator. The reported latencies include these delays.
    pub stolen_percent: f64,
    /// Mean duration of a fixed calibration loop, in microseconds. Like all CPU times, it grows when cores are shared
    /// with other virtual machines.
    pub calibration_us: f64,
}

/// CPU time used while a workload was measured.
#[derive(Clone, Copy, Debug)]
pub struct CpuUsed {
    pub server_us: Option<u64>,
    pub generator_us: u64,
    pub stolen_us: u64,
}

impl Measurement {
    pub fn new(
        round: u64,
        workload: Workload,
        peer: &str,
        tally: Tally,
        not_started: u64,
        stats: Stats,
    ) -> Measurement {
        Measurement {
            round,
            workload,
            peer: peer.to_owned(),
            operations: tally.latency_us.len(),
            failed: tally.errors.values().sum(),
            errors: tally.errors,
            error_example: tally.error_example,
            not_started,
            stats,
        }
    }
}

impl Stats {
    pub fn new(
        latency_us: &Histogram<u64>,
        duration: Duration,
        gap_max: Duration,
        cpu: CpuUsed,
        calibration_us: f64,
    ) -> Stats {
        let operations = latency_us.len();
        let at = |quantile| latency_us.value_at_quantile(quantile) as f64;
        let per_operation = |us: u64| us as f64 / operations.max(1) as f64;
        Stats {
            operations_per_second: operations as f64 / duration.as_secs_f64(),
            latency_us_p50: at(0.5),
            latency_us_p90: at(0.9),
            latency_us_p99: at(0.99),
            latency_us_p999: at(0.999),
            latency_us_max: latency_us.max() as f64,
            gap_ms_max: gap_max.as_secs_f64() * 1_000.0,
            server_cpu_us_per_operation: cpu.server_us.map(per_operation),
            generator_cpu_us_per_operation: per_operation(cpu.generator_us),
            stolen_percent: cpu.stolen_us as f64 / (duration.as_micros() as f64 * processors()) * 100.0,
            calibration_us,
        }
    }

    /// Returns the median of each metric, computed independently.
    fn medians(all: &[Stats]) -> Stats {
        let of = |metric: fn(&Stats) -> f64| median(all.iter().map(metric).collect()).unwrap_or_default();
        Stats {
            operations_per_second: of(|stats| stats.operations_per_second),
            latency_us_p50: of(|stats| stats.latency_us_p50),
            latency_us_p90: of(|stats| stats.latency_us_p90),
            latency_us_p99: of(|stats| stats.latency_us_p99),
            latency_us_p999: of(|stats| stats.latency_us_p999),
            latency_us_max: of(|stats| stats.latency_us_max),
            gap_ms_max: of(|stats| stats.gap_ms_max),
            server_cpu_us_per_operation: median(
                all.iter().filter_map(|stats| stats.server_cpu_us_per_operation).collect(),
            ),
            generator_cpu_us_per_operation: of(|stats| stats.generator_cpu_us_per_operation),
            stolen_percent: of(|stats| stats.stolen_percent),
            calibration_us: of(|stats| stats.calibration_us),
        }
    }
}

fn processors() -> f64 {
    std::thread::available_parallelism().map_or(1.0, |count| count.get() as f64)
}

/// Returns the middle value, or the mean of the two middle values.
fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let (low, high) = (values.get(values.len().checked_sub(1)? / 2)?, values.get(values.len() / 2)?);
    Some((low + high) / 2.0)
}

/// The results of one workload against one database, across all rounds.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    pub workload: Workload,
    pub peer: String,
    pub rounds: usize,
    pub failed: u64,
    pub medians: Stats,
    /// The comparison with Stator, or `None` for Stator itself.
    pub ratios: Option<Ratios>,
}

/// Stator's medians divided by those of the compared database.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Ratios {
    pub operations_per_second: f64,
    pub latency_p50: f64,
    pub latency_p99: f64,
    pub server_cpu: Option<f64>,
}

impl Ratios {
    fn new(subject: &Stats, peer: &Stats) -> Ratios {
        Ratios {
            operations_per_second: subject.operations_per_second / peer.operations_per_second,
            latency_p50: subject.latency_us_p50 / peer.latency_us_p50,
            latency_p99: subject.latency_us_p99 / peer.latency_us_p99,
            server_cpu: subject
                .server_cpu_us_per_operation
                .zip(peer.server_cpu_us_per_operation)
                .map(|(subject, peer)| subject / peer),
        }
    }
}

/// The complete results of a benchmark run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub connections: u64,
    pub items: u64,
    pub item_bytes: usize,
    pub duration_s: f64,
    pub warmup_s: f64,
    /// Operations per second in an open loop, or `None` for a closed loop.
    pub rate: Option<u64>,
    pub summary: Vec<Summary>,
    pub measurements: Vec<Measurement>,
}

/// Returns the medians for each workload and database, sorted by workload and then by the order of first measurement.
pub fn summarise(measurements: &[Measurement]) -> Vec<Summary> {
    let mut summaries: Vec<Summary> = Vec::new();
    for measurement in measurements {
        let (workload, peer) = (measurement.workload, &measurement.peer);
        if summaries.iter().any(|summary| summary.workload == workload && summary.peer == *peer) {
            continue;
        }
        let of = |peer: &str| -> Vec<&Measurement> {
            measurements.iter().filter(|other| other.workload == workload && other.peer == peer).collect()
        };
        let medians = |peer: &str| {
            let stats: Vec<Stats> = of(peer).iter().map(|measurement| measurement.stats).collect();
            Stats::medians(&stats)
        };
        let own = medians(peer);
        summaries.push(Summary {
            workload,
            peer: peer.clone(),
            rounds: of(peer).len(),
            failed: of(peer).iter().map(|measurement| measurement.failed).sum(),
            medians: own,
            ratios: (peer != SUBJECT).then(|| Ratios::new(&medians(SUBJECT), &own)),
        });
    }
    summaries.sort_by_key(|summary| summary.workload);
    summaries
}

/// Formats the summaries as an aligned Markdown table.
pub fn table(summaries: &[Summary]) -> String {
    let mut rows = vec![
        [
            "workload",
            "peer",
            "ops/s",
            "p50 ms",
            "p90 ms",
            "p99 ms",
            "p99.9 ms",
            "max ms",
            "gap ms",
            "errors",
            "CPU µs/op",
            "gen µs/op",
            "stolen %",
            "calibration µs",
        ]
        .map(String::from),
    ];
    let ms = |us: f64| format!("{:.2}", us / 1_000.0);
    let cpu = |us: Option<f64>| us.map_or("-".into(), |us| format!("{us:.1}"));
    for Summary { workload, peer, failed, medians, .. } in summaries {
        rows.push([
            workload.name().into(),
            peer.clone(),
            format!("{:.0}", medians.operations_per_second),
            ms(medians.latency_us_p50),
            ms(medians.latency_us_p90),
            ms(medians.latency_us_p99),
            ms(medians.latency_us_p999),
            ms(medians.latency_us_max),
            format!("{:.0}", medians.gap_ms_max),
            failed.to_string(),
            cpu(medians.server_cpu_us_per_operation),
            format!("{:.1}", medians.generator_cpu_us_per_operation),
            format!("{:.1}", medians.stolen_percent),
            format!("{:.1}", medians.calibration_us),
        ]);
    }
    let mut text = aligned(&rows);
    let ratio = |ratio: f64| if ratio.is_finite() { format!("{ratio:.2}") } else { "-".into() };
    let mut rows = vec![["workload", "stator : peer", "ops/s", "p50", "p99", "CPU/op"].map(String::from)];
    for Summary { workload, peer, ratios, .. } in summaries {
        if let Some(ratios) = ratios {
            rows.push([
                workload.name().into(),
                peer.clone(),
                ratio(ratios.operations_per_second),
                ratio(ratios.latency_p50),
                ratio(ratios.latency_p99),
                ratios.server_cpu.map_or("-".into(), ratio),
            ]);
        }
    }
    if rows.len() > 1 {
        text.push('\n');
        text.push_str(&aligned(&rows));
    }
    text
}

/// Formats `rows` as a table whose first row is the header. The first two columns are left-aligned, and the numeric
/// ones are right-aligned.
fn aligned<const COLUMNS: usize>(rows: &[[String; COLUMNS]]) -> String {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header(&rows[0]).add_rows(&rows[1..]);
    table.column_iter_mut().skip(2).for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    format!(
        "{table}
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_empty_odd_and_even_lists() {
        for (values, expected) in [
            (vec![], None),
            (vec![3.0], Some(3.0)),
            (vec![4.0, 1.0], Some(2.5)),
            (vec![9.0, 1.0, 2.0, 100.0, 3.0], Some(3.0)),
        ] {
            assert_eq!(median(values), expected);
        }
    }

    fn measured(round: u64, peer: &str, per_second: f64, p99: f64, cpu: Option<f64>) -> Measurement {
        let stats = Stats {
            operations_per_second: per_second,
            latency_us_p50: 500.0,
            latency_us_p99: p99,
            server_cpu_us_per_operation: cpu,
            ..Stats::default()
        };
        Measurement::new(round, Workload::Put, peer, Tally::new(), 0, stats)
    }

    #[test]
    fn report_compares_databases_by_their_medians_across_rounds() {
        let measurements = [
            measured(0, SUBJECT, 10_000.0, 900.0, Some(100.0)),
            measured(0, "etcd", 5_000.0, 1_000.0, Some(200.0)),
            measured(1, "etcd", 4_000.0, 3_000.0, None),
            measured(1, SUBJECT, 12_000.0, 1_000.0, Some(120.0)),
            measured(2, SUBJECT, 1.0, 9_000.0, Some(900.0)),
            measured(2, "etcd", 90_000.0, 2_000.0, Some(300.0)),
        ];
        let summaries = summarise(&measurements);
        let [subject, etcd] = &summaries[..] else { panic!("{summaries:?}") };
        assert_eq!((subject.peer.as_str(), subject.rounds, subject.ratios), (SUBJECT, 3, None));
        let expected =
            Ratios { operations_per_second: 2.0, latency_p50: 1.0, latency_p99: 0.5, server_cpu: Some(120.0 / 250.0) };
        assert_eq!(etcd.ratios, Some(expected));
        let text = table(&summaries);
        assert!(text.contains("| put      | stator | 10000 |"), "{text}");
        assert!(text.contains("| put      | etcd          |  2.00 | 1.00 | 0.50 |   0.48 |"), "{text}");
    }

    #[test]
    fn measurement_without_operations_reports_zero_throughput() {
        let cpu = CpuUsed { server_us: None, generator_us: 0, stolen_us: 0 };
        let stats = Stats::new(&Tally::new().latency_us, Duration::from_secs(1), Duration::from_secs(1), cpu, 10.0);
        assert_eq!((stats.operations_per_second, stats.gap_ms_max), (0.0, 1_000.0));
        assert_eq!(table(&[]).lines().count(), 2);
    }
}
