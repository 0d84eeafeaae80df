"""An OpenID Connect issuer on a local HTTPS port, with a private CA."""

import base64
import datetime
import http.server
import ipaddress
import json
import ssl
import threading
import time

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils

AUDIENCE = "sts.amazonaws.com"
SUBJECT = "system:serviceaccount:shop:orders"


def encode(data):
    """Encodes bytes, or any other value as JSON, in base64url."""
    return base64.urlsafe_b64encode(data if isinstance(data, bytes) else json.dumps(data).encode()).decode().rstrip("=")


class Key:
    """A signing key. `kind` is `RSA`, `P-256` or `P-384`."""

    def __init__(self, name, kind):
        self.name, self.kind = name, kind
        if kind == "RSA":
            self.private, self.bytes = rsa.generate_private_key(65537, 2048), 256
        else:
            curve = ec.SECP256R1() if kind == "P-256" else ec.SECP384R1()
            self.private, self.bytes = (ec.generate_private_key(curve), curve.key_size // 8)

    def number(self, value):
        return value.to_bytes(self.bytes, "big")

    def jwk(self):
        public = self.private.public_key().public_numbers()
        if self.kind == "RSA":
            return {"kid": self.name, "kty": "RSA", "n": encode(self.number(public.n)), "e": "AQAB"}
        x, y = encode(self.number(public.x)), encode(self.number(public.y))
        return {"kid": self.name, "kty": "EC", "crv": self.kind, "x": x, "y": y}

    def sign(self, algorithm, claims):
        signed = f"{encode({'alg': algorithm, 'kid': self.name})}.{encode(claims)}"
        digest = getattr(hashes, f"SHA{algorithm[2:]}")()
        if self.kind == "RSA":
            signature = self.private.sign(signed.encode(), padding.PKCS1v15(), digest)
        else:
            numbers = utils.decode_dss_signature(self.private.sign(signed.encode(), ec.ECDSA(digest)))
            signature = b"".join(map(self.number, numbers))
        return f"{signed}.{encode(signature)}"


def write_certificates(folder):
    """Writes a CA, and a certificate with its key for 127.0.0.1. Returns the two paths."""
    ca_key, key, now = (
        Key("", "P-256").private,
        Key("", "P-256").private,
        datetime.datetime.now(datetime.timezone.utc),
    )

    def certificate(subject, public_key, extension):
        builder = x509.CertificateBuilder(
            issuer_name=x509.Name.from_rfc4514_string("CN=test CA"),
            subject_name=x509.Name.from_rfc4514_string(f"CN={subject}"),
            public_key=public_key,
            serial_number=x509.random_serial_number(),
            not_valid_before=now - datetime.timedelta(days=1),
            not_valid_after=now + datetime.timedelta(days=1),
        )
        signed = builder.add_extension(extension, critical=True).sign(ca_key, hashes.SHA256())
        return signed.public_bytes(serialization.Encoding.PEM)

    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    form = (serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (folder / "ca.pem").write_bytes(certificate("test CA", ca_key.public_key(), x509.BasicConstraints(True, None)))
    (folder / "server.pem").write_bytes(certificate("issuer", key.public_key(), names) + key.private_bytes(*form))
    return folder / "ca.pem", folder / "server.pem"


class Server:
    """Serves any number of issuers, each under its own path."""

    def __init__(self, folder):
        self.ca_file, certificate = write_certificates(folder)
        # The JSON documents by path, and the requested paths.
        self.documents, self.requests = documents, requests = {}, []

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                requests.append(self.path)
                body = json.dumps(documents.get(self.path)).encode()
                self.send_response(200 if self.path in documents else 404)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate)
        self.http = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.http.socket = context.wrap_socket(self.http.socket, server_side=True)
        threading.Thread(target=self.http.serve_forever, daemon=True).start()

    def close(self):
        self.http.shutdown()
        self.http.server_close()


class Issuer:
    """An issuer on `server`. `name` is its URL without the scheme, with which its condition keys start."""

    def __init__(self, server, path, *keys):
        self.server, self.path, self.name = (server, f"/{path}", f"127.0.0.1:{server.http.server_port}/{path}")
        self.url = f"https://{self.name}"
        self.discovery = {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}
        server.documents[f"{self.path}/.well-known/openid-configuration"] = self.discovery
        self.publish(*keys)

    def publish(self, *keys):
        self.key = keys[0]
        self.server.documents[f"{self.path}/keys"] = {"keys": [key.jwk() for key in keys]}

    def requests(self):
        return [path for path in self.server.requests if path.startswith(f"{self.path}/")]

    def token(self, key=None, algorithm="ES256", **claims):
        """Returns a token like that of a Kubernetes service account. A claim that is `None` is left out."""
        now = int(time.time())
        claims = {"iss": self.url, "sub": SUBJECT, "aud": [AUDIENCE], "iat": now, "exp": now + 600} | claims
        return (key or self.key).sign(algorithm, {name: value for name, value in claims.items() if value is not None})
