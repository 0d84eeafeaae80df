"""Capacity: throttling with `--throttling enforce`, and the limits on capacity changes.

Requests are expensive and capacities tiny, so a capacity deficit lasts for minutes and no test depends on its speed.
"""

import cluster as clusters
import pytest
from conftest import NUMBERS, create_table, drop_table
from node_fixtures import cluster_sizes
from refusals import refused

# An item with this value costs 300 capacity units to write and 75 to read.
LARGE = {"S": "x" * (300 * 1024 - 100)}


def three_nodes_by_capacity(folder, *more):
    """Returns three nodes on which a table has only the partitions that its capacity needs."""
    return clusters.started_nodes(folder, 3, *more)


@pytest.fixture(scope="module", params=cluster_sizes(clusters.one_node, three_nodes_by_capacity))
def enforcing(request, tmp_path_factory):
    """A cluster that throttles requests above a table's capacity."""
    cluster = clusters.start(request.param(tmp_path_factory.mktemp("enforcing"), "--throttling", "enforce"))
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module")
def no_retry_client(enforcing):
    """A client that does not retry. Its CreateTable returns only once the balancer has no leader left to move, because
    a new leader forgets the debts of the old one.
    """

    def has_even_leaders():
        status = enforcing.nodes[0].status()
        leaders = [status["catalog_leader"], *(partition["leader"] for partition in status["partitions"])]
        counts = [leaders.count(node["id"]) for node in status["nodes"]]
        return None not in leaders and max(counts) - min(counts) <= 1

    def wait_for_leaders(**_):
        clusters.wait_until(has_even_leaders, description="evenly spread leaders")

    client = enforcing.client(node=-1, attempts_max=1)
    if len(enforcing.nodes) > 1:
        client.meta.events.register("after-call.dynamodb.CreateTable", wait_for_leaders)
    return client


def create(client, read=1, write=1, index=None, **more):
    """Creates a table with partition key `h`. `index` is the capacity of an optional global index on `g`."""
    name = f"capacity-{next(NUMBERS)}"
    arguments = {
        "TableName": name,
        "KeySchema": [{"AttributeName": "h", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "h", "AttributeType": "S"}],
        "BillingMode": "PROVISIONED",
        "ProvisionedThroughput": {"ReadCapacityUnits": read, "WriteCapacityUnits": write},
    }
    if index:
        arguments["AttributeDefinitions"].append({"AttributeName": "g", "AttributeType": "S"})
        arguments["GlobalSecondaryIndexes"] = [
            {
                "IndexName": "by-g",
                "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
                "Projection": {"ProjectionType": "ALL"},
                "ProvisionedThroughput": {"ReadCapacityUnits": index, "WriteCapacityUnits": index},
            }
        ]
    arguments.update(more)
    arguments = {name: value for name, value in arguments.items() if value is not None}
    client.create_table(**arguments)
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 30})
    return name


def arn(name):
    return f"arn:aws:dynamodb:us-east-1:000000000000:table/{name}"


def put(client, table, key, **more):
    return client.put_item(TableName=table, Item={"h": {"S": key}, "large": LARGE, **more})


def reasons(refusal):
    reported = refusal.response.get("ThrottlingReasons") or refusal.response.get("throttlingReasons")
    return [(reason["reason"], reason["resource"]) for reason in reported]


def test_provisioned_table_is_throttled_above_its_capacity(no_retry_client):
    table = create(no_retry_client)
    put(no_retry_client, table, "a")
    with refused(
        "ProvisionedThroughputExceededException", "provisioned throughput for the table was exceeded"
    ) as error:
        put(no_retry_client, table, "b")
    assert reasons(error) == [("TableWriteProvisionedThroughputExceeded", arn(table))]
    read = no_retry_client.get_item(
        TableName=table, Key={"h": {"S": "a"}}, ConsistentRead=True, ReturnConsumedCapacity="TOTAL"
    )
    assert read["ConsumedCapacity"]["CapacityUnits"] == 75
    for consistent in (True, False):
        with refused("ProvisionedThroughputExceededException") as error:
            no_retry_client.get_item(TableName=table, Key={"h": {"S": "b"}}, ConsistentRead=consistent)
        assert reasons(error) == [("TableReadProvisionedThroughputExceeded", arn(table))]
    with refused("ProvisionedThroughputExceededException"):
        no_retry_client.scan(TableName=table)


