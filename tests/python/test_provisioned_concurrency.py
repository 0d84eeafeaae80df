"""Provisioned concurrency: instances start before the first invocation, and the status matches them."""

import pytest

import cluster as clusters
from cluster import wait_until
from test_functions import ROLE, create_function, functions, invoke, lambda_client, name, refused, zipped  # noqa: F401

DESCRIBES = """
import os

def handle(event, context):
    return [os.environ["AWS_LAMBDA_INITIALIZATION_TYPE"], context.function_version]
"""


def wait_for_status(functions, target, status):
    """Waits for a status, and returns the response that had it."""
    replies = []

    def has_status():
        replies.append(functions.get_provisioned_concurrency_config(**target))
        return replies[-1]["Status"] == status

    wait_until(has_status, description=f"the status {status}")
    return replies[-1]


def counts(reply):
    return [reply[f"{kind}ProvisionedConcurrentExecutions"] for kind in ["Requested", "Allocated", "Available"]]


def test_provisioned_concurrency_follows_its_alias_until_it_is_deleted(functions, create_function, name):
    create_function(name, DESCRIBES, Publish=True)
    functions.create_alias(FunctionName=name, Name="live", FunctionVersion="1")
    live = {"FunctionName": name, "Qualifier": "live"}
    accepted = functions.put_provisioned_concurrency_config(**live, ProvisionedConcurrentExecutions=2)
    assert (accepted["ResponseMetadata"]["HTTPStatusCode"], accepted["Status"]) == (202, "IN_PROGRESS")
    assert counts(wait_for_status(functions, live, "READY")) == [2, 2, 2]
    assert invoke(functions, name, Qualifier="live")[1] == ["provisioned-concurrency", "1"]
    assert invoke(functions, name)[1] == ["on-demand", "$LATEST"]
    (listed,) = functions.list_provisioned_concurrency_configs(FunctionName=name)["ProvisionedConcurrencyConfigs"]
    assert listed["FunctionArn"].endswith(f":{name}:live") and listed["LastModified"] == accepted["LastModified"]

    functions.update_function_configuration(FunctionName=name, Timeout=29)
    functions.publish_version(FunctionName=name)
    functions.update_alias(FunctionName=name, Name="live", FunctionVersion="2")
    wait_for_status(functions, live, "READY")
    assert invoke(functions, name, Qualifier="live")[1] == ["provisioned-concurrency", "2"]
    assert invoke(functions, name, Qualifier="1")[1] == ["on-demand", "1"]

    functions.delete_provisioned_concurrency_config(**live)
    error = refused(functions.get_provisioned_concurrency_config, **live)
    assert error[:2] == (404, "ProvisionedConcurrencyConfigNotFoundException")
    wait_until(lambda: invoke(functions, name, Qualifier="live")[1][0] == "on-demand")


def test_provisioning_latest_or_more_than_the_reserved_concurrency_is_rejected(functions, create_function, name):
    create_function(name, Publish=True)
    functions.put_function_concurrency(FunctionName=name, ReservedConcurrentExecutions=1)
    for qualifier, count, status in [("$LATEST", 1, 400), ("1", 2, 400), ("2", 1, 404)]:
        request = {"FunctionName": name, "Qualifier": qualifier, "ProvisionedConcurrentExecutions": count}
        assert refused(functions.put_provisioned_concurrency_config, **request)[0] == status


def test_status_is_failed_if_the_function_cannot_initialize(functions, create_function, name):
    create_function(name, "import absent", Publish=True)
    version = {"FunctionName": name, "Qualifier": "1"}
    functions.put_provisioned_concurrency_config(**version, ProvisionedConcurrentExecutions=1)
    failed = wait_for_status(functions, version, "FAILED")
    assert counts(failed) == [1, 0, 0] and failed["StatusReason"].startswith("FUNCTION_ERROR_INIT_FAILURE")


@pytest.mark.slow
def test_instances_of_a_dead_node_are_not_counted_and_start_again_with_the_node(tmp_path):
    nodes = clusters.start(clusters.three_nodes(tmp_path))
    try:
        client, version = lambda_client(nodes), {"FunctionName": "warm", "Qualifier": "1"}
        code = {"ZipFile": zipped(app=DESCRIBES)}
        client.create_function(
            FunctionName="warm", Role=ROLE, Runtime="python3.12", Handler="app.handle", Code=code, Publish=True
        )
        client.put_provisioned_concurrency_config(**version, ProvisionedConcurrentExecutions=3)
        wait_for_status(client, version, "READY")
        nodes.nodes[2].kill()
        assert counts(wait_for_status(client, version, "IN_PROGRESS")) == [3, 2, 2]
        nodes.nodes[2].start()
        nodes.nodes[2].wait_ready()
        wait_for_status(client, version, "READY")
        for node in range(3):
            assert invoke(lambda_client(nodes, node), "warm", Qualifier="1")[1][0] == "provisioned-concurrency"
    finally:
        nodes.kill()
