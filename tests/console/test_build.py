"""The built files in console/dist/, which the binary embeds."""

import gzip
import subprocess

import pytest
from playwright.sync_api import expect

from counts import ROOT

CONSOLE = ROOT / "console"
FIRST_LOAD_BYTES_MAX = 250_000


def files_in(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.smoke
def test_checked_in_files_equal_a_new_build_of_the_source(tmp_path):
    subprocess.run(["npm", "run", "--silent", "build", "--", tmp_path], cwd=CONSOLE, check=True)
    built, checked_in = files_in(tmp_path), files_in(CONSOLE / "dist")
    different = sorted(name for name in built.keys() | checked_in.keys() if built.get(name) != checked_in.get(name))
    assert not different, "console/dist/ is out of date: run `make console` and commit the result"


@pytest.mark.smoke
def test_first_view_loads_at_most_250_kb_compressed(console, one_node):
    responses = []
    console.page.on("response", lambda response: responses.append(response))
    page = console.connect(one_node)
    expect(page.get_by_role("heading", name="Tables", exact=True)).to_be_visible()
    sizes = [len(gzip.compress(response.body())) for response in list(responses) if "/console/" in response.url]
    print(f"first load: {sum(sizes):,} bytes in {len(sizes)} files")
    assert len(sizes) > 3 and sum(sizes) <= FIRST_LOAD_BYTES_MAX


@pytest.mark.smoke
def test_source_files_have_at_most_500_lines():
    sources = [path for path in (CONSOLE / "src").rglob("*.ts*") if "generated" not in path.parts]
    assert sources and not [str(path) for path in sources if len(path.read_text().splitlines()) > 500]
