"""Helpers for tests that need IAM users, roles and policies.

They make their changes on one node (the first, by default), which enforces a change as soon as it has answered.
"""

import contextlib
import json
import uuid
from dataclasses import dataclass

import boto3
import pytest
from botocore.exceptions import ClientError

ACCESS_DENIED = ("AccessDenied", "AccessDeniedException")


def policy(*statements):
    """Returns the JSON text of a policy."""
    return json.dumps({"Version": "2012-10-17", "Statement": list(statements)})


def allow(actions, resources="*", **condition):
    """Returns a statement. Each keyword is a condition operator, as in `StringEquals={"aws:username": "ada"}`."""
    statement = {"Effect": "Allow", "Action": actions, "Resource": resources}
    return statement | ({"Condition": condition} if condition else {})


def deny(actions, resources="*", **condition):
    return allow(actions, resources, **condition) | {"Effect": "Deny"}


def trust_policy(**principal):
    """Returns a trust policy for one type of principal, as in `trust_policy(AWS=user.arn)`."""
    return policy({"Effect": "Allow", "Principal": principal, "Action": "sts:AssumeRole"})


LAMBDA_TRUST = trust_policy(Service="lambda.amazonaws.com")


def unique(prefix):
    """Returns a name that no other test uses."""
    return f"{prefix}-{uuid.uuid4().hex[:12]}"


def iam_client(cluster, node=0):
    """Returns an IAM client with the root key."""
    return boto3.client("iam", **cluster._settings(node, 1, 20, {}))


@dataclass
class User:
    """An IAM user with one access key."""

    cluster: object
    name: str
    arn: str
    access_key: str
    secret_key: str
    node: int = 0

    def client(self, service, node=None):
        credentials = {"access_key": self.access_key, "secret_key": self.secret_key}
        return boto3.client(service, **self.cluster._settings(self.node if node is None else node, 1, 20, credentials))


def create_user(cluster, *statements, name=None, node=0, **more):
    """Creates a user with an access key. `statements` become its inline policy `test`, and `more` go to CreateUser."""
    iam, name = iam_client(cluster, node), name or unique("user")
    arn = iam.create_user(UserName=name, **more)["User"]["Arn"]
    if statements:
        iam.put_user_policy(UserName=name, PolicyName="test", PolicyDocument=policy(*statements))
    key = iam.create_access_key(UserName=name)["AccessKey"]
    return User(cluster, name, arn, key["AccessKeyId"], key["SecretAccessKey"], node)


def create_role(cluster, *statements, trust=LAMBDA_TRUST, name=None, node=0, **more):
    """Creates a role and returns its ARN. `statements` become its inline policy `test`, and `more` go to CreateRole."""
    iam, name = iam_client(cluster, node), name or unique("role")
    document = trust if isinstance(trust, str) else json.dumps(trust)
    arn = iam.create_role(RoleName=name, AssumeRolePolicyDocument=document, **more)["Role"]["Arn"]
    if statements:
        iam.put_role_policy(RoleName=name, PolicyName="test", PolicyDocument=policy(*statements))
    return arn


@contextlib.contextmanager
def denied(match=None):
    """Expects the block to fail with AccessDenied. Yields pytest's `ExceptionInfo`."""
    with pytest.raises(ClientError, match=match) as raised:
        yield raised
    assert raised.value.response["Error"]["Code"] in ACCESS_DENIED, raised.value
