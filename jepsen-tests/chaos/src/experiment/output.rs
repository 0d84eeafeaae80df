//! Writes the results of an experiment: a self-contained HTML report, its plots as SVG files, and the data as CSV.

use super::{measure::Measured, plots};
use crate::{
    error::Error,
    report::{STYLE, class, escape},
};
use stator_experiment::{Experiment, RUNS_MAX};
use std::{fs, io::ErrorKind, path::Path};

const DEFINITIONS: &str = "Latencies are those of successful requests. <b>Time without service</b> is the time in \
    which some write of a site's clients was waiting that failed or took over a second. A read is <b>stale</b> by the \
    time since a later write was acknowledged. A <b>conflict</b> is a write that a node dropped in favour of a \
    concurrent one. A write is <b>lost</b> if it was acknowledged, and no remaining region has it or a later one. The \
    plots show the faults of the first run.";

/// One measure of all runs.
pub struct Line {
    pub measure: String,
    pub site: Option<String>,
    /// One for each run.
    pub values: Vec<Option<f64>>,
}

impl Line {
    fn name(&self) -> String {
        self.site.as_ref().map_or_else(|| self.measure.clone(), |site| format!("{} in {site}", self.measure))
    }

    fn cells(&self) -> impl Iterator<Item = String> {
        self.values.iter().map(|value| value.map(number).unwrap_or_default())
    }
}

/// Merges the rows of the runs. A row that an earlier run lacks goes behind the one that it follows in its own run.
pub fn lines(runs: &[Measured]) -> Vec<Line> {
    let mut lines: Vec<Line> = Vec::new();
    for (column, run) in runs.iter().enumerate() {
        let mut next = 0;
        for row in &run.rows {
            let known = lines.iter().position(|line| line.measure == row.measure && line.site == row.site);
            let at = known.unwrap_or_else(|| {
                let (measure, site) = (row.measure.clone(), row.site.clone());
                lines.insert(next, Line { measure, site, values: vec![None; runs.len()] });
                next
            });
            lines[at].values[column] = Some(row.value);
            next = at + 1;
        }
    }
    lines
}

/// Formats a number with up to three significant digits and at most two decimals, but never rounds a whole number.
pub fn number(value: f64) -> String {
    let factor = if value >= 100.0 {
        1.0
    } else if value >= 10.0 {
        10.0
    } else {
        100.0
    };
    ((value * factor).round() / factor).to_string()
}

/// Returns the summary as rows of cells, with the runs' labels in the first row and their verdicts in the last.
fn summary(runs: &[Measured]) -> Vec<Vec<String>> {
    let row = |name: &str, cells: Vec<String>| [vec![name.to_owned()], cells].concat();
    let mut rows = vec![row("Measure", runs.iter().map(|run| run.label.clone()).collect())];
    rows.extend(lines(runs).iter().map(|line| row(&line.name(), line.cells().collect())));
    rows.push(row("Checks", runs.iter().map(|run| run.verdict.to_string()).collect()));
    rows
}

/// Returns the warnings of all runs, each with its run's label if there are several.
fn warnings(runs: &[Measured]) -> impl Iterator<Item = String> {
    runs.iter().flat_map(move |run| {
        let label = if runs.len() > 1 { format!(" for {}", run.label) } else { String::new() };
        run.warnings.iter().map(move |warning| format!("Warning{label}: {warning}"))
    })
}

/// Formats the summary and the warnings for a terminal.
pub fn text(runs: &[Measured]) -> String {
    let rows = summary(runs);
    let widths: Vec<usize> =
        (0..=runs.len()).map(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0)).collect();
    let cell = |(at, cell): (usize, &String)| match at {
        0 => format!("{cell:<0$}", widths[at]),
        _ => format!("  {cell:>0$}", widths[at]),
    };
    let table = rows.iter().map(|row| row.iter().enumerate().map(cell).collect::<String>() + "\n");
    table.chain(warnings(runs).map(|warning| format!("\n{warning}\n"))).collect()
}

