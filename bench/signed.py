"""Calls Stator's JSON APIs with aiohttp and botocore's signer. boto3 would need a thread for each request in flight."""

import json
from functools import partial

import web
from botocore.exceptions import ClientError
from iam import allow, create_user

from . import http_client
from .run import BenchError

POLICY = allow(["sqs:*", "kinesis:*", "scheduler:*", "iam:PassRole"])
# The content type of each service, and the prefix of its operations.
PROTOCOLS = {
    "sqs": ("application/x-amz-json-1.0", "AmazonSQS."),
    "kinesis": ("application/x-amz-json-1.1", "Kinesis_20131202."),
    "scheduler": ("application/json", None),
    "dynamodb": ("application/x-amz-json-1.0", "DynamoDB_20120810."),
    "lambda": ("application/json", None),
    "states": ("application/x-amz-json-1.0", "AWSStepFunctions."),
}


def create_event_user(stator):
    """Returns an IAM user who may use the event services, once every node knows it."""
    user = create_user(stator.cluster, POLICY)
    for node in range(len(stator.ports)):
        client = user.client("sqs", node)
        stator.wait_until(lambda: _is_authorized(client), "the new user on every node")
    return user


def _is_authorized(client):
    try:
        return client.list_queues()
    except ClientError:
        return False


class Connection(http_client.Connection):
    """A connection to one node. The lanes are spread evenly over the nodes."""

    def __init__(self, user, service, lane=0):
        super().__init__(user.cluster.nodes[lane % len(user.cluster.nodes)].port)
        self._user, self._service = user, service

    async def call(self, operation, **parameters):
        """Encodes and signs a request, and returns the parsed reply. The failure of any of its entries is an error.

        For Scheduler and Lambda, `operation` is the request's path.
        """
        content_type, prefix = PROTOCOLS[self._service]
        path, data = "/" if prefix else operation, json.dumps(parameters).encode()
        headers = {"Content-Type": content_type} | ({"X-Amz-Target": prefix + operation} if prefix else {})
        headers = web.sign(self._user, self.url + path, "POST", headers, data, self._user.cluster.region, self._service)
        reply_headers, body = await self.request("POST", path, headers=headers, data=data)
        if "X-Amz-Function-Error" in reply_headers:
            raise BenchError(f"a function failed: {body[:500]}")
        reply = json.loads(body) or {}
        if reply.get("Failed") or reply.get("FailedRecordCount"):
            raise BenchError(f"{self._service} refused a part of a batch: {body[:500]}")
        return reply


def in_lanes(user, service, lane):
    """Like `http_client.in_lanes`, with connections that sign as `user`."""
    return http_client.in_lanes(partial(Connection, user, service), lane)
