"""Replication of IAM and access keys between regions that are linked with `--with-keys`."""

import json
import re

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import wait_until
from iam import allow, create_user, deny, iam_client, policy
from region import Region

LIST = allow("dynamodb:ListTables")


@pytest.fixture(scope="module")
def regions(tmp_path_factory):
    """Two linked regions, and a user that the first one had before the link."""
    us, eu = (Region(tmp_path_factory.mktemp(name), name) for name in ("us-east-1", "eu-west-1"))
    try:
        clusters.start(us.cluster)
        clusters.start(eu.cluster)
        user = create_user(us.cluster, LIST)
        for one in (us, eu):
            iam_client(one.cluster).create_group(GroupName="twice")
        output = eu.link(us, "--with-keys")
        assert "were copied to the other" in output and "deny all access through group twice" in output
        assert may_list(eu, user), "the command must wait for the first exchange"
        yield us, eu, user
    finally:
        us.cluster.kill()
        eu.cluster.kill()


def may_list(region, user):
    try:
        region.cluster.client(access_key=user.access_key, secret_key=user.secret_key).list_tables()
    except ClientError as error:
        assert error.response["Error"]["Code"] in ("UnrecognizedClientException", "AccessDeniedException")
        return False
    return True


def test_changes_of_users_and_keys_reach_the_other_region(regions):
    us, eu, user = regions
    assert f"IAM user {user.name}, copied from us-east-1" in eu.keys("list")
    iam_client(eu.cluster).delete_user_policy(UserName=user.name, PolicyName="test")
    wait_until(lambda: not may_list(us, user), description="the revocation")
    key = eu.new_key()
    wait_until(lambda: us.accepts_key(*key), description="the new key")
    us.keys("disable", key[0])
    wait_until(lambda: not eu.accepts_key(*key), description="the disabled key")
    assert 'stator_regions_iam_lag_seconds{region="eu-west-1"}' in us.node.metrics()
    assert not any(key[1] in one.node.log.read_text() for one in (us, eu))


def test_revocations_win_over_changes_in_a_region_that_was_cut_off(regions):
    us, eu, _ = regions
    deleted, narrowed = create_user(us.cluster, LIST), create_user(us.cluster, LIST)
    wait_until(lambda: may_list(eu, deleted) and may_list(eu, narrowed), description="the users")

    # The regions never run at the same time, so neither sees the other's changes.
    eu.node.stop()
    iam = iam_client(us.cluster)
    iam.delete_access_key(UserName=deleted.name, AccessKeyId=deleted.access_key)
    iam.put_user_policy(UserName=narrowed.name, PolicyName="no", PolicyDocument=policy(deny("dynamodb:ListTables")))
    us.node.stop()
    clusters.start(eu.cluster)
    iam = iam_client(eu.cluster)
    for user in (deleted, narrowed):
        iam.put_user_policy(UserName=user.name, PolicyName="more", PolicyDocument=policy(allow("dynamodb:*")))
    clusters.start(us.cluster)

    for one in (us, eu):
        wait_until(lambda: f"user {narrowed.name}" in json.dumps(one.node.status()), description="the warning")
        assert not may_list(one, deleted) and not may_list(one, narrowed)

    for name in set(iam.list_user_policies(UserName=narrowed.name)["PolicyNames"]) - {"test"}:
        iam.delete_user_policy(UserName=narrowed.name, PolicyName=name)
    wait_until(lambda: may_list(us, narrowed), description="the resolution")
    assert narrowed.name not in json.dumps(us.node.status())


@pytest.mark.slow
def test_warning_about_an_unreachable_region_gives_its_name(regions):
    us, eu, _ = regions

    def warning():
        return re.search(r'IAM has not been synchronized [^"]* s \((region \S+)', json.dumps(us.node.status()))

    eu.node.stop()
    try:
        wait_until(warning, seconds_max=120, description="the warning")
        assert warning()[1] == "region eu-west-1"
    finally:
        clusters.start(eu.cluster)
