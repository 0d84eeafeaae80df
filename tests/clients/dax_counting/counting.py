"""Increments a counter through DAX in four threads until stdin closes, then prints each call's outcome as JSON."""

import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import amazondax

REQUEST = {
    "TableName": os.environ["TABLE"],
    "Key": {"id": {"S": os.environ["COUNTER"]}},
    "UpdateExpression": "ADD n :one",
    "ExpressionAttributeValues": {":one": {"N": "1"}},
}
# The client has closed the chosen node before sending the request, which no server can prevent. See
# findings/dax-client-of-python-fails-a-call-when-its-node-leaves.sh. The tests' counts show that nothing was sent.
CLOSED_BY_CLIENT = repr(AttributeError("'NoneType' object has no attribute 'get'"))
calls = []
ended = False


def count(_):
    while not ended:
        began, error = time.time(), None
        try:
            client.update_item(**REQUEST)
        except Exception as refusal:
            if repr(refusal) == CLOSED_BY_CLIENT:
                continue
            error = repr(refusal)
            time.sleep(0.02)
        calls.append({"began": began, "ended": time.time(), "error": error})


with (
    amazondax.AmazonDaxClient(endpoints=os.environ["ENDPOINTS"].split(",")) as client,
    ThreadPoolExecutor(4) as threads,
):
    running = threads.map(count, range(4))
    sys.stdin.read()
    ended = True
    list(running)
print(json.dumps(calls))
