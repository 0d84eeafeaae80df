"""Every relative link in a Markdown file points to an existing file, and its anchor to an existing heading."""

import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]
FENCED = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)


def anchors(page):
    """Returns the page's anchors as GitHub generates them: a repeated heading gets a numeric suffix."""
    found = []
    for heading in re.findall(r"^#+ (.+)", FENCED.sub("", page.read_text()), re.MULTILINE):
        found.append(re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-"))
    return {*found, *(f"{name}-{number}" for name in found for number in range(1, found.count(name)))}


def test_relative_markdown_links_resolve():
    names = subprocess.run(
        ["git", "ls-files", "*.md"], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True
    ).stdout.splitlines()
    assert "README.md" in names
    broken = []
    for name in names:
        page = ROOT / name
        prose = re.sub(r"`[^`\n]*`", "", FENCED.sub("", page.read_text()))
        for link in re.findall(r"\]\((?!\w+:)([^)\s]+)\)", prose):
            path, _, anchor = link.partition("#")
            target = page.parent / path if path else page
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{name}: {link}")
    assert not broken, "\n".join(broken)


def test_source_files_named_in_markdown_exist():
    tracked = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines()
    # A page may leave out the leading folders of a path.
    suffixes = {name.split("/", skipped)[-1] for name in tracked for skipped in range(name.count("/") + 1)}
    missing = [
        f"{name}: {path}"
        for name in tracked
        if name.endswith(".md")
        for path in re.findall(r"`([\w./-]+/\w+\.rs)`", (ROOT / name).read_text())
        if path not in suffixes
    ]
    assert not missing, "\n".join(missing)


def test_pages_named_in_code_exist():
    """Error messages, alerts and comments name pages by their path from the repository's root."""
    pattern = r"(docs/[a-z/-]+\.md(#[a-z0-9-]+)?|README\.md#[a-z-]+)"
    command = ["git", "grep", "-IoE", pattern, "--", ":!*.md", ":!findings"]
    broken = []
    for line in set(subprocess.check_output(command, cwd=ROOT, text=True).splitlines()):
        path, _, anchor = line.partition(":")[2].partition("#")
        if not (ROOT / path).exists() or (anchor and anchor not in anchors(ROOT / path)):
            broken.append(line)
    assert not broken, "\n".join(sorted(broken))


def test_index_links_every_page():
    docs = ROOT / "docs"
    linked = {"README.md", *re.findall(r"\]\(([^)#]+)", (docs / "README.md").read_text())}
    assert not {str(page.relative_to(docs)) for page in docs.rglob("*.md")} - linked
