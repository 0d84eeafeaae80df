"""Application Auto Scaling: its API, served on the DynamoDB port, and its effect on table capacity."""

import cluster as clusters
import pytest
from conftest import NUMBERS, drop_table
from refusals import refused
from test_capacity import create

TABLE_WRITES = "dynamodb:table:WriteCapacityUnits"


@pytest.fixture(scope="module")
def scaling(cluster):
    return cluster.auto_scaling(node=-1)


@pytest.fixture
def table(client):
    name = create(client, index=2)
    yield name
    drop_table(client, name)


def target_of(table, dimension=TABLE_WRITES):
    resource = f"table/{table}" + ("/index/by-g" if ":index:" in dimension else "")
    return {"ServiceNamespace": "dynamodb", "ResourceId": resource, "ScalableDimension": dimension}


def policy(metric="DynamoDBWriteCapacityUtilization", **more):
    configuration = {"TargetValue": 70.0, "PredefinedMetricSpecification": {"PredefinedMetricType": metric}, **more}
    return {
        "PolicyName": "keep-at-70",
        "PolicyType": "TargetTrackingScaling",
        "TargetTrackingScalingPolicyConfiguration": configuration,
    }


def test_scalable_target_and_policy_can_be_created_updated_and_deleted(scaling, table):
    arn = scaling.register_scalable_target(**target_of(table), MinCapacity=1, MaxCapacity=10, Tags={"team": "blue"})[
        "ScalableTargetARN"
    ]
    scaling.register_scalable_target(**target_of(table), MaxCapacity=20)
    (target,) = scaling.describe_scalable_targets(ServiceNamespace="dynamodb", ResourceIds=[f"table/{table}"])[
        "ScalableTargets"
    ]
    assert (target["MinCapacity"], target["MaxCapacity"], target["ScalableTargetARN"]) == (1, 20, arn)
    assert target["SuspendedState"]["DynamicScalingInSuspended"] is False
    assert scaling.list_tags_for_resource(ResourceARN=arn)["Tags"] == {"team": "blue"}
    scaling.tag_resource(ResourceARN=arn, Tags={"stage": "test"})
    scaling.untag_resource(ResourceARN=arn, TagKeys=["team"])
    assert scaling.list_tags_for_resource(ResourceARN=arn)["Tags"] == {"stage": "test"}

    put = scaling.put_scaling_policy(**target_of(table), **policy(ScaleInCooldown=60))
    again = scaling.put_scaling_policy(**target_of(table), **policy(ScaleInCooldown=30, DisableScaleIn=True))
    assert put["PolicyARN"] == again["PolicyARN"]
    (stored_policy,) = scaling.describe_scaling_policies(**target_of(table))["ScalingPolicies"]
    assert stored_policy["PolicyARN"] == put["PolicyARN"]
    assert stored_policy["TargetTrackingScalingPolicyConfiguration"] == {
        "TargetValue": 70.0,
        "PredefinedMetricSpecification": {"PredefinedMetricType": "DynamoDBWriteCapacityUtilization"},
        "ScaleInCooldown": 30,
        "DisableScaleIn": True,
    }
    scaling.delete_scaling_policy(**target_of(table), PolicyName="keep-at-70")
    with refused("ObjectNotFoundException", "No scaling policy found"):
        scaling.delete_scaling_policy(**target_of(table), PolicyName="keep-at-70")
    scaling.deregister_scalable_target(**target_of(table))
    with refused("ObjectNotFoundException", "No scalable target registered"):
        scaling.deregister_scalable_target(**target_of(table))
    assert (
        scaling.describe_scalable_targets(ServiceNamespace="dynamodb", ResourceIds=[f"table/{table}"])[
            "ScalableTargets"
        ]
        == []
    )


