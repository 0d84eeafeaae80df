#!/bin/sh
# SeaweedFS 4.18 makes one attempt to send an event to its webhook, although `weed scaffold -config=notification`
# describes `max_retries` as the number of retries. With 10 retries and a backoff of 1 to 2 seconds, an endpoint that
# answers with a server error gets no second request in 20 seconds, while later events arrive. Seen on 2026-12-31:
#
#     attempts with status 503: 1
#     attempts with status 500: 1
#     attempts with status 200: 1
#
# So a failed request loses its event. Keep the endpoint available, and list the bucket after an outage.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/weed" --override-channels --channel conda-forge seaweedfs=4.18 >&2
python3 -m venv venv
venv/bin/pip install --quiet boto3==1.44.8
cat > webhook.py <<'PYTHON'
import http.server
import json
import os
import socket
import subprocess
import threading
import time

import boto3

requests = []


class Endpoint(http.server.BaseHTTPRequestHandler):
    """Answers with the status that is the object's key."""

    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        key = event["key"].rpartition("/")[2]
        requests.append(key)
        self.send_response_only(int(key))
        self.end_headers()


endpoint = http.server.HTTPServer(("127.0.0.1", 0), Endpoint)
threading.Thread(target=endpoint.serve_forever, daemon=True).start()
with open("notification.toml", "w") as settings:
    settings.write(f"""[notification.webhook]
enabled = true
endpoint = "http://127.0.0.1:{endpoint.server_port}/"
path_prefixes = ["/buckets/uploads/"]
workers = 1
max_retries = 10
backoff_seconds = 1
max_backoff_seconds = 2
""")
names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
sockets = [socket.create_server(("127.0.0.1", 0)) for _ in names]
ports = [one.getsockname()[1] for one in sockets]
for one in sockets:
    one.close()
command = ["weed/bin/weed", "server", "-s3", "-ip=127.0.0.1", "-dir=.", "-s3.port.iceberg=0"]
command += ["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]
command += [f"-{name}={port}" for name, port in zip(names, ports)]
os.environ.update(AWS_ACCESS_KEY_ID="any", AWS_SECRET_ACCESS_KEY="any", AWS_DEFAULT_REGION="us-east-1")
server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
try:
    s3 = boto3.client("s3", endpoint_url=f"http://127.0.0.1:{ports[0]}")
    for _ in range(60):
        try:
            s3.create_bucket(Bucket="uploads")
            break
        except Exception:
            time.sleep(1)
    keys = ["503", "500", "200"]
    for key in keys:
        s3.put_object(Bucket="uploads", Key=key, Body=b"x")
    time.sleep(20)
    for key in keys:
        print(f"attempts with status {key}:", requests.count(key))
finally:
    server.kill()
    server.wait()
PYTHON
cat > expected <<'TEXT'
attempts with status 503: 1
attempts with status 500: 1
attempts with status 200: 1
TEXT
venv/bin/python webhook.py | tee seen
diff expected seen
