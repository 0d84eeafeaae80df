"""Creates test data directories with the current binary and records the responses that clients get from them.

Run it by hand before a format changes:

    export STATOR_BINARY=target/debug/stator PYTHON=$(setup/python)/bin/python
    unshare --map-root-user --uts sh -c 'hostname localhost && $PYTHON tests/data/make.py'

It writes `format-N.tar.xz` (one node) and `regions-N.tar.xz` (two linked regions) to this folder, where N is the
cluster's format version. tests/python/test_formats.py starts nodes on each. `unshare` is needed because RocksDB records
the host name in its files. The keys and certificates in the archives are used only by this test.
"""

import datetime
import json
import re
import socket
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parent / "python"))

import cluster as clusters
from conftest import create_table
from test_formats import FOUND, answer, plain, regions, values, write
from test_functions import ECHO, ROLE, lambda_client, zipped
from test_streams import everything, streams_client, summary

# Files that a node recreates at startup or does not need.
EXCLUDED = re.compile(
    r"(.*/)?node-0\.log|"
    r"(.*/)?node-0/(lock|admin\..*|functions/(root|runtime|scratch)|raft-log/prepared|rows/(LO[GC].*|OPTIONS.*))"
)
# Response fields that change over time or between releases.
VOLATILE = {"ResponseMetadata", "ItemCount", "TableSizeBytes", "IndexSizeBytes", "NumberOfDecreasesToday"}
GLOBAL_INDEX = {
    "IndexName": "by-g",
    "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
    "Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["n"]},
}
ALL_TYPES = {
    "text": {"S": "grün 🌱"},
    "empty": {"S": ""},
    "digits": {"N": "-1234567890123456789012345678901234567.8"},
    "tiny": {"N": "1E-130"},
    "bytes": {"B": bytes(range(256))},
    "truth": {"BOOL": True},
    "nothing": {"NULL": True},
    "texts": {"SS": ["a", "b"]},
    "numbers": {"NS": ["1", "2.5"]},
    "blobs": {"BS": [b"\0", b"\xff"]},
    "nested": {"M": {"list": {"L": [{"N": "1"}, {"M": {"deep": {"L": []}}}]}}},
}


def key(name):
    return {"h": {"S": name}, "r": {"N": "1"}}