def test_auto_scaling_immediately_raises_capacity_to_the_target_minimum(scaling, client, table):
    """Bounds apply immediately. Scaling by consumed capacity takes minutes, so the simulation tests that."""
    for dimension, metric in [
        (TABLE_WRITES, "DynamoDBWriteCapacityUtilization"),
        ("dynamodb:index:ReadCapacityUnits", "DynamoDBReadCapacityUtilization"),
    ]:
        scaling.register_scalable_target(**target_of(table, dimension), MinCapacity=5, MaxCapacity=20)
        scaling.put_scaling_policy(**target_of(table, dimension), **policy(metric))

    def observed():
        described = client.describe_table(TableName=table)["Table"]
        (index,) = described["GlobalSecondaryIndexes"]
        table_units, index_units = described["ProvisionedThroughput"], index["ProvisionedThroughput"]
        return [(units["ReadCapacityUnits"], units["WriteCapacityUnits"]) for units in (table_units, index_units)] == [
            (1, 5),
            (5, 2),
        ]

    clusters.wait_until(observed, description="the minimum capacity on the table and the index")
    (activity,) = scaling.describe_scaling_activities(ServiceNamespace="dynamodb", ResourceId=f"table/{table}")[
        "ScalingActivities"
    ]
    assert (activity["StatusCode"], activity["Cause"]) == ("Successful", "minimum capacity was set to 5")
    scaling.register_scalable_target(**target_of(table), MinCapacity=2, MaxCapacity=3)

    def is_at_maximum():
        return client.describe_table(TableName=table)["Table"]["ProvisionedThroughput"]["WriteCapacityUnits"] == 3

    clusters.wait_until(is_at_maximum, description="the maximum capacity")


def test_invalid_auto_scaling_requests_are_refused(scaling, table):
    with refused("ValidationException", "DynamoDB table does not exist"):
        scaling.register_scalable_target(**target_of(f"missing-{next(NUMBERS)}"), MinCapacity=1, MaxCapacity=2)
    with refused("ValidationException", "must both be specified"):
        scaling.register_scalable_target(**target_of(table), MinCapacity=1)
    with refused("ValidationException", "Maximum capacity cannot be less"):
        scaling.register_scalable_target(**target_of(table), MinCapacity=2, MaxCapacity=1)
    with refused("ObjectNotFoundException"):
        scaling.put_scaling_policy(**target_of(table), **policy())
    with refused("ResourceNotFoundException"):
        arn = "arn:aws:application-autoscaling:us-east-1:000000000000:scalable-target/ffffffffffffffff"
        scaling.list_tags_for_resource(ResourceARN=arn)


def test_replica_auto_scaling_operations_work_on_a_single_region_table(client, table):
    def replica(described):
        (only,) = described["TableAutoScalingDescription"]["Replicas"]
        return only

    before = replica(client.describe_table_replica_auto_scaling(TableName=table))
    assert before["RegionName"] == "us-east-1"
    assert before["ReplicaProvisionedWriteCapacityAutoScalingSettings"] == {"AutoScalingDisabled": True}
    tracking = {"TargetTrackingScalingPolicyConfiguration": {"TargetValue": 50.0}}
    settings = {"MinimumUnits": 1, "MaximumUnits": 9, "ScalingPolicyUpdate": tracking}
    updated = client.update_table_replica_auto_scaling(
        TableName=table,
        ProvisionedWriteCapacityAutoScalingUpdate=settings,
        ReplicaUpdates=[
            {
                "RegionName": "us-east-1",
                "ReplicaGlobalSecondaryIndexUpdates": [
                    {"IndexName": "by-g", "ProvisionedReadCapacityAutoScalingUpdate": settings}
                ],
            }
        ],
    )
    for described in (updated, client.describe_table_replica_auto_scaling(TableName=table)):
        observed = replica(described)
        (index,) = observed["GlobalSecondaryIndexes"]
        for auto_scaled in (
            observed["ReplicaProvisionedWriteCapacityAutoScalingSettings"],
            index["ProvisionedReadCapacityAutoScalingSettings"],
        ):
            assert (auto_scaled["MinimumUnits"], auto_scaled["MaximumUnits"]) == (1, 9)
            (stored_policy,) = auto_scaled["ScalingPolicies"]
            assert stored_policy["TargetTrackingScalingPolicyConfiguration"] == {"TargetValue": 50.0}
    with refused("ValidationException", "no replica in the region"):
        client.update_table_replica_auto_scaling(TableName=table, ReplicaUpdates=[{"RegionName": "mars-1"}])
