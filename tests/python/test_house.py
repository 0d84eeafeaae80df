"""The code stays as it is meant to be: crates use each other as the map says, and nothing grows without end."""

import re
import tomllib

import counts
import pytest

# What is larger than its budget since before there was one. Each may shrink, and is taken off when it is within.
LARGER = {
    "node/core/api/src/error_table.rs: from": 121,
    "node/core/api/src/fuzz.rs: parse_any": 94,
    "node/core/catalog: Catalog": 87,
    "node/core/expression: Parser": 44,
    "node/core/partiql: Parser": 55,
    "node/core/trigger: Batches": 44,
    "node/edge/cluster: Node": 42,
    "node/edge/gateway: OperationHandler": 78,
    "node/edge/invocation: Functions": 47,
    "node/server/src/assembly.rs: start": 115,
    "node/simulation/src/wire.rs: request": 82,
}


@pytest.mark.parametrize(
    ("count", "most"),
    [
        (counts.lines_of_files, 500),
        (counts.lines_of_functions, 70),
        (counts.functions_of_types, 40),
    ],
    ids=lambda of: getattr(of, "__name__", None),
)
def test_nothing_outgrows_its_budget(count, most):
    measured = count()
    too_large = {name: number for name, number in measured.items() if number > LARGER.get(name, most)}
    assert not too_large, f"more than {most}: divide it. `make counts` shows the largest"
    within = [name for name in LARGER if name in measured and measured[name] <= most]
    assert not within, "take them off the list"


def chains():
    """The lines `a, b <- c` of the map, as lists of groups."""
    text = (counts.ROOT / "docs" / "architecture.md").read_text()
    parts = (part for line in text.splitlines() if line.startswith("    ") for part in re.split(r"\s{2,}", line))
    return [[group.split(", ") for group in part.split(" <- ")] for part in parts if re.search(r"\w <- \w", part)]


def test_crates_use_each_other_as_the_map_says():
    may_use = {}
    for chain in chains():
        for before, group in zip(chain, chain[1:], strict=False):
            for crate in group:
                may_use.setdefault(crate, set()).update(before)
    assert "partition" in may_use["api"]

    def reaches(crate):
        direct = may_use.get(crate, set())
        return direct.union(*(reaches(other) for other in direct))

    rooms = {path.parent.name: path for path in (counts.ROOT / "node").glob("**/Cargo.toml")}
    core = {name for name, path in rooms.items() if path.parts[-3] == "core"}
    for name in set(may_use) | core:
        manifest = tomllib.loads(rooms[name].read_text())
        used = {crate.removeprefix("stator-") for crate in manifest.get("dependencies", {}) if crate.startswith("stator-")}
        # Every crate may make mistakes on purpose, and all outside of core may use all of it.
        allowed = reaches(name) | {"mutants"} | (core if name not in core else set())
        unexpected = (used & set(rooms)) - allowed
        assert not unexpected, f"{name} uses {unexpected}, which docs/architecture.md does not show"
