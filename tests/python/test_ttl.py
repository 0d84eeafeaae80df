"""Time to live (TTL) on one node and on three: expired items are deleted, and streams and indexes see the deletes.

Expiry times are a few seconds ahead. To show that an item is kept, a test waits until another item is deleted.
"""

import time
from contextlib import suppress

import boto3
import cluster as clusters
import pytest
from cluster import wait_until
from conftest import NUMBERS, create_table
from node_fixtures import cluster_sizes
from refusals import refused

HOUR_S = 60 * 60
# Items must be deleted within 10 s of expiry. The margin is for three nodes on a busy machine.
DELETION_TIMEOUT_SECONDS = 30
FIVE_YEARS_S = 5 * 365 * 24 * HOUR_S


@pytest.fixture(scope="module", params=cluster_sizes(clusters.one_node, clusters.three_nodes))
def nodes(request, tmp_path_factory):
    """A cluster without a rate limit on TTL changes."""
    cluster = clusters.start(request.param(tmp_path_factory.mktemp("ttl"), "--ttl-changes", "unlimited"))
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module")
def ttl_client(nodes):
    return nodes.client(node=-1)


def now():
    return int(time.time())


def status(client, table):
    return client.describe_time_to_live(TableName=table)["TimeToLiveDescription"]


def change(client, table, enabled, attribute="expires"):
    specification = {"Enabled": enabled, "AttributeName": attribute}
    answer = client.update_time_to_live(TableName=table, TimeToLiveSpecification=specification)
    assert answer["TimeToLiveSpecification"] == specification


def wait_for_status(client, table, expected):
    wait_until(
        lambda: status(client, table)["TimeToLiveStatus"] == expected, description=f"time to live to be {expected}"
    )


def create(client, **more):
    name = f"ttl-{next(NUMBERS)}"
    create_table(client, name, **more)
    return name


def create_with_ttl(client, **more):
    """Creates a table with TTL enabled on the attribute `expires`."""
    name = create(client, **more)
    change(client, name, True)
    wait_for_status(client, name, "ENABLED")
    return name


def put(client, table, hash, number=1, **attributes):
    item = {"h": {"S": hash}, "r": {"N": str(number)}} | attributes
    client.put_item(TableName=table, Item=item)


def number(value):
    return {"N": str(value)}


def hashes(client, table):
    pages = client.get_paginator("scan").paginate(TableName=table, ConsistentRead=True)
    return sorted(item["h"]["S"] for page in pages for item in page["Items"])


def wait_for_remaining(client, table, expected):
    def only_expected_remain():
        return hashes(client, table) == sorted(expected)

    wait_until(
        only_expected_remain, seconds_max=DELETION_TIMEOUT_SECONDS, description=f"only {expected} to be left in {table}"
    )


def test_describe_ttl_reports_status_while_enabling(client, table):
    assert status(client, table) == {"TimeToLiveStatus": "DISABLED"}
    change(client, table, True)
    assert status(client, table)["AttributeName"] == "expires"
    wait_for_status(client, table, "ENABLED")
    assert status(client, table) == {"TimeToLiveStatus": "ENABLED", "AttributeName": "expires"}
    assert client.describe_table(TableName=table)["Table"]["TableStatus"] == "ACTIVE"


# An ephemeral node has no admin socket.
@pytest.mark.parametrize("nodes", [clusters.three_nodes], indirect=True)
def test_status_reports_expiry_lag(ttl_client, nodes):
    name = create_with_ttl(ttl_client)
    plain = create(ttl_client)

    def lag(table):
        return {one["name"]: one for one in nodes.nodes[0].status()["tables"]}[table]["lags_ms"].get("expiry")

    wait_until(lambda: lag(name) == 0, description="an empty expiry backlog")
    assert lag(plain) is None


def test_invalid_ttl_updates_are_rejected_with_aws_messages(client, table):
    def update_ttl(enabled, attribute="expires", name=table):
        specification = {"Enabled": enabled, "AttributeName": attribute}
        client.update_time_to_live(TableName=name, TimeToLiveSpecification=specification)

    with refused("ValidationException", "TimeToLive is already disabled"):
        update_ttl(False)
    update_ttl(True)
    wait_for_status(client, table, "ENABLED")
    with refused("ValidationException", "TimeToLive is already enabled"):
        update_ttl(True)
    for enabled in (True, False):
        with refused("ValidationException") as error:
            update_ttl(enabled, "other")
        words = "TimeToLive is active on a different AttributeName: current AttributeName is expires"
        assert error.message == words
    with refused("ValidationException", "Time to live has been modified multiple times within a fixed interval"):
        update_ttl(False)
    missing = "Requested resource not found: Table: nowhere not found"
    with refused("ResourceNotFoundException", missing):
        update_ttl(True, name="nowhere")
    with refused("ResourceNotFoundException", missing):
        status(client, "nowhere")
    with refused("ValidationException", "Member must have length less than or equal to 255"):
        update_ttl(True, "a" * 256)


