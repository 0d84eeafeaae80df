"""Checks that crate dependencies match docs/architecture.md, and that files, functions and types stay within size
limits.
"""

import re
import tomllib

import counts
import pytest

# Code that already exceeded its size limit when the limit was introduced. An entry must not grow, and must be removed
# once it is within the limit.
OVERSIZED = {
    "node/services/dynamodb/api/src/fuzz.rs: parse_any": 94,
    "node/core/catalog: Catalog": 87,
    "node/core/expression: Parser": 44,
    "node/services/dynamodb/partiql: Parser": 55,
    "node/services/lambda/trigger: Batches": 44,
    "node/engine/cluster: Node": 42,
    "node/gateway: OperationHandler": 78,
    "node/services/lambda/service: Functions": 47,
    "node/server/src/assembly.rs: start": 115,
    "node/simulation/src/wire.rs: request": 82,
}


@pytest.mark.parametrize(
    ("count", "limit"),
    [
        (counts.lines_of_files, 500),
        (counts.lines_of_functions, 70),
        (counts.functions_of_types, 40),
    ],
    ids=lambda of: getattr(of, "__name__", None),
)
def test_files_functions_and_types_stay_within_size_limits(count, limit):
    measured = count()
    too_large = {name: number for name, number in measured.items() if number > OVERSIZED.get(name, limit)}
    assert not too_large, f"over the limit of {limit}: split these. `make counts` lists the largest"
    within = [name for name in OVERSIZED if name in measured and measured[name] <= limit]
    assert not within, "these are now within the limit: remove them from OVERSIZED"


def chains():
    """Parses each dependency chain `a, b <- c` in docs/architecture.md into a list of crate groups."""
    text = (counts.ROOT / "docs" / "architecture.md").read_text()
    parts = (part for line in text.splitlines() if line.startswith("    ") for part in re.split(r"\s{2,}", line))
    return [[group.split(", ") for group in part.split(" <- ")] for part in parts if re.search(r"\w <- \w", part)]


def test_crate_dependencies_match_the_architecture_page():
    may_use = {}
    for chain in chains():
        for before, group in zip(chain, chain[1:], strict=False):
            for crate in group:
                may_use.setdefault(crate, set()).update(before)
    assert "partition" in may_use["api"]

    def transitive_dependencies(crate):
        direct = may_use.get(crate, set())
        return direct.union(*(transitive_dependencies(other) for other in direct))

    manifests = {path.parent.name: path for path in (counts.ROOT / "node").glob("**/Cargo.toml")}
    core = {name for name, path in manifests.items() if path.parts[-3] == "core"}
    for name in set(may_use) | core:
        manifest = tomllib.loads(manifests[name].read_text())
        used = {
            crate.removeprefix("stator-") for crate in manifest.get("dependencies", {}) if crate.startswith("stator-")
        }
        # Every crate may depend on `mutants`, and a crate outside core may depend on any core crate.
        allowed = transitive_dependencies(name) | {"mutants"} | (core if name not in core else set())
        unexpected = (used & set(manifests)) - allowed
        assert not unexpected, f"{name} uses {unexpected}, which docs/architecture.md does not show"
