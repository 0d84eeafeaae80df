"""Encodes requests in the DAX protocol, without a client library."""

import datetime
import hashlib
import hmac

import cluster as clusters

TABLE = "hits"


def head(major, number):
    """Encodes the head of a CBOR item."""
    for extra, size in ((24, 1), (25, 2), (26, 4)):
        if number < 24:
            return bytes([major << 5 | number])
        if number < 1 << 8 * size:
            return bytes([major << 5 | extra]) + number.to_bytes(size, "big")
    raise ValueError(number)


def text(content):
    return head(3, len(content)) + content.encode()


def method(number):
    return b"\x01" + (head(0, number) if number >= 0 else head(1, -1 - number))


def handshake(access_key, secret):
    """Returns the first bytes that a DAX client sends: the handshake and the authentication request."""
    now = datetime.datetime.now(datetime.timezone.utc).strftime("%Y%m%dT%H%M%SZ")
    scope = f"{now[:8]}/{clusters.REGION}/dax/aws4_request"
    empty = hashlib.sha256(b"").hexdigest()
    canonical_request = f"POST\n/\n\nhost:dax.amazonaws.com\nx-amz-date:{now}\n\nhost;x-amz-date\n{empty}"
    signed = f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical_request.encode()).hexdigest()}".encode()
    key = b"AWS4" + secret.encode()
    for part in scope.split("/"):
        key = hmac.new(key, part.encode(), hashlib.sha256).digest()
    signature = hmac.new(key, signed, hashlib.sha256).hexdigest()
    hello = text("J7yne5G") + b"\x00" + b"\x50" + bytes(16) + b"\xa1" + text("UserAgent") + text("measuring") + b"\x00"
    identity = text(access_key) + text(signature) + head(2, len(signed)) + signed + b"\xf6\xf6"
    return hello + method(1489122155) + identity


def dax_get(key):
    key = key.encode()
    return method(263244906) + head(2, len(TABLE)) + TABLE.encode() + head(2, len(key)) + key + b"\xf6"


def create_table(client, table):
    """Creates a table with the key that `dax_get` encodes."""
    client.create_table(
        TableName=table,
        KeySchema=[{"AttributeName": "k", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "k", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    client.get_waiter("table_exists").wait(TableName=table, WaiterConfig={"Delay": 1, "MaxAttempts": 30})
