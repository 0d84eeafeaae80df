"""Pairs of features that no other file tests together. docs/design/testing.md has the table of all pairs.

Every table here has one partition, so its stream has a total order. To show that a record is absent, a test writes a
later item and waits for that item's record.
"""

import json
import time

import pytest

import cluster as clusters
from cluster import REGION, wait_until
from conftest import create_table, drop_table
from refusals import refused
from region import Region
from test_accelerator import accelerate, get, hits, put
from test_backup_commands import point_in_time, back_up, stator
from test_backups import BY_G, TYPES, fill, item, items, recover
from test_export import command as export, in_folder
from test_functions import lambda_client
from test_global_table_safety import replicate, wait_active
from test_global_tables import AWAY
from test_streams import change_stream, everything, iterator, latest, shards, streams_client, text
from test_triggers import STREAM, function, mapping, recorded_events, notes, source  # noqa: F401


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """One node of `stator start`, because `stator dev` enforces no policies.

    It keeps the default archive interval. With a short one, changes before and after a restore time would be in
    different segments, and a change with a wrong timestamp would go unnoticed.
    """
    region = Region(tmp_path_factory.mktemp(REGION), REGION, "--partitions", "1")
    clusters.start(region.cluster)
    yield region
    region.cluster.kill()


@pytest.fixture(scope="module")
def away(home, tmp_path_factory):
    """A second region, linked with the first."""
    region = Region(tmp_path_factory.mktemp(AWAY), AWAY, "--partitions", "1")
    clusters.start(region.cluster)
    try:
        home.link(region)
        home.wait_for_links(eu_west_1=True)
        yield region
    finally:
        region.cluster.kill()


@pytest.fixture(scope="module")
def cluster(home):
    return home.cluster


@pytest.fixture(scope="module")
def client(cluster):
    return cluster.client()


@pytest.fixture(scope="module")
def functions(cluster):
    return lambda_client(cluster)


@pytest.fixture(scope="module")
def streams(cluster):
    return streams_client(cluster)


@pytest.fixture
def other_table(client, table_name):
    """A second table, so that a transaction spans two partitions."""
    create_table(client, f"{table_name}-other")
    return f"{table_name}-other"


def expired():
    """Returns an attribute that makes an item expire as soon as time to live is enabled."""
    return {"expires": {"N": str(int(time.time()) - 60)}}


def enable_ttl(client, table):
    client.update_time_to_live(TableName=table, TimeToLiveSpecification={"Enabled": True, "AttributeName": "expires"})


def table_arn(client, table):
    return client.describe_table(TableName=table)["Table"]["TableArn"]


