"""Clusters that are linked, each a region: `stator regions`."""

import re
import subprocess

import pytest

import cluster as clusters
from cluster import ROOT_KEY, ROOT_SECRET, binary, wait_until
from refusals import refused
from region import Region


@pytest.fixture
def region(tmp_path):
    """Starts a cluster of that region."""
    started = []

    def start(name, *more):
        folder = tmp_path / str(len(started))
        folder.mkdir()
        started.append(Region(folder, name, *more))
        clusters.start(started[-1].cluster)
        return started[-1]

    yield start
    for one in started:
        one.cluster.kill()


def test_two_clusters_are_linked_and_forget_each_other(region):
    us, eu = region("us-east-1"), region("eu-west-1")
    assert eu.linked() == {}
    assert eu.link(us) == "linked with us-east-1"
    eu.becomes(us_east_1=True)
    us.becomes(eu_west_1=True)
    (seen,) = us.node.ask("regions", "list")["regions"]
    assert seen["contacts"] == [eu.address] and abs(seen["clock_ahead_ms"]) < 1_000
    assert re.search(r"^eu-west-1 +[0-9a-f]{8} +answers in [0-9.]+ ms", us.run("list"), re.MULTILINE)
    assert eu.link(us) == "linked with us-east-1", "again"
    wait_until(lambda: us.cluster.metric('stator_regions_up{region="eu-west-1"}') == 1, what="the metric")

    # The links outlive the processes.
    us.node.stop()
    eu.becomes(us_east_1=False)
    wait_until(lambda: "the region cannot be reached" in eu.node.log.read_text(), what="the warning")
    for one in (eu, us):
        one.node.kill()
        clusters.start(one.cluster)
    eu.becomes(us_east_1=True)
    us.becomes(eu_west_1=True)

    assert "no region eu-west-2 is linked; those are: eu-west-1" in us.run("remove", "eu-west-2")
    assert us.run("remove", "eu-west-1") == "eu-west-1 and this region have forgotten each other"
    assert us.linked() == eu.linked() == {}
    assert "linked with a region" in us.node.log.read_text() and "a region was unlinked" in eu.node.log.read_text()
    assert us.link(eu) == "linked with eu-west-1"
    eu.becomes(us_east_1=True)


def test_three_clusters_become_a_full_mesh(region):
    us, eu, ap = region("us-east-1"), region("eu-west-1"), region("ap-south-1")
    eu.link(us)
    assert ap.link(us) == "linked with eu-west-1, us-east-1"
    us.becomes(eu_west_1=True, ap_south_1=True)
    eu.becomes(us_east_1=True, ap_south_1=True)
    ap.becomes(us_east_1=True, eu_west_1=True)

    # What two regions have ended is not begun anew by the third, which still knows both.
    assert "linked still: us-east-1" in eu.run("remove", "ap-south-1")
    us.node.kill()
    clusters.start(us.cluster)
    us.becomes(eu_west_1=True, ap_south_1=True)
    assert eu.linked().keys() == ap.linked().keys() == {"us-east-1"}
    # One that is down is not told, and finds out.
    ap.node.kill()
    assert "it does not answer" in us.run("remove", "ap-south-1")
    us.becomes(eu_west_1=True)
    clusters.start(ap.cluster)
    wait_until(lambda: "it has removed the link" in ap.run("list"), what="the reason")
    ap.run("remove", "us-east-1")
    assert ap.linked() == {}


