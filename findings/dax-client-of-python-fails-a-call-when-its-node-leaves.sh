#!/bin/sh
# AWS's DAX client for Python (PyPI amazon-dax-client 2.1.0) chooses a node at the start of a call. Its background
# thread closes a node that has left the cluster's list of endpoints, without waiting for the calls that have chosen it.
# Such a call raises a bare AttributeError and is not retried, although the old node still answers and a new one is
# connected. The request was not sent. Here a botocore event handler holds the call while the list changes; without
# one, a busy machine does the same in rare cases. Seen on 2027-01-05:
#
#     first call: AttributeError: 'NoneType' object has no attribute 'get'
#     second call: succeeded
#     batches received: 1
#
# Repeat a call that fails with this error.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet amazon-dax-client==2.1.0 boto3==1.43.117
cat > "$folder/leave.py" <<'PYTHON'
"""Two DAX nodes as far as one batch needs them. The second replaces the first in the list during a call."""
import socketserver
import threading
import time

from amazondax import AmazonDaxClient

ENDPOINTS, KEY_SCHEMA = b"\x1a\x1b\x2b\xcf\x02", b"\x3a\x2c\x43\xe2\x7e"
LIST_ID, BATCH_WRITE = b"\x3a\x49\x59\x27\xbb", b"\x1a\x06\xed\x58\x5f"
batches = []


class Node(socketserver.BaseRequestHandler):
    def handle(self):
        while received := self.request.recv(1 << 16):
            node = b"\xa7\x00\x01\x01\x69127.0.0.1\x02\x44\x7f\x00\x00\x01\x03\x19" + listed.to_bytes(2, "big")
            node += b"\x04\x01\x05\x61a\x06\x00"
            replies = {
                ENDPOINTS: b"\x80\x81" + node,
                KEY_SCHEMA: b"\x80\xa1\x62id\x61S",
                LIST_ID: b"\x80\x05",
                BATCH_WRITE: b"\x80\xa0\x80\xa0",
            }
            if BATCH_WRITE in received:
                batches.append(received)
            for method, reply in replies.items():
                if method in received:
                    self.request.sendall(reply)


def start_node():
    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Node)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_address[1]


def replace_node(**_):
    global listed
    if listed == old:
        listed = new
        # The client reads the list every four seconds.
        time.sleep(10)


old, new = start_node(), start_node()
listed = old
credentials = {"region_name": "us-east-1", "aws_access_key_id": "any", "aws_secret_access_key": "any"}
with AmazonDaxClient(endpoint_url=f"dax://127.0.0.1:{old}", **credentials) as dax:
    dax.meta.events.register("before-parameter-build.dynamodb", replace_node)
    for call in ("first", "second"):
        try:
            dax.batch_write_item(RequestItems={"orders": [{"PutRequest": {"Item": {"id": {"S": "a"}}}}]})
            print(f"{call} call: succeeded")
        except Exception as error:
            print(f"{call} call: {type(error).__name__}: {error}")
print("batches received:", len(batches))
PYTHON
expected="first call: AttributeError: 'NoneType' object has no attribute 'get'
second call: succeeded
batches received: 1"
seen=$("$folder/venv/bin/python" "$folder/leave.py")
echo "$seen"
[ "$seen" = "$expected" ] || { echo "The behaviour has changed" >&2; exit 1; }
