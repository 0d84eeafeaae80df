"""The pytest plugin that starts and cleans up nodes, for the tests of the API, of clients and of the console."""

import shutil
import time

import pytest

import cluster as clusters

DAY_SECONDS = 86_400
# The longest time that a test which uses `same_utc_day` may take.
SAME_DAY_SECONDS = 180

# Overrides for the `cluster` fixture. Unlike its default, they all run in `make test`.
on_one_node = pytest.mark.parametrize("cluster", ["one_node"], indirect=True)
on_three_nodes = pytest.mark.parametrize("cluster", ["three_nodes"], indirect=True)
on_one_and_three_nodes = pytest.mark.parametrize("cluster", ["one_node", "three_nodes"], indirect=True)


def cluster_sizes(one=1, three=3):
    """Returns the parameters of a test that runs on one node in `make test`, and on three in `make test-full`."""
    return [pytest.param(one, id="one_node"), pytest.param(three, id="three_nodes", marks=pytest.mark.slow)]


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """Keeps each file's tests together. pytest groups tests by `cluster`, which would start a file's nodes again."""
    items.sort(key=lambda item: item.path)


@pytest.fixture
def tmp_path(request, tmp_path_factory):
    """Replaces pytest's fixture with a shorter path. It contains the user's name, and a Unix socket's path must fit
    107 bytes. The folder is kept if the test fails."""
    folder, failures = tmp_path_factory.mktemp("t"), request.session.testsfailed
    yield folder
    if request.session.testsfailed == failures:
        shutil.rmtree(folder, ignore_errors=True)
        # pytest would give the name of a missing folder to the next test.
        folder.mkdir(exist_ok=True)


@pytest.fixture(scope="module", autouse=True)
def free_disk_space(request):
    """Deletes the data of the nodes that a file has started and stopped, unless one of its tests failed."""
    failures = request.session.testsfailed
    yield
    for node in clusters.STARTED:
        if node.data and node.process.poll() is not None and request.session.testsfailed == failures:
            shutil.rmtree(node.data, ignore_errors=True)
    clusters.STARTED.clear()


@pytest.fixture
def same_utc_day():
    """Delays a test that could cross midnight UTC, when daily and monthly counts start again, until after it."""
    left = DAY_SECONDS - time.time() % DAY_SECONDS
    if left < SAME_DAY_SECONDS:
        time.sleep(left + 1)


@pytest.fixture(scope="session")
def one_node(tmp_path_factory):
    nodes = clusters.one_node(tmp_path_factory.mktemp("one-node"))
    cluster = clusters.start(clusters.with_web(clusters.accelerated(nodes)))
    yield cluster
    cluster.kill()


# Stopped after each file, because the heartbeats of idle clusters would take a seventh of the tests' CPU time.
@pytest.fixture(scope="module")
def three_nodes(tmp_path_factory):
    folder = tmp_path_factory.mktemp("three-nodes")
    archive = ["--archive", str(folder / "archive"), "--archive-interval", "1s"]
    nodes = clusters.three_nodes(folder, *archive)
    cluster = clusters.start(clusters.with_web(clusters.accelerated(nodes)))
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module", params=cluster_sizes("one_node", "three_nodes"))
def cluster(request):
    """Runs each test that uses this fixture against one node, and in `make test-full` against three nodes."""
    return request.getfixturevalue(request.param)
