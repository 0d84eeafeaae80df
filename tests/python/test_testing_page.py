"""The table in docs/design/testing.md has every pair of features, and names only tests that exist."""

import itertools
import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
FEATURES = ["TTL", "transactions", "indexes", "streams", "triggers", "regions", "cache", "backups", "policies"]


def rows():
    """Returns the table's rows as (feature, feature, tests or reason)."""
    return re.findall(r"^\| (\w+) \+ (\w+) \| (.*) \|$", (ROOT / "docs/design/testing.md").read_text(), re.MULTILINE)


def names_in(files, pattern):
    return {name for path in ROOT.glob(files) for name in re.findall(pattern, path.read_text(), re.MULTILINE)}


def test_feature_pair_table_lists_each_pair_once_with_test_or_reason():
    assert [(first, second) for first, second, _ in rows()] == list(itertools.combinations(FEATURES, 2))
    for first, second, cell in rows():
        assert re.fullmatch(r"`[\w-]+`(, `[\w-]+`)*|No interaction: .+", cell), f"{first} + {second}"


def test_feature_pair_table_names_only_existing_tests():
    python = names_in("tests/**/test_*.py", r"^def (test_\w+)\(")
    rust = names_in("node/**/*.rs", r"#\[test\]\s+fn (\w+)\(")
    scenarios = names_in("node/simulation/src/scenarios/**/*.rs", r'^ +[A-Z_]+ = "([\w-]+)",')
    named = {name for _, _, cell in rows() for name in re.findall(r"`([^`]+)`", cell)}
    assert named and named - python - rust - scenarios == set()
