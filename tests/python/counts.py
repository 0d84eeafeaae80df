"""Size statistics of the node's code. `make counts` prints the largest items; test_architecture.py enforces limits.

The parsing relies on rustfmt: an item's closing brace has the same indentation as its first line.
"""

import re
from collections import Counter
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Comments, string literals and character literals. Braces and keywords in them are not code.
NO_CODE = re.compile(
    r"""//[^\n]*|b?r(#*)".*?"\1|b?"(?:\\.|[^"\\])*"|'(?:\\[^']+|[^\\'])'""",
    re.DOTALL,
)
IMPL = re.compile(
    r"^(?:unsafe )?impl(?:<[^{]*?>)? (?:[^{]* for )?(?:dyn )?&?(?:\w+::)*(\w+)[^{]*\{\n(.*?)^\}",
    re.MULTILINE | re.DOTALL,
)
STRUCT = re.compile(r"^(?:pub(?:\([^)]*\))? )?struct (\w+)[^;{]*\{\n(.*?)^\}", re.MULTILINE | re.DOTALL)
FIELD = re.compile(r"^    (?:pub(?:\([^)]*\))? )?(?:r#)?\w+:", re.MULTILINE)
TESTS = re.compile(r"^#\[cfg\(test\)\]\nmod \w+ \{\n.*?^\}", re.MULTILINE | re.DOTALL)
# A function with a body of several lines. If a line ends in `;` or `}` before the body opens, there is no such body.
FUNCTION = re.compile(
    r"^( *)(?:pub(?:\([^)]*\))? )?(?:const )?(?:async )?(?:unsafe )?fn (\w+)\b"
    r"(?:(?![;{}] *\n).)*\{ *\n(?:.*?\n)??\1\}",
    re.MULTILINE | re.DOTALL,
)


def is_test(path):
    names = [*path.parts[:-1], path.stem]
    return any(name in ("tests", "testing") or name.endswith("_tests") for name in names)


def sources():
    """Yields the path, relative to the repository root, and the code of each hand-written non-test file."""
    for path in sorted((ROOT / "node").glob("**/*.rs")):
        relative = path.relative_to(ROOT)
        if not is_test(relative) and "generated" not in relative.parts:
            yield relative, code_of(path)


@cache
def code_of(path):
    return TESTS.sub("", NO_CODE.sub(lambda found: "\n" * found[0].count("\n"), path.read_text()))


def crate_of(relative):
    """Returns the folder of the crate that contains the file."""
    return str(relative).partition("/src/")[0]


def lines_of_files():
    return Counter({str(relative): code.count("\n") for relative, code in sources()})


def lines_of_functions():
    return Counter(
        {
            f"{relative}: {found[2]}": found[0].count("\n") + 1
            for relative, code in sources()
            for found in FUNCTION.finditer(code)
        }
    )


def functions_of_types():
    """Counts the functions of each type, across all files of its crate. In a `model`, the module tells types apart."""
    count = Counter()
    for relative, code in sources():
        is_model = relative.parts[1] == "services" and relative.parts[3] == "model"
        scope = f"{crate_of(relative)}/src/{Path(relative.parts[5]).stem}" if is_model else crate_of(relative)
        for found in IMPL.finditer(code):
            count[f"{scope}: {found[1]}"] += len(re.findall(r"\bfn \w+", found[2]))
    return count


def fields_of_structs():
    return Counter(
        {
            f"{relative}: {found[1]}": len(FIELD.findall(found[2]))
            for relative, code in sources()
            for found in STRUCT.finditer(code)
        }
    )


def lines_of_crates():
    """Counts the lines of production code in each crate, without comments and blank lines."""
    count = Counter()
    for relative, code in sources():
        if relative.parts[1] not in ("simulation", "testkit"):
            count[crate_of(relative)] += sum(1 for line in code.splitlines() if line.strip())
    return count


def main():
    for title, count in [
        ("lines per crate", lines_of_crates()),
        ("lines per file", lines_of_files()),
        ("lines per function", lines_of_functions()),
        ("functions per type", functions_of_types()),
        ("fields per struct", fields_of_structs()),
    ]:
        print(f"{title}: {count.total():,} in {len(count):,}")
        for name, number in count.most_common(10):
            print(f"{number:8,}  {name}")


if __name__ == "__main__":
    main()
