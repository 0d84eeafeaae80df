//! Draws the plots that compare the runs. Each is a complete SVG file with a white background, so that it can also be
//! used outside the report.

use super::{
    measure::{Kind, LOST_INSERTS, LOST_UPDATES, Measured, Series, WITHOUT_SERVICE},
    output::{Line, lines, number},
};
use crate::report::chart::{Area, DrawResult};
use plotters::{
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};
use stator_experiment::RUNS_MAX;
use std::io;

const WIDTH: i32 = 820;
const MARGIN: i32 = 16;
/// The height of the title and the legend.
const HEADER: i32 = 60;
const PLOT_HEIGHT: i32 = 210;
const FAULT_HEIGHT: i32 = 18;
const AXIS_WIDTH: i32 = 56;
const BAR_HEIGHT: i32 = 16;
const BAR_GAP: i32 = 12;
/// Enough for a character of the font, which is not known when drawing.
const CHARACTER_WIDTH: i32 = 8;
const LABEL_CHARACTERS_MAX: usize = 40;
/// From Okabe and Ito's palette for colour-blind readers.
const COLORS: [RGBColor; RUNS_MAX] = [
    RGBColor(0, 114, 178),
    RGBColor(213, 94, 0),
    RGBColor(0, 158, 115),
    RGBColor(204, 121, 167),
    RGBColor(230, 159, 0),
    RGBColor(86, 180, 233),
];
const INK: RGBColor = RGBColor(40, 44, 50);

/// Returns the file name of each plot, with its SVG if it has data.
pub fn all(varied: Option<&str>, runs: &[Measured]) -> io::Result<Vec<(&'static str, Option<String>)>> {
    let canvas = Canvas { varied, runs };
    let (summary, mut plots) = (lines(runs), Vec::new());
    let bars: [(_, _, Vec<String>); 3] = [
        ("latency", "Latency: p50 (ms)", Kind::ALL.map(Kind::median).to_vec()),
        ("without-service", WITHOUT_SERVICE, vec![WITHOUT_SERVICE.to_owned()]),
        (
            "lost-writes",
            "Acknowledged writes that are missing at the end",
            [LOST_INSERTS, LOST_UPDATES].map(Into::into).to_vec(),
        ),
    ];
    for (name, title, measures) in bars {
        let is_split = |line: &Line| summary.iter().any(|other| other.measure == line.measure && other.site.is_some());
        let chosen = summary.iter().filter(|line| measures.contains(&line.measure));
        let chosen: Vec<&Line> = chosen.filter(|line| line.site.is_some() || !is_split(line)).collect();
        let height = chosen.len() as i32 * (runs.len() as i32 * BAR_HEIGHT + BAR_GAP);
        let render = || canvas.render(title, height, |area| draw_bars(area, &chosen));
        plots.push((name, (!chosen.is_empty()).then(render).transpose()?));
    }
    let height = PLOT_HEIGHT + FAULT_HEIGHT * fault_rows(&runs[0].faults).iter().max().map_or(0, |row| row + 1);
    for series in &runs[0].series {
        let of_all_runs = runs.iter().flat_map(|run| &run.series).filter(|other| other.name == series.name);
        let has_data = of_all_runs.flat_map(|other| &other.values).any(Option::is_some);
        let render = || canvas.render(series.title, height, |area| draw_lines(area, runs, series));
        plots.push((series.name, has_data.then(render).transpose()?));
    }
    Ok(plots)
}

fn font(size: u32, anchor: HPos) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&INK).pos(Pos::new(anchor, VPos::Center))
}

fn shortened(text: &str) -> String {
    let cut = text.char_indices().nth(LABEL_CHARACTERS_MAX);
    cut.map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

fn text_width(text: &str) -> i32 {
    CHARACTER_WIDTH * text.chars().count() as i32
}

struct Canvas<'a> {
    varied: Option<&'a str>,
    runs: &'a [Measured],
}

impl Canvas<'_> {
    /// Draws the title and the legend, and lets `draw` fill an area of `height` below them.
    fn render(&self, title: &str, height: i32, draw: impl FnOnce(&Area<'_>) -> DrawResult) -> io::Result<String> {
        let (mut svg, size) = (String::new(), (WIDTH as u32, (HEADER + height + MARGIN / 2) as u32));
        let draw_all = |area: Area<'_>| {
            area.fill(&WHITE)?;
            area.draw_text(title, &font(20, HPos::Left), (MARGIN, 18))?;
            self.draw_legend(&area)?;
            draw(&area.margin(HEADER, MARGIN / 2, MARGIN, MARGIN))
        };
        draw_all(SVGBackend::with_string(&mut svg, size).into_drawing_area()).map_err(io::Error::other)?;
        Ok(svg)
    }

    fn draw_legend(&self, area: &Area<'_>) -> DrawResult {
        let Some(varied) = self.varied else { return Ok(()) };
        area.draw_text(&format!("{varied}:"), &font(16, HPos::Left), (MARGIN, 42))?;
        let mut x = MARGIN + text_width(varied) + 10;
        for (run, color) in self.runs.iter().zip(COLORS) {
            let label = shortened(&run.label);
            area.draw(&Rectangle::new([(x, 37), (x + 16, 47)], color.filled()))?;
            area.draw_text(&label, &font(16, HPos::Left), (x + 22, 42))?;
            x += text_width(&label) + 38;
        }
        Ok(())
    }
}

