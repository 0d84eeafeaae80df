"""Checks the tables and plots that `make bench` writes, with made-up samples. No server runs."""

import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest
from matplotlib.figure import Figure

ROOT = Path(__file__).parents[2]
sys.path.append(str(ROOT))

from bench import api_tables, event_tables, plots, report, svg, tables, target_tables, workflow_tables  # noqa: E402

VERSIONS = {
    "stator": "0.1.0 (aaaa1111, 2026-01-02, release)",
    "baseline": "0.1.0 (bbbb2222, 2026-01-01, release), root key",
    "etcd": "3.4.23",
    "mongodb": "8.3.7",
    "nats": "2.15.1",
    "nginx": "1.31.1",
    "traefik": "3.7.1",
    "temporal": "1.31.0",
    "restate": "1.8.1",
}


def sample(database, workload, **values):
    defaults = {"operations": 100, "failed": 0, "per_second": 1_000, "p99_ms": 10, "cpu_us": 100}
    defaults["generator_cpu_us"] = 20
    return {"database": database, "workload": workload} | defaults | values


def section(*samples, scale=1, date="2026-01-03"):
    return {"date": date, "machine": "2 cores", "scale": scale, "versions": VERSIONS, "samples": list(samples)}


def cells(text, label):
    """Returns the other cells of the first row that starts with `label`."""
    row = next(line for line in text.splitlines() if line.startswith(f"| {label} |"))
    return [cell.strip() for cell in row.split("|")[2:-1]]


@pytest.fixture
def out(tmp_path):
    (tmp_path / report.PAGE).write_text(f"before\n{report.START}\nold\n{report.END}\nafter\n")
    return tmp_path


def test_row_has_medians_spread_and_the_version_of_the_peer():
    own = [sample("stator", "put", per_second=rate) for rate in (3_000, 9_000, 4_000)]
    text = tables.reads_and_writes({"cluster": section(*own, *[sample("etcd", "put")] * 3)})
    assert cells(text, "PutItem") == ["4,000/s", "10.0 ms", "etcd 3.4.23: 1,000/s", "4.00 × (3.00 to 9.00)"]


def test_baseline_adds_its_ratio_and_its_p99():
    node = section(sample("stator", "get", cpu_us=60, p99_ms=11), sample("baseline", "get"))
    text = tables.reads_and_writes({"node": node})
    assert cells(text, "CPU time of a GetItem") == ["60.0 µs", "11.0 ms", "", "", "0.60 ×", "10.0 ms"]


def test_missing_section_is_reported_as_not_measured_and_missing_baseline_has_no_columns():
    text = tables.reads_and_writes({"node": section(sample("stator", "get"))})
    assert cells(text, "PutItem")[0] == "not measured"
    assert cells(text, "CPU time of a GetItem") == ["100.0 µs", "10.0 ms", "", ""]


def test_scaled_large_table_is_labelled_with_its_real_sizes():
    put = sample("stator", "put", items=400_000, limit_mib=1_024, written_per_byte=7, directory_per_byte=1.2)
    text = tables.reads_and_writes({"large": section(put, scale=0.1)})
    assert "**One node, 0.4 GB in 1 GiB of memory** (scaled run: 0.1 of the full size)" in text
    assert cells(text, "Bytes written per byte put")[0] == "7.0"
    assert cells(text, "Size of the directory per byte of data")[0] == "1.20"


def test_ycsb_row_compares_only_with_the_databases_that_ran_the_workload():
    text = tables.ycsb(section(sample("stator", "ycsb-e"), sample("mongodb", "ycsb-e", cpu_us=400)))
    assert cells(text, tables.YCSB["ycsb-e"]) == ["1,000/s", "10.0 ms", "100.0 µs", "", "", "0.25 ×"]


