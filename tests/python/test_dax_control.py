"""DAX's API for clusters and their settings, as Terraform's AWS provider, boto3 and the AWS CLI call it."""

import itertools
import json
import subprocess

import boto3
import pytest
from botocore.session import Session

import cluster as clusters
from cluster import REGION, wait_until
from conftest import create_table
from refusals import refused
from test_accelerator import accelerate, get, put
from test_cli import AWS, environment
from test_compatibility_page import PAGE

NUMBERS = itertools.count(1)
ROLE = "arn:aws:iam::000000000000:role/dax"


def dax_client(cluster, node=-1):
    return boto3.client("dax", **cluster._settings(node, 1, 20, {}))


@pytest.fixture(scope="module")
def dax(cluster):
    return dax_client(cluster)


@pytest.fixture
def name():
    return f"songs-{next(NUMBERS)}"


def exists(describe, fault, **names):
    """Mirrors the Terraform provider, which treats "not found" as deleted and fails on any other error."""
    try:
        describe(**names)
        return True
    except fault:
        return False


def wait_available(dax, name):
    """Waits as the Terraform provider does: until the cluster and all `TotalNodes` nodes are available."""

    def is_available():
        (described,) = dax.describe_clusters(ClusterNames=[name])["Clusters"]
        statuses = [described["Status"], *(node["NodeStatus"] for node in described["Nodes"])]
        return len(described["Nodes"]) == described["TotalNodes"] and set(statuses) == {"available"} and described

    return wait_until(is_available, description=f"an available cluster {name}")


def refresh(dax, name):
    """Returns the state that the Terraform provider reads before each plan, keyed by Terraform attribute name."""
    (described,) = dax.describe_clusters(ClusterNames=[name])["Clusters"]
    for node in described["Nodes"]:
        assert {"NodeId", "Endpoint", "AvailabilityZone"} <= node.keys() and {"Address", "Port"} <= node[
            "Endpoint"
        ].keys()
    topic = described.get("NotificationConfiguration", {})
    return {
        "cluster_name": described["ClusterName"],
        "cluster_endpoint_encryption_type": described["ClusterEndpointEncryptionType"],
        "description": described["Description"],
        "iam_role_arn": described["IamRoleArn"],
        "maintenance_window": described["PreferredMaintenanceWindow"],
        "node_type": described["NodeType"],
        "notification_topic_arn": topic.get("TopicArn") if topic.get("TopicStatus") == "active" else None,
        "parameter_group_name": described["ParameterGroup"]["ParameterGroupName"],
        "replication_factor": described["TotalNodes"],
        "security_group_ids": [group["SecurityGroupIdentifier"] for group in described["SecurityGroups"]],
        "server_side_encryption": described["SSEDescription"]["Status"] == "ENABLED",
        "subnet_group_name": described["SubnetGroup"],
        "tags": {tag["Key"]: tag["Value"] for tag in dax.list_tags(ResourceName=described["ClusterArn"])["Tags"]},
    }


def refresh_parameters(dax, name):
    (group,) = dax.describe_parameter_groups(ParameterGroupNames=[name])["ParameterGroups"]
    parameters = dax.describe_parameters(ParameterGroupName=name)["Parameters"]
    values = {parameter["ParameterName"]: parameter["ParameterValue"] for parameter in parameters}
    return group["Description"], values


