"""Creates a release's sample of backups, exports and data directories, with the results that clients saw.

Run it as root with the binary of each tagged release, and add the name to `RELEASES` in tests/python/test_formats.py:

    export STATOR_BINARY=/path/to/stator PYTHON=$(setup/python)/bin/python
    unshare --uts sh -c 'hostname localhost && $PYTHON tests/data/make.py NAME'

It writes `NAME.tar.xz` to this folder. `unshare` is needed because RocksDB records the host name in its files. The keys
and certificates in the samples are used only by the tests.
"""

import datetime
import hashlib
import json
import re
import shutil
import socket
import sys
import tarfile
import tempfile
from pathlib import Path

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parent / "python"))

import cluster as clusters
import test_cluster_backup as cluster_backup
import workflows
from cluster import wait_until
from conftest import create_table
from iam import allow, create_role, create_user, policy
from region import Region
from test_backup_commands import KEY, back_up, point_in_time, stator, wait_archived
from test_backups import BY_G, TYPES, UNITS, item, recover
from test_cluster_backup_items import has_scans
from test_formats import FOUND, answer, contents, node_on, plain, stream_records
from test_vector_indexes import element, index
from user_pools import PASSWORD, Pool
from web import connect

# Logs, and files that a node recreates at startup.
EXCLUDED = re.compile(r"[^/]*\.log|[^/]*-data/(admin\..*|functions|raft-log/prepared|rows/(LO[GC].*|OPTIONS.*))")
# Response fields that change over time or in a restore.
VOLATILE = re.compile(r"ResponseMetadata|ItemCount|.*SizeBytes|NumberOfDecreasesToday|IndexArn|RevisionId")
# The fields of DescribeTable that the restore of one table keeps, and those that only a cluster's restore keeps.
SCHEMA = re.compile(r"KeySchema|AttributeDefinitions|.*Indexes|BillingModeSummary|(Provisioned|OnDemand)Throughput")
SETTINGS = re.compile(r"StreamSpecification|DeletionProtectionEnabled|TableClassSummary|WarmThroughput")
TABLES = {"bare": ["h"], "everything": ["h", "r"], "ledger": ["h", "r"], "global": ["h", "r"]}
BUCKET, PART = "pictures", b"the only part"
SIGNED_IN = {"AuthenticationResult": {"TokenType": "Bearer"}}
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


def recorded(cluster, requests):
    """Returns each request with its response."""
    return [[*request, stable(answer(cluster, *request))] for request in requests]


def described(client, table, *patterns):
    fields = stable(client.describe_table(TableName=table)["Table"])
    return {name: value for name, value in fields.items() if any(pattern.fullmatch(name) for pattern in patterns)}


def create_bare(client):
    """Creates a table without features, because records are written in the oldest version that can represent them."""
    key = {"KeySchema": [{"AttributeName": "h", "KeyType": "HASH"}], "AttributeDefinitions": TYPES[:1]}
    client.create_table(TableName="bare", BillingMode="PAY_PER_REQUEST", **key)
    client.get_waiter("table_exists").wait(TableName="bare", WaiterConfig={"Delay": 1})


def create_local_tables(cluster):
    """Creates all TABLES but `global`, and returns the description of `everything`."""
    client = cluster.client()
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
    cluster.auto_scaling().register_scalable_target(**cluster_backup.SCALED, MinCapacity=7, MaxCapacity=90)
    return everything


def create_global_table(home, away):
    client = home.cluster.client()
    create_table(client, "global")
    assert home.link(away) == f"linked with {away.name}"
    client.update_table(TableName="global", ReplicaUpdates=[{"Create": {"RegionName": away.name}}])
    replicas = lambda: client.describe_table(TableName="global")["Table"].get("Replicas", [])
    wait_until(lambda: [one["ReplicaStatus"] for one in replicas()] == ["ACTIVE"], 120, "the replica")


def table_requests(everything):
    return [
        ("dynamodb", "describe_time_to_live", {"TableName": "everything"}),
        ("dynamodb", "list_tags_of_resource", {"ResourceArn": everything["TableArn"]}),
        ("dynamodb", "get_resource_policy", {"ResourceArn": everything["TableArn"]}),
        ("application-autoscaling", "describe_scalable_targets", {"ServiceNamespace": "dynamodb"}),
    ]


def table_answers(client, tables):
    expected = {table: {"Table": described(client, table, SCHEMA, SETTINGS)} for table in tables}
    return [["dynamodb", "describe_table", {"TableName": table}, expected[table]] for table in tables]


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


