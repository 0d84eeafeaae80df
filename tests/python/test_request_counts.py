"""The arithmetic of `make test-counts`, without valgrind."""

from collections import Counter

import pytest
from callgrind import parse
from request_counts import REQUESTS, compare, per_request

DUMP = """\
fn=(1) serve
fn=(2) (1)
0 100
cfn=(3) mi_malloc_aligned
cfn=(4) (3)'(1)
calls=2 0
0 30
fn=(4)
0 30
fn=(5) _ZN5tokio7runtime9scheduler12multi_thread6worker7Context13park_internalE
fn=(6) (1)'(5)
0 500
cfn=(7) (3)'(1)'(5)
calls=1 0
0 15
"""


def test_parse_counts_each_instruction_once_and_omits_parked_workers():
    assert parse(DUMP.splitlines()) == {"instructions": {"(2)": 100, "(4)": 30}, "allocations": {"(2)": 2}}


@pytest.mark.parametrize("ticks", [0, 3, 400])
def test_count_per_request_is_independent_of_the_number_of_timer_ticks(ticks):
    busy = Counter(request=70 * REQUESTS, timer=9 * ticks, both=30 * REQUESTS + ticks)
    idle = Counter(timer=18 * ticks, both=2 * ticks)
    assert per_request([busy, busy + Counter(flush=10**6), busy], [idle] * 3) == 100


def test_count_per_request_omits_a_slow_timer_that_missed_the_idle_windows():
    busy, timer = Counter(request=100 * REQUESTS), Counter(timer=1_500)
    assert per_request([busy + timer, busy, busy + timer], [Counter()] * 3) == 100


@pytest.mark.parametrize(("count", "error"), [(97, None), (103, None), (104, "4.0% more"), (96, "4.0% fewer")])
def test_compare_reports_only_changes_above_three_percent(count, error):
    errors = compare({"Query": {"allocations": count}}, {"Query": {"allocations": 100}})
    assert [error in message for message in errors] == ([True] if error else [])
