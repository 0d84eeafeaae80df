"""Draws the samples of a run, with its faults."""

from matplotlib import style
from matplotlib.figure import Figure
from matplotlib.ticker import LogLocator

from bench.svg import STYLE

from .samples import AWAY, FIRST_NODE, HOME, LATENCY, QUANTITIES

COLOURS = {HOME: "#0969da", FIRST_NODE: "#8250df", AWAY: "#1a7f37"}
FAULT_COLOURS = {"kill": "#afb8c1", "replacement": "#cf222e", "bit flip": "#bf8700"}


def draw(path, title, samples, events):
    """Writes an SVG file with one panel for each quantity. `events` are (day, kind of fault)."""
    with style.context(["default", STYLE, {"axes.grid.axis": "y"}]):
        figure = Figure((10, 10), layout="constrained")
        figure.suptitle(title, fontweight="bold")
        legend = {}
        for axes, quantity in zip(figure.subplots(len(QUANTITIES) // 2, 2, sharex=True).flat, QUANTITIES):
            for day, kind in events:
                legend[kind] = axes.axvline(day, color=FAULT_COLOURS[kind], linewidth=0.8, linestyle=":")
            for source, colour in COLOURS.items():
                if points := [(one.day, one.value) for one in samples if one[1:3] == (quantity, source)]:
                    (legend[source],) = axes.plot(*zip(*points), color=colour, linewidth=1.2)
            axes.set_title(quantity)
            if quantity == LATENCY:
                axes.set(yscale="log")
                axes.yaxis.set_major_locator(LogLocator(subs=(1, 2, 5)))
            else:
                axes.set_ylim(bottom=0)
            axes.yaxis.set_major_formatter("{x:,g}")
            axes.yaxis.set_minor_formatter("")
            if axes.get_subplotspec().is_last_row():
                axes.set_xlabel("Day")
        figure.legend(legend.values(), legend.keys(), loc="outside lower center", ncols=len(legend), frameon=False)
        figure.savefig(path, metadata={"Title": title, "Date": None})
