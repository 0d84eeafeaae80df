"""Creates a build's sample of backups, exports and data directories, with the results that clients saw.

Run it by hand with the binary of each tagged release, and add the name to `BUILDS` in tests/python/test_formats.py:

    export STATOR_BINARY=/path/to/stator PYTHON=$(setup/python)/bin/python
    unshare --map-root-user --uts sh -c 'hostname localhost && $PYTHON tests/data/make.py NAME'

It writes `NAME.tar.xz` to this folder. `unshare` is needed because RocksDB records the host name in its files. The keys
and certificates in the samples are used only by the tests.
"""

import datetime
import json
import re
import socket
import sys
import tarfile
import tempfile
from pathlib import Path

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parent / "python"))

import cluster as clusters
import test_cluster_backup as cluster_backup
from cluster import wait_until
from conftest import create_table
from iam import allow, create_role, policy
from region import Region
from test_backup_commands import KEY, back_up, point_in_time, stator, wait_archived
from test_backups import BY_G, TYPES, UNITS, item, recover
from test_formats import FOUND, MASTER_KEY, answer, contents, dev_node, plain
from test_vector_indexes import element, index

# Logs, and files that a node recreates at startup.
EXCLUDED = re.compile(r"[^/]*\.log|[^/]*-data/(admin\..*|functions|raft-log/prepared|rows/(LO[GC].*|OPTIONS.*))")
# Response fields that change over time or in a restore.
VOLATILE = re.compile(r"ResponseMetadata|ItemCount|.*SizeBytes|NumberOfDecreasesToday|IndexArn|RevisionId")
# The fields of DescribeTable that the restore of one table keeps, and those that only a cluster's restore keeps.
SCHEMA = re.compile(r"KeySchema|AttributeDefinitions|.*Indexes|BillingModeSummary|(Provisioned|OnDemand)Throughput")
SETTINGS = re.compile(r"StreamSpecification|DeletionProtectionEnabled|TableClassSummary|WarmThroughput")
TABLES = {"bare": ["h"], "everything": ["h", "r"], "ledger": ["h", "r"], "global": ["h", "r"]}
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


def stable(value):
    match value:
        case dict():
            kept = {name: stable(part) for name, part in value.items() if not VOLATILE.fullmatch(name)}
            return {name: part for name, part in kept.items() if not isinstance(part, datetime.datetime)}
        case list():
            return [stable(part) for part in value]
    return value


def described(client, table, *patterns):
    fields = stable(client.describe_table(TableName=table)["Table"])
    return {name: value for name, value in fields.items() if any(pattern.fullmatch(name) for pattern in patterns)}


def create_bare(client):
    """Creates a table without features, because records are written in the oldest version that can represent them."""
    key = {"KeySchema": [{"AttributeName": "h", "KeyType": "HASH"}], "AttributeDefinitions": TYPES[:1]}
    client.create_table(TableName="bare", BillingMode="PAY_PER_REQUEST", **key)
    client.get_waiter("table_exists").wait(TableName="bare", WaiterConfig={"Delay": 1})


def create_tables(home, away):
    """Creates TABLES, and returns the description of `everything`."""
    client = home.cluster.client()
    create_bare(client)
    parts = [("g", "HASH"), ("l", "HASH"), ("r", "RANGE")]
    composite = {
        "IndexName": "composite",
        "KeySchema": [{"AttributeName": name, "KeyType": kind} for name, kind in parts],
        "Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["step"]},
    }
    everything = create_table(
        client,
        "everything",
        AttributeDefinitions=TYPES,
        GlobalSecondaryIndexes=[BY_G, composite],
        VectorIndexes=[index("nearest", "EUCLIDEAN", Dimensions=2, SearchSchema=[element("g", "INLINE_FILTER")])],
        StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
        OnDemandThroughput={"MaxReadRequestUnits": 900, "MaxWriteRequestUnits": 800},
        TableClass="STANDARD_INFREQUENT_ACCESS",
        Tags=[{"Key": "purpose", "Value": "formats"}],
        DeletionProtectionEnabled=True,
    )
    arn, time_to_live = everything["TableArn"], {"Enabled": True, "AttributeName": "expires"}
    client.update_time_to_live(TableName="everything", TimeToLiveSpecification=time_to_live)
    client.put_resource_policy(ResourceArn=arn, Policy=policy(allow("dynamodb:GetItem", arn) | {"Principal": "*"}))
    client.update_contributor_insights(TableName="everything", ContributorInsightsAction="ENABLE")
    keys_only = BY_G | {"Projection": {"ProjectionType": "KEYS_ONLY"}, "ProvisionedThroughput": UNITS}
    capacity = {"BillingMode": "PROVISIONED", "ProvisionedThroughput": UNITS}
    create_table(client, "ledger", AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[keys_only], **capacity)
    home.cluster.auto_scaling().register_scalable_target(**cluster_backup.SCALED, MinCapacity=7, MaxCapacity=90)
    create_table(client, "global")
    assert home.link(away) == f"linked with {away.name}"
    client.update_table(TableName="global", ReplicaUpdates=[{"Create": {"RegionName": away.name}}])
    replicas = lambda: client.describe_table(TableName="global")["Table"].get("Replicas", [])
    wait_until(lambda: [one["ReplicaStatus"] for one in replicas()] == ["ACTIVE"], 120, "the replica")
    return everything


