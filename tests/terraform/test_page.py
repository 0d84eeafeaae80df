"""The pages claim only the resource types and data sources that the tests cover."""

import re

import pages
from tofu import HERE

# The configurations in which the tests change every type of resource.
CONFIGURATIONS = ["apis", "application", "buckets", "dax", "edge", "events", "firehose", "functions", "iam", "tables"]
CONFIGURATIONS += ["objects", "user_pools", "workflows"]
# A Rust crate and a Ruby gem whose names look like resource types.
NOT_TYPES = {"aws_lambda_events", "aws_lambda_ric"}


def declared(kind, text):
    return set(re.findall(rf'^{kind} "(\w+)"', text, re.MULTILINE))


def covered(kind):
    return declared(kind, "\n".join(file.read_text() for name in CONFIGURATIONS for file in (HERE / name).glob("*.tf")))


def named(text):
    return set(re.findall(r"`(aws_\w+)`", text))


def section(heading):
    (text,) = re.findall(rf"^## {heading}\n(.*?)(?=^## |\Z)", pages.PAGE.read_text(), re.MULTILINE | re.DOTALL)
    return text


def test_table_of_supported_types_lists_exactly_the_tested_types():
    rows = re.findall(r"^\|[^|]+\|([^|]+)\|([^|]+)\|$", section("Supported resources"), re.MULTILINE)
    assert named(" ".join(resources for resources, _ in rows)) == covered("resource")
    assert named(" ".join(data_sources for _, data_sources in rows)) == covered("data")


def test_every_type_on_any_page_is_tested_or_listed_as_unsupported():
    (unsupported,) = re.findall(r"^\| Unsupported resources \|.*", section("Differences from AWS"), re.MULTILINE)
    mentioned = named("\n".join(page.read_text() for page in pages.all_pages()))
    assert mentioned - covered("resource") - covered("data") - named(unsupported) - NOT_TYPES == set()
    for kind in ("resource", "data"):
        assert declared(kind, pages.examples()) <= covered(kind)


def test_provider_block_sets_only_region_credentials_and_endpoints():
    arguments = re.findall(r"^  (\w+)", pages.provider_block(), re.MULTILINE)
    assert arguments == ["region", "access_key", "secret_key", "endpoints"]
