"""`stator faults` and the guarantees that injected faults keep: docs/operations/faults.md."""

import contextlib
import json
import os
import pty
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError, ConnectionClosedError

import cluster as clusters
import dax_wire
import three_regions
import two_regions
from cluster import binary, wait_until
from conftest import create_table
from counts import ROOT
from iam import allow, create_user
from node_fixtures import cluster_sizes
from refusals import refused
from test_audit import last
from test_cached_replies import OK, dax_client
from test_functions import ROLE, lambda_client, zipped

INDEX = {
    "IndexName": "global",
    "KeySchema": [{"AttributeName": "l", "KeyType": "HASH"}],
    "Projection": {"ProjectionType": "ALL"},
}
ADD_ONE = {"UpdateExpression": "ADD n :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
PENDING = 'stator_consumers_changes_pending{consumer="%s"}'
COUNTING_FUNCTION = """
import boto3

def handle(event, context):
    for record in event["Records"]:
        boto3.client("dynamodb").update_item(
            TableName="deliveries", Key=record["dynamodb"]["Keys"], UpdateExpression="ADD n :one",
            ExpressionAttributeValues={":one": {"N": "1"}})
"""


class Faults:
    """Runs `stator faults` against the client port of a cluster's first node."""

    def __init__(self, cluster, access_key=None, secret_key=None):
        self.variables = os.environ | {
            "AWS_ENDPOINT_URL": cluster.nodes[0].endpoint,
            "AWS_ACCESS_KEY_ID": access_key or cluster.access_key,
            "AWS_SECRET_ACCESS_KEY": secret_key or cluster.secret_key,
            "AWS_DEFAULT_REGION": cluster.region,
        }

    def run(self, *arguments):
        command = [binary(), "faults", *map(str, arguments)]
        return subprocess.run(command, capture_output=True, text=True, timeout=120, env=self.variables)

    @contextlib.contextmanager
    def running(self, *before, stdin=subprocess.DEVNULL):
        """Starts `faults run` in a session of its own, and kills what is left of it. `before` goes to `setsid`."""
        script = "ulimit -c 0; echo started; exec sleep 600"
        command = ["setsid", *before, binary(), "faults", "run", "--preset", "latency", "--", "sh", "-c", script]
        with subprocess.Popen(command, env=self.variables, stdin=stdin, stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout.readline() == b"started\n"
                yield process
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def output(self, *arguments):
        done = self.run(*arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def add(self, kind, table, *more):
        return json.loads(self.output("add", kind, "--table", table, *more, "--json"))[0]

    def rules(self):
        return json.loads(self.output("list", "--json"))

    def clear(self):
        self.output("clear")


@pytest.fixture(scope="module")
def trio(tmp_path_factory):
    nodes = clusters.three_nodes(tmp_path_factory.mktemp("faults"), "--allow-faults")
    cluster = clusters.start(clusters.accelerated(nodes))
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module", params=cluster_sizes("one_node", "trio"))
def cluster(request):
    return request.getfixturevalue(request.param)


@pytest.fixture(scope="module")
def client(cluster):
    """A client without retries, of another node than the one that gets the rules."""
    return cluster.client(node=-1, attempts_max=1)


@pytest.fixture
def faults(cluster):
    faults = Faults(cluster)
    yield faults
    faults.clear()


@pytest.fixture
def indexed(client, table_name):
    create_table(client, table_name, GlobalSecondaryIndexes=[INDEX])
    yield table_name
    client.delete_table(TableName=table_name)


def key(number, hash_key="a"):
    return {"h": {"S": hash_key}, "r": {"N": str(number)}}


def puts(count):
    return [{"PutRequest": {"Item": key(number)}} for number in range(count)]


def stored(client, table):
    """Returns the sorted range keys of a table's items."""
    return sorted(int(item["r"]["N"]) for item in client.scan(TableName=table, ConsistentRead=True)["Items"])


def outcome(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return "ok"


def reasons(refusal):
    return [reason["Code"] for reason in refusal.response["CancellationReasons"]]


def insert(table, number):
    return {"Statement": f"INSERT INTO \"{table}\" VALUE {{'h': 'a', 'r': {number}}}"}


@pytest.mark.parametrize(
    ("kind", "code"),
    [
        ("throttling", "ThrottlingException"),
        ("internal-error", "InternalServerError"),
        ("conflict", "TransactionConflictException"),
    ],
)
def test_refused_write_has_no_effect_and_other_tables_and_operations_are_not_hit(
    client, faults, table, shared_table, kind, code
):
    faults.add(kind, table, "--operation", "PutItem,ExecuteStatement")
    assert outcome(client.put_item, TableName=table, Item=key(1)) == code
    assert outcome(client.execute_statement, **insert(table, 2)) == code
    client.update_item(TableName=table, Key=key(3), **ADD_ONE)
    client.put_item(TableName=shared_table, Item=key(1))
    assert stored(client, table) == [3]
    ((matched, injected),) = [(rule["matched"], rule["injected"]) for rule in faults.rules()]
    assert (matched, injected) == (2, 2)


def test_throttling_hits_every_read_and_only_the_selected_table_of_a_batch(client, faults, table, shared_table):
    faults.add("throttling", table)
    query = {"KeyConditionExpression": "h = :h", "ExpressionAttributeValues": {":h": {"S": "a"}}}
    assert outcome(client.get_item, TableName=table, Key=key(1)) == "ThrottlingException"
    assert outcome(client.query, TableName=table, **query) == "ThrottlingException"
    assert outcome(client.scan, TableName=table) == "ThrottlingException"
    assert outcome(client.batch_write_item, RequestItems={table: puts(2)}) == "ThrottlingException"
    reply = client.batch_write_item(RequestItems={table: puts(2), shared_table: puts(2)})
    assert reply["UnprocessedItems"] == {table: puts(2)}
    (response,) = client.batch_execute_statement(Statements=[insert(table, 1)])["Responses"]
    assert response["Error"]["Code"] == "ThrottlingError"
    with refused("TransactionCanceledException") as refusal:
        client.transact_write_items(
            TransactItems=[{"Put": {"TableName": name, "Item": key(1)}} for name in (shared_table, table)]
        )
    assert reasons(refusal) == ["None", "ThrottlingError"]
    client.describe_table(TableName=table)
    faults.clear()
    assert stored(client, table) == []


@pytest.mark.parametrize("kind", ["throttling", "unprocessed"])
def test_batch_is_hit_by_the_rule_of_each_of_its_tables(client, faults, table, shared_table, kind):
    faults.add(kind, table)
    faults.add(kind, shared_table)
    outcome(client.batch_write_item, RequestItems={table: puts(2), shared_table: puts(2)})
    assert [rule["injected"] for rule in faults.rules()] == [1, 1]


def test_lost_reply_closes_the_connection_after_the_nth_successful_write(cluster, client, faults, table):
    rule = faults.add("lost-reply", table, "--nth", 2)
    client.update_item(TableName=table, Key=key(1), **ADD_ONE)
    client.get_item(TableName=table, Key=key(1))
    with refused("ConditionalCheckFailedException"):
        client.delete_item(TableName=table, Key=key(1), ConditionExpression="attribute_not_exists(h)")
    with pytest.raises(ConnectionClosedError):
        client.update_item(TableName=table, Key=key(1), **ADD_ONE)
    assert client.update_item(TableName=table, Key=key(1), ReturnValues="ALL_NEW", **ADD_ONE)["Attributes"]["n"] == {
        "N": "3"
    }
    ((hit,),) = [rule["hits"] for rule in faults.rules()]
    assert (hit["table"], hit["target"], hit["match"]) == (table, "UpdateItem", 2)
    logged = f'rule={rule["id"]} kind="lost-reply" table="{table}"'
    wait_until(lambda: logged in cluster.nodes[-1].log.read_text(), description="the log line of the hit")
    assert cluster.metric('stator_faults_injected_total{kind="lost-reply"}') >= 1


def test_unprocessed_items_are_exactly_those_not_written_and_retries_finish(client, faults, table):
    faults.add("unprocessed", table)
    left = client.batch_write_item(RequestItems={table: puts(25)})["UnprocessedItems"]
    unprocessed = [int(request["PutRequest"]["Item"]["r"]["N"]) for request in left[table]]
    assert sorted(stored(client, table) + unprocessed) == list(range(25))
    while left:
        left = client.batch_write_item(RequestItems=left)["UnprocessedItems"]
    left, rounds, read = {table: {"Keys": [key(number) for number in range(25)], "ConsistentRead": True}}, 0, []
    while left:
        reply = client.batch_get_item(RequestItems=left)
        left, rounds, read = reply["UnprocessedKeys"], rounds + 1, read + reply["Responses"][table]
    assert rounds > 1 and sorted(int(item["r"]["N"]) for item in read) == list(range(25))


def test_conflict_cancels_a_transaction_and_request_tokens_keep_their_meaning(client, faults, table):
    def write(token, names="ab"):
        items = [{"Update": {"TableName": table, "Key": key(0, name), **ADD_ONE}} for name in names]
        client.transact_write_items(TransactItems=items, ClientRequestToken=table + token)

    write("committed")
    faults.add("conflict", table)
    write("committed")
    with refused("TransactionCanceledException") as refusal:
        write("cancelled")
    assert sorted(reasons(refusal)) == ["None", "TransactionConflict"]
    for token in ("committed", "cancelled"):
        with refused("IdempotentParameterMismatchException"):
            write(token, "cd")
    with refused("TransactionCanceledException", "TransactionConflict"):
        client.transact_get_items(TransactItems=[{"Get": {"TableName": table, "Key": key(0)}}])
    assert [item["n"]["N"] for item in client.scan(TableName=table, ConsistentRead=True)["Items"]] == ["1", "1"]
    faults.clear()
    write("cancelled")


def pages_of(client, operation, **arguments):
    """Returns the items of each page. botocore's paginator fails if a page's key makes no progress."""
    if operation != "execute_statement":
        return [page["Items"] for page in client.get_paginator(operation).paginate(**arguments)]
    reply = client.execute_statement(**arguments)
    token = reply.get("NextToken")
    return [reply["Items"], *(pages_of(client, operation, **arguments | {"NextToken": token}) if token else [])]


@pytest.mark.parametrize("kind", ["short-page", "empty-page"])
def test_short_and_empty_pages_lose_and_repeat_nothing(client, faults, indexed, kind):
    items = [key(n, "a" if n < 6 else f"k{n}") | {"l": {"S": f"l{n % 2}"}} for n in range(10)]
    client.batch_write_item(RequestItems={indexed: [{"PutRequest": {"Item": item}} for item in items]})
    wait_until(lambda: client.scan(TableName=indexed, IndexName="global")["Count"] == 10, description="the index")
    strong = {"TableName": indexed, "ConsistentRead": True}
    query = strong | {"KeyConditionExpression": "h = :h", "ExpressionAttributeValues": {":h": {"S": "a"}}}
    odd = {"FilterExpression": "l = :l", "ExpressionAttributeValues": {":h": {"S": "a"}, ":l": {"S": "l1"}}}
    select = f'SELECT * FROM "{indexed}"'
    # Each read, and whether it has empty pages before its last one.
    reads = [
        ("scan", strong, True),
        ("scan", strong | {"IndexName": "by-l"}, True),
        ("scan", {"TableName": indexed, "IndexName": "global"}, True),
        ("scan", strong | {"Segment": 1, "TotalSegments": 2, "Limit": 2}, None),
        ("query", query | {"ScanIndexForward": False}, False),
        ("query", query | odd, True),
        ("execute_statement", {"Statement": select, "ConsistentRead": True}, True),
        ("execute_statement", {"Statement": f"{select} WHERE h IN ['a', 'k7']", "ConsistentRead": True}, False),
    ]
    expected = [sum(pages_of(client, operation, **arguments), []) for operation, arguments, _ in reads]
    faults.add(kind, indexed)
    for (operation, arguments, has_empty_pages), all_items in zip(reads, expected, strict=True):
        pages = pages_of(client, operation, **arguments)
        assert sum(pages, []) == all_items, arguments
        assert max(map(len, pages)) <= 3
        if kind == "empty-page" and has_empty_pages is not None:
            assert ([] in pages[:-1]) == has_empty_pages, arguments


def test_stale_read_returns_the_previous_value_and_never_affects_a_strong_read(client, faults, table):
    def item(number, value):
        return key(number) | {"v": {"S": value}}

    def reads(**strength):
        query = {
            "KeyConditionExpression": "h = :h",
            "FilterExpression": "v <> :other",
            "ProjectionExpression": "v",
            "ExpressionAttributeValues": {":h": {"S": "a"}, ":other": {"S": "other"}},
        }
        batch = client.batch_get_item(RequestItems={table: {"Keys": [key(1), key(2)], **strength}})
        found = [
            [client.get_item(TableName=table, Key=key(number), **strength).get("Item") for number in (1, 2)],
            batch["Responses"][table],
            client.query(TableName=table, **query, **strength)["Items"],
            client.scan(TableName=table, **strength)["Items"],
            client.execute_statement(Statement=f'SELECT * FROM "{table}"', **strength)["Items"],
        ]
        return [[one["v"]["S"] for one in items if one] for items in found]

    client.put_item(TableName=table, Item=item(1, "old"))
    faults.add("stale-read", table, "--delay", "4s")

    def is_stale_after_writes():
        """A slow machine may need longer than the delay, and then tries again."""
        client.put_item(TableName=table, Item=item(1, "old"))
        client.delete_item(TableName=table, Key=key(2))
        client.transact_write_items(TransactItems=[{"Put": {"TableName": table, "Item": item(1, "new")}}])
        client.put_item(TableName=table, Item=item(2, "added"))
        assert reads(ConsistentRead=True) == [["new", "added"]] * 5
        return reads() == [["old"]] * 5

    wait_until(is_stale_after_writes, description="stale reads")
    faults.clear()
    wait_until(lambda: reads() == [["new", "added"]] * 5, description="current reads")


@pytest.mark.slow
def test_stale_items_count_toward_the_size_and_the_cost_of_a_page(client, faults, table):
    faults.add("stale-read", table, "--delay", "4s")

    def has_stale_page():
        for value in ("x" * 390_000, ""):
            for number in range(5):
                client.put_item(TableName=table, Item=key(number) | {"v": {"S": value}})
        page = client.scan(TableName=table, ReturnConsumedCapacity="TOTAL")
        size = sum(len(item["v"]["S"]) for item in page["Items"])
        assert size <= 3 * 390_000 and page["ConsumedCapacity"]["CapacityUnits"] >= size / 8192
        return size > 0

    wait_until(has_stale_page, description="a stale page")


def test_stale_value_is_not_returned_after_the_delay(client, faults, table):
    faults.add("stale-read", table, "--delay", "200ms")
    client.put_item(TableName=table, Item=key(1))
    time.sleep(0.2)
    client.get_item(TableName=table, Key=key(1))
    assert faults.rules()[0]["injected"] == 0


def test_nth_request_is_counted_by_each_node_and_rules_show_in_the_status_of_all(trio):
    faults, clients = Faults(trio), [trio.client(node, attempts_max=1) for node in range(3)]
    create_table(clients[0], "counted")
    faults.add("internal-error", "count*", "--nth", 2)
    for client, node in zip(clients, trio.nodes, strict=True):
        outcomes = [outcome(client.get_item, TableName="counted", Key=key(1)) for _ in range(3)]
        assert outcomes == ["ok", "InternalServerError", "ok"]
        assert "injects internal-error (table count*, only match 2)" in json.dumps(node.status()["notices"])
    (rule,) = faults.rules()
    assert (rule["matched"], sorted(hit["node"] for hit in rule["hits"])) == (9, [1, 2, 3])
    assert trio.metric("stator_faults_rules") == 3
    faults.clear()
    assert trio.metric("stator_faults_rules") == 0


def test_stale_read_never_hits_a_table_that_is_served_from_the_cache(trio):
    faults, client = Faults(trio), trio.client(attempts_max=1)
    create_table(client, "cached")
    accelerate = [binary(), "tables", "accelerate", "cached", "--data", trio.nodes[0].data]
    subprocess.run(accelerate, check=True, capture_output=True)
    faults.add("stale-read", "cached", "--delay", "4s")
    for number in range(1, 4):
        client.update_item(TableName="cached", Key=key(1), **ADD_ONE)
        assert client.get_item(TableName="cached", Key=key(1))["Item"]["n"] == {"N": str(number)}
        assert client.scan(TableName="cached")["Items"][0]["n"] == {"N": str(number)}
    faults.clear()


def test_dax_clients_are_not_hit(trio):
    faults = Faults(trio)
    dax_wire.create_table(trio.client(), dax_wire.TABLE)
    faults.add("throttling", dax_wire.TABLE)
    with dax_client(trio) as ask:
        assert ask(dax_wire.dax_get("one")).startswith(OK)
    assert faults.rules()[0]["matched"] == 0
    faults.clear()


def test_calls_need_their_own_iam_actions_and_are_audited(trio):
    def as_user(*actions):
        user = create_user(trio, *map(allow, actions))
        return Faults(trio, user.access_key, user.secret_key)

    viewer, tester = as_user("dynamodb:*", "stator:ListFaults"), as_user("stator:AddFaults")
    assert "stator:AddFaults" in viewer.run("add", "latency").stderr
    tester.add("latency", "audited")
    assert "stator:ClearFaults" in tester.run("clear").stderr
    assert [rule["table"] for rule in viewer.rules()] == ["audited"]
    assert last(trio.nodes[0], "AddFaults", errorCode=None)["requestParameters"]["rules"][0]["tableName"] == "audited"
    subprocess.run([binary(), "faults", "clear", "--data", trio.nodes[0].data], check=True, capture_output=True)
    assert last(trio.nodes[0], "ClearFaults", errorCode=None)["requestParameters"]["all"]


def test_add_is_refused_without_the_start_flag(web_node):
    refusal = Faults(web_node).run("run", "--preset", "all", "--", "echo", "started")
    assert refusal.returncode != 0 and "--allow-faults" in refusal.stderr and refusal.stdout == ""
    assert Faults(web_node).rules() == []


def test_impossible_rule_is_refused(faults):
    assert "choose from BatchGetItem" in faults.run("add", "unprocessed", "--operation", "PutItem").stderr
    assert "to 4s" in faults.run("add", "stale-read", "--delay", "6s").stderr
    assert "not linked" in faults.run("add", "paused-replication", "--region", "mars-1").stderr
    for arguments in (["add", "latency", "--table", ""], ["run", "--preset", "all", "--table", "", "--", "true"]):
        assert "a value is required for '--table" in faults.run(*arguments).stderr
    assert "there is no rule 999999" in faults.run("clear", 999_999).stderr


def test_seed_repeats_the_choices(client, faults, table):
    def outcomes(seed):
        faults.add("throttling", table, "--probability", 0.5, "--seed", seed)
        found = [outcome(client.get_item, TableName=table, Key=key(1)) for _ in range(16)]
        faults.clear()
        return found

    assert outcomes(1) == outcomes(1) != outcomes(2)


def test_latency_delays_a_request_at_most_until_the_rule_expires(cluster, faults, table):
    client = cluster.client(node=-1, attempts_max=1, seconds_max=100)
    faults.add("latency", table, "--delay", "200ms", "--operation", "GetItem")
    started = time.monotonic()
    client.get_item(TableName=table, Key=key(1))
    assert time.monotonic() - started >= 0.2
    faults.add("latency", table, "--delay", "2m", "--for", "1s")
    client.put_item(TableName=table, Item=key(1))
    wait_until(lambda: faults.rules()[1]["remaining_ms"] == 0, description="the expiry")


@pytest.mark.slow
def test_delayed_requests_leave_memory_for_other_tables(cluster, faults, table, shared_table):
    client, item = cluster.client(node=-1, attempts_max=1, seconds_max=150), key(1) | {"v": {"S": "x" * 390_000}}
    faults.add("latency", table, "--delay", "2m")
    with ThreadPoolExecutor(40) as pool:
        writes = []
        try:
            for count in range(1, 41):
                writes.append(pool.submit(client.put_item, TableName=table, Item=item))
                wait_until(lambda: faults.rules()[0]["matched"] == count, description="the request")
            client.put_item(TableName=shared_table, Item=item)
            assert 0 < faults.rules()[0]["injected"] < 10
        finally:
            faults.clear()
    assert [write.exception() for write in writes] == [None] * 40


def test_lagging_index_misses_writes_and_catches_up(cluster, client, faults, indexed):
    faults.add("index-lag", indexed, "--delay", "1m")
    for number in range(5):
        client.put_item(TableName=indexed, Item=key(number) | {"l": {"S": "x"}})
    wait_until(lambda: faults.rules()[0]["injected"], description="a delayed batch")
    wait_until(lambda: cluster.metric(PENDING % "indexes") >= 5, description="the backlog in the metrics")
    assert client.scan(TableName=indexed, IndexName="global")["Count"] == 0
    assert client.scan(TableName=indexed, IndexName="by-l", ConsistentRead=True)["Count"] == 5
    faults.clear()
    wait_until(lambda: client.scan(TableName=indexed, IndexName="global")["Count"] == 5, description="the index")


@pytest.mark.slow
def test_repeated_batch_is_delivered_twice_and_requests_of_functions_are_hit(cluster, client, faults, table_name):
    stream = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    arn = create_table(client, table_name, StreamSpecification=stream)["LatestStreamArn"]
    create_table(client, "deliveries")
    functions, code = lambda_client(cluster), {"ZipFile": zipped(app=COUNTING_FUNCTION)}
    runtime = f"python3.{sys.version_info.minor}"
    functions.create_function(
        FunctionName=table_name, Runtime=runtime, Handler="app.handle", Role=ROLE, Code=code, Timeout=60
    )
    faults.add("repeated-batch", table_name)
    faults.add("throttling", "deliveries", "--operation", "UpdateItem", "--nth", 1)
    mapping = functions.create_event_source_mapping(
        FunctionName=table_name, EventSourceArn=arn, StartingPosition="TRIM_HORIZON"
    )
    client.put_item(TableName=table_name, Item=key(1))

    def deliveries():
        return int(client.get_item(TableName="deliveries", Key=key(1)).get("Item", {}).get("n", {}).get("N", 0))

    wait_until(lambda: deliveries() >= 2, description="two deliveries")
    assert [rule["hits"][0]["target"] for rule in faults.rules()] == [table_name, "UpdateItem"]
    functions.delete_event_source_mapping(UUID=mapping["UUID"])


@pytest.mark.slow
def test_paused_replication_shows_as_paused_and_loses_nothing(tmp_path):
    with two_regions.started(tmp_path, "--allow-faults") as (home, away):
        two_regions.link(home, away)
        two_regions.make_table(home, away)
        faults, table = Faults(home.cluster), two_regions.TABLE

        def write(region, number):
            region.client().put_item(TableName=table, Item={"writer": {"S": region.name}, "number": {"N": str(number)}})

        def count(region):
            return region.client().scan(TableName=table, ConsistentRead=True)["Count"]

        def states():
            return [work["state"] for work in home.node.status()["work"] if work["kind"] == "region_feed"]

        faults.add("paused-replication", table, "--region", away.name)
        for number in range(5):
            write(home, number)
        write(away, 0)
        wait_until(lambda: count(home) == 6, description="the other direction")
        wait_until(lambda: states() == ["paused"], description="the paused work in the status")
        assert count(away) == 1 and home.node.status()["warnings"] == []
        write(home, 5)
        wait_until(lambda: home.cluster.metric(PENDING % "regions") >= 6, description="the backlog in the metrics")
        faults.clear()
        wait_until(lambda: count(away) == 7, description="the paused writes")
        wait_until(lambda: home.cluster.metric(PENDING % "regions") == 0, description="an empty backlog")


@pytest.mark.slow
def test_rules_hit_a_strongly_consistent_global_table_only_in_their_own_region(tmp_path):
    with three_regions.linked(tmp_path, "--allow-faults") as regions:
        three_regions.create_table(regions[0], "strong")
        three_regions.make_strong(regions, "strong")
        for name in "abcde":
            three_regions.put(regions[0], "strong", name)
        counter = {"TableName": "strong", "Key": {"h": {"S": "a"}}}
        clients = [region.cluster.client(attempts_max=1) for region in regions]
        # The leader is in at most one of these regions, so another forwards its requests.
        for number, region in enumerate(regions):
            faults, client, other = Faults(region.cluster), clients[number], clients[number - 1]
            for selection in (["--table", "strong"], []):
                refusal = faults.run("add", "paused-replication", *selection)
                assert refusal.returncode != 0 and "table strong, because it is strongly consistent" in refusal.stderr
            faults.add("throttling", "strong")
            assert outcome(client.update_item, **counter, **ADD_ONE) == "ThrottlingException"
            assert outcome(client.get_item, **counter, ConsistentRead=True) == "ThrottlingException"
            other.update_item(**counter, **ADD_ONE)
            faults.clear()
            faults.add("lost-reply", "strong")
            faults.add("short-page", "strong")
            with pytest.raises(ConnectionClosedError):
                client.update_item(**counter, **ADD_ONE)
            assert other.get_item(**counter, ConsistentRead=True)["Item"]["n"] == {"N": str(2 * number + 2)}
            pages = pages_of(client, "scan", TableName="strong", ConsistentRead=True)
            assert max(map(len, pages)) <= 3 and sorted(item["h"]["S"] for item in sum(pages, [])) == list("abcde")
            faults.clear()


def test_run_exits_with_the_status_of_the_command_and_removes_only_its_own_rules(faults):
    own = faults.add("latency", "unused")
    done = faults.run("run", "--preset", "all", "--seed", 7, "--", "sh", "-c", f"{binary()} faults list --json; exit 3")
    assert (done.returncode, len(json.loads(done.stdout))) == (3, 12)
    assert "--seed 7" in done.stderr and "No request matched" in done.stderr
    assert "cannot run no-such-program" in faults.run("run", "--preset", "pages", "--", "no-such-program").stderr
    assert [rule["id"] for rule in faults.rules()] == [own["id"]]


def run_with_requests(faults, send, *options):
    """Calls `send` while the command of `faults run` waits, and returns the report."""
    command = [binary(), "faults", "run", *map(str, options), "--", "sh", "-c", "echo started; cat"]
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen(command, env=faults.variables, text=True, **pipes) as process:
        assert process.stdout.readline() == "started\n"
        send()
        report = process.communicate(timeout=60)[1]
    assert process.returncode == 0, report
    return report


def test_run_that_injects_nothing_reports_that_and_the_likely_cause(client, faults, table, table_name):
    def report(name, send=lambda: None):
        return run_with_requests(faults, send, "--preset", "latency", "--seed", 1, "--table", name)

    def use_temporary_table():
        create_table(client, temporary)
        client.get_item(TableName=temporary, Key=key(1))
        client.delete_table(TableName=temporary)

    temporary = f"{table_name}-temporary"
    misspelt, unused, spared = report("misspelt"), report(table), report(temporary, use_temporary_table)
    assert all("this run shows nothing" in text for text in (misspelt, unused, spared))
    assert "--table misspelt selected no table" in misspelt and "selected no table" not in unused + spared
    assert "Check --preset and --table" in unused and "other seeds" not in unused
    assert "Try other seeds" in spared and "No request matched" not in spared


def test_preset_of_conflicts_matches_transactions_and_no_single_write(client, faults, table):
    def send():
        client.put_item(TableName=table, Item=key(1))
        client.execute_statement(**insert(table, 2))
        assert faults.rules()[0]["matched"] == 0
        outcome(client.transact_write_items, TransactItems=[{"Put": {"TableName": table, "Item": key(1)}}])
        assert faults.rules()[0]["matched"] == 1

    run_with_requests(faults, send, "--preset", "conflicts", "--table", table)


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_DYNAMODB"])
def test_run_sends_the_command_to_the_node_of_its_rules_whatever_the_environment_names(trio, variable):
    faults, node = Faults(trio), trio.nodes[1]
    faults.variables[variable] = "http://127.0.0.1:9"
    for target in (["--endpoint", node.endpoint], ["--data", node.data]):
        assert faults.output(*target, "run", "--preset", "pages", "--", "printenv", variable) == f"{node.endpoint}\n"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGQUIT, signal.SIGTERM], ids=lambda number: number.name)
def test_run_removes_its_rules_after_a_signal(faults, number):
    with faults.running() as running:
        running.send_signal(number)
        assert running.wait(60) == 128 + number
    assert faults.rules() == []


def test_run_under_nohup_survives_a_hangup(faults):
    with faults.running("nohup") as running:
        os.killpg(running.pid, signal.SIGHUP)
        running.terminate()
        assert running.wait(60) == 128 + signal.SIGTERM


@pytest.mark.slow
def test_run_renews_its_rules_so_that_they_expire_soon_after_it_is_killed(client, faults, table):
    with faults.running():
        client.get_item(TableName=table, Key=key(1))
        remaining = []

        def is_renewed():
            remaining.append(faults.rules()[0]["remaining_ms"])
            assert remaining[-1] <= 31_000
            return remaining[-1] > min(remaining) + 1_000

        wait_until(is_renewed, 60, "a renewal")
    assert faults.rules()[0]["matched"] == 1


def test_run_removes_its_rules_after_ctrl_c_in_a_terminal(faults):
    terminal, device = pty.openpty()
    with faults.running("--ctty", stdin=device) as running:
        os.write(terminal, b"\x03")
        assert running.wait(60) == 128 + signal.SIGINT
    os.close(terminal)
    os.close(device)
    assert faults.rules() == []


def test_counter_example_counts_twice_until_it_is_fixed(faults):
    def run(presets, version):
        script = ROOT / "examples/counter/counter.py"
        return faults.run("run", "--preset", presets, "--seed", 1, "--", sys.executable, script, version)

    naive, fixed = run("retries", "naive"), run("retries,conflicts", "fixed")
    assert naive.returncode == 1 and int(naive.stdout.split()[-1]) > 50, naive.stderr
    assert (fixed.returncode, fixed.stdout) == (0, "50 visits, counted 50\n"), fixed.stderr
    assert "lost-reply" in fixed.stderr.partition("Latest hits")[2]
