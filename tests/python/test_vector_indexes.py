"""Vector indexes and SearchVectors, on one node and on three."""

import math
import random
import re
from pathlib import Path

import pytest

import cluster as clusters
from cluster import wait_until
from refusals import refused
from test_backup_commands import stator

PROPAGATION_TIMEOUT_SECONDS = 60
DIMENSIONS = 24


def attribute(name, kind="S"):
    return {"AttributeName": name, "AttributeType": kind}


def element(name, kind):
    return {"AttributeName": name, "SearchSchemaElementType": kind}


def index(name, function="COSINE", **more):
    return {
        "IndexName": name,
        "VectorAttribute": {"AttributeName": "embedding"},
        "Projection": {"ProjectionType": "ALL"},
        "Dimensions": DIMENSIONS,
        "DistanceFunction": function,
        **more,
    }


FILTERED = {
    "SearchSchema": [element("category", "HASH"), element("brand", "INLINE_FILTER"), element("price", "INLINE_FILTER")],
    "Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["title"]},
}


def create_and_wait(client, name, indexes, attributes=(), **more):
    client.create_table(
        TableName=name,
        AttributeDefinitions=[attribute("id"), *attributes],
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        **({"BillingMode": "PAY_PER_REQUEST"} | more),
        **({"VectorIndexes": indexes} if indexes else {}),
    )
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 20})


@pytest.fixture
def products(client, table_name):
    """A table with two vector indexes: one over the whole table, and one partitioned by category."""
    indexes = [index("all", "EUCLIDEAN"), index("by-category", **FILTERED)]
    create_and_wait(client, table_name, indexes, [attribute("category"), attribute("brand"), attribute("price", "N")])
    yield table_name
    client.delete_table(TableName=table_name)


def numbers(vector):
    return [{"N": repr(value)} for value in vector]


def vector(seed):
    source = random.Random(seed)
    # Multiples of 1/64, which 32-bit floats represent exactly.
    return [source.randrange(-64, 64) / 64 for _ in range(DIMENSIONS)]


def put(client, table, id, embedding, **attributes):
    item = {"id": {"S": id}, "embedding": {"L": numbers(embedding)}, **attributes}
    return client.put_item(TableName=table, Item=item, ReturnConsumedCapacity="INDEXES")


def search(client, table, name, query_vector, count=5, **more):
    found = client.search_vectors(
        TableName=table, IndexName=name, SearchVector=numbers(query_vector), TopK=count, **more
    )
    return [(result["Item"]["id"]["S"], result["Score"]) for result in found["SearchResults"]]


def distance(one, other):
    return math.dist(one, other)


def cosine(one, other):
    return 1 - sum(a * b for a, b in zip(one, other)) / math.hypot(*one) / math.hypot(*other)


def nearest(vectors, query_vector, measure, count=5):
    return sorted(vectors, key=lambda id: measure(vectors[id], query_vector))[:count]


def test_search_returns_nearest_items(client, products):
    vectors = {f"item-{number}": vector(number) for number in range(200)}
    for number, (id, embedding) in enumerate(vectors.items()):
        put(client, products, id, embedding, category={"S": "odd" if number % 2 else "even"})
    query_vector = vector("asked")
    for name, measure, more, candidates in [
        ("all", distance, {}, vectors),
        (
            "by-category",
            cosine,
            {"SearchConditionExpression": "category = :c", "ExpressionAttributeValues": {":c": {"S": "odd"}}},
            {id: embedding for id, embedding in vectors.items() if int(id[5:]) % 2},
        ),
    ]:
        expected = nearest(candidates, query_vector, measure)
        wait_until(
            lambda: [id for id, _ in search(client, products, name, query_vector, **more)] == expected,
            PROPAGATION_TIMEOUT_SECONDS,
            f"index {name} finds {expected}",
        )
        scores = [score for _, score in search(client, products, name, query_vector, **more)]
        assert scores == pytest.approx([measure(vectors[id], query_vector) for id in expected], rel=1e-5)


