"""Checks that docs/design/architecture.md lists the directory of every crate under node/."""

from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
CRATES = sorted(manifest.parent.relative_to(ROOT) for manifest in (ROOT / "node").glob("**/Cargo.toml"))


def test_list_of_crates_to_document_includes_the_partition_crate():
    assert Path("node/core/partition") in CRATES


@pytest.mark.parametrize("crate", CRATES, ids=str)
def test_architecture_page_lists_the_crate(crate):
    page = (ROOT / "docs/design/architecture.md").read_text()
    if crate.parts[1] != "services":
        assert f"`{crate}/`" in page
        return
    (row,) = (line for line in page.splitlines() if line.startswith(f"| `{crate.parent}/`"))
    assert crate.name in ("model", "service") or f"`{crate.name}`" in row
