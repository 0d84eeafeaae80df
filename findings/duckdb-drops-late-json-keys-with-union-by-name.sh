#!/bin/sh
# DuckDB 2.0.1 infers the schema of read_json from a sample of lines. A nested key that first appears after the sample
# is an error, whose text suggests union_by_name. With that option all rows are returned, but the values under the new
# keys are gone, without an error. Seen on 2026-12-27:
#
#     default: error, unknown key, suggests union_by_name
#     union_by_name = true: 25001 rows, last {"v":{"N":null}}
#     union_by_name = true, sample_size = -1: 25001 rows, last {"v":{"N":null,"S":"x"},"late":{"S":"y"}}
#
# When reading JSON without a fixed schema, such as DynamoDB exports: set sample_size = -1.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet duckdb==2.0.1
cat > late.py <<'PROGRAM'
import duckdb

with open("items.json", "w") as file:
    file.write('{"Item":{"v":{"N":"1"}}}\n' * 25_000 + '{"Item":{"v":{"S":"x"},"late":{"S":"y"}}}\n')
try:
    duckdb.sql("SELECT Item FROM read_json('items.json')").fetchall()
except duckdb.Error as error:
    if "unknown key" in str(error) and "union_by_name" in str(error):
        print("default: error, unknown key, suggests union_by_name")
for options in "union_by_name = true", "union_by_name = true, sample_size = -1":
    rows = duckdb.sql(f"SELECT to_json(Item) FROM read_json('items.json', {options})").fetchall()
    print(f"{options}: {len(rows)} rows, last {rows[-1][0]}")
PROGRAM
cat > expected <<'TEXT'
default: error, unknown key, suggests union_by_name
union_by_name = true: 25001 rows, last {"v":{"N":null}}
union_by_name = true, sample_size = -1: 25001 rows, last {"v":{"N":null,"S":"x"},"late":{"S":"y"}}
TEXT
venv/bin/python late.py | tee seen
diff expected seen
