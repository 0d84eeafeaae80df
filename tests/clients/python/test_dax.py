"""Every method in the README of AWS's DAX client, in both versions. DAX and HTTP must return the same results."""

import itertools
import uuid
from decimal import Decimal

import pytest
from boto3.dynamodb.conditions import Attr, Key
from botocore.exceptions import ClientError

import dax_clients
from eventual import eventually
from refusals import refused

NUMBERS = itertools.count(1)


@pytest.fixture(scope="module", params=dax_clients.VERSIONS)
def amazondax(request):
    with dax_clients.imported(request.param) as module:
        yield module


@pytest.fixture(scope="module")
def dax(amazondax, cluster):
    with amazondax.AmazonDaxClient(**dax_clients.settings(cluster)) as client:
        yield client


@pytest.fixture(scope="module")
def http(cluster):
    return cluster.client(node=-1)


@pytest.fixture(scope="module")
def songs(cluster, http):
    """A table populated over HTTP, in which each item has an attribute that few other items have."""
    name = new_table(http, "SN")
    with cluster.resource().Table(name).batch_writer() as batch:
        for number in range(60):
            song = {"h": f"artist {number % 2}", "r": number, "title": f"{'air' if number % 3 else 'sea'} {number:02}"}
            song[f"only {number % 20}"] = {"list": [number, {"deep": "x"}], "tags": {"a", f"b{number % 4}"}}
            if number % 5:
                song |= {"length": Decimal(number) / 4, "text": "x" * (number % 7)}
            batch.put_item(song)
    eventually(lambda: http.scan(TableName=name, IndexName="by-title")["Count"] == 60)
    return name


@pytest.fixture(scope="module")
def tables(amazondax, cluster, songs):
    """The same table as a DAX resource and as a boto3 resource."""
    with amazondax.AmazonDaxClient.resource(**dax_clients.settings(cluster)) as resource:
        yield resource.Table(songs), cluster.resource(node=-1).Table(songs)


def new_table(http, types):
    """Creates a table with partition key `h` and, if two types are given, sort key `r`.

    `title` has a global index, and also a local index if the table has a sort key.
    """
    name = f"dax-{next(NUMBERS)}"
    types = dict(zip("hr", types, strict=False))
    title = {"AttributeName": "title", "KeyType": "HASH"}
    keys = [{"AttributeName": key, "KeyType": kind} for key, kind in zip(types, ("HASH", "RANGE"), strict=False)]
    local = {
        "IndexName": "local",
        "KeySchema": [keys[0], title | {"KeyType": "RANGE"}],
        "Projection": {"ProjectionType": "KEYS_ONLY"},
    }
    http.create_table(
        TableName=name,
        KeySchema=keys,
        AttributeDefinitions=[
            {"AttributeName": key, "AttributeType": kind} for key, kind in {**types, "title": "S"}.items()
        ],
        GlobalSecondaryIndexes=[
            {"IndexName": "by-title", "KeySchema": [title], "Projection": {"ProjectionType": "ALL"}}
        ],
        BillingMode="PAY_PER_REQUEST",
        **({"LocalSecondaryIndexes": [local]} if "r" in types else {}),
    )
    http.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    return name


def comparable(reply):
    """Returns the response without its HTTP metadata, so that DAX and HTTP responses can be compared."""
    return {name: value for name, value in reply.items() if name != "ResponseMetadata"}


def pages(ask, **arguments):
    reply = comparable(ask(**arguments))
    yield reply
    while "LastEvaluatedKey" in reply:
        reply = comparable(ask(**arguments, ExclusiveStartKey=reply["LastEvaluatedKey"]))
        yield reply


PART = {
    "ProjectionExpression": "#o.#l[1].deep, title, #n",
    "ExpressionAttributeNames": {"#o": "only 3", "#l": "list", "#n": "nothing"},
}
ARTIST = {"KeyConditionExpression": Key("h").eq("artist 1")}
LOCAL = {"IndexName": "local", "KeyConditionExpression": Key("h").eq("artist 1") & Key("title").begins_with("sea")}


