"""Unauthenticated connections do not affect clients that have an access key."""

import contextlib
import socket

HEAD = (
    "POST /2015-03-31/functions HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 60000000\r\n"
    "Authorization: AWS4-HMAC-SHA256 Credential=nobody/20260101/us-east-1/lambda/aws4_request, SignedHeaders=host, "
    "Signature=0\r\nX-Amz-Date: 20260101T000000Z\r\n\r\n"
)
IDLE_CONNECTIONS = 1_200


def test_unauthenticated_idle_connections_and_uploads_do_not_block_clients(three_nodes):
    node = three_nodes.nodes[0]
    client = three_nodes.client()
    client.list_tables()
    with contextlib.ExitStack() as stack:

        def connect():
            return stack.enter_context(socket.create_connection(("127.0.0.1", node.port), timeout=10))

        uploads = [connect() for _ in range(8)]
        for upload in uploads:
            upload.sendall(HEAD.encode())
        # The request is rejected from its headers alone, before any of the body is sent.
        assert uploads[0].recv(12) == b"HTTP/1.1 403"
        for _ in range(IDLE_CONNECTIONS):
            connect()
        client.list_tables()
        three_nodes.client().list_tables()
        assert 'stator_gateway_evicted_connections_total{limit="connections"}' in node.metrics()
