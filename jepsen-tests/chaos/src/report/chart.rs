//! SVG charts for the report: a per-second timeline of faults, throughput and latency, and the operations involved in a
//! violation.

use super::{escape, history};
use crate::{record::RunRecord, timeline::Second};
use plotters::{
    coord::Shift,
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};
use stator_workloads::history::Event;
use std::io;

const WIDTH: u32 = 1_000;
/// Width of the left margin, which must fit the longest name of a combined fault.
const LEFT: u32 = 140;
const RIGHT: u32 = 24;
const FAULT_HEIGHT: u32 = 14;
const PLOT_HEIGHT: u32 = 150;
const PLOT_MARGIN: u32 = 10;
const OPERATION_HEIGHT: u32 = 36;
const FONT: (&str, u32) = ("sans-serif", 14);
/// Maximum number of operations in one chart.
const OPERATIONS_MAX: usize = 40;
/// Minimum for the upper end of the logarithmic latency axis, so that the axis spans at least a factor of ten.
const LATENCY_AXIS_MIN_US: u64 = 10_000;
/// plotters writes only fixed colours. The page's variables replace them, so that charts follow the dark theme.
const COLORS: [(RGBColor, &str); 4] = [(BLACK, "ink"), (GREEN, "good"), (RED, "bad"), (YELLOW, "warning")];

pub(crate) type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
pub(crate) type DrawResult = Result<(), DrawingAreaErrorKind<io::Error>>;