def test_a_throttled_write_has_no_effect(no_retry_client):
    table = create(no_retry_client, read=1_000)
    put(no_retry_client, table, "a")
    with refused("ProvisionedThroughputExceededException"):
        no_retry_client.update_item(
            TableName=table,
            Key={"h": {"S": "a"}},
            UpdateExpression="SET n = :n",
            ExpressionAttributeValues={":n": {"N": "1"}},
        )
    item = no_retry_client.get_item(TableName=table, Key={"h": {"S": "a"}}, ConsistentRead=True)["Item"]
    assert "n" not in item


def test_global_index_is_throttled_by_its_own_capacity(no_retry_client):
    table = create(no_retry_client, read=1_000, write=1_000, index=1)
    put(no_retry_client, table, "a", g={"S": "g"})
    with refused(
        "ProvisionedThroughputExceededException", "global secondary indexes of the table was exceeded"
    ) as error:
        put(no_retry_client, table, "b", g={"S": "g"})
    assert reasons(error) == [("IndexWriteProvisionedThroughputExceeded", arn(table) + "/index/by-g")]
    # A write that does not touch the index succeeds, and the throttled write was not applied.
    put(no_retry_client, table, "c")
    observed = no_retry_client.scan(TableName=table, ConsistentRead=True, ProjectionExpression="h")["Items"]
    assert sorted(item["h"]["S"] for item in observed) == ["a", "c"]

    def query():
        return no_retry_client.query(
            TableName=table,
            IndexName="by-g",
            KeyConditionExpression="g = :g",
            ExpressionAttributeValues={":g": {"S": "g"}},
        )

    # Repeat the query, because it costs only half a unit until the item reaches the index.
    with refused("ProvisionedThroughputExceededException") as error:
        for _ in range(100):
            query()
    assert reasons(error) == [("IndexReadProvisionedThroughputExceeded", arn(table) + "/index/by-g")]


def test_on_demand_table_is_throttled_above_its_maximum_throughput(no_retry_client):
    maximum = {"MaxReadRequestUnits": 1_000, "MaxWriteRequestUnits": 1}
    table = create(
        no_retry_client, BillingMode="PAY_PER_REQUEST", ProvisionedThroughput=None, OnDemandThroughput=maximum
    )
    put(no_retry_client, table, "a")
    with refused("ThrottlingException", "maximum OnDemandThroughput") as error:
        put(no_retry_client, table, "a")
    assert reasons(error) == [("TableWriteMaxOnDemandThroughputExceeded", arn(table))]


def test_hot_index_partition_throttles_only_writes_to_that_index(tmp_path):
    """Each of the index's four partitions allows 1,000 units per second. The table allows far more."""
    nodes = clusters.three_nodes(tmp_path, "--throttling", "enforce", "--partitions", "4")
    try:
        client = clusters.start(nodes).client(node=-1, attempts_max=1)
        by_g = {"IndexName": "by-g", "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}]}
        table = create(
            client,
            BillingMode="PAY_PER_REQUEST",
            ProvisionedThroughput=None,
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in "hg"],
            GlobalSecondaryIndexes=[by_g | {"Projection": {"ProjectionType": "ALL"}}],
            WarmThroughput={"ReadUnitsPerSecond": 12_000, "WriteUnitsPerSecond": 40_000},
        )
        client.update_contributor_insights(TableName=table, IndexName="by-g", ContributorInsightsAction="ENABLE")
        hot = {"g": {"S": "hot"}}
        with refused("ThrottlingException") as error:
            for batch in range(100):
                items = [{"h": {"S": f"{batch}-{number}"}, "large": LARGE} | hot for number in range(25)]
                client.batch_write_item(RequestItems={table: [{"PutRequest": {"Item": item}} for item in items]})
                client.put_item(TableName=table, Item={"h": {"S": "small"}, "n": {"N": str(batch)}} | hot)
        assert reasons(error) == [("IndexWriteKeyRangeThroughputExceeded", arn(table) + "/index/by-g")]
        put(client, table, "of no index")

        def throttled_keys():
            reported = nodes.nodes[0].ask("insights", table, "--index", "by-g")
            return reported and [one["key"] for one in reported["throttled_partition_keys"]]

        def is_written():
            try:
                client.put_item(TableName=table, Item={"h": {"S": "small"}} | hot)
            except client.exceptions.ThrottlingException:
                return False
            return True

        assert throttled_keys() == [hot]
        clusters.wait_until(is_written, 60, "the end of throttling")
    finally:
        nodes.kill()


