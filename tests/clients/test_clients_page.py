"""Checks the table of clients in docs/services/compatibility.md against the installed versions."""

import json
import re
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "docs/services/compatibility.md"
# Both lock files contain the SDK. The tests use the workspace's version.
LOCKS = [ROOT / "examples" / "orders" / "rust" / "Cargo.lock", ROOT / "Cargo.lock"]
FROM_CRATES = {"aws-sdk-dynamodb", "aws_lambda_events", "lambda_runtime"}
SHARED_BY_SCRIPTS = {"express", "express-session", "keyv", "@nova-odm/expressions", "@aws-sdk/util-dynamodb"}


def pins():
    """Returns the name and version of each pinned package. A name may occur in both PyPI and npm."""
    found = set()
    for listed in (ROOT / "setup").glob("python-*requirements.txt"):
        found |= set(re.findall(r"^([\w.-]+)==(\S+)", listed.read_text(), flags=re.MULTILINE))
    found |= set(npm().items())
    locked = [package for lock in LOCKS for package in tomllib.loads(lock.read_text())["package"]]
    return found | {(package["name"], package["version"]) for package in locked if package["name"] in FROM_CRATES}


def npm():
    return json.loads((ROOT / "tests" / "clients" / "node" / "package.json").read_text())["dependencies"]


def rows():
    (section,) = re.findall(r"^## Clients\n(.*?)^## ", PAGE.read_text(), flags=re.MULTILINE | re.DOTALL)
    return re.findall(r"^\| ([^|]+) \| (\d[^|]*) \| [^|]+ \| [^|]+ \| [^|]+ \|$", section, flags=re.MULTILINE)


@pytest.mark.parametrize(("client", "versions"), rows())
def test_documented_client_version_matches_the_pinned_version(client, versions):
    packages = re.findall(r"`([^`]+)`", client)
    assert packages and set(zip(packages, versions.split(", "), strict=True)) <= pins()


def test_at_least_twelve_clients_are_documented():
    assert len(rows()) >= 12


def test_every_npm_client_is_documented():
    documented = {package for client, _ in rows() for package in re.findall(r"`([^`]+)`", client)}
    assert npm().keys() - SHARED_BY_SCRIPTS - documented == set()
