"""Draws time series as SVG charts. A chart scales to the page width, but its text keeps the page's font size."""

import math
from dataclasses import dataclass, field
from html import escape

# Curves are drawn in a square of this size, which the browser stretches.
SIZE = 1_000


@dataclass
class Curve:
    """The data series of one region. `region` is also the name of a CSS class of the page."""

    region: str
    points: list
    dots: list = field(default_factory=list)


@dataclass
class Chart:
    name: str
    title: str
    explanation: str
    curves: list


def count_scale(values):
    """A linear scale from zero to a round number.

    Returns a function that maps a value to a position between 0 and 1, and the ticks as (value, label).
    """
    step = 10 ** math.floor(math.log10(max(4, *values)))
    top = next(step * factor for factor in (1, 2, 4, 6, 8, 10) if step * factor >= max(4, *values))
    return lambda value: value / top, [(mark, f"{mark:,.0f}") for mark in (0, top / 2, top)]


def time_scale(values):
    """A logarithmic scale that starts at 1 ms, because lags span several orders of magnitude."""
    least, most = 0.001, 1.1 * max([1, *values])
    marks = {0.001: "1 ms", 0.01: "10 ms", 0.1: "100 ms", 1: "1 s", 10: "10 s", 100: "100 s", 1_000: "1,000 s"}
    return lambda value: math.log(max(value, least) / least) / math.log(most / least), [
        mark for mark in marks.items() if mark[0] <= most
    ]


def path(points, position, seconds, joint):
    return "".join(
        f"{joint if number else 'M'}{SIZE * at / seconds:.0f} "
        f"{SIZE * (1 - position(value)):.0f}{'h0' if joint == 'M' else ''}"
        for number, (at, value) in enumerate(points)
    )


def draw(chart, scale, seconds, spans):
    """Returns the chart as HTML. `spans` are the shaded time ranges, as (start, end, label, CSS class)."""
    position, marks = scale([value for curve in chart.curves for _, value in curve.points + curve.dots])
    shades = "".join(
        f'<rect class="{kind}" x="{100 * begin / seconds:.2f}%" '
        f'width="{100 * (end - begin) / seconds:.2f}%" height="164"/>'
        f'<text class="span" x="{50 * (begin + end) / seconds:.2f}%" y="14">{escape(name)}</text>'
        for begin, end, name, kind in spans
    )
    lines = "".join(
        f'<line x2="100%" y1="{y:.2f}%" y2="{y:.2f}%"/>' for y in (100 * (1 - position(mark)) for mark, _ in marks)
    )
    texts = "".join(
        f'<text class="mark" x="-8" y="{100 * (1 - position(mark)):.2f}%" dy="4">{text}</text>' for mark, text in marks
    )
    dots = "".join(
        f'<path class="dots {curve.region}" d="{path(curve.dots, position, seconds, "M")}"/>'
        for curve in chart.curves
        if curve.dots
    )
    curves = "".join(
        f'<path id="{chart.name}-{curve.region}" class="curve {curve.region}" '
        f'd="{path(curve.points, position, seconds, "L")}"/>'
        for curve in chart.curves
    )
    step = next(step for step in (1, 2, 5, 10, 30, 60, 300, 600) if seconds / step <= 7 or step == 600)
    times = "".join(
        f'<text class="time" x="{100 * at / seconds:.2f}%" y="180">{at} s</text>'
        for at in range(step, int(0.97 * seconds), step)
    )
    return f"""<figure>
<h2>{escape(chart.title)}</h2>
<p>{escape(chart.explanation)}</p>
<svg class="chart" role="img" aria-label="{escape(chart.title)}">{shades}
<svg y="24" height="140" width="100%">{lines}
<svg viewBox="0 0 {SIZE} {SIZE}" preserveAspectRatio="none" width="100%" height="100%">{dots}{curves}</svg>{texts}</svg>
{times}</svg>
</figure>"""