def deny(client, arn, *actions):
    """Denies the actions to every caller, the root key included."""
    actions = [f"dynamodb:{action}" for action in actions]
    statement = {"Effect": "Deny", "Principal": "*", "Action": actions, "Resource": arn}
    client.put_resource_policy(ResourceArn=arn, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    # After this read, the node enforces the new policy.
    client.get_resource_policy(ResourceArn=arn)


def key_of(number):
    return {name: item(number)[name] for name in ("h", "r")}


def failing_check(table, key):
    """Returns a transaction action whose condition fails, which cancels the transaction."""
    return {"ConditionCheck": {"TableName": table, "Key": key, "ConditionExpression": "attribute_exists(absent)"}}


def enable_cache(cluster, table):
    """Serves the table's HTTP reads from the cache, at the default level `fresh`."""
    assert accelerate(cluster, table).returncode == 0
    listed = {"name": table, "consistency": "fresh", "for_http": True}
    wait_until(lambda: listed in cluster.nodes[0].ask("tables", "list"), description="an accelerated table")


def wait_cached(cluster, kind, read):
    """Repeats the read until the cache answers it, and returns that answer."""

    def cached_answer():
        before = hits(cluster, kind)
        answer = read()
        return [answer] if hits(cluster, kind) > before else None

    return wait_until(cached_answer, description="a cache hit")[0]


def restore_in_place(client, node, table):
    """Replaces the table by its latest backup."""
    drop_table(client, table)
    wait_until(lambda: table not in client.list_tables()["TableNames"], description="the deletion of the table")
    stator(node, "restore", table)
    wait_active(client, table)


def restore_to(node, table, moment):
    """Returns the name of the new table."""
    stator(node, "restore", table, "--time", moment.isoformat(), "--to", f"{table}-restored")
    return f"{table}-restored"


def test_a_trigger_filtered_by_service_identity_gets_only_ttl_deletes(client, source, mapping, notes):
    """The filter is the one in AWS's guide, "DynamoDB Streams and Time to Live"."""
    table = source["TableName"]
    pattern = {"userIdentity": {"type": ["Service"], "principalId": ["dynamodb.amazonaws.com"]}}
    mapping(FilterCriteria={"Filters": [{"Pattern": json.dumps(pattern)}]})
    client.put_item(TableName=table, Item=text(pk="deleted") | expired())
    client.delete_item(TableName=table, Key=text(pk="deleted"))
    client.put_item(TableName=table, Item=text(pk="expired") | expired())
    enable_ttl(client, table)
    wait_until(lambda: ("REMOVE", "expired") in recorded_events(client, notes), 60, "the call for the expired item")
    assert recorded_events(client, notes) == [("REMOVE", "expired")]


@pytest.mark.parametrize("is_global", [False, True], ids=["one region", "global table"])
def test_a_restore_to_a_time_before_expiry_has_the_expired_items(request, home, client, table_name, is_global):
    create_table(client, table_name)
    if is_global:
        request.getfixturevalue("away")
        replicate(client, table_name)
    recover(client, table_name)
    back_up(home.node, table_name)
    written = [item(number, **expired()) for number in range(5)]
    for one in written:
        client.put_item(TableName=table_name, Item=one)
    before_expiry = point_in_time()
    enable_ttl(client, table_name)
    wait_until(lambda: not items(client, table_name), 60, "the expiry of all items")

    assert items(client, restore_to(home.node, table_name, before_expiry)) == written
    stator(home.node, "restore", table_name, "--to", f"{table_name}-latest")
    assert items(client, f"{table_name}-latest") == []


def test_incremental_export_of_a_global_table_includes_ttl_deletes(home, away, client, table_name, tmp_path):
    create_table(client, table_name)
    replicate(client, table_name)
    recover(client, table_name)
    back_up(home.node, table_name)
    written = [item(number, **expired()) for number in range(5)]
    for one in written:
        client.put_item(TableName=table_name, Item=one)
    before_expiry = point_in_time()
    enable_ttl(client, table_name)
    wait_until(lambda: not items(client, table_name), 60, "the expiry of all items")

    period = ["--from", before_expiry.isoformat(), "--time", point_in_time().isoformat()]
    records = in_folder(tmp_path, export(home.node, table_name, "--to", tmp_path, *period)).records()
    assert [sorted(record) for record in records] == [["Keys", "Metadata", "OldImage"]] * len(written)


def test_items_expire_even_if_a_resource_policy_denies_delete_item(client, table):
    arn = table_arn(client, table)
    client.put_item(TableName=table, Item=item(1, **expired()))
    deny(client, arn, "UpdateTimeToLive")
    with refused("AccessDeniedException", "dynamodb:UpdateTimeToLive"):
        enable_ttl(client, table)

    deny(client, arn, "DeleteItem")
    with refused("AccessDeniedException", "dynamodb:DeleteItem"):
        client.delete_item(TableName=table, Key=key_of(1))
    enable_ttl(client, table)
    wait_until(lambda: not items(client, table), description="the expiry of the item")


def test_indexes_show_a_committed_transaction_and_nothing_of_a_cancelled_one(client, table_name, other_table):
    create_table(client, table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    fill(client, table_name, range(3))
    cancelled = [
        {"Put": {"TableName": table_name, "Item": item(9)}},
        {"Delete": {"TableName": table_name, "Key": key_of(0)}},
    ]
    with refused("TransactionCanceledException"):
        client.transact_write_items(TransactItems=[*cancelled, failing_check(other_table, key_of(0))])

    move = {"UpdateExpression": "SET g = :new, l = :new", "ExpressionAttributeValues": {":new": {"S": "moved"}}}
    committed = [
        {"Update": {"TableName": table_name, "Key": key_of(1)} | move},
        {"Delete": {"TableName": table_name, "Key": key_of(2)}},
        {"Put": {"TableName": table_name, "Item": item(3)}},
        {"Put": {"TableName": other_table, "Item": item(3)}},
    ]
    client.transact_write_items(TransactItems=committed)
    expected = [item(0), item(1, **text(g="moved", l="moved")), item(3)]
    assert items(client, table_name, IndexName="by-l", ConsistentRead=True) == expected
    wait_until(lambda: items(client, table_name, IndexName="by-g") == expected, description="the global index")


def test_a_trigger_gets_the_writes_of_a_committed_transaction_only(client, source, mapping, notes, other_table):
    def puts(*names):
        return [{"Put": {"TableName": source["TableName"], "Item": text(pk=name)}} for name in names]

    mapping()
    with refused("TransactionCanceledException"):
        client.transact_write_items(TransactItems=[*puts("cancelled"), failing_check(other_table, key_of(0))])
    client.transact_write_items(TransactItems=[*puts("a", "b"), {"Put": {"TableName": other_table, "Item": item(0)}}])
    client.put_item(TableName=source["TableName"], Item=text(pk="last"))
    wait_until(lambda: ("INSERT", "last") in recorded_events(client, notes), 60, "the call for the last write")
    assert recorded_events(client, notes) == [("INSERT", "a"), ("INSERT", "b"), ("INSERT", "last")]


@pytest.mark.parametrize("action", ["PutItem", "UpdateItem", "DeleteItem", "ConditionCheckItem"])
def test_transaction_with_one_denied_action_writes_nothing(client, table, other_table, action):
    """AWS authorizes each part as the single operation: "Using IAM with DynamoDB transactions"."""
    keyed = {"TableName": table, "Key": key_of(1)}
    parts = {
        "PutItem": {"Put": {"TableName": table, "Item": item(1)}},
        "UpdateItem": {"Update": keyed | {"UpdateExpression": "REMOVE g"}},
        "DeleteItem": {"Delete": keyed},
        "ConditionCheckItem": {"ConditionCheck": keyed | {"ConditionExpression": "attribute_not_exists(absent)"}},
    }
    allowed = {"Put": {"TableName": other_table, "Item": item(1)}}
    deny(client, table_arn(client, table), action)
    with refused("AccessDeniedException", f"dynamodb:{action}"):
        client.transact_write_items(TransactItems=[allowed, parts.pop(action)])
    assert items(client, table) == items(client, other_table) == []

    for part in parts.values():
        client.transact_write_items(TransactItems=[allowed, part])
    assert items(client, other_table) == [item(1)]


def test_transactional_reads_are_refused_where_get_item_is_denied(client, table, other_table):
    reads = [{"Get": {"TableName": name, "Key": key_of(1)}} for name in (other_table, table)]
    deny(client, table_arn(client, table), "GetItem")
    with refused("AccessDeniedException", "dynamodb:GetItem"):
        client.transact_get_items(TransactItems=reads)
    assert client.transact_get_items(TransactItems=reads[:1])["Responses"] == [{}]


def test_backfilling_and_updating_an_index_adds_no_stream_records(client, streams, table_name):
    create_table(client, table_name, StreamSpecification=STREAM)
    fill(client, table_name, range(5))
    client.update_table(
        TableName=table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexUpdates=[{"Create": BY_G}]
    )

    def is_index_active():
        (index,) = client.describe_table(TableName=table_name)["Table"]["GlobalSecondaryIndexes"]
        return index["IndexStatus"] == "ACTIVE"

    wait_until(is_index_active, description="the backfill")
    moved = item(0, **text(g="moved", l="moved"))
    client.put_item(TableName=table_name, Item=moved)
    expected = [moved, *map(item, range(1, 5))]
    wait_until(lambda: items(client, table_name, IndexName="by-g") == expected, description="the global index")
    records = everything(streams, latest(client, table_name))
    assert [record["eventName"] for record in records] == ["INSERT"] * 5 + ["MODIFY"]


@pytest.mark.parametrize("index, attribute", [("by-l", "h"), ("by-g", "g")], ids=["local", "global"])
def test_cached_index_query_reflects_later_writes_to_the_table(cluster, client, table_name, index, attribute):
    create_table(client, table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    enable_cache(cluster, table_name)
    condition = {"KeyConditionExpression": f"{attribute} = :key"}
    condition["ExpressionAttributeValues"] = {":key": item(1)[attribute]}

    def query():
        return client.query(TableName=table_name, IndexName=index, **condition)["Items"]

    def assert_query_returns(expected):
        # Wait only for the global index, because only that index is updated asynchronously.
        if index == "by-g":
            wait_until(lambda: query() == expected, description="the global index")
        assert query() == expected
        assert wait_cached(cluster, "query", query) == expected

    assert_query_returns([])
    client.put_item(TableName=table_name, Item=item(1))
    assert_query_returns([item(1)])
    client.update_item(TableName=table_name, Key=key_of(1), UpdateExpression="REMOVE g, l")
    assert_query_returns([])


def test_streams_and_pitr_each_keep_working_when_the_other_is_disabled(home, client, streams, table_name):
    """Both read the partition's change log, which must keep a record until its last consumer has it."""
    create_table(client, table_name, StreamSpecification=STREAM)
    recover(client, table_name)
    fill(client, table_name, range(3))
    back_up(home.node, table_name)
    recover(client, table_name, False)
    fill(client, table_name, range(3, 6))
    records = everything(streams, latest(client, table_name))
    assert sorted(int(record["dynamodb"]["Keys"]["r"]["N"]) for record in records) == list(range(6))

    recover(client, table_name)
    back_up(home.node, table_name)
    fill(client, table_name, range(6, 9))
    change_stream(client, table_name, {"StreamEnabled": False})
    fill(client, table_name, range(9, 12))
    moment = point_in_time()
    fill(client, table_name, [12])
    assert items(client, restore_to(home.node, table_name, moment)) == [item(number) for number in range(12)]


def test_stream_policy_also_denies_reads_with_iterators_created_before_the_policy(client, streams, source):
    arn = source["LatestStreamArn"]
    client.put_item(TableName=source["TableName"], Item=text(pk="a"))
    (shard,) = shards(streams, arn)
    position = iterator(streams, arn, shard)
    deny(client, arn, "GetRecords")
    with refused("AccessDeniedException", "dynamodb:GetRecords"):
        streams.get_records(ShardIterator=position)
    client.delete_resource_policy(ResourceArn=arn)
    with refused("PolicyNotFoundException"):
        client.get_resource_policy(ResourceArn=arn)
    assert len(streams.get_records(ShardIterator=position)["Records"]) == 1


def test_a_write_by_a_triggered_function_invalidates_the_cache(cluster, client, streams, source, mapping, notes):
    client.put_item(TableName=source["TableName"], Item=text(pk="a"))
    (record,) = everything(streams, source["LatestStreamArn"])
    enable_cache(cluster, notes)

    def note():
        return client.get_item(TableName=notes, Key=text(pk=record["eventID"])).get("Item")

    assert wait_cached(cluster, "item", note) is None
    mapping()
    assert wait_until(note, 60, "the function's write")["of"] == {"S": "a"}


def test_restoring_a_table_in_place_invokes_no_function_for_its_items(
    home, client, functions, source, function, mapping, notes
):
    table = source["TableName"]
    mapping()
    client.put_item(TableName=table, Item=text(pk="restored"))
    wait_until(lambda: recorded_events(client, notes), 60, "the call for the original write")
    back_up(home.node, table)
    restore_in_place(client, home.node, table)
    assert client.scan(TableName=table, ConsistentRead=True)["Items"] == [text(pk="restored")]

    stream = change_stream(client, table, STREAM)["LatestStreamArn"]
    assert functions.list_event_source_mappings(EventSourceArn=stream)["EventSourceMappings"] == []
    functions.create_event_source_mapping(FunctionName=function, EventSourceArn=stream, StartingPosition="TRIM_HORIZON")
    client.put_item(TableName=table, Item=text(pk="later"))
    wait_until(lambda: ("INSERT", "later") in recorded_events(client, notes), 60, "the call for the later write")
    calls = client.scan(TableName=notes, ConsistentRead=True)["Items"]
    sources = sorted((call["of"]["S"], call["source"]["S"]) for call in calls)
    assert sources == [("later", stream), ("restored", source["LatestStreamArn"])]


def test_writes_and_deletes_from_another_region_invalidate_the_cache(cluster, client, away, table_name):
    create_table(client, table_name)
    replicate(client, table_name)
    enable_cache(cluster, table_name)
    remote = away.cluster.client()
    wait_active(remote, table_name)

    def read():
        return get(client, table_name, 1)

    assert wait_cached(cluster, "item", read) is None
    for value in (1, 2):
        put(remote, table_name, 1, value)
        wait_until(lambda value=value: read() == value, description="the other region's write")
        assert wait_cached(cluster, "item", read) == value
    remote.delete_item(TableName=table_name, Key={"h": {"S": "a"}, "r": {"N": "1"}})
    wait_until(lambda: read() is None, description="the other region's delete")


def test_a_table_restored_under_its_name_is_not_served_from_the_old_cache(home, cluster, client, table):
    def read():
        return get(client, table, 1)

    put(client, table, 1, 1)
    back_up(home.node, table)
    put(client, table, 1, 2)
    enable_cache(cluster, table)
    assert wait_cached(cluster, "item", read) == 2
    restore_in_place(client, home.node, table)
    enable_cache(cluster, table)
    assert read() == 1
    assert wait_cached(cluster, "item", read) == 1
