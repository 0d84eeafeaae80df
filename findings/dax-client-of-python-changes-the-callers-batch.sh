#!/bin/sh
# AWS's DAX client for Python (PyPI amazon-dax-client 2.1.0) modifies the caller's request: after batch_write_item, each
# PutRequest has two extra members, attr_names and attr_list_id. If the application then sends the same request without
# DAX, for example as a fallback while the accelerator is down, boto3 rejects it before sending. Seen on 2026-12-22:
#
#     PutRequest has: Item, attr_list_id, attr_names
#     boto3: ParamValidationError
#
# Pass a copy (copy.deepcopy) of any request that you need afterwards.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet amazon-dax-client==2.1.0 boto3==1.43.117
cat > "$folder/batch.py" <<'PYTHON'
"""A DAX cluster as far as one batch needs it, and the batch."""
import socketserver
import threading

import boto3
from amazondax import AmazonDaxClient
from botocore.exceptions import ParamValidationError

CREDENTIALS = {"region_name": "us-east-1", "aws_access_key_id": "any", "aws_secret_access_key": "any"}


def replies():
    """By the number of the method, as the client sends it."""
    port = server.server_address[1].to_bytes(2, "big")
    node = b"\xa7\x00\x01\x01\x69127.0.0.1\x02\x44\x7f\x00\x00\x01\x03\x19" + port + b"\x04\x01\x05\x61a\x06\x00"
    return {
        b"\x1a\x1b\x2b\xcf\x02": b"\x80\x81" + node,  # endpoints
        b"\x3a\x2c\x43\xe2\x7e": b"\x80\xa1\x62id\x61S",  # the table's key: id, a string
        b"\x3a\x49\x59\x27\xbb": b"\x80\x05",  # an attribute list ID
        b"\x1a\x06\xed\x58\x5f": b"\x80\xa0\x80\xa0",  # a batch write with no unprocessed items
    }


class Cluster(socketserver.BaseRequestHandler):
    def handle(self):
        while received := self.request.recv(1 << 16):
            for method, reply in replies().items():
                if method in received:
                    self.request.sendall(reply)


server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Cluster)
server.daemon_threads = True
threading.Thread(target=server.serve_forever, daemon=True).start()
put = {"Item": {"id": {"S": "a"}, "state": {"S": "new"}}}
batch = {"orders": [{"PutRequest": put}]}
with AmazonDaxClient(endpoint_url=f"dax://127.0.0.1:{server.server_address[1]}", **CREDENTIALS) as dax:
    dax.batch_write_item(RequestItems=batch)
print("PutRequest has:", ", ".join(sorted(put)))
try:
    boto3.client("dynamodb", **CREDENTIALS).batch_write_item(RequestItems=batch)
except ParamValidationError as error:
    print("boto3:", type(error).__name__)
PYTHON
expected='PutRequest has: Item, attr_list_id, attr_names
boto3: ParamValidationError'
seen=$("$folder/venv/bin/python" "$folder/batch.py")
echo "$seen"
[ "$seen" = "$expected" ] || { echo "The behaviour has changed" >&2; exit 1; }
