"""Fast checks of packaging/ and deploy/. `make test-packages` runs the full tests."""

import json
import os
import re
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# Waiting on a condition variable requires the libstdc++ of GCC 12, as RocksDB does.
SMALL_PROGRAM = """
#include <condition_variable>
#include <cstdio>
int main(int count, char **) {
    std::mutex mutex;
    std::unique_lock<std::mutex> lock(mutex);
    if (count > 9) std::condition_variable().wait(lock);
    std::puts("stator VERSION (small)");
}
"""


def output(*command, **more):
    done = subprocess.run(command, capture_output=True, text=True, **more)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.slow
def test_kubernetes_manifests_pass_validation():
    validate = Path(output(ROOT / "setup/python", "kubernetes").strip()) / "bin/kubernetes-validate"
    manifests = ROOT / "deploy/kubernetes/stator.yaml"
    report = output(validate, "--strict", "-k", "1.29", "-k", "1.37", manifests)
    # The validator only warns about an unknown kind, so count the resources that passed.
    assert report.count(" passed ") == 2 * manifests.read_text().count("\nkind: "), report


@pytest.mark.parametrize(
    "file", ["deploy/kubernetes/stator.yaml", "deploy/compose/compose.yaml", "docs/guides/install.md"]
)
def test_deployment_files_reference_current_version(file):
    assert set(re.findall(r"stator[:_](\d+\.\d+\.\d+)", (ROOT / file).read_text())) == {VERSION}


@pytest.mark.parametrize("url", [pytest.param("", marks=pytest.mark.slow), "https://git.example.com/stator"])
def test_pip_deb_and_npm_packages_built_from_a_stub_binary_can_run_it(tmp_path, url):
    binary, dist = tmp_path / "small", tmp_path / "dist"
    output("g++", "-x", "c++", "-o", binary, "-", input=SMALL_PROGRAM.replace("VERSION", VERSION))
    dist.mkdir()
    (dist / "stator-0.0.1-py3-none-any.whl").touch()
    build = [ROOT / "packaging/build.py", "packages", "--binary", binary, "--out", dist, "--compression", "1"]
    variables = {"STATOR_REPOSITORY_URL": url and f"{url}/", "SOURCE_DATE_EPOCH": "1700000000"}
    output(sys.executable, *build, env=os.environ | variables)
    assert output("sha256sum", "--check", "SHA256SUMS", cwd=dist).count(": OK") == 5

    (wheel,), (deb,), (npm,), (sbom,) = (list(dist.glob(kind)) for kind in ("*.whl", "*.deb", "*.tgz", "*.cdx.json"))
    output(sys.executable, "-m", "pip", "install", "--isolated", "--no-index", "--target", tmp_path / "pip", wheel)
    output("dpkg-deb", "--extract", deb, tmp_path / "deb")
    output("tar", "-xf", npm, "-C", tmp_path)
    npm_binary = json.loads((tmp_path / "package/package.json").read_text())["bin"]["stator"]
    for installed in ("pip/bin/stator", "deb/usr/bin/stator", f"package/{npm_binary}"):
        assert output(tmp_path / installed) == f"stator {VERSION} (small)\n"
    # The time of the build must not reach the packages. npm has a fixed date of its own, in 1985.
    with zipfile.ZipFile(wheel) as zipped, tarfile.open(npm) as tar:
        assert {entry.date_time for entry in zipped.infolist()} == {(2023, 11, 14, 22, 13, 20)}
        assert {entry.mtime for entry in tar} == {499_162_500}
    assert "libstdc++6 (>= 12)" in output("dpkg-deb", "--field", deb, "Depends")
    assert int(re.search(r"manylinux_2_(\d+)", wheel.name)[1]) >= 35

    # The packages name a home page only if the builder sets one.
    assert output("dpkg-deb", "--field", deb, "Homepage").strip() == url
    maintainer = output("dpkg-deb", "--field", deb, "Maintainer").strip()
    assert maintainer == "The Stator authors" + (url and f" <{url}/issues>")
    metadata = (tmp_path / f"pip/stator-{VERSION}.dist-info/METADATA").read_text()
    assert re.findall(r"^Home-page: (.*)", metadata, re.MULTILINE) == ([url] if url else [])
    assert json.loads((tmp_path / "package/package.json").read_text()).get("homepage") == (url or None)

    crates = {component["name"] for component in json.loads(sbom.read_text())["components"]}
    assert {"tokio", "librocksdb-sys", "ring", "preact"} <= crates
    assert not {"proptest", "bindgen", "serde_derive"} & crates
    licenses = (tmp_path / "package/THIRD-PARTY-LICENSES").read_text()
    assert "rocksdb/LICENSE.Apache" in licenses and "\npreact " in licenses
