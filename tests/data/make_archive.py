"""Creates test backup archives with the current binary.

Run it by hand, with a new number, whenever the format of archive files or manifests gets a new version:

    STATOR_BINARY=target/debug/stator $(setup/python)/bin/python tests/data/make_archive.py 2

It writes `archive-N.tar.xz` to this folder. Never replace these files: tests/python/test_backup_commands.py restores
from each of them.
"""

import json
import shutil
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parent / "python"))

from conftest import create_table
from make import pack
from test_backup_commands import KEY, point_in_time, back_up, started, wait_archived
from test_backups import BY_G, TYPES, fill, item, items, recover
from test_formats import FOUND, plain

ALL_TYPES = {
    "n": {"N": "-12345678901234567890.123456789012345678"},
    "b": {"B": b"\0\xff"},
    "é": {"S": ""},
    "sets": {"L": [{"SS": ["a", "b"]}, {"NS": ["1", "2.5"]}, {"BS": [b"a", b"b"]}]},
    "m": {"M": {"yes": {"BOOL": True}, "none": {"NULL": True}}},
}


def archive(folder, name, keys):
    """Creates an archive. Returns the expected items for a backup, a later point in time, and the latest state."""
    cluster = started(folder / "cluster", "--archive", folder / name, "--partitions", 2, keys=keys)
    (node,), client = cluster.nodes, cluster.client()

    def found(*wanted):
        now = items(client, "orders")
        return {"archive": name, "wanted": wanted, "items": plain(now), "indexes": {"by-g": len(now), "by-l": len(now)}}

    try:
        create_table(client, "orders", AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
        fill(client, "orders", range(8))
        client.put_item(TableName="orders", Item=item(8, **ALL_TYPES))
        recover(client, "orders")
        moments = [found("--backup", back_up(node, "orders"))]
        client.put_item(TableName="orders", Item=item(1, **ALL_TYPES))
        client.delete_item(TableName="orders", Key={name: item(2)[name] for name in "hr"})
        moments.append(found("--time", point_in_time().isoformat()))
        client.transact_write_items(
            TransactItems=[{"Put": {"TableName": "orders", "Item": item(n)}} for n in range(1, 12)]
        )
        wait_archived(node, "orders", folder / name)
        return [*moments, found()]
    finally:
        cluster.kill()
        shutil.rmtree(folder / "cluster")


if __name__ == "__main__":
    packed = HERE / f"archive-{int(sys.argv[1])}.tar.xz"
    assert not packed.exists(), "never replace an archive from a release: use a new number"
    with tempfile.TemporaryDirectory() as folder:
        folder = Path(folder)
        (folder / FOUND).write_text(json.dumps(archive(folder, "plain", None) + archive(folder, "encrypted", KEY)))
        pack(folder, packed)
