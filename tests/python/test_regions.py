"""`stator regions`: linking clusters, each of which is one region."""

import re
import subprocess

import pytest

import cluster as clusters
from cluster import ROOT_KEY, ROOT_SECRET, binary, wait_until
from refusals import refused
from region import Region


@pytest.fixture
def region(tmp_path):
    """Returns a function that starts a cluster with the given region name."""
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


def test_link_between_regions_survives_restarts_and_can_be_removed(region):
    us, eu = region("us-east-1"), region("eu-west-1")
    assert eu.linked() == {}
    assert eu.link(us) == "linked with us-east-1"
    eu.wait_for_links(us_east_1=True)
    us.wait_for_links(eu_west_1=True)
    (remote,) = us.node.ask("regions", "list")["regions"]
    assert remote["addresses"] == [eu.address] and abs(remote["clock_ahead_ms"]) < 1_000
    assert re.search(r"^eu-west-1 +[0-9a-f]{8} +answers in [0-9.]+ ms", us.run("list"), re.MULTILINE)
    assert eu.link(us) == "linked with us-east-1", "linking again must succeed"
    wait_until(lambda: us.cluster.metric('stator_regions_up{region="eu-west-1"}') == 1, description="the metric")

    # Links survive restarts.
    us.node.stop()
    eu.wait_for_links(us_east_1=False)
    wait_until(lambda: "the region cannot be reached" in eu.node.log.read_text(), description="the warning")
    for one in (eu, us):
        one.node.kill()
        clusters.start(one.cluster)
    eu.wait_for_links(us_east_1=True)
    us.wait_for_links(eu_west_1=True)

    assert "region eu-west-2 is not linked; linked regions: eu-west-1" in us.run("remove", "eu-west-2")
    assert us.run("remove", "eu-west-1") == "eu-west-1 and this region are now unlinked"
    assert us.linked() == eu.linked() == {}
    assert "linked with a region" in us.node.log.read_text() and "a region was unlinked" in eu.node.log.read_text()
    assert us.link(eu) == "linked with eu-west-1"
    eu.wait_for_links(us_east_1=True)


def test_three_regions_form_full_mesh(region):
    us, eu, ap = region("us-east-1"), region("eu-west-1"), region("ap-south-1")
    eu.link(us)
    assert ap.link(us) == "linked with eu-west-1, us-east-1"
    us.wait_for_links(eu_west_1=True, ap_south_1=True)
    eu.wait_for_links(us_east_1=True, ap_south_1=True)
    ap.wait_for_links(us_east_1=True, eu_west_1=True)

    # A removed link is not recreated by the third region, which is still linked with both.
    assert "still linked: us-east-1" in eu.run("remove", "ap-south-1")
    us.node.kill()
    clusters.start(us.cluster)
    us.wait_for_links(eu_west_1=True, ap_south_1=True)
    assert eu.linked().keys() == ap.linked().keys() == {"us-east-1"}
    # A region that is down misses the removal, and learns of it after its restart.
    ap.node.kill()
    assert "it does not answer" in us.run("remove", "ap-south-1")
    us.wait_for_links(eu_west_1=True)
    clusters.start(ap.cluster)
    wait_until(lambda: "it has removed the link" in ap.run("list"), description="the reason")
    ap.run("remove", "us-east-1")
    assert ap.linked() == {}


def test_regions_add_explains_why_link_is_rejected(region):
    us, eu = region("us-east-1"), region("eu-west-1")
    same_region, other = region("us-east-1"), region("us-west-2", "--account-id", "123456789012")
    assert "first run `stator regions remove us-east-1`" in same_region.link(us)
    assert "recreate one of them with a matching --account-id" in other.link(us)
    assert "cannot be linked with itself" in us.link(us)
    assert "STATOR_REGION_SECRET" in eu.run("add", us.address)
    assert "Expected TOKEN.FINGERPRINT" in eu.run("add", us.address, secret="guess")
    assert "another cluster than the secret" in eu.run("add", us.address, secret=same_region.secret())
    assert "start its nodes with --peer-listen" in eu.run("add", "db.us.example:8100", secret=us.secret())
    assert "nodes do not join there" in eu.run("add", f"127.0.0.1:{us.node.port}", secret=us.secret())

    used, expired = us.secret(), us.secret("--expires", "1s")
    wait_until(
        lambda: "not (or no longer) valid" in other.run("add", us.address, secret=expired),
        description="the secret to expire",
    )
    assert "linked with" in eu.run("add", us.address, secret=used)
    assert "not (or no longer) valid" in other.run("add", us.address, secret=used)
    # A join secret for nodes cannot link clusters.
    command = [binary(), "join-secret", "--data", str(us.node.data)]
    join_secret = subprocess.run(command, capture_output=True, text=True, check=True, timeout=20).stdout.strip()
    assert "not (or no longer) valid" in other.run("add", us.address, secret=join_secret)
    assert us.linked().keys() == {"eu-west-1"} and same_region.linked() == other.linked() == {}