@pytest.mark.parametrize(
    "query",
    [
        ARTIST,
        ARTIST | {"Limit": 7, "ReturnConsumedCapacity": "TOTAL"},
        ARTIST | {"Limit": 15, "ScanIndexForward": False, "FilterExpression": Attr("title").begins_with("sea")},
        ARTIST | {"Limit": 7, "Select": "COUNT"},
        ARTIST | PART,
        {"KeyConditionExpression": Key("h").eq("artist 0") & Key("r").between(Decimal("9.5"), 20)},
        {"KeyConditionExpression": Key("h").eq("artist 0") & Key("r").gte(50)},
        {"KeyConditionExpression": Key("h").eq("nobody")},
        LOCAL | {"Limit": 4, "ReturnConsumedCapacity": "INDEXES"},
        LOCAL | {"Select": "ALL_ATTRIBUTES"},
        LOCAL | {"ProjectionExpression": "title"},
        {
            "KeyConditions": {"h": {"AttributeValueList": ["artist 1"], "ComparisonOperator": "EQ"}},
            "AttributesToGet": ["title", "r"],
        },
    ],
)
def test_dax_query_matches_http(tables, query):
    by_dax, by_http = (list(pages(table.query, ConsistentRead=True, **query)) for table in tables)
    assert by_dax == by_http


def test_dax_repeats_the_reply_to_each_cached_query_and_scan(tables):
    by_dax, by_http = tables
    by_title = {"IndexName": "by-title", "KeyConditionExpression": Key("title").eq("sea 03")}
    queries = [ARTIST, ARTIST | PART, ARTIST | {"Limit": 7}, LOCAL | {"ReturnConsumedCapacity": "INDEXES"}, by_title]
    for method, request in [*(("query", query) for query in queries), ("scan", {}), ("scan", {"Limit": 7})]:
        first = list(pages(getattr(by_dax, method), **request))
        eventually(lambda: list(pages(getattr(by_http, method), **request)) == first)
        # Each node fills its cache, then encodes and keeps the reply, and then serves that.
        for _ in range(8):
            assert list(pages(getattr(by_dax, method), **request)) == first


@pytest.mark.parametrize(
    "condition",
    [
        Attr("length").eq(Decimal("0.250")) | Attr("length").gt(14) | Attr("length").lt(Decimal("0.5")),
        Attr("length").gte(14) & ~Attr("title").begins_with("sea") & Attr("r").ne(57),
        Attr("length").lte(1) | Attr("length").between(3, 4),
        Attr("r").is_in([1, Decimal("7.0"), 1000]),
        Attr("length").not_exists() & Attr("only 5").exists(),
        Attr("only 5").attribute_type("M") & Attr("title").contains("ea"),
        Attr("text").size().gt(5) & Attr("title").size().lt(100),
        Attr("only 7.tags").contains("b3"),
        Attr("only 7.list[0]").gte(27) | Attr("only 8.list[1]").eq({"deep": "x"}),
        Attr("only 9.tags").eq({"b1", "a"}),
    ],
)
def test_dax_conditions_match_http(tables, condition):
    by_dax, by_http = (comparable(table.scan(ConsistentRead=True, FilterExpression=condition)) for table in tables)
    assert by_dax == by_http
    assert 0 < by_dax["Count"] < by_dax["ScannedCount"]


def test_dax_paginates_a_global_index(dax, http, songs):
    by_dax, by_http = (
        list(pages(client.scan, TableName=songs, IndexName="by-title", Limit=11)) for client in (dax, http)
    )
    assert by_dax == by_http
    assert len(by_dax) >= 6 and set(by_dax[0]["LastEvaluatedKey"]) == {"h", "r", "title"}
    query = {"KeyConditionExpression": "title = :t", "ExpressionAttributeValues": {":t": {"S": "sea 03"}}}
    request = {"TableName": songs, "IndexName": "by-title", "ReturnConsumedCapacity": "INDEXES"} | query
    by_dax, by_http = (comparable(client.query(**request)) for client in (dax, http))
    assert by_dax == by_http
    assert by_dax["Items"][0]["only 3"]["M"]["list"] == {"L": [{"N": "3"}, {"M": {"deep": {"S": "x"}}}]}


def test_dax_scan_segments_cover_the_whole_table(tables):
    scans = [{"Segment": segment, "TotalSegments": 4, "Limit": 9, "ConsistentRead": True} for segment in range(4)]
    by_dax, by_http = ([list(pages(table.scan, **scan)) for scan in scans] for table in tables)
    assert by_dax == by_http
    found = [item for segment in by_dax for page in segment for item in page["Items"]]
    assert sorted(item["r"] for item in found if item["h"].startswith("artist")) == list(range(60))


