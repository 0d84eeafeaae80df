"""Exports to S3 through the API and to a folder with `stator export`, checked with third-party readers."""

import base64
import datetime
import json
import re
import subprocess
import time
from decimal import Decimal

import duckdb
import pyarrow.json
import pyarrow.parquet
import pytest
from amazon.ion import simpleion
from aws_dynamodb_io.api import ExportJob
from botocore.exceptions import ClientError

import cluster as clusters
from conftest import create_table, drop_table
from exports import Files, ended, ordered, recoverable
from host_faults import set_clock
from node_fixtures import cluster_sizes
from s3 import CREDENTIALS
from test_cli import aws
from test_imports import counts, import_when, parameters, start_import

ODD = {
    "h": {"S": "odd"},
    "r": {"N": "0"},
    "text": {"S": 'zażółć 🦑 " \\ \n \x00 \u0085 \u2028 \u2029'},
    "null": {"NULL": True},
    "a.b": {"M": {"$10": {"L": [{"BOOL": False}, {"S": ""}]}, "é": {"N": "-0.05"}}},
    "it's \"\u2028": {"BOOL": True},
    "bytes": {"B": "AP4="},
    "ss": {"SS": ["x", "y"]},
    "ns": {"NS": ["600", "9" * 38, "1" + "0" * 125]},
    "bs": {"BS": ["AA=="]},
}
ITEMS = ordered([ODD, *({"h": {"S": f"h{n % 20}"}, "r": {"N": str(n)}, "v": {"N": str(n % 3)}} for n in range(60))])


def fill(client, name, items=ITEMS):
    create_table(client, name)
    for item in items:
        client.put_item(
            TableName=name, Item=item | ({"bytes": {"B": b"\0\xfe"}, "bs": {"BS": [b"\0"]}} if item == ODD else {})
        )
    return recoverable(client, name)


def running(folder, count, s3_proxy):
    nodes = clusters.started_nodes(folder, count, "--partitions", "4", "--archive", str(folder / "archive"))
    nodes = clusters.start(s3_proxy.serve(nodes))
    try:
        nodes.arn = fill(nodes.client(), "music")
        yield nodes
    finally:
        nodes.kill()


@pytest.fixture(scope="module")
def one(tmp_path_factory, s3_proxy):
    yield from running(tmp_path_factory.mktemp("export-one"), 1, s3_proxy)


@pytest.fixture(scope="module")
def three(tmp_path_factory, s3_proxy):
    yield from running(tmp_path_factory.mktemp("export-three"), 3, s3_proxy)


