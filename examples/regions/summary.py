"""Summary statistics of the experiment."""

from dataclasses import dataclass
from statistics import median, quantiles


@dataclass
class Timeline:
    """When the link is slow and when it is cut, each as (start, end) in seconds since the traffic started."""

    seconds: float
    delay_ms: int
    slow: tuple
    cut: tuple

    @classmethod
    def of(cls, seconds, cut_seconds, delay_ms):
        connected = seconds - cut_seconds
        cut_from = 0.7 * connected
        return cls(seconds, delay_ms, (0.2 * connected, 0.55 * connected), (cut_from, cut_from + cut_seconds))


def seconds(value):
    # A no-break space keeps the number and its unit on one line.
    return f"{value:.1f}\N{NO-BREAK SPACE}s" if value >= 0.95 else f"{1_000 * value:.0f}\N{NO-BREAK SPACE}ms"


def lag(deliveries):
    lags = [read - written for written, read in deliveries]
    if len(lags) < 2:
        return "too few items"
    return f"{seconds(median(lags))}, {seconds(quantiles(lags, n=100, method='inclusive')[-1])}"


def summarize(regions, timeline, findings, is_good):
    """Returns the verdict as (headline, sentence), and the statistics as (name, value) rows."""
    all_deliveries = [one for traffic in regions for one in traffic.deliveries]
    # The time by which all writes from before the link was restored had been replicated.
    caught_up = max([timeline.cut[1], *(read for written, read in all_deliveries if written < timeline.cut[1])])
    slow = [one for one in all_deliveries if timeline.slow[0] <= one[0] and one[1] <= timeline.slow[1]]
    disturbed = (timeline.slow, (timeline.cut[0], caught_up))
    fast = [one for one in all_deliveries if all(one[1] < begin or end < one[0] for begin, end in disturbed)]
    rows = [
        ("Lag: median, 99th percentile", lag(fast)),
        (f"Lag with {timeline.delay_ms} ms added each way", lag(slow)),
        ("Orders", f"{findings['orders']:,}"),
        ("Conflicts reported by the nodes", f"{sum(traffic.samples[-1][2] for traffic in regions):,.0f}"),
        ("Items compared", f"{findings['items']:,}"),
    ]
    if is_good:
        delay = seconds(caught_up - timeline.cut[1])
        return ("Both regions are equal.", f"After the link was restored, both caught up within {delay}."), rows
    rows += [
        ("Acknowledged writes lost", f"{findings['lost']:,}"),
        ("Incorrect accounts", f"{findings['wrong_accounts']:,}"),
    ]
    return ("The regions do not hold the expected data.", "It was still wrong a minute after the last write."), rows
