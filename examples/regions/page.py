"""Renders the results as a self-contained HTML page that needs no network access and no scripts."""

from html import escape
from itertools import pairwise
from statistics import mean, median

from chart import Chart, Curve, count_scale, draw, time_scale

STYLE = """
:root { color-scheme: light dark; --page: #fcfcfb; --ink: #1c1c1a; --soft: #62615c; --line: #e3e2dd; --slow: #f1efe6;
  --cut: #e2dfd6; --first: #2a78d6; --second: #e0602b; --good: #0a7d33; --bad: #c62f2f; }
@media (prefers-color-scheme: dark) { :root { --page: #191918; --ink: #f3f2ee; --soft: #a9a8a1; --line: #353531;
  --slow: #262622; --cut: #3a3934; --first: #4a94ea; --second: #ee7a45; --good: #4cc274; --bad: #f07070; } }
body { margin: 0 auto; max-width: 760px; padding: 24px 16px 48px; background: var(--page); color: var(--ink);
  font: 16px/1.45 system-ui, sans-serif; }
h1 { font-size: 26px; line-height: 1.2; margin: 0 0 8px; text-wrap: balance; }
h1.good::before { content: "✓ "; color: var(--good); }
h1.bad::before { content: "✗ "; color: var(--bad); }
h2 { font-size: 17px; margin: 0; }
p { margin: 0; color: var(--soft); }
figure { margin: 8px 0 24px; }
figure p { font-size: 14px; margin-bottom: 6px; }
.regions { position: sticky; top: 0; z-index: 1; background: var(--page); padding: 10px 0; display: flex; gap: 20px; }
.regions span::before { content: ""; display: inline-block; width: 18px; height: 4px; border-radius: 2px;
  margin-right: 7px; vertical-align: middle; background: var(--colour); }
.chart { display: block; width: calc(100% - 52px); height: 184px; margin-left: 52px; }
.chart, .chart svg { overflow: visible; }
.chart rect.slow { fill: var(--slow); }
.chart rect.cut { fill: var(--cut); }
.chart line { stroke: var(--line); }
.chart text { fill: var(--soft); font-size: 12px; }
.chart text.mark { text-anchor: end; }
.chart text.span { text-anchor: middle; fill: var(--ink); }
.chart text.time { text-anchor: middle; }
.chart path { fill: none; stroke: var(--colour); vector-effect: non-scaling-stroke; stroke-linejoin: round;
  stroke-linecap: round; }
.chart .curve { stroke-width: 2px; }
.chart .dots { stroke-width: 3px; opacity: 0.25; }
table { border-collapse: collapse; width: 100%; margin-top: 32px; font-variant-numeric: tabular-nums; }
th, td { text-align: left; font-weight: normal; padding: 7px 12px 7px 0; border-top: 1px solid var(--line);
  vertical-align: top; }
th { color: var(--soft); }
footer { margin-top: 24px; font-size: 14px; }
"""


def by_time(points, seconds_each, summary):
    """Groups points into time buckets and returns one point, computed by `summary`, for each non-empty bucket."""
    buckets = {}
    for at, value in points:
        buckets.setdefault(int(at / seconds_each), []).append(value)
    return [((bucket + 0.5) * seconds_each, summary(values)) for bucket, values in sorted(buckets.items())]


def rates(samples, seconds):
    """Returns the orders per second between consecutive samples."""
    return [
        (at, (orders - before[3]) / (at - before[0]))
        for before, (at, _, _, orders) in pairwise(samples)
        if at < int(seconds)
    ]


def charts(regions, seconds):
    lags = {traffic.name: [(written, read - written) for written, read in traffic.deliveries] for traffic in regions}
    lag = [Curve(name, by_time(points, 0.5, median), points) for name, points in lags.items()]
    backlog = [Curve(one.name, [(at, waiting) for at, waiting, *_ in one.samples]) for one in regions]
    writes = [Curve(one.name, by_time(rates(one.samples, seconds), 1, mean)) for one in regions]
    conflicts = [Curve(one.name, [(at, count) for at, _, count, _ in one.samples]) for one in regions]
    return [
        (Chart("lag", "Lag", "Time from a write until the item was read in the other region.", lag), time_scale),
        (Chart("backlog", "Backlog", "Changes not yet replicated, as reported by the nodes.", backlog), count_scale),
        (Chart("writes", "Orders per second", "Neither region waits for the other.", writes), count_scale),
        (
            Chart(
                "conflicts",
                "Conflicts so far",
                "Both regions wrote the same item concurrently. The last writer wins.",
                conflicts,
            ),
            count_scale,
        ),
    ]


def page(regions, timeline, is_good, verdict, rows):
    """Returns the HTML page. `verdict` is (headline, sentence), and `rows` are (name, value) pairs."""
    seconds = max(timeline.seconds, *(traffic.samples[-1][0] for traffic in regions))
    spans = [(*timeline.slow, f"+{timeline.delay_ms} ms", "slow"), (*timeline.cut, "cut", "cut")]
    colours = "".join(
        f".{one.name} {{ --colour: var(--{place}); }}\n"
        for one, place in zip(regions, ("first", "second"), strict=True)
    )
    names = "".join(f'<span class="{one.name}">{one.name}</span>' for one in regions)
    drawn = "\n".join(draw(chart, scale, seconds, spans) for chart, scale in charts(regions, seconds))
    table = "\n".join(f"<tr><th>{escape(name)}</th><td>{escape(value)}</td></tr>" for name, value in rows)
    return f"""<!DOCTYPE html>
<html lang="en">
<head>
<meta charset="utf-8"/>
<meta name="viewport" content="width=device-width, initial-scale=1"/>
<title>Two regions of Stator</title>
<style>{STYLE}{colours}</style>
</head>
<body>
<h1 class="{"good" if is_good else "bad"}">{escape(verdict[0])}</h1>
<p>Both regions kept writing to the same tables while the link between them was first slow and then cut.
{escape(verdict[1])}</p>
<div class="regions">{names}</div>
{drawn}
<table>
{table}
</table>
<footer><p>make regions DELAY={timeline.delay_ms} CUT={timeline.cut[1] - timeline.cut[0]:g}
SECONDS={timeline.seconds:g}</p></footer>
</body>
</html>
"""