def upload_part(s3, key):
    """Starts a multipart upload, and returns the arguments that name it and its parts.

    It has one part, because any part but the last would add 5 MiB to the sample.
    """
    upload = key | {"UploadId": s3.create_multipart_upload(**key, ChecksumAlgorithm="SHA256")["UploadId"]}
    part = s3.upload_part(**upload, PartNumber=1, Body=PART, ChecksumAlgorithm="SHA256")
    part = {"PartNumber": 1, "ETag": part["ETag"], "ChecksumSHA256": part["ChecksumSHA256"]}
    return upload, {"MultipartUpload": {"Parts": [part]}}


def create_bucket(cluster):
    """Creates BUCKET with all settings and two objects, and returns the requests that read them."""
    s3, bucket, arn = connect("s3", cluster), {"Bucket": BUCKET}, f"arn:aws:s3:::{BUCKET}"
    s3.create_bucket(**bucket)
    s3.put_bucket_tagging(**bucket, Tagging={"TagSet": [{"Key": "purpose", "Value": "formats"}]})
    cors = {"AllowedOrigins": ["https://*.example.com"], "AllowedMethods": ["GET"], "MaxAgeSeconds": 60}
    s3.put_bucket_cors(**bucket, CORSConfiguration={"CORSRules": [cors]})
    readers = {"Principal": {"AWS": "arn:aws:iam::000000000000:root"}}
    s3.put_bucket_policy(**bucket, Policy=policy(allow("s3:GetObject", f"{arn}/*") | readers))
    queue = cluster_backup.JOBS.replace("jobs", "uploads")
    senders = policy(allow("sqs:SendMessage", queue) | {"Principal": {"Service": "s3.amazonaws.com"}})
    connect("sqs", cluster).create_queue(QueueName="uploads", Attributes={"Policy": senders})
    rule = {"Id": "created", "QueueArn": queue, "Events": ["s3:ObjectCreated:*"]}
    s3.put_bucket_notification_configuration(**bucket, NotificationConfiguration={"QueueConfigurations": [rule]})
    simple, multipart = (bucket | {"Key": key} for key in ("ada/grün 🌱.png", "multipart"))
    s3.put_object(**simple, Body=bytes(range(256)), ContentType="image/png", Metadata={"owner": "ada"}, Tagging="a=b")
    upload, parts = upload_part(s3, multipart)
    s3.complete_multipart_upload(**upload, **parts)
    settings = ["bucket_tagging", "bucket_cors", "bucket_policy", "bucket_notification_configuration"]
    return [
        *(("s3", f"get_{setting}", bucket) for setting in [*settings, "public_access_block"]),
        *(("s3", "get_object", key | {"ChecksumMode": "ENABLED"}) for key in (simple, multipart)),
        ("s3", "get_object_tagging", simple),
        ("s3", "list_objects_v2", bucket),
    ]


def create_pool(cluster):
    """Creates a user pool with all kinds of resources, and the confirmed user `ada`.

    Returns an app client, and the requests that read the pool and sign the user in, with their responses.
    """
    schema = [{"Name": "plan", "AttributeDataType": "String", "Mutable": True}]
    pool = Pool(cluster, AliasAttributes=["email"], Schema=schema, UserPoolTags={"purpose": "formats"})
    scopes = [{"ScopeName": "read", "ScopeDescription": "Reads orders"}]
    pool.admin("create_resource_server", Identifier="orders", Name="Orders", Scopes=scopes)
    pool.admin("create_user_pool_domain", Domain="shop")
    machine = pool.client(GenerateSecret=True)
    pool.admin("create_group", GroupName="staff", Precedence=1)
    pool.user("ada", email="ada@example.com", email_verified="true", **{"custom:plan": "free"})
    pool.admin("admin_add_user_to_group", Username="ada", GroupName="staff")
    rest_api = answer(cluster, "apigateway", "create_rest_api", {"name": "pictures"})["id"]
    authorizer = {"restApiId": rest_api, "name": "users", "type": "COGNITO_USER_POOLS", "providerARNs": [pool.arn]}
    answer(cluster, "apigateway", "create_authorizer", authorizer | {"identitySource": "method.request.header.Token"})
    named = {"UserPoolId": pool.id}
    requests = [
        ("cognito-idp", "describe_user_pool", named),
        ("cognito-idp", "describe_user_pool_client", named | {"ClientId": machine.id}),
        ("cognito-idp", "describe_resource_server", named | {"Identifier": "orders"}),
        ("cognito-idp", "admin_get_user", named | {"Username": "ada"}),
        ("cognito-idp", "admin_list_groups_for_user", named | {"Username": "ada"}),
        ("apigateway", "get_authorizers", {"restApiId": rest_api}),
    ]
    parameters = {"USERNAME": "ada@example.com", "PASSWORD": PASSWORD}
    sign_in = {"ClientId": pool.app.id, "AuthFlow": "USER_PASSWORD_AUTH", "AuthParameters": parameters}
    return pool.app, [*recorded(cluster, requests), ["cognito-idp", "initiate_auth", sign_in, SIGNED_IN]]


