"""Two regions that know each other only by a line, and a table that they have together."""

import contextlib

import cluster as clusters
from line import HERE, Line
from region import Region

NAMES = ("us-east-1", "eu-west-1")
TABLE = "experiment"


class RegionBehindLine(Region):
    """A cluster of one node. The line is how the other region reaches it."""

    def __init__(self, name, folder):
        folder.mkdir(exist_ok=True)
        (self.port,) = clusters.free_ports(1)
        super().__init__(folder, name, "--peer-advertise", self.address)
        self.line = Line(self.port, int(super().address.rpartition(":")[2]))

    @property
    def address(self):
        return f"{HERE}:{self.port}"

    def client(self):
        return self.cluster.client()

    def contacts(self):
        """Where this region reaches each other one that answers."""
        listed = self.node.ask("regions", "list") or {"regions": []}
        return [contact for region in listed["regions"] if region["answers"] for contact in region["contacts"]]


@contextlib.contextmanager
def started(folder):
    """Starts both regions, and ends them."""
    regions = []
    try:
        for name in NAMES:
            regions.append(RegionBehindLine(name, folder / name))
            clusters.start(regions[-1].cluster)
        yield regions
    finally:
        for region in regions:
            region.cluster.kill()


def link(home, away):
    said = home.link(away)
    assert said == f"linked with {away.name}", said
    for region, other in ((home, away), (away, home)):
        way = f"the way from {region.name} to {other.name} over the line"
        clusters.wait_until(lambda: region.contacts()[:1] == [other.address], what=way)


@contextlib.contextmanager
def linked(folder):
    with started(folder) as regions:
        link(*regions)
        yield regions


def make_table(home, away):
    """Returns when both regions have it."""
    database = home.client()
    database.create_table(
        TableName=TABLE,
        KeySchema=[{"AttributeName": "writer", "KeyType": "HASH"}, {"AttributeName": "number", "KeyType": "RANGE"}],
        AttributeDefinitions=[
            {"AttributeName": "writer", "AttributeType": "S"},
            {"AttributeName": "number", "AttributeType": "N"},
        ],
        BillingMode="PAY_PER_REQUEST",
    )
    database.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": 30})
    database.update_table(TableName=TABLE, ReplicaUpdates=[{"Create": {"RegionName": away.name}}])

    def is_active():
        replicas = database.describe_table(TableName=TABLE)["Table"].get("Replicas", [])
        return [replica["ReplicaStatus"] for replica in replicas] == ["ACTIVE"]

    clusters.wait_until(is_active, what=f"the table's replica in {away.name}")
