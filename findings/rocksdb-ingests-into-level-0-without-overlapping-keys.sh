#!/bin/sh
# RocksDB 9.8.4 (through rocksdict 0.3.29) can ingest a file into level 0 although none of its keys overlaps and levels
# 1 to 5 are empty. The database below has the keys `a1` and `c1` in one file, and ingests a file with the key `b1`.
# While the existing file is in level 0, the new file passes it and goes to the last level. Once the existing file has
# been compacted into the last level, the new file stays in level 0. As seen on 2026-12-29:
#
#     existing file in level 0: ingested into level 6
#     existing file in level 6: ingested into level 0
#
# When many shards share a column family: expect ingested files in level 0, and wait for compactions between them.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet rocksdict==0.3.29
cat > "$folder/levels.py" <<'PYTHON'
import tempfile

from rocksdict import Options, Rdict, SstFileWriter


def levels(compacts):
    with tempfile.TemporaryDirectory() as folder:
        options = Options(raw_mode=True)
        db = Rdict(f"{folder}/db", options)
        db[b"a1"] = db[b"c1"] = b"value"
        db.flush()
        if compacts:
            db.compact_range(None, None)
        writer = SstFileWriter(options)
        writer.open(f"{folder}/new.sst")
        writer[b"b1"] = b"value"
        writer.finish()
        db.ingest_external_file([f"{folder}/new.sst"])
        found = {file["start_key"]: file["level"] for file in db.live_files()}
        db.close()
        return found[b"a1"], found[b"b1"]


for compacts in False, True:
    print("existing file in level {}: ingested into level {}".format(*levels(compacts)))
PYTHON
cat > "$folder/expected" <<'TEXT'
existing file in level 0: ingested into level 6
existing file in level 6: ingested into level 0
TEXT
"$folder/venv/bin/python" "$folder/levels.py" | tee "$folder/seen"
diff "$folder/expected" "$folder/seen"
