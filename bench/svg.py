"""Draws line charts as SVG. The same input always gives the same bytes, so Git sees only real changes."""

import math
from dataclasses import dataclass
from xml.sax.saxutils import escape

PANEL_WIDTH, HEIGHT = 420, 360
LEFT, RIGHT, TOP, BOTTOM = 62, 22, 84, 52
TEXT_COLOUR, GRID_COLOUR = "#24292f", "#d8dee4"


@dataclass
class Series:
    """`points` are (x, y, lowest y, highest y), in ascending order of x."""

    name: str
    colour: str
    points: list


@dataclass
class Panel:
    title: str
    series: list


@dataclass
class Axis:
    """A linear axis starts at zero. A logarithmic axis needs positive values."""

    label: str
    is_logarithmic: bool = False

    def ticks(self, values):
        """Returns at least two round numbers. The first and the last enclose the values."""
        low, high = min(values), max(values) or 1
        if self.is_logarithmic:
            exponents = range(math.floor(math.log10(low)) - 1, math.ceil(math.log10(high)) + 2)
            ticks = [digit * 10.0**exponent for exponent in exponents for digit in (1, 2, 5)]
            first = max(tick for tick in ticks if tick <= low)
            last = min(tick for tick in ticks if tick >= high and tick > first)
            return [tick for tick in ticks if first <= tick <= last]
        power = 10.0 ** math.floor(math.log10(high / 5))
        step = next(digit * power for digit in (1, 2, 5, 10) if digit * power * 6 >= high)
        return [step * number for number in range(math.ceil(high / step) + 1)]

    def scale(self, ticks, start, end):
        """Returns a function from a value to its pixel between `start` and `end`."""
        transform = math.log10 if self.is_logarithmic else float
        low, high = transform(ticks[0]), transform(ticks[-1])
        return lambda value: round(start + (transform(value) - low) / (high - low) * (end - start), 1)


def chart(title, x_axis, y_axis, panels):
    """Returns the panels side by side, with one legend. The white background keeps it legible on dark pages."""
    width = PANEL_WIDTH * len(panels)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{HEIGHT}" viewBox="0 0 {width} {HEIGHT}" '
        f'font-family="sans-serif" font-size="12" fill="{TEXT_COLOUR}">',
        f"<title>{escape(title)}</title>",
        f'<rect width="{width}" height="{HEIGHT}" fill="white"/>',
        _text(LEFT, 24, title, "start", 'font-size="15" font-weight="bold"'),
    ]
    legend = {series.name: series.colour for panel in panels for series in panel.series}
    for number, (name, colour) in enumerate(legend.items()):
        x = LEFT + 190 * number
        parts += [_line(x, 44, x + 20, 44, colour, 3), _text(x + 26, 48, name, "start")]
    for number, panel in enumerate(panels):
        parts += [f'<g transform="translate({PANEL_WIDTH * number})">', *_panel(panel, x_axis, y_axis), "</g>"]
    return "\n".join([*parts, "</svg>\n"])


def _panel(panel, x_axis, y_axis):
    left, right, top, bottom = LEFT, PANEL_WIDTH - RIGHT, TOP, HEIGHT - BOTTOM
    middle = (left + right) / 2
    yield _text(middle, top - 10, panel.title, more='font-weight="bold"')
    points = [point for series in panel.series for point in series.points]
    if not points:
        yield _text(middle, HEIGHT / 2, "no valid measurement")
        return
    x_ticks = x_axis.ticks([point[0] for point in points])
    y_ticks = y_axis.ticks([y for point in points for y in point[1:]])
    x_of, y_of = x_axis.scale(x_ticks, left, right), y_axis.scale(y_ticks, bottom, top)
    for tick in x_ticks:
        yield _line(x_of(tick), top, x_of(tick), bottom, GRID_COLOUR)
        yield _text(x_of(tick), bottom + 16, f"{tick:,g}")
    for tick in y_ticks:
        yield _line(left, y_of(tick), right, y_of(tick), GRID_COLOUR)
        yield _text(left - 6, round(y_of(tick) + 4, 1), f"{tick:,g}", "end")
    yield _text(middle, bottom + 38, x_axis.label)
    yield _text(-(top + bottom) / 2, 16, y_axis.label, more='transform="rotate(-90)"')
    for series in panel.series:
        path = " ".join(f"{x_of(x)},{y_of(y)}" for x, y, _, _ in series.points)
        yield f'<polyline points="{path}" fill="none" stroke="{series.colour}" stroke-width="2"/>'
        for x, y, low, high in series.points:
            yield _line(x_of(x), y_of(low), x_of(x), y_of(high), series.colour)
            yield f'<circle cx="{x_of(x)}" cy="{y_of(y)}" r="3" fill="{series.colour}"/>'


def _line(x1, y1, x2, y2, colour, width=1):
    return f'<line x1="{x1}" y1="{y1}" x2="{x2}" y2="{y2}" stroke="{colour}" stroke-width="{width}"/>'


def _text(x, y, text, anchor="middle", more=""):
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" {more}>{escape(text)}</text>'