def fill_archive(home, away, archive, is_encrypted):
    cluster, client = home.cluster, home.cluster.client()
    everything = create_local_tables(cluster)
    create_global_table(home, away)
    requests, answers = table_requests(everything), []
    # Only an encrypted archive stores access keys, functions, APIs, users and objects.
    credentials = dict(zip(["access_key", "secret_key"], home.new_key())) if is_encrypted else {}
    if is_encrypted:
        requests += create_other_resources(cluster, everything["LatestStreamArn"]) + create_bucket(cluster)
        _, answers = create_pool(cluster)
    else:
        create_role(cluster, name="worker")
    restores = [found for table in TABLES for found in history(home, away, archive, table)]
    if is_encrypted:
        wait_until(lambda: has_scans(archive, ["schedules", "users", "objects"]), description="the scans")
    else:
        export(home.node, archive.parent / "exports", restores)
    answers += recorded(cluster, requests) + table_answers(client, TABLES)
    tables = {table: settled(client, table) for table in TABLES}
    cluster_backup.wait_for_snapshot(cluster, archive)
    home.node.stop()
    return {"restores": restores, "tables": tables, "answers": answers, "credentials": credentials}


def make_archive(archive, is_encrypted):
    with tempfile.TemporaryDirectory() as first, tempfile.TemporaryDirectory() as second:
        stores = ["--archive", str(archive), "--object-store", f"{archive}-objects"]
        home = Region(Path(first), clusters.REGION, *stores, "--archive-interval", "1s")
        away = Region(Path(second), "eu-west-1")
        home.node.variables = {"STATOR_ARCHIVE_KEY": KEY} if is_encrypted else {}
        try:
            clusters.start(home.cluster)
            clusters.start(away.cluster)
            return fill_archive(home, away, archive, is_encrypted)
        finally:
            home.cluster.kill()
            away.cluster.kill()


def start_work(cluster, everything):
    """Creates messages, records, a log and a waiting execution. Returns the requests that read or continue them."""
    sqs, kinesis, logs = (connect(service, cluster) for service in ("sqs", "kinesis", "logs"))
    sqs.create_queue(QueueName="orders.fifo", Attributes={"FifoQueue": "true", "ContentBasedDeduplication": "true"})
    messages, attributes = [], {"size": {"DataType": "Number", "StringValue": "1.5"}}
    for body in ("first", "second"):
        message = {"MessageAttributes": attributes}
        sent = sqs.send_message(QueueUrl="orders.fifo", MessageBody=body, MessageGroupId="group", **message)
        messages.append(message | {"Body": body, "MessageId": sent["MessageId"]})
    receive = {"QueueUrl": "orders.fifo", "MaxNumberOfMessages": 10, "MessageAttributeNames": ["All"]}

    kinesis.create_stream(StreamName="clicks", ShardCount=1)
    kinesis.get_waiter("stream_exists").wait(StreamName="clicks", WaiterConfig={"Delay": 1})
    kinesis.put_record(StreamName="clicks", PartitionKey="ada", Data=bytes(range(256)))
    streams = [("kinesis", {"StreamName": "clicks"}), ("dynamodbstreams", {"StreamArn": everything["LatestStreamArn"]})]

    connect("lambda", cluster).invoke(FunctionName="worker")
    group = {"logGroupName": "/aws/lambda/worker"}
    wait_until(lambda: logs.describe_log_groups()["logGroups"], description="the function's log group")
    event, *_ = wait_until(lambda: logs.filter_log_events(**group)["events"], description="the function's log")
    log = group | {"logStreamName": event["logStreamName"], "startFromHead": True, "limit": 1}

    states, output = workflows.connect(cluster), '{"shipped":true}'
    activity = states.create_activity(name="ship")["activityArn"]
    execution = workflows.Machine(states, workflows.chain(workflows.task(activity))).start({"order": 1})
    token = states.get_activity_task(activityArn=activity)["taskToken"]
    expiring = [
        ["sqs", "receive_message", receive, {"Messages": messages}],
        ["logs", "get_log_events", log, {"events": [{"message": event["message"]}]}],
        *recorded(cluster, [("stepfunctions", "get_execution_history", {"executionArn": execution.arn})]),
        ["stepfunctions", "send_task_success", {"taskToken": token, "output": output}, {}],
    ]
    return {"expiring": expiring, "streams": streams, "execution": {"executionArn": execution.arn}, "output": output}