def test_terraform_calls_create_update_and_delete_dax_resources_without_drift(dax, name):
    ttl = {"query-ttl-millis": "100000", "record-ttl-millis": "60000"}
    dax.create_parameter_group(ParameterGroupName=name, Description="quick")
    dax.update_parameter_group(
        ParameterGroupName=name,
        ParameterNameValues=[{"ParameterName": key, "ParameterValue": value} for key, value in ttl.items()],
    )
    assert refresh_parameters(dax, name) == ("quick", ttl)
    dax.create_subnet_group(SubnetGroupName=name, Description="near", SubnetIds=["subnet-1", "subnet-2"])

    def subnet_group():
        (group,) = dax.describe_subnet_groups(SubnetGroupNames=[name])["SubnetGroups"]
        return (
            group["SubnetGroupName"],
            group["Description"],
            {subnet["SubnetIdentifier"] for subnet in group["Subnets"]},
        )

    assert subnet_group() == (name, "near", {"subnet-1", "subnet-2"})

    # Request three DAX nodes: more than the `one_node` fixture has, and as many as `three_nodes` has.
    configuration = {
        "cluster_name": name,
        "cluster_endpoint_encryption_type": "NONE",
        "description": "hot songs",
        "iam_role_arn": ROLE,
        "maintenance_window": "sun:05:00-sun:09:00",
        "node_type": "dax.r5.large",
        "notification_topic_arn": None,
        "parameter_group_name": name,
        "replication_factor": 3,
        "security_group_ids": [],
        "server_side_encryption": True,
        "subnet_group_name": name,
        "tags": {"team": "blue", "stage": "test"},
    }
    created = dax.create_cluster(
        ClusterName=name,
        NodeType="dax.r5.large",
        ReplicationFactor=3,
        IamRoleArn=ROLE,
        Description="hot songs",
        SubnetGroupName=name,
        ParameterGroupName=name,
        PreferredMaintenanceWindow="sun:05:00-sun:09:00",
        SSESpecification={"Enabled": True},
        Tags=[{"Key": "team", "Value": "blue"}, {"Key": "stage", "Value": "test"}],
    )["Cluster"]
    assert created["ClusterArn"] == f"arn:aws:dax:{REGION}:000000000000:cache/{name}"
    wait_available(dax, name)
    # Terraform would show any difference from the configuration as a change in every plan.
    assert refresh(dax, name) == configuration

    dax.update_cluster(
        ClusterName=name,
        Description="cold songs",
        PreferredMaintenanceWindow="mon:05:00-mon:09:00",
        NotificationTopicArn="",
        NotificationTopicStatus="inactive",
        SecurityGroupIds=[],
    )
    wait_available(dax, name)
    dax.increase_replication_factor(ClusterName=name, NewReplicationFactor=5)
    assert wait_available(dax, name)["TotalNodes"] == 5
    dax.decrease_replication_factor(ClusterName=name, NewReplicationFactor=1)
    wait_available(dax, name)
    dax.untag_resource(ResourceName=created["ClusterArn"], TagKeys=["stage"])
    dax.tag_resource(ResourceName=created["ClusterArn"], Tags=[{"Key": "team", "Value": "red"}])
    assert refresh(dax, name) == configuration | {
        "description": "cold songs",
        "maintenance_window": "mon:05:00-mon:09:00",
        "replication_factor": 1,
        "tags": {"team": "red"},
    }
    dax.update_subnet_group(SubnetGroupName=name, Description="far", SubnetIds=["subnet-3"])
    assert subnet_group() == (name, "far", {"subnet-3"})

    with refused("SubnetGroupInUseFault", name):
        dax.delete_subnet_group(SubnetGroupName=name)
    assert dax.delete_cluster(ClusterName=name)["Cluster"]["Status"] == "deleting"
    assert not exists(dax.describe_clusters, dax.exceptions.ClusterNotFoundFault, ClusterNames=[name])
    dax.delete_parameter_group(ParameterGroupName=name)
    dax.delete_subnet_group(SubnetGroupName=name)
    fault = dax.exceptions.ParameterGroupNotFoundFault
    assert not exists(dax.describe_parameter_groups, fault, ParameterGroupNames=[name])
    fault = dax.exceptions.SubnetGroupNotFoundFault
    assert not exists(dax.describe_subnet_groups, fault, SubnetGroupNames=[name])
    events = dax.describe_events(SourceName=name, SourceType="CLUSTER")["Events"]
    assert (events[0]["Message"], events[-1]["Message"]) == ("Cluster created.", "Cluster deleted.")


def test_built_in_dax_cluster_lists_all_nodes(cluster, dax):
    def has_all_nodes():
        (described,) = dax.describe_clusters(ClusterNames=["stator"])["Clusters"]
        return described["TotalNodes"] == len(cluster.nodes) and described

    described = wait_until(has_all_nodes, description="a cluster of all nodes")
    addresses = {f"{node['Endpoint']['Address']}:{node['Endpoint']['Port']}" for node in described["Nodes"]}
    assert addresses == {node.accelerator for node in cluster.nodes}
    assert described["ClusterDiscoveryEndpoint"]["URL"] in {f"dax://{address}" for address in addresses}


