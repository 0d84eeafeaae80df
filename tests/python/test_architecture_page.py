"""Checks that docs/architecture.md lists the directory of every crate under node/."""

from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
CRATES = sorted(manifest.parent.relative_to(ROOT) for manifest in (ROOT / "node").glob("**/Cargo.toml"))


def test_crate_search_finds_a_known_crate():
    assert Path("node/core/partition") in CRATES


@pytest.mark.parametrize("crate", CRATES, ids=str)
def test_architecture_page_lists_the_crate(crate):
    assert f"`{crate}/`" in (ROOT / "docs" / "architecture.md").read_text()
