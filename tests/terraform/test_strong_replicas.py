"""Strongly consistent global tables, with three replicas and with a witness."""

import pytest

import cluster as clusters
from cluster import wait_until
from region import Region
from three_regions import describe, keys, put


@pytest.fixture
def third(tmp_path_factory, home, away):
    """A third cluster, linked to both others with `--with-keys`."""
    region = Region(tmp_path_factory.mktemp("third"), "ap-south-1")
    clusters.start(region.cluster)
    try:
        region.link(home, "--with-keys")
        region.wait_for_links(us_east_1=True, eu_west_1=True)
        home.wait_for_links(eu_west_1=True, ap_south_1=True)
        away.wait_for_links(us_east_1=True, ap_south_1=True)
        key = home.cluster.access_key, home.cluster.secret_key
        wait_until(lambda: region.accepts_key(*key), description="the copy of the access key")
        yield region
    finally:
        region.cluster.kill()


def test_strong_tables_are_created_changed_and_destroyed(tofu, client, home, away, third):
    tables = {"accounts": [home, away, third], "ledger": [home, away]}
    tofu.load("strong")
    tofu.converge()
    for name, regions in tables.items():
        put(home, name, "a", owner="ada")
        for region in regions:
            assert describe(region, name)["MultiRegionConsistency"] == "STRONG"
            assert keys(region, name, ConsistentRead=True) == ["a"]
    assert describe(away, "ledger")["GlobalTableWitnesses"] == [{"RegionName": third.name, "WitnessStatus": "ACTIVE"}]

    tofu.variables = {"changed": True}
    assert tofu.converge() == {f"aws_dynamodb_table.{name}": "update" for name in tables}
    wait_until(lambda: describe(third, "accounts").get("GlobalSecondaryIndexes"), description="the index")
    recovery = client("dynamodb", away).describe_continuous_backups(TableName="ledger")["ContinuousBackupsDescription"]
    assert recovery["PointInTimeRecoveryDescription"]["PointInTimeRecoveryStatus"] == "ENABLED"

    tofu.destroy()
    for region in (home, away, third):
        assert client("dynamodb", region).list_tables()["TableNames"] == []