def test_what_cannot_be_linked_is_told_why(region):
    us, eu = region("us-east-1"), region("eu-west-1")
    twin, other = region("us-east-1"), region("us-west-2", "--account-id", "123456789012")
    assert "first run `stator regions remove us-east-1`" in twin.link(us)
    assert "begin one of them anew with --account-id" in other.link(us)
    assert "both are the same cluster" in us.link(us)
    assert "STATOR_REGION_SECRET" in eu.run("add", us.address)
    assert "a secret is TOKEN.FINGERPRINT" in eu.run("add", us.address, secret="guess")
    assert "another cluster than the secret" in eu.run("add", us.address, secret=twin.secret())
    assert "start its nodes with --peer-listen" in eu.run("add", "db.us.example:8100", secret=us.secret())
    assert "nodes do not join there" in eu.run("add", f"127.0.0.1:{us.node.port}", secret=us.secret())

    used, expired = us.secret(), us.secret("--expires", "1s")
    wait_until(lambda: "not (or no longer) valid" in other.run("add", us.address, secret=expired), what="its end")
    assert "linked with" in eu.run("add", us.address, secret=used)
    assert "not (or no longer) valid" in other.run("add", us.address, secret=used)
    # A secret for nodes is none for clusters.
    command = [binary(), "join-secret", "--data", str(us.node.data)]
    for_nodes = subprocess.run(command, capture_output=True, text=True, check=True, timeout=20).stdout.strip()
    assert "not (or no longer) valid" in other.run("add", us.address, secret=for_nodes)
    assert us.linked().keys() == {"eu-west-1"} and twin.linked() == other.linked() == {}


def test_access_keys_are_copied_if_both_operators_say_so(region, tmp_path):
    own_secret = tmp_path / "secret"
    own_secret.write_text("another-root-secret-0123456789abcdefghijk")
    us, eu = region("us-east-1"), region("eu-west-1", "--root-secret-key-file", str(own_secret))
    of_us, of_eu, disabled = us.new_key(), eu.new_key(), us.new_key()
    us.keys("disable", disabled[0])
    assert us.knows(*of_us) and eu.knows(*of_eu) and not us.knows(*disabled)

    with_keys, without = us.secret("--with-keys"), us.secret()
    assert "add --with-keys, or have a secret made without it" in eu.run("add", us.address, secret=with_keys)
    assert "was made without --with-keys" in eu.run("add", us.address, "--with-keys", secret=without)
    assert eu.linked() == us.linked() == {}
    assert eu.run("add", us.address, secret=without) == "linked with us-east-1"
    eu.becomes(us_east_1=True)
    assert not eu.knows(*of_us) and not us.knows(*of_eu), "nobody has said so"

    said = eu.run("add", us.address, "--with-keys", secret=with_keys)
    assert "knows the other's access keys now" in said and said.endswith(f"differ between the clusters: {ROOT_KEY}")
    assert eu.knows(*of_us) and us.knows(*of_eu)
    assert not eu.knows(*disabled) and re.search(rf"{disabled[0]} +disabled", eu.keys("list"))
    assert us.knows(ROOT_KEY, ROOT_SECRET) and eu.knows(ROOT_KEY, own_secret.read_text())

    # From now on each cluster's keys are its own.
    us.keys("delete", of_us[0])
    assert not us.knows(*of_us) and eu.knows(*of_us)
    assert not eu.knows(*us.new_key())
    for one in (us, eu):
        log = one.node.log.read_text()
        assert "access keys are known here now" in log
        assert not any(secret in log for secret in (of_us[1], of_eu[1], disabled[1], ROOT_SECRET))

    said = eu.run("remove", "us-east-1")
    assert f"still good here (`stator keys delete ID` ends one): {', '.join(sorted([disabled[0], of_us[0]]))}" in said, said
    client = eu.cluster.client(region="us-east-1", access_key=of_eu[0], secret_key=of_eu[1])
    with refused("ValidationException", "signed for region us-east-1, which is not linked with this one any more"):
        client.delete_table(TableName="meant-for-the-other")


def test_old_nodes_come_first(region):
    old, us = region("eu-west-1", "--format", "1"), region("us-east-1")
    assert "upgrade them first" in old.run("secret")
    assert "upgrade them first" in old.run("add", us.address, secret=us.secret())


def test_a_node_for_development_is_no_region(tmp_path):
    cluster = clusters.one_node(tmp_path)
    data = tmp_path / "data"
    cluster.nodes[0].arguments = ["dev", "--data", str(data), "--listen", f"127.0.0.1:{cluster.nodes[0].port}"]
    clusters.start(cluster)
    try:
        done = subprocess.run([binary(), "regions", "secret", "--data", str(data)], capture_output=True, text=True, timeout=20)
        assert "`stator start`" in done.stderr
    finally:
        cluster.kill()


def test_a_new_cluster_says_that_its_name_is_for_good(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        assert "Linked clusters need different regions" in cluster.nodes[0].log.read_text()
    finally:
        cluster.kill()
