#!/bin/sh
# In its default retry mode, `legacy`, boto3 1.44.8 does not retry a DynamoDB request after RequestTimeoutException
# (status 408) or LimitExceededException, even when configured for three attempts. In the `standard` and `adaptive`
# modes it makes all three. InternalServerError (500) is retried in every mode. Attempts made, as seen on 2026-12-21:
#
#     408 RequestTimeoutException: legacy 1, standard 3, adaptive 3
#     400 LimitExceededException: legacy 1, standard 3, adaptive 3
#     500 InternalServerError: legacy 3, standard 3, adaptive 3
#
# When implementing a DynamoDB server: return a status of 500 or above, or a throttling error, if clients should retry.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
python3 -m venv "$folder/venv"
"$folder/venv/bin/pip" install --quiet boto3==1.44.8 botocore==1.44.8
cat > "$folder/attempts.py" <<'PYTHON'
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError


class Refusing(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    refusal, attempts = None, 0

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        Refusing.attempts += 1
        status, kind = Refusing.refusal
        body = json.dumps({"__type": f"com.amazonaws.dynamodb.v20120810#{kind}", "message": "no"}).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/x-amz-json-1.0")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def attempts(mode):
    config = Config(retries={"mode": mode, "total_max_attempts": 3})
    client = boto3.client("dynamodb", endpoint_url=f"http://127.0.0.1:{server.server_port}", region_name="us-east-1",
                          aws_access_key_id="any", aws_secret_access_key="any", config=config)
    Refusing.attempts = 0
    try:
        client.list_tables()
    except ClientError:
        pass
    return Refusing.attempts


server = ThreadingHTTPServer(("127.0.0.1", 0), Refusing)
threading.Thread(target=server.serve_forever, daemon=True).start()
for refusal in (408, "RequestTimeoutException"), (400, "LimitExceededException"), (500, "InternalServerError"):
    Refusing.refusal = refusal
    print(*refusal, end=": ")
    print(", ".join(f"{mode} {attempts(mode)}" for mode in ("legacy", "standard", "adaptive")))
PYTHON
cat > "$folder/expected" <<'TEXT'
408 RequestTimeoutException: legacy 1, standard 3, adaptive 3
400 LimitExceededException: legacy 1, standard 3, adaptive 3
500 InternalServerError: legacy 3, standard 3, adaptive 3
TEXT
env -u AWS_RETRY_MODE -u AWS_MAX_ATTEMPTS "$folder/venv/bin/python" "$folder/attempts.py" | tee "$folder/seen"
diff "$folder/expected" "$folder/seen"
