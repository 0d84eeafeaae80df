"""The cost of one anti-entropy pass over two equal regions, under writes, compared with a full Scan.

    bench/scripts/run verified_items --items 1000000

Targets: the pass reports no difference, costs each region at most 1.5 times the CPU time of a full Scan, and sends at
most 1 % of the table's bytes. The exit status is 1 if one is missed.

During the passes, both regions overwrite random items at a fixed rate. The CPU time of these writes is measured alone
and subtracted. The Scans run without writes. The bytes under writes are those that the pass counts itself, because
replication uses the same link. A last pass without writes shows the bytes on the link, with TLS and framing.
"""

import json
import random
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import cluster as clusters
import two_regions
from batches import write_batch
from two_regions import TABLE

from ..measuring import cpu_seconds, read_arguments, log

ITEM_BYTES = 1_000
BATCH = 25
LOADERS = 4
CPU_RATIO_MAX = 1.5
BYTES_SHARE_MAX = 0.01


def item(number):
    # Random, so that compression does not make the storage look faster.
    payload = random.randbytes((ITEM_BYTES - 32) // 2).hex()
    return {"writer": {"S": f"{number:010}"}, "number": {"N": "0"}, "payload": {"S": payload}}


def load(region, count):
    client = region.cluster.client(attempts_max=10)

    def write(first):
        numbers = range(first, min(first + BATCH, count))
        write_batch(client, TABLE, [{"PutRequest": {"Item": item(number)}} for number in numbers])

    with ThreadPoolExecutor(LOADERS) as pool:
        list(pool.map(write, range(0, count, BATCH)))


def overwrite(region, arguments, stop):
    client, due = region.cluster.client(attempts_max=10), time.monotonic()
    while not stop.wait(max(0, due - time.monotonic())):
        client.put_item(TableName=TABLE, Item=item(random.randrange(arguments.items)))
        due += 1 / arguments.rate


def drop_items(response_dict, **_):
    """Removes the items from a response, because boto3 would need a minute per Scan to parse them."""
    page = json.loads(response_dict["body"])
    response_dict["body"] = json.dumps(page | {"Items": []}).encode()


def scan_seconds(region):
    """The region's CPU seconds for a full Scan."""
    client = region.cluster.client(attempts_max=10)
    client.meta.events.register("before-parse.dynamodb.Scan", drop_items)
    pages = client.get_paginator("scan").paginate(TableName=TABLE)
    _, _, (used,) = measured([region], lambda: sum(page["Count"] for page in pages))
    return used


def verify(region):
    words = ["regions", "verify", TABLE, "--json", "--timeout", "1h", "--data", str(region.node.data)]
    done = subprocess.run([clusters.binary(), *words], stdout=subprocess.PIPE, text=True)
    assert done.stdout, "the pass did not complete"
    return json.loads(done.stdout)


def measured(regions, work):
    """The result of the work, its seconds, and the CPU seconds of each region."""
    started_at, before = time.monotonic(), [cpu_seconds(region.node.process.pid) for region in regions]
    result = work()
    used = [cpu_seconds(region.node.process.pid) - then for region, then in zip(regions, before, strict=True)]
    return result, time.monotonic() - started_at, used


def one_round(regions, arguments):
    """The report of a pass, and each region's CPU seconds for it."""
    _, baseline_seconds, of_writes = measured(regions, lambda: time.sleep(arguments.baseline_seconds))
    report, seconds, used = measured(regions, lambda: verify(regions[0]))
    log(f"{report['result']}: {report['compared']:,} items compared in {seconds:.1f} s")
    return report, [cpu - writes * seconds / baseline_seconds for cpu, writes in zip(used, of_writes, strict=True)]


def rounds_under_writes(regions, arguments):
    stop = threading.Event()
    with ThreadPoolExecutor(len(regions)) as pool:
        writers = [pool.submit(overwrite, region, arguments, stop) for region in regions]
        try:
            rounds = [one_round(regions, arguments) for _ in range(arguments.rounds)]
        finally:
            stop.set()
        for writer in writers:
            writer.result()
    return rounds


def main():
    arguments = read_arguments(
        __doc__,
        items=(1_000_000, "items of 1 KB"),
        rate=(100, "writes per second in each region"),
        baseline_seconds=(20, "duration of the measurement of writes alone"),
    )
    with tempfile.TemporaryDirectory() as folder, two_regions.linked(Path(folder)) as regions:
        two_regions.make_table(*regions)
        load(regions[0], arguments.items)
        # `verify` waits until the second region has all items.
        log(f"loaded; a first pass compared {verify(regions[0])['compared']:,} items")
        rounds = rounds_under_writes(regions, arguments)
        scans = [[scan_seconds(region) for region in regions] for _ in range(arguments.rounds)]
        verify(regions[0])
        before = sum(region.proxy.bytes_passed for region in regions)
        verify(regions[0])
        on_link = sum(region.proxy.bytes_passed for region in regions) - before

    is_met = all(report["result"] == "equal" for report, _ in rounds)
    for at, region in enumerate(regions):
        of_pass = statistics.median(used[at] for _, used in rounds)
        of_scan = statistics.median(used[at] for used in scans)
        log(f"{region.name}: the pass took {of_pass:.2f} CPU seconds, a Scan {of_scan:.2f}")
        is_met &= of_pass <= CPU_RATIO_MAX * of_scan
    exchanged = max(report["exchanged_bytes"] for report, _ in rounds)
    for name, count in (("under writes, at most", exchanged), ("on the link, without writes", on_link)):
        share = count / (arguments.items * ITEM_BYTES)
        log(f"{name}: {count:,} bytes, {share:.3%} of the table")
        is_met &= share <= BYTES_SHARE_MAX
    log("all targets are met" if is_met else "a target is missed")
    return 0 if is_met else 1


if __name__ == "__main__":
    sys.exit(main())
