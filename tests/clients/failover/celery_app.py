"""A Celery application whose broker is SQS.

With `produce`, it sends numbered tasks and prints the acknowledged ones. With `work`, it prints those that it runs.
"""

import itertools
import os
import sys
import time

from celery import Celery

app = Celery("failover", broker="sqs://")
app.conf.broker_transport_options = {
    # The tasks of a receive whose response was lost stay hidden for this long. Celery's default is 30 minutes.
    "visibility_timeout": 10,
    # The worker is always inside a receive, so that a kill interrupts one.
    "polling_interval": 0,
    "client-config": {"connect_timeout": 2, "retries": {"mode": "standard", "total_max_attempts": 10}},
}


@app.task(name="record")
def record(number):
    # The worker redirects `sys.stdout` to its log.
    os.write(1, f"{number}\n".encode())


def produce():
    for number in itertools.count():
        record.delay(number)
        print(number, flush=True)
        time.sleep(0.1)


if __name__ == "__main__":
    if sys.argv[1] == "produce":
        produce()
    else:
        # The event loop stops after one failed receive: docs/services/queues.md#celery.
        app.Worker(use_eventloop=False, concurrency=2, quiet=True).start()
