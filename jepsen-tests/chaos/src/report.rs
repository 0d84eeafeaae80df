//! Renders a run as a self-contained HTML page, without scripts, external fonts or external images. Porcupine's
//! pictures need scripts, so they are separate files.

pub(crate) mod chart;
pub(crate) mod history;

use crate::{
    error::Error,
    record::{FaultRecord, RunRecord, Visualization, WorkloadResult},
    timeline::{Availability, between, during, seconds},
    verdict::{Check, Verdict, checks, worst},
};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use std::{
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

/// Maximum number of reasons that are printed for one check.
const REASONS_MAX: usize = 10;

/// Replaces the characters that are special in HTML with entities.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            other => escaped.push(other),
        }
    }
    escaped
}

pub(crate) const STYLE: &str = "
:root { color-scheme: light dark; --ink: #1b1f24; --paper: #fff; --faint: #6a737d; --line: #d8dee4; --soft: #f4f6f8;
  --good: #1a7f37; --bad: #c3222f; --warning: #9a6700; }
@media (prefers-color-scheme: dark) { :root { --ink: #e6edf3; --paper: #0d1117; --faint: #8b949e; --line: #30363d;
  --soft: #161b22; --good: #3fb950; --bad: #ff7b72; --warning: #d29922; } }
body { font: 15px/1.5 system-ui, sans-serif; color: var(--ink); background: var(--paper); max-width: 68rem;
  margin: 2rem auto; padding: 0 1rem; }
h1 { font-size: 1.6rem; } h2 { font-size: 1.15rem; margin-top: 2.2rem; }
table { border-collapse: collapse; width: 100%; font-size: .9rem; } td, th { text-align: left; vertical-align: top;
  padding: .3rem .6rem; border-bottom: 1px solid var(--line); } td.number, th.number { text-align: right; }
.valid { color: var(--good); } .invalid { color: var(--bad); } .unknown { color: var(--warning); }
.verdict { font-weight: 600; } code, pre { font: 13px/1.45 ui-monospace, monospace; }
pre { background: var(--soft); padding: .8rem; overflow-x: auto; white-space: pre-wrap; overflow-wrap: anywhere; }
.faint { color: var(--faint); } svg { width: 100%; height: auto; background: var(--soft); }
svg[role=img] text { font: 11px system-ui, sans-serif; fill: var(--ink); } li { margin: .2rem 0; }
";

/// Writes the report to `path`, and Porcupine's pictures next to it.
pub fn write(record: &RunRecord, path: &Path) -> Result<(), Error> {
    let write = |path: &Path, text: &str| fs::write(path, text).map_err(Error::io(format!("write {}", path.display())));
    write(path, &html(record, path))?;
    record
        .workload_results
        .iter()
        .flat_map(|result| visualizations(result, path))
        .try_for_each(|(path, visualization)| write(&path, &visualization.html))
}

/// Returns a workload's pictures with their paths, such as `report.register-1.html` for `report.html`.
fn visualizations<'a>(result: &'a WorkloadResult, report: &Path) -> impl Iterator<Item = (PathBuf, &'a Visualization)> {
    (1..).map(|number| report.with_extension(format!("{}-{number}.html", result.workload))).zip(&result.visualizations)
}

fn html(record: &RunRecord, path: &Path) -> String {
    let checks = checks(record);
    let verdict = worst(&checks);
    let mut page = String::new();
    let class = class(verdict);
    // Writing to a `String` cannot fail.
    let _ = write!(
        page,
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width\"><title>{verdict}: stator-chaos</title><style>{STYLE}</style></head><body>\n\
         <h1>Verdict: <span class=\"{class}\">{verdict}</span></h1>\n"
    );
    summary(&mut page, record);
    checks_table(&mut page, &checks);
    violations(&mut page, record, path);
    page.push_str("<h2>Timeline</h2>\n");
    page.push_str(&chart::timeline(record, &seconds(&record.events)));
    faults_table(&mut page, record);
    measurements(&mut page, record);
    final_checks_section(&mut page, record);
    page.push_str("</body></html>\n");
    page
}

pub(crate) fn class(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => "valid",
        Verdict::Unknown => "unknown",
        Verdict::Invalid => "invalid",
    }
}

fn summary(page: &mut String, record: &RunRecord) {
    let counts = &record.counts;
    let seconds = record.duration_us as f64 / 1e6;
    let _ = write!(
        page,
        "<p>{} workload{} against {}, for {seconds:.0} s: {} operations succeeded, {} had no effect, {} have an \
         unknown outcome. {} faults were injected.</p>\n<pre>{}</pre>\n<p class=\"faint\">Seed {}, stator-chaos {}. \
         The seed determines the fault schedule and the clients' operations, but not the timing of the \
         processes.</p>\n",
        record.workload_results.len(),
        if record.workload_results.len() == 1 { "" } else { "s" },
        escape(&record.cluster),
        counts.succeeded,
        counts.failed,
        counts.unknown,
        record.faults.len(),
        escape(&record.command),
        record.seed,
        escape(&record.version),
    );
    list(page, &record.notes);
}

fn list(page: &mut String, lines: &[String]) {
    if lines.is_empty() {
        return;
    }
    page.push_str("<ul>");
    lines.iter().for_each(|line| {
        let _ = write!(page, "<li>{}</li>", escape(line));
    });
    page.push_str("</ul>\n");
}

fn checks_table(page: &mut String, checks: &[Check]) {
    page.push_str("<h2>Checks</h2>\n<table>");
    for check in checks {
        let (class, verdict) = (class(check.verdict), check.verdict);
        let _ = write!(page, "<tr><td>{}</td><td class=\"verdict {class}\">{verdict}</td><td>", escape(&check.name));
        list(page, &check.reasons);
        page.push_str("</td></tr>\n");
    }
    page.push_str("</table>\n");
}

fn violations(page: &mut String, record: &RunRecord, report: &Path) {
    for workload_result in &record.workload_results {
        for (path, visualization) in visualizations(workload_result, report) {
            let link = percent_encode(path.file_name().unwrap_or_default().as_encoded_bytes(), NON_ALPHANUMERIC);
            let (key, workload) = (escape(&visualization.key), escape(&workload_result.workload));
            let _ = writeln!(page, "<p><a href=\"{link}\">Porcupine's picture of {key}</a> (workload {workload})</p>");
        }
        for violation in &workload_result.result.violations {
            let _ = write!(
                page,
                "<h2>Violation: {} <span class=\"faint\">(workload {})</span></h2>\n<pre>{}</pre>\n",
                escape(violation.property),
                escape(&workload_result.workload),
                escape(&violation.explanation)
            );
            page.push_str(&chart::operations(&record.events, &violation.witnesses));
            page.push_str(&history::around(&record.events, &violation.witnesses));
        }
    }
}

fn faults_table(page: &mut String, record: &RunRecord) {
    page.push_str(
        "<h2>Faults and client availability</h2>\n<p class=\"faint\">Measured from the start of a fault until five \
         seconds after it was healed, or until the next fault started. A 100 ms interval counts as available if any \
         operation succeeded in it.</p>\n<table><tr><th>fault</th><th class=\"number\">start (s)</th><th \
         class=\"number\">duration (s)</th><th>effect</th><th class=\"number\">available</th><th \
         class=\"number\">longest gap</th><th class=\"number\">p50</th><th class=\"number\">p99</th></tr>\n",
    );
    for (index, fault) in record.faults.iter().enumerate() {
        let found = during(fault, record.faults.get(index + 1), record.duration_us, &record.events);
        let effect = match (&fault.error, &fault.evidence) {
            (Some(error), _) => format!("<span class=\"unknown\">{}</span>", escape(error)),
            (None, Some(proof)) => escape(proof),
            (None, None) => "<span class=\"unknown\">none</span>".to_owned(),
        };
        let _ = writeln!(
            page,
            "<tr><td>{}<br><span class=\"faint\">{}</span></td><td class=\"number\">{:.1}</td><td \
             class=\"number\">{:.1}</td>\
             <td>{effect}</td>{}</tr>",
            escape(&fault.name),
            escape(&fault.description),
            fault.started_us as f64 / 1e6,
            fault.healed_us.saturating_sub(fault.started_us) as f64 / 1e6,
            cells(&found)
        );
    }
    let whole = between(0, record.duration_us, &record.events);
    let _ = writeln!(page, "<tr><td>the whole run</td><td></td><td></td><td></td>{}</tr></table>", cells(&whole));
}

fn cells(found: &Availability) -> String {
    format!(
        "<td class=\"number\">{:.1} %</td><td class=\"number\">{:.2} s</td><td class=\"number\">{:.1} ms</td>\
         <td class=\"number\">{:.0} ms</td>",
        found.share * 100.0,
        found.longest_gap_us as f64 / 1e6,
        found.p50_us as f64 / 1e3,
        found.p99_us as f64 / 1e3
    )
}

fn measurements(page: &mut String, record: &RunRecord) {
    let measured: Vec<String> = record
        .workload_results
        .iter()
        .flat_map(|workload_result| {
            workload_result
                .result
                .stats
                .iter()
                .map(|(name, value)| format!("{}: {name} {value}", workload_result.workload))
        })
        .collect();
    let mut resources = std::collections::BTreeMap::<usize, (u64, u64)>::new();
    for (node, bytes, files) in record.observations.iter().flat_map(|observation| &observation.resources) {
        let most = resources.entry(*node).or_default();
        *most = (most.0.max(*bytes), most.1.max(*files));
    }
    let resources: Vec<String> = resources
        .iter()
        .map(|(node, (bytes, files))| format!("node {node}: at most {} MiB resident, {files} open files", bytes >> 20))
        .collect();
    let changes: Vec<String> = record
        .observations
        .iter()
        .flat_map(|seen| seen.leader_changes.iter().map(|change| format!("{:.0} s: {change}", seen.at_us as f64 / 1e6)))
        .collect();
    if !(measured.is_empty() && resources.is_empty()) {
        page.push_str("<h2>Measured</h2>\n");
        list(page, &measured);
        list(page, &resources);
    }
    if !changes.is_empty() {
        let _ = write!(page, "<details><summary>{} leader changes were observed</summary>", changes.len());
        list(page, &changes);
        page.push_str("</details>\n");
    }
}

fn final_checks_section(page: &mut String, record: &RunRecord) {
    let Some(results) = &record.final_checks else { return };
    page.push_str("<h2>Final checks</h2>\n");
    list(page, &results.checks);
    let _ = write!(page, "<details><summary>{} partitions were compared</summary>", results.replicas.len());
    list(page, &results.replicas);
    page.push_str("</details>\n");
}

pub fn print_checks(checks: &[Check]) {
    for check in checks {
        println!("{:<8} {}", check.verdict.to_string(), check.name);
        check.reasons.iter().take(REASONS_MAX).for_each(|reason| println!("         {reason}"));
        if check.reasons.len() > REASONS_MAX {
            println!("         and {} more, which the report lists", check.reasons.len() - REASONS_MAX);
        }
    }
}

/// Formats a fault and its impact on availability as one line of plain text.
pub fn line(fault: &FaultRecord, found: &Availability) -> String {
    format!(
        "{:>6.1} s  {:<16} available {:>5.1} %, longest gap {:>5.2} s, p99 {:>5.0} ms  {}; {}",
        fault.started_us as f64 / 1e6,
        fault.name,
        found.share * 100.0,
        found.longest_gap_us as f64 / 1e6,
        found.p99_us as f64 / 1e3,
        fault.description,
        fault.error.as_deref().or(fault.evidence.as_deref()).unwrap_or("no effect")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::tests::valid_run;
    use stator_workloads::{
        client::{Answer, Operation},
        history::Event,
    };

    #[test]
    fn html_report_is_self_contained_and_shows_verdict_faults_and_violating_operations() {
        let mut record = valid_run();
        let get = |at: u64| Event {
            latest_s: None,
            client: at % 3,
            group: 0,
            operation: Operation::DescribeTable { table: "<b>bold</b>".to_owned() },
            started_us: at * 1_000,
            ended_us: Some(at * 1_000 + 700),
            outcome: Some(Ok(Answer::NoSuchTable)),
        };
        record.events = (0..2_000).map(get).collect();
        record.workload_results[0].result.add_violation("linearizable", "7 < 8 & yet".to_owned(), vec![500, 501]);
        let page = html(&record, Path::new("report.html"));
        for expected in
            ["INVALID", "kill -9 of node 2", "linearizable", "7 &lt; 8 &amp; yet", "&lt;b&gt;bold&lt;/b&gt;"]
        {
            assert!(page.contains(expected), "{expected}");
        }
        for forbidden in ["<b>", "http:", "https:", "<script", "src="] {
            assert!(!page.contains(forbidden), "{forbidden}");
        }
        let count = |tag: &str| page.matches(tag).count();
        for tag in ["table", "ul", "pre", "svg", "details", "h2", "tr", "td"] {
            assert_eq!(count(&format!("<{tag}>")) + count(&format!("<{tag} ")), count(&format!("</{tag}>")), "{tag}");
        }
    }

    #[test]
    fn report_of_a_run_without_operations_has_the_verdict_unknown() {
        let mut record = valid_run();
        (record.faults, record.duration_us) = (Vec::new(), 0);
        assert!(html(&record, Path::new("report.html")).contains("Verdict: <span class=\"unknown\">unknown"));
    }
}
