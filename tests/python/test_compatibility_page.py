"""Checks docs/services/compatibility.md against the installed botocore's model and against a node's responses."""

import json
import re
import urllib.error
import urllib.request
from pathlib import Path

import pytest
from botocore.session import Session

PAGE = Path(__file__).parents[2] / "docs/services/compatibility.md"


def model():
    service = Session().get_service_model("dynamodb")
    return {
        name: list(shape.members) if (shape := service.operation_model(name).input_shape) else []
        for name in service.operation_names
    }


def page():
    """Returns the page's supported and unsupported operations, each as a map from name to parameters."""
    text = PAGE.read_text()
    supported_text, rest = text.split("\n## Unsupported operations\n")
    # Later sections describe other services, which have operations of the same names.
    rest = rest.split("\n## ")[0]
    supported_text = supported_text.split("\n## Supported operations\n")[1]
    sections = re.split(r"^### (\w+)$", supported_text, flags=re.MULTILINE)[1:]
    supported = {
        name: re.findall(r"^\| `(\w+)` \| [^|]+ \|", section, flags=re.MULTILINE)
        for name, section in zip(sections[::2], sections[1::2])
    }
    missing = {
        name: re.findall(r"`(\w+)`", parameters)
        for name, parameters in re.findall(r"^\| `(\w+)` \| (.*) \|$", rest, flags=re.MULTILINE)
    }
    return supported, missing


def test_every_parameter_of_every_operation_is_on_the_page():
    supported, missing = page()
    assert supported.keys() & missing.keys() == set(), "operations in both lists"
    documented = {(name, parameter) for name, parameters in (supported | missing).items() for parameter in parameters}
    known = {(name, parameter) for name, parameters in model().items() for parameter in parameters}
    assert sorted(model().keys() - (supported | missing).keys()) == [], "operations missing from the page"
    assert sorted(known - documented) == [], "parameters missing from the page"
    assert sum(len(parameters) for parameters in (supported | missing).values()) == len(documented), (
        "parameters listed twice"
    )


def test_compatibility_page_lists_every_streams_api_parameter():
    service = Session().get_service_model("dynamodbstreams")
    section = PAGE.read_text().split("\n## Streams\n")[1].split("\n## ")[0]
    documented = {
        name: re.findall(r"^\| `(\w+)` \|", table, flags=re.MULTILINE)
        for name, table in re.findall(
            r"^\| Parameter of `(\w+)` \| State \|$(.*?)(?:^$|\Z)", section, flags=re.MULTILINE | re.DOTALL
        )
    }
    # The installed model may be older than the page.
    for name in service.operation_names:
        known = set(service.operation_model(name).input_shape.members)
        assert known <= set(documented[name]), name
    assert set(documented) == set(service.operation_names)


@pytest.mark.parametrize("operation", sorted(model()))
def test_operation_is_documented_as_supported_only_if_it_is_implemented(one_node, operation):
    supported, _ = page()
    error = error_type(one_node, operation)
    assert ("UnknownOperationException" not in error) == (operation in supported), error


def error_type(cluster, operation):
    """Sends an empty body and returns the error type, or "" on success. A development node requires no signature."""
    request = urllib.request.Request(
        cluster.nodes[0].endpoint,
        data=b"{}",
        headers={"X-Amz-Target": f"DynamoDB_20120810.{operation}", "Content-Type": "application/x-amz-json-1.0"},
    )
    try:
        with urllib.request.urlopen(request, timeout=10):
            return ""
    except urllib.error.HTTPError as error:
        with error:
            return json.loads(error.read())["__type"]