def test_only_items_with_valid_past_expiry_are_deleted(ttl_client):
    table = create_with_ttl(ttl_client)
    soon = now() + 2
    put(ttl_client, table, "due", expires=number(soon))
    put(ttl_client, table, "due in part", expires=number(f"{soon}.5"))
    put(ttl_client, table, "over", expires=number(now() - HOUR_S))
    put(ttl_client, table, "later", expires=number(now() + HOUR_S))
    put(ttl_client, table, "years ago", expires=number(now() - FIVE_YEARS_S - HOUR_S))
    put(ttl_client, table, "text", expires={"S": str(soon)})
    put(ttl_client, table, "nested", expires={"M": {"expires": number(soon)}})
    put(ttl_client, table, "milliseconds", expires=number(soon * 1000))
    put(ttl_client, table, "negative", expires=number(-5))
    put(ttl_client, table, "none")
    kept = ["later", "years ago", "text", "nested", "milliseconds", "negative", "none"]
    if time.time() < soon:
        assert "due" in hashes(ttl_client, table)
    wait_for_remaining(ttl_client, table, kept)


def test_item_renewed_before_deletion_is_kept(ttl_client):
    table = create_with_ttl(ttl_client)
    for round in range(12):
        put(ttl_client, table, f"renewed {round}", expires=number(now() + 1))
    until = time.time() + 4
    renewed = set()
    while time.time() < until:
        for round in range(12):
            if round in renewed:
                continue
            try:
                ttl_client.update_item(
                    TableName=table,
                    Key={"h": {"S": f"renewed {round}"}, "r": {"N": "1"}},
                    UpdateExpression="SET expires = :later",
                    ConditionExpression="attribute_exists(h)",
                    ExpressionAttributeValues={":later": number(now() + HOUR_S)},
                )
                renewed.add(round)
            except ttl_client.exceptions.ConditionalCheckFailedException:
                pass
            # Spread the TTL extensions, so that they happen before, at or after the item's expiry.
            time.sleep(0.15)
    expected = [f"renewed {round}" for round in renewed]
    put(ttl_client, table, "marker", expires=number(now()))
    wait_for_remaining(ttl_client, table, expected)


def test_items_written_before_enabling_ttl_expire(ttl_client, nodes):
    table = create(ttl_client)
    with nodes.resource(node=-1).Table(table).batch_writer() as batch:
        for position in range(700):
            batch.put_item(Item={"h": f"old {position}", "r": 1, "expires": now() - 5, "other": now() + HOUR_S})
        batch.put_item(Item={"h": "kept", "r": 1, "expires": now() + HOUR_S, "other": now() + HOUR_S})
    change(ttl_client, table, True)
    wait_for_status(ttl_client, table, "ENABLED")
    wait_for_remaining(ttl_client, table, ["kept"])


def test_ttl_can_be_disabled_and_reenabled_with_another_attribute(ttl_client):
    table = create_with_ttl(ttl_client)
    change(ttl_client, table, False)
    wait_for_status(ttl_client, table, "DISABLED")
    assert status(ttl_client, table) == {"TimeToLiveStatus": "DISABLED"}
    put(ttl_client, table, "first", expires=number(now() - 5), other=number(now() + HOUR_S))
    put(ttl_client, table, "second", expires=number(now() + HOUR_S), other=number(now() - 5))
    control = create_with_ttl(ttl_client)
    put(ttl_client, control, "control", expires=number(now() - 5))
    wait_for_remaining(ttl_client, control, [])
    assert hashes(ttl_client, table) == ["first", "second"]
    change(ttl_client, table, True, "other")
    wait_for_status(ttl_client, table, "ENABLED")
    wait_for_remaining(ttl_client, table, ["first"])