def write(client, table, step):
    """Inserts, replaces and deletes items, alone and in a transaction."""

    def numbered(number):
        vector = {"L": [{"N": str(number)}, {"N": "0"}]}
        # The items expire in the year 2999.
        return item(number, step={"N": str(step)}, embedding=vector, expires={"N": "32472144000"})

    client.put_item(TableName=table, Item=numbered(100 + step) | ALL_TYPES)
    puts = [{"Put": {"TableName": table, "Item": numbered(number)}} for number in range(3 * step, 3 * step + 5)]
    client.transact_write_items(TransactItems=puts)
    client.delete_item(TableName=table, Key={name: item(3 * step)[name] for name in TABLES[table]})


def settled(client, table):
    """Returns the table's contents once its indexes have all writes."""

    def has_all_writes():
        found = contents(client, table)
        rows = [[row.get("Item", row) for row in rows] for rows in found.values()]
        pairs = [pair for projected in rows for pair in zip(projected, found["items"])]
        return len({*map(len, rows)}) == 1 and all(whole | part == whole for part, whole in pairs) and found

    return wait_until(has_all_writes, description=f"the indexes of {table}")


def history(home, away, archive, table):
    """Changes the table in steps. Returns the arguments and the results of restores to the end of each step."""
    node, client, restores = home.node, home.cluster.client(), []

    def record(*arguments):
        found = {"contents": settled(client, table), "schema": described(client, table, SCHEMA)}
        restores.append({"arguments": ["--table", table, *arguments]} | found)

    def write_step(step):
        writer = away.cluster.client() if table == "global" and step % 2 else client
        write(writer, table, step)
        if table == "global":
            wait_until(lambda: contents(client, table) == contents(away.cluster.client(), table), 60, "replication")

    write_step(0)
    # Encrypted files do not compress, so a large item there would double the sample's size.
    if table == "everything" and archive.name == "plain":
        large = item(99, text={"S": "large " * 12_000}, embedding={"L": [{"N": "99"}, {"N": "0"}]})
        client.put_item(TableName=table, Item=large)
    # Without point-in-time recovery, a backup has a chain of its own.
    record("--backup", back_up(node, table))
    recover(client, table)
    wait_archived(node, table, archive)
    write_step(1)
    record("--time", point_in_time().isoformat())
    if table in ("everything", "ledger"):
        stator(node, "tables", "split", table)
        write_step(2)
        record("--backup", back_up(node, table))
    # The partitions of a table with a stream cannot merge.
    if table == "ledger":
        stator(node, "tables", "merge", table)
    write_step(3)
    wait_archived(node, table, archive)
    if table == "everything":
        record()
    return restores


def export(node, folder, restores):
    for table in ("bare", "everything"):
        (since,) = [found["arguments"][3] for found in restores if found["arguments"][1:3] == [table, "--time"]]
        for encoding in ("json", "ion"):
            for kind, period in (("full", []), ("incremental", ["--from", since])):
                stator(node, "export", table, "--format", encoding, "--to", folder / table / encoding / kind, *period)


