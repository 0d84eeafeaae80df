"""`stator usage` and the admin call GetUsage: docs/operations/usage.md."""

import base64
import json
import os
import re
import subprocess

import pytest

import cluster as clusters
from cluster import binary, wait_until
from conftest import create_table, drop_table
from iam import allow, create_user
from test_audit import last
from test_functions import lambda_client
from test_guides import reader  # noqa: F401
from test_queue_triggers import Account

INDEX = {
    "IndexName": "global",
    "KeySchema": [{"AttributeName": "l", "KeyType": "HASH"}],
    "Projection": {"ProjectionType": "ALL"},
}


@pytest.fixture(scope="module")
def metered(tmp_path_factory):
    """Three nodes that store their usage every second, with a price of 1 for each write unit."""
    # A request can count twice if its leader changes, so the balancer must not transfer leaderships.
    settings = ["--usage-interval", "1s", "--price-writes", "1000000", "--balance", "off"]
    cluster = clusters.start(clusters.three_nodes(tmp_path_factory.mktemp("usage"), *settings))
    yield cluster
    cluster.kill()


def run(*arguments, **variables):
    command = [binary(), "usage", *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=30, env=os.environ | variables)


def report(node, *arguments):
    """Returns the last day's report, so that the start of a month does not matter."""
    done = run(*arguments, "--since", "1d", "--json", "--data", node.data)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def table_totals(node, name, *arguments):
    rows = [row for row in report(node, name, *arguments)["tables"] if row["name"] == name]
    return tuple(sum(row[column] for row in rows) for column in ("requests", "read_units", "write_units"))


def key(number):
    return {"h": {"S": f"key-{number}"}, "r": {"N": "1"}}


def put_items(client, table, count):
    for number in range(count):
        client.put_item(TableName=table, Item=key(number))


def has_usage_table(node):
    return "stator:usage" in json.dumps(node.status())


def test_table_usage_is_exact_on_every_node_with_indexes_batches_and_a_split(metered):
    client = metered.client(node=1, attempts_max=1)
    create_table(client, "shop", GlobalSecondaryIndexes=[INDEX])
    for number in range(12):
        # Two units each for the table, the local index and the global index.
        item = key(number) | {"l": {"S": "x"}, "text": {"S": "." * 1500}}
        metered.client(node=number % 3, attempts_max=1).put_item(TableName="shop", Item=item)
    split = [binary(), "tables", "split", "shop", "--count", "5", "--data", metered.nodes[0].data]
    subprocess.run(split, check=True, capture_output=True, timeout=60)
    client.get_item(TableName="shop", Key=key(0), ConsistentRead=True)
    client.batch_get_item(RequestItems={"shop": {"Keys": [key(number) for number in range(5)]}})
    condition = {"KeyConditionExpression": "l = :l", "ExpressionAttributeValues": {":l": {"S": "other"}}}
    client.query(TableName="shop", IndexName="global", **condition)
    expected = (12 + 1 + 5 + 1, 1 + 2.5 + 0.5, 12 * 6)
    assert [table_totals(node, "shop") for node in metered.nodes] == [expected] * 3
    assert [table_totals(metered.nodes[0], "shop", "--by", by) for by in ("day", "hour")] == [expected] * 2
    (row,) = report(metered.nodes[0], "shop")["tables"]
    assert row["cost"] == pytest.approx(72 + 4 * 0.125e-6, abs=1e-9) and row["bytes"] > 12 * 1500


def test_function_usage_is_the_sum_of_the_billed_durations(metered):
    name, billed_ms = Account(metered).function("def handle(event, context):\n    return 1\n"), 0
    for node in (0, 1, 1):
        log = base64.b64decode(lambda_client(metered, node).invoke(FunctionName=name, LogType="Tail")["LogResult"])
        billed_ms += int(re.search(rb"Billed Duration: (\d+) ms", log)[1])
    lambda_client(metered).delete_function(FunctionName=name)
    (row,) = report(metered.nodes[2], name)["functions"]
    assert (row["requests"], row["gb_seconds"]) == (3, pytest.approx(billed_ms / 4000))
    assert row["cost"] == pytest.approx(3 * 0.2e-6 + billed_ms / 4000 * 0.0000166667)
    # The function's code and logs are in system tables.
    assert report(metered.nodes[2], "stator:")["tables"] == []


