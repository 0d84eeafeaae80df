"""Three linked regions, and the requests that start and end a strongly consistent global table."""

import contextlib

from botocore.exceptions import BotoCoreError, ClientError

import cluster as clusters
from cluster import wait_until
from region import Region

NAMES = ("us-east-1", "eu-west-1", "ap-south-1")
PK = {
    "KeySchema": [{"AttributeName": "h", "KeyType": "HASH"}],
    "AttributeDefinitions": [{"AttributeName": "h", "AttributeType": "S"}],
}


@contextlib.contextmanager
def linked(folder, *more, home_nodes=1, prepare=lambda region: None):
    """Starts and links three regions, and kills them on exit. `prepare` gets each region before it starts."""
    regions = []
    try:
        for name, nodes in zip(NAMES, (home_nodes, 1, 1)):
            (folder / name).mkdir()
            archive = ("--archive", str(folder / name / "archive"))
            regions.append(Region(folder / name, name, *archive, *more, nodes=nodes))
            prepare(regions[-1])
            clusters.start(regions[-1].cluster)
        for other in regions[1:]:
            assert other.link(regions[0]).startswith("linked with")
        for region in regions:
            region.wait_for_links(**{other.name: True for other in regions if other is not region})
        yield regions
    finally:
        for region in regions:
            region.cluster.kill()


def create_table(region, name, **more):
    client = region.cluster.client()
    client.create_table(**({"TableName": name, "BillingMode": "PAY_PER_REQUEST"} | PK | more))
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 30})


def update_regions(region, table, action, replicas, witness=None):
    """Sends one UpdateTable request that creates or deletes the replicas and the witness in the given regions."""
    request = {"ReplicaUpdates": [{action: {"RegionName": other.name}} for other in replicas]}
    if witness:
        request["GlobalTableWitnessUpdates"] = [{action: {"RegionName": witness.name}}]
    if action == "Create":
        request["MultiRegionConsistency"] = "STRONG"
    return region.cluster.client().update_table(TableName=table, **request)["TableDescription"]


def describe(region, table):
    """Returns the table's description, or an empty one if the region has no such table."""
    try:
        return region.cluster.client().describe_table(TableName=table)["Table"]
    except ClientError as error:
        assert error.response["Error"]["Code"] == "ResourceNotFoundException"
        return {}


def make_strong(regions, table, has_witness=False):
    """Makes an existing table of the first region strongly consistent, and waits until all its replicas are active."""
    replicas = regions[:2] if has_witness else regions
    update_regions(regions[0], table, "Create", replicas[1:], regions[2] if has_witness else None)

    def is_active(region):
        found = describe(region, table)
        statuses = [replica["ReplicaStatus"] for replica in found.get("Replicas", [])]
        assert "CREATION_FAILED" not in statuses, found["Replicas"]
        return found.get("TableStatus") == "ACTIVE" and statuses == ["ACTIVE"] * (len(replicas) - 1)

    wait_until(lambda: all(map(is_active, replicas)), 90, f"the replicas of {table}")


def put(region, table, key, **attributes):
    """Writes an item, and retries until the region acknowledges it."""
    item = {"h": {"S": key}} | {name: {"S": value} for name, value in attributes.items()}

    def attempt():
        with contextlib.suppress(ClientError, BotoCoreError):
            return region.cluster.client(attempts_max=1).put_item(TableName=table, Item=item)

    wait_until(attempt, 90, f"a write in {region.name}")


def keys(region, table, **more):
    """Returns the sorted partition keys that a Scan finds."""
    pages = region.cluster.client().get_paginator("scan").paginate(TableName=table, **more)
    return sorted(item["h"]["S"] for page in pages for item in page["Items"])