def test_cached_item_expires_after_the_ttl_set_in_the_dax_parameter_group(three_nodes, name):
    dax, clients = dax_client(three_nodes), [three_nodes.client(node=node) for node in range(2)]
    create_table(clients[0], name)
    for options in [], ["--consistency", "dax"]:
        assert accelerate(three_nodes, name, *options).returncode == 0
    listed = {"name": name, "consistency": "dax", "for_http": True}
    wait_until(
        lambda: all(listed in node.ask("tables", "list") for node in three_nodes.nodes), description="the new level"
    )
    dax.create_parameter_group(ParameterGroupName=name)
    value = {"ParameterName": "record-ttl-millis", "ParameterValue": "4000"}
    dax.update_parameter_group(ParameterGroupName=name, ParameterNameValues=[value])
    request = {"NodeType": "dax.t3.small", "ReplicationFactor": 1, "IamRoleArn": ROLE, "ParameterGroupName": name}
    dax.create_cluster(ClusterName=name, **request)
    # Each node has its own copy of the catalog.
    assert dax_client(three_nodes, node=0).describe_clusters(ClusterNames=[name])["Clusters"]
    put(clients[0], name, 1, 1)
    wait_until(lambda: get(clients[0], name, 1) == 1, description="the first value")
    put(clients[1], name, 1, 2)
    assert get(clients[0], name, 1) == 1, "a write through another node must not invalidate the cache"
    wait_until(lambda: get(clients[0], name, 1) == 2, 60, "the expiry of the cache entry")
    dax.delete_cluster(ClusterName=name)
    dax.delete_parameter_group(ParameterGroupName=name)
    clients[0].delete_table(TableName=name)


def test_invalid_dax_requests_return_the_error_types_of_the_model(dax, name):
    request = {"ClusterName": name, "NodeType": "dax.t3.small", "ReplicationFactor": 1, "IamRoleArn": ROLE}
    with refused("InvalidParameterValueException", "clusterName"):
        dax.create_cluster(**request | {"ClusterName": "two--hyphens"})
    with refused("InvalidParameterValueException", "replicationFactor"):
        dax.create_cluster(**request | {"ReplicationFactor": 12})
    with refused("InvalidParameterCombinationException", "--tls-cert"):
        dax.create_cluster(**request, ClusterEndpointEncryptionType="TLS")
    with refused("ParameterGroupNotFoundFault", "nothing"):
        dax.create_cluster(**request, ParameterGroupName="nothing")
    with refused("InvalidParameterGroupStateFault", "built in"):
        dax.delete_parameter_group(ParameterGroupName="default.dax1.0")
    with refused("InvalidARNFault", "cache/NAME"):
        dax.list_tags(ResourceName=name)
    dax.create_cluster(**request)
    with refused("ClusterAlreadyExistsFault", name):
        dax.create_cluster(**request)
    dax.delete_cluster(ClusterName=name)
    with refused("ClusterNotFoundFault", name):
        dax.delete_cluster(ClusterName=name)


def test_create_cluster_fails_if_no_node_serves_dax(tmp_path):
    single_node = clusters.start(clusters.one_node(tmp_path))
    try:
        with refused("InsufficientClusterCapacityFault", "--accelerator"):
            dax_client(single_node).create_cluster(ClusterName="a", NodeType="b", ReplicationFactor=1, IamRoleArn=ROLE)
    finally:
        single_node.kill()


def test_the_aws_cli_lists_clusters(cluster):
    command = [AWS, "dax", "describe-clusters", "--endpoint-url", cluster.nodes[0].endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, env=environment(cluster))
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["Clusters"][0]["Status"] == "available"


def test_every_dax_operation_is_on_the_compatibility_page():
    section = PAGE.read_text().split("\n## Clusters of the accelerator\n")[1].split("\n## ")[0]
    known = Session().get_service_model("dax").operation_names
    assert [name for name in known if name not in section] == []
