"""The nodes of both regions on their small disks, and the tables and the trigger that the load uses."""

import subprocess
import sys

import cluster as clusters
from cluster import wait_until
from execution_role import ROLE
from region import Region
from test_functions import lambda_client, zipped

from . import TIME_SCALE

TABLE = "orders"
INDEXES = {"by-customer": ("customer", {"ProjectionType": "ALL"}), "by-day": ("day", {"ProjectionType": "KEYS_ONLY"})}
# Nobody reads this table until the end, so only the scrubber and repairs find damage in its files.
COLD_TABLE = "history"
# The trigger's function lists the writes that it has received in this table.
DELIVERIES = "deliveries"
FUNCTION = f"""
import uuid
import boto3

database = boto3.client("dynamodb")


def handle(event, context):
    changes = [record["dynamodb"] for record in event["Records"]]
    writes = {{one["NewImage"]["write"]["N"] for one in changes if "NewImage" in one}}
    writes |= {{"-" + one["OldImage"]["write"]["N"] for one in changes if "NewImage" not in one}}
    item = {{"pk": {{"S": uuid.uuid4().hex}}, "writes": {{"NS": list(writes)}}}}
    database.put_item(TableName="{DELIVERIES}", Item=item)
"""


class Deployment:
    """A region of four nodes and one of a single node. The caller must be allowed to mount file systems."""

    def __init__(self, folder, disk_mib):
        self.archive, self._disk_mib = folder / "archive", disk_mib
        # The test's tables are about a hundredth of the size for which the defaults are made.
        shared = ["--time-scale", str(TIME_SCALE), "--split-size", "16MiB"]
        for name in ("home", "away"):
            (folder / name).mkdir()
        flags = [*shared, "--archive", str(self.archive), "--replace-after", "60s"]
        self.home = Region(folder / "home", "us-east-1", *flags, nodes=5)
        self.away = Region(folder / "away", "eu-west-1", *shared)
        self.spare = self.home.cluster.nodes.pop()
        self.all_nodes = [*self.home.cluster.nodes, self.spare, self.away.node]

    def start(self):
        for node in self.all_nodes:
            node.data.mkdir()
            options = f"size={self._disk_mib}m,mode=700"
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "disk", node.data], check=True)
            node.variables["STATOR_SHARED_DISK"] = "false"
        clusters.start(self.home.cluster)
        clusters.start(self.away.cluster)
        output = self.home.link(self.away)
        assert output == f"linked with {self.away.name}", output

    def stop(self):
        for node in self.all_nodes:
            node.kill()
            if node.data.is_mount():
                subprocess.run(["umount", "--lazy", node.data], check=True)

    def create_tables(self, recovery_days):
        database = self.home.cluster.client(attempts_max=5)
        indexes = [
            {"IndexName": name, "KeySchema": [{"AttributeName": key, "KeyType": "HASH"}], "Projection": projection}
            for name, (key, projection) in INDEXES.items()
        ]
        stream = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
        keys = [key for key, _ in INDEXES.values()]
        table = create_table(database, TABLE, keys, GlobalSecondaryIndexes=indexes, StreamSpecification=stream)
        create_table(database, COLD_TABLE)
        create_table(database, DELIVERIES)
        database.update_time_to_live(
            TableName=TABLE, TimeToLiveSpecification={"Enabled": True, "AttributeName": "expires"}
        )
        recovery = {"PointInTimeRecoveryEnabled": True, "RecoveryPeriodInDays": recovery_days}
        database.update_continuous_backups(TableName=TABLE, PointInTimeRecoverySpecification=recovery)
        wait_until(lambda: is_active(database, TABLE), description="the table")
        database.update_table(TableName=TABLE, ReplicaUpdates=[{"Create": {"RegionName": self.away.name}}])
        wait_until(lambda: is_active(database, TABLE), description=f"the table's replica in {self.away.name}")
        self._create_trigger(table["LatestStreamArn"])

    def _create_trigger(self, stream_arn):
        functions = lambda_client(self.home.cluster)
        functions.create_function(
            FunctionName="receive",
            Runtime=f"python3.{sys.version_info.minor}",
            Handler="app.handle",
            Role=ROLE,
            Code={"ZipFile": zipped(app=FUNCTION)},
            Timeout=20,
        )
        functions.create_event_source_mapping(
            FunctionName="receive",
            EventSourceArn=stream_arn,
            StartingPosition="TRIM_HORIZON",
            BatchSize=1_000,
            MaximumBatchingWindowInSeconds=2,
        )


def create_table(database, name, index_keys=(), **more):
    database.create_table(
        TableName=name,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": key, "AttributeType": "S"} for key in ("pk", *index_keys)],
        **more,
    )
    return wait_until(lambda: is_active(database, name), description=f"the table {name}")


def is_active(database, name):
    """Returns the table's description if the table and its replicas are active."""
    table = database.describe_table(TableName=name)["Table"]
    states = {table["TableStatus"], *(replica["ReplicaStatus"] for replica in table.get("Replicas", []))}
    return states == {"ACTIVE"} and table
