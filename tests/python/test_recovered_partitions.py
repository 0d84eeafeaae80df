"""A partition that `stator recover` has replaced by an empty one serves all features of its table again."""

import subprocess
import sys

import pytest

import cluster as clusters
from cluster import wait_until
from region import Region
from test_functions import ROLE, lambda_client, zipped
from test_removing import is_healthy, run
from test_triggers import RECORDER_CODE, create_table

STREAM = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}


def create_table_elsewhere(cluster):
    """Creates tables until one has no replica on the first node, and returns its name."""
    for name in (f"orders-{number}" for number in range(4)):
        create_table(cluster.client(), name, StreamSpecification=STREAM)
        (partition,) = [one for one in cluster.nodes[0].status()["partitions"] if one["table"] == name]
        if all(replica["node"] != 1 for replica in partition["replicas"]):
            return name
    raise AssertionError("the first node has all tables")


@pytest.mark.slow
def test_write_to_an_emptied_partition_reaches_its_trigger_and_the_other_region(tmp_path, request):
    for folder in ("home", "away"):
        (tmp_path / folder).mkdir()
    region = Region(tmp_path / "home", clusters.REGION, "--partitions", "1", "--balance", "off", nodes=4)
    home, away = region.cluster, Region(tmp_path / "away", "eu-west-1")
    for cluster in (home, away.cluster):
        request.addfinalizer(cluster.kill)
        clusters.start(cluster)
    first, client, functions = home.nodes[0], home.client(attempts_max=10), lambda_client(home)
    wait_until(lambda: is_healthy(first), 60, "a healthy cluster")
    table = create_table_elsewhere(home)
    described = lambda: client.describe_table(TableName=table)["Table"]
    region.link(away)
    client.update_table(TableName=table, ReplicaUpdates=[{"Create": {"RegionName": "eu-west-1"}}])
    wait_until(lambda: [one["ReplicaStatus"] for one in described()["Replicas"]] == ["ACTIVE"], 90, "the replica")
    functions.create_function(
        FunctionName="recorder",
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=ROLE,
        Timeout=60,
        Code={"ZipFile": zipped(app="")},
        Environment={"Variables": {"NOTES": "notes"}},
    )
    source = {"EventSourceArn": described()["LatestStreamArn"], "StartingPosition": "LATEST"}
    mapping = functions.create_event_source_mapping(FunctionName="recorder", **source)["UUID"]
    wait_until(lambda: functions.get_event_source_mapping(UUID=mapping)["State"] == "Enabled")

    for node in home.nodes[1:]:
        node.kill()
    command = [clusters.binary(), "recover", "--lost", "2,3,4", "--data", first.data]
    wait_until(lambda: subprocess.run(command, capture_output=True).returncode == 0, 120, "the recovery")
    assert f"table {table}: ALL ITEMS" in run(first, "recover")
    client.put_item(TableName=table, Item={"pk": {"S": "after"}})
    create_table(client, "notes")
    # The function gets its code only now, because the lost nodes may have had all replicas of it.
    functions.update_function_code(FunctionName="recorder", ZipFile=zipped(app=RECORDER_CODE))
    notes = lambda: [note["of"]["S"] for note in client.scan(TableName="notes")["Items"]]
    wait_until(lambda: notes() == ["after"], 120, "the trigger")
    wait_until(lambda: away.cluster.client().scan(TableName=table)["Count"] == 1, 120, "the other region")
