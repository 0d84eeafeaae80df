"""Runs the JavaScript clients of user pools against the public listener, with a real SMTP server."""

import os
import subprocess
import threading
from pathlib import Path

import pytest

import cluster as clusters
from mailbox_server import Mailbox
from web import connect

SECONDS_MAX = 180


@pytest.fixture(scope="module")
def node_and_mailbox(tmp_path_factory):
    with Mailbox() as mailbox:
        unstarted = clusters.started_nodes(tmp_path_factory.mktemp("cognito"), 1, *mailbox.flags)
        nodes = clusters.start(clusters.with_web(unstarted))
        yield nodes, mailbox
        nodes.kill()


@pytest.mark.parametrize("client", ["amplify", "identity"])
def test_javascript_client_signs_up_and_in_and_gets_tokens_that_verify(client, node_and_mailbox):
    nodes, mailbox = node_and_mailbox
    admin = connect("cognito-idp", nodes)
    settings = {"UsernameAttributes": ["email"], "AutoVerifiedAttributes": ["email"]}
    pool = admin.create_user_pool(PoolName=client, **settings)["UserPool"]["Id"]
    client_id = admin.create_user_pool_client(UserPoolId=pool, ClientName="site")["UserPoolClient"]["ClientId"]
    endpoint = f"http://cognito-idp.{nodes.region}.localhost:{nodes.nodes[0].web.split(':')[1]}/"
    with subprocess.Popen(
        [os.environ["STATOR_NODE"], Path(__file__).with_name("cognito.cjs"), client, endpoint, pool, client_id],
        env={"NODE_PATH": os.environ["STATOR_NODE_MODULES"]},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as script:
        deadline = threading.Timer(SECONDS_MAX, script.kill)
        deadline.start()
        try:
            for line in script.stdout:
                print(mailbox.code(line.removeprefix("code ").strip()), file=script.stdin, flush=True)
            assert script.wait() == 0
        finally:
            deadline.cancel()
            script.kill()