def test_vector_index_reflects_puts_updates_and_deletes(client, products):
    query_vector = vector("near")
    by_category = {"SearchConditionExpression": "category = :c", "ExpressionAttributeValues": {":c": {"S": "a"}}}

    def wait_for_ids(ids, name="by-category", **more):
        def found():
            return {id for id, _ in search(client, products, name, query_vector, **more)}

        wait_until(lambda: found() == ids, PROPAGATION_TIMEOUT_SECONDS, f"index {name} finds {ids}")

    put(client, products, "one", query_vector, category={"S": "a"})
    put(client, products, "none", query_vector)
    wait_for_ids({"one"}, **by_category)
    wait_for_ids({"none", "one"}, "all")
    key = {"id": {"S": "one"}}
    # Without its partition key an item is no longer in the index, without any error.
    client.update_item(TableName=products, Key=key, UpdateExpression="REMOVE category")
    wait_for_ids(set(), **by_category)
    client.update_item(
        TableName=products, Key=key, UpdateExpression="SET category = :a", ExpressionAttributeValues={":a": {"S": "a"}}
    )
    wait_for_ids({"one"}, **by_category)
    client.update_item(TableName=products, Key=key, UpdateExpression="REMOVE embedding")
    wait_for_ids(set(), **by_category)
    client.delete_item(TableName=products, Key={"id": {"S": "none"}})
    wait_for_ids(set(), "all")


def test_search_applies_filter_and_projection(client, products):
    query_vector = vector("near")
    for number in range(6):
        put(
            client,
            products,
            str(number),
            vector(number),
            category={"S": "c"},
            title={"S": f"title {number}"},
            price={"N": str(number)},
            secret={"S": "x"},
            **({"brand": {"S": "acme"}} if number < 3 else {}),
        )

    def found(condition, values, **more):
        return client.search_vectors(
            TableName=products,
            IndexName="by-category",
            SearchVector=numbers(query_vector),
            TopK=10,
            SearchConditionExpression=f"category = :c AND {condition}",
            ExpressionAttributeValues={":c": {"S": "c"}, **values},
            **more,
        )

    def ids(*arguments):
        return {result["Item"]["id"]["S"] for result in found(*arguments)["SearchResults"]}

    everything = "attribute_exists(price)", {}
    wait_until(lambda: len(ids(*everything)) == 6, PROPAGATION_TIMEOUT_SECONDS, "the index has all items")
    assert ids("brand = :b", {":b": {"S": "acme"}}) == {"0", "1", "2"}
    assert ids("brand <> :b", {":b": {"S": "acme"}}) == {"3", "4", "5"}
    assert ids("price BETWEEN :lo AND :hi", {":lo": {"N": "1"}, ":hi": {"N": "4"}}) == {"1", "2", "3", "4"}
    assert ids("(price > :p OR price IN (:q))", {":p": {"N": "4"}, ":q": {"N": "0"}}) == {"0", "5"}
    item = found(*everything)["SearchResults"][0]["Item"]
    assert set(item) - {"brand"} == {"id", "category", "price", "title"}, (
        "the vector and unprojected attributes must be omitted"
    )
    results = found("price = :p", {":p": {"N": "2"}}, ProjectionExpression="embedding, secret")["SearchResults"]
    [item] = [result["Item"] for result in results]
    assert set(item) == {"embedding"}
    assert [float(value["N"]) for value in item["embedding"]["L"]] == vector(2)


def test_write_with_invalid_vector_is_rejected(client, products):
    for wrong, text in [
        ({"L": numbers([1.0])}, f"Invalid size for parameter embedding, Expected: {DIMENSIONS}, Actual: 1"),
        ({"S": "x"}, "Invalid type for parameter embedding, Expected: L, Actual: S"),
        ({"L": [{"N": "1"}, {"BOOL": True}]}, "Invalid type for parameter embedding[1], Expected: N, Actual: BOOL"),
    ]:
        with refused("ValidationException", text):
            client.put_item(TableName=products, Item={"id": {"S": "a"}, "embedding": wrong})
        with refused("ValidationException", text):
            client.update_item(
                TableName=products,
                Key={"id": {"S": "a"}},
                UpdateExpression="SET embedding = :e",
                ExpressionAttributeValues={":e": wrong},
            )
    with refused("ValidationException", "Type mismatch for Index Key category Expected: S Actual: N"):
        put(client, products, "a", vector(1), category={"N": "1"})


def test_writes_and_searches_report_consumed_bytes(client, products):
    reply = put(client, products, "a", vector(1), category={"S": "c"}, title={"S": "t" * 2_000})
    written = reply["ConsumedCapacity"]["VectorIndexes"]
    assert set(written) == {"all", "by-category"}
    assert 2_000 < written["all"]["VectorWriteRequestBytes"] < 3_000
    assert reply["ConsumedCapacity"]["CapacityUnits"] == reply["ConsumedCapacity"]["Table"]["CapacityUnits"]
    found = client.search_vectors(
        TableName=products, IndexName="all", SearchVector=numbers(vector(1)), TopK=1, ReturnConsumedCapacity="TOTAL"
    )
    assert found["ConsumedCapacity"]["VectorSearchRequestBytes"] >= 1_024


