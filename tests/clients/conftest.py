"""Fixtures that point clients at Stator through the AWS SDKs' standard environment variables."""

import itertools
import os
import sys
from pathlib import Path

import boto3
import pytest

from cluster import REGION
from execution_role import ROLE, create_role_in

pytest_plugins = ["node_fixtures"]

NUMBERS = itertools.count(1)
# Clients and functions need this environment's programs, such as Node.js.
PROGRAMS = Path(sys.executable).parent
os.environ["PATH"] = f"{PROGRAMS}{os.pathsep}{os.environ['PATH']}"


@pytest.fixture
def environment(cluster):
    """Environment variables that make an unmodified AWS client connect to Stator."""
    return {
        # Use the last node, which forwards requests for partitions that it does not lead.
        "AWS_ENDPOINT_URL_DYNAMODB": cluster.nodes[-1].endpoint,
        "AWS_ENDPOINT_URL_DYNAMODB_STREAMS": cluster.nodes[-1].endpoint,
        "AWS_ENDPOINT_URL_LAMBDA": cluster.nodes[-1].endpoint,
        "AWS_ENDPOINT_URL_CLOUDWATCH_LOGS": cluster.nodes[-1].endpoint,
        "AWS_ACCESS_KEY_ID": cluster.access_key,
        "AWS_SECRET_ACCESS_KEY": cluster.secret_key,
        "AWS_REGION": REGION,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_EC2_METADATA_DISABLED": "true",
    }


@pytest.fixture
def aws(environment, monkeypatch):
    """Sets the variables of the `environment` fixture in this process."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    # boto3 caches the first credentials that it finds.
    boto3.setup_default_session()


@pytest.fixture
def role(cluster):
    """The ARN of an execution role for functions."""
    create_role_in(cluster, node=-1)
    return ROLE


@pytest.fixture
def table_name():
    """A table name that no other test uses."""
    return f"clients-{next(NUMBERS)}"


@pytest.fixture
def is_one_node(cluster):
    """Whether there is only one node, in which case eventually consistent reads see all acknowledged writes."""
    return len(cluster.nodes) == 1
