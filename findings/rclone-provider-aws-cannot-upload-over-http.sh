#!/bin/sh
# rclone 1.73.3 with the S3 provider `AWS` cannot upload a small file to an endpoint without TLS. Its SDK then has to hash
# the body, which it cannot read twice, and fails before it sends the request. The provider `Other` works. Seen on
# 2027-01-09:
#
#     AWS: failed to compute payload hash: failed to seek body to start, request stream is not seekable
#     Other: uploaded
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --quiet --yes --prefix "$folder/rclone" --override-channels --channel conda-forge rclone=1.73.3 >&2
echo hello > file
python3 - <<'PYTHON'
import http.server
import re
import subprocess
import threading


class Store(http.server.BaseHTTPRequestHandler):
    def do_PUT(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Store)
threading.Thread(target=server.serve_forever, daemon=True).start()
for provider in "AWS", "Other":
    command = "rclone/bin/rclone copyto file :s3:bucket/file --retries=1 --no-check-dest --s3-no-check-bucket".split()
    command += ["--s3-no-head", "--s3-access-key-id=a", "--s3-secret-access-key=b", f"--s3-provider={provider}"]
    command += [f"--s3-endpoint=http://127.0.0.1:{server.server_port}"]
    done = subprocess.run(command, env={"HOME": "."}, capture_output=True, text=True)
    print(f"{provider}:", re.search("(?<=PutObject, ).*", done.stderr)[0] if done.returncode else "uploaded")
PYTHON
