"""Restores from the archive of a linked region: docs/operations/backups.md#into-another-region."""

import datetime
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import boto3
import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

import cluster as clusters
import iam
import two_regions
from cluster import wait_until
from conftest import create_table
from refusals import refused
from region import Region
from test_backup_commands import point_in_time, warnings
from test_backups import BY_G, TYPES, backup_of, fill, item, items, recover, window
from test_imports import catalog_leader

ARCHIVE_KEY = os.urandom(32)
DEFAULT_SSE = {"SSESpecificationOverride": {"Enabled": False}}


@pytest.fixture(scope="module")
def regions(tmp_path_factory):
    """Two regions that share IAM. Each has its own archive, and only the first has an archive key."""
    folder = tmp_path_factory.mktemp("regions")
    (folder / "key").write_text(ARCHIVE_KEY.hex())
    (folder / "key").chmod(0o600)
    with two_regions.started(folder, "--archive-key-file", str(folder / "key")) as (home, away):
        two_regions.link(home, away, "--with-keys")
        yield home, away


def make_source(region, name):
    """Creates a table whose base snapshot needs several requests over the link, and returns its ARN."""
    client = region.client()
    create_table(client, name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    fill(client, name, range(30))
    for number in range(30, 34):
        client.put_item(TableName=name, Item=item(number, big={"B": os.urandom(300_000)}))
    return client.describe_table(TableName=name)["Table"]["TableArn"]


@pytest.fixture
def source(regions, table_name):
    return make_source(regions[0], table_name)


def start_restore(client, target, **source):
    call = client.restore_table_from_backup if "BackupArn" in source else client.restore_table_to_point_in_time
    return call(TargetTableName=target, **DEFAULT_SSE, **source)["TableDescription"]


def restored_items(client, table):
    wait_until(lambda: client.describe_table(TableName=table)["Table"]["TableStatus"] == "ACTIVE", 180, table)
    return items(client, table)


def latest(arn):
    return {"SourceTableArn": arn, "UseLatestRestorableTime": True}


@contextmanager
def slow_link_that_is_then_cut(home):
    """A restore that starts in the block still needs seconds of round trips when the link is cut."""
    home.proxy.delay_seconds = 0.75
    try:
        yield
    finally:
        home.proxy.cut()
        home.proxy.delay_seconds = 0


def heal(home, away):
    home.proxy.heal()
    wait_until(away.contacts, description="the link")


def test_restore_of_another_regions_backup_has_its_items_and_indexes_and_stores_no_key(regions, source, table_name):
    home, away = regions
    before, backup = items(home.client(), table_name), backup_of(home.client(), table_name)
    fill(home.client(), table_name, range(40, 50))

    created = start_restore(away.client(), table_name, BackupArn=backup)
    assert created["TableArn"] == source.replace(home.name, away.name)
    summary = created["RestoreSummary"]
    assert (summary["SourceBackupArn"], summary["SourceTableArn"]) == (backup, source)
    assert restored_items(away.client(), table_name) == before
    assert items(away.client(), table_name, IndexName="by-g") == before

    (manifest,) = (home.node.data / "archive/manifests" / table_name).glob("*/backup-*.json")
    wrapped = bytes.fromhex(json.loads(manifest.read_text().splitlines()[0])["key"]["wrapped"])
    key = AESGCM(ARCHIVE_KEY).decrypt(wrapped[-12:], wrapped[:-12], b"stator archive: data key")
    forms = [form for one in (key, ARCHIVE_KEY) for form in (one, one.hex().encode(), str(list(one)).encode())]
    for region in regions:
        region.node.kill()
        for path in filter(lambda path: path.is_file(), region.node.data.parent.rglob("*")):
            content = path.read_bytes()
            assert not any(form in content for form in forms), path
        region.node.start()
        region.node.wait_ready()
    wait_until(away.contacts, description="the link")


def test_restore_of_another_regions_table_has_the_items_of_the_requested_time(regions, source, table_name):
    here, there = (region.client() for region in regions)
    recover(here, table_name)
    fill(here, table_name, range(40, 50))
    before, moment = items(here, table_name), point_in_time()
    here.delete_item(TableName=table_name, Key={"h": {"S": "key-1"}, "r": {"N": "1"}})
    fill(here, table_name, range(50, 60))
    after = items(here, table_name)

    start_restore(there, f"{table_name}-then", SourceTableArn=source, RestoreDateTime=moment)
    created = start_restore(there, f"{table_name}-now", **latest(source), GlobalSecondaryIndexOverride=[])
    fill(here, table_name, range(60, 70))
    assert created["RestoreSummary"]["SourceTableArn"] == source and "GlobalSecondaryIndexes" not in created
    assert restored_items(there, f"{table_name}-then") == before
    assert restored_items(there, f"{table_name}-now") == after


def test_restore_from_another_region_with_an_invalid_source_creates_no_table(regions, source, table_name):
    here, there = (region.client() for region in regions)
    backup = backup_of(here, table_name)
    with refused("ValidationException", "requires SSESpecificationOverride"):
        there.restore_table_from_backup(TargetTableName=table_name, BackupArn=backup)
    with refused("ValidationException", "requires SSESpecificationOverride"):
        there.restore_table_to_point_in_time(TargetTableName=table_name, **latest(source))
    yesterday = point_in_time() - datetime.timedelta(days=1)
    with refused("PointInTimeRecoveryUnavailableException"):
        start_restore(there, table_name, **latest(source))
    recover(here, table_name)
    for code, arguments in [
        ("InvalidRestoreTimeException", {"SourceTableArn": source, "RestoreDateTime": yesterday}),
        ("TableNotFoundException", latest(source + "-missing")),
        ("BackupNotFoundException", {"BackupArn": backup.replace(table_name, "another")}),
        ("ValidationException", latest(source.replace(regions[0].name, "ap-south-1"))),
        ("AccessDeniedException", latest(source.replace("000000000000", "111111111111"))),
    ]:
        with refused(code):
            start_restore(there, table_name, **arguments)
    assert table_name not in there.list_tables()["TableNames"]


def test_restore_from_another_region_is_denied_by_the_sources_policy_and_tags(regions, source, table_name):
    home, away = regions
    here = home.client()
    recover(here, table_name)
    here.tag_resource(ResourceArn=source, Tags=[{"Key": "team", "Value": "blue"}])
    backup, everything = backup_of(here, table_name), iam.allow("dynamodb:*")
    sources = [{"BackupArn": backup}, latest(source)]

    def check_denied(client, sources):
        for arguments in sources:
            with iam.denied(f"on resource: {source}"):
                start_restore(client, table_name, **arguments)

    only_own_region = iam.allow("dynamodb:*", f"arn:aws:dynamodb:{away.name}:*")
    by_tag = iam.deny("dynamodb:Scan", StringEquals={"aws:ResourceTag/team": "blue"})
    by_region = iam.deny("dynamodb:*", StringNotEquals={"aws:RequestedRegion": away.name})
    for statements in ([only_own_region], [everything, by_tag], [everything, by_region]):
        check_denied(iam.create_user(away.cluster, *statements).client("dynamodb"), sources)

    user = iam.create_user(away.cluster, everything)
    issued = user.client("sts").get_session_token()["Credentials"]
    credentials = {
        "aws_access_key_id": issued["AccessKeyId"],
        "aws_secret_access_key": issued["SecretAccessKey"],
        "aws_session_token": issued["SessionToken"],
    }
    session = boto3.client("dynamodb", **away.cluster._settings(0, 1, 20, {}) | credentials)
    start_restore(session, f"{table_name}-allowed", BackupArn=backup)
    assert restored_items(away.client(), f"{table_name}-allowed") == items(here, table_name)
    statement = iam.deny("dynamodb:GetItem", source, StringEquals={"aws:PrincipalArn": user.arn}) | {"Principal": "*"}
    here.put_resource_policy(ResourceArn=source, Policy=iam.policy(statement))
    check_denied(session, sources)
    here.delete_table(TableName=table_name)
    wait_until(lambda: table_name not in here.list_tables()["TableNames"], description="the table's deletion")
    check_denied(session, sources[:1])


def test_restore_from_another_region_continues_after_a_cut_link_and_restarts(regions, source, table_name):
    home, away = regions
    recover(home.client(), table_name)
    with slow_link_that_is_then_cut(home):
        start_restore(away.client(), table_name, **latest(source))
    before = items(home.client(), table_name)
    fill(home.client(), table_name, range(40, 50))
    for region in regions:
        region.node.kill()
    away.node.start()
    away.node.wait_ready()
    with refused("ServiceUnavailableException", f"cannot restore from region {home.name}"):
        start_restore(away.cluster.client(attempts_max=1), f"{table_name}-other", **latest(source))
    wait_until(lambda: f"cannot restore from region {home.name}" in warnings(away.node), description="a warning")

    home.node.start()
    home.node.wait_ready()
    heal(home, away)
    assert restored_items(away.client(), table_name) == before


def test_restore_from_another_region_fails_and_deletes_its_table_if_the_backup_is_deleted(regions, source, table_name):
    home, away = regions
    backup = backup_of(home.client(), table_name)
    with slow_link_that_is_then_cut(home):
        start_restore(away.client(), table_name, BackupArn=backup)
    home.client().delete_backup(BackupArn=backup)
    heal(home, away)
    wait_until(lambda: table_name not in away.client().list_tables()["TableNames"], 90, "the table's deletion")
    assert "the backup was deleted or has expired" in warnings(away.node)


def test_restores_from_a_lost_region_leave_slots_for_a_local_one(regions, source, table_name):
    home, away = regions
    make_source(away, table_name)
    remote, local = (backup_of(region.client(), table_name) for region in regions)
    names, there = [f"{table_name}-{number}" for number in range(4)], away.client()
    with slow_link_that_is_then_cut(home), ThreadPoolExecutor(len(names)) as threads:
        list(threads.map(lambda name: start_restore(there, name, BackupArn=remote), names))
    start_restore(there, f"{table_name}-local", BackupArn=local)
    assert restored_items(there, f"{table_name}-local") == items(there, table_name)
    heal(home, away)
    for name in names:
        assert restored_items(there, name) == items(home.client(), table_name)


@pytest.mark.slow
def test_table_that_is_built_becomes_active_without_the_sources_region(regions, table_name):
    home, away = regions
    # The indexes keep the restore running after its table is built.
    indexes, count = [BY_G | {"IndexName": f"by-g{number}"} for number in range(5)], 2_000
    create_table(home.client(), table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=indexes)
    fill(home.client(), table_name, range(count))
    start_restore(away.client(), table_name, BackupArn=backup_of(home.client(), table_name))

    def is_built():
        partitions = [one for one in away.node.status()["partitions"] if one["table"] == table_name]
        return sum(int(one.get("items", 0)) for one in partitions) == count

    wait_until(is_built, 120)
    away.node.kill()
    home.proxy.cut()
    away.node.start().wait_ready()
    assert len(restored_items(away.client(), table_name)) == count
    heal(home, away)


def test_damage_that_another_region_finds_fails_its_restore_and_ends_the_sources_chain(regions, source, table_name):
    home, away = regions
    here, archive = home.client(), home.node.data / "archive"
    recover(here, table_name)
    wait_until(lambda: list((archive / "manifests" / table_name).glob("*/chain.json")))
    earliest = window(here, table_name)["EarliestRestorableDateTime"]
    # That time has whole seconds, so it shows only a new chain that starts in a later second.
    wait_until(lambda: time.time() > earliest.timestamp() + 1)
    max((archive / "data" / table_name).glob("*/*/copy-*"), key=lambda path: path.stat().st_size).unlink()
    start_restore(away.client(), table_name, **latest(source))
    wait_until(lambda: f"cannot restore from region {home.name}: data/{table_name}" in warnings(away.node))
    wait_until(lambda: window(here, table_name).get("EarliestRestorableDateTime", earliest) > earliest)


@pytest.mark.slow
def test_restore_from_a_region_that_cannot_archive_has_a_warning_and_ends_later(regions, source, table_name):
    home, away = regions
    here, archive = home.client(), home.node.data / "archive"
    recover(here, table_name)
    wait_until(lambda: list((archive / "manifests" / table_name).glob("*/chain.json")))
    (chain,) = (archive / "data" / table_name).iterdir()
    # A file in the place of the chain's folder makes the uploads fail.
    hidden = chain.rename(archive.parent / table_name)
    chain.touch()
    fill(here, table_name, range(40, 50))
    start_restore(away.client(), table_name, **latest(source))
    wait_until(lambda: f"{home.name}: it is still archiving" in warnings(away.node), 90)
    chain.unlink()
    hidden.rename(chain)
    assert restored_items(away.client(), table_name) == items(here, table_name)


def test_restore_from_another_region_is_refused_until_the_regions_share_keys(tmp_path, table_name):
    with two_regions.linked(tmp_path) as (home, away):
        source = make_source(home, table_name)
        for arguments in ({"BackupArn": backup_of(home.client(), table_name)}, latest(source)):
            with refused("ValidationException", "not linked with --with-keys"):
                start_restore(away.client(), table_name, **arguments)
        home.link(away, "--with-keys")
        start_restore(away.client(), table_name, BackupArn=backup_of(home.client(), table_name))
        assert restored_items(away.client(), table_name) == items(home.client(), table_name)


@pytest.mark.slow
def test_restore_from_another_region_is_exact_when_both_catalog_leaders_are_killed(tmp_path, table_name):
    regions = []
    try:
        for name, more in zip(two_regions.NAMES, (["--archive", str(tmp_path / "archive")], [])):
            (tmp_path / name).mkdir()
            regions.append(Region(tmp_path / name, name, "--partitions", "6", *more, nodes=3))
            clusters.start(regions[-1].cluster)
        home, away = regions
        home.link(away, "--with-keys")
        here = home.cluster.client()
        create_table(here, table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
        for number in range(60):
            here.put_item(TableName=table_name, Item=item(number, big={"B": os.urandom(300_000)}))
            if number == 30:
                recover(here, table_name)
        before, arn = items(here, table_name), here.describe_table(TableName=table_name)["Table"]["TableArn"]
        leaders = [catalog_leader(region.cluster) for region in regions]
        start_restore(away.cluster.client(), table_name, **latest(arn))
        for leader in leaders:
            leader.kill()
        survivor = next(number for number, node in enumerate(away.cluster.nodes) if node not in leaders)
        assert restored_items(away.cluster.client(survivor, attempts_max=10), table_name) == before
    finally:
        for region in regions:
            region.cluster.kill()