/// Formats rows as in RFC 4180.
fn csv(rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let quoted = |cell: String| match cell.contains([',', '"', '\n', '\r']) {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell,
    };
    rows.into_iter().map(|row| row.into_iter().map(quoted).collect::<Vec<_>>().join(",") + "\r\n").collect()
}

fn seconds_csv(runs: &[Measured]) -> String {
    let mut rows = vec![["run", "series", "second", "value"].map(str::to_owned).to_vec()];
    for (run, series) in runs.iter().flat_map(|run| run.series.iter().map(move |series| (run, series))) {
        let values = series.values.iter().enumerate().filter_map(|(second, value)| Some((second, (*value)?)));
        let row = |(second, value): (usize, f64)| {
            vec![run.label.clone(), series.name.to_owned(), second.to_string(), value.to_string()]
        };
        rows.extend(values.map(row));
    }
    csv(rows)
}

fn requests_csv(runs: &[Measured]) -> String {
    let header = ["run", "site", "kind", "ended_us", "latency_us", "succeeded", "staleness_us"];
    let rows = runs.iter().flat_map(|run| {
        run.requests.iter().map(|request| {
            vec![
                run.label.clone(),
                run.sites[request.site].clone(),
                request.kind.name().trim_end_matches('s').to_lowercase(),
                request.ended_us.to_string(),
                request.latency_us.to_string(),
                request.has_succeeded.to_string(),
                request.staleness_us.map(|age_us| age_us.to_string()).unwrap_or_default(),
            ]
        })
    });
    csv([header.map(str::to_owned).to_vec()].into_iter().chain(rows))
}