def test_event_table_compares_the_best_levels_and_warns_about_a_costly_generator():
    def level(database, in_flight, *rates, **more):
        load = {"in_flight": in_flight, "generator_load": 0.2, "machine_load": 0.95, "generator_cpu_us": 5} | more
        return [sample(database, "put-records", per_second=rate, **load) for rate in rates]

    own = level("stator", 1_500, 100, 100, 900) + level("stator", 3_000, 200, 200, 200)
    other = level("nats", 1_500, 400, 400, 400, generator_cpu_us=100) + level("nats", 3_000, 300, 300, 300)
    table, warning, missing = event_tables.render({"kinesis": section(*own, *other)})
    assert cells(table, "Messages") == ["200/s", "400/s", "0.50 × (0.50 to 0.50)"]
    assert cells(table, "Messages in flight at the best rate")[:2] == ["3,000", "1,500"]
    assert cells(table, "Load generator's share of the CPU time")[:2] == ["5%", "50%"]
    assert "limited the rate of NATS 2.15.1" in warning and 'ONLY="queues timers"' in missing


def test_timer_table_has_the_median_lag_and_the_highest_memory_growth():
    rounds = [{"p50_ms": 1, "p99_ms": p99, "growth_mib": mib} for p99, mib in [(20, 10), (30, 101), (90, 20)]]
    samples = [sample("stator", workload, waiting=10, **one) for workload in event_tables.TIMERS for one in rounds]
    row = cells(event_tables.render({"timers": section(*samples)})[0], event_tables.TIMERS["recurring"])
    assert (row[2], row[-1]) == ("30 ms", "101 MiB")


def test_api_table_compares_an_api_key_with_the_plain_rest_route():
    costs = [("route", 90, 40), ("rest-route", 100, 50), ("api-key", 120, 70)]
    samples = [sample("stator", workload, cpu_us=total, server_cpu_us=own) for workload, total, own in costs]
    row = cells(api_tables.render(section(*samples)), "With an API key")
    assert row == ["120.0 µs", "Plain route: 100.0 µs", "1.20 ×", "1.40 ×"]


def test_api_table_divides_a_table_workload_beside_a_flood_by_the_same_alone():
    alone = sample("stator", "get", per_second=1_000, p99_ms=2)
    flooded = sample("stator", "get-flood", per_second=800, p99_ms=3, flood_per_second=50_000)
    row = cells(api_tables.render(section(alone, flooded)), "GetItem")
    assert row == ["1,000/s", "0.80 ×", "2.0 ms", "1.50 ×", "50,000/s"]


def test_workflow_table_subtracts_the_start_and_the_function_call_from_a_transition():
    costs = [("workflow", 4_000, 13), ("one-task", 1_300, 4), ("invoke", 50, 0), ("update", 100, 1)]
    own = [sample("stator", workload, server_cpu_us=cpu, log_entries=entries) for workload, cpu, entries in costs]
    waiting = sample("stator", "waiting", growth_mib=20, quiet_seconds=60, quiet_entries=2, quiet_bytes=0)
    peers = [sample("temporal", "workflow", per_second=10), sample("restate", "workflow")]
    text = workflow_tables.render(section(*own, waiting, *peers))
    assert cells(text, "Workflows of ten tasks") == ["1,000.0/s", "Temporal 1.31.0: 10.0/s", "100.00 ×"]
    assert cells(text, "The same, less an Invoke") == ["250.0 µs", "UpdateItem: 100.0 µs", "2.50 ×"]
    assert cells(text, "Log entries of a transition")[0] == "1.0"
    assert cells(text, "Log entries while they wait for 60 s")[0] == "2"


def test_target_table_has_both_builds_and_leaves_a_missing_value_empty():
    times = [("stator", 9), ("stator", 10), ("stator", 30), *[("baseline", 50)] * 3]
    restores = [sample(build, "restore-1-480", seconds=seconds, read_per_needed=1) for build, seconds in times]
    rates = {"three_per_second": 100, "six_per_second": 180, "six_per_three": 1.8, "three_cpu_us": 9, "six_cpu_us": 10}
    transactions = section(sample("stator", "transact", warning="the binary is a debug build", **rates))
    _, table, warning = target_tables.render({"restores": section(*restores), "transaction-scale-out": transactions})
    assert cells(table, "Time with 480 MiB")[1:] == ["10.0 s", "50.0 s", "0.20 × (0.18 to 0.60)"]
    assert cells(table, "Six / three") == ["at least 1.7 ×", "1.80 ×", "", ""]
    assert "not valid for Stator: the binary is a debug build" in warning


