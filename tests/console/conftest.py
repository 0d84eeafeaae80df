"""Fixtures: Chromium, a tab in it, and nodes that serve the console."""

import itertools
import json
import os
import shutil
import subprocess
import threading
from types import SimpleNamespace

import pytest
from playwright.sync_api import expect, sync_playwright

import cluster as clusters
from browser import DESKTOP, INSECURE_HOST, Console

pytest_plugins = ["node_fixtures"]

TIMEOUT_MS = 1_000 * int(os.environ.get("STATOR_BROWSER_TIMEOUT", "60"))
NUMBERS = itertools.count(1)

expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture(scope="session")
def chromium():
    path = os.environ.get("STATOR_CHROMIUM") or shutil.which("chromium") or shutil.which("chromium-browser")
    assert path, "Chromium is not installed: install it, or set STATOR_CHROMIUM to the path of the program"
    with sync_playwright() as playwright:
        arguments = ["--disable-gpu", f"--host-resolver-rules=MAP {INSECURE_HOST} 127.0.0.1"]
        yield playwright.chromium.launch(executable_path=path, args=arguments)


@pytest.fixture
def console(chromium):
    """A new tab without stored data. The test fails if the page throws an exception or violates its policy."""
    context = chromium.new_context(viewport=DESKTOP, timezone_id="Europe/Berlin", reduced_motion="reduce")
    context.set_default_timeout(TIMEOUT_MS)
    console = Console(context.new_page())
    yield console
    context.close()
    assert not console.errors


@pytest.fixture
def new_node(tmp_path):
    """A `stator dev` node that no other test has used."""
    cluster = clusters.start(clusters.one_node(tmp_path))
    yield cluster
    cluster.kill()


@pytest.fixture
def secured(tmp_path):
    """A new node of `stator start`, which requires a key and keeps its data when it restarts."""
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    yield cluster
    cluster.kill()


@pytest.fixture
def table_name():
    """A table name that no other test uses."""
    return f"table-{next(NUMBERS)}"


@pytest.fixture
def start_demo(tmp_path_factory):
    """A function that starts `stator demo` with its arguments, and returns `url`, `token` and `process`."""
    processes = []

    def start(*arguments):
        # The folder's name is short, because it holds Unix sockets, whose path length is limited.
        variables = os.environ | {"TMPDIR": str(tmp_path_factory.mktemp("d"))}
        command = [clusters.binary(), "demo", "--json", "--listen", "127.0.0.1:0", *arguments]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=variables)
        processes.append(process)
        url, token = json.loads(process.stdout.readline())["console"].split("/console/#token=")
        # The demo would block once the pipe is full.
        threading.Thread(target=process.stdout.read, daemon=True).start()
        return SimpleNamespace(url=url, token=token, process=process)

    yield start
    for process in processes:
        process.terminate()
        process.wait()