@pytest.mark.parametrize(
    "get",
    [
        {},
        {"ReturnConsumedCapacity": "INDEXES"},
        PART,
        {"ProjectionExpression": "#o.#l[0], #o.tags, r", "ExpressionAttributeNames": {"#o": "only 3", "#l": "list"}},
        {"ProjectionExpression": "nothing, tags.nowhere"},
        {"Key": {"h": "artist 1", "r": -1}},
        {"Key": {"h": "artist 1", "r": -1}, "ProjectionExpression": "title"},
        {"AttributesToGet": ["title", "nothing"]},
    ],
)
def test_dax_get_item_matches_http(tables, get):
    request = {"Key": {"h": "artist 1", "r": 3}, "ConsistentRead": True} | get
    by_dax, by_http = (comparable(table.get_item(**request)) for table in tables)
    assert by_dax == by_http


@pytest.mark.parametrize("return_values", ["NONE", "ALL_OLD", "UPDATED_OLD", "ALL_NEW", "UPDATED_NEW"])
def test_dax_update_item_matches_http(tables, return_values):
    updates = [
        ("SET goods[1].#n = goods[1].#n + :one, #n = if_not_exists(#n, :one)", {":one": 1}),
        ("SET goods = list_append(goods, :more) REMOVE #n, tags", {":more": [{"n": 1}]}),
        ("ADD #n :half, tags :tags SET goods[0] = :half", {":half": Decimal("0.5"), ":tags": {"x", "y"}}),
        ("DELETE tags :tags REMOVE goods[0], goods[1].#n", {":tags": {"a"}}),
        ("SET #n = :half - #n", {":half": Decimal("0.5")}),
    ]
    key = {"h": f"updates {return_values}", "r": 1}
    item = key | {
        "n": 5,
        "goods": [{"n": 1}, {"n": 2, "bytes": b"\x00\xff"}],
        "tags": {"a", "b"},
        "null": None,
        "yes": True,
    }
    for update, values in updates:
        replies = []
        for table in tables:
            table.put_item(Item=item)
            reply = table.update_item(
                Key=key,
                UpdateExpression=update,
                # Every update must use the attribute name, because DynamoDB rejects unused names.
                ExpressionAttributeNames={"#n": "n"} if "#n" in update else {"#unused": "n"},
                ExpressionAttributeValues=values,
                ConditionExpression="attribute_exists(h)" if "#n" in update else "attribute_exists(#unused)",
                ReturnValues=return_values,
                ReturnConsumedCapacity="TOTAL",
                ReturnItemCollectionMetrics="SIZE",
            )
            replies.append((comparable(reply), tables[1].get_item(Key=key, ConsistentRead=True)["Item"]))
        assert replies[0] == replies[1], update


def test_dax_creates_replaces_and_deletes_an_item(tables):
    key = {"h": "made", "r": 1}
    stored = lambda: tables[1].get_item(Key=key, ConsistentRead=True).get("Item")  # noqa: E731
    for table in tables:
        made = table.update_item(Key=key, ReturnValues="ALL_NEW")
        assert made["Attributes"] == key == stored()
        assert table.put_item(Item=key | {"n": 1}, ReturnValues="ALL_OLD")["Attributes"] == key
        assert "Attributes" not in table.put_item(Item=key | {"n": 2})
        assert stored() == key | {"n": 2}
        assert table.delete_item(Key=key, ConditionExpression=Attr("n").eq(2), ReturnValues="ALL_OLD")[
            "Attributes"
        ] == key | {"n": 2}
        assert "Attributes" not in table.delete_item(Key=key, ReturnValues="ALL_OLD")
        assert "Attributes" not in table.put_item(Item=key, ReturnValues="ALL_OLD")
        assert comparable(table.delete_item(Key=key)) == {} and stored() is None


def test_dax_round_trips_all_value_types(dax, http, songs):
    item = {
        "h": {"S": "kinds"},
        "r": {"N": "1"},
        "text": {"S": "Zoë 🚲"},
        "empty": {"S": ""},
        "bytes": {"B": b"\x00\xff"},
        "no bytes": {"B": b""},
        "yes": {"BOOL": True},
        "nothing": {"NULL": True},
        "strings": {"SS": ["a", "b"]},
        "numbers": {"NS": ["-1.5", "2"]},
        "binaries": {"BS": [b"\x01", b"\x02"]},
        "list": {"L": [{"L": []}, {"M": {}}, {"M": {"deep": {"SS": ["a"]}}}, {"NULL": True}]},
        "Ünïcödé": {"M": {"a.b": {"N": "1"}}},
    }
    key = {name: item[name] for name in ("h", "r")}
    for writer, reader in itertools.product((dax, http), repeat=2):
        writer.put_item(TableName=songs, Item=item)
        assert reader.get_item(TableName=songs, Key=key, ConsistentRead=True)["Item"] == item
        writer.delete_item(TableName=songs, Key=key)


