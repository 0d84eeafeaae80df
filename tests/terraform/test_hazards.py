"""The provider behaves as the warnings in docs/services/terraform.md say, and their workarounds work."""

import pytest

from tofu import CommandError


def test_provider_handles_hazardous_edits_as_the_page_describes(tofu, client):
    """One test covers all edits, because the provider takes long to create the tables."""
    dynamodb = client("dynamodb")

    def describe(name):
        return dynamodb.describe_table(TableName=name)["Table"]

    def indexes(name):
        return [index["IndexName"] for index in describe(name)["GlobalSecondaryIndexes"]]

    tofu.load("hazards")
    tofu.converge()
    warm = describe("warm")

    tofu.variables = {"edits": ["lower warm throughput", "remove restore", "change key type", "remove last index"]}
    assert tofu.plan() == {"aws_dynamodb_table.warm": "replace", "aws_dynamodb_table.restored": "replace"}

    tofu.variables = {"edits": ["remove limits"]}
    with pytest.raises(CommandError, match="ValidationException"):
        tofu.apply("-target=aws_dynamodb_table.limited")

    edits = ["raise capacity", "change item key", "lift limits"]
    tofu.variables = {"edits": edits}
    assert set(tofu.apply().values()) == {"update"}
    assert dynamodb.scan(TableName="source", ConsistentRead=True)["Items"] == [{"id": {"S": "new"}}]
    assert "OnDemandThroughput" not in describe("limited")
    raised = describe("warm")
    assert raised["TableId"] == warm["TableId"]
    for described in (raised, *raised["GlobalSecondaryIndexes"]):
        assert described["ProvisionedThroughput"]["ReadCapacityUnits"] == 20_000
        assert described["WarmThroughput"]["ReadUnitsPerSecond"] == 15_000
    assert tofu.plan() == {"aws_dynamodb_table.limited": "update"}, "only the limits of -1 still show"

    tofu.variables = {"edits": [*edits, "remove limits", "add inline index"]}
    assert tofu.apply() == {"aws_dynamodb_table.mixed_indexes": "update"}
    assert indexes("mixed-indexes") == ["inline"]
    tofu.destroy()
    assert dynamodb.list_tables()["TableNames"] == []
