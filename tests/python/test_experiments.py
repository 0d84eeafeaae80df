"""`stator-chaos run FILE.toml` and `stator-chaos run --endpoint` on real processes."""

import csv
import os
import resource
import signal
import subprocess
from pathlib import Path

import boto3
import pytest

from cluster import binary
from counts import ROOT
from test_faults import Faults

SHIPPED = ROOT / "examples/experiments"
THREE_REGIONS = """
title = "A test"
cluster = { regions = ["us-east-1", "eu-west-1", "ap-south-1"], nodes = 1 }
"""


class Chaos:
    """Runs `stator-chaos` in a folder of its own, which also receives its temporary files."""

    def __init__(self, folder):
        self.folder, self.out = folder, folder / "out"
        self.environment = os.environ | {"TMPDIR": str(folder), "STATOR_BINARY": str(binary())}

    def start(self, *arguments, **options):
        command = [Path(binary()).with_name("stator-chaos"), "run", *arguments]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.Popen(command, cwd=self.folder, env=self.environment, **pipes, **options)

    def start_file(self, text, **options):
        (self.folder / "test.toml").write_text(text)
        return self.start("test.toml", "--out", self.out, **options)

    def finish(self, process, status):
        """Returns the output, and asserts the exit status and that no file or process of the run is left."""
        printed = process.stdout.read()
        assert process.wait() == status, printed
        assert not list(self.folder.glob("stator-chaos-*/*"))
        assert not self.processes()
        return printed

    def run_file(self, text, status=0):
        return self.finish(self.start_file(text), status)

    def processes(self):
        lines = subprocess.check_output(["ps", "-eww", "-o", "args"], text=True).splitlines()
        return [line for line in lines if f"{self.folder}/stator-chaos-" in line]

    def summary(self):
        """Maps each measure to its value in each run."""
        with (self.out / "summary.csv").open() as file:
            return {name: values for name, *values in csv.reader(file)}

    def numbers(self, measure):
        return [float(value) for value in self.summary()[measure]]


@pytest.fixture
def chaos(tmp_path):
    return Chaos(tmp_path)


def test_experiment_compares_two_runs_in_a_report_and_in_csv(chaos):
    chaos.run_file("""
        title = "A test"
        duration = "2s"
        cluster.nodes = 1
        workload.rate = 40
        fault = [{ kind = "command", at = "0s", inject = "echo $CHAOS_ENDPOINTS >> calls", heal = "echo >> calls" }]
        vary = { setting = "table.cache", values = ["off", "fresh"] }
    """)
    assert chaos.summary()["Measure"] == ["off", "fresh"]
    assert chaos.numbers("Lost inserts") == [0, 0]
    assert [line[:7] for line in (chaos.folder / "calls").read_text().splitlines()] == ["http://", ""] * 2
    assert (chaos.out / "report.html").read_text().count("<svg") == len(list(chaos.out.glob("*.svg"))) > 5
    with (chaos.out / "requests.csv").open() as file:
        assert {row["run"] for row in csv.DictReader(file)} == {"off", "fresh"}


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("tabel.replicas = 3", "test.toml:3:1: unknown field `tabel`"),
        ("cluster.flags.colour = 1", "test.toml:3:24: cluster.flags.colour: `stator start` refuses it"),
        ("vary = {setting = 'cluster.flags.durability', values = ['strict', 'lax']}", "test.toml:3:67: "),
    ],
)
def test_malformed_experiment_is_refused_before_anything_starts(chaos, line, error):
    assert error in chaos.run_file(f"title = 't'\nduration = '1h'\n{line}", status=1)
    assert [path.name for path in chaos.folder.iterdir()] == ["test.toml"]


def test_experiment_with_more_clients_than_open_files_is_refused(chaos):
    def limit():
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))

    process = chaos.start_file("title = 't'\nduration = '1h'\nworkload.clients = 900", preexec_fn=limit)
    assert "3:20: workload.clients: 900 clients need 3212 open files" in chaos.finish(process, 1)


