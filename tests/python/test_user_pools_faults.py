"""User pools with a full disk, a client that disconnects, a clone, and guesses that must be counted."""

import http.client
import json
import subprocess
import urllib.request

import pytest

import cluster as clusters
import iam
from cluster import REGION, wait_until
from mailbox_server import Mailbox
from refusals import refused
from test_user_pools import DENIED, MISMATCH, address, other_code, race
from user_pools import PASSWORD, App, Pool, listed
from web import Function, connect

pytestmark = pytest.mark.slow
SETTINGS = {"AutoVerifiedAttributes": ["email"], "AliasAttributes": ["email"]}
# It reports its end only once the test has set the user's locale.
POST_CONFIRMATION = """
import time, boto3
def handle(event, context):
    api, user = boto3.client("cognito-idp"), {"UserPoolId": event["userPoolId"], "Username": event["userName"]}
    while "locale" not in str(api.admin_get_user(**user)):
        time.sleep(0.2)
    time.sleep(1)
    api.admin_update_user_attributes(UserAttributes=[{"Name": "nickname", "Value": "done"}], **user)
    return event
"""


@pytest.fixture(scope="module")
def mailbox():
    with Mailbox() as box:
        yield box


@pytest.fixture(scope="module")
def node(tmp_path_factory, mailbox):
    nodes = clusters.started_nodes(tmp_path_factory.mktemp("pools"), 1, *mailbox.flags)
    yield clusters.start(clusters.with_web(nodes))
    nodes.kill()


@pytest.fixture
def own_node(tmp_path, mailbox):
    nodes = clusters.start(clusters.started_nodes(tmp_path, 1, *mailbox.flags))
    yield nodes
    nodes.kill()


def test_wrong_codes_stay_counted_when_an_administrator_changes_attributes(node, mailbox):
    pool, email = Pool(node, **SETTINGS), address()
    user = {"Username": pool.user(email=email, email_verified="true")}
    for attempt in range(6):
        pool.app.call("forgot_password", **user)
        guess = other_code(mailbox.code(email))
        with refused(MISMATCH if attempt < 5 else "LimitExceededException"):
            pool.app.call("confirm_forgot_password", ConfirmationCode=guess, Password=PASSWORD, **user)
        # A trigger PreAuthentication may do this for anybody's attempt.
        pool.admin("admin_update_user_attributes", UserAttributes=listed({"nickname": str(attempt)}), **user)


def test_post_confirmation_runs_to_its_end_if_the_client_disconnects(node, mailbox):
    function, email = Function(node, POST_CONFIRMATION, is_permitted=False), address()
    function.permit("cognito-idp.amazonaws.com")
    permissions = iam.policy(iam.allow("cognito-idp:*"))
    connect("iam", node).put_role_policy(RoleName="any", PolicyName="users", PolicyDocument=permissions)
    pool = Pool(node, LambdaConfig={"PostConfirmation": function.arn}, **SETTINGS)
    pool.app.sign_up("ada", email=email)
    body = {"ClientId": pool.app.id, "Username": "ada", "ConfirmationCode": mailbox.code(email)}
    headers = {
        "Host": f"cognito-idp.{REGION}.localhost",
        "X-Amz-Target": "AWSCognitoIdentityProviderService.ConfirmSignUp",
        "Content-Type": "application/x-amz-json-1.1",
    }
    connection = http.client.HTTPConnection(node.nodes[0].web)
    connection.request("POST", "/", json.dumps(body), headers)
    wait_until(lambda: pool.attributes("ada")["email_verified"] == "true", description="the confirmation")
    connection.close()
    pool.admin("admin_update_user_attributes", Username="ada", UserAttributes=listed({"locale": "en"}))
    wait_until(lambda: "nickname" in pool.attributes("ada"), 30, "the end of the trigger")


def test_full_disk_keeps_sessions_and_reveals_no_code(own_node, mailbox):
    pool, email, (node,) = Pool(own_node, **SETTINGS), address(), own_node.nodes
    tokens = pool.app.sign_in(pool.user(email=email, email_verified="true"))
    pool.app.sign_up("other", email=email)
    node.stop()
    node.arguments += ["--disk-reserve", "1000000GiB"]
    node.start()
    wait_until(lambda: (status := node.status()) and "disk_full" in status["nodes"][0]["impairments"])
    wait_until(lambda: race(lambda _: pool.app.refresh(tokens), 1) == [""], description="a refresh")
    pool.api.get_user(AccessToken=tokens["AccessToken"])
    for code in (other_code(mailbox.code(email)), mailbox.code(email)):
        with refused("InternalErrorException"):
            pool.app.call("confirm_sign_up", Username="other", ConfirmationCode=code)
    pool.app.call("revoke_token", Token=tokens["RefreshToken"])
    pool.admin("admin_delete_user", Username=email)


def key_ids(cluster, pool):
    with urllib.request.urlopen(f"{cluster.nodes[0].endpoint}/{pool.id}/.well-known/jwks.json", timeout=30) as reply:
        return {key["kid"] for key in json.load(reply)["keys"]}


def test_clone_signs_tokens_with_new_keys_that_the_original_refuses(own_node, tmp_path):
    pool, (node,) = Pool(own_node), own_node.nodes
    tokens, keys = pool.app.sign_in(pool.user()), key_ids(own_node, pool)
    node.stop()
    (tmp_path / "clone").mkdir()
    clone = clusters.started_nodes(tmp_path / "clone", 1)
    command = [node.binary, "clone", "--from", node.data, "--to", clone.nodes[0].data]
    subprocess.run(command, capture_output=True, timeout=300, check=True)
    node.start().wait_ready()
    try:
        app = App(pool, pool.app.description)
        app.api = connect("cognito-idp", clusters.start(clone))
        wait_until(lambda: race(lambda _: app.refresh(tokens), 1) == [""], description="the clone's keys")
        copied = app.refresh(tokens)["AccessToken"]
        app.api.get_user(AccessToken=copied)
        with refused(DENIED):
            pool.api.get_user(AccessToken=copied)
        assert keys == key_ids(own_node, pool) and not keys & key_ids(clone, pool)
    finally:
        clone.kill()
