#!/bin/sh
# polars 2.2.0 infers the schema of read_ndjson from the first 100 lines. Nested keys that first appear later are
# dropped without an error or a warning, although ignore_errors is false by default. Seen on 2026-12-27:
#
#     default: 151 rows, last {'v': {'N': None}}
#     infer_schema_length=None: 151 rows, last {'v': {'N': None, 'S': 'x'}, 'late': {'S': 'y'}}
#
# When reading JSON without a fixed schema, such as DynamoDB exports: pass infer_schema_length=None.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet polars==2.2.0
cat > late.py <<'PROGRAM'
import warnings

import polars

warnings.simplefilter("error")
with open("items.json", "w") as file:
    file.write('{"Item":{"v":{"N":"1"}}}\n' * 150 + '{"Item":{"v":{"S":"x"},"late":{"S":"y"}}}\n')
for label, options in ("default", {}), ("infer_schema_length=None", {"infer_schema_length": None}):
    items = polars.read_ndjson("items.json", **options)["Item"]
    print(f"{label}: {len(items)} rows, last {items[-1]}")
PROGRAM
cat > expected <<'TEXT'
default: 151 rows, last {'v': {'N': None}}
infer_schema_length=None: 151 rows, last {'v': {'N': None, 'S': 'x'}, 'late': {'S': 'y'}}
TEXT
venv/bin/python late.py | tee seen
diff expected seen
