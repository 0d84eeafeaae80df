"""Checks that the endurance test notices what it is meant to notice, with made-up data. No server runs."""

import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

ROOT = Path(__file__).parents[2]
sys.path += [str(ROOT), str(ROOT / "tests")]

from endurance import checks, plot, samples  # noqa: E402
from endurance.load import Write, item_of  # noqa: E402


def series(quantity, value_on):
    return [samples.Sample(tenth / 10, quantity, samples.HOME, value_on(tenth / 10)) for tenth in range(400)]


@pytest.mark.parametrize(
    ("quantity", "value_on", "is_wrong"),
    [
        (samples.DISK, lambda day: 500 + 20 * day, True),
        (samples.DISK, lambda day: 500 + 40 * min(day, 15), False),
        (samples.ARCHIVE, lambda day: 300 + 100 * (day % 3), False),
        (samples.OPEN_FILES, lambda day: 80 + 4 * day, True),
        (samples.RATE, lambda day: 150 if day < 35 else 100, True),
        (samples.RATE, lambda day: 150, False),
    ],
)
def test_trend_is_wrong_only_if_a_resource_keeps_growing_or_the_rate_falls(quantity, value_on, is_wrong):
    assert [verdict for _, verdict in samples.trends(series(quantity, value_on), 40)] == [is_wrong]


def test_comparison_finds_lost_old_and_revived_items_but_allows_expiry():
    writes = {key: Write(number, None) for number, key in enumerate(["intact", "lost", "old"])}
    writes |= {"expired": Write(7, 100), "expired early": Write(8, 101)}
    items = [item_of("intact", writes["intact"]), item_of("old", Write(9, None)), item_of("revived", Write(5, None))]
    assert checks.differences(writes, items, at=100) == ["revived", "lost", "old", "expired early"]


def test_plot_has_a_panel_for_each_quantity_even_without_samples(tmp_path):
    plot.draw(tmp_path / "plot.svg", "title", series(samples.DISK, lambda day: day), [(1, "kill")])
    texts = ElementTree.parse(tmp_path / "plot.svg").getroot().itertext()
    assert set(samples.QUANTITIES) <= {text.strip() for text in texts}
