#!/bin/sh
# pyarrow 27.0.0 reads a JSON member that is {} in every line as a struct without fields, and then cannot write that
# table to Parquet. So a conversion works or fails depending on the data in the file. Seen on 2026-12-27:
#
#     {"m":{}} is read as struct<>, and not written: ArrowNotImplementedError
#     {"m":{}} {"m":{"a":1}} is read as struct<a: int64>, and written
#
# When converting JSON to Parquet: give an explicit schema, or store such members as JSON text.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet pyarrow==27.0.0
cat > empty.py <<'PROGRAM'
import io

import pyarrow.json
import pyarrow.parquet

for lines in ['{"m":{}}'], ['{"m":{}}', '{"m":{"a":1}}']:
    table = pyarrow.json.read_json(io.BytesIO("\n".join(lines).encode()))
    try:
        pyarrow.parquet.write_table(table, io.BytesIO())
        outcome = "written"
    except pyarrow.ArrowException as error:
        outcome = f"not written: {type(error).__name__}"
    print(f"{' '.join(lines)} is read as {table['m'].type}, and {outcome}")
PROGRAM
cat > expected <<'TEXT'
{"m":{}} is read as struct<>, and not written: ArrowNotImplementedError
{"m":{}} {"m":{"a":1}} is read as struct<a: int64>, and written
TEXT
venv/bin/python empty.py | tee seen
diff expected seen