def test_vector_index_added_to_existing_table_is_backfilled_and_can_be_deleted(cluster, client, table_name):
    create_and_wait(client, table_name, [])
    for number in range(50):
        put(client, table_name, str(number), vector(number))
    # The backfill skips this item, whose vector would be rejected once the index exists.
    client.put_item(TableName=table_name, Item={"id": {"S": "odd"}, "embedding": {"S": "x"}})
    client.update_table(TableName=table_name, VectorIndexUpdates=[{"Create": index("added", "DOT_PRODUCT")}])

    def vector_indexes():
        return client.describe_table(TableName=table_name)["Table"].get("VectorIndexes", [])

    def is_active():
        return [(one["IndexStatus"], one.get("Backfilling", False)) for one in vector_indexes()] == [("ACTIVE", False)]

    wait_until(is_active, 60, "the index is active")
    query_vector = vector("near")
    if len(cluster.nodes) > 1:
        # The index is complete on its leaders, but a follower may serve the read.
        wait_until(lambda: len(search(client, table_name, "added", query_vector, 50)) == 50, description="all vectors")
    found = search(client, table_name, "added", query_vector, 50)
    dots = {str(number): sum(a * b for a, b in zip(vector(number), query_vector)) for number in range(50)}
    assert [score for _, score in found] == pytest.approx(sorted(dots.values(), reverse=True))
    assert vector_indexes()[0]["ItemCount"] == 50

    with refused("ValidationException", "Query operation not supported on this index type."):
        client.query(
            TableName=table_name,
            IndexName="added",
            KeyConditionExpression="id = :i",
            ExpressionAttributeValues={":i": {"S": "1"}},
        )
    with refused("LimitExceededException", "Only 1 online index can be created or deleted simultaneously per table"):
        client.update_table(
            TableName=table_name, VectorIndexUpdates=[{"Create": index("one")}, {"Create": index("two")}]
        )
    with refused("ValidationException", "PAY_PER_REQUEST"):
        client.update_table(
            TableName=table_name,
            BillingMode="PROVISIONED",
            ProvisionedThroughput={"ReadCapacityUnits": 1, "WriteCapacityUnits": 1},
        )
    client.update_table(TableName=table_name, VectorIndexUpdates=[{"Delete": {"IndexName": "added"}}])
    wait_until(lambda: vector_indexes() == [], 60, "the index is gone")
    with refused("ValidationException", "The table does not have the specified index: added"):
        search(client, table_name, "added", query_vector)
    client.delete_table(TableName=table_name)


def test_search_is_approximate_for_many_vectors_also_after_a_restart_and_a_split(tmp_path):
    cluster = clusters.start(clusters.one_durable_node(tmp_path))
    node, client = cluster.nodes[0], cluster.client()
    node.data = tmp_path / "data"
    vectors = {str(number): vector(number) for number in range(2_600)}

    def mode():
        status = node.status()
        return status and status["tables"][0]["vector_searches"].get("all")

    def check_searches():
        wait_until(lambda: mode() == "approximate", PROPAGATION_TIMEOUT_SECONDS, "an approximate search")
        queries = [vector(f"query-{number}") for number in range(10)]
        found = [{id for id, _ in search(client, "many", "all", query, 10)} for query in queries]
        assert sum(len(ids & set(nearest(vectors, query, distance, 10))) for ids, query in zip(found, queries)) >= 95
        assert cluster.metric("stator_replica_vector_codes_bytes") > 0

    try:
        create_and_wait(client, "many", [index("all", "EUCLIDEAN")])
        wait_until(lambda: mode() == "exact (few vectors)", description="the status of the empty index")
        items = [{"id": {"S": id}, "embedding": {"L": numbers(values)}} for id, values in vectors.items()]
        for first in range(0, len(items), 25):
            puts = [{"PutRequest": {"Item": item}} for item in items[first : first + 25]]
            assert not client.batch_write_item(RequestItems={"many": puts})["UnprocessedItems"]
        wait_until(lambda: search(client, "many", "all", vectors["2599"], 1) == [("2599", 0)], 60, "all vectors")
        check_searches()
        assert re.search(r"many/all +approximate", stator(node, "status"))
        node.stop()
        clusters.start(cluster)
        check_searches()
        stator(node, "tables", "split", "many", "--index", "all", "--count", 2)
        check_searches()
    finally:
        cluster.kill()


def test_example_in_the_docs_prints_the_documented_results(client, monkeypatch, capsys):
    page = (Path(__file__).parents[2] / "docs/services/vector-search.md").read_text()
    (example,) = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    with monkeypatch.context() as patch:
        patch.setattr("boto3.client", lambda _: client)
        exec(example, {})
    client.delete_table(TableName="articles")
    assert capsys.readouterr().out == example.rpartition("  # ")[2]