def test_expiry_updates_streams_indexes_and_item_count(ttl_client, nodes):
    table = create_with_ttl(
        ttl_client,
        StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
        GlobalSecondaryIndexes=[
            {
                "IndexName": "anywhere",
                "KeySchema": [{"AttributeName": "l", "KeyType": "HASH"}],
                "Projection": {"ProjectionType": "ALL"},
            }
        ],
    )
    put(ttl_client, table, "kept", l={"S": "x"}, expires=number(now() + HOUR_S))
    put(ttl_client, table, "by hand", l={"S": "x"})
    key = {"h": {"S": "by hand"}, "r": {"N": "1"}}
    ttl_client.delete_item(TableName=table, Key=key)
    for position in range(3):
        put(ttl_client, table, "gone", position, l={"S": "x"}, expires=number(now() - 5))
    wait_for_remaining(ttl_client, table, ["kept"])

    def entries(**query):
        values = query.pop("values")
        query = {"TableName": table, "Select": "COUNT", "ExpressionAttributeValues": values} | query
        return ttl_client.query(**query)["Count"]

    local = {"IndexName": "by-l", "ConsistentRead": True, "KeyConditionExpression": "h = :h AND l = :l"}
    assert entries(**local, values={":h": {"S": "gone"}, ":l": {"S": "x"}}) == 0
    assert entries(**local, values={":h": {"S": "kept"}, ":l": {"S": "x"}}) == 1
    anywhere = {"IndexName": "anywhere", "KeyConditionExpression": "l = :l"}
    wait_until(
        lambda: entries(**anywhere, values={":l": {"S": "x"}}) == 1, description="the global index to be updated"
    )
    wait_until(
        lambda: ttl_client.describe_table(TableName=table)["Table"]["ItemCount"] == 1,
        description="the item count to be updated",
    )
    removed = [record for record in records(nodes, ttl_client, table) if record["eventName"] == "REMOVE"]
    assert len(removed) == 4
    for record in removed:
        image = record["dynamodb"]["OldImage"]
        if image["h"]["S"] == "gone":
            assert record["userIdentity"] == {"PrincipalId": "dynamodb.amazonaws.com", "Type": "Service"}
            assert "expires" in image
        else:
            assert "userIdentity" not in record


def records(nodes, client, table):
    streams = boto3.client("dynamodbstreams", **nodes._settings(-1, 3, 30, {}))
    arn = client.describe_table(TableName=table)["Table"]["LatestStreamArn"]
    found = []
    for shard in streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]:
        position = {"StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
        iterator = streams.get_shard_iterator(**position)["ShardIterator"]
        while iterator:
            read = streams.get_records(ShardIterator=iterator)
            found += read["Records"]
            iterator = read["Records"] and read.get("NextShardIterator")
    return found


def test_items_written_by_transactions_expire(ttl_client):
    table = create_with_ttl(ttl_client)
    until = time.time() + 4
    sent = 0
    while time.time() < until:
        soon = number(now() + 1)
        items = [{"h": {"S": f"pair {sent}"}, "r": {"N": str(position)}, "expires": soon} for position in (1, 2)]
        writes = [{"Put": {"TableName": table, "Item": item}} for item in items]
        ttl_client.transact_write_items(TransactItems=writes)
        sent += 1
    wait_for_remaining(ttl_client, table, [])


def test_metrics_report_expired_items_and_backlog(ttl_client, nodes):
    before = nodes.metric("stator_expiry_items_expired_total")
    table = create_with_ttl(ttl_client)
    for position in range(5):
        put(ttl_client, table, "due", position, expires=number(now() - 5))
    wait_for_remaining(ttl_client, table, [])
    assert nodes.metric("stator_expiry_items_expired_total") >= before + 5
    wait_until(
        lambda: nodes.metric('stator_consumers_changes_pending{consumer="expiry"}') == 0,
        description="an empty expiry backlog",
    )
    wait_until(lambda: nodes.metric('stator_consumers_lag_seconds{consumer="expiry"}') == 0, description="no lag")


@pytest.mark.parametrize("count", cluster_sizes())
def test_items_expired_during_downtime_are_deleted_after_restart(tmp_path, count):
    nodes = clusters.start(clusters.started_nodes(tmp_path, count))
    try:
        client = nodes.client()
        table = create_with_ttl(client)
        put(client, table, "due", expires=number(now() + 3))
        put(client, table, "later", expires=number(now() + HOUR_S))
        for node in nodes.nodes:
            node.kill()
        time.sleep(4)
        for node in nodes.nodes:
            node.start()
        for node in nodes.nodes:
            node.wait_ready()
        # Send no request to the table, so that the expiry must wake its Raft group. The counter misses a deletion whose
        # leader was killed or replaced, so the first request afterwards decides the test.
        with suppress(AssertionError):
            wait_until(lambda: nodes.metric("stator_expiry_items_expired_total") == 1, DELETION_TIMEOUT_SECONDS)
        assert hashes(client, table) == ["later"]
    finally:
        nodes.kill()
