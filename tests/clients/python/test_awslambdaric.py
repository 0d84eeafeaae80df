"""awslambdaric: AWS's Python runtime client receives events from a node and returns results and errors."""

import sys
from importlib.metadata import version

import boto3
import pytest

from test_functions import invoke, zipped

CODE = """
import awslambdaric


def handle(event, context):
    if event["fails"]:
        raise ValueError("as expected")
    left = context.get_remaining_time_in_millis()
    return {"version": awslambdaric.__version__, "name": context.function_name, "left": left}
"""


@pytest.fixture
def functions(aws, role, table_name):
    functions = boto3.client("lambda")
    functions.create_function(
        FunctionName=table_name,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=role,
        Code={"ZipFile": zipped(app=CODE)},
        Timeout=30,
    )
    yield functions
    functions.delete_function(FunctionName=table_name)


def test_awslambdaric_runs_functions(functions, table_name):
    _, answer = invoke(functions, table_name, {"fails": False})
    assert (answer["version"], answer["name"]) == (version("awslambdaric"), table_name)
    assert 0 < answer["left"] <= 30_000
    reply, answer = invoke(functions, table_name, {"fails": True})
    assert (reply["FunctionError"], answer["errorType"], answer["errorMessage"]) == (
        "Unhandled",
        "ValueError",
        "as expected",
    )
    assert answer["stackTrace"] and answer["requestId"]