def start_upload(cluster):
    """Leaves a multipart upload in progress. Returns the requests that complete and read it."""
    s3, key = connect("s3", cluster), {"Bucket": BUCKET, "Key": "unfinished"}
    upload, parts = upload_part(s3, key)
    return [
        *recorded(cluster, [("s3", "list_parts", upload)]),
        ["s3", "complete_multipart_upload", upload | parts, {}],
        ["s3", "get_object", key, {"Body": hashlib.sha256(PART).hexdigest()}],
        ["s3", "delete_object", key, {}],
    ]


def fill_directory(cluster, is_encrypted):
    (node,), client = cluster.nodes, cluster.client()
    everything = create_local_tables(cluster)
    tables = [table for table in TABLES if table != "global"]
    write(client, "ledger", 0)
    stator(node, "tables", "split", "ledger")
    requests = table_requests(everything) + create_other_resources(cluster, everything["LatestStreamArn"])
    may_log = policy(allow("logs:*"))
    connect("iam", cluster).put_role_policy(RoleName="worker", PolicyName="logs", PolicyDocument=may_log)
    requests += create_bucket(cluster)
    app, pool_answers = create_pool(cluster)
    user = create_user(cluster, allow("dynamodb:*"), name="ada")
    write(client, "bare", 0)
    write(client, "everything", 0)
    found = start_work(cluster, everything)
    found["expiring"] += start_upload(cluster)
    recover(client, "ledger")
    found["backup"] = back_up(node, "bare")
    # A node flushes its rows when it stops. So the plain directory has most of its data only in the Raft log.
    if is_encrypted:
        node.stop()
        # The encrypted events so far would be a fifth of the sample.
        shutil.rmtree(node.data / "audit")
        node.start().wait_ready()
        # It has two frames, and does not compress once it is encrypted, so there is only one such object.
        connect("s3", cluster).put_object(Bucket=BUCKET, Key="large", Body=bytes(range(256)) * 257)
        requests.append(("s3", "get_object", {"Bucket": BUCKET, "Key": "large"}))
    for table in tables[1:]:
        write(client, table, 1)

    tokens = app.sign_in("ada")
    refresh = {"ClientId": app.id, "RefreshToken": tokens["RefreshToken"]}
    found["expiring"] += [
        *recorded(cluster, [("cognito-idp", "get_user", {"AccessToken": tokens["AccessToken"]})]),
        ["cognito-idp", "get_tokens_from_refresh_token", refresh, SIGNED_IN],
    ]
    requests.append(("lambda", "invoke", {"FunctionName": "worker:live"}))
    requests.append(("iam", "get_user_policy", {"UserName": "ada", "PolicyName": "test"}))
    found["answers"] = recorded(cluster, requests) + pool_answers + table_answers(client, tables)
    found["tables"] = {table: settled(client, table) for table in tables}
    found["streams"] = [[*stream, stable(stream_records(cluster, *stream))] for stream in found["streams"]]
    assert all(records for *_, records in found["streams"])
    return found | {"credentials": {"access_key": user.access_key, "secret_key": user.secret_key}}


def make_directory(data, is_encrypted):
    """Creates the data directory of a node that is killed, with its default archive and object store."""
    cluster = clusters.start(node_on(data, is_encrypted))
    try:
        found = fill_directory(cluster, is_encrypted)
    finally:
        cluster.kill()
    return found | {"ended": datetime.datetime.now(datetime.UTC).isoformat()}


def pack(folder, archive):
    def kept(member):
        if EXCLUDED.fullmatch(member.name):
            return None
        content = (folder / member.name).read_bytes() if member.isfile() else b""
        for path in (folder, HERE.resolve().parents[1], sys.prefix, Path(clusters.binary()).resolve().parent):
            assert str(path).encode() not in content, f"{member.name} contains {path}"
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
