"""Keeps non-standard terms out of the code, its file names and the documents.

Each entry maps a term that the project once used to the standard term. A line that must contain such a term, for
example a name that is stored on disk or sent to older nodes, is marked with `vocabulary: allow`.
"""

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
ALLOW = "vocabulary: allow"

# Words that may appear nowhere: not in identifiers, file names, comments, messages or documents.
WORDS = {
    "doors?": "partition client",
    "strangers?": "unauthenticated connection",
    "births?|born": "start timestamp",
    "lend|lends|lending|lent|loans?": "grant",
    "signposts?": "remote region",
    "mistrust": "handshake error",
    "anew": "again, restart",
    "keepers?": "allocator, supervisor",
    "founder|founding": "bootstrap node",
    "grains": "nano-units",
    "unfit": "index key violation",
    "fates?": "outcome",
    "troubles?": "fault, error",
    "lateness": "lag",
    "abroad": "replication status",
    "mend|mends|mended": "fix, repair, heal",
    "judge|judges|judged|judging|judgement": "checker, check result",
    "story|stories": "fixture, scenario",
    "dice": "rng",
    "weather": "network conditions",
    "hunt": "mutant test",
    "aftermath": "final checks",
    "surroundings": "context",
    "patience": "timeout",
    "unrest": "pending work",
    "deeds?": "action",
    "mishaps?": "fault",
    "ruler": "calibration",
    "drills?": "test restore",
    "rescue": "recovery",
    "asleep|dormant": "quiescent",
}

# Ordinary English words that must not be part of an identifier or a file name.
NAME_WORDS = {
    "tell|tells|told|telling|said|says|heard": "notify, report, send, receive",
    "news": "invalidation, event",
    "questions?|asking": "request",
    "conversation": "watch stream",
    # "Nearest neighbour" is the standard term in vector search, so only the plural on its own is rejected.
    "(?<!nearest )neighbours": "local discovery, remote region",
    "meet|meeting": "handshake",
    "believed": "trusted",
    "(?<!javascript )promise": "consistency level",
    "tend": "maintenance",
    "carrier": "index writer",
    "stretch|stretches": "range",
    "fullest": "maximum",
    "dismissed": "evicted",
    "figures": "stats",
    "wanted": "options, expected",
    "shown": "view",
    "played": "scenario result",
}

# Type names that do not say what the type holds.
TYPES = re.compile(
    r"\b(?:struct|enum|trait|type|class) (Asked|Came|Cargo|Elsewhere|Hiding|Instead|Landing|Met|Mortal|Narrowing|Place"
    r"|Reach|Remains|Sight|Sparing|Standing|Substitutes|Way)\b"
)
NOT_CODE = {
    ".rs": re.compile(r"""//[^\n]*|b?r(#*)".*?"\1|b?"(?:\\.|[^"\\])*"|'(?:\\[^']+|[^\\'])'""", re.DOTALL),
    ".proto": re.compile(r'//[^\n]*|"[^"\n]*"'),
    ".py": re.compile(r'''#[^\n]*|""".*?"""|\'\'\'.*?\'\'\'|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*\'''', re.DOTALL),
}
TEXT_SUFFIXES = {"", ".md", ".proto", ".py", ".rs", ".sh", ".toml", ".ts", ".tsx", ".yaml", ".yml"}
# Recorded data, and text that comes from AWS.
EXCLUDED = re.compile(r"^(tests/data|fuzz/corpus)/|/generated[/.]|/reserved\.rs$|^LICENSE|test_vocabulary\.py$")


def find(terms, text):
    """Yields (line number, word, standard term) for each term in `text`. Splits snake_case and CamelCase into words."""
    words = re.sub(r"(?<=[a-z0-9])(?=[A-Z])|_", " ", text).lower()
    for found in re.finditer(rf"\b(?:{'|'.join(terms)})\b", words):
        standard = next(standard for term, standard in terms.items() if re.fullmatch(term, found[0]))
        yield words.count("\n", 0, found.start()) + 1, found[0], standard


def violations(name, text):
    """Returns a message for each non-standard term in a file's name or text."""
    found = [*find(WORDS, text)]
    if not_code := NOT_CODE.get(Path(name).suffix):
        code = not_code.sub(lambda match: "\n" * match[0].count("\n"), text)
        found += find(NAME_WORDS, code)
        found += ((code.count("\n", 0, match.start()) + 1, match[1], "a noun") for match in TYPES.finditer(code))
    lines = text.split("\n")
    found = [hit for hit in found if ALLOW not in lines[hit[0] - 1]] + [*find(WORDS | NAME_WORDS, name)]
    return [f"{name}:{line}: replace `{word}` with: {standard}" for line, word, standard in found]


def project_files():
    listed = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard"], cwd=ROOT, text=True)
    for name in listed.splitlines():
        path = ROOT / name
        if path.suffix in TEXT_SUFFIXES and path.is_file() and not EXCLUDED.search(name):
            yield name, path.read_text()


def test_project_uses_only_standard_terms():
    found = [message for name, text in project_files() for message in violations(name, text)]
    assert not found, "\n".join(found)


def test_source_lines_stay_within_120_columns():
    too_long = [
        f"{name}:{number}"
        for name, text in project_files()
        if Path(name).suffix in NOT_CODE
        for number, line in enumerate(text.split("\n"), 1)
        if len(line) > 120 and "https://" not in line
    ]
    assert not too_long, "wrap these lines: " + " ".join(too_long)


@pytest.mark.parametrize(
    ("name", "text", "count"),
    [
        ("a.rs", "struct FakeDoor;", 1),
        ("a.rs", "const STRANGERS_MAX: u8 = 1;", 1),
        ("a.md", "The log is written anew.", 1),
        ("a.py", "def tell_leader(): ...", 1),
        ("weather/a.rs", "", 1),
        ("a.rs", "enum Place {}", 1),
        ("a.rs", "struct Neighbours;", 1),
        ("a.rs", "struct NearestNeighbours(Vec<Neighbour>);", 0),
        ("a.rs", "// The leader tells its followers.\nfn history() {}", 0),
        ("a.rs", f'const PATH: &str = "/Rescue"; // {ALLOW}', 0),
    ],
)
def test_vocabulary_check_flags_banned_terms_but_allows_ordinary_english(name, text, count):
    assert len(violations(name, text)) == count
