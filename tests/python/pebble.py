"""Self-signed certificates, and Pebble: Let's Encrypt's ACME server for tests, from Debian's package."""

import contextlib
import json
import shutil
import socket
import socketserver
import struct
import subprocess
import threading
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from cluster import free_ports, wait_until


def self_signed(*names, key=None, days=30):
    """Returns the parameters of ImportCertificate for a certificate that expires in `days`."""
    key, end = key or ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC) + timedelta(days)
    subject = x509.Name.from_rfc4514_string(f"CN={names[0]}")
    serial = x509.random_serial_number()
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), serial, end - timedelta(90), end)
    builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, names)), critical=False)
    return {
        "Certificate": builder.sign(key, SHA256()).public_bytes(Encoding.PEM),
        "PrivateKey": key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()),
    }


class Resolver(socketserver.DatagramRequestHandler):
    """Answers each DNS query for an A record with 127.0.0.1 while the server `has_records` (RFC 1035, section 4.1)."""

    def handle(self):
        query = self.packet[12 : self.packet.index(0, 12) + 5]
        answers = int(self.server.has_records and query[-4:-2] == b"\0\1")
        header = self.packet[:2] + struct.pack("!5H", 0x8180, 1, answers, 0, 0)
        record = struct.pack("!3HIH4B", 0xC00C, 1, 1, 0, 4, 127, 0, 0, 1)
        self.wfile.write(header + query + record * answers)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def pebble(folder, challenge_port, lifetime_seconds):
    """Runs an authority that resolves every name to 127.0.0.1, and fetches challenges from `challenge_port`.

    Yields the `flags` for a node, the authority's `log`, and its `dns` server.
    """
    assert shutil.which("pebble"), "pebble is missing: run `setup/tools full`"
    (port,) = free_ports(1)
    for name, pem in self_signed("localhost").items():
        (folder / f"{name}.pem").write_bytes(pem)
    settings = {
        "listenAddress": f"127.0.0.1:{port}",
        "certificate": "Certificate.pem",
        "privateKey": "PrivateKey.pem",
        "httpPort": challenge_port,
        "certificateValidityPeriod": lifetime_seconds,
    }
    (folder / "pebble.json").write_text(json.dumps({"pebble": settings}))
    # By default Pebble sleeps, rejects nonces and skips validations at random.
    variables = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"}
    with contextlib.ExitStack() as stack:
        log = stack.enter_context((folder / "pebble.log").open("w"))
        dns = stack.enter_context(socketserver.UDPServer(("127.0.0.1", 0), Resolver))
        dns.has_records = True
        threading.Thread(target=dns.serve_forever, daemon=True).start()
        stack.callback(dns.shutdown)
        command = [shutil.which("pebble"), "-config=pebble.json", f"-dnsserver=127.0.0.1:{dns.server_address[1]}"]
        process = stack.enter_context(subprocess.Popen(command, cwd=folder, env=variables, stdout=log, stderr=log))
        stack.callback(process.kill)
        wait_until(lambda: is_listening(port), description="the start of Pebble")
        flags = ["--acme-directory", f"https://localhost:{port}/dir", "--acme-ca-file", str(folder / "Certificate.pem")]
        yield SimpleNamespace(flags=flags, log=folder / "pebble.log", dns=dns)