def test_deleted_table_is_listed_with_totals_and_prices(metered):
    client = metered.client()
    for name, count in (("brief-a", 2), ("brief-b", 3)):
        create_table(client, name)
        put_items(client, name, count)
        drop_table(client, name)
    wait_until(lambda: "brief-b" not in client.list_tables()["TableNames"], description="the deletion")
    output = run("brief", "--since", "1d", "--data", metered.nodes[0].data).stdout
    assert re.search(r"^brief-b +3 +0\.0 +3 +3\.0000 +-\n\(total\) +5 +0\.0 +5 +5\.0000", output, re.MULTILINE), output
    assert "total cost: 5.0000" in output and "1000000 per million write units" in output


def test_call_on_the_client_port_needs_permission_hides_other_tables_and_is_audited(metered):
    client, node = metered.client(), metered.nodes[0]
    arns = {name: create_table(client, name)["TableArn"] for name in ("team-a", "team-b")}
    for name in arns:
        put_items(client, name, 1)

    def as_user(*statements):
        user = create_user(metered, *statements)
        keys = {"AWS_ACCESS_KEY_ID": user.access_key, "AWS_SECRET_ACCESS_KEY": user.secret_key}
        return run("--since", "1d", "--json", "--endpoint", node.endpoint, **keys)

    assert "stator:GetUsage" in as_user(allow("dynamodb:*")).stderr
    visible = json.loads(as_user(allow("stator:GetUsage"), allow("dynamodb:DescribeTable", arns["team-a"])).stdout)
    assert ([row["name"] for row in visible["tables"]], visible["functions"]) == (["team-a"], [])
    assert "sinceMs" in last(node, "GetUsage", errorCode="AccessDeniedException")["requestParameters"]


def test_invalid_time_ranges_are_refused(metered):
    data = ["--data", metered.nodes[0].data]
    assert "time range is empty" in run("--since", "1h", "--until", "2h", *data).stderr
    assert "kept for 35 days" in run("--month", "2020-01", "--by", "hour", *data).stderr
    assert "kept for 400 days" in run("--month", "2020-01", *data).stderr
    assert "no usage was recorded" in run("--since", "30d", "--until", "20d", *data).stdout


def test_usage_of_an_unknown_name_reports_that_no_name_matches(metered):
    assert 'no name matches "nope"' in run("nope", "--data", metered.nodes[0].data).stdout


def test_stored_usage_survives_a_killed_node(metered):
    client, (first, _, victim) = metered.client(), metered.nodes
    create_table(client, "durable")
    put_items(client, "durable", 20)
    name = Account(metered).function("def handle(event, context):\n    return 1\n")

    def written():
        return int(re.search(r"^stator_usage_written_records_total (\d+)", victim.metrics(), re.MULTILINE)[1])

    # Each round writes a day and an hour. One may be under way, so wait for two that have something to write.
    for _ in range(3):
        before = written()
        lambda_client(metered, 2).invoke(FunctionName=name)
        wait_until(lambda before=before: written() >= before + 2, description="a write of the usage")
    victim.kill()
    wait_until(lambda: run("--data", first.data).returncode == 0, description="a report without the killed node")
    after = report(first, name)
    assert len(after["unresponsive_nodes"]) == 1 and after["functions"][0]["requests"] >= 2
    assert table_totals(first, "durable") == (20, 0, 20)
    victim.start().wait_ready()
    put_items(client, "durable", 20)
    wait_until(lambda: not report(victim)["unresponsive_nodes"], description="a report of all nodes")
    assert table_totals(victim, "durable") == (40, 0, 40)


def test_shutdown_stores_the_usage_and_a_node_without_metering_adds_none(tmp_path):
    cluster = clusters.started_nodes(tmp_path, 1)
    (node,) = cluster.nodes
    node.variables["STATOR_USAGE_INTERVAL"] = "1h"
    try:
        client = clusters.start(cluster).client()
        create_table(client, "orders")
        put_items(client, "orders", 3)
        assert table_totals(node, "orders") == (3, 0, 3) and not has_usage_table(node)
        node.stop()
        node.variables["STATOR_USAGE_INTERVAL"] = "off"
        node.start().wait_ready()
        put_items(client, "orders", 3)
        assert table_totals(node, "orders") == (3, 0, 3) and has_usage_table(node)
        assert "--usage-interval off" in run("--data", node.data).stderr
    finally:
        cluster.kill()


@pytest.mark.usefixtures("same_utc_day")
@pytest.mark.slow
def test_commands_of_the_guide_work(reader):  # noqa: F811
    reader.follow("docs/operations/usage.md")
