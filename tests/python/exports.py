"""Reads and validates exports as strictly as the strictest known consumer does."""

import base64
import gzip
import hashlib
import json
import re

from cluster import wait_until


def recoverable(client, name):
    """Turns point-in-time recovery on. Returns the table's ARN."""
    client.update_continuous_backups(
        TableName=name, PointInTimeRecoverySpecification={"PointInTimeRecoveryEnabled": True}
    )

    def is_on():
        described = client.describe_continuous_backups(TableName=name)["ContinuousBackupsDescription"]
        return "EarliestRestorableDateTime" in described["PointInTimeRecoveryDescription"]

    wait_until(is_on, description="point-in-time recovery")
    return client.describe_table(TableName=name)["Table"]["TableArn"]


def ended(client, started):
    def described():
        export = client.describe_export(ExportArn=started["ExportArn"])["ExportDescription"]
        return export if export["ExportStatus"] != "IN_PROGRESS" else None

    return wait_until(described, 120, "the export to finish")


def checksum(content):
    return base64.b64encode(hashlib.md5(content).digest()).decode()


def export_files(items_by_file, **summary):
    """The files of an export in DynamoDB JSON, by their paths in its folder."""
    files, lines = {"_started": b""}, []
    for name, items in items_by_file.items():
        content = gzip.compress("".join(json.dumps({"Item": item}) + "\n" for item in items).encode(), mtime=0)
        files[f"data/{name}"] = content
        key = f"AWSDynamoDB/1/data/{name}"
        lines.append({"itemCount": len(items), "md5Checksum": checksum(content), "dataFileS3Key": key})
    summary["itemCount"] = sum(line["itemCount"] for line in lines)
    for name, documents in {"manifest-files": lines, "manifest-summary": [summary]}.items():
        content = "".join(json.dumps(document) + "\n" for document in documents).encode()
        files |= {f"{name}.json": content, f"{name}.md5": checksum(content).encode()}
    return files


def with_wrong_crc(text):
    """A gzip file whose text can be read, and whose trailer shows that it is damaged."""
    stored = bytearray(gzip.compress(text.encode()))
    stored[-8] ^= 1
    return bytes(stored)


class Files:
    """An export, checked against the requirements of awslabs' loader (`load-export` of the bulk executor).

    The loader needs full object keys, both `.md5` files, and matching checksums and counts. `read` returns the bytes of
    an object, given its key.
    """

    def __init__(self, read, summary_key):
        def manifest(key):
            content = read(key)
            assert read(key.removesuffix(".json") + ".md5").decode() == checksum(content)
            return content

        assert read(summary_key.replace("manifest-summary.json", "_started")) == b""
        self.summary = json.loads(manifest(summary_key))
        self.files = [json.loads(line) for line in manifest(self.summary["manifestFilesS3Key"]).splitlines()]
        self.keys = [file["dataFileS3Key"] for file in self.files]
        self.lines = []
        for file, key in zip(self.files, self.keys, strict=True):
            assert re.search(r"/data/[a-z2-7]{26}\.(json\.gz|ion\.gz|parquet)$", key)
            content = read(key)
            assert checksum(content) == file["md5Checksum"]
            if key.endswith(".gz"):
                lines = gzip.decompress(content).decode().splitlines()
                assert len(lines) == file["itemCount"]
                self.lines += lines
        assert self.files and sum(file["itemCount"] for file in self.files) == self.summary["itemCount"]

    def records(self):
        return [json.loads(line) for line in self.lines]

    def items(self):
        return ordered(record["Item"] for record in self.records())


def ordered(items):
    return sorted(items, key=lambda item: json.dumps(item, sort_keys=True))
