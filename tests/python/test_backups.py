"""On-demand backups, point-in-time recovery and restores, through DynamoDB's operations."""

import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import wait_until
from conftest import create_table, drop_table
from node_fixtures import on_one_and_three_nodes
from refusals import refused

BY_G = {
    "IndexName": "by-g",
    "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
    "Projection": {"ProjectionType": "ALL"},
}
TYPES = [{"AttributeName": name, "AttributeType": kind} for name, kind in ("hS", "rN", "lS", "gS")]
UNITS = {"ReadCapacityUnits": 7, "WriteCapacityUnits": 9}


def item(number, **more):
    return {
        "h": {"S": f"key-{number}"},
        "r": {"N": str(number)},
        "l": {"S": "local"},
        "g": {"S": f"g{number % 3}"},
    } | more


def fill(client, table, numbers):
    numbers = list(numbers)
    for at in range(0, len(numbers), 25):
        puts = [{"PutRequest": {"Item": item(number)}} for number in numbers[at : at + 25]]
        assert not client.batch_write_item(RequestItems={table: puts})["UnprocessedItems"]


def items(client, table, **more):
    pages = client.get_paginator("scan").paginate(TableName=table, **(more or {"ConsistentRead": True}))
    return sorted((found for page in pages for found in page["Items"]), key=lambda found: int(found["r"]["N"]))


def backup_of(client, table, name="daily"):
    arn = client.create_backup(TableName=table, BackupName=name)["BackupDetails"]["BackupArn"]
    return available(client, arn)


def available(client, arn):
    wait_until(
        lambda: (
            client.describe_backup(BackupArn=arn)["BackupDescription"]["BackupDetails"]["BackupStatus"] == "AVAILABLE"
        )
    )
    return arn


