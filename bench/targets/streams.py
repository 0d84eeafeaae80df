"""Overwrites the items of a table with a stream as fast as one node allows, for three retention periods."""

from .. import generator, servers
from ..run import ITEM_BYTES
from .preparation import time_scale

ITEMS = 10_000
PERIODS = 3
PERIOD_SECONDS = 90
# Uploads to the archive are at least a second apart, so the quota cannot shrink as much as the day does.
QUOTA_MIB = 128


def stream_retention(run):
    seconds, quota_mib = max(PERIOD_SECONDS * run.scale, 4), max(round(QUOTA_MIB * run.scale), 16)
    # Without an archive a day of records must fit on the disk, so that turn has the default quota. The baseline's
    # default is a fixed size, and it never uses the archive, so one turn shows both cases.
    turns = [(build, "archived", ["--stream-quota", f"{quota_mib}MiB"]) for build in run.builds]
    for build, workload, flags in [*turns, ("stator", "on-disk", [])]:
        with servers.stator(run, build, archive=bool(flags), flags=[*time_scale(seconds), *flags]) as stator:
            # Loading writes records too, which must leave most of the quota free.
            items = run.items(ITEMS)
            generator.load(run, stator, ["put-streamed"], items)
            options = ["--rounds", str(PERIODS)]
            periods = generator.measure_with_failures(run, stator, "put-streamed", items, seconds, options)
        first, last = periods[0]["per_second"], periods[-1]["per_second"]
        operations, refused = (sum(period[key] for period in periods) for key in ("operations", "failed"))
        values = {"first_per_second": first, "last_per_second": last, "last_per_first": last / first}
        # A record has the old and the new image.
        values["period_per_quota"] = operations / PERIODS * 2 * ITEM_BYTES / (quota_mib * 2**20)
        if flags and not refused and values["period_per_quota"] <= 1:
            values["warning"] = "the records of a period did not exceed the quota"
        run.record_values(build, workload, operations, refused, **values)