def test_batch_returns_throttled_items_as_unprocessed(no_retry_client):
    table = create(no_retry_client, read=1_000)

    def write(keys):
        requests = [{"PutRequest": {"Item": {"h": {"S": key}, "large": LARGE}}} for key in keys]
        return no_retry_client.batch_write_item(RequestItems={table: requests})

    unprocessed = write(["a", "b", "c"])["UnprocessedItems"][table]
    assert len(unprocessed) == 2
    with refused("ProvisionedThroughputExceededException"):
        write(["d", "e"])
    statements = [{"Statement": f"INSERT INTO \"{table}\" VALUE {{'h': '{key}'}}"} for key in "fg"]
    codes = [
        answer["Error"]["Code"]
        for answer in no_retry_client.batch_execute_statement(Statements=statements)["Responses"]
    ]
    assert codes == ["ProvisionedThroughputExceeded"] * 2


def test_throttled_transaction_is_cancelled(no_retry_client):
    table = create(no_retry_client)
    other = create(no_retry_client, write=1_000)
    put(no_retry_client, table, "a")
    for tables in ([table, table], [table, other]):
        puts = [{"Put": {"TableName": table, "Item": {"h": {"S": str(at)}}}} for at, table in enumerate(tables)]
        with refused("TransactionCanceledException", "ProvisionedThroughputExceeded") as error:
            no_retry_client.transact_write_items(TransactItems=puts)
        codes = [reason["Code"] for reason in error.response["CancellationReasons"]]
        expected = ["ProvisionedThroughputExceeded" if name == table else "None" for name in tables]
        assert codes == expected
    no_retry_client.get_item(TableName=table, Key={"h": {"S": "a"}}, ConsistentRead=True)
    with refused("TransactionCanceledException", "ProvisionedThroughputExceeded"):
        no_retry_client.transact_get_items(TransactItems=[{"Get": {"TableName": table, "Key": {"h": {"S": "a"}}}}])


def test_throttled_write_is_counted_in_metrics(no_retry_client, enforcing):
    table = create(no_retry_client)
    put(no_retry_client, table, "a")
    with refused("ProvisionedThroughputExceededException"):
        put(no_retry_client, table, "b")
    counted = []
    for node in enforcing.nodes:
        named = f'table="{table}"'
        counted += [
            line
            for line in node.metrics().splitlines()
            if "stator_replica_commands_throttled_total" in line and named in line
        ]
    (line,) = counted
    assert 'reason="TableWriteProvisionedThroughputExceeded"' in line and line.endswith(" 1")


def test_raising_capacity_ends_throttling(no_retry_client):
    table = create(no_retry_client)
    put(no_retry_client, table, "a")
    with refused("ProvisionedThroughputExceededException"):
        put(no_retry_client, table, "b")
    throughput = {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1_000}
    no_retry_client.update_table(TableName=table, ProvisionedThroughput=throughput)

    def is_written():
        try:
            put(no_retry_client, table, "b")
        except no_retry_client.exceptions.ProvisionedThroughputExceededException:
            return False
        return True

    clusters.wait_until(is_written, description="the end of throttling")


def test_throttling_is_off_by_default(client):
    table = create(client)
    for key in "abc":
        put(client, table, key)
        client.get_item(TableName=table, Key={"h": {"S": key}})
    drop_table(client, table)


