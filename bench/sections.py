"""The sections of `make bench` in their default order: tables before plots, and short ones before long ones."""

from collections.abc import Callable
from dataclasses import dataclass

from . import apis, cache, large_tables, messages, small_tables, timers, workflows
from .targets import (
    abusive_resources,
    archives,
    blocked_flushes,
    everyday_writes,
    failover,
    functions,
    indexes,
    objects,
    regions,
    scale_out,
    schedules,
    streams,
    user_pools,
    vectors,
)


@dataclass
class Section:
    """The durations are rough values for two cores, at full scale."""

    measure: Callable
    own_minutes: float
    baseline_minutes: float

    def minutes(self, run):
        full = self.own_minutes + ("baseline" in run.builds) * self.baseline_minutes
        # Starting the servers takes as long at any scale.
        return full * run.scale + min(full / 3, 1) * (1 - run.scale)


DEFAULT = {
    "cluster": Section(small_tables.cluster, 1.3, 0.5),
    "transactions": Section(small_tables.transactions, 0.8, 0.3),
    "node": Section(small_tables.node, 1.4, 1.4),
    "cache": Section(cache.cache, 0.5, 0.3),
    "ranges": Section(small_tables.ranges, 1.1, 1.1),
    "apis": Section(apis.apis, 6, 0),
    "kinesis": Section(messages.kinesis, 6, 0),
    "queues": Section(messages.queues, 8, 0),
    "timers": Section(timers.timers, 25, 0),
    "workflows": Section(workflows.workflows, 14, 0),
    "large": Section(large_tables.large, 28, 33),
    "latency": Section(small_tables.latency, 3.5, 0),
    "partitions": Section(small_tables.partitions, 1.8, 1.8),
    "ycsb": Section(small_tables.ycsb, 3.2, 1.1),
    "sizes": Section(large_tables.sizes, 25, 12),
}
# `ONLY=targets` runs these.
TARGETS = {
    "stream-retention": Section(streams.stream_retention, 9.2, 4.6),
    "archive-size": Section(archives.archive_size, 4.1, 0.3),
    "restores": Section(archives.restores, 2.5, 4.5),
    "index-entries": Section(indexes.index_entries, 1.4, 0.1),
    "transaction-scale-out": Section(scale_out.transactions, 3.7, 3.7),
    "blocked-flushes": Section(blocked_flushes.reads, 3.9, 3.9),
    "item-cost": Section(small_tables.item_cost, 2.1, 2.1),
    "item-cost-without-regions": Section(regions.item_cost, 2.3, 2.1),
    "abusive-resources": Section(abusive_resources.abusive_resources, 15, 0),
    "schedule-cost": Section(schedules.schedule_cost, 5, 5),
    "failover": Section(failover.failover, 3, 2),
    "false-alarms": Section(failover.false_alarms, 10.2, 0),
    "mixed-transactions": Section(everyday_writes.mixed_transactions, 0.9, 0.5),
    "lone-put": Section(everyday_writes.lone_put, 0.9, 0.5),
    "put-cost": Section(everyday_writes.put_cost, 0.5, 0.5),
    "full-table": Section(everyday_writes.full_table, 6.5, 6.5),
    "update-bytes": Section(everyday_writes.update_bytes, 0.1, 0.1),
    "vector-search": Section(vectors.vector_search, 1.5, 1),
    "large-vector-search": Section(vectors.large_vector_search, 12, 0),
    "text-vector-search": Section(vectors.text_vector_search, 2.5, 0),
    "invoke-cost": Section(functions.invoke_cost, 1, 1),
    "cold-start": Section(functions.cold_start, 3, 0),
    "objects": Section(objects.objects, 5, 0),
    "user-pools": Section(user_pools.user_pools, 3, 0),
}
SECTIONS = DEFAULT | TARGETS
GROUPS = {"targets": [*TARGETS], "none": []}
