"""awslogs: lists, searches and follows a function's log in a terminal."""

import subprocess
import sys

import boto3
import pytest

from conftest import PROGRAMS
from eventual import eventually
from test_functions import invoke, zipped

PRINTING = "def handle(event, context):\n    print(event)\n"


@pytest.fixture
def function(aws, role, table_name):
    functions = boto3.client("lambda")
    functions.create_function(
        FunctionName=table_name,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=role,
        Code={"ZipFile": zipped(app=PRINTING)},
        Timeout=30,
    )
    yield lambda line: invoke(functions, table_name, line)
    functions.delete_function(FunctionName=table_name)


def test_awslogs_lists_searches_and_follows_a_log(function, table_name, tmp_path):
    def awslogs(*arguments):
        command = [PROGRAMS / "awslogs", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=30, check=True).stdout.splitlines()

    group = f"/aws/lambda/{table_name}"
    function("first order")
    function("an ERROR in the second")
    eventually(lambda: group in awslogs("groups", "--log-group-prefix", "/aws/lambda/"))
    get = ["get", group, "ALL", "--start", "1h", "--no-group", "--no-stream"]
    eventually(lambda: "an ERROR in the second" in awslogs(*get))
    [stream] = awslogs("streams", group)
    lines = awslogs("get", group, stream.replace("[", r"\[").replace("$", r"\$"), "--start", "1h", "--timestamp")
    assert [line for line in lines if line.endswith(" first order")][0].startswith(f"{group} {stream} 2")
    assert awslogs(*get, "--filter-pattern", "ERROR") == ["an ERROR in the second"]

    with (tmp_path / "followed").open("w+") as followed:
        command = [PROGRAMS / "awslogs", *get, "--watch", "--watch-interval", "1"]
        following = subprocess.Popen(command, stdout=followed)
        try:
            eventually(lambda: "first order\n" in (tmp_path / "followed").read_text())
            function("third order")
            eventually(lambda: "third order\n" in (tmp_path / "followed").read_text())
        finally:
            following.kill()
            following.wait(60)
    assert (tmp_path / "followed").read_text().count("first order\n") == 1
