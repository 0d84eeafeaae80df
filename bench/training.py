"""The workload from which `make release PGO=yes` records its profile: common requests, on one node and on three."""

from contextlib import contextmanager

from . import cache, generator, servers
from .measuring import log
from .run import BenchError, Run

ITEMS = 10_000
# A workload is repeated for the next duration if it completes too few operations, as on a busy machine.
SECONDS = [2, 8, 32]
OPERATIONS_MIN = 200
WORKLOADS = "put get strong-get ycsb-a query scan batch-write batch-get transact transact-single-partition".split()
# These take the branches of a write that the others skip, which the compiler would otherwise treat as rare.
WRITES_WITH_EFFECTS = ["put-indexed", "put-streamed"]
CACHE_HITS = 50_000


@contextmanager
def recording(run, profiles, **cluster):
    """Yields a cluster whose nodes write their profiles to the folder `profiles` when the context ends."""
    wrapper = ["env", f"LLVM_PROFILE_FILE={profiles}/%p.profraw"]
    with servers.stator(run, "stator", wrapper=wrapper, **cluster) as stator:
        yield stator
        # A process writes its profile only if it exits normally.
        for node in stator.cluster.nodes:
            node.stop()


def run_workload(run, stator, workload):
    for seconds in SECONDS:
        try:
            (sample,) = generator.measure(run, stator, [workload], ITEMS, seconds, warmup=0)
        except BenchError as error:
            log(f"  {error}")
            continue
        log(f"  {workload}: {sample['operations']:,} operations")
        if sample["operations"] >= OPERATIONS_MIN:
            return
    raise BenchError(f"The training completed too few operations of `{workload}`. Build on a less busy machine.")


def run_workloads(run, stator, workloads):
    generator.load(run, stator, workloads, ITEMS)
    for workload in workloads:
        run_workload(run, stator, workload)


def read_from_cache(stator):
    with cache.dax_reader(stator, cache.keys(ITEMS)) as read:
        for _ in range(CACHE_HITS):
            read()
    log(f"  cache hits: {CACHE_HITS:,} operations")


def train(binary, profiles):
    """Runs an instrumented binary. Only the nodes are recorded, so that the load generator favours no database."""
    run = Run(binary, None, 1)
    log("training on one node")
    with recording(run, profiles, accelerator=True) as stator:
        run_workloads(run, stator, WORKLOADS)
        read_from_cache(stator)
    log("training on three nodes")
    with recording(run, profiles, nodes=3, partitions=4) as stator:
        run_workloads(run, stator, WORKLOADS + WRITES_WITH_EFFECTS)
