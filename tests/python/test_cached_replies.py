"""The encoded replies that the accelerator keeps with an item or page are dropped with it, and bypass no check."""

import contextlib
import socket
import subprocess

import cluster as clusters
import pytest
from cluster import ROOT_KEY, ROOT_SECRET, wait_until
from dax_wire import TABLE, create_table, dax_get, handshake, head, method, text
from iam import allow, create_user, denied, iam_client
from test_accelerator import accelerate, hits
from test_audit import events

ENDPOINTS = method(455855874)
SCAN = method(-1875390620) + head(2, len(TABLE)) + TABLE.encode() + b"\xf6"
# The status of a successful DAX reply, and the error codes of AccessDeniedException.
OK = b"\x80"
ACCESS_DENIED = b"\x84\x04\x18\x25\x18\x26\x18\x2a"
# The first read fills the cache, the second encodes the reply, and the third gets the kept reply.
READS = 3


@pytest.fixture(scope="module")
def cached(tmp_path_factory):
    options = ["--audit-reads", TABLE, "--partitions", "1"]
    nodes = clusters.started_nodes(tmp_path_factory.mktemp("cached-replies"), 1, *options)
    cluster = clusters.start(clusters.accelerated(nodes))
    create_table(cluster.client(), TABLE)
    assert accelerate(cluster, TABLE).returncode == 0
    yield cluster
    cluster.kill()


@contextlib.contextmanager
def dax_client(cluster, access_key=ROOT_KEY, secret=ROOT_SECRET):
    """Yields a function that sends DAX requests and returns their replies."""
    host, port = cluster.nodes[0].accelerator.split(":")
    with socket.create_connection((host, int(port)), timeout=20) as connection:

        def receive_until(end):
            received = b""
            while not received.endswith(end):
                part = connection.recv(1 << 16)
                assert part, received
                received += part
            return received

        connection.sendall(handshake(access_key, secret) + ENDPOINTS)
        endpoints = receive_until(b"\x05\x60\x06\x00")

        def ask(requests):
            # Replies have no length prefix, so mark their end with a request whose reply is known.
            connection.sendall(requests + ENDPOINTS)
            return receive_until(endpoints).removesuffix(endpoints)

        yield ask


def put(cluster, key, value):
    cluster.client().put_item(TableName=TABLE, Item={"k": {"S": key}, "v": {"S": value}, "w": {"S": "other"}})


def get(client, key, **more):
    return client.get_item(TableName=TABLE, Key={"k": {"S": key}}, **more)


def repeated(cluster, read, kind="item"):
    """Repeats `read` until it has hit the cache several times. Returns its result, which must not change."""
    results, before = [], hits(cluster, kind)
    wait_until(lambda: results.append(read()) or hits(cluster, kind) >= before + READS, description="cache hits")
    assert all(result == results[0] for result in results), results
    return results[0]


def test_write_and_delete_drop_the_kept_replies_of_both_protocols(cached):
    client = cached.client()
    with dax_client(cached) as ask:
        for value in ("first", "second"):
            put(cached, "written", value)
            assert repeated(cached, lambda: ask(dax_get("written"))).endswith(text(value) + text("other"))
            assert repeated(cached, lambda: get(client, "written")["Item"]["v"]) == {"S": value}
        client.delete_item(TableName=TABLE, Key={"k": {"S": "written"}})
        assert repeated(cached, lambda: ask(dax_get("written"))) == OK + head(5, 0)
        assert repeated(cached, lambda: get(client, "written").get("Item")) is None


def test_different_requests_for_one_item_get_their_own_replies(cached):
    client = cached.client()
    put(cached, "shared", "value")
    with dax_client(cached) as ask:
        plain_request = dax_get("shared")
        capacity_request = plain_request[:-1] + b"\xbf\x03\x01\xff"
        plain, with_capacity = (repeated(cached, lambda: ask(one)) for one in (plain_request, capacity_request))
        assert TABLE.encode() in with_capacity and TABLE.encode() not in plain
        assert ask((plain_request + capacity_request) * 200) == (plain + with_capacity) * 200
    # With the two above, these are more requests than one item keeps replies for.
    for names in ("v", "w", "v,w"):
        assert repeated(cached, lambda: ",".join(get(client, "shared", ProjectionExpression=names)["Item"])) == names
    consumed = repeated(cached, lambda: get(client, "shared", ReturnConsumedCapacity="TOTAL")["ConsumedCapacity"])
    assert consumed == {"TableName": TABLE, "CapacityUnits": 0.5}


def test_kept_reply_is_served_only_to_callers_that_may_read_its_key_now(cached):
    condition = {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": ["own"]}}
    user = create_user(cached, allow("dynamodb:GetItem", **condition))
    root, client = cached.client(), user.client("dynamodb")
    with dax_client(cached) as ask_as_root, dax_client(cached, user.access_key, user.secret_key) as ask:
        for key in ("own", "foreign"):
            put(cached, key, key)
            assert text(key) in repeated(cached, lambda: ask_as_root(dax_get(key)))
            assert repeated(cached, lambda: get(root, key)["Item"]["v"]) == {"S": key}
        assert ask(dax_get("own")) == ask_as_root(dax_get("own"))
        assert get(client, "own")["Item"]["v"] == {"S": "own"}
        assert ask(dax_get("foreign")).startswith(ACCESS_DENIED)
        with denied():
            get(client, "foreign")
        iam_client(cached).delete_user_policy(UserName=user.name, PolicyName="test")
        assert ask(dax_get("own")).startswith(ACCESS_DENIED)
        with denied():
            get(client, "own")


def test_kept_reply_to_a_scan_is_dropped_by_a_write_and_needs_the_permission_to_scan(cached):
    user = create_user(cached, allow("dynamodb:GetItem"))
    with dax_client(cached) as ask_as_root, dax_client(cached, user.access_key, user.secret_key) as ask:
        for value in ("scanned first", "scanned second"):
            put(cached, "scanned", value)
            assert text(value) in repeated(cached, lambda: ask_as_root(SCAN), "scan")
        assert ask(SCAN).startswith(ACCESS_DENIED)


def test_every_hit_is_audited_with_its_key(cached):
    client = cached.client()
    put(cached, "audited", "value")
    with dax_client(cached) as ask:
        for _ in range(2 * READS):
            assert ask(dax_get("audited")).startswith(OK) and "Item" in get(client, "audited")

    def logged_keys():
        return [event["requestParameters"].get("key") for event in events(cached.nodes[0], "GetItem")]

    wait_until(lambda: logged_keys().count({"k": "audited"}) == 4 * READS, description="one event for each read")


def test_hit_after_clearing_the_attribute_lists_uses_a_list_that_is_stored(cached):
    put(cached, "listed", "value")
    with dax_client(cached) as ask:
        reply = repeated(cached, lambda: ask(dax_get("listed")))
        # The status, the map, the field number and the head of the byte string precede the id.
        look_up_list = method(670678385) + reply[4:13]
        names = OK + head(4, 2) + text("v") + text("w")
        assert ask(look_up_list) == names
        clear = [clusters.binary(), "tables", "clear-attribute-lists", "--data", cached.nodes[0].data]
        subprocess.run(clear, capture_output=True, check=True, timeout=60)
        assert not ask(look_up_list).startswith(OK)
        assert ask(dax_get("listed")) == reply
        assert ask(look_up_list) == names