def test_abuse_has_the_ratio_of_its_medians_and_the_sum_of_its_errors():
    names, rounds = ("quiet_p99_ms", "abused_p99_ms", "errors"), [(1, 3, 0), (2, 8, 0), (4, 2, 7)]
    samples = [sample("stator", "slow-backend", **dict(zip(names, values))) for values in rounds]
    _, table = target_tables.render({"abusive-resources": section(*samples)})
    assert cells(table, "Slow backend: abused p99")[1:] == ["3.0 ms", "", "1.50 × (0.50 to 4.00)"]
    assert cells(table, "Slow backend: errors of the other resource") == ["0", "7", "", ""]


def test_write_keeps_the_rest_of_the_page_and_the_sections_that_were_not_rerun(out):
    report.write(out, {"cluster": section(sample("stator", "put", failed=1), date="2026-01-01")})
    report.write(out, report.read(out) | {"node": section(sample("stator", "get"))})
    page = (out / report.PAGE).read_text()
    assert page.startswith("before\n") and page.endswith("\nafter\n") and "\nold\n" not in page
    assert (cells(page, "`cluster`")[0], cells(page, "`node`")[0]) == ("2026-01-01", "2026-01-03")
    assert cells(page, "`cluster`")[-1] == "1 of 101"


def test_write_refuses_a_page_without_the_end_marker(out):
    (out / report.PAGE).write_text(f"{report.START}\nwritten by hand\n")
    with pytest.raises(ValueError, match="must contain"):
        report.write(out, {})


@pytest.mark.parametrize("name", plots.PLOTS)
def test_plot_is_valid_svg_with_its_points_versions_and_scale(out, name):
    sizes = [{"rate": 100 * n, "partitions": n, "items": 1_000 * n, "limit_mib": 2_048} for n in (1, 4)]
    samples = [sample(database, "put", **size) for database in ("stator", "etcd") for size in sizes]
    report.write(out, {name: section(*samples, scale=0.5)})
    picture = ElementTree.parse(out / f"{name}.svg").getroot()
    text = " ".join(picture.itertext())
    # Unlike ticks and the legend, points are clipped to their panel.
    assert len(picture.findall(".//{*}g[@clip-path]/{*}use")) == 4
    assert "Stator aaaa1111" in text and "etcd 3.4.23" in text and "scaled run: 0.5" in text
    assert f"({name}.svg)" in (out / report.PAGE).read_text()


def test_latency_plot_omits_loads_that_the_database_did_not_sustain():
    samples = [sample("etcd", "put", rate=rate, p99_ms=p99) for rate, p99 in [(1_000, 4), (1_000, 6), (2_000, 900)]]
    assert plots.sustained_points(samples) == [(1_000, 5, 4, 6)]


@pytest.mark.parametrize("is_logarithmic", [False, True])
@pytest.mark.parametrize("values", [[1], [0.003, 0.07], [1, 48], [100, 100], [950, 61_000]])
def test_axis_encloses_its_values(values, is_logarithmic):
    axis = svg.Axis("label", is_logarithmic)
    axes, series = Figure().subplots(), svg.Series("name", "red", [(value,) * 4 for value in values])
    svg.draw_panel(axes, svg.Panel("title", [series]), axis, axis)
    for drawn in (axes.xaxis, axes.yaxis):
        low, high = drawn.get_view_interval()
        assert 2 <= sum(low <= tick <= high for tick in drawn.get_ticklocs()) <= 10
        assert low <= min(values) and max(values) <= high


def test_plot_drawn_twice_has_the_same_bytes():
    latency = report.read(ROOT / "docs/performance")["latency"]
    assert plots.latency(latency) == plots.latency(latency)


def test_performance_page_shows_the_saved_results():
    docs = ROOT / "docs/performance"
    generated = f"{report.START}\n\n{report.render(report.read(docs))}\n\n{report.END}"
    assert generated in (docs / report.PAGE).read_text(), "run `make bench ONLY=none` to rewrite the page"