@pytest.fixture(params=cluster_sizes("one", "three"))
def nodes(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def bucket(s3):
    return s3.bucket()


def start(client, arn, bucket, **more):
    return client.export_table_to_point_in_time(TableArn=arn, S3Bucket=bucket, **more)["ExportDescription"]


def files_of(s3, export):
    assert export["ExportStatus"] == "COMPLETED", export
    files = Files(lambda key: s3.read(export["S3Bucket"], key), export["ExportManifest"])
    assert (files.summary["exportArn"], files.summary["itemCount"]) == (export["ExportArn"], export["ItemCount"])
    for file in files.files:
        assert (
            s3.client.head_object(Bucket=export["S3Bucket"], Key=file["dataFileS3Key"])["ETag"] == f'"{file["etag"]}"'
        )
    return files


def exported(client, s3, arn, bucket, **more):
    return files_of(s3, ended(client, start(client, arn, bucket, **more)))


def refusal(call, *arguments, **more):
    with pytest.raises(ClientError) as raised:
        call(*arguments, **more)
    return "{Code}: {Message}".format(**raised.value.response["Error"])


def point_in_time():
    """Returns a time that is after all earlier writes and before all later ones."""
    time.sleep(0.05)
    now = datetime.datetime.now(datetime.UTC)
    time.sleep(0.05)
    return now


def test_a_full_export_is_read_by_aws_dynamodb_io_duckdb_and_pyarrow(nodes, s3, bucket, tmp_path):
    client = nodes.client(node=-1)
    started = start(client, nodes.arn, bucket, S3Prefix="pre/fix")
    assert (started["ExportStatus"], started["S3SseAlgorithm"]) == ("IN_PROGRESS", "AES256")
    assert started["TableId"] == client.describe_table(TableName="music")["Table"]["TableId"]
    assert "ExportType" not in started and "ItemCount" not in started
    client.get_waiter("export_completed").wait(ExportArn=started["ExportArn"], WaiterConfig={"Delay": 1})
    files = files_of(s3, ended(client, started))
    assert files.items() == ITEMS and len(files.files) == 4
    assert len(s3.keys(bucket)) == 4 + 5

    folder = f"pre/fix/AWSDynamoDB/{started['ExportArn'].rsplit('/', 1)[1]}"
    for job in (
        ExportJob.describe_export(client, started["ExportArn"]),
        ExportJob.from_s3_dir(s3.client, bucket, folder),
    ):
        assert ordered(job.read_dynamodb_json(client, s3.client)) == ITEMS
    for number, key in enumerate(files.keys):
        (tmp_path / f"{number}.json.gz").write_bytes(s3.read(bucket, key))
    source = f"read_json('{tmp_path}/*.json.gz', sample_size = -1, union_by_name = true)"
    found = duckdb.sql(f"SELECT count(*), max(Item.text.S) FROM {source}")
    assert found.fetchall() == [(len(ITEMS), ODD["text"]["S"])]
    assert sum(pyarrow.json.read_json(path).num_rows for path in tmp_path.iterdir()) == len(ITEMS)


def from_ion(value):
    """Converts a value parsed by amazon.ion to DynamoDB JSON."""
    kind = value.ion_type.name
    if value.ion_annotations:
        name = value.ion_annotations[0].text.removeprefix("$dynamodb_")
        return {name: [from_ion(member)[name[0]] for member in value]}
    return {
        "NULL": lambda: {"NULL": True},
        "BOOL": lambda: {"BOOL": bool(value)},
        "STRING": lambda: {"S": str(value)},
        "DECIMAL": lambda: {"N": format(Decimal(value), "f")},
        "BLOB": lambda: {"B": base64.b64encode(value).decode()},
        "LIST": lambda: {"L": [from_ion(element) for element in value]},
        "STRUCT": lambda: {"M": {name: from_ion(member) for name, member in value.items()}},
    }[kind]()


def test_ion_export_is_readable_by_the_amazon_ion_library(one, s3, bucket):
    client = one.client()
    files = exported(client, s3, one.arn, bucket, ExportFormat="ION", S3Prefix="ion/")
    assert ordered(from_ion(simpleion.loads(line.encode())["Item"])["M"] for line in files.lines) == ITEMS
    job = ExportJob.describe_export(client, files.summary["exportArn"])
    assert len(list(job.read_amazon_ion(client, s3.client))) == len(ITEMS)


def test_export_filter_selects_items_and_attributes(one, s3, bucket):
    client = one.client()
    specification = {
        "KeyConditionExpression": "h = :h AND r > :zero",
        "FilterExpression": "#v > :zero",
        "ProjectionExpression": "r",
        "ExpressionAttributeNames": {"#v": "v"},
        "ExpressionAttributeValues": {":h": {"S": "h1"}, ":zero": {"N": "0"}},
    }
    export = ended(client, start(client, one.arn, bucket, FilterSpecification=specification))
    assert export["FilterSpecification"] == specification
    assert files_of(s3, export).items() == [{"r": {"N": "1"}}, {"r": {"N": "41"}}]


def test_export_works_for_a_past_time_and_while_the_table_is_deleted(nodes, s3, s3_proxy, bucket, table_name, tmp_path):
    client = nodes.client()
    arn = fill(client, table_name, [])
    empty = point_in_time()
    client.put_item(TableName=table_name, Item=ITEMS[-1])
    files = exported(client, s3, arn, bucket, ExportTime=empty)
    assert (files.items(), len(files.files)) == ([], 4)
    (tmp_path / "empty.json.gz").write_bytes(s3.read(bucket, files.keys[0]))
    assert duckdb.sql(f"SELECT count(*) FROM read_json('{tmp_path}/empty.json.gz')").fetchall() == [(0,)]

    with s3_proxy.fault("slow", "PUT", f"/{bucket}/") as fault:
        started = start(client, arn, bucket)
        fault.wait_hit()
        client.delete_item(TableName=table_name, Key={name: ITEMS[-1][name] for name in "hr"})
        drop_table(client, table_name)
        client.get_waiter("table_not_exists").wait(TableName=table_name, WaiterConfig={"Delay": 1})
    assert files_of(s3, ended(client, started)).items() == [ITEMS[-1]]
    assert client.list_exports(TableArn=arn)["ExportSummaries"] == []


def test_export_api_validates_requests_honours_client_tokens_and_paginates(one, bucket, table_name):
    client = one.client()
    arn = create_table(client, table_name)["TableArn"]
    assert refusal(start, client, arn + "x", bucket) == f"TableNotFoundException: Table not found: {arn}x"
    assert refusal(start, client, arn, bucket, ClientToken="t").startswith("PointInTimeRecoveryUnavailableException")
    recoverable(client, table_name)
    for seconds in (-600, 600):
        assert (
            refusal(start, client, arn, bucket, ExportTime=time.time() + seconds)
            == "InvalidExportTimeException: Export Time is invalid"
        )
    assert refusal(client.describe_export, ExportArn=f"{arn}/export/01792884000001-aaaaaaaa").startswith(
        "ExportNotFoundException"
    )

    failed = ended(client, start(client, arn, "no-such-bucket", ClientToken="t"))
    assert (failed["ExportStatus"], failed["FailureCode"]) == ("FAILED", "S3NoSuchBucket")
    assert start(client, arn, "no-such-bucket", ClientToken="t") == failed
    assert refusal(start, client, arn, bucket, ClientToken="t").startswith("ExportConflictException")

    later = [ended(client, start(client, arn, bucket, ExportType="FULL_EXPORT"))["ExportArn"] for _ in range(2)]
    first = client.list_exports(TableArn=arn, MaxResults=2)
    assert [export["ExportArn"] for export in first["ExportSummaries"]] == later[::-1]
    last = client.list_exports(TableArn=arn, MaxResults=1, NextToken=first["NextToken"])
    assert last["ExportSummaries"] == [
        {"ExportArn": failed["ExportArn"], "ExportStatus": "FAILED", "ExportType": "FULL_EXPORT"}
    ]
    assert "NextToken" not in last


@pytest.mark.parametrize(
    ("kind", "path", "code"), [("refuse", "/data/", "S3AccessDenied"), ("vanish", "manifest-files", "S3NoSuchBucket")]
)
def test_s3_error_midway_fails_the_export_and_writes_no_summary(one, s3, s3_proxy, bucket, kind, path, code):
    with s3_proxy.fault(kind, "PUT", f"/{bucket}/.*{path}", after=1):
        export = ended(one.client(), start(one.client(), one.arn, bucket))
    assert (export["ExportStatus"], export["FailureCode"]) == ("FAILED", code)
    assert not [key for key in s3.keys(bucket) if "summary" in key]


def test_export_fails_if_a_data_file_is_deleted_before_it_completes(one, s3, s3_proxy, bucket):
    with s3_proxy.fault("slow", "PUT", f"/{bucket}/.*/data/", after=1) as fault:
        started = start(one.client(), one.arn, bucket)
        fault.wait_hit()
        (key,) = [key for key in s3.keys(bucket) if "/data/" in key]
        s3.client.delete_object(Bucket=bucket, Key=key)
    export = ended(one.client(), started)
    assert export["ExportStatus"] == "FAILED" and key in export["FailureMessage"]


def test_export_completes_despite_transient_s3_errors_and_lost_responses(one, s3, s3_proxy, bucket):
    faults = [
        s3_proxy.fault(kind, "PUT", f"/{bucket}/.*{path}", times=2)
        for kind, path in [("lose", "/data/"), ("error", "summary")]
    ]
    assert exported(one.client(), s3, one.arn, bucket).items() == ITEMS
    assert all(fault.hits for fault in faults) and len(s3.keys(bucket)) == 4 + 5


@pytest.mark.parametrize(("path", "after"), [("/data/", 2), ("manifest-summary.md5", 0)])
def test_export_completes_if_its_node_crashes_during_a_slow_upload(nodes, s3, s3_proxy, bucket, path, after):
    with s3_proxy.fault("slow", "PUT", f"/{bucket}/.*{path}", after=after, times=1) as fault:
        started = start(nodes.client(), nodes.arn, bucket)
        fault.wait_hit()
        writer = max(nodes.nodes, key=lambda node: "stator_archive_exports_running 1" in node.metrics())
        writer.kill()
        others = [number for number, node in enumerate(nodes.nodes) if node is not writer]
        if not others:
            writer.start().wait_ready()
        export = ended(nodes.client(node=(others or [0])[0], attempts_max=10), started)
    if others:
        writer.start().wait_ready()
    assert files_of(s3, export).items() == ITEMS and len(s3.keys(bucket)) == 4 + 5
    uploads = [
        path for method, path, _ in s3_proxy.requests if method == "PUT" and re.search(f"/{bucket}/.*/data/", path)
    ]
    # With several nodes, leadership can move at any time, so a file may be uploaded twice.
    assert others or uploads.count(uploads[0]) == 1


def command(node, *arguments, check=True):
    line = [clusters.binary(), "export", *map(str, arguments), "--data", node.data]
    done = subprocess.run(line, capture_output=True, text=True, timeout=120, env=CREDENTIALS)
    assert done.returncode == 0 or not check, done.stderr
    return done


def in_folder(folder, done):
    return Files(lambda key: (folder / key).read_bytes(), done.stdout.strip().removeprefix(f"{folder}/"))


def change(client, name):
    """Makes writes that an incremental export must merge.

    Returns the times before, during and after the writes, and the expected export records.
    """

    def item(key, version=None):
        return {"h": {"S": key}, "r": {"N": "0"}} | ({} if version is None else {"v": {"N": str(version)}})

    def write(**versions):
        for key, version in versions.items():
            if version is None:
                client.delete_item(TableName=name, Key=item(key))
            else:
                client.put_item(TableName=name, Item=item(key, version))
        return point_in_time()

    before = write(often=0, again=0, back=0, gone=0, still=0)
    write(often=1, passing=1, again=None, back=1)
    during = write(often=2, gone=None)
    after = write(often=3, passing=None, again=1, back=0, new=1)
    write(often=4, late=1)
    lines = [
        {"Keys": item("often"), "OldImage": item("often", 0), "NewImage": item("often", 3)},
        {"Keys": item("again"), "OldImage": item("again", 0), "NewImage": item("again", 1)},
        {"Keys": item("gone"), "OldImage": item("gone", 0)},
        {"Keys": item("new"), "NewImage": item("new", 1)},
    ]
    return (before, during, after), ordered(lines)


def changes(files, before, after):
    records = files.records()
    for record in records:
        assert before.timestamp() <= int(record.pop("Metadata")["WriteTimestampMicros"]["N"]) / 1e6 < after.timestamp()
    return ordered(records)


def test_incremental_exports_of_adjacent_periods_add_up_to_one_of_the_whole_period(nodes, table_name, tmp_path):
    fill(nodes.client(), table_name, [])
    (before, during, after), lines = change(nodes.client(), table_name)

    def period(since, until):
        done = command(
            nodes.nodes[-1], table_name, "--to", tmp_path, "--from", since.isoformat(), "--time", until.isoformat()
        )
        return changes(in_folder(tmp_path, done), since, until)

    assert period(before, after) == lines
    folded = {}
    for record in period(before, during) + period(during, after):
        known = folded.setdefault(json.dumps(record["Keys"]), dict(record))
        known.pop("NewImage", None)
        known |= {name: image for name, image in record.items() if name == "NewImage"}
    assert ordered(record for record in folded.values() if record.get("OldImage") != record.get("NewImage")) == lines


def scanned(client, table):
    def plain(value):
        return {
            kind: sorted(content) if kind.endswith("S") and kind != "S" else content for kind, content in value.items()
        }

    found = client.scan(TableName=table, ConsistentRead=True)["Items"]
    return {(item["h"]["S"], item["r"]["N"]): {name: plain(value) for name, value in item.items()} for item in found}


@pytest.mark.parametrize("form", ["DYNAMODB_JSON", "ION"])
def test_import_of_an_export_reproduces_the_table(one, bucket, table_name, form):
    client = one.client()
    export = ended(client, start(client, one.arn, bucket, ExportFormat=form))
    prefix = export["ExportManifest"].replace("manifest-summary.json", "data/")
    started = start_import(client, table_name, bucket, prefix, InputFormat=form, InputCompressionType="GZIP")
    assert counts(import_when(client, started)) == ("COMPLETED", None, len(ITEMS), 0)
    assert scanned(client, table_name) == scanned(client, "music")


@pytest.mark.slow
def test_aws_cli_runs_backup_recovery_export_and_import(nodes, bucket, table_name):
    client, (restored, recovered, imported) = nodes.client(), (f"{table_name}-{number}" for number in range(3))
    backup = aws(nodes, "create-backup", "--table-name", "music", "--backup-name", "by-cli")["BackupDetails"][
        "BackupArn"
    ]
    status = ["describe-backup", "--backup-arn", backup, "--query", "BackupDescription.BackupDetails.BackupStatus"]
    clusters.wait_until(lambda: aws(nodes, *status) == "AVAILABLE", description="the backup")
    aws(nodes, "restore-table-from-backup", "--backup-arn", backup, "--target-table-name", restored)
    wait_active(client, restored)
    enabled = "PointInTimeRecoveryEnabled=true"
    aws(nodes, "update-continuous-backups", "--table-name", restored, "--point-in-time-recovery-specification", enabled)
    latest = ["--source-table-name", restored, "--target-table-name", recovered, "--use-latest-restorable-time"]
    aws(nodes, "restore-table-to-point-in-time", *latest)
    wait_active(client, recovered)
    started = aws(
        nodes, "export-table-to-point-in-time", "--table-arn", recoverable(client, recovered), "--s3-bucket", bucket
    )
    prefix = ended(client, started["ExportDescription"])["ExportManifest"].replace("manifest-summary.json", "data/")
    source = ["--s3-bucket-source", f"S3Bucket={bucket},S3KeyPrefix={prefix}", "--input-format", "DYNAMODB_JSON"]
    table = ["--input-compression-type", "GZIP", "--table-creation-parameters", json.dumps(parameters(imported))]
    import_when(client, aws(nodes, "import-table", *source, *table)["ImportTableDescription"])
    assert scanned(client, imported) == scanned(client, "music")


def wait_active(client, table):
    client.get_waiter("table_exists").wait(TableName=table, WaiterConfig={"Delay": 1, "MaxAttempts": 90})


def test_incremental_export_api_requires_a_period_of_at_least_15_minutes(tmp_path):
    (tmp_path / "buckets" / "lake").mkdir(parents=True)
    nodes = clusters.started_nodes(tmp_path, 1, "--buckets", str(tmp_path / "buckets"))
    (node,) = nodes.nodes
    # A request signature is valid for 15 minutes, which limits the clock offset.
    set_clock(node, "-10m")
    try:
        client = clusters.start(nodes).client()
        arn = fill(client, "music", [])
        node.stop()
        set_clock(node, "+0m")
        node.start().wait_ready()
        (before, _, after), lines = change(client, "music")
        node.stop()
        set_clock(node, "+10m")
        node.start().wait_ready()

        def start_incremental(since, **more):
            period = {"ExportFromTime": since, **more}
            return start(client, arn, "lake", ExportType="INCREMENTAL_EXPORT", IncrementalExportSpecification=period)

        assert "less than 15 minutes" in refusal(start_incremental, before, ExportToTime=after)
        assert "table creation time" in refusal(start_incremental, before - datetime.timedelta(hours=1))
        export = ended(client, start_incremental(before - datetime.timedelta(minutes=6), ExportViewType="NEW_IMAGE"))
        files = Files(lambda key: (tmp_path / "buckets" / "lake" / key).read_bytes(), export["ExportManifest"])
        assert all(key.startswith("AWSDynamoDB/data/") for key in files.keys)
        assert ordered(record["NewImage"] for record in files.records()) == ordered(
            client.scan(TableName="music")["Items"]
        )
        assert files.summary["outputView"] == export["IncrementalExportSpecification"]["ExportViewType"] == "NEW_IMAGE"
    finally:
        nodes.kill()


def test_export_command_writes_to_s3_and_resumes_after_a_failure(one, s3, s3_proxy, bucket):
    arguments = (one.nodes[0], "music", "--to", f"s3://{bucket}/pre", "--s3-endpoint", s3_proxy.endpoint)
    with s3_proxy.fault("refuse", "PUT", f"/{bucket}/.*/data/", after=2):
        failed = command(*arguments, "--format", "ion", check=False)
    assert failed.returncode == 1 and "Access Denied" in failed.stderr
    done = command(*arguments, *re.search(r"--resume \S+", failed.stderr)[0].split())
    files = Files(lambda key: s3.read(bucket, key), done.stdout.strip().removeprefix(f"s3://{bucket}/"))
    assert len(files.lines) == len(ITEMS) and files.summary["outputFormat"] == "ION" and len(s3.keys(bucket)) == 4 + 5
    assert f"{len(ITEMS)} items" in done.stderr


@pytest.mark.slow
def test_export_splits_a_partition_over_32_mb_into_several_files(tmp_path):
    nodes = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        items = ordered({"h": {"S": f"h{n}"}, "r": {"N": "0"}, "v": {"S": "x" * 400_000}} for n in range(90))
        arn = fill(nodes.client(), "music", items)
        lake = nodes.nodes[0].data / "buckets" / "lake"
        lake.mkdir(parents=True)
        export = ended(nodes.client(), start(nodes.client(), arn, "lake"))
        for files in (
            Files(lambda key: (lake / key).read_bytes(), export["ExportManifest"]),
            in_folder(tmp_path / "out", command(nodes.nodes[0], "music", "--to", tmp_path / "out")),
        ):
            assert [file["itemCount"] for file in files.files] == [84, 6] and files.items() == items
    finally:
        nodes.kill()


def test_export_command_errors_explain_the_problem(one, table_name, tmp_path):
    create_table(one.client(), table_name)
    for arguments, expected in [
        ([table_name], "update-continuous-backups"),
        (["nothing"], "table nothing does not exist"),
        (["music", "--time", "2d"], "covers the table from"),
    ]:
        assert expected in command(one.nodes[0], *arguments, "--to", tmp_path, check=False).stderr


def test_parquet_is_read_by_pyarrow_and_duckdb(one, table_name, tmp_path):
    fill(
        one.client(),
        table_name,
        [*ITEMS, {"h": {"S": "priced"}, "r": {"N": "1"}, "price": {"N": "-12.05"}, "Price": {"S": "low"}}],
    )
    done = command(one.nodes[0], table_name, "--to", tmp_path, "--format", "parquet", check=False)
    if "--features parquet" in done.stderr:
        pytest.skip("this build has no Parquet")
    paths = [tmp_path / key for key in in_folder(tmp_path, done).keys]
    rows = pyarrow.parquet.read_table(paths).to_pylist()
    (odd,) = [row for row in rows if row["h"] == "odd"]
    assert (len(rows), odd["r"], odd["v"], odd["bytes"], odd["text"]) == (
        len(ITEMS) + 1,
        0,
        None,
        b"\0\xfe",
        ODD["text"]["S"],
    )
    assert json.loads(odd["ns"]) == [int(number) for number in ODD["ns"]["NS"]]
    found = duckdb.sql(
        f"""SELECT sum(v), max(price), max(price_), max("a.b"->>'é') FROM '{paths[0].parent}/*.parquet'"""
    )
    assert found.fetchall() == [(60, "low", Decimal("-12.05"), "-0.05")]