/// Returns an `svg` element, or a paragraph with the error, because the rest of the report is still useful.
fn render(label: &str, height: u32, draw: impl FnOnce(&Area<'_>) -> DrawResult) -> String {
    let mut svg = String::new();
    let drawn = draw(&SVGBackend::with_string(&mut svg, (WIDTH, height)).into_drawing_area());
    if let Err(error) = drawn {
        return format!("<p class=\"unknown\">Cannot draw the {label}: {}</p>\n", escape(&error.to_string()));
    }
    for (RGBColor(red, green, blue), name) in COLORS {
        svg = svg.replace(&format!("\"#{red:02X}{green:02X}{blue:02X}\""), &format!("\"var(--{name})\""));
    }
    svg.replacen("xmlns=\"http://www.w3.org/2000/svg\"", &format!("role=\"img\" aria-label=\"{label}\""), 1)
}

/// Renders the timeline of the whole run.
pub(super) fn timeline(record: &RunRecord, seconds: &[Second]) -> String {
    let end_s = (record.duration_us as f64 / 1e6).max(seconds.len().max(1) as f64);
    let mut names: Vec<&str> = record.faults.iter().map(|fault| fault.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    let top = FAULT_HEIGHT * (names.len() as u32 + 1) + PLOT_MARGIN;
    let svg = render("faults, throughput, latency", top + 2 * PLOT_HEIGHT, |area| {
        faults(area, record, &names, end_s)?;
        let (middle, bottom) = area.split_vertically(top).1.split_vertically(PLOT_HEIGHT);
        throughput(&middle, seconds, end_s)?;
        latencies(&bottom, seconds, end_s)
    });
    svg + "<p class=\"faint\">Top: faults (red from injection until healed) and leader changes (triangles). \
           Middle: operations per second: <span class=\"valid\">succeeded</span>, <span \
           class=\"invalid\">unknown</span>, <span class=\"unknown\">without effect</span>. Bottom: latency of \
           successful operations, p50 and <span class=\"unknown\">p99</span>, on a logarithmic scale.</p>\n"
}

/// Draws a row for each kind of fault and one for the leader changes, and shades the plots below during each fault.
fn faults(area: &Area<'_>, record: &RunRecord, names: &[&str], end_s: f64) -> DrawResult {
    let rows = f64::from(area.dim_in_pixel().1) / f64::from(FAULT_HEIGHT);
    let mut chart =
        ChartBuilder::on(area).margin_left(LEFT).margin_right(RIGHT).build_cartesian_2d(0.0..end_s * 1e6, rows..0.0)?;
    let style = TextStyle::from(FONT).pos(Pos::new(HPos::Right, VPos::Center));
    for (row, name) in (1..).map(f64::from).zip(names) {
        chart.draw_series([EmptyElement::at((0.0, row)) + Text::new(name.to_string(), (-8, 0), style.clone())])?;
        for fault in record.faults.iter().filter(|fault| fault.name == *name) {
            let (from, to) = visible(fault.started_us as f64, fault.healed_us as f64, end_s * 1e6);
            chart.draw_series([
                Rectangle::new([(from, 0.0), (to, rows)], RED.mix(0.08).filled()),
                Rectangle::new([(from, row - 0.35), (to, row + 0.35)], RED.filled()),
            ])?;
        }
    }
    let changes = record.observations.iter().filter(|seen| !seen.leader_changes.is_empty());
    let row = names.len() as f64 + 1.0;
    chart.draw_series(changes.map(|seen| TriangleMarker::new((seen.at_us as f64, row), 4, BLACK))).map(drop)
}

/// Widens an interval on an axis from 0 to `end` to about two pixels, because plotters rounds to whole pixels.
fn visible(from: f64, to: f64, end: f64) -> (f64, f64) {
    let width = 2.0 * end / f64::from(WIDTH);
    (from.min(end - width), to.max(from + width))
}

fn plot<'a, 'b>(area: &'a Area<'b>) -> ChartBuilder<'a, 'static, SVGBackend<'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.margin_top(PLOT_MARGIN).margin_right(RIGHT).y_label_area_size(LEFT).x_label_area_size(24);
    builder
}

/// Returns a line that holds each value for a second, so that even a single value is visible.
fn steps(start_s: usize, values: impl Iterator<Item = f64>) -> impl Iterator<Item = (f64, f64)> {
    (start_s..).zip(values).flat_map(|(at, value)| [(at as f64, value), (at as f64 + 1.0, value)])
}

fn throughput(area: &Area<'_>, seconds: &[Second], end_s: f64) -> DrawResult {
    let counts = |second: &Second| [second.failed, second.unknown, second.succeeded];
    let most = seconds.iter().flat_map(counts).fold(10, u64::max);
    let mut chart = plot(area).build_cartesian_2d(0.0..end_s, 0.0..most as f64)?;
    chart
        .configure_mesh()
        .disable_mesh()
        .y_labels(5)
        .x_label_formatter(&time_label)
        .y_label_formatter(&|count| format!("{count:.0}/s"))
        .draw()?;
    for (index, color) in [YELLOW, RED, GREEN].into_iter().enumerate() {
        let values = seconds.iter().map(|second| counts(second)[index] as f64);
        chart.draw_series(LineSeries::new(steps(0, values), color))?;
    }
    Ok(())
}

/// Draws p50 and p99 on a logarithmic scale from 1 ms. The lines have a gap for each second without a success.
fn latencies(area: &Area<'_>, seconds: &[Second], end_s: f64) -> DrawResult {
    let top_us = seconds.iter().map(|second| second.p99_us).fold(LATENCY_AXIS_MIN_US, u64::max);
    let mut chart = plot(area).build_cartesian_2d(0.0..end_s, (1.0..top_us as f64 / 1e3).log_scale())?;
    chart
        .configure_mesh()
        .disable_mesh()
        .y_labels(5)
        .x_label_formatter(&time_label)
        .y_label_formatter(&|ms| format!("{ms:.0} ms"))
        .draw()?;
    let mut start_s = 0;
    for part in seconds.split(|second| second.succeeded == 0) {
        for (index, color) in [YELLOW, BLACK].into_iter().enumerate() {
            let values = part.iter().map(|second| [second.p99_us, second.p50_us][index].max(1_000) as f64 / 1e3);
            chart.draw_series(LineSeries::new(steps(start_s, values), color))?;
        }
        start_s += part.len() + 1;
    }
    Ok(())
}

fn time_label(seconds: &f64) -> String {
    format!("{} s", (seconds * 10.0).round() / 10.0)
}

/// Renders operations as horizontal bars over time, one per row. Overlapping operations may have taken effect in either
/// order.
pub(super) fn operations(events: &[Event], witnesses: &[usize]) -> String {
    let charted: Vec<(usize, &Event)> =
        witnesses.iter().take(OPERATIONS_MAX).filter_map(|index| Some((*index, events.get(*index)?))).collect();
    let Some(start) = charted.iter().map(|(_, event)| event.started_us).min() else { return String::new() };
    let x = |at_us: u64| at_us.saturating_sub(start) as f64;
    let end = charted.iter().map(|(_, event)| x(event.ended_us.unwrap_or(event.started_us))).fold(1.0, f64::max);
    render("operations", OPERATION_HEIGHT * charted.len() as u32 + 2 * PLOT_MARGIN, |area| {
        let mut chart =
            ChartBuilder::on(area).margin(PLOT_MARGIN).build_cartesian_2d(0.0..end, charted.len() as f64..0.0)?;
        for (row, (index, event)) in (0..).map(f64::from).zip(&charted) {
            let (from, to) = visible(x(event.started_us), event.ended_us.map_or(end, x), end);
            let color = if event.answer().is_some() { GREEN } else { RED };
            chart.draw_series([Rectangle::new([(from, row), (to, row + 0.33)], color.filled())])?;
            let text = format!("#{index} client {}: {}", event.client, history::operation(event));
            chart.draw_series([Text::new(text, (0.0, row + 0.45), FONT)])?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{record::Observation, report::html, verdict::tests::valid_run};

    #[test]
    fn latency_equal_to_the_highest_axis_label_is_drawn_at_the_top_of_the_chart() {
        // A p99 of 1 ms is drawn at the bottom of the plot, and a p99 equal to the highest axis label at the top.
        for (p99_us, top_label, y) in [(1_000, "10 ms", 125), (10_000, "10 ms", 10), (100_000, "100 ms", 10)] {
            let second = Second { succeeded: 1, p50_us: 1_000, p99_us, ..Second::default() };
            let svg = render("latency", PLOT_HEIGHT, |area| latencies(area, &[second], 1.0));
            assert!(svg.lines().any(|line| line == top_label), "{svg}");
            assert!(svg.lines().any(|line| line.contains("--warning") && line.contains(&format!(",{y} "))), "{svg}");
        }
    }

    #[test]
    fn timeline_of_an_hour_shows_a_short_fault_and_has_only_the_colours_of_the_page() {
        let svg = timeline(&valid_run(), &vec![Second { succeeded: 1, ..Second::default() }; 3_600]);
        assert!(svg.contains("fill=\"var(--bad)\"") && !svg.contains("width=\"0\"") && !svg.contains("\"#"), "{svg}");
    }

    #[test]
    fn faults_and_leader_changes_are_described_below_the_timeline_which_has_no_tooltips() {
        let seen = Observation { leader_changes: vec!["node 3 leads".to_owned()], ..Observation::default() };
        let page = html(&RunRecord { observations: vec![seen], ..valid_run() }, "report.html".as_ref());
        let (_, below) = page.split_once("</svg>").expect("the page has a chart");
        assert!(below.contains("kill -9 of node 2") && below.contains("0 s: node 3 leads"), "{below}");
    }
}
