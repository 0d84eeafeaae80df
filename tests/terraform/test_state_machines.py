"""State machines are applied, changed and destroyed on three nodes, while an execution waits for an approval."""

import json

import boto3
import pytest

import cluster as clusters
from cluster import wait_until
from test_lifecycles import change
from tofu import Tofu
from web import connect


@pytest.fixture
def cluster(tmp_path_factory):
    cluster = clusters.start(clusters.three_nodes(tmp_path_factory.mktemp("three")))
    yield cluster
    cluster.kill()


def test_approval_survives_the_loss_of_each_node_and_a_change_of_its_machine(cluster, provider, tmp_path):
    tofu = Tofu(tmp_path / "work", provider, cluster.nodes[0].endpoint, cluster.access_key, cluster.secret_key)
    tofu.load("workflows")
    # The queue is not in the configuration, because the provider polls a queue for minutes.
    sqs, workflows = connect("sqs", cluster), connect("stepfunctions", cluster)
    url = sqs.create_queue(QueueName="approvals")["QueueUrl"]
    (tofu.folder / "queue.auto.tfvars.json").write_text(json.dumps({"queue_url": url}))
    created = tofu.converge()

    arn = workflows.start_execution(stateMachineArn=tofu.outputs()["approval"])["executionArn"]
    (message,) = wait_until(lambda: sqs.receive_message(QueueUrl=url, WaitTimeSeconds=1).get("Messages"))
    for number, node in enumerate(cluster.nodes):
        node.kill()
        survivor = boto3.client("stepfunctions", **cluster._settings((number + 1) % 3, 10, 30, {}))
        assert survivor.describe_execution(executionArn=arn)["status"] == "RUNNING"
        node.start().wait_ready()
        wait_until(lambda: clusters.is_formed(cluster), description="the return of the node")
    change(tofu, [address for address in created if address.startswith("aws_sfn_")])

    connect("stepfunctions", cluster, node=2).send_task_success(taskToken=message["Body"], output='{"by": "ada"}')
    output = wait_until(lambda: workflows.describe_execution(executionArn=arn).get("output"))
    assert json.loads(output) == {"by": "ada", "revision": 1}

    tofu.destroy()
    assert workflows.list_state_machines()["stateMachines"] == workflows.list_activities()["activities"] == []