@pytest.mark.usefixtures("same_utc_day")
def test_fifth_capacity_decrease_in_a_day_is_refused(client):
    table = create(client, read=20)
    for units in (19, 18, 17, 16):
        client.update_table(
            TableName=table, ProvisionedThroughput={"ReadCapacityUnits": units, "WriteCapacityUnits": 1}
        )
    observed = client.describe_table(TableName=table)["Table"]["ProvisionedThroughput"]
    assert (observed["NumberOfDecreasesToday"], observed["ReadCapacityUnits"]) == (4, 16)
    with refused("LimitExceededException", "Number of decreases today: 4. Last decrease at "):
        client.update_table(TableName=table, ProvisionedThroughput={"ReadCapacityUnits": 15, "WriteCapacityUnits": 1})
    client.update_table(TableName=table, ProvisionedThroughput={"ReadCapacityUnits": 30, "WriteCapacityUnits": 1})
    observed = client.describe_table(TableName=table)["Table"]
    assert observed["WarmThroughput"]["ReadUnitsPerSecond"] == 30
    throughput = observed["ProvisionedThroughput"]
    assert throughput["LastIncreaseDateTime"] >= throughput["LastDecreaseDateTime"]
    drop_table(client, table)


def test_fifth_switch_to_on_demand_in_a_day_is_refused(client):
    table = create(client)
    throughput = {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1}
    for _ in range(4):
        client.update_table(TableName=table, BillingMode="PAY_PER_REQUEST")
        client.update_table(TableName=table, BillingMode="PROVISIONED", ProvisionedThroughput=throughput)
    with refused("LimitExceededException", "Update to PayPerRequest mode are limited to 4 times in 1 day(s)"):
        client.update_table(TableName=table, BillingMode="PAY_PER_REQUEST")
    warm = client.describe_table(TableName=table)["Table"]["WarmThroughput"]
    assert (warm["ReadUnitsPerSecond"], warm["WriteUnitsPerSecond"]) == (12_000, 4_000)
    drop_table(client, table)


WARM = {"ReadUnitsPerSecond": 15_000, "WriteUnitsPerSecond": 4_000}


def test_create_table_response_has_only_the_requested_warm_throughputs(client, table_name):
    keys = [{"AttributeName": "h", "KeyType": "HASH"}]
    index = {"KeySchema": keys, "Projection": {"ProjectionType": "ALL"}}
    indexes = [index | {"IndexName": "warm", "WarmThroughput": WARM}, index | {"IndexName": "plain"}]
    created = create_table(
        client, table_name, WarmThroughput={"ReadUnitsPerSecond": 15_000}, GlobalSecondaryIndexes=indexes
    )
    described = [one.get("WarmThroughput") for one in [created, *created["GlobalSecondaryIndexes"]]]
    assert described == [WARM | {"Status": "UPDATING"}] * 2 + [None]
    drop_table(client, table_name)


def test_requested_warm_throughput_stays_below_higher_capacity_in_update_and_create(client):
    capacity = {"ReadCapacityUnits": 20_000, "WriteCapacityUnits": 1}
    updated, created = create(client, WarmThroughput=WARM), create(client, read=20_000, WarmThroughput=WARM)
    client.update_table(TableName=updated, ProvisionedThroughput=capacity)
    for table in (updated, created):
        assert client.describe_table(TableName=table)["Table"]["WarmThroughput"].items() >= WARM.items()
        drop_table(client, table)


def test_on_demand_limit_removed_with_minus_one_is_not_described(client, table_name):
    def limits():
        table = client.describe_table(TableName=table_name)["Table"]
        return table["TableStatus"] == "ACTIVE" and [table.get("OnDemandThroughput")]

    create_table(client, table_name, OnDemandThroughput={"MaxReadRequestUnits": 7, "MaxWriteRequestUnits": 8})
    for removed, expected in [("MaxWriteRequestUnits", {"MaxReadRequestUnits": 7}), ("MaxReadRequestUnits", None)]:
        client.update_table(TableName=table_name, OnDemandThroughput={removed: -1})
        assert clusters.wait_until(limits, description="an active table") == [expected]
    drop_table(client, table_name)
