"""Every node gives the same health status, also for problems that only one node can see."""

import subprocess
from contextlib import ExitStack, contextmanager

import cluster as clusters
from cluster import wait_until
from region import Region
from test_backup_commands import back_up
from test_global_tables import create_replica, delete_replica
from test_triggers import STREAM, create_table


def wait_all_nodes_report(cluster, health, warning=""):
    def reports(node):
        status = node.ask("status")
        return status and status["health"] == health and warning in "\n".join(status["warnings"])

    wait_until(lambda: all(map(reports, cluster.nodes)), 60, f"{health} {warning} from all nodes")


@contextmanager
def output_of(node, output, *words):
    """Runs a command in the background. Yields a function that returns its output so far."""
    with output.open("w") as file:
        process = subprocess.Popen([clusters.binary(), *words, "--data", node.data], stdout=file, stderr=file)
    try:
        yield output.read_text
    finally:
        process.kill()
        process.wait()


def test_node_without_an_archive_is_reported_by_status_and_by_the_backup_command(tmp_path):
    cluster = clusters.three_nodes(tmp_path, "--partitions", "6")
    for node in cluster.nodes[:2]:
        node.arguments += ["--archive", str(tmp_path / "archive")]
    with ExitStack() as stack:
        stack.callback(clusters.start(cluster).kill)
        first, third = cluster.nodes[0], cluster.nodes[2].status()["node_id"]
        reason = f"the archive fails on node {third}: started without --archive"
        wait_all_nodes_report(cluster, "degraded", reason)

        create_table(cluster.client(), "orders")
        wait_until(
            lambda: any(one["leader"] == third for one in first.status()["partitions"]), 60, "a leader on that node"
        )
        with output_of(first, tmp_path / "output", "backup", "create", "orders") as output:
            wait_until(lambda: reason in output(), description="the reason")


def test_restore_on_a_full_disk_reports_why_it_waits(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        (node,), client = cluster.nodes, cluster.client()
        create_table(client, "orders")
        client.put_item(TableName="orders", Item={"pk": {"S": "a"}})
        back_up(node, "orders")
        node.stop()
        node.arguments += ["--disk-reserve", "1000000GiB"]
        node.start().wait_ready()
        wait_all_nodes_report(cluster, "degraded", "the disk of node 1 is nearly full")
        with output_of(node, tmp_path / "output", "restore", "orders", "--to", "copy") as output:
            wait_until(lambda: "the disk is nearly full on node 1" in output(), description="the reason")
    finally:
        cluster.kill()


def test_a_failed_replica_and_an_unreachable_region_degrade_the_cluster(tmp_path):
    (tmp_path / "away").mkdir()
    home, away = Region(tmp_path, "us-east-1", nodes=3), Region(tmp_path / "away", "eu-west-1")
    with ExitStack() as stack:
        for region in (home, away):
            stack.callback(clusters.start(region.cluster).kill)
            create_table(region.cluster.client(), "orders", StreamSpecification=STREAM)
        home.link(away)
        create_replica(home.cluster.client(), "orders")
        wait_all_nodes_report(
            home.cluster, "degraded", "the replica of table orders in region eu-west-1 is CREATION_FAILED"
        )
        delete_replica(home.cluster.client(), "orders")
        wait_all_nodes_report(home.cluster, "healthy")

        away.node.kill()
        wait_all_nodes_report(home.cluster, "degraded", "region eu-west-1 is unreachable from nodes 1, 2 and 3")
        away.node.start()
        wait_all_nodes_report(home.cluster, "healthy")