/// Writes all files into the folder `out`. `file` is the experiment's text, and `command` repeats it.
pub fn write(out: &Path, experiment: &Experiment, file: &str, command: &str, runs: &[Measured]) -> Result<(), Error> {
    let write = |name: &str, text: &str| {
        let path = out.join(name);
        fs::write(&path, text).map_err(Error::io(format!("write {}", path.display())))
    };
    // What an earlier experiment left in the folder would pass for a result of this one.
    let remove = |name: &str| match fs::remove_file(out.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome.map_err(Error::io(format!("remove {}", out.join(name).display()))),
    };
    (runs.len() + 1..=RUNS_MAX).try_for_each(|number| remove(&format!("run-{number}.html")))?;
    write("summary.csv", &csv(summary(runs)))?;
    write("seconds.csv", &seconds_csv(runs))?;
    write("requests.csv", &requests_csv(runs))?;
    let plots = plots::all(experiment.varied.as_deref(), runs).map_err(Error::io("draw a plot"))?;
    for (name, svg) in &plots {
        let name = format!("{name}.svg");
        svg.as_ref().map_or_else(|| remove(&name), |svg| write(&name, svg))?;
    }

    let settings = &experiment.runs[0].settings;
    let (title, description) = (escape(&settings.title), escape(&settings.description));
    let verdict = |(number, run): (usize, &Measured)| {
        let (label, class) = (escape(&run.label), class(run.verdict));
        format!("{label}: <a href=\"run-{number}.html\" class=\"verdict {class}\">{}</a>", run.verdict)
    };
    let verdicts = (1..).zip(runs).map(verdict).collect::<Vec<_>>().join("; ");
    let missing = match experiment.runs.len() - runs.len() {
        0 => String::new(),
        count => format!(" <span class=\"unknown\">The experiment ended early, and lacks {count} of its runs.</span>"),
    };
    let warnings: String =
        warnings(runs).map(|text| ["<p class=\"unknown\">", &escape(&text), "</p>\n"].concat()).collect();
    let plots = plots.iter().filter_map(|(_, svg)| svg.as_ref());
    let plots: String = plots.map(|svg| svg.replacen("xmlns=\"http://www.w3.org/2000/svg\"", "", 1)).collect();
    let row = |(at, cells): (usize, Vec<String>)| {
        let tag = if at == 0 { "th" } else { "td" };
        let numbers = cells[1..].iter().map(|cell| format!("<{tag} class=\"number\">{}</{tag}>", escape(cell)));
        format!("<tr><{tag}>{}</{tag}>{}</tr>\n", escape(&cells[0]), numbers.collect::<String>())
    };
    let table: String = summary(runs).into_iter().enumerate().map(row).collect();
    let (command, file) = (escape(command), escape(file));
    let page = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width\"><title>{title}</title><style>{STYLE}body {{ max-width: 52rem; }} \
         svg {{ margin-top: 1rem; }}</style></head><body>\n\
         <h1>{title}</h1>\n<p>{description}</p>\n<p>Checks: {verdicts}.{missing}</p>\n{warnings}{plots}\
         <p class=\"faint\">{DEFINITIONS}</p>\n<h2>Summary</h2>\n<table>\n{table}</table>\n\
         <h2>The experiment</h2>\n<pre>{command}</pre>\n<pre>{file}</pre>\n</body></html>\n"
    );
    write("report.html", &page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        experiment::measure::{LOST_INSERTS, Row, Series},
        verdict::Verdict,
    };

    fn run(label: &str, rows: &[(&str, f64)], values: Vec<Option<f64>>) -> Measured {
        let row = |&(measure, value): &(&str, f64)| Row { measure: measure.to_owned(), site: None, value };
        Measured {
            label: label.to_owned(),
            verdict: Verdict::Valid,
            sites: Vec::new(),
            requests: Vec::new(),
            rows: rows.iter().map(row).collect(),
            series: vec![Series { name: "write-ms", title: "Latency", is_logarithmic: true, values }],
            faults: vec![(0.0, 1.0, "command `a <b`".to_owned())],
            warnings: vec!["It was <i>slow.".to_owned()],
        }
    }

    #[test]
    fn summary_merges_the_rows_of_all_runs_and_quotes_their_labels() {
        let first = run("[1, \"a\"]", &[("a", 1.234), ("c", 1234.5)], Vec::new());
        let runs = [first, run("x", &[("a", 12.34), ("b", 0.0), ("c", 7.0)], Vec::new())];
        let expected = "Measure,\"[1, \"\"a\"\"]\",x\r\na,1.23,12.3\r\nb,,0\r\nc,1235,7\r\nChecks,valid,valid\r\n";
        assert_eq!(csv(summary(&runs)), expected);
    }

    #[test]
    fn write_into_a_used_folder_removes_only_the_results_that_it_does_not_replace() {
        let experiment = Experiment::parse("title = 't'\nduration = '1s'", |_| Ok(())).expect("valid");
        let (out, names) = (tempfile::tempdir().expect("writable"), ["write-ms.svg", "run-2.html", "mine.svg"]);
        names.iter().for_each(|name| fs::write(out.path().join(name), "").expect("writable"));
        write(out.path(), &experiment, "", "", &[run("a", &[], vec![None])]).expect("writable");
        assert_eq!(names.map(|name| out.path().join(name).exists()), [false, false, true]);
    }

    #[test]
    fn report_of_runs_with_only_zeros_is_self_contained_and_escapes_the_file() {
        let file = "title = '<i>'\nduration = '1s'\nvary = {setting = 'description', values = ['<i>', 'b']}";
        let (experiment, out) = (Experiment::parse(file, |_| Ok(())), tempfile::tempdir().expect("writable"));
        let runs = [run("<i>", &[(LOST_INSERTS, 0.0)], vec![Some(0.0), None])];
        write(out.path(), &experiment.expect("valid"), file, "", &runs).expect("writable");
        let page = fs::read_to_string(out.path().join("report.html")).expect("the report was written");
        assert!(page.matches("<svg").count() == 2 && page.contains("lacks 1 of its runs"), "{page}");
        assert!(page.contains("Warning: It was") && text(&runs).contains("Warning: It was"));
        for forbidden in ["<i>", "<b`", "http:", "<script", "src=", "NaN"] {
            assert!(!page.contains(forbidden), "{forbidden}");
        }
    }
}
