"""Measures how long no write succeeds after the leader's process is killed or frozen, for Stator and for etcd.

A new write starts every few milliseconds on a surviving node, whether or not the earlier ones have ended. So the result
does not depend on a client's timeout, which matters for etcd: it drops a write that it has forwarded to a dead leader.

Stator loses the node that leads the catalog and some partitions, and each of its writes needs all partitions.
"""

import asyncio
import os
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

import aiohttp

from .. import generator, http_client, servers, signed
from ..run import BenchError, alternate
from ..small_tables import ITEMS
from .preparation import create_table

ROUNDS = 9
FAULTS = {"killed": signal.SIGKILL, "frozen": signal.SIGSTOP}
WRITE_INTERVAL_SECONDS = 0.02
OUTAGE_SECONDS_MAX = 20
TABLE = "orders"
PARTITIONS = 6
# The leaders of a new table are still moving to their nodes.
SETTLE_SECONDS = 1
PAUSE_SECONDS = 0.25
LOAD_SECONDS = 600
PAUSES_PER_BACKUP = 8


@contextmanager
def stator_cluster(run, build):
    """Yields the leader's process id, and functions that connect to another node and write through it."""
    with servers.stator(run, build, nodes=3, partitions=PARTITIONS) as stator:
        create_table(stator, TABLE)
        stator.wait_until(lambda: min(stator.leader_counts()) > 0, "a leader on every node")
        time.sleep(SETTLE_SECONDS)
        status = stator.cluster.nodes[0].status()
        address = next(node["client_address"] for node in status["nodes"] if node["id"] == status["catalog_leader"])
        leader = stator.ports.index(int(address.rpartition(":")[2]))
        connect = partial(signed.Connection, stator.user, "dynamodb", leader + random.choice([1, 2]))
        yield stator.pids[leader], connect, write_all_partitions


async def write_all_partitions(node):
    # A put that changes nothing would need no log entry.
    value = {"v": {"S": str(random.random())}}
    puts = [{"PutRequest": {"Item": {"pk": {"S": str(number)}} | value}} for number in range(25)]
    if (await node.call("BatchWriteItem", RequestItems={TABLE: puts}))["UnprocessedItems"]:
        raise BenchError("a partition refused its part of a batch")


@contextmanager
def etcd_cluster(run):
    async def leads(port):
        async with http_client.Connection(port) as member:
            status = await member.request_json("POST", "/v3/maintenance/status", {})
        return status["leader"] == status["header"]["member_id"]

    with servers.etcd(run, 3) as etcd:
        leader = [asyncio.run(leads(port)) for port in etcd.ports].index(True)
        connect = partial(http_client.Connection, etcd.ports[(leader + random.choice([1, 2])) % 3])
        yield etcd.pids[leader], connect, lambda node: node.request_json("POST", "/v3/kv/put", {"key": "a2V5"})


async def outage_ms(connect, write, inject):
    """Returns the time from the fault until a write succeeds that started after it."""
    writes, recovered = [], asyncio.get_running_loop().create_future()

    async def attempt(node, counts):
        try:
            await write(node)
        except (BenchError, aiohttp.ClientError):
            return
        if counts and not recovered.done():
            recovered.set_result(time.monotonic())

    async def keep_writing(node, seconds, counts):
        end = time.monotonic() + seconds
        while time.monotonic() < end and not recovered.done():
            writes.append(asyncio.create_task(attempt(node, counts)))
            await asyncio.sleep(WRITE_INTERVAL_SECONDS)

    async with connect() as node:
        await write(node)
        # The fault falls on a random point between two heartbeats.
        await keep_writing(node, 1 + random.random() / 4, counts=False)
        inject()
        injected_at = time.monotonic()
        await keep_writing(node, OUTAGE_SECONDS_MAX, counts=True)
        for task in writes:
            task.cancel()
    if not recovered.done():
        raise BenchError(f"no write succeeded within {OUTAGE_SECONDS_MAX} s of the fault")
    return (recovered.result() - injected_at) * 1e3


def failover(run):
    clusters = {build: partial(stator_cluster, run, build) for build in run.builds}
    clusters["etcd"] = partial(etcd_cluster, run)
    for number in range(run.rounds(ROUNDS)):
        for fault, signal_number in FAULTS.items():
            for name in alternate([*clusters], number):
                with clusters[name]() as (pid, connect, write):
                    outage = asyncio.run(outage_ms(connect, write, partial(os.kill, pid, signal_number)))
                run.record_values(name, fault, 1, outage_ms=outage)


def false_alarms(run):
    """Puts at the top rate, beside backups and short pauses of random nodes. No follower should campaign."""
    flags = ["--log-level", "info,stator_consensus::failover=debug"]
    with servers.stator(run, "stator", nodes=3, partitions=12, archive=True, flags=flags) as stator:
        generator.load(run, stator, ["put"], ITEMS)
        stator.wait_idle()
        client, stop = stator.cluster.client(), threading.Event()
        changes = partial(stator.metric, "stator_consensus_leader_changes_total")

        def pause():
            count = 0
            while not stop.wait(random.uniform(1, 3)):
                if count % PAUSES_PER_BACKUP == 0:
                    client.create_backup(TableName="stator-bench-items", BackupName=f"backup-{count}")
                pid, count = random.choice(stator.pids), count + 1
                os.kill(pid, signal.SIGSTOP)
                time.sleep(PAUSE_SECONDS)
                os.kill(pid, signal.SIGCONT)
            return count

        with ThreadPoolExecutor() as pool:
            before, pauses = changes(), pool.submit(pause)
            try:
                (sample,) = generator.measure_with_failures(run, stator, "put", ITEMS, run.seconds(LOAD_SECONDS))
            finally:
                stop.set()
        campaigns = sum(log.read_text().count("silent; campaigning") for log in stator.folder.glob("*.log"))
        run.record(sample | {"pauses": pauses.result(), "campaigns": campaigns, "leader_changes": changes() - before})