def recover(client, table, enabled=True, **more):
    specification = {"PointInTimeRecoveryEnabled": enabled} | more
    reply = client.update_continuous_backups(TableName=table, PointInTimeRecoverySpecification=specification)
    return reply["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]


def window(client, table):
    return client.describe_continuous_backups(TableName=table)["ContinuousBackupsDescription"][
        "PointInTimeRecoveryDescription"
    ]


@pytest.fixture
def source(client, table_name):
    """A table with both kinds of indexes and thirty items."""
    create_table(client, table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    fill(client, table_name, range(30))
    yield table_name
    recover(client, table_name, False)
    drop_table(client, table_name)


@pytest.fixture
def restore(client, table_name):
    """Returns a function that restores a backup or a point in time, and waits for the new table."""
    restored_tables = []

    def restore(**arguments):
        name = f"{table_name}-restored-{len(restored_tables)}"
        call = client.restore_table_from_backup if "BackupArn" in arguments else client.restore_table_to_point_in_time
        description = call(TargetTableName=name, **arguments)["TableDescription"]
        restored_tables.append(name)
        assert (description["TableStatus"], description["RestoreSummary"]["RestoreInProgress"]) == ("CREATING", True)
        assert description["RestoreSummary"].get("SourceBackupArn") == arguments.get("BackupArn")
        wait_until(lambda: client.describe_table(TableName=name)["Table"]["TableStatus"] == "ACTIVE", description=name)
        return name

    yield restore
    for name in restored_tables:
        drop_table(client, name)


def test_restore_has_the_items_at_backup_time_and_omits_the_settings_aws_omits(client, source, restore):
    client.update_table(TableName=source, StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
    client.update_time_to_live(TableName=source, TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"})
    table = client.describe_table(TableName=source)["Table"]
    client.tag_resource(ResourceArn=table["TableArn"], Tags=[{"Key": "team", "Value": "blue"}])
    odd = {
        "n": {"N": "1234567890123456789012345678901234567.8"},
        "é": {"S": ""},
        "a.b": {"BS": [b"\0"]},
        "big": {"S": "x" * 390_000},
    }
    client.put_item(TableName=source, Item=item(30, **odd) | {"l": {"S": "other"}})
    before = items(client, source)

    created = client.create_backup(TableName=source, BackupName="daily")["BackupDetails"]
    fill(client, source, range(40, 50))
    client.delete_item(TableName=source, Key={"h": {"S": "key-1"}, "r": {"N": "1"}})
    assert (created["BackupStatus"], created["BackupType"]) == ("CREATING", "USER")
    assert re.fullmatch(rf"{table['TableArn']}/backup/\d{{14}}-[0-9a-f]{{8}}", created["BackupArn"])
    described = client.describe_backup(BackupArn=available(client, created["BackupArn"]))["BackupDescription"]
    details, features = described["SourceTableDetails"], described["SourceTableFeatureDetails"]
    assert (details["TableId"], details["ItemCount"], details["BillingMode"]) == (
        table["TableId"],
        31,
        "PAY_PER_REQUEST",
    )
    assert set(features) == {
        "GlobalSecondaryIndexes",
        "LocalSecondaryIndexes",
        "StreamDescription",
        "TimeToLiveDescription",
    }

    name = restore(BackupArn=created["BackupArn"])
    assert items(client, name) == before
    assert items(client, name, IndexName="by-l", ConsistentRead=True) == before
    wait_until(lambda: items(client, name, IndexName="by-g") == before, description="the global index")
    new = client.describe_table(TableName=name)["Table"]
    assert not {"RestoreSummary", "StreamSpecification"} & set(new)
    assert client.describe_time_to_live(TableName=name)["TimeToLiveDescription"] == {"TimeToLiveStatus": "DISABLED"}
    assert client.list_tags_of_resource(ResourceArn=new["TableArn"])["Tags"] == []

    # A restored table is an ordinary table: its backup has both the restored items and later writes.
    fill(client, name, [99])
    assert items(client, restore(BackupArn=backup_of(client, name))) == [*before, item(99)]


def test_restore_overrides_set_indexes_and_billing_mode(client, source, restore):
    arn = backup_of(client, source)
    describe = lambda name: client.describe_table(TableName=name)["Table"]  # noqa: E731
    bare = describe(restore(BackupArn=arn, GlobalSecondaryIndexOverride=[], LocalSecondaryIndexOverride=[]))
    assert not {"GlobalSecondaryIndexes", "LocalSecondaryIndexes"} & set(bare)
    assert ([defined["AttributeName"] for defined in bare["AttributeDefinitions"]], bare["ItemCount"]) == (
        ["h", "r"],
        30,
    )

    renamed = BY_G | {"IndexName": "renamed", "ProvisionedThroughput": UNITS}
    provisioned = {"BillingModeOverride": "PROVISIONED", "ProvisionedThroughputOverride": UNITS}
    table = describe(restore(BackupArn=arn, GlobalSecondaryIndexOverride=[renamed], **provisioned))
    assert table["ProvisionedThroughput"]["WriteCapacityUnits"] == 9
    assert [(index["IndexName"], index["ItemCount"]) for index in table["GlobalSecondaryIndexes"]] == [("renamed", 30)]

    mismatched = BY_G | {"Projection": {"ProjectionType": "KEYS_ONLY"}}
    with refused("ValidationException", "Index by-g does not match a secondary index"):
        restore(BackupArn=arn, GlobalSecondaryIndexOverride=[mismatched])
    with refused("TableAlreadyExistsException"):
        client.restore_table_from_backup(BackupArn=arn, TargetTableName=source)


@on_one_and_three_nodes
def test_backups_are_listed_and_deleted(cluster, client, source):
    arns = [backup_of(client, source, name) for name in ("first", "same", "same")]
    listed = client.list_backups(TableName=source)["BackupSummaries"]
    assert [backup["BackupArn"] for backup in listed] == arns
    second = listed[1]["BackupCreationDateTime"]
    assert client.list_backups(TableName=source, TimeRangeUpperBound=second)["BackupSummaries"] == listed[:1]
    assert client.list_backups(TableName=source, TimeRangeLowerBound=second)["BackupSummaries"] == listed[1:]
    assert client.list_backups(TableName=source, BackupType="SYSTEM")["BackupSummaries"] == []
    page = client.list_backups(TableName=source, Limit=1)

    assert client.delete_backup(BackupArn=arns[0])["BackupDescription"]["BackupDetails"]["BackupStatus"] == "DELETED"
    rest = client.list_backups(TableName=source, ExclusiveStartBackupArn=page["LastEvaluatedBackupArn"])
    assert rest["BackupSummaries"] == listed[1:] and "LastEvaluatedBackupArn" not in rest
    for call in (client.describe_backup, client.delete_backup):
        with refused("BackupNotFoundException", f"Backup not found: {arns[0]}"):
            call(BackupArn=arns[0])
    with refused("ValidationException", "Invalid Backup ARN"):
        client.describe_backup(BackupArn=listed[0]["TableArn"])
    # A development node treats every account ID as its own.
    if len(cluster.nodes) > 1:
        with refused("AccessDeniedException"):
            client.describe_backup(BackupArn=arns[1].replace("000000000000", "111111111111"))
    with refused("TableNotFoundException", "Table not found: no-such-table"):
        client.create_backup(TableName="no-such-table", BackupName="none")


def test_point_in_time_restore_has_the_items_from_before_accidental_deletes(client, source, restore):
    with refused(
        "PointInTimeRecoveryUnavailableException", f"Point in time recovery is not enabled for table '{source}'"
    ):
        restore(SourceTableName=source, UseLatestRestorableTime=True)
    enabled = recover(client, source)
    assert (enabled["PointInTimeRecoveryStatus"], enabled["RecoveryPeriodInDays"]) == ("ENABLED", 35)
    first = items(client, source)
    # The client sends whole seconds, and the nodes use the same clock as the client.
    wait_until(lambda: time.time() > enabled["EarliestRestorableDateTime"].timestamp() + 1.01)
    fill(client, source, range(30, 40))
    good, moment = items(client, source), int(time.time()) + 1
    wait_until(lambda: time.time() > moment + 0.01)
    for number in range(0, 40, 2):
        client.delete_item(TableName=source, Key={"h": {"S": f"key-{number}"}, "r": {"N": str(number)}})

    assert items(client, restore(SourceTableName=source, RestoreDateTime=moment)) == good
    assert items(client, restore(SourceTableName=source, UseLatestRestorableTime=True)) == items(client, source)
    assert (
        items(client, restore(SourceTableName=source, RestoreDateTime=enabled["EarliestRestorableDateTime"])) == first
    )
    assert window(client, source)["LatestRestorableDateTime"].timestamp() >= moment
    for outside in (moment - 3_600, moment + 3_600):
        with refused("InvalidRestoreTimeException", "must be within EarliestRestorableDateTime"):
            restore(SourceTableName=source, RestoreDateTime=outside)

    assert (
        recover(client, source, RecoveryPeriodInDays=7)["EarliestRestorableDateTime"]
        == enabled["EarliestRestorableDateTime"]
    )
    assert recover(client, source, False) == {"PointInTimeRecoveryStatus": "DISABLED"}
    assert recover(client, source)["EarliestRestorableDateTime"].timestamp() >= moment, (
        "disabling recovery must discard the history"
    )


def test_point_in_time_restore_accepts_overrides_and_starts_without_recovery(client, source, restore):
    """Terraform sends the new table's whole configuration as overrides."""
    recover(client, source, RecoveryPeriodInDays=7)
    assert window(client, source)["RecoveryPeriodInDays"] == 7
    original = client.describe_table(TableName=source)["Table"]
    (local,) = original["LocalSecondaryIndexes"]
    name = restore(
        SourceTableName=source,
        UseLatestRestorableTime=True,
        BillingModeOverride="PROVISIONED",
        ProvisionedThroughputOverride=UNITS,
        GlobalSecondaryIndexOverride=[BY_G | {"ProvisionedThroughput": UNITS}],
        LocalSecondaryIndexOverride=[{member: local[member] for member in ("IndexName", "KeySchema", "Projection")}],
        SSESpecificationOverride={"Enabled": False},
    )
    restored = client.describe_table(TableName=name)["Table"]
    assert restored["AttributeDefinitions"] == original["AttributeDefinitions"]
    assert restored["ProvisionedThroughput"].items() >= UNITS.items()
    assert window(client, name)["PointInTimeRecoveryStatus"] == "DISABLED"
    with refused("TableNotFoundException", "no-such-table"):
        window(client, "no-such-table")


def test_deleted_table_is_restored_from_its_system_backup(client, table_name, restore):
    first = create_table(client, table_name)
    recover(client, table_name)
    fill(client, table_name, range(10))
    # Do not wait for this backup or the system backup: the table must remain until both are complete.
    own = client.create_backup(TableName=table_name, BackupName="own")["BackupDetails"]["BackupArn"]
    fill(client, table_name, [10])
    client.delete_table(TableName=table_name)
    wait_until(lambda: table_name not in client.list_tables()["TableNames"])
    second = create_table(client, table_name)
    backup_of(client, table_name)

    listed = client.list_backups(TableName=table_name, BackupType="ALL")["BackupSummaries"]
    kinds = [(backup["BackupType"], backup["TableId"], backup["BackupStatus"]) for backup in listed]
    assert kinds == [
        ("USER", first["TableId"], "AVAILABLE"),
        ("SYSTEM", first["TableId"], "AVAILABLE"),
        ("USER", second["TableId"], "AVAILABLE"),
    ]
    system = listed[1]
    assert system["BackupName"] == f"{table_name}$DeletedTableBackup" and system["BackupArn"].endswith("-00000000")
    assert (system["BackupExpiryDateTime"] - system["BackupCreationDateTime"]).days == 35
    with refused("ValidationException", "User is not allowed to delete the system backup"):
        client.delete_backup(BackupArn=system["BackupArn"])
    assert items(client, restore(BackupArn=system["BackupArn"])) == [item(number) for number in range(11)]
    assert len(items(client, restore(BackupArn=own))) == 10
    drop_table(client, table_name)


def test_backup_during_transactions_contains_no_partial_transaction(cluster, client, table, restore):
    accounts = range(12)
    key = lambda number: {"h": {"S": f"key-{number}"}, "r": {"N": str(number)}}  # noqa: E731
    for number in accounts:
        client.put_item(TableName=table, Item=key(number) | {"money": {"N": "100"}})
    done = threading.Event()

    def transfer():
        own, moved = cluster.client(), 0
        while not done.is_set():
            add = {"TableName": table, "UpdateExpression": "ADD money :m"}
            pair = zip(random.sample(accounts, 2), ("-7", "7"), strict=True)
            writes = [
                {"Update": add | {"Key": key(number), "ExpressionAttributeValues": {":m": {"N": sum_}}}}
                for number, sum_ in pair
            ]
            try:
                own.transact_write_items(TransactItems=writes)
                moved += 1
            except own.exceptions.TransactionCanceledException:
                pass
        return moved

    with ThreadPoolExecutor(3) as pool:
        workers = [pool.submit(transfer) for _ in range(3)]
        try:
            arns = [backup_of(client, table) for _ in range(3)]
        finally:
            done.set()
    assert sum(worker.result() for worker in workers) > 0
    for arn in arns:
        assert sum(int(account["money"]["N"]) for account in items(client, restore(BackupArn=arn))) == 100 * len(
            accounts
        )
