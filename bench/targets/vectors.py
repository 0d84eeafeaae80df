"""Measures the CPU time and the recall of SearchVectors on one node, beside FAISS's HNSW in this process."""

import asyncio
import subprocess
import time
from contextlib import ExitStack

import numpy

from .. import servers, signed
from ..run import ROOT, alternate, data_folder, output_of
from .preparation import create_table

TABLE, INDEX = "embeddings", "near"
DIMENSIONS = 256
# Like embeddings, the vectors lie near a space of few dimensions.
INTRINSIC_DIMENSIONS = 24
NOISE = 0.1
NEAREST = 10
QUERIES = 100
ROUNDS = 5
LOAD_CONNECTIONS = 4
# The baseline compares every vector, so it gets only a part of the queries.
EXACT_QUERIES = 10
HNSW_LINKS, HNSW_CANDIDATES = 16, 128


def unit_vectors(count):
    random = numpy.random.default_rng(1)
    basis = random.standard_normal((INTRINSIC_DIMENSIONS, DIMENSIONS), dtype="float32")
    vectors = random.standard_normal((count, INTRINSIC_DIMENSIONS), dtype="float32") @ basis
    vectors += NOISE * INTRINSIC_DIMENSIONS**0.5 * random.standard_normal(vectors.shape, dtype="float32")
    return vectors / numpy.linalg.norm(vectors, axis=1, keepdims=True)


def numbers(vector):
    return [{"N": f"{value:.6f}"} for value in vector.tolist()]


async def load(stator, vectors):
    batches = iter(range(0, len(vectors), 25))

    async def lane():
        async with signed.Connection(stator.user, "dynamodb") as node:
            for first in batches:
                items = enumerate(vectors[first : first + 25], first)
                puts = [{"PutRequest": {"Item": {"pk": {"S": str(id)}, "v": {"L": numbers(v)}}}} for id, v in items]
                left = {TABLE: puts}
                while left:
                    left = (await node.call("BatchWriteItem", RequestItems=left))["UnprocessedItems"]

    await asyncio.gather(*(lane() for _ in range(LOAD_CONNECTIONS)))


async def search(stator, queries):
    async with signed.Connection(stator.user, "dynamodb") as node:
        request = {"TableName": TABLE, "IndexName": INDEX, "TopK": NEAREST}
        replies = [await node.call("SearchVectors", SearchVector=numbers(query), **request) for query in queries]
    return [[int(result["Item"]["pk"]["S"]) for result in reply["SearchResults"]] for reply in replies]


def stator_search(stator, vectors):
    """Loads the vectors. Returns a function that searches, and one that returns the CPU seconds used so far."""
    index = {"IndexName": INDEX, "VectorAttribute": {"AttributeName": "v"}, "Dimensions": vectors.shape[1]}
    index |= {"DistanceFunction": "COSINE", "Projection": {"ProjectionType": "KEYS_ONLY"}}
    create_table(stator, TABLE, VectorIndexes=[index])
    asyncio.run(load(stator, vectors))
    stator.wait_idle()
    count = EXACT_QUERIES if stator.name == "baseline" else QUERIES
    return lambda queries: asyncio.run(search(stator, queries[:count])), lambda: stator.usage()[0]


def faiss_search(run, vectors):
    # Imported here, because it starts threads, and the other sections fork.
    import faiss

    run.versions["faiss"] = faiss.__version__
    index = faiss.IndexHNSWFlat(vectors.shape[1], HNSW_LINKS, faiss.METRIC_INNER_PRODUCT)
    index.add(vectors)
    index.hnsw.efSearch = HNSW_CANDIDATES
    faiss.omp_set_num_threads(1)
    return lambda queries: index.search(queries, NEAREST)[1].tolist(), time.thread_time


def compare(run, workload, vectors, builds, memory_mib):
    """The last vectors are the queries. Each round has its own, and the first round only warms the caches."""
    vectors, rounds = vectors[: -QUERIES * (ROUNDS + 1)], numpy.split(vectors[-QUERIES * (ROUNDS + 1) :], ROUNDS + 1)
    with ExitStack() as stack:
        nodes = [stack.enter_context(servers.stator(run, build, memory_mib=memory_mib)) for build in builds]
        searches = {node.name: stator_search(node, vectors) for node in nodes} | {"faiss": faiss_search(run, vectors)}
        for number, queries in enumerate(rounds):
            # Without BLAS, whose threads would keep spinning during the measurement.
            exact = [set(numpy.argpartition(-numpy.einsum("ij,j", vectors, it), NEAREST)[:NEAREST]) for it in queries]
            for name in alternate([*searches], number):
                find, cpu_seconds = searches[name]
                before, found = cpu_seconds(), find(queries)
                cpu_us = (cpu_seconds() - before) / len(found) * 1e6
                recall = sum(len(true & set(ids)) for true, ids in zip(exact, found)) / (NEAREST * len(found))
                if number:
                    run.record_values(name, workload, len(found), cpu_us=cpu_us, recall=recall)


def vector_search(run):
    compare(run, "search", unit_vectors(run.items(100_000) + QUERIES * (ROUNDS + 1)), run.builds, 2_048)


def large_vector_search(run):
    compare(run, "search", unit_vectors(run.items(1_000_000) + QUERIES * (ROUNDS + 1)), ["stator"], 8_192)


def text_vector_search(run):
    python, count = f"{output_of(ROOT / 'setup/python', 'embeddings')}/bin/python", run.items(20_000)
    with data_folder() as folder:
        path = folder / "embeddings.npy"
        subprocess.run([python, ROOT / "bench/targets/embed.py", str(count + QUERIES * (ROUNDS + 1)), path], check=True)
        vectors = numpy.load(path)
    compare(run, "search", vectors, ["stator"], 2_048)