def fill(client, lambdas):
    """Stores every kind of data and resource. Returns the requests that read them back."""
    kinds = {"h": "S", "r": "N", "l": "S", "g": "S"}
    created = create_table(
        client,
        "everything",
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": kind} for name, kind in kinds.items()],
        GlobalSecondaryIndexes=[GLOBAL_INDEX],
        StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
        Tags=[{"Key": "purpose", "Value": "formats"}],
    )
    units = {"ReadCapacityUnits": 7, "WriteCapacityUnits": 5}
    create_table(client, "provisioned", BillingMode="PROVISIONED", ProvisionedThroughput=units)
    time_to_live = {"Enabled": True, "AttributeName": "expires"}
    client.update_time_to_live(TableName="everything", TimeToLiveSpecification=time_to_live)
    arn = created["TableArn"]
    allowed = {"Effect": "Allow", "Principal": "*", "Action": "dynamodb:GetItem", "Resource": arn}
    client.put_resource_policy(ResourceArn=arn, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allowed]}))

    def put(name, **more):
        client.put_item(TableName="everything", Item=key(name) | more)

    put("types", **ALL_TYPES)
    put("large", text={"S": "large " * 12_000})
    put("indexed", l={"S": "local"}, g={"S": "global"}, n={"N": "1"}, other={"S": "not in the index"})
    put("expires", expires={"N": str(int(datetime.datetime(2999, 1, 1).timestamp()))})
    put("deleted")
    client.delete_item(TableName="everything", Key=key("deleted"))
    change = {"UpdateExpression": "SET n = n + :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
    client.update_item(TableName="everything", Key=key("indexed"), **change)

    def index_follows():
        return [item["n"] for item in client.scan(TableName="everything", IndexName="by-g")["Items"]] == [{"N": "2"}]

    clusters.wait_until(index_follows, description="the change in the global index")
    both = [{"Put": {"TableName": table, "Item": key("both")}} for table in ("everything", "provisioned")]
    client.transact_write_items(TransactItems=both, ClientRequestToken="once")
    lambdas.create_function(
        FunctionName="echo", Role=ROLE, Runtime="python3.12", Handler="app.handle", Code={"ZipFile": zipped(app=ECHO)}
    )
    source = {"EventSourceArn": created["LatestStreamArn"], "StartingPosition": "TRIM_HORIZON"}
    lambdas.create_event_source_mapping(FunctionName="echo", Enabled=False, **source)
    return requests(arn)


def requests(arn):
    def query(index, attribute, value, **more):
        named = {"KeyConditionExpression": f"{attribute} = :v", "ExpressionAttributeValues": {":v": {"S": value}}}
        return "dynamodb", "query", {"TableName": "everything", "IndexName": index} | named | more

    return [
        ("dynamodb", "describe_table", {"TableName": "everything"}),
        ("dynamodb", "describe_table", {"TableName": "provisioned"}),
        ("dynamodb", "scan", {"TableName": "everything", "ConsistentRead": True}),
        ("dynamodb", "scan", {"TableName": "provisioned", "ConsistentRead": True}),
        query("by-l", "h", "indexed", ConsistentRead=True),
        query("by-g", "g", "global"),
        ("dynamodb", "describe_time_to_live", {"TableName": "everything"}),
        ("dynamodb", "list_tags_of_resource", {"ResourceArn": arn}),
        ("dynamodb", "get_resource_policy", {"ResourceArn": arn}),
        ("lambda", "get_function_configuration", {"FunctionName": "echo"}),
        ("lambda", "list_event_source_mappings", {"FunctionName": "echo"}),
    ]


def without_volatile(value):
    """Removes the values that change over time, such as timestamps and counts."""
    match value:
        case dict():
            kept = {name: without_volatile(part) for name, part in value.items() if name not in VOLATILE}
            return {name: part for name, part in kept.items() if not isinstance(part, datetime.datetime)}
        case list():
            return [without_volatile(part) for part in value]
    return value


def new_key(node):
    command = [clusters.binary(), "keys", "create", "--data", str(node.data)]
    output = subprocess.run(command, capture_output=True, text=True, timeout=20, check=True).stdout
    access_key, secret_key = re.findall(r"AWS_(?:ACCESS_KEY_ID|SECRET_ACCESS_KEY)=(\S+)", output)
    return {"access_key": access_key, "secret_key": secret_key}


def pack(folder, archive):
    def kept(member):
        if EXCLUDED.fullmatch(member.name):
            return None
        member.uid = member.gid = member.mtime = 0
        member.uname = member.gname = ""
        return member

    with tarfile.open(archive, "w:xz", preset=9) as packed:
        for path in sorted(folder.iterdir()):
            packed.add(path, path.name, filter=kept)


def one_node():
    """Creates `format-N.tar.xz` and returns the cluster's format version N."""
    with tempfile.TemporaryDirectory() as folder:
        folder = Path(folder)
        cluster = clusters.start(clusters.started_nodes(folder, 1))
        try:
            (node,) = cluster.nodes
            found = {"credentials": new_key(node)}
            read_requests = fill(cluster.client(), lambda_client(cluster))
            found["answers"] = [[*request, without_volatile(answer(cluster, *request))] for request in read_requests]
            streams = streams_client(cluster)
            (stream,) = streams.list_streams()["Streams"]
            found["records"] = [summary(record) for record in everything(streams, stream["StreamArn"])]
            number = node.ask("status")["format"]
            node.stop()
        finally:
            cluster.kill()
        (folder / FOUND).write_text(json.dumps(plain(found)))
        pack(folder, HERE / f"format-{number}.tar.xz")
    return number


def two_regions(number):
    """Creates `regions-N.tar.xz`: a global table with replicated items, and writes and deletes not yet replicated."""
    with tempfile.TemporaryDirectory() as folder:
        folder = Path(folder)
        with regions.linked(folder) as (home, away):
            regions.make_table(home, away)
            shared = {"stays": 1, "deleted at home": 1, "written in both": 1}
            write(home, shared)
            clusters.wait_until(lambda: values(away) == shared, description="the items in the other region")
            for region in (home, away):
                region.proxy.cut()
            write(away, {"deleted at home": 2, "written away": 2})
            write(home, {"deleted at home": None, "written at home": 3, "written in both": 3})
            write(away, {"written in both": 4})
            merged = {"stays": 1, "written away": 2, "written at home": 3, "written in both": 4}
            found = {"apart": [values(home), values(away)], "merged": merged}
            for region in (home, away):
                region.node.stop()
        (folder / FOUND).write_text(json.dumps(found))
        pack(folder, HERE / f"regions-{number}.tar.xz")


if __name__ == "__main__":
    assert socket.gethostname() == "localhost", (
        "the host name would be stored in the data: use `unshare` (see the docstring)"
    )
    two_regions(one_node())
