"""An approval with AWS's SDK for JavaScript waits while each of three nodes is killed in turn."""

import json
import os
import subprocess
from pathlib import Path

import pytest

import cluster as clusters
from cluster import wait_until
from iam import allow, create_role, trust_policy

pytestmark = pytest.mark.slow

SCRIPT = Path(__file__).with_name("sfn_approval.js")
TASK_EVENTS = ["TaskStateEntered", "TaskScheduled", "TaskStarted", "TaskSubmitted", "TaskSucceeded", "TaskStateExited"]


@pytest.fixture
def cluster(tmp_path_factory):
    cluster = clusters.start(clusters.three_nodes(tmp_path_factory.mktemp("three")))
    yield cluster
    cluster.kill()


def test_approval_survives_the_loss_of_each_node_and_is_approved_through_another(cluster, environment):
    def run(node, *arguments):
        variables = {"AWS_ENDPOINT_URL": cluster.nodes[node].endpoint, "NODE_PATH": os.environ["STATOR_NODE_MODULES"]}
        command = [os.environ["STATOR_NODE"], SCRIPT, *arguments]
        done = subprocess.run(command, env=environment | variables, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    role = create_role(cluster, allow("sqs:SendMessage"), trust=trust_policy(Service="states.amazonaws.com"))
    assert run(0, "express", role) == "7"
    arn, token = run(0, "start", role)
    for number, node in enumerate(cluster.nodes):
        node.kill()
        assert run((number + 1) % 3, "describe", arn) == {"status": "RUNNING"}
        if number < 2:
            node.start().wait_ready()
            wait_until(lambda: clusters.is_formed(cluster), description="the return of the node")

    events = run(1, "approve", arn, token)
    # The task may not have been submitted yet if its node died first, and a callback does not wait for that.
    optional = {"TaskSubmitted"} - set(events)
    assert events == ["ExecutionStarted", *(each for each in TASK_EVENTS if each not in optional), "ExecutionSucceeded"]
    assert run(0, "describe", arn) == {"status": "SUCCEEDED", "output": '"approved"'}
