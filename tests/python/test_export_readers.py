"""How each reader loses data, and the advice that helps: docs/services/export.md#reading-json-and-ion-exports.

ion-js is tested in tests/clients/python/test_ion_js.py.
"""

import gzip
import json
import subprocess
from pathlib import Path

import duckdb
import pyarrow.json
import pyarrow.parquet
import pytest

import cluster as clusters
from exports import recoverable
from test_export import command, in_folder
from test_imports import import_when, parameters

ROOT = Path(__file__).parents[2]
# DuckDB infers its schema from the first 20,480 lines.
USUAL_ITEMS = 25_000
LATE = {"v": {"S": "x"}, "late": {"S": "here"}, "empty": {"M": {}}}


def exported(nodes, folder, table, *flags):
    """Runs an export and returns the paths of its non-empty data files."""
    files = in_folder(folder, command(nodes.nodes[0], table, "--to", folder, *flags))
    return [folder / file["dataFileS3Key"] for file in files.files if file["itemCount"]]


def load(nodes, table, items):
    """Creates a table with point-in-time recovery. ImportTable is the fastest way to fill it."""
    bucket = nodes.nodes[0].data / "buckets" / table
    bucket.mkdir(parents=True)
    (bucket / "items").write_text("".join(json.dumps({"Item": item}) + "\n" for item in items))
    client, source = nodes.client(), {"S3Bucket": table}
    request = {"S3BucketSource": source, "InputFormat": "DYNAMODB_JSON", "TableCreationParameters": parameters(table)}
    assert import_when(client, client.import_table(**request)["ImportTableDescription"])["ImportStatus"] == "COMPLETED"
    recoverable(client, table)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    nodes = clusters.start(clusters.started_nodes(tmp_path_factory.mktemp("readers"), 1))
    try:
        # All items have one partition key, so an export has them in one file, in the order of their sort keys.
        usual = [{"h": {"S": "a"}, "r": {"N": str(r)}, "v": {"N": "1"}} for r in range(USUAL_ITEMS)]
        load(nodes, "late", [*usual, {"h": {"S": "a"}, "r": {"N": str(USUAL_ITEMS)}} | LATE])
        yield nodes
    finally:
        nodes.kill()


@pytest.fixture(scope="module")
def data_file(nodes, tmp_path_factory):
    (path,) = exported(nodes, tmp_path_factory.mktemp("export"), "late")
    assert json.loads(gzip.decompress(path.read_bytes()).splitlines()[-1])["Item"].items() >= LATE.items()
    return path


def last_item_in_duckdb(data_file, options):
    query = f"SELECT to_json(Item) FROM read_json('{data_file.parent}/*.json.gz', {options})"
    rows = duckdb.sql(query).fetchall()
    assert len(rows) == USUAL_ITEMS + 1
    return json.loads(rows[-1][0])


def test_duckdb_sees_attributes_first_used_late_in_a_file_only_if_it_samples_all_lines(data_file):
    sampled = last_item_in_duckdb(data_file, "union_by_name = true")
    assert "late" not in sampled and sampled["v"] == {"N": None}
    for options in ("sample_size = -1, union_by_name = true", "columns = {Item: 'JSON'}"):
        item = last_item_in_duckdb(data_file, options)
        assert (item["late"]["S"], item["v"]["S"]) == ("here", "x")


def test_duckdb_distinguishes_attribute_names_that_differ_only_in_case(nodes, tmp_path):
    load(nodes, "cased", [{"h": {"S": "a"}, "r": {"N": "1"}, "size": {"S": "lower"}, "Size": {"S": "upper"}}])
    (path,) = exported(nodes, tmp_path, "cased")
    query = f"SELECT Item->>'$.size.S', Item->>'$.Size.S' FROM read_json('{path}', columns = {{Item: 'JSON'}})"
    assert duckdb.sql(query).fetchall() == [("lower", "upper")]


def test_pyarrow_sees_all_attributes_but_cannot_write_an_empty_map_to_parquet(data_file, tmp_path):
    table = pyarrow.json.read_json(data_file)
    item = table["Item"][-1].as_py()
    assert (item["late"]["S"], item["v"]["S"]) == ("here", "x")
    with pytest.raises(pyarrow.ArrowNotImplementedError, match="no child field"):
        pyarrow.parquet.write_table(table, tmp_path / "converted.parquet")


# Slow because it installs polars on its first run.
@pytest.mark.slow
def test_polars_sees_attributes_first_used_late_in_a_file_only_if_it_samples_all_lines(data_file):
    setup = subprocess.run([ROOT / "setup" / "python", "polars"], stdout=subprocess.PIPE, text=True, check=True)

    def last_item(options):
        item = f"polars.read_ndjson({str(data_file)!r}, {options})['Item'][-1]"
        program = [f"{setup.stdout.strip()}/bin/python", "-c", f"import json, polars; print(json.dumps({item}))"]
        return json.loads(subprocess.run(program, stdout=subprocess.PIPE, check=True).stdout)

    sampled, whole = last_item(""), last_item("infer_schema_length=None")
    assert "late" not in sampled and sampled["v"] == {"N": None}
    assert (whole["late"]["S"], whole["v"]["S"]) == ("here", "x")