# Pairs of different representations of the same number.
SPELLINGS = {
    "7.0": "7",
    "1E1": "10",
    "100": "1E2",
    "-0.50": "-5E-1",
    "0": "0.00",
    "-1000.25": "-100025E-2",
    str(2**64): f"{2**64}.0",
    "9" * 38: f"0.{'9' * 38}E38",
    f"0.{'1234567890' * 3}12345678": f"{'1234567890' * 3}12345678E-38",
    "1E100": "10E99",
    "1E-130": "0.1E-129",
    "-1E100": "-0.1E101",
}


@pytest.mark.parametrize("types", ["N", "NN"])
def test_dax_treats_equal_numbers_as_the_same_key(dax, http, types):
    name = new_table(http, types)
    keys = "hr"[: len(types)]
    for written, requested in SPELLINGS.items():
        for writer, reader in ((dax, dax), (dax, http), (http, dax)):
            values = {"n": {"N": written}, "set": {"NS": [written, "3"]}}
            writer.put_item(TableName=name, Item={each: {"N": written} for each in keys} | values)
            reply = reader.get_item(TableName=name, Key={each: {"N": requested} for each in keys}, ConsistentRead=True)
            assert "Item" in reply, f"{written} is not found as {requested}"
            item = reply["Item"]
            assert {Decimal(item[each]["N"]) for each in [*keys, "n"]} == {Decimal(written)}
            assert {Decimal(each) for each in item["set"]["NS"]} == {Decimal(written), 3}
    found = [page["Items"] for page in pages(dax.scan, TableName=name, ConsistentRead=True, Limit=5)]
    assert sorted(Decimal(item["h"]["N"]) for items in found for item in items) == sorted(map(Decimal, SPELLINGS))
    requested = [{each: {"N": number} for each in keys} for number in SPELLINGS.values()]
    batch = dax.batch_get_item(RequestItems={name: {"Keys": requested, "ConsistentRead": True}})
    assert len(batch["Responses"][name]) == len(SPELLINGS)


def test_dax_sorts_number_keys_numerically(dax, http, songs):
    for number in SPELLINGS:
        dax.put_item(TableName=songs, Item={"h": {"S": "order"}, "r": {"N": number}})
    query = {
        "KeyConditionExpression": "h = :h",
        "ExpressionAttributeValues": {":h": {"S": "order"}},
        "ConsistentRead": True,
    }
    found = [item for page in pages(dax.query, TableName=songs, Limit=3, **query) for item in page["Items"]]
    assert [Decimal(item["r"]["N"]) for item in found] == sorted(map(Decimal, SPELLINGS))
    for item in found:
        dax.delete_item(TableName=songs, Key=item)


@pytest.mark.parametrize("types", ["S", "B", "BB", "NS"])
def test_dax_supports_all_key_types(dax, http, types):
    name = new_table(http, types)
    values = {"S": ["Zoë", "a\x00b", "x" * 1000], "B": [b"\x00", b"\xff\x00", b"x" * 1000], "N": ["1", "-2.5", "1E30"]}
    for chosen in zip(*(values[kind] for kind in types), strict=True):
        key = {each: {kind: value} for each, kind, value in zip("hr", types, chosen, strict=False)}
        dax.put_item(TableName=name, Item=key | {"title": {"S": "t"}})
        assert http.get_item(TableName=name, Key=key, ConsistentRead=True)["Item"]["title"] == {"S": "t"}
        assert dax.get_item(TableName=name, Key=key, ConsistentRead=True)["Item"]["title"] == {"S": "t"}
    by_dax, by_http = (list(pages(client.scan, TableName=name, ConsistentRead=True, Limit=1)) for client in (dax, http))
    assert by_dax == by_http


def test_dax_batch_operations_match_http(dax, http, songs, tables):
    with tables[0].batch_writer() as batch:
        for number in range(60):
            batch.put_item({"h": "batch", "r": number, "title": f"t{number}"} | ({"odd": True} if number % 2 else {}))
        batch.delete_item({"h": "batch", "r": 7})
    keys = [{"h": {"S": "batch"}, "r": {"N": str(number)}} for number in range(70)]
    requests = [
        {songs: {"Keys": keys, "ConsistentRead": True}},
        {songs: {"Keys": keys[:9], "ConsistentRead": True, "ProjectionExpression": "title, odd"}},
        {songs: {"Keys": keys[65:], "ConsistentRead": True}},
    ]
    for request in requests:
        replies = [
            comparable(client.batch_get_item(RequestItems=request, ReturnConsumedCapacity="TOTAL"))
            for client in (dax, http)
        ]
        for reply in replies:
            reply["Responses"][songs].sort(key=lambda item: item["title"]["S"])
        assert replies[0] == replies[1]
    deletes = [{"DeleteRequest": {"Key": key}} for key in keys]
    for at in range(0, 70, 25):
        assert dax.batch_write_item(RequestItems={songs: deletes[at : at + 25]})["UnprocessedItems"] == {}
    assert http.batch_get_item(RequestItems=requests[0])["Responses"][songs] == []