def create_other_resources(cluster, stream):
    """Creates resources of the other services, and returns the requests that read them."""
    cluster_backup.create_event_resources(cluster)
    cluster_backup.create_function(cluster, stream)
    api = answer(cluster, "apigatewayv2", "create_api", {"Name": "shop", "ProtocolType": "HTTP"})
    return [
        ("apigatewayv2", "get_routes", {"ApiId": api["ApiId"]}),
        ("lambda", "list_versions_by_function", {"FunctionName": "worker"}),
        ("lambda", "list_aliases", {"FunctionName": "worker"}),
        ("sqs", "get_queue_attributes", {"QueueUrl": "jobs", "AttributeNames": ["All"]}),
        ("sns", "list_subscriptions_by_topic", {"TopicArn": cluster_backup.TOPIC}),
        ("events", "list_rules", {"EventBusName": "shop"}),
        ("scheduler", "get_schedule", {"GroupName": "reminders", "Name": "paused"}),
        ("stepfunctions", "describe_state_machine", {"stateMachineArn": cluster_backup.MACHINE}),
    ]


def fill_archive(home, away, archive, is_encrypted):
    cluster, client = home.cluster, home.cluster.client()
    everything = create_tables(home, away)
    requests = [
        ("dynamodb", "describe_time_to_live", {"TableName": "everything"}),
        ("dynamodb", "list_tags_of_resource", {"ResourceArn": everything["TableArn"]}),
        ("dynamodb", "get_resource_policy", {"ResourceArn": everything["TableArn"]}),
        ("application-autoscaling", "describe_scalable_targets", {"ServiceNamespace": "dynamodb"}),
    ]
    # Only an encrypted archive stores access keys, functions and APIs.
    credentials = dict(zip(["access_key", "secret_key"], home.new_key())) if is_encrypted else {}
    if is_encrypted:
        requests += create_other_resources(cluster, everything["LatestStreamArn"])
    else:
        create_role(cluster, name="worker")
    restores = [found for table in TABLES for found in history(home, away, archive, table)]
    if is_encrypted:
        snapshots = lambda: [path.read_bytes() for path in archive.glob("metadata/snapshots/0*")]
        wait_until(lambda: any(map(cluster_backup.has_schedules, snapshots())), description="the schedules")
    else:
        export(home.node, archive.parent / "exports", restores)
    answers = [[*request, stable(answer(cluster, *request))] for request in requests]
    for table in TABLES:
        expected = {"Table": described(client, table, SCHEMA, SETTINGS)}
        answers.append(["dynamodb", "describe_table", {"TableName": table}, expected])
    tables = {table: settled(client, table) for table in TABLES}
    cluster_backup.wait_for_snapshot(cluster, archive)
    home.node.stop()
    return {"restores": restores, "tables": tables, "answers": answers, "credentials": credentials}


def make_archive(archive, is_encrypted):
    with tempfile.TemporaryDirectory() as first, tempfile.TemporaryDirectory() as second:
        home = Region(Path(first), clusters.REGION, "--archive", str(archive), "--archive-interval", "1s")
        away = Region(Path(second), "eu-west-1")
        home.node.variables = {"STATOR_ARCHIVE_KEY": KEY} if is_encrypted else {}
        try:
            clusters.start(home.cluster)
            clusters.start(away.cluster)
            return fill_archive(home, away, archive, is_encrypted)
        finally:
            home.cluster.kill()
            away.cluster.kill()


def make_directory(data, is_encrypted):
    """Creates a data directory of `stator dev` with one table, and a backup of it in the default archive."""
    cluster = dev_node(data, MASTER_KEY if is_encrypted else {})
    try:
        (node,), client = cluster.nodes, cluster.client()
        create_bare(client)
        write(client, "bare", 0)
        back_up(node, "bare")
        found = contents(client, "bare")
        node.stop()
        return found
    finally:
        cluster.kill()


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


if __name__ == "__main__":
    sample = HERE / f"{sys.argv[1]}.tar.xz"
    assert not sample.exists(), "never replace a sample: use a new name"
    assert socket.gethostname() == "localhost", "the host name would be stored: use `unshare` (see the docstring)"
    with tempfile.TemporaryDirectory() as folder:
        folder, found = Path(folder), {}
        for name, is_encrypted in (("plain", False), ("encrypted", True)):
            found[f"{name}-data"] = make_directory(folder / f"{name}-data", is_encrypted)
            found[name] = make_archive(folder / name, is_encrypted)
        (folder / FOUND).write_text(json.dumps(plain(found)))
        pack(folder, sample)
