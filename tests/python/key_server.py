"""A fake key server for tests, with the encrypt and decrypt calls of Vault's transit engine and of AWS KMS."""

import base64
import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

TOKEN = "test-vault-token"
CREDENTIALS = Credentials("AKIATESTKMS000000001", "test-kms-secret", "test-session-token")


class KeyServer(ThreadingHTTPServer):
    """A ciphertext is a random handle for the stored plaintext."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        # Maps each ciphertext to the name and version of its key, and to its plaintext in base64.
        self.stored = {}
        self.version = self.version_min = 1
        self.is_available = True
        self.refused_calls = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @property
    def variables(self):
        """The environment variables with which a node reaches this server."""
        url = f"http://127.0.0.1:{self.server_port}"
        return {
            "VAULT_ADDR": url,
            "VAULT_TOKEN": TOKEN,
            "AWS_ENDPOINT_URL_KMS": url,
            "AWS_REGION": "eu-west-1",
            "AWS_ACCESS_KEY_ID": CREDENTIALS.access_key,
            "AWS_SECRET_ACCESS_KEY": CREDENTIALS.secret_key,
            "AWS_SESSION_TOKEN": CREDENTIALS.token,
        }

    def encrypt(self, name, plaintext, prefix=""):
        ciphertext = prefix + base64.b64encode(os.urandom(48)).decode()
        self.stored[ciphertext] = (name, self.version, plaintext)
        return ciphertext

    def decrypt(self, name, ciphertext):
        """Returns None if the ciphertext belongs to another key or to a retired version."""
        owner, version, plaintext = self.stored.get(ciphertext, (None, 0, None))
        return plaintext if owner == name and version >= self.version_min else None

    def close(self):
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if not self.server.is_available:
            self.server.refused_calls += 1
            status, reply = 503, {"errors": ["Vault is sealed"]}
        elif self.path.startswith("/v1/transit/"):
            status, reply = self.vault(json.loads(body))
        else:
            status, reply = self.kms(body)
        content = json.dumps(reply).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def vault(self, request):
        if self.headers["X-Vault-Token"] != TOKEN:
            return 403, {"errors": ["permission denied"]}
        action, name = self.path.split("/")[-2:]
        if action == "encrypt":
            prefix = f"vault:v{self.server.version}:"
            return 200, {"data": {"ciphertext": self.server.encrypt(name, request["plaintext"], prefix)}}
        if plaintext := self.server.decrypt(name, request["ciphertext"]):
            return 200, {"data": {"plaintext": plaintext}}
        return 400, {"errors": ["cipher: message authentication failed"]}

    def kms(self, body):
        if not self.has_valid_signature(body):
            return 400, {"__type": "InvalidSignatureException"}
        request = json.loads(body)
        if self.headers["X-Amz-Target"] == "TrentService.Encrypt":
            return 200, {"CiphertextBlob": self.server.encrypt(request["KeyId"], request["Plaintext"])}
        if plaintext := self.server.decrypt(request["KeyId"], request["CiphertextBlob"]):
            return 200, {"Plaintext": plaintext}
        return 400, {"__type": "IncorrectKeyException"}

    def has_valid_signature(self, body):
        """Checks the signature with botocore's signer."""
        names = ["Host", "Content-Type", "X-Amz-Target", "X-Amz-Date", "X-Amz-Security-Token"]
        headers = {name: self.headers.get(name, "") for name in names}
        request = AWSRequest("POST", f"http://{headers['Host']}/", data=body, headers=headers)
        request.context["timestamp"] = headers["X-Amz-Date"]
        signer = SigV4Auth(CREDENTIALS, "kms", "eu-west-1")
        signature = signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)
        return self.headers.get("Authorization", "").endswith(f"Signature={signature}")

    def log_message(self, *_):
        pass