@pytest.mark.slow
@pytest.mark.parametrize("presses", [1, 2])
def test_ctrl_c_ends_an_experiment_and_leaves_nothing_behind(chaos, presses):
    # The second Ctrl-C comes while the command that heals is still running.
    process = chaos.start_file(f"""
        title = "A test"
        duration = "1h"
        cluster.nodes = 1
        fault = [
            {{ kind = "command", at = "0s", inject = "true", heal = "sleep {50 * (presses - 1)}" }},
            {{ kind = "pause", at = "1s", nodes = [1] }},
        ]
        vary = {{ setting = "workload.rate", values = [20, 30] }}
    """)
    for words in ["inject: pause", "interrupted"][:presses]:
        assert any(words in line for line in process.stdout)
        assert chaos.processes()
        process.send_signal(signal.SIGINT)
    chaos.finish(process, 130)
    if presses == 1:
        assert "lacks 1 of its runs" in (chaos.out / "report.html").read_text()


def test_failing_command_makes_the_result_unknown_and_shows_its_output(chaos):
    fault = "{ kind = 'command', at = '0s', inject = 'echo no such $((6 * 7)); exit 9' }"
    printed = chaos.run_file(f"title = 't'\nduration = '1s'\ncluster.nodes = 1\nfault = [{fault}]", status=3)
    assert "exit status: 9" in printed and "no such 42" in printed


@pytest.mark.slow
@pytest.mark.parametrize(("name", "is_crash"), [("TERM", False), ("USR2", True)])
def test_end_of_a_node_during_a_command_is_a_finding_unless_a_usual_signal_explains_it(chaos, name, is_crash):
    fault = f"{{ kind = 'command', at = '1s', inject = 'kill -{name} ${{CHAOS_PIDS%% *}}' }}"
    printed = chaos.run_file(f"title = 't'\nduration = '5s'\nfault = [{fault}]", status=4 if is_crash else 0)
    assert ("node 1 ended by itself" in printed) == is_crash


@pytest.mark.slow
@pytest.mark.serial
@pytest.mark.parametrize(("consistency", "status"), [("strong", 0), ("eventual", 4)])
def test_registers_in_three_regions_are_linearizable_only_in_a_strong_table(chaos, consistency, status):
    printed = chaos.run_file(
        f"""{THREE_REGIONS}
        duration = "8s"
        network.round_trip = "40ms"
        table = {{ consistency = "{consistency}", partitions = 1 }}
        workload = {{ names = ["register"], clients = 2, rate = 40 }}
        fault = [{{ kind = "isolate", region = "us-east-1", at = "2s", for = "4s" }}]
        """,
        status,
    )
    assert ("an item is linearizable" in printed) == (consistency == "eventual")


@pytest.mark.slow
@pytest.mark.serial
def test_strong_table_is_linearizable_while_each_region_is_isolated_and_killed_during_splits(chaos):
    chaos.run_file((SHIPPED / "strong-linearizable.toml").read_text())
    assert chaos.summary()["Checks"] == ["valid", "valid"]
    for run in ("run-1.html", "run-2.html"):
        assert "register: registers on which Porcupine agrees with our checker" in (chaos.out / run).read_text()


@pytest.mark.slow
@pytest.mark.serial
def test_destroyed_region_loses_its_unsent_writes_only_in_an_eventual_table(chaos):
    chaos.run_file(f"""{THREE_REGIONS}
        duration = "10s"
        workload = {{ rate = 60, key_value = {{ updates = 0, eventual_reads = 0, strong_reads = 0 }} }}
        fault = [
            {{ kind = "isolate", region = "us-east-1", at = "2s" }},
            {{ kind = "destroy", region = "us-east-1", at = "6s" }},
        ]
        vary = {{ setting = "table.consistency", values = ["eventual", "strong"] }}
    """)
    eventual, strong = chaos.numbers("Lost inserts")
    assert eventual > 0 and strong == 0


@pytest.mark.slow
def test_conflicts_count_also_if_the_regions_are_disconnected_until_the_end(chaos):
    chaos.run_file("""
        title = "A test"
        duration = "3s"
        cluster = { regions = ["us-east-1", "eu-west-1"], nodes = 1 }
        workload = { rate = 60, key_value = { inserts = 0, eventual_reads = 0, strong_reads = 0, keys = 20 } }
        fault = [{ kind = "isolate", region = "us-east-1", at = "0s" }]
    """)
    assert chaos.numbers("Conflicts")[0] > 1


@pytest.mark.slow
@pytest.mark.serial
@pytest.mark.parametrize("name", ["eventual-and-strong", "replicas", "cache", "clock-skew"])
def test_shipped_experiment_passes_its_checks_and_has_the_rows_of_the_guide(chaos, name):
    chaos.run_file((SHIPPED / f"{name}.toml").read_text())
    section = (ROOT / "docs/guides/experiments.md").read_text().split(f"](experiments/{name}.svg ")[1]
    rows = [line.split("|")[1].strip() for line in section.split("\n\n")[1].splitlines()[2:]]
    assert rows and not set(rows) - chaos.summary().keys()


