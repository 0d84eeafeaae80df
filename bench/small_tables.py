"""The sections whose tables fit in memory."""

from contextlib import ExitStack, contextmanager
from functools import partial

from . import generator, mongodb, servers
from .measuring import log
from .run import BenchError, alternate

# Not scaled, because transactions would conflict in a smaller table.
ITEMS = 10_000
# etcd slows down as its history grows, so every database is restarted on an empty directory after ROUNDS turns.
CLUSTERS = 2
ROUNDS = 2
TURN_SECONDS = 2
PARTITIONS = 12
STARTS_MAX = 8
# Turns of one second for each build. Single turns differ by 30%, and builds by as little as 5%.
SHORT_ROUNDS = 15
YCSB = [f"ycsb-{letter}" for letter in "abcdef"]
# The loads of the latency plot, as shares of Stator's highest rate.
LOAD_SHARES = [0.05, 0.1, 0.2, 0.3, 0.5, 0.7, 0.9]


def is_even(leaders):
    """Stator also counts the catalog's leader, so it leaves 3, 4 and 5 leaders as they are. That is close enough, but
    0, 1 and 2 is not: a transaction would then need fewer nodes.
    """
    return max(leaders) - min(leaders) <= (2 if min(leaders) >= 3 else 1)


@contextmanager
def loaded(run, build, workloads, *, with_etcd=False, nodes=3, partitions=PARTITIONS):
    """Starts and loads a cluster. Yields a function that measures workloads on it, and etcd if it was requested.

    A cluster whose leaders are uneven is replaced, which is faster than waiting for the balancer. The last
    cluster of a baseline is measured in any case, and the report says so, because older builds rarely start even.
    """
    for start in range(1, STARTS_MAX + 1):
        with ExitStack() as stack:
            stator = stack.enter_context(servers.stator(run, build, nodes=nodes, partitions=partitions))
            etcd = stack.enter_context(servers.etcd(run, nodes)) if with_etcd else None
            generator.load(run, stator, workloads, ITEMS, etcd)
            leaders = stator.leader_counts()
            is_accepted = is_even(leaders)
            if not is_accepted and build == "baseline" and start == STARTS_MAX:
                run.is_baseline_uneven = is_accepted = True
            if is_accepted:
                turn = {"items": ITEMS, "seconds": run.seconds(TURN_SECONDS), "rounds": ROUNDS}
                yield partial(generator.measure, run, stator, **turn), etcd
                return
            log(f"  the nodes of {build} lead {leaders} partitions, so the cluster is replaced")
    raise BenchError(f"the leaders of {build} were uneven in {STARTS_MAX} new clusters. Is the machine idle?")


def compare(run, workloads, variants=(), more_turns=(), **cluster):
    """Measures each build, and etcd. `variants` maps a name to more options for the load generator."""

    def turn(build):
        with loaded(run, build, workloads, with_etcd=build == "stator", **cluster) as (measure, etcd):
            for sample in measure(workloads, etcd=etcd):
                run.record(sample)
            for name in variants if build == "stator" else ():
                for sample in measure(workloads, options=variants[name]):
                    run.record(sample | {"database": name})

    for number in range(CLUSTERS):
        for take_turn in alternate([*(partial(turn, build) for build in run.builds), *more_turns], number):
            take_turn()


def cluster(run):
    if not run.can_route:
        log("  skipping the routing client, because this build's `stator bench` has no --route-by-partition")
    compare(run, ["put", "strong-get"], {"routed": ["--route-by-partition"]} if run.can_route else {})


def transactions(run):
    # A transaction writes to three tables, so it spans exactly three partitions.
    compare(run, ["transact"], {"tokens": ["--request-tokens"]}, partitions=1)


def ycsb(run):
    mongodb.program()

    def mongodb_turn():
        with mongodb.mongodb(run) as server:
            server.load(YCSB, ITEMS)
            for workload in YCSB * ROUNDS:
                run.record(server.measure(workload, run.seconds(TURN_SECONDS)))

    compare(run, YCSB, more_turns=[mongodb_turn], nodes=1, partitions=1)


def partitions(run):
    workloads = ["put", "strong-get"]
    turns = [(build, count) for count in (1, 4, PARTITIONS, 48) for build in run.builds]
    for number in range(CLUSTERS):
        for build, count in alternate(turns, number):
            with loaded(run, build, workloads, partitions=count) as (measure, _):
                for sample in measure(workloads):
                    run.record(sample, partitions=count)


def latency(run):
    workloads = ["strong-get", "put"]
    with loaded(run, "stator", workloads) as (measure, _):
        highest = {sample["workload"]: sample["per_second"] for sample in measure(workloads)}
    for share in LOAD_SHARES:
        with loaded(run, "stator", workloads, with_etcd=True) as (measure, etcd):
            for workload in workloads:
                rate = max(round(highest[workload] * share), 100)
                for sample in measure([workload], etcd=etcd, options=["--rate", str(rate)]):
                    run.record(sample, rate=rate)


def compare_builds(run, phases, items, *, from_files=False, prepare=lambda stator: None, **node):
    """Measures one node of each build in short turns, because the speed of a shared machine changes within seconds.

    All rounds of a phase, which is a list of workloads, end before the next phase begins.
    """
    with ExitStack() as stack:
        builds = [stack.enter_context(servers.stator(run, build, **node)) for build in run.builds]
        for stator in builds:
            prepare(stator)
            generator.load(run, stator, [workload for phase in phases for workload in phase], items)
            if from_files:
                stator.restart()
                stator.wait_idle(seconds=1)
        for workloads in phases:
            for number in range(SHORT_ROUNDS):
                for stator in alternate(builds, number):
                    for sample in generator.measure(run, stator, workloads, items, run.seconds(1)):
                        run.record(sample)


def node(run):
    # Puts come last, because the item versions that they leave would slow down the reads.
    compare_builds(run, [["get", "query", "scan"], ["put"]], ITEMS)


def item_cost(run):
    # Two processes of one build differ too, so a difference of 3% needs several pairs.
    for _ in range(run.rounds(3)):
        compare_builds(run, [["get"], ["put"]], ITEMS)


def ranges(run):
    # Each of the two tables is larger than the block cache. A baseline may give more of the same memory to its cache.
    compare_builds(run, [["query", "scan"]], run.items(200_000), from_files=True, memory_mib=512)