def test_dax_transactions_match_http(dax, http, songs):
    def key(number):
        return {"h": {"S": "transactions"}, "r": {"N": str(number)}}

    def get(number, **more):
        return {"Get": {"TableName": songs, "Key": key(number)} | more}

    exists = {"ConditionExpression": "attribute_exists(h)"}
    one = {"ExpressionAttributeValues": {":one": {"N": "1"}}}
    first = [{"Put": {"TableName": songs, "Item": key(number) | {"n": {"N": "1"}}}} for number in (1, 2, 3)]
    second = [
        {"Update": {"TableName": songs, "Key": key(1), "UpdateExpression": "ADD n :one"} | exists | one},
        {"Delete": {"TableName": songs, "Key": key(2)} | exists},
        {"ConditionCheck": {"TableName": songs, "Key": key(3)} | exists},
    ]
    dax.transact_write_items(TransactItems=first)
    token = str(uuid.uuid4())
    for _ in range(2):
        # A transaction repeated with the same token is applied only once.
        dax.transact_write_items(TransactItems=second, ClientRequestToken=token)
    gets = [get(1), get(2), get(3, ProjectionExpression="n, nothing"), get(4, ProjectionExpression="n")]
    by_dax, by_http = (comparable(client.transact_get_items(TransactItems=gets)) for client in (dax, http))
    assert by_dax == by_http
    assert by_dax["Responses"][0]["Item"]["n"] == {"N": "2"} and by_dax["Responses"][1] == {}

    with refused("TransactionCanceledException", "[None, ConditionalCheckFailed, None]"):
        # The second item has been deleted.
        dax.transact_write_items(TransactItems=second)
    assert comparable(http.transact_get_items(TransactItems=gets)) == by_http, (
        "a cancelled transaction must change nothing"
    )


def test_dax_client_does_not_retry_a_failed_condition(dax, cluster, songs):
    """The client makes three attempts if it considers an error transient."""
    count = 'stator_gateway_errors_total{operation="dax:PutItem",error="ConditionalCheckFailedException"}'
    before = cluster.metric(count)
    with refused("ConditionalCheckFailedException", "The conditional request failed"):
        item = {"h": {"S": "artist 1"}, "r": {"N": "3"}}
        dax.put_item(TableName=songs, Item=item, ConditionExpression="attribute_not_exists(h)")
    assert cluster.metric(count) == before + 1


def test_dax_invalid_requests_return_errors_and_keep_the_connection_usable(dax, http, songs):
    key = {"h": {"S": "a"}, "r": {"N": "1"}}
    with refused("ResourceNotFoundException"):
        dax.get_item(TableName="not-there", Key=key)
    value = {"ExpressionAttributeValues": {":v": {"S": "a"}}}
    requests = [
        ("query", {"KeyConditionExpression": "title = :v"} | value),
        ("query", {"KeyConditionExpression": "h = :v", "IndexName": "nothing"} | value),
        ("scan", {"Segment": 4, "TotalSegments": 4}),
        ("update_item", {"Key": key, "UpdateExpression": "SET h = :v"} | value),
        ("update_item", {"Key": key, "UpdateExpression": "SET a.b = :v"} | value),
        ("put_item", {"Item": key | {"title": {"N": "1"}}}),
        ("put_item", {"Item": key | {"large": {"S": "x" * 410_000}}}),
    ]
    for operation, request in requests:
        refusals = []
        for client in (dax, http):
            with pytest.raises(ClientError) as caught:
                getattr(client, operation)(TableName=songs, **request)
            refusals.append(caught.value.response["Error"])
        assert refusals[0] == refusals[1], operation
    # The connection is still usable after the errors.
    assert "Item" not in dax.get_item(TableName=songs, Key=key)


@pytest.mark.parametrize(
    ("wrong", "code"),
    [
        ({"aws_secret_access_key": "wrong"}, "InvalidSignatureException"),
        ({"aws_access_key_id": "AKIANOBODY0000000001"}, "UnrecognizedClientException"),
    ],
)
def test_dax_rejects_wrong_credentials(amazondax, three_nodes, wrong, code):
    with refused(code):
        amazondax.AmazonDaxClient(**dax_clients.settings(three_nodes) | wrong)