@pytest.fixture
def chaos_with_npx(chaos):
    tools = subprocess.check_output([ROOT / "setup/python", "clients"], text=True).strip()
    chaos.environment["PATH"] = f"{tools}/bin:{os.environ['PATH']}"
    return chaos


@pytest.mark.slow
def test_dynalite_passes_the_checks_and_loses_its_tables_without_a_data_folder(chaos_with_npx):
    text = (SHIPPED / "dynalite.toml").read_text()
    chaos_with_npx.run_file(text)
    assert chaos_with_npx.numbers("Time without service (s)")[0] > 0
    in_memory = text.replace(', "--path", "{data}"', "").replace('"key-value", ', "")
    assert "an active table exists" in chaos_with_npx.run_file(in_memory, status=4)


@pytest.mark.slow
def test_local_index_workload_passes_on_dynalite_with_one_client(chaos_with_npx):
    # With more clients it can fail: findings/dynalite-drops-an-item-from-a-local-index-during-an-update.sh
    workload = "workload = { names = ['local-index'], clients = 1 }"
    system = (SHIPPED / "dynalite.toml").read_text().split("[system]")[1].split("[workload]")[0]
    chaos_with_npx.run_file(f"title = 't'\nduration = '5s'\n{workload}\n[system]{system}")


@pytest.mark.slow
def test_workload_that_needs_transactions_is_refused_for_dynalite(chaos_with_npx):
    printed = chaos_with_npx.run_file((SHIPPED / "dynalite.toml").read_text().replace("counter", "bank"), status=1)
    assert "the workload bank needs TransactWriteItems, TransactGetItems, which dynalite lacks" in printed


@pytest.mark.slow
def test_running_endpoint_gets_the_users_faults_and_keeps_no_table(chaos, one_node):
    chaos.environment.update(AWS_ACCESS_KEY_ID=one_node.access_key, AWS_SECRET_ACCESS_KEY=one_node.secret_key)
    pid = one_node.nodes[0].process.pid
    faults = ["--faults", "command", "--inject", f"kill -STOP {pid}", "--heal", f"kill -CONT {pid}"]
    printed = chaos.finish(chaos.start("--endpoint", one_node.nodes[0].endpoint, "--duration", "10s", *faults), 0)
    assert "the command succeeded" in printed
    assert one_node.client().list_tables()["TableNames"] == []


@pytest.mark.slow
def test_running_endpoint_keeps_no_function_role_or_backup(chaos, one_node):
    endpoint = one_node.nodes[0].endpoint
    session = boto3.Session(one_node.access_key, one_node.secret_key, region_name=one_node.region)
    functions, iam = (session.client(name, endpoint_url=endpoint) for name in ("lambda", "iam"))

    def resources():
        mappings = functions.list_event_source_mappings()["EventSourceMappings"]
        backups = one_node.client().list_backups(BackupType="ALL")["BackupSummaries"]
        return functions.list_functions()["Functions"], mappings, iam.list_roles()["Roles"], backups

    before = resources()
    chaos.environment.update(AWS_ACCESS_KEY_ID=one_node.access_key, AWS_SECRET_ACCESS_KEY=one_node.secret_key)
    process = chaos.start("--endpoint", endpoint, "--workload", "trigger,restore", "--duration", "5s", "--rate", "40")
    assert "warning" not in chaos.finish(process, 0)
    assert resources() == before


@pytest.mark.slow
def test_workloads_accept_the_conflicts_and_short_pages_that_dynamodb_may_return(chaos, one_node):
    chaos.environment.update(AWS_ACCESS_KEY_ID=one_node.access_key, AWS_SECRET_ACCESS_KEY=one_node.secret_key)
    faults, workloads = Faults(one_node), "register,unique,set,local-index,global-index"
    try:
        faults.add("conflict", "chaos-*", "--probability", 0.05)
        faults.add("short-page", "chaos-*", "--probability", 0.5)
        endpoint = one_node.nodes[0].endpoint
        chaos.finish(chaos.start("--endpoint", endpoint, "--workload", workloads, "--duration", "5s"), 0)
    finally:
        faults.clear()
