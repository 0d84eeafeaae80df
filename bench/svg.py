"""Draws line charts as SVG. The same input always gives the same bytes, so Git sees only real changes."""

import io
from dataclasses import dataclass

from matplotlib import style, ticker
from matplotlib.figure import Figure

# In inches. A single panel is wider, to make room for the legend.
PANEL_WIDTH, WIDTH_MIN, HEIGHT = 4.5, 6.5, 3.9
STYLE = {
    # Without a salt, the ids of elements are random.
    "svg.hashsalt": "stator",
    # Text stays text, instead of becoming outlines.
    "svg.fonttype": "none",
    "font.sans-serif": ["DejaVu Sans"],
    "font.size": 9,
    "axes.grid": True,
    "axes.spines.right": False,
    "axes.spines.top": False,
    "grid.color": "#d8dee4",
}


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


def chart(title, x_axis, y_axis, panels):
    """Returns the panels side by side, with one legend. The white background keeps it legible on dark pages."""
    with style.context(["default", STYLE]):
        figure = Figure((max(PANEL_WIDTH * len(panels), WIDTH_MIN), HEIGHT))
        # Ids are hashes of coordinates, so the margins are fixed instead of computed by a solver.
        figure.subplots_adjust(left=0.09, right=0.97, top=0.84, bottom=0.2, wspace=0.25)
        figure.suptitle(title, fontweight="bold")
        legend = {}
        for axes, panel in zip(figure.subplots(ncols=len(panels), squeeze=False).flat, panels):
            legend |= draw_panel(axes, panel, x_axis, y_axis)
        if legend:
            figure.legend(legend.values(), legend.keys(), loc="lower center", ncols=len(legend), frameon=False)
        text = io.StringIO()
        figure.savefig(text, format="svg", metadata={"Title": title, "Date": None})
    return "".join(f"{line.rstrip()}\n" for line in text.getvalue().splitlines())


def draw_panel(axes, panel, x_axis, y_axis):
    """Returns the line of each series that has points, by its name."""
    axes.set(title=panel.title, xlabel=x_axis.label, ylabel=y_axis.label)
    lines = {}
    for series in panel.series:
        if series.points:
            xs, ys, lows, highs = zip(*series.points)
            axes.vlines(xs, lows, highs, color=series.colour, linewidth=1)
            (lines[series.name],) = axes.plot(xs, ys, "o-", color=series.colour, markersize=4)
    if not lines:
        axes.set_axis_off()
        axes.text(0.5, 0.5, "no valid measurement", horizontalalignment="center")
        return lines
    for name, axis, drawn in [("x", x_axis, axes.xaxis), ("y", y_axis, axes.yaxis)]:
        low, high = drawn.get_data_interval()
        if axis.is_logarithmic:
            # The limits differ by a factor above 5, so at least two ticks lie between them.
            axes.set(**{f"{name}scale": "log", f"{name}lim": (low / 1.3, max(high * 1.3, low * 4))})
            drawn.set_major_locator(ticker.LogLocator(subs=(1, 2, 5)))
            drawn.set_minor_locator(ticker.NullLocator())
        else:
            axes.set(**{f"{name}lim": (0, high * 1.05 or 1)})
            drawn.set_major_locator(ticker.MaxNLocator(7, steps=(1, 2, 5, 10)))
        drawn.set_major_formatter("{x:,g}")
    return lines
