"""Measures the CPU time that a node needs for one run of a schedule whose target is a queue."""

from .. import servers, timers
from ..run import alternate

ROUNDS = 5
# Their creation shows how far ahead the measured schedules must be due.
WAITING = 1_000


def schedule_cost(run):
    for number in range(run.rounds(ROUNDS)):
        for build in alternate([*run.builds], number):
            with servers.stator(run, build) as stator:
                run.record(timers.Schedules(run, stator, WAITING).measure("one-time", timers.one_time, number))