/// Draws a group for each line of the summary, with a bar for each run.
fn draw_bars(area: &Area<'_>, lines: &[&Line]) -> DrawResult {
    let label = |line: &Line| match (line.measure.split_once(':'), &line.site) {
        (Some((kind, _)), Some(site)) => format!("{kind} in {site}"),
        (Some((kind, _)), None) => kind.to_owned(),
        (None, site) => site.as_ref().unwrap_or(&line.measure).clone(),
    };
    let left = lines.iter().map(|line| text_width(&label(line))).max().unwrap_or(0) + 12;
    let most = lines.iter().flat_map(|line| line.values.iter().flatten().copied()).fold(f64::MIN_POSITIVE, f64::max);
    let (width, mut y) = (f64::from(WIDTH - 2 * MARGIN - left - AXIS_WIDTH), 0);
    for line in lines {
        let middle = y + BAR_HEIGHT * line.values.len() as i32 / 2;
        area.draw_text(&label(line), &font(16, HPos::Right), (left - 10, middle))?;
        for (value, color) in line.values.iter().zip(COLORS) {
            if let Some(value) = *value {
                let right = left + 2 + (value / most * width) as i32;
                area.draw(&Rectangle::new([(left, y + 1), (right, y + BAR_HEIGHT - 1)], color.filled()))?;
                area.draw_text(&number(value), &font(15, HPos::Left), (right + 6, y + BAR_HEIGHT / 2))?;
            }
            y += BAR_HEIGHT;
        }
        y += BAR_GAP;
    }
    Ok(())
}

/// Gives each fault the first row above the plot in which its label covers no other.
fn fault_rows(faults: &[(f64, f64, String)]) -> Vec<i32> {
    let end_s = faults.iter().map(|(_, to, _)| *to).fold(1.0, f64::max);
    let mut used_until: Vec<f64> = Vec::new();
    let row_of = |(from, to, text): &(f64, f64, String)| {
        let row = used_until.iter().position(|until| until <= from).unwrap_or(used_until.len());
        used_until.resize(used_until.len().max(row + 1), 0.0);
        used_until[row] = to.max(from + end_s * f64::from(text_width(&shortened(text))) / f64::from(WIDTH));
        row as i32
    };
    faults.iter().map(row_of).collect()
}

/// Draws one series of each run over time, below the faults of the first run.
fn draw_lines(area: &Area<'_>, runs: &[Measured], like: &Series) -> DrawResult {
    let scaled = |value: f64| if like.is_logarithmic { value.max(0.01).log10() } else { value };
    let of_run = |run: &Measured| {
        let values = run.series.iter().filter(|series| series.name == like.name).flat_map(|series| &series.values);
        values.map(|value| value.map(scaled)).collect()
    };
    let curves: Vec<Vec<Option<f64>>> = runs.iter().map(of_run).collect();
    let values = || curves.iter().flatten().flatten().copied();
    let (least, most) = (values().fold(f64::MAX, f64::min), values().fold(f64::MIN, f64::max));
    let (least, most) =
        if like.is_logarithmic { (least.floor(), most.floor() + 1.0) } else { (0.0, 1.05 * most.max(4.0)) };
    let end_s = curves.iter().map(Vec::len).max().unwrap_or(1) as f64;
    let top = area.dim_in_pixel().1 as i32 - PLOT_HEIGHT;
    let x = |seconds: f64| AXIS_WIDTH + (seconds / end_s * f64::from(WIDTH - 2 * MARGIN - AXIS_WIDTH)) as i32;
    for ((from, to, text), row) in runs[0].faults.iter().zip(fault_rows(&runs[0].faults)) {
        let y = row * FAULT_HEIGHT;
        area.draw(&Rectangle::new(
            [(x(*from), y), (x(*to).max(x(*from) + 2), top + PLOT_HEIGHT - 24)],
            INK.mix(0.08).filled(),
        ))?;
        let label = shortened(text);
        let left = (x(*from) + 3).min(WIDTH - 2 * MARGIN - text_width(&label) * 7 / 8);
        area.draw_text(&label, &font(14, HPos::Left), (left, y + FAULT_HEIGHT / 2))?;
    }
    let mut builder = ChartBuilder::on(area);
    let mut chart = builder
        .margin_top(top)
        .y_label_area_size(AXIS_WIDTH)
        .x_label_area_size(24)
        .build_cartesian_2d(0.0..end_s, least..most)?;
    let y_label = |value: &f64| match like.is_logarithmic {
        true if value.fract() == 0.0 => number(10_f64.powf(*value)),
        true => String::new(),
        false => number(*value),
    };
    chart
        .configure_mesh()
        .disable_x_mesh()
        .max_light_lines(0)
        .bold_line_style(INK.mix(0.12))
        .label_style(("sans-serif", 15).into_font().color(&INK))
        .y_labels(if like.is_logarithmic { (most - least) as usize + 1 } else { 6 })
        .x_label_formatter(&|seconds| format!("{} s", number(*seconds)))
        .y_label_formatter(&y_label)
        .draw()?;
    for (curve, color) in curves.iter().zip(COLORS) {
        let points: Vec<_> = (0..).zip(curve).map(|(at, value)| value.map(|y| (f64::from(at) + 0.5, y))).collect();
        for part in points.split(Option::is_none) {
            // A single point would not be visible as a line.
            let radius = if part.len() == 1 { 2 } else { 0 };
            let style = color.filled().stroke_width(2);
            chart.draw_series(LineSeries::new(part.iter().flatten().copied(), style).point_size(radius))?;
        }
    }
    Ok(())
}