def test_access_keys_are_copied_only_if_both_regions_use_the_with_keys_flag(region, tmp_path):
    own_secret = tmp_path / "secret"
    own_secret.write_text("another-root-secret-0123456789abcdefghijk")
    us, eu = region("us-east-1"), region("eu-west-1", "--root-secret-key-file", str(own_secret))
    us_key, eu_key, disabled = us.new_key(), eu.new_key(), us.new_key()
    us.keys("disable", disabled[0])
    assert us.accepts_key(*us_key) and eu.accepts_key(*eu_key) and not us.accepts_key(*disabled)

    with_keys, without = us.secret("--with-keys"), us.secret()
    assert "add --with-keys here, or create a secret without it" in eu.run("add", us.address, secret=with_keys)
    assert "was created without --with-keys" in eu.run("add", us.address, "--with-keys", secret=without)
    assert eu.linked() == us.linked() == {}
    assert eu.run("add", us.address, secret=without) == "linked with us-east-1"
    eu.wait_for_links(us_east_1=True)
    assert not eu.accepts_key(*us_key) and not us.accepts_key(*eu_key), "keys must not be copied without --with-keys"

    output = eu.run("add", us.address, "--with-keys", secret=with_keys)
    assert "were copied to the other" in output and output.endswith(f"differ between the clusters: {ROOT_KEY}")
    assert eu.accepts_key(*us_key) and us.accepts_key(*eu_key)
    assert not eu.accepts_key(*disabled) and re.search(rf"{disabled[0]} +disabled", eu.keys("list"))
    assert us.accepts_key(ROOT_KEY, ROOT_SECRET) and eu.accepts_key(ROOT_KEY, own_secret.read_text())

    # Later changes are replicated too.
    later = us.new_key()
    wait_until(lambda: eu.accepts_key(*later), description="the new key")
    us.keys("delete", later[0])
    wait_until(lambda: not eu.accepts_key(*later), description="the deletion")
    for one in (us, eu):
        log = one.node.log.read_text()
        assert "access keys are now replicated with a linked region" in log
        assert not any(secret in log for secret in (us_key[1], eu_key[1], disabled[1], ROOT_SECRET))

    output = eu.run("remove", "us-east-1")
    assert (
        f"still valid here (remove them with `stator keys delete ID`): {', '.join(sorted([disabled[0], us_key[0]]))}"
        in output
    ), output
    client = eu.cluster.client(region="us-east-1", access_key=eu_key[0], secret_key=eu_key[1])
    with refused("ValidationException", "signed for region us-east-1, which is not linked with this one any more"):
        client.delete_table(TableName="meant-for-the-other")


def test_dev_node_cannot_be_linked(tmp_path):
    cluster = clusters.one_node(tmp_path)
    data = tmp_path / "data"
    cluster.nodes[0].arguments = ["dev", "--data", str(data), "--listen", f"127.0.0.1:{cluster.nodes[0].port}"]
    clusters.start(cluster)
    try:
        done = subprocess.run(
            [binary(), "regions", "secret", "--data", str(data)], capture_output=True, text=True, timeout=20
        )
        assert "`stator start`" in done.stderr
    finally:
        cluster.kill()


def test_new_cluster_logs_that_linked_clusters_need_different_regions(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        assert "Linked clusters need different regions" in cluster.nodes[0].log.read_text()
    finally:
        cluster.kill()
