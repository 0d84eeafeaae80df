"""A short run of `make regions`."""

import subprocess
import sys
from xml.etree import ElementTree

import pytest

from counts import ROOT


@pytest.mark.slow
@pytest.mark.serial
def test_regions_experiment_converges_and_writes_report(tmp_path):
    page = tmp_path / "regions.html"
    command = [sys.executable, ROOT / "examples/regions/run.py", "--seconds", "7", "--cut", "2", "--out", page]
    done = subprocess.run(command, capture_output=True, text=True, timeout=240)
    assert done.returncode == 0, done.stderr
    assert "Both regions are equal." in done.stdout

    drawn = {path.get("id"): path.get("d") for path in ElementTree.parse(page).iter("path") if path.get("id")}
    charts, regions = ("lag", "backlog", "writes", "conflicts"), ("us-east-1", "eu-west-1")
    assert drawn.keys() == {f"{chart}-{region}" for chart in charts for region in regions}
    assert all(curve.count("L") >= 3 for curve in drawn.values())
